"""Share sessions: their limit, their epochs, and their end."""

from __future__ import annotations

import pytest

from millstream.broker.network.request import Session
from millstream.broker.share_partitions import sessions as share_sessions
from millstream.broker.share_partitions.sessions import PARTITIONS_FREE, ShareSession, ShareSessions
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import EPOCH_MAX

A, B, C = ((b"orders-topic-id!", index) for index in range(3))


def connection() -> Session:
    return Session("PLAINTEXT", "127.0.0.1")


@pytest.fixture
def ended() -> list[ShareSession]:
    return []


@pytest.fixture
def sessions(ended: list[ShareSession]) -> ShareSessions:
    return ShareSessions(2, ended.append)


def test_new_sessions_are_refused_at_the_limit(sessions: ShareSessions) -> None:
    sessions.begin("workers", "a", [A], connection())
    sessions.begin("workers", "b", [A], connection())

    with pytest.raises(KafkaError) as refused:
        sessions.begin("workers", "c", [A], connection())

    assert refused.value.code is ErrorCode.SHARE_SESSION_LIMIT_REACHED
    sessions.begin("workers", "b", [B], connection())  # replaces its former session


def test_clients_cannot_name_any_number_of_partitions(
    sessions: ShareSessions, ended: list[ShareSession], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each request can add partitions to a session, also ones that do not exist."""
    monkeypatch.setattr(share_sessions, "PARTITIONS_MAX", PARTITIONS_FREE + 10)
    many = [(b"unknown-topic-id", index) for index in range(PARTITIONS_FREE)]
    large = sessions.begin("workers", "a", many, connection())
    with pytest.raises(KafkaError) as refused:
        sessions.begin("workers", "b", [A, *many], connection())
    assert refused.value.code is ErrorCode.SHARE_SESSION_LIMIT_REACHED
    sessions.begin("workers", "b", [A], connection())

    sessions.resume("workers", "a", 1, added=[B, C])
    with pytest.raises(KafkaError) as refused:
        sessions.resume("workers", "a", 2, added=[(b"unknown-topic-id", -1 - index) for index in range(10)])

    assert refused.value.code is ErrorCode.SHARE_SESSION_LIMIT_REACHED
    assert ended == [large]


def test_each_request_begins_with_another_partition(sessions: ShareSessions) -> None:
    session = sessions.begin("workers", "a", [A, B], connection())
    assert session.in_turn() == [B, A]

    sessions.resume("workers", "a", 1, added=[C])
    assert session.in_turn() == [C, A, B]
    sessions.resume("workers", "a", 2, forgotten=[A])

    assert session.in_turn() == [C, B]


def test_epoch_continues_with_1_after_the_highest_one(sessions: ShareSessions) -> None:
    session = sessions.begin("workers", "a", [A], connection())
    session.epoch = EPOCH_MAX

    sessions.resume("workers", "a", EPOCH_MAX)

    assert session.epoch == 1


def test_session_ends_with_its_connection(sessions: ShareSessions, ended: list[ShareSession]) -> None:
    former, current = connection(), connection()
    first = sessions.begin("workers", "a", [A], former)
    second = sessions.begin("workers", "a", [A], current)
    assert ended == [first], "the member has a new connection"
    assert not former.on_disconnect, "the loss of the former connection has no effect any more"

    assert current.on_disconnect is not None
    for callback in tuple(current.on_disconnect.values()):
        callback()

    assert ended == [first, second]
    assert not sessions.has_group("workers")
