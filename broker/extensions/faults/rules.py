"""Fault rules, in a directory that all nodes of a cluster share.

    ID.json     the rule
    ID.count    one byte for each request that matched it

Nodes read the directory for every request. So a rule applies as soon as `add` returns, it survives the restart of a
node, and "two times" means two times in the whole cluster. Files are replaced and extended atomically, without locks.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import Any

import msgspec

from millstream.broker.platform.real_time import monotonic_s
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode

RULES_MAX = 1000
# The subdirectory of `test.control.directory` that has the rules.
RULES_DIRECTORY = "rules"
# A file in `test.control.directory`, which has the `ResetOptions` while a reset runs. Without it, nodes refuse one.
RESET_FILE = "resetting"
# The names that different requests use for their list of topics, and for their list of groups.
TOPIC_LISTS = ("topic_data", "topics", "v3_and_below_topics", "topic_names")
GROUP_LISTS = ("groups", "groups_names", "coordinator_keys")
_ID = re.compile(r"[0-9a-f]{16}")


def address_file(node_id: int) -> str:
    """The file with the address of a node's HTTP server for tests."""
    return f"node-{node_id}"


class ResetOptions(msgspec.Struct, frozen=True, kw_only=True):
    """What a reset keeps or restores.

    `setup_file` adds to the nodes' own set-up. It is the file that pytest has applied to a running cluster.
    `passwords` are those of the users that were created with a secure cluster, for this SCRAM `mechanism`.
    `timeout_s` limits each wait for open consumers. `addresses` are those of all nodes' HTTP servers for tests."""

    keep_topics: bool = False
    setup_file: str | None = None
    passwords: dict[str, str] = msgspec.field(default_factory=dict)
    mechanism: str = ""
    timeout_s: float = 30.0
    addresses: list[str] = msgspec.field(default_factory=list)


class InvalidRule(Exception):
    """The message says what is wrong with a rule."""


class FaultAction(Enum):
    ERROR = "error"
    DELAY = "delay"
    SILENCE = "silence"
    DISCONNECT = "disconnect"


class FaultRule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """What happens to which requests.

    A request matches if all conditions apply: `api`, such as Produce, and `topic`, `group`, `client_id` and `node`, if
    they are set. Of the matching requests, the first `skip` are served as usual, then `times` are affected, or all.

    An ERROR is answered with `error`. A DELAY is served after `seconds`. With SILENCE a request is never answered, and
    with DISCONNECT the connection is closed. If `served` is true, the request is served first, and the fault only
    concerns its response: an error then hides a success, as when a response is lost.
    """

    action: FaultAction
    api: str
    error: str = ""
    seconds: float = 0.0
    topic: str | None = None
    group: str | None = None
    client_id: str | None = None
    node: int | None = None
    times: int | None = None
    skip: int = 0
    served: bool = False

    @property
    def api_key(self) -> ApiKey:
        return _APIS[_simplified(self.api)]

    @property
    def error_code(self) -> ErrorCode:
        return ErrorCode[self.error]

    def as_json(self) -> dict[str, Any]:
        """The fields that differ from their defaults."""
        fields: dict[str, Any] = msgspec.to_builtins(self)
        return fields


# `Produce`, `PRODUCE`, `list_offsets` and `ListOffsets` are accepted.
_APIS = {key.name.replace("_", "").lower(): key for key in ApiKey}


def _simplified(api: str) -> str:
    return api.replace("_", "").lower()


def parse_rule(data: bytes, has_node: Callable[[int], bool]) -> FaultRule:
    """Decode and validate a rule in JSON. Raises InvalidRule."""
    try:
        fields = msgspec.json.decode(data, type=dict[str, object])
    except msgspec.DecodeError as error:
        raise InvalidRule(str(error)) from None
    return make_rule(fields, has_node)


def make_rule(fields: Mapping[str, object], has_node: Callable[[int], bool]) -> FaultRule:
    """Validate a rule. Raises InvalidRule."""
    try:
        rule = msgspec.convert(fields, type=FaultRule)
    except msgspec.ValidationError as error:
        raise InvalidRule(str(error)) from None
    if _simplified(rule.api) not in _APIS:
        raise InvalidRule(f"{rule.api} is not a Kafka API: use a name such as Produce, Fetch or JoinGroup")
    if rule.action is FaultAction.ERROR and rule.error not in ErrorCode.__members__:
        raise InvalidRule(f"{rule.error or 'an empty error'} is not a Kafka error: use a name such as NOT_COORDINATOR")
    if rule.action is FaultAction.DELAY and rule.seconds <= 0:
        raise InvalidRule("a delay needs seconds above 0")
    if rule.skip < 0 or (rule.times is not None and rule.times < 1):
        raise InvalidRule("times must be at least 1, and skip at least 0")
    _require_effect(rule, has_node)
    return rule


