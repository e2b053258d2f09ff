"""Incremental fetch sessions (KIP-227)."""

from __future__ import annotations

import itertools

import pytest

from millstream.broker.event_loop.slices import finish
from millstream.broker.fetching import FetchSession, FetchTarget
from millstream.broker.fetching import sessions as fetch_sessions
from millstream.broker.fetching.session import target_bytes
from millstream.broker.fetching.sessions import EVICTABLE_AFTER_MS, FetchSessions
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import (
    FINAL_EPOCH,
    INITIAL_EPOCH,
    FetchPartition,
    FetchRequest,
    FetchTopic,
    ForgottenTopic,
    PartitionData,
)

VERSION = 12


def request(
    *partitions: int, session_id: int = 0, epoch: int = 0, offset: int = 0, forgotten: tuple[int, ...] = ()
) -> FetchRequest:
    return FetchRequest(
        session_id=session_id,
        session_epoch=epoch,
        topics=[
            FetchTopic(topic="t", partitions=[FetchPartition(partition=p, fetch_offset=offset) for p in partitions])
        ],
        forgotten_topics_data=[ForgottenTopic(topic="t", partitions=list(forgotten))],
    )


def sessions(slots: int = 2) -> FetchSessions:
    ids = itertools.count(100)
    return FetchSessions(slots, choose_id=lambda: next(ids))


def opened(
    cache: FetchSessions, request: FetchRequest, version: int, now_ms: int, principal: str = "User:alice"
) -> tuple[FetchSession | None, list[FetchTarget]]:
    session = finish(cache.open(request, version, now_ms, principal))
    return session if session.session_id else None, session.to_read(None)


def indexes(targets: list[FetchTarget]) -> list[int]:
    return [target.request.partition for target in targets]


def test_session_keeps_its_partitions_until_the_client_removes_them() -> None:
    cache = sessions()
    session, targets = opened(cache, request(0, 1), VERSION, 0)
    assert session is not None
    assert indexes(targets) == [0, 1]
    _, targets = opened(cache, request(2, session_id=100, epoch=1), VERSION, 0)
    assert indexes(targets) == [0, 1, 2]
    _, targets = opened(cache, request(session_id=100, epoch=2, forgotten=(0,)), VERSION, 0)
    assert indexes(targets) == [1, 2]


def test_other_users_can_neither_read_nor_end_a_session() -> None:
    cache = sessions()
    opened(cache, request(0), VERSION, 0)
    with pytest.raises(KafkaError) as refused:
        opened(cache, request(session_id=100, epoch=1), VERSION, 0, "User:eve")
    assert refused.value.code is ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    for epoch in (INITIAL_EPOCH, FINAL_EPOCH):
        opened(cache, request(session_id=100, epoch=epoch), VERSION, 0, "User:eve")
    _, targets = opened(cache, request(session_id=100, epoch=1), VERSION, 0)
    assert indexes(targets) == [0]


def test_session_cannot_grow_without_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each request can add partitions, also ones that do not exist."""
    monkeypatch.setattr(fetch_sessions, "INCREMENTAL_BYTES_MAX", 1100 * target_bytes(request(0).topics[0].topic))
    cache = sessions()
    opened(cache, request(0), VERSION, 0)
    opened(cache, request(*range(1100), session_id=100, epoch=1), VERSION, 0)
    opened(cache, request(0, 1, session_id=100, epoch=2), VERSION, 0)
    with pytest.raises(KafkaError) as refused:
        opened(cache, request(-1, session_id=100, epoch=3), VERSION, 0)
    assert refused.value.code is ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    assert not len(cache)
    session, targets = opened(cache, request(*range(1101)), VERSION, 0)
    assert session is None and len(targets) == 1101


def test_partition_gets_its_new_offset_when_it_is_sent_again() -> None:
    cache = sessions()
    opened(cache, request(0, 1), VERSION, 0)
    _, targets = opened(cache, request(0, session_id=100, epoch=1, offset=7), VERSION, 0)
    assert [(t.request.partition, t.request.fetch_offset) for t in targets] == [(0, 7), (1, 0)]


def test_partition_moves_to_the_end_when_its_records_were_sent() -> None:
    cache = sessions()
    session, targets = opened(cache, request(0, 1), VERSION, 0)
    assert session is not None
    finish(session.respond({targets[0]: PartitionData(records=b"x")}, is_committed=False))
    _, targets = opened(cache, request(session_id=100, epoch=1), VERSION, 0)
    assert indexes(targets) == [1, 0]


@pytest.mark.parametrize(
    ("session_id", "epoch", "version", "code"),
    [
        (999, 1, VERSION, ErrorCode.FETCH_SESSION_ID_NOT_FOUND),
        (100, 5, VERSION, ErrorCode.INVALID_FETCH_SESSION_EPOCH),
        (100, 1, 13, ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR),
    ],
)
def test_request_is_refused_when_it_does_not_continue_a_session(
    session_id: int, epoch: int, version: int, code: ErrorCode
) -> None:
    cache = sessions()
    opened(cache, request(0), VERSION, 0)
    with pytest.raises(KafkaError) as refused:
        opened(cache, request(session_id=session_id, epoch=epoch), version, 0)
    assert refused.value.code is code


def test_final_epoch_closes_the_session() -> None:
    cache = sessions()
    opened(cache, request(0), VERSION, 0)
    session, targets = opened(cache, request(1, session_id=100, epoch=-1), VERSION, 0)
    assert session is None
    assert indexes(targets) == [1]
    assert len(cache) == 0


def test_only_an_unused_session_is_evicted_when_all_slots_are_taken() -> None:
    cache = sessions(slots=1)
    opened(cache, request(0), VERSION, 0)
    session, targets = opened(cache, request(1), VERSION, 1)
    assert session is None
    assert indexes(targets) == [1]
    session, _ = opened(cache, request(1), VERSION, EVICTABLE_AFTER_MS)
    assert session is not None


def test_partition_has_changed_only_with_records_errors_or_moved_offsets() -> None:
    session, (target,) = opened(sessions(), request(0), VERSION, 0)

    def is_sent(**fields) -> bool:
        return bool(finish(session.respond({target: PartitionData(**fields)}, is_committed=False)).responses)

    assert is_sent(high_watermark=5)
    assert not is_sent(high_watermark=5)
    assert is_sent(high_watermark=6)
    assert is_sent(high_watermark=6, records=b"x")
    for _ in range(2):
        assert is_sent(high_watermark=-1, error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
    assert is_sent(high_watermark=6)
