"""Requests to the share coordinator over the wire. Set PEER_BOOTSTRAP to send them to Apache Kafka."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import create_topic
from support.share_groups.wire import Leader

from millstream.protocol.errors import ErrorCode

pytestmark = pytest.mark.slow


@pytest.fixture
def leader(broker: BrokerProcess, topic: str) -> Iterator[Leader]:
    create_topic(broker.bootstrap, topic)
    with Leader(broker.bootstrap, topic) as leader:
        yield leader


def test_state_is_initialized_written_read_and_deleted(leader: Leader) -> None:
    assert leader.summary() == (0, 0, 0, -1)
    assert leader.initialize() is ErrorCode.NONE
    assert leader.write((0, 4, 2, 1), (5, 5, 0, 1)) is ErrorCode.NONE
    assert leader.write((6, 9, 4, 1), start_offset=3) is ErrorCode.NONE

    assert leader.read(leader_epoch=4) == (ErrorCode.NONE, 3, [(3, 4, 2, 1), (5, 5, 0, 1), (6, 9, 4, 1)])

    assert leader.summary() == (0, 1, 4, 3)
    assert leader.delete() is ErrorCode.NONE
    assert leader.summary() == (0, 0, 0, -1)


def test_invalid_requests_are_refused(leader: Leader) -> None:
    assert leader.read()[0] is ErrorCode.INVALID_REQUEST
    assert leader.write() is ErrorCode.INVALID_REQUEST
    assert leader.delete() is ErrorCode.NONE
    assert leader.initialize(partition=7) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert leader.initialize(partition=-1) is ErrorCode.INVALID_REQUEST
    assert leader.initialize(state_epoch=-1) is ErrorCode.INVALID_REQUEST
    assert leader.initialize() is ErrorCode.NONE
    assert leader.read(leader_epoch=3)[0] is ErrorCode.NONE
    assert leader.read(leader_epoch=2)[0] is ErrorCode.FENCED_LEADER_EPOCH
    assert leader.write(leader_epoch=2) is ErrorCode.FENCED_LEADER_EPOCH


@pytest.mark.parametrize("key", ["", "workers", "workers:orders:0", ":AAAAAAAAAAAAAAAAAAAAAA:0"])
def test_find_coordinator_refuses_an_invalid_key(leader: Leader, key: str) -> None:
    assert leader.find(key) is ErrorCode.INVALID_REQUEST


def test_state_survives_a_crash(start_broker: StartBroker, topic: str) -> None:
    broker = start_broker()
    create_topic(broker.bootstrap, topic)
    with Leader(broker.bootstrap, topic) as leader:
        leader.initialize()
        leader.write((0, 4, 2, 1))
    broker.kill()
    broker.start()

    with Leader(broker.bootstrap, topic) as leader:
        assert leader.read() == (ErrorCode.NONE, 0, [(0, 4, 2, 1)])