def _require_effect(rule: FaultRule, has_node: Callable[[int], bool]) -> None:
    """A test whose fault never occurs would pass without testing anything."""
    from millstream.protocol.messages import REQUESTS  # slow to import

    if rule.node is not None and not has_node(rule.node):
        raise InvalidRule(f"this fault would match no request, because there is no node {rule.node}")
    request = REQUESTS.get(rule.api_key)
    for condition, names in (("topic", TOPIC_LISTS), ("group", ("group_id", *GROUP_LISTS))):
        if getattr(rule, condition) is not None and not any(hasattr(request, each) for each in names):
            raise InvalidRule(f"{rule.api} requests cannot be chosen by {condition}: choose them by client id")
    if rule.seconds and rule.action is not FaultAction.DELAY:
        raise InvalidRule("only a delay has seconds: end this fault with times, or remove it")
    if rule.error and rule.action is not FaultAction.ERROR:
        raise InvalidRule(f"a fault with the action {rule.action.value} has no error")


class FaultRules:
    """The rules in `directory`, by id. Earlier rules come first."""

    def __init__(self, directory: str | Path) -> None:
        self._directory = str(directory)
        os.makedirs(self._directory, exist_ok=True)

    def add(self, rule: FaultRule) -> str:
        """Add a rule. Returns its id."""
        if len(os.listdir(self._directory)) >= 2 * RULES_MAX:
            raise InvalidRule(f"there are {RULES_MAX} rules already: remove some")
        while True:
            # The clock keeps the id of a removed rule from being used again. It is not the date, which tests change.
            last = max([int(name[:16], 16) for name in os.listdir(self._directory) if _ID.match(name)], default=0)
            rule_id = f"{max(last + 1, round(monotonic_s() * 1e9)):016x}"
            path = self._path(rule_id, "json")
            new = f"{path}.{os.getpid()}.new"
            with open(new, "wb") as file:
                file.write(msgspec.json.encode(rule))
            try:
                os.link(new, path)  # fails if the rule exists
            except FileExistsError:
                continue
            finally:
                os.unlink(new)
            return rule_id

    def remove(self, rule_id: str) -> bool:
        """Remove a rule. Returns False if there is no such rule."""
        try:
            os.unlink(self._path(rule_id, "json"))
        except FileNotFoundError:
            return False
        with suppress(FileNotFoundError):
            os.unlink(self._path(rule_id, "count"))
        return True

    def clear(self) -> None:
        for rule_id in self.read():
            self.remove(rule_id)

    def exist(self) -> bool:
        return bool(os.listdir(self._directory))

    def contains(self, rule_id: str) -> bool:
        return os.path.exists(self._path(rule_id, "json"))

    def read(self) -> dict[str, FaultRule]:
        found = {}
        for name in sorted(os.listdir(self._directory)):
            rule_id, _, suffix = name.partition(".")
            if suffix == "json":
                with suppress(FileNotFoundError), open(os.path.join(self._directory, name), "rb") as file:
                    found[rule_id] = msgspec.json.decode(file.read(), type=FaultRule)
        return found

    def applied(self, rule_id: str, rule: FaultRule) -> int:
        """How many requests the rule has affected."""
        matched = max(0, self._matched(rule_id) - rule.skip)
        return matched if rule.times is None else min(matched, rule.times)

    def take(self, matches: Callable[[FaultRule], bool]) -> tuple[str, FaultRule] | None:
        """The first rule that affects a request, with its id. None if there is none.

        The request counts towards `skip` and `times` of that rule, and of the matching rules before it."""
        for rule_id, rule in self.read().items():
            last = None if rule.times is None else rule.skip + rule.times
            if not matches(rule) or (last is not None and self._matched(rule_id) >= last):
                continue
            number = self._count(rule_id)
            if number > rule.skip and (last is None or number <= last):
                return rule_id, rule
        return None

    def _matched(self, rule_id: str) -> int:
        try:
            return os.stat(self._path(rule_id, "count")).st_size
        except FileNotFoundError:
            return 0

    def _count(self, rule_id: str) -> int:
        """Count a matching request of any node. Returns its number."""
        file = os.open(self._path(rule_id, "count"), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        try:
            os.write(file, b".")
            # With O_APPEND, the position is just after this call's byte, even if other nodes append too.
            return os.lseek(file, 0, os.SEEK_CUR)
        finally:
            os.close(file)

    def _path(self, rule_id: str, suffix: str) -> str:
        return os.path.join(self._directory, f"{os.path.basename(rule_id)}.{suffix}")
