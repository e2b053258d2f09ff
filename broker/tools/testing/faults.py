"""The fault rules of a test's cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Self, TypedDict

from millstream.broker.tools.testing.arguments import warn
from millstream.broker.tools.testing.host_process import ClusterError

if TYPE_CHECKING:
    from millstream.broker.extensions.faults.rules import FaultRule, FaultRules


class Conditions(TypedDict, total=False):
    """Which requests a fault affects. Without conditions: all of its API, until the fault is removed."""

    topic: str
    group: str
    client_id: str
    node: int
    # The first `skip` requests are served as usual, and then `times` are affected.
    skip: int
    times: int
    # Serve the request, and change only its response: the client does not learn that it succeeded.
    served: bool


class Fault:
    """A fault that `Cluster` has added. It ends with `remove`, or at the end of a `with` block."""

    def __init__(self, rules: FaultRules, rule: FaultRule) -> None:
        self._rules = rules
        self._rule = rule
        self._id = rules.add(rule)

    @property
    def applied(self) -> int:
        """How many requests it has affected."""
        return self._rules.applied(self._id, self._rule)

    def remove(self) -> None:
        """End the fault. Requests that it holds are served or disconnected."""
        self._rules.remove(self._id)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.remove()


def add_fault(directory: Path, nodes: Collection[int], **fields: object) -> Fault:
    """Add a rule for the nodes that share `directory`. Raises ClusterError if it is not valid."""
    # Imported late: most tests have no faults.
    from millstream.broker.extensions.faults.rules import RULES_DIRECTORY, FaultRules, InvalidRule, make_rule

    try:
        rule = make_rule(fields)
        for text in _without_effect(rule, nodes):
            warn(text)
        return Fault(FaultRules(directory / RULES_DIRECTORY), rule)
    except InvalidRule as error:
        raise ClusterError(str(error)) from None


def _without_effect(rule: FaultRule, nodes: Collection[int]) -> Iterator[str]:
    """A sentence for each part of a valid rule that is ignored, or that no request can match."""
    from millstream.broker.extensions.faults.rules import GROUP_LISTS, TOPIC_LISTS, FaultAction
    from millstream.protocol.messages import REQUESTS

    if rule.node is not None and rule.node not in nodes:
        yield f"this fault matches no request, because there is no node {rule.node}"
    request = REQUESTS.get(rule.api_key)
    for condition, names in (("topic", TOPIC_LISTS), ("group", ("group_id", *GROUP_LISTS))):
        if getattr(rule, condition) is not None and not any(hasattr(request, each) for each in names):
            yield f"this fault matches no request, because {rule.api} cannot be chosen by {condition}: use client_id"
    if rule.seconds and rule.action is not FaultAction.DELAY:
        yield "seconds has no effect, except in delay(): end this fault with times or remove()"
    if rule.error and rule.action is not FaultAction.ERROR:
        yield "error has no effect, except in fail()"


def clear_faults(directory: Path) -> None:
    from millstream.broker.extensions.faults.rules import RULES_DIRECTORY, FaultRules

    FaultRules(directory / RULES_DIRECTORY).clear()
