"""What the log of changes says about each API that makes administrative changes.

A description writes one line for each topic, ACL, user or other resource of a request. It never passes on a secret:
the values of settings appear only after they were accepted, because a misspelled name would not show what is secret.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from enum import IntEnum
from functools import partial
from operator import attrgetter
from typing import Any

import msgspec

from millstream.broker.config import ConfigError
from millstream.broker.config.dynamic_broker_config import broker_definition
from millstream.broker.event_loop.slices import Steps
from millstream.broker.metadata_log.meta_properties import uuid_text
from millstream.broker.network.change_log import OK, PARTIAL, ChangeLog, Result
from millstream.broker.network.request import Session
from millstream.broker.security import SCRAM_MECHANISMS, AclEffect, Operation, PatternType, Resource
from millstream.broker.text.mirror_secrets import HIDDEN, is_secret
from millstream.protocol import ZERO_UUID, ApiKey, ErrorCode
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.config_numbers import AlterOperation, ResourceType

# How many of its logged changes a connection remembers.
REMEMBERED_MAX = 10_000
# The commands of wire/mirror_commands.py, and the actions of `ChangeTopics`, that only ask or only hurry the copy.
_MIRROR_QUESTIONS = ("describe", "plan", "plan-alter", "sync", "schemas", "compare", "compare-briefly")
_MECHANISM_NAMES = {number: name for name, number in SCRAM_MECHANISMS.items()}
_NO_ANSWER = Result("unknown", "NO_ANSWER")


class Exchange(msgspec.Struct, frozen=True):
    """A request and its response, which is empty if there is none. `result` is that of the whole request."""

    log: ChangeLog
    session: Session
    request: Any
    response: Any
    result: Result

    def write(self, action: str, result: Result, /, **details: object) -> None:
        self.log.write(self.session, action, result, **details)

    def remember(self, change: Hashable) -> None:
        """Note on the connection that the log has a change that its client may repeat. See `was_logged`."""
        if self.session.logged_changes is None or len(self.session.logged_changes) >= REMEMBERED_MAX:
            self.session.logged_changes = set()
        self.session.logged_changes.add(hash(change))

    def results(self, codes: Iterable[tuple[Hashable, int]]) -> Steps[Callable[[Hashable], Result]]:
        """A function that returns the result of one part of the request. `codes` are those of the response."""
        by_key: dict[Hashable, int] = {}
        for key, code in codes:
            if by_key.get(key) != ErrorCode.NONE:  # a success counts, also if a repetition of the part has failed
                by_key[key] = code
            yield
        missing = _NO_ANSWER if self.result == OK else self.result
        return lambda key: Result.of(by_key[key]) if key in by_key else missing

    def results_by(self, answers: Iterable[Any], *fields: str) -> Steps[Callable[[Hashable], Result]]:
        key_of = attrgetter(*fields)
        return self.results((key_of(answer), answer.error_code) for answer in answers)

    def results_in_order(self, answers: Iterable[Any]) -> Steps[Callable[[Hashable], Result]]:
        return self.results((index, answer.error_code) for index, answer in enumerate(answers))


def was_logged(session: Session, change: Hashable) -> bool:
    return hash(change) in (session.logged_changes or ())


# --- topics and records ----------------------------------------------------------------------------------------


def _create_topics(exchange: Exchange) -> Steps[None]:
    result_of = yield from exchange.results_by(exchange.response.topics, "name")
    for topic in exchange.request.topics:
        result = result_of(topic.name)
        settings = yield from _settings(ResourceType.TOPIC, topic.configs, result)
        exchange.write(
            "create-topic",
            result,
            topic=topic.name,
            partitions=len(topic.assignments) or _unless_default(topic.num_partitions),
            replicas=_unless_default(topic.replication_factor),
            settings=settings or None,
        )
        yield


def _unless_default(number: int) -> int | None:
    return None if number == -1 else number


def _delete_topics(exchange: Exchange) -> Steps[None]:
    """The response has the name of a topic that was given by id."""
    request, write = exchange.request, partial(exchange.write, "delete-topic")
    for topic in exchange.response.responses or request.topics:
        result = Result.of(topic.error_code) if exchange.response.responses else exchange.result
        write(result, topic=topic.name, topic_id=None if topic.topic_id == ZERO_UUID else uuid_text(topic.topic_id))
        yield
    for name in () if exchange.response.responses else request.topic_names:
        write(exchange.result, topic=name)
        yield


def _create_partitions(exchange: Exchange) -> Steps[None]:
    result_of = yield from exchange.results_by(exchange.response.results, "name")
    for topic in exchange.request.topics:
        exchange.write("add-partitions", result_of(topic.name), topic=topic.name, partitions=topic.count)
        yield


def _delete_records(exchange: Exchange) -> Steps[None]:
    result_of = yield from _partition_results(exchange, exchange.response.topics)
    for topic in exchange.request.topics:
        offsets = ((part.partition_index, part.offset) for part in topic.partitions)
        yield from _write_partitions(exchange, "delete-records", result_of, topic.name, "before", offsets)


def _compact_log(exchange: Exchange) -> Steps[None]:
    """An erasure repeats this request until the values are gone. It begins with a trial, whose offset is 0."""
    request = exchange.request
    change = topic, partition, end_offset = request.topic, request.partition, request.end_offset
    if (end_offset or exchange.result != OK) and not was_logged(exchange.session, change):
        exchange.write("erase-records", exchange.result, topic=topic, partition=partition, before=end_offset)
        if exchange.result == OK:
            exchange.remember(change)
    yield


def _check_log(exchange: Exchange) -> Steps[None]:
    request, response = exchange.request, exchange.response
    if request.gives_up:
        exchange.write(
            "give-up-damaged-records",
            exchange.result,
            topic_id=uuid_text(request.topic_id),
            partition=request.partition,
            segment=response.path or None,
        )
    yield


def _write_txn_markers(exchange: Exchange) -> Steps[None]:
    result_of = yield from exchange.results(
        ((marker.producer_id, topic.name, part.partition_index), part.error_code)
        for marker in exchange.response.markers
        for topic in marker.topics
        for part in topic.partitions
    )
    for marker in exchange.request.markers:
        action = "commit-transaction" if marker.transaction_result else "abort-transaction"
        for topic in marker.topics:
            for index in topic.partition_indexes:
                result = result_of((marker.producer_id, topic.name, index))
                exchange.write(action, result, topic=topic.name, partition=index, producer_id=marker.producer_id)
                yield
            yield
        yield


def _partition_results(
    exchange: Exchange, topics: Iterable[Any], name_field: str = "name"
) -> Steps[Callable[[Hashable], Result]]:
    return exchange.results(
        ((getattr(topic, name_field), part.partition_index), part.error_code)
        for topic in topics
        for part in topic.partitions
    )


def _write_partitions(
    exchange: Exchange,
    action: str,
    result_of: Callable[[Hashable], Result],
    topic: str,
    field: str,
    values: Iterable[tuple[int, object]],
    **details: object,
) -> Steps[Iterable[Result]]:
    """Write one line for all partitions of a topic that have the same result. Returns these results.

    `field` gets the values by partition. The field `partitions` only lists the partitions."""
    by_result: dict[Result, dict[int, object]] = {}
    for index, value in values:
        by_result.setdefault(result_of((topic, index)), {})[index] = value
        yield
    for result, partitions in by_result.items():
        listed = list(partitions) if field == "partitions" else partitions
        exchange.write(action, result, **details, topic=topic, **{field: listed})
    yield
    return by_result.keys()


# --- settings --------------------------------------------------------------------------------------------------


def _alter_configs(action: str, exchange: Exchange) -> Steps[None]:
    result_of = yield from exchange.results_by(exchange.response.responses, "resource_type", "resource_name")
    for resource in exchange.request.resources:
        kind, name = resource.resource_type, resource.resource_name
        result = result_of((kind, name))
        settings = yield from _settings(kind, resource.configs, result)
        exchange.write(action, result, resource=_word(ResourceType, kind), name=name, settings=settings)
        yield


def _settings(kind: int, configs: Iterable[Any], result: Result) -> Steps[dict[str, str | None]]:
    """The new values by name. None removes a setting. A + or - after a name adds to a list, or removes from it."""
    settings = {}
    for config in configs:
        operation, value = getattr(config, "config_operation", AlterOperation.SET), config.value
        if operation == AlterOperation.DELETE:
            value = None
        elif result != OK or (kind == ResourceType.BROKER and _is_secret_of_broker(config.name)):
            value = HIDDEN
        suffix = {AlterOperation.APPEND: "+", AlterOperation.SUBTRACT: "-"}.get(operation, "")
        settings[config.name + suffix] = value
        yield
    return settings


def _is_secret_of_broker(name: str) -> bool:
    try:
        return broker_definition(name).sensitive
    except ConfigError:  # the controller runs a newer release
        return True


def _alter_client_quotas(exchange: Exchange) -> Steps[None]:
    result_of = yield from exchange.results_in_order(exchange.response.entries)
    for index, entry in enumerate(exchange.request.entries):
        entity = {part.entity_type: part.entity_name for part in entry.entity}
        quotas = {change.key: None if change.remove else change.value for change in entry.ops}
        exchange.write("alter-quotas", result_of(index), entity=entity, quotas=quotas)
        yield


# --- groups ----------------------------------------------------------------------------------------------------


def _offset_commit(exchange: Exchange) -> Steps[None]:
    group = exchange.request.group_id
    result_of = yield from _partition_results(exchange, exchange.response.topics)
    for topic in exchange.request.topics:
        offsets = ((part.partition_index, part.committed_offset) for part in topic.partitions)
        results = yield from _write_partitions(
            exchange, "set-offsets", result_of, topic.name, "offsets", offsets, group=group
        )
        if OK in results:
            exchange.remember(group)


def _offset_delete(exchange: Exchange) -> Steps[None]:
    group = exchange.request.group_id
    result_of = yield from _partition_results(exchange, exchange.response.topics)
    for topic in exchange.request.topics:
        indexes = ((part.partition_index, None) for part in topic.partitions)
        yield from _write_partitions(
            exchange, "delete-offsets", result_of, topic.name, "partitions", indexes, group=group
        )


def _alter_share_group_offsets(exchange: Exchange) -> Steps[None]:
    group = exchange.request.group_id
    result_of = yield from _partition_results(exchange, exchange.response.responses, "topic_name")
    for topic in exchange.request.topics:
        offsets = ((part.partition_index, part.start_offset) for part in topic.partitions)
        yield from _write_partitions(
            exchange, "set-offsets", result_of, topic.topic_name, "offsets", offsets, group=group
        )


def _delete_share_group_offsets(exchange: Exchange) -> Steps[None]:
    group = exchange.request.group_id
    result_of = yield from exchange.results_by(exchange.response.responses, "topic_name")
    for topic in exchange.request.topics:
        exchange.write("delete-offsets", result_of(topic.topic_name), group=group, topic=topic.topic_name)
        yield


def _delete_groups(exchange: Exchange) -> Steps[None]:
    result_of = yield from exchange.results_by(exchange.response.results, "group_id")
    for group in exchange.request.groups_names:
        exchange.write("delete-group", result_of(group), group=group)
        yield


# --- security --------------------------------------------------------------------------------------------------


def _create_acls(exchange: Exchange) -> Steps[None]:
    result_of = yield from exchange.results_in_order(exchange.response.results)
    for index, acl in enumerate(exchange.request.creations):
        names = acl.resource_type, acl.resource_name, acl.resource_pattern_type, acl.principal, acl.host
        exchange.write("create-acl", result_of(index), **_acl(acl, *names))
        yield


def _delete_acls(exchange: Exchange) -> Steps[None]:
    """One line for each deleted ACL, and one for each filter that has failed."""
    result_of = yield from exchange.results_in_order(exchange.response.filter_results)
    for index, acl in enumerate(exchange.request.filters):
        if result_of(index) != OK:
            resource = acl.resource_type_filter, acl.resource_name_filter, acl.pattern_type_filter
            details = _acl(acl, *resource, acl.principal_filter, acl.host_filter)
            exchange.write("delete-acl", result_of(index), **details)
        yield
    for matches in exchange.response.filter_results:
        for acl in matches.matching_acls:
            names = acl.resource_type, acl.resource_name, acl.pattern_type, acl.principal, acl.host
            exchange.write("delete-acl", Result.of(acl.error_code), **_acl(acl, *names))
            yield
        yield


def _acl(
    acl: Any, resource: int, name: str | None, pattern: int, principal: str | None, host: str | None
) -> dict[str, object]:
    return {
        "permission": _word(AclEffect, acl.permission_type),
        "principal": principal,
        "from": host,
        "operation": _word(Operation, acl.operation),
        "resource": _word(Resource, resource),
        "name": name,
        "pattern": _word(PatternType, pattern),
    }


def _word(kinds: type[IntEnum], number: int) -> str | int:
    try:
        return kinds(number).name.lower().replace("_", "-")
    except ValueError:
        return number


def _alter_user_scram_credentials(exchange: Exchange) -> Steps[None]:
    request = exchange.request
    result_of = yield from exchange.results_by(exchange.response.results, "user")
    for action, credentials in (("delete-password", request.deletions), ("set-password", request.upsertions)):
        for credential in credentials:
            mechanism = _MECHANISM_NAMES.get(credential.mechanism, credential.mechanism)
            exchange.write(action, result_of(credential.name), name=credential.name, mechanism=mechanism)
            yield


def _create_delegation_token(exchange: Exchange) -> Steps[None]:
    request, token = exchange.request, exchange.response
    owner = token.principal_name or request.owner_principal_name or None
    exchange.write("create-token", exchange.result, token_id=token.token_id or None, owner=owner)
    yield


def _change_delegation_token(action: str, exchange: Exchange) -> Steps[None]:
    """The request names its token only by the secret."""
    expiry_ms = exchange.response.expiry_timestamp_ms if exchange.result == OK else None
    exchange.write(action, exchange.result, expiry_ms=expiry_ms)
    yield


# --- the cluster -----------------------------------------------------------------------------------------------


def _alter_partition_reassignments(exchange: Exchange) -> Steps[None]:
    """Replicas of None cancel a move."""
    result_of = yield from _partition_results(exchange, exchange.response.responses)
    for topic in exchange.request.topics:
        replicas = ((part.partition_index, part.replicas) for part in topic.partitions)
        yield from _write_partitions(exchange, "move-partitions", result_of, topic.name, "replicas", replicas)


def _elect_leaders(exchange: Exchange) -> Steps[None]:
    """The response has the partitions, because a request can be for all of them."""
    action = "elect-unclean-leaders" if exchange.request.election_type else "elect-leaders"
    topics = exchange.response.replica_election_results
    if not topics and exchange.result != OK:
        exchange.write(action, exchange.result)
    result_of = yield from exchange.results(
        ((topic.topic, part.partition_id), part.error_code) for topic in topics for part in topic.partition_result
    )
    for topic in topics:
        needed = (part for part in topic.partition_result if part.error_code != ErrorCode.ELECTION_NOT_NEEDED)
        indexes = ((part.partition_id, None) for part in needed)
        yield from _write_partitions(exchange, action, result_of, topic.topic, "partitions", indexes)


def _update_features(exchange: Exchange) -> Steps[None]:
    """All updates of a request succeed or fail together."""
    for update in exchange.request.feature_updates:
        exchange.write("set-feature", exchange.result, feature=update.feature, level=update.max_version_level)
        yield


def _change_node(action: str, id_field: str, exchange: Exchange) -> Steps[None]:
    exchange.write(action, exchange.result, node=getattr(exchange.request, id_field))
    yield


def _mirrors(exchange: Exchange) -> Steps[None]:
    """The line has the fields of the command, so a new command is logged unless it is listed as a question."""
    from millstream.broker.wire.mirror_commands import Command  # most clusters have no mirrors

    try:
        command = msgspec.to_builtins(msgspec.json.decode(exchange.request.command, type=Command))
    except msgspec.DecodeError:
        return
    kind = command.pop("type")
    kind = command.pop("action", kind)
    if kind in _MIRROR_QUESTIONS or command.pop("dry_run", False):
        return
    result = _result_of_mirror_command(exchange, kind)
    if result is not None:
        mirror = command.pop("name", None)
        settings = {name: _mirror_setting(name, value, result) for name, value in command.pop("settings", {}).items()}
        exchange.write(f"{kind}-mirror", result, mirror=mirror, settings=settings or None, options=command or None)
    yield


def _result_of_mirror_command(exchange: Exchange, kind: str) -> Result | None:
    """None if a set-up file has found its mirror as it is. The answer is an `Outcome` or `Declared`."""
    if exchange.result != OK:
        return exchange.result
    answer = msgspec.json.decode(exchange.response.result)
    if answer.get("refusals") or answer.get("conflict"):
        has_changed = kind == "create" or answer.get("has_changed") or answer.get("appended")
        return PARTIAL if has_changed else Result("failed", "REFUSED")
    return None if kind == "declare" and not answer.get("is_new") and not answer.get("changed") else OK


def _mirror_setting(name: str, value: object, result: Result) -> object:
    """An address can contain a login before its @."""
    may_be_secret = result not in (OK, PARTIAL) or is_secret(name) or "@" in str(value)
    return HIDDEN if may_be_secret and value is not None else value


DESCRIPTIONS: Mapping[int, Callable[[Exchange], Steps[None]]] = {
    ApiKey.CREATE_TOPICS: _create_topics,
    ApiKey.DELETE_TOPICS: _delete_topics,
    ApiKey.CREATE_PARTITIONS: _create_partitions,
    ApiKey.DELETE_RECORDS: _delete_records,
    PrivateApiKey.COMPACT_LOG: _compact_log,
    PrivateApiKey.CHECK_LOG: _check_log,
    ApiKey.WRITE_TXN_MARKERS: _write_txn_markers,
    ApiKey.ALTER_CONFIGS: partial(_alter_configs, "replace-settings"),
    ApiKey.INCREMENTAL_ALTER_CONFIGS: partial(_alter_configs, "alter-settings"),
    ApiKey.ALTER_CLIENT_QUOTAS: _alter_client_quotas,
    ApiKey.OFFSET_COMMIT: _offset_commit,
    ApiKey.OFFSET_DELETE: _offset_delete,
    ApiKey.ALTER_SHARE_GROUP_OFFSETS: _alter_share_group_offsets,
    ApiKey.DELETE_SHARE_GROUP_OFFSETS: _delete_share_group_offsets,
    ApiKey.DELETE_GROUPS: _delete_groups,
    ApiKey.CREATE_ACLS: _create_acls,
    ApiKey.DELETE_ACLS: _delete_acls,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: _alter_user_scram_credentials,
    ApiKey.CREATE_DELEGATION_TOKEN: _create_delegation_token,
    ApiKey.RENEW_DELEGATION_TOKEN: partial(_change_delegation_token, "renew-token"),
    ApiKey.EXPIRE_DELEGATION_TOKEN: partial(_change_delegation_token, "expire-token"),
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: _alter_partition_reassignments,
    ApiKey.ELECT_LEADERS: _elect_leaders,
    ApiKey.UPDATE_FEATURES: _update_features,
    ApiKey.UNREGISTER_BROKER: partial(_change_node, "unregister-node", "broker_id"),
    ApiKey.ADD_RAFT_VOTER: partial(_change_node, "add-voter", "voter_id"),
    ApiKey.REMOVE_RAFT_VOTER: partial(_change_node, "remove-voter", "voter_id"),
    PrivateApiKey.MIRRORS: _mirrors,
}
