"""Error codes that an API has only since some version, and what requests of older versions get in their place.

A client treats a code that it does not expect as fatal, even if the error is harmless. Handlers and coordinators use
the codes of the newest version. The encoders of `encoding.response_encoder` replace them while they write a response.

The versions are those of Kafka's message specifications.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from millstream.protocol.api_keys import ApiKey, PrivateApiKey
from millstream.protocol.errors import ErrorCode


class Newer(NamedTuple):
    """An error code that an API has only since the version `since`. Older versions get `substitute`."""

    code: ErrorCode
    since: int
    substitute: ErrorCode


def _storage_error(since: int) -> Newer:
    """The error code for a failed disk (KIP-112)."""
    return Newer(ErrorCode.KAFKA_STORAGE_ERROR, since, ErrorCode.NOT_LEADER_OR_FOLLOWER)


def _leader_epochs(since: int) -> tuple[Newer, Newer]:
    """The error codes for an older or newer leader epoch (KIP-320)."""
    return (
        Newer(ErrorCode.FENCED_LEADER_EPOCH, since, ErrorCode.NOT_LEADER_OR_FOLLOWER),
        Newer(ErrorCode.UNKNOWN_LEADER_EPOCH, since, ErrorCode.NOT_LEADER_OR_FOLLOWER),
    )


def _fenced_instance(since: int) -> Newer:
    """The error code for a replaced static member (KIP-345)."""
    return Newer(ErrorCode.FENCED_INSTANCE_ID, since, ErrorCode.UNKNOWN_MEMBER_ID)


def _topic_id(since: int) -> Newer:
    """The error code for an unknown topic id (KIP-516)."""
    return Newer(ErrorCode.UNKNOWN_TOPIC_ID, since, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


def _fenced_producer(since: int) -> Newer:
    """The error code for a replaced producer (KIP-588)."""
    return Newer(ErrorCode.PRODUCER_FENCED, since, ErrorCode.INVALID_PRODUCER_EPOCH)


def _quota(since: int) -> Newer:
    """The error code for an exceeded quota of topic changes (KIP-599)."""
    return Newer(ErrorCode.THROTTLING_QUOTA_EXCEEDED, since, ErrorCode.REQUEST_TIMED_OUT)


def _member_epochs(since: int) -> tuple[Newer, Newer]:
    """The error codes that came with member epochs (KIP-848, KIP-1319)."""
    return (
        Newer(ErrorCode.STALE_MEMBER_EPOCH, since, ErrorCode.ILLEGAL_GENERATION),
        Newer(ErrorCode.GROUP_ID_NOT_FOUND, since, ErrorCode.ILLEGAL_GENERATION),
    )


def _abortable(since: int) -> Newer:
    """The error code for a transaction that must be aborted (KIP-890)."""
    return Newer(ErrorCode.TRANSACTION_ABORTABLE, since, ErrorCode.INVALID_TXN_STATE)


NEWER_CODES: Mapping[ApiKey | PrivateApiKey, tuple[Newer, ...]] = {
    ApiKey.PRODUCE: (_storage_error(4), _abortable(11), _topic_id(13)),
    ApiKey.FETCH: (
        _storage_error(6),
        *_leader_epochs(9),
        Newer(ErrorCode.OFFSET_NOT_AVAILABLE, 11, ErrorCode.NOT_LEADER_OR_FOLLOWER),
        _topic_id(13),
        Newer(ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE, 14, ErrorCode.OFFSET_OUT_OF_RANGE),
    ),
    ApiKey.LIST_OFFSETS: (*_leader_epochs(4), Newer(ErrorCode.OFFSET_NOT_AVAILABLE, 5, ErrorCode.LEADER_NOT_AVAILABLE)),
    ApiKey.METADATA: (Newer(ErrorCode.LISTENER_NOT_FOUND, 6, ErrorCode.LEADER_NOT_AVAILABLE), _topic_id(12)),
    ApiKey.OFFSET_COMMIT: (_fenced_instance(7), *_member_epochs(9), _topic_id(10)),
    ApiKey.OFFSET_FETCH: (
        Newer(ErrorCode.UNSTABLE_OFFSET_COMMIT, 7, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS),
        Newer(ErrorCode.STALE_MEMBER_EPOCH, 9, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS),
        Newer(ErrorCode.UNKNOWN_MEMBER_ID, 9, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS),
        _topic_id(10),
    ),
    ApiKey.FIND_COORDINATOR: (_abortable(5),),
    ApiKey.JOIN_GROUP: (Newer(ErrorCode.MEMBER_ID_REQUIRED, 4, ErrorCode.UNKNOWN_MEMBER_ID), _fenced_instance(5)),
    ApiKey.HEARTBEAT: (_fenced_instance(3),),
    ApiKey.LEAVE_GROUP: (_fenced_instance(3),),
    ApiKey.SYNC_GROUP: (_fenced_instance(3),),
    ApiKey.API_VERSIONS: (Newer(ErrorCode.REBOOTSTRAP_REQUIRED, 5, ErrorCode.INVALID_REQUEST),),
    ApiKey.CREATE_TOPICS: (_quota(6),),
    ApiKey.DELETE_TOPICS: (
        Newer(ErrorCode.TOPIC_DELETION_DISABLED, 3, ErrorCode.INVALID_REQUEST),
        _quota(5),
        _topic_id(6),
    ),
    ApiKey.INIT_PRODUCER_ID: (_fenced_producer(4), _abortable(5)),
    ApiKey.OFFSET_FOR_LEADER_EPOCH: _leader_epochs(2),
    ApiKey.ADD_PARTITIONS_TO_TXN: (_fenced_producer(2), _abortable(5)),
    ApiKey.ADD_OFFSETS_TO_TXN: (_fenced_producer(2), _abortable(4)),
    ApiKey.END_TXN: (_fenced_producer(2), _abortable(4)),
    ApiKey.TXN_OFFSET_COMMIT: (
        # KAFKA-7296: older clients fail on this code instead of retrying.
        Newer(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, 2, ErrorCode.COORDINATOR_NOT_AVAILABLE),
        Newer(ErrorCode.ILLEGAL_GENERATION, 3, ErrorCode.INVALID_TXN_STATE),
        Newer(ErrorCode.UNKNOWN_MEMBER_ID, 3, ErrorCode.INVALID_TXN_STATE),
        _fenced_instance(3),
        _abortable(4),
        *_member_epochs(6),
        _topic_id(6),
    ),
    ApiKey.CREATE_PARTITIONS: (_quota(3),),
    ApiKey.DELETE_GROUPS: (Newer(ErrorCode.GROUP_DELETION_FAILED, 3, ErrorCode.UNKNOWN_SERVER_ERROR),),
    ApiKey.DESCRIBE_CLUSTER: (
        Newer(ErrorCode.MISMATCHED_ENDPOINT_TYPE, 1, ErrorCode.INVALID_REQUEST),
        Newer(ErrorCode.UNSUPPORTED_ENDPOINT_TYPE, 1, ErrorCode.INVALID_REQUEST),
    ),
    ApiKey.CONSUMER_GROUP_HEARTBEAT: (Newer(ErrorCode.INVALID_REGULAR_EXPRESSION, 1, ErrorCode.INVALID_REQUEST),),
}


def substitutes(api: ApiKey | PrivateApiKey, version: int) -> dict[int, int]:
    """The codes that this version of the API does not have, each with one that it has."""
    missing = {newer.code: newer.substitute for newer in NEWER_CODES.get(api, ()) if version < newer.since}
    found: dict[int, int] = {}
    for code, substitute in missing.items():
        found[code] = missing.get(substitute, substitute)  # the substitute may be too new as well
    return found
