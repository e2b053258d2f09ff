"""The fast path of produce requests gives the same responses as the general path and stores the same records."""

from __future__ import annotations

import asyncio
import errno
import struct
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.log import batch, records_of
from support.log.batches import NOW_MS, keyed_batch
from support.parsers import source_of
from support.processes.data_node import DataNode
from support.processes.metadata_node import LISTENER, MetadataNode
from support.processes.partition_host import SessionOfFollower

from millstream.broker.extensions.admin.meter import NodeMeter
from millstream.broker.handlers import APIS
from millstream.broker.handlers.produce.fast_path import FastProduce
from millstream.broker.log import LogConfig
from millstream.broker.log.replica import appending
from millstream.broker.network import Dispatcher, Listener, ListenerLimits, dispatch
from millstream.broker.network.connection import Connection
from millstream.broker.partition import Partition
from millstream.broker.security import WINDOW_S, QuotaEntity, QuotaKey
from millstream.protocol import IS_COMPILED, ApiKey, decode, encode
from millstream.protocol.errors import ErrorCode
from millstream.protocol.framing import frame
from millstream.protocol.headers import RequestHeader, encode_request_header
from millstream.protocol.messages.produce import (
    PRODUCE_VERSIONS,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from millstream.protocol.records import Compression

LIMITS = ListenerLimits(
    frame_bytes_max=1 << 24, connections_max=4, connections_per_ip_max=4, connection_idle_ms_max=600_000
)
TOPICS = ("orders", "payments", "stamped", "compacted")
CONFIGS = {
    "stamped": LogConfig(message_timestamp_type="LogAppendTime"),
    "compacted": LogConfig(cleanup_policy=("compact",)),
}


class StoppedClock:
    def now_ms(self) -> int:
        return NOW_MS

    def monotonic_ms(self) -> int:
        return 5


class Client(asyncio.Transport):
    """The client's end of the connection. `received` resolves with the next data that the broker sends."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self._loop = loop
        self.received: asyncio.Future[bytes] = loop.create_future()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return ("127.0.0.1", 9) if name == "peername" else default

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None: ...

    def get_protocol(self) -> None: ...

    def is_closing(self) -> bool:
        return False

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...

    def write(self, data: Any) -> None:
        unread = b""
        if self.received.done():
            unread = self.received.result()
            self.received = self._loop.create_future()
        self.received.set_result(unread + bytes(data))

    def writelines(self, list_of_data: Any) -> None:
        self.write(b"".join(list_of_data))

    def close(self) -> None:
        self.received.set_result(b"closed")


class Broker:
    """A broker with some topics. All of its produce requests take the fast path, or all take the general path."""

    def __init__(self, metadata: MetadataNode, *, fast: bool) -> None:
        self.node = DataNode(metadata)
        self.loop = metadata.loop
        self.node.services.clock = StoppedClock()
        self.node.partitions.clock = StoppedClock()
        self.partitions = {name: self.node.create(name) for name in TOPICS}
        for name, config in CONFIGS.items():
            self.partitions[name].log.update_config(config)
        self.node.committer.start()
        # What the fast path has returned for each request.
        self.begun: list[object] = []
        apis = {**APIS, ApiKey.PRODUCE: replace(APIS[ApiKey.PRODUCE], begin_fast=self._begin_fast if fast else None)}
        dispatcher = Dispatcher(
            apis,
            self.node.services,
            clock=StoppedClock(),
            loop=self.loop,
            end_of_iteration=self.node.end_of_iteration,
            slices=self.node.services.slices,
        )
        listener = Listener(LISTENER, "127.0.0.1", 0, dispatcher=dispatcher, limits=LIMITS, loop=self.loop)
        self.client = Client(self.loop)
        self.connection = Connection(listener, dispatcher)
        self.connection.connection_made(self.client)

    def _begin_fast(self, *arguments: Any) -> Any:
        self.begun.append(APIS[ApiKey.PRODUCE].begin_fast(*arguments))
        return self.begun[-1]

    def send(self, request: ProduceRequest, version: int) -> None:
        for topic in request.topic_data:
            partition = self.partitions.get(topic.name)
            if version >= 13:
                topic.topic_id = partition.topic_id if partition is not None else b"\xff" * 16
        header = encode_request_header(RequestHeader(ApiKey.PRODUCE, version, 7, "test"))

        async def send() -> None:
            self.connection.data_received(frame(header, encode(request, version)))

        self.node.metadata.run(send())

    def receive(self) -> bytes:
        async def receive() -> bytes:
            await self.client.received
            answer = self.client.received.result()
            self.client.received = self.loop.create_future()
            return answer

        return self.node.metadata.run(receive())

    def receive_all(self, count: int) -> list[bytes]:
        """The next `count` responses. Several may arrive together."""
        answers: list[bytes] = []
        while len(answers) < count:
            received = self.receive()
            while received:
                size = 4 + int.from_bytes(received[:4], "big")
                answers.append(received[:size])
                received = received[size:]
        return answers

    def call(self, request: ProduceRequest, version: int) -> bytes:
        self.send(request, version)
        return self.receive()

    def stored(self) -> dict[str, bytes | memoryview]:
        return {
            name: partition.log.read(0, max_bytes=1 << 30, max_offset=1 << 62).records
            for name, partition in self.partitions.items()
        }


@contextmanager
def running_broker(*, fast: bool = True) -> Iterator[Broker]:
    with MetadataNode() as metadata:
        broker = Broker(metadata, fast=fast)
        yield broker
        broker.node.committer.stop()


@pytest.fixture(scope="module")
def brokers() -> Iterator[tuple[Broker, Broker]]:
    with running_broker() as fast, running_broker(fast=False) as general:
        yield fast, general


def request(*topics: tuple[str, Sequence[tuple[int, bytes | None]]], acks: int = 1) -> ProduceRequest:
    return ProduceRequest(
        acks=acks,
        timeout_ms=30_000,
        topic_data=[
            TopicProduceData(
                name=name,
                partition_data=[PartitionProduceData(index=index, records=records) for index, records in partitions],
            )
            for name, partitions in topics
        ],
    )


def cut(records: bytes, at: int, byte: int) -> bytes:
    changed = bytearray(records)
    changed[at % len(changed)] ^= byte
    return bytes(changed)


VALUES = st.binary(max_size=300)
BATCHES = st.one_of(
    st.builds(batch, VALUES),
    st.builds(lambda key, value: keyed_batch([(key, value)]), st.binary(max_size=70), st.none() | VALUES),
    st.builds(lambda values: batch(*values), st.lists(VALUES, min_size=2, max_size=5)),
    st.builds(
        lambda values, codec: batch(*values, compression=codec),
        st.lists(VALUES, min_size=1, max_size=4),
        st.sampled_from(Compression),
    ),
    st.builds(
        lambda value, producer_id, epoch, sequence: batch(
            value, producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence
        ),
        VALUES,
        st.integers(1, 2),
        st.integers(0, 1),
        st.integers(0, 4),
    ),
    st.builds(lambda value, later: batch(value, timestamp=NOW_MS + later), VALUES, st.integers(0, 10**8)),
    st.builds(lambda value: batch(value, producer_id=9, producer_epoch=0, base_sequence=0, transactional=True), VALUES),
    st.builds(cut, st.builds(batch, VALUES), st.integers(0, 400), st.integers(0, 255)),
    st.sampled_from([batch(bytes(9000)), batch(*[bytes(250)] * 40), batch(bytes(20_000))]),
    st.just(batch(b"x") + batch(b"y")),
    st.binary(min_size=1, max_size=90),
    st.just(b""),
    st.none(),
)
PARTITIONS = st.lists(st.tuples(st.sampled_from([0, 0, 0, 1, -1]), BATCHES), min_size=1, max_size=6)


@settings(max_examples=250, suppress_health_check=[HealthCheck.function_scoped_fixture], deadline=None)
@given(
    topics=st.lists(st.tuples(st.sampled_from([*TOPICS, "orders"]), PARTITIONS), max_size=3),
    version=st.integers(3, max(PRODUCE_VERSIONS)),
    acks=st.sampled_from([1, -1, 1, -1, 2]),
)
def test_both_paths_give_the_same_response_and_store_the_same_records(
    brokers: tuple[Broker, Broker], topics: list[tuple[str, list[tuple[int, bytes | None]]]], version: int, acks: int
) -> None:
    fast, general = (broker.call(request(*topics, acks=acks), version) for broker in brokers)
    assert fast == general
    assert brokers[0].stored() == brokers[1].stored()


@pytest.fixture(scope="module")
def compiled_and_source() -> Iterator[tuple[Broker, Broker]]:
    if not IS_COMPILED:
        pytest.skip("nothing is compiled")
    with running_broker() as compiled, pytest.MonkeyPatch.context() as patch:
        for name in ("millstream.protocol.produce_bytes", "millstream.broker.handlers.produce.pending"):
            patch.setitem(sys.modules, name, source_of(name))
        patch.setattr(
            appending, "PendingBatches", source_of("millstream.broker.log.replica.pending_batches").PendingBatches
        )
        patch.setattr(dispatch, "FastRoutes", source_of("millstream.broker.network.fast_routes").FastRoutes)
        patch.setitem(globals(), "Connection", source_of("millstream.broker.network.connection").Connection)
        api = replace(APIS[ApiKey.PRODUCE], begin_fast=source_of("millstream.broker.handlers.produce.fast_path").begin)
        with running_broker() as source:
            patch.undo()
            source.connection.dispatcher.replace_apis({ApiKey.PRODUCE: api})
            yield compiled, source


EXTREME_BATCHES = st.builds(
    batch,
    VALUES,
    timestamp=st.sampled_from([-(2**63), -1, NOW_MS, 2**63 - 1]),
    producer_id=st.sampled_from([-(2**63), -1, 2**63 - 1]),
    producer_epoch=st.sampled_from([-(2**15), 2**15 - 1]),
    base_sequence=st.sampled_from([-(2**31), 0, 1, 2**31 - 1]),
)
INT32 = st.sampled_from([0, 0, 0, 0, -(2**31), 2**31 - 1])


@settings(max_examples=100, deadline=None)
@given(
    partitions=st.lists(st.tuples(INT32, BATCHES) | st.tuples(INT32, EXTREME_BATCHES), min_size=1, max_size=4),
    version=st.integers(3, max(PRODUCE_VERSIONS)),
    acks=st.sampled_from([1, -1]),
    timeout_ms=INT32,
)
def test_compiled_fast_path_and_its_source_answer_and_store_the_same(
    compiled_and_source, partitions, version, acks, timeout_ms
):
    compiled, source = compiled_and_source
    sent = request(("orders", partitions), acks=acks)
    sent.timeout_ms = timeout_ms

    assert compiled.call(sent, version) == source.call(sent, version) != b"closed"
    assert compiled.stored() == source.stored()


@pytest.mark.parametrize("version", [7, 9, 13])
def test_both_paths_handle_missing_topics_alike(brokers: tuple[Broker, Broker], version: int) -> None:
    """The fast path must not append anything before it leaves such a request to the general path."""
    topics = ("orders", [(0, batch(b"x"))]), (f"new-{version}", [(0, batch(b"x"))])
    fast, general = (broker.call(request(*topics), version) for broker in brokers)
    assert fast == general
    assert brokers[0].stored() == brokers[1].stored()


def answer_of(received: bytes, version: int) -> list[tuple[ErrorCode, int]]:
    """(error, base offset) of each partition."""
    start = 9 if version >= 9 else 8
    response = decode(ProduceResponse, version, received[start:])
    return [
        (ErrorCode(partition.error_code), partition.base_offset)
        for topic in response.responses
        for partition in topic.partition_responses
    ]


LARGE = batch(*[b"x"] * 5000)  # so many records are checked by a worker thread


@pytest.mark.parametrize("acks", [1, -1])
def test_both_paths_handle_large_batches_alike(brokers: tuple[Broker, Broker], acks: int) -> None:
    topics = [("orders", [(0, LARGE)]), ("payments", [(0, batch(b"small"))]), ("compacted", [(0, LARGE)])]
    ends = [broker.partitions["orders"].log.log_end_offset for broker in brokers]
    fast, general = (broker.call(request(*topics, acks=acks), 9) for broker in brokers)
    assert fast == general
    answers = answer_of(fast, 9)
    assert answers[0] == (ErrorCode.NONE, ends[0])
    assert answers[1][0] is ErrorCode.NONE
    assert answers[2][0] is ErrorCode.INVALID_RECORD, "a compacted topic refuses records without keys"
    assert brokers[0].stored() == brokers[1].stored()


@pytest.mark.parametrize("fast", [True, False])
def test_requests_behind_a_large_batch_are_appended_after_it(fast: bool) -> None:
    with running_broker(fast=fast) as broker:
        sent = [batch(b"first"), LARGE, batch(b"behind"), LARGE, batch(b"last")]
        for records in sent:
            broker.send(request(("orders", [(0, records)]), acks=1), 9)
        broker.receive_all(len(sent))
        values = [record.value for record in records_of(broker.stored()["orders"])]
        assert [values.index(b"first"), values.index(b"behind"), values.index(b"last")] == [0, 5001, 10_002]


@pytest.mark.parametrize("fast", [True, False])
def test_sequence_numbers_are_in_order_when_small_batches_follow_a_large_one(fast: bool) -> None:
    def numbered(base_sequence: int, *values: bytes) -> bytes:
        return batch(*values, producer_id=5, producer_epoch=0, base_sequence=base_sequence)

    with running_broker(fast=fast) as broker:
        batches = [numbered(0, b"a"), numbered(1, *[b"x"] * 5000), numbered(5001, b"b"), numbered(5002, b"c")]
        for records in batches:
            broker.send(request(("orders", [(0, records)])), 9)
        first = broker.receive_all(len(batches))
        for records in batches:
            broker.send(request(("orders", [(0, records)])), 9)
        retried = broker.receive_all(len(batches))
        assert [answer_of(answer, 9) for answer in first] == [[(ErrorCode.NONE, n)] for n in (0, 1, 5001, 5002)]
        assert retried == first
        assert broker.partitions["orders"].log.log_end_offset == 5003


def resigns(broker: Broker, partition: Partition) -> None:
    partition.resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)


def is_deleted(broker: Broker, partition: Partition) -> None:
    broker.node.metadata.run(broker.node.metadata.controller.delete_topics(names=[partition.topic]))


def is_recreated(broker: Broker, partition: Partition) -> None:
    is_deleted(broker, partition)
    broker.node.metadata.run(broker.node.metadata.auto_create_topic(partition.topic))
    broker.partitions[partition.topic] = broker.node.partitions.find(partition.topic, 0)


@pytest.mark.parametrize("fast", [True, False])
@pytest.mark.parametrize("disturb", [resigns, is_deleted, is_recreated])
def test_large_batch_is_refused_when_its_partition_changes_while_it_is_checked(
    disturb: Callable[[Broker, Partition], None], fast: bool
) -> None:
    with running_broker(fast=fast) as broker, ThreadPoolExecutor(max_workers=1) as workers:
        broker.loop.set_default_executor(workers)
        is_disturbed = threading.Event()
        workers.submit(is_disturbed.wait)
        broker.send(request(("orders", [(0, LARGE)]), ("payments", [(0, batch(b"beside"))])), 9)
        broker.send(request(("payments", [(0, batch(b"behind"))])), 9)
        disturb(broker, broker.partitions["orders"])
        is_disturbed.set()
        first, second = [answer_of(answer, 9) for answer in broker.receive_all(2)]
        (refused, _), beside = first
        assert refused in (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        assert beside == (ErrorCode.NONE, 0)
        assert second == [(ErrorCode.NONE, 1)]
        assert broker.partitions["orders"].log.log_end_offset == 0


class PassingClock(StoppedClock):
    """Advances by 4 ms at each call."""

    calls = 0

    def now_ms(self) -> int:
        self.calls += 1
        return NOW_MS + 4 * self.calls


def test_request_is_appended_in_steps_when_it_blocks_the_event_loop_too_long() -> None:
    for fast in (True, False):
        with running_broker(fast=fast) as broker:
            broker.node.services.clock = PassingClock()
            many = request(*[("orders", [(0, batch(b"%d" % number))]) for number in range(40)])
            assert answer_of(broker.call(many, 9), 9) == [(ErrorCode.NONE, number) for number in range(40)]
            assert [record.value for record in records_of(broker.stored()["orders"])] == [b"%d" % n for n in range(40)]


@pytest.mark.parametrize("count", [400, 600])
def test_small_batches_of_a_long_request_need_no_worker_thread(broker: Broker, count: int) -> None:
    broker.node.services.clock = PassingClock()
    with ThreadPoolExecutor() as ended:
        broker.loop.set_default_executor(ended)
    many = request(("orders", [(0, batch(b"x"))] * count))
    assert answer_of(broker.call(many, 9), 9) == [(ErrorCode.NONE, number) for number in range(count)]


def test_large_and_invalid_batches_keep_their_places_in_the_rest_of_a_long_request(broker: Broker) -> None:
    broker.node.services.clock = PassingClock()
    small = batch(b"x")
    mixed = request(("orders", [(0, each) for each in [*[small] * 20, LARGE, small[:-1] + b"?", small]]))
    expected = [(ErrorCode.NONE, 20), (ErrorCode.CORRUPT_MESSAGE, -1), (ErrorCode.NONE, 5020)]
    assert answer_of(broker.call(mixed, 9), 9)[20:] == expected


def three_topics() -> ProduceRequest:
    return request(*[(name, [(0, batch(b"x"))]) for name in ("orders", "payments", "stamped")])


Disturbance = Callable[[Broker, Partition], None]


def loses_its_leader(broker: Broker, partition: Partition) -> None:
    partition.resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)


def leads_a_new_epoch_and_resigns(broker: Broker, partition: Partition) -> None:
    assigned = broker.node.metadata.image.topics_by_name[partition.topic].partitions[0]
    partition.lead(msgspec.structs.replace(assigned, leader_epoch=assigned.leader_epoch + 1, partition_epoch=99))
    partition.resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)


@pytest.fixture(params=[True, False], ids=["fast", "general"])
def broker(request: pytest.FixtureRequest) -> Iterator[Broker]:
    with running_broker(fast=request.param) as broker:
        yield broker


@pytest.mark.parametrize("disturb", [loses_its_leader, leads_a_new_epoch_and_resigns])
def test_only_the_partition_that_lost_its_leader_before_the_sync_is_refused(
    broker: Broker, disturb: Disturbance
) -> None:
    broker.send(three_topics(), 9)
    disturb(broker, broker.partitions["payments"])
    assert answer_of(broker.receive(), 9) == [
        (ErrorCode.NONE, 0),
        (ErrorCode.NOT_LEADER_OR_FOLLOWER, 0),
        (ErrorCode.NONE, 0),
    ]


def test_request_is_acknowledged_when_the_in_sync_set_is_updated_during_the_sync(broker: Broker) -> None:
    """This broker is still the only replica, so the high watermark has moved when the sync is complete."""
    wanted = three_topics()
    wanted.acks = -1
    broker.send(wanted, 9)
    broker.partitions["payments"].config_changed()
    assert answer_of(broker.receive(), 9) == [(ErrorCode.NONE, 0)] * 3


def test_request_with_acks_all_waits_for_a_follower_that_is_added_during_the_sync(broker: Broker) -> None:
    """At first, the request only waits for the disk, because there is no follower."""
    wanted = three_topics()
    wanted.acks = -1
    broker.send(wanted, 9)
    partition = broker.partitions["payments"]
    assigned = broker.node.metadata.image.topics_by_name["payments"].partitions[0]
    partition.lead(msgspec.structs.replace(assigned, replicas=(1, 2), isr=(1, 2), partition_epoch=99))
    broker.node.run_loop()
    broker.node.committer.stop()
    broker.node.run_loop()
    assert not broker.client.received.done()
    partition.replica_fetched(2, 1, log_start_offset=0, broker_epoch=-1, session=SessionOfFollower())
    assert answer_of(broker.receive(), 9) == [(ErrorCode.NONE, 0)] * 3


def test_request_with_acks_all_waits_until_followers_have_the_last_record_of_the_batch(broker: Broker) -> None:
    partition = broker.partitions["orders"]
    partition.append(batch(b"before"), now_ms=NOW_MS)
    assigned = broker.node.metadata.image.topics_by_name["orders"].partitions[0]
    partition.lead(msgspec.structs.replace(assigned, replicas=(1, 2), isr=(1, 2), partition_epoch=99))
    broker.send(request(("orders", [(0, batch(b"a", b"b", b"c"))]), acks=-1), 9)
    broker.node.run_loop()
    broker.node.committer.stop()
    broker.node.run_loop()
    partition.replica_fetched(2, 3, log_start_offset=0, broker_epoch=-1, session=SessionOfFollower())
    broker.node.run_loop()
    assert not broker.client.received.done()
    partition.replica_fetched(2, 4, log_start_offset=0, broker_epoch=-1, session=SessionOfFollower())
    assert answer_of(broker.receive(), 9) == [(ErrorCode.NONE, 1)]


def test_request_with_acks_all_is_not_answered_before_the_leader_has_synced(broker: Broker) -> None:
    broker.node.committer.stop()
    partition = broker.partitions["orders"]
    assigned = broker.node.metadata.image.topics_by_name["orders"].partitions[0]
    partition.lead(msgspec.structs.replace(assigned, replicas=(1, 2), isr=(1, 2), partition_epoch=99))
    broker.send(request(("orders", [(0, batch(b"a"))]), acks=-1), 9)
    partition.replica_fetched(2, 1, log_start_offset=0, broker_epoch=-1, session=SessionOfFollower())
    broker.node.run_loop()
    assert not broker.client.received.done()


def send_while_the_disk_hangs(broker: Broker) -> Partition:
    broker.node.committer.stop()
    partition = broker.partitions["orders"]
    assigned = broker.node.metadata.image.topics_by_name["orders"].partitions[0]
    partition.lead(msgspec.structs.replace(assigned, replicas=(1, 2), isr=(1, 2), partition_epoch=99))
    wanted = request(("orders", [(0, batch(bytes(100_000)))]), acks=-1)
    wanted.timeout_ms = 0
    broker.send(wanted, 9)
    broker.node.run_loop()
    return partition


def test_request_that_timed_out_counts_in_the_budget_until_the_leader_has_synced(broker: Broker) -> None:
    budget = broker.connection.dispatcher.budget
    send_while_the_disk_hangs(broker).run_periodic_checks(StoppedClock().monotonic_ms())
    broker.node.run_loop()
    assert budget.held_bytes > 100_000
    broker.node.committer.journal.commit()
    broker.node.committer.stop()
    assert answer_of(broker.receive(), 9) == [(ErrorCode.REQUEST_TIMED_OUT, 0)]
    assert budget.held_bytes == 0


def test_request_with_acks_all_does_not_wait_for_the_disk_when_the_leader_resigns(broker: Broker) -> None:
    send_while_the_disk_hangs(broker).resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    assert answer_of(broker.receive(), 9) == [(ErrorCode.NOT_LEADER_OR_FOLLOWER, 0)]


def test_request_with_acks_all_fails_when_too_few_replicas_are_in_sync_after_the_append(broker: Broker) -> None:
    """While the request waits, the partition gets a second replica, which is not in sync yet."""
    wanted = three_topics()
    wanted.acks = -1
    partition = broker.partitions["payments"]
    partition.log.update_config(LogConfig(min_insync_replicas=2))
    broker.send(wanted, 9)
    assigned = broker.node.metadata.image.topics_by_name["payments"].partitions[0]
    partition.lead(msgspec.structs.replace(assigned, replicas=(1, 2), partition_epoch=99))
    assert answer_of(broker.receive(), 9) == [
        (ErrorCode.NONE, 0),
        (ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND, 0),
        (ErrorCode.NONE, 0),
    ]


def test_only_the_partition_whose_segment_cannot_be_written_is_refused(broker: Broker) -> None:
    broker.node.disk.fail("write", errno.ENOSPC, path_part="payments-0")
    assert answer_of(broker.call(three_topics(), 9), 9) == [
        (ErrorCode.NONE, 0),
        (ErrorCode.KAFKA_STORAGE_ERROR, -1),
        (ErrorCode.NONE, 0),
    ]


def test_all_partitions_are_refused_when_the_journal_cannot_be_synced(broker: Broker) -> None:
    broker.node.disk.fail("datasync", errno.EIO, path_part="journal")
    assert answer_of(broker.call(three_topics(), 9), 9) == [(ErrorCode.KAFKA_STORAGE_ERROR, -1)] * 3


def test_retried_batch_is_acknowledged_with_its_original_offset(broker: Broker) -> None:
    sent = batch(b"x", producer_id=5, producer_epoch=0, base_sequence=0)
    for _ in range(3):
        assert answer_of(broker.call(request(("orders", [(0, sent)])), 9), 9) == [(ErrorCode.NONE, 0)]
    both = request(("orders", [(0, sent), (0, sent)]))
    assert answer_of(broker.call(both, 9), 9) == [(ErrorCode.NONE, 0)] * 2


def test_response_starts_with_its_size_and_correlation_id(broker: Broker) -> None:
    received = broker.call(three_topics(), 12)
    assert struct.unpack_from(">ii", received) == (len(received) - 4, 7)


@pytest.mark.parametrize("fast", [True, False])
@pytest.mark.parametrize("version", [3, 9])
def test_response_has_the_throttle_time_of_a_client_above_its_quota(fast: bool, version: int) -> None:
    with running_broker(fast=fast) as broker:
        broker.connection.quotas.update({QuotaEntity(client_id="test"): {QuotaKey.PRODUCER_BYTE_RATE: 1.0}})
        received = broker.call(request(("orders", [(0, batch(b"a"))])), version)
        header_bytes = 9 if version == 9 else 8
        response = decode(ProduceResponse, version, received[header_bytes:])
        assert response.throttle_time_ms > 0
        assert response.responses[0].partition_responses[0].base_offset == 0


@pytest.mark.parametrize("fast", [True, False])
@pytest.mark.parametrize("acks", [0, 1, -1])
@pytest.mark.parametrize(("allowed", "admitted"), [(2, 3), (6, 6)])
def test_overlapping_requests_start_until_one_exceeds_the_quota(fast, acks, allowed, admitted):
    header = encode_request_header(RequestHeader(ApiKey.PRODUCE, 9, 7, "test"))
    sent = frame(header, encode(request(("orders", [(0, batch(b"a"))]), acks=acks), 9))
    with running_broker(fast=fast) as broker:
        rate = allowed * (len(sent) - 4) / WINDOW_S
        broker.connection.quotas.update({QuotaEntity(client_id="test"): {QuotaKey.PRODUCER_BYTE_RATE: rate}})

        async def send_all():
            broker.connection.data_received(6 * bytes(sent))
            return len(broker.connection._in_flight)

        assert broker.node.metadata.run(send_all()) == admitted
        if acks:
            times = [decode(ProduceResponse, 9, each[9:]).throttle_time_ms for each in broker.receive_all(admitted)]
            assert times[:admitted] == [0] * allowed + [5000] * (admitted - allowed)


@pytest.mark.parametrize("fast", [True, False])
@pytest.mark.parametrize(("acks", "admitted"), [(0, 6), (1, 1)])
def test_time_quota_holds_back_overlapping_requests_unless_they_have_no_response(fast, acks, admitted):
    header = encode_request_header(RequestHeader(ApiKey.PRODUCE, 9, 7, "test"))
    sent = frame(header, encode(request(("orders", [(0, batch(b"a"))]), acks=acks), 9))
    with running_broker(fast=fast) as broker:
        quotas = broker.connection.quotas
        quotas.update({QuotaEntity("ANONYMOUS"): {QuotaKey.REQUEST_PERCENTAGE: 1.0}})
        quotas.record_time(broker.connection.session, quotas.working_ns() - 1_000_000_000)

        async def send_all():
            broker.connection.data_received(6 * bytes(sent))
            return len(broker.connection._in_flight)

        assert broker.node.metadata.run(send_all()) == admitted


# --- requests with one batch, which librdkafka always sends ----------------------------------------------------------


@settings(max_examples=250, suppress_health_check=[HealthCheck.function_scoped_fixture], deadline=None)
@given(
    topic=st.sampled_from([*TOPICS, "orders", "orders"]),
    index=st.sampled_from([0, 0, 0, 1]),
    records=st.builds(batch, VALUES) | BATCHES,
    version=st.integers(3, max(PRODUCE_VERSIONS)),
    acks=st.sampled_from([1, -1, 1, -1, 2]),
)
def test_both_paths_handle_a_request_with_one_batch_alike(
    brokers: tuple[Broker, Broker], topic: str, index: int, records: bytes | None, version: int, acks: int
) -> None:
    fast, general = (broker.call(request((topic, [(index, records)]), acks=acks), version) for broker in brokers)
    assert fast == general
    assert brokers[0].stored() == brokers[1].stored()


def add_follower(broker: Broker, partition: Partition) -> None:
    assigned = broker.node.metadata.image.topics_by_name[partition.topic].partitions[0]
    partition.lead(msgspec.structs.replace(assigned, replicas=(1, 2), isr=(1, 2), partition_epoch=99))


def follower_has_everything(broker: Broker, partition: Partition) -> None:
    broker.node.run_loop()
    broker.node.committer.stop()
    broker.node.run_loop()
    assert not broker.client.received.done()

    async def fetch() -> None:
        end_offset = partition.log.log_end_offset
        partition.replica_fetched(2, end_offset, log_start_offset=0, broker_epoch=-1, session=SessionOfFollower())

    broker.node.metadata.run(fetch())


def set_quota(broker: Broker, partition: Partition) -> None:
    broker.connection.quotas.update({QuotaEntity(client_id="test"): {QuotaKey.PRODUCER_BYTE_RATE: 1.0}})


def fill_disk(broker: Broker, partition: Partition) -> None:
    broker.node.disk.fail("write", errno.ENOSPC, path_part="orders-0")


def break_journal(broker: Broker, partition: Partition) -> None:
    broker.node.disk.fail("datasync", errno.EIO, path_part="journal")


@pytest.mark.parametrize("version", [3, 13])
@pytest.mark.parametrize(
    ("before", "while_waiting", "expected"),
    [
        ([], [], (ErrorCode.NONE, 1)),
        ([set_quota], [], (ErrorCode.NONE, 1)),
        ([fill_disk], [], (ErrorCode.KAFKA_STORAGE_ERROR, -1)),
        ([break_journal], [], (ErrorCode.KAFKA_STORAGE_ERROR, -1)),
        ([], [loses_its_leader], (ErrorCode.NOT_LEADER_OR_FOLLOWER, 1)),
        ([], [add_follower, follower_has_everything], (ErrorCode.NONE, 1)),
        ([add_follower], [follower_has_everything], (ErrorCode.NONE, 1)),
        ([add_follower, set_quota], [follower_has_everything], (ErrorCode.NONE, 1)),
        ([add_follower], [loses_its_leader], (ErrorCode.NOT_LEADER_OR_FOLLOWER, 1)),
        ([add_follower, fill_disk], [], (ErrorCode.KAFKA_STORAGE_ERROR, -1)),
        ([add_follower, break_journal], [], (ErrorCode.KAFKA_STORAGE_ERROR, -1)),
    ],
)
def test_request_with_one_batch_is_answered_as_on_the_general_path_whatever_happens(
    before: list[Disturbance], while_waiting: list[Disturbance], expected: tuple[ErrorCode, int], version: int
) -> None:
    if version < 4 and expected[0] is ErrorCode.KAFKA_STORAGE_ERROR:
        expected = ErrorCode.NOT_LEADER_OR_FOLLOWER, -1  # these clients do not know the error
    responses = []
    for fast in (True, False):
        with running_broker(fast=fast) as broker:
            partition = broker.partitions["orders"]
            broker.call(request(("orders", [(0, batch(b"begins the leader epoch"))])), version)
            for disturb in before:
                disturb(broker, partition)
            broker.send(request(("orders", [(0, batch(b"x"))]), acks=-1), version)
            assert not fast or isinstance(broker.begun[-1], FastProduce)
            for disturb in while_waiting:
                disturb(broker, partition)
            received = broker.receive()
            response = decode(ProduceResponse, version, received[9 if version >= 9 else 8 :])
            assert (response.throttle_time_ms > 0) == (set_quota in before)
            assert answer_of(received, version) == [expected]
            responses.append((received[:8], response.responses[0].partition_responses))
            assert broker.connection.is_idle
            assert broker.connection.dispatcher.budget.held_bytes == 0
    assert responses[0] == responses[1]


def test_request_with_one_batch_is_answered_after_an_earlier_one_that_waits_for_a_follower(broker: Broker) -> None:
    broker.call(three_topics(), 9)
    add_follower(broker, broker.partitions["orders"])
    broker.send(request(("orders", [(0, batch(b"a", b"b"))]), acks=-1), 9)
    broker.send(request(("payments", [(0, batch(b"c"))])), 9)
    follower_has_everything(broker, broker.partitions["orders"])
    first, second = broker.receive_all(2)
    assert (b"orders" in first, b"payments" in second) == (True, True)


def test_fast_path_answers_the_requests_that_the_meter_times() -> None:
    with running_broker() as broker:
        broker.connection.dispatcher.replace_apis(NodeMeter().apis({ApiKey.PRODUCE: APIS[ApiKey.PRODUCE]}))
        name = next(name for name in TOPICS if name not in CONFIGS)
        topic = TopicProduceData(name=name, partition_data=[PartitionProduceData(index=0, records=batch(b"x"))])
        for _ in range(5):
            broker.send(ProduceRequest(acks=1, timeout_ms=1000, topic_data=[topic]), 9)
            assert broker.connection._state.serves, "the connection stays open"
            assert broker.receive()


@pytest.mark.parametrize("version", [8, 13])
def test_batch_cannot_overtake_a_first_one_that_the_fast_path_has_refused(version: int) -> None:
    first, second = (batch(b"x", producer_id=7, producer_epoch=0, base_sequence=number) for number in (0, 1))
    damaged = first[:-1] + b"?"
    with running_broker() as broker:
        for records in (damaged, second):
            broker.call(request(("orders", [(0, records)])), version)
        assert all(broker.begun)
        assert not broker.stored()["orders"]
        for records in (first, second):
            broker.call(request(("orders", [(0, records)])), version)
        assert len(records_of(broker.stored()["orders"])) == 2
