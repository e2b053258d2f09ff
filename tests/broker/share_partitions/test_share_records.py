"""Members of a share group over the wire. Set PEER_BOOTSTRAP to compare with Apache Kafka.

Start it with group.share.min.record.lock.duration.ms=1000."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.log import batch
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, producer
from support.processes.share_consumers import configure_group
from support.share_groups.wire import Batches, Leader, Member, values_of
from support.waiting import wait_until

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.topics import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)

pytestmark = pytest.mark.slow

# Kafka's default is longer than any test.
SHORT_LOCK_MS, LOCK_MS = 1000, 30_000
ACCEPT, RELEASE, REJECT, RENEW = 1, 2, 3, 4
# A member that waits for an event gets an answer long before this.
LONG_MS = 25_000


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    peer_bootstrap = os.environ.get("PEER_BOOTSTRAP")
    if peer_bootstrap:
        yield BrokerProcess(Path(), port=int(peer_bootstrap.rpartition(":")[2]))
        return
    settings = {"group.share.min.record.lock.duration.ms": str(SHORT_LOCK_MS)}
    with BrokerProcess(tmp_path_factory.mktemp("broker"), settings) as running:
        yield running


class Shared:
    """A topic with the batches 0 to 9 and 10 to 14, which the group `workers` reads from the first record on."""

    def __init__(self, broker: BrokerProcess, topic: str) -> None:
        self._broker = broker
        self.topic = topic
        create_topic(broker.bootstrap, topic)
        self.coordinator = Leader(broker.bootstrap, topic)
        while self.coordinator.initialize(0) is not ErrorCode.NONE:
            pass  # The coordinator does not know the topic yet.
        self.append(10)
        self.append(5)
        self._members: list[Member] = []

    def append(self, count: int) -> None:
        assert self.coordinator.produce(self.topic, batch(*[b"x"] * count)).error_code == ErrorCode.NONE

    def member(self, member_id: str) -> Member:
        self._members.append(Member(self._broker.bootstrap, self.topic, member_id))
        return self._members[-1]

    def written(self) -> tuple[int, Batches]:
        """The stored start offset and batches."""
        error, start_offset, batches = self.coordinator.read()
        assert error is ErrorCode.NONE
        return start_offset, batches

    def close(self) -> None:
        for client in (self.coordinator, *self._members):
            client.close()


@pytest.fixture
def shared(broker: BrokerProcess, topic: str) -> Iterator[Shared]:
    shared = Shared(broker, topic)
    yield shared
    shared.close()


def first_answer(take: Callable[[], Batches]) -> Batches:
    """Repeat a fetch until it returns records."""
    while not (taken := take()):
        pass
    return taken


def test_records_are_delivered_until_they_are_accepted(shared: Shared) -> None:
    """The steps and their results were recorded with Apache Kafka."""
    m1, m2 = shared.member("m1"), shared.member("m2")

    assert first_answer(lambda: m1.take(max_records=1)) == [(0, 9, 1, 0)]
    assert m1.acknowledge(0, 4, ACCEPT) is ErrorCode.NONE
    assert shared.written() == (0, [(0, 4, 2, 1)])
    assert m1.acknowledge(5, 7, RELEASE, REJECT, ACCEPT) is ErrorCode.NONE
    assert shared.written() == (5, [(5, 5, 0, 1), (6, 6, 4, 1), (7, 7, 2, 1)])
    assert first_answer(lambda: m2.take(max_records=1)) == [(5, 5, 2, 0)]
    assert m1.acknowledge(5, 5, ACCEPT) is ErrorCode.INVALID_RECORD_STATE
    assert m1.acknowledge(8, 9, RENEW, is_renewal=True) is ErrorCode.NONE
    assert m2.acknowledge(5, 5, ACCEPT) is ErrorCode.NONE
    assert shared.written() == (5, [(5, 5, 2, 2), (6, 6, 4, 1), (7, 7, 2, 1)])

    lock_records_for(shared, SHORT_LOCK_MS)
    assert first_answer(m1.take) == [(10, 14, 1, 0)]
    lock_records_for(shared, LOCK_MS)
    assert first_answer(lambda: m2.take(max_wait_ms=LONG_MS)) == [(10, 14, 2, 0)], "their lock has expired"
    wait_until(lambda: shared.written() == (8, [(10, 14, 0, 1)]), "the expiry is stored")  # no request waits for that
    assert m1.acknowledge(8, 9, ACCEPT) is ErrorCode.NONE
    assert shared.written() == (8, [(8, 9, 2, 1), (10, 14, 0, 1)])
    assert m1.acknowledge(10, 10, ACCEPT) is ErrorCode.INVALID_RECORD_STATE
    assert m2.end_session() is ErrorCode.NONE
    while shared.written() != (10, [(10, 14, 0, 2)]):
        pass


def lock_records_for(shared: Shared, duration_ms: int) -> None:
    configure_group(shared.coordinator.bootstrap, "workers", share_record_lock_duration_ms=str(duration_ms))


def test_member_waits_for_new_records(shared: Shared) -> None:
    member = shared.member("m1")
    first_answer(member.take)
    waiting = shared.member("m2")

    shared.append(3)

    assert first_answer(lambda: waiting.take(max_wait_ms=LONG_MS)) == [(15, 17, 1, 0)]


def test_records_of_a_lost_connection_are_released(shared: Shared) -> None:
    lost, other = shared.member("m1"), shared.member("m2")
    first_answer(lost.take)

    lost.close()

    assert first_answer(lambda: other.take(max_wait_ms=LONG_MS)) == [(0, 14, 2, 0)]


def test_member_with_a_new_connection_gets_its_records_again(shared: Shared) -> None:
    """The broker may not know yet that the former connection is lost."""
    first_answer(shared.member("m1").take)

    returned = shared.member("m1")

    assert first_answer(lambda: returned.take(max_wait_ms=LONG_MS)) == [(0, 14, 2, 0)]


def test_partition_without_records_is_only_named_in_the_first_response_of_its_session(shared: Shared) -> None:
    first_answer(shared.member("m1").take)
    member = shared.member("m2")

    [topic] = member.share_fetch().responses

    assert [(data.partition_index, data.error_code, data.acquired_records) for data in topic.partitions] == [(0, 0, [])]
    assert member.share_fetch().responses == []


def test_only_acquired_records_are_delivered(shared: Shared) -> None:
    member = shared.member("m1")
    response = member.share_fetch(max_records=3, is_strict=True)
    while not values_of(response):
        response = member.share_fetch(max_records=3, is_strict=True)

    assert len(values_of(response)) == 3
    assert first_answer(lambda: member.take(max_records=3)) == [(3, 9, 1, 0)]


def test_acknowledgement_comes_with_the_next_fetch(shared: Shared) -> None:
    member = shared.member("m1")
    first_answer(lambda: member.take(max_records=1))

    response = member.share_fetch((0, 9, [ACCEPT]), (10, 10, [ACCEPT]))

    [partition] = response.responses[0].partitions
    assert partition.acknowledge_error_code == ErrorCode.INVALID_REQUEST, "offset 10 was not delivered"
    assert member.acknowledge(0, 9, ACCEPT) in (ErrorCode.NONE, ErrorCode.INVALID_RECORD_STATE)


def test_session_errors(shared: Shared) -> None:
    member = shared.member("m1")
    assert member.acknowledge(0, 0, ACCEPT) is ErrorCode.INVALID_SHARE_SESSION_EPOCH
    assert member.share_fetch(epoch=1).error_code == ErrorCode.SHARE_SESSION_NOT_FOUND
    assert member.share_fetch((0, 0, [ACCEPT]), epoch=0).error_code == ErrorCode.INVALID_REQUEST
    first_answer(member.take)
    assert member.share_fetch(epoch=member.epoch + 1).error_code == ErrorCode.INVALID_SHARE_SESSION_EPOCH
    assert member.acknowledge(0, 0, ACCEPT, epoch=member.epoch - 1) is ErrorCode.INVALID_SHARE_SESSION_EPOCH
    assert member.end_session() is ErrorCode.NONE
    assert member.end_session() is ErrorCode.SHARE_SESSION_NOT_FOUND


@pytest.mark.parametrize(
    ("first", "last", "types"),
    [
        pytest.param(3, 2, [ACCEPT], id="first after last"),
        pytest.param(0, 2, [ACCEPT, ACCEPT], id="number of types"),
        pytest.param(0, 2, [], id="no type"),
        pytest.param(0, 2, [5], id="unknown type"),
        pytest.param(0, 2, [RENEW], id="renewal without the flag"),
        pytest.param(12, 20, [ACCEPT], id="never delivered"),
    ],
)
def test_invalid_acknowledgements_are_refused(shared: Shared, first: int, last: int, types: list[int]) -> None:
    member = shared.member("m1")
    first_answer(member.take)

    assert member.acknowledge(first, last, *types) is ErrorCode.INVALID_REQUEST

    assert member.acknowledge(0, 14, ACCEPT) is ErrorCode.NONE


def test_partition_without_state_has_an_error(broker: BrokerProcess, topic: str) -> None:
    create_topic(broker.bootstrap, topic)
    code = ErrorCode.NOT_LEADER_OR_FOLLOWER
    with Member(broker.bootstrap, topic, "m1", "unknown-group") as member:
        while code is ErrorCode.NOT_LEADER_OR_FOLLOWER:  # The broker does not lead the new topic yet.
            response = member.share_fetch(max_wait_ms=LONG_MS, epoch=0)
            code = ErrorCode(response.responses[0].partitions[0].error_code)

    assert code is ErrorCode.UNKNOWN_SERVER_ERROR


def test_records_of_aborted_transactions_are_skipped_with_read_committed(shared: Shared) -> None:
    configure_group(shared.coordinator.bootstrap, "workers", share_isolation_level="read_committed")
    writer = producer(shared.coordinator.bootstrap, transactional_id=shared.topic)
    writer.init_transactions()
    for end in (writer.abort_transaction, writer.commit_transaction):
        writer.begin_transaction()
        writer.produce(shared.topic, end.__name__)
        writer.flush()
        end()
    member, values = shared.member("m1"), list[bytes]()

    while len(values) < 16:
        values += values_of(member.share_fetch(max_wait_ms=LONG_MS))

    assert values == [b"x"] * 15 + [b"commit_transaction"]
    configure_group(shared.coordinator.bootstrap, "workers", share_isolation_level="read_uncommitted")


def test_deleted_records_are_not_delivered(shared: Shared) -> None:
    member = shared.member("m1")
    first_answer(lambda: member.take(max_records=1))
    assert member.acknowledge(0, 9, RELEASE) is ErrorCode.NONE
    partition = DeleteRecordsPartition(partition_index=0, offset=7)
    topic = DeleteRecordsTopic(name=shared.topic, partitions=[partition])

    shared.coordinator.call(DeleteRecordsRequest(topics=[topic], timeout_ms=LONG_MS), version=2)

    assert first_answer(lambda: member.take(max_records=1)) == [(7, 9, 2, 0)]
    assert member.acknowledge(7, 9, ACCEPT) is ErrorCode.NONE
