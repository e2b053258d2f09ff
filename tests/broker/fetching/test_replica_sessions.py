"""When a leader answers the fetches of a follower, and with which records."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import closing

import pytest
from simulation import SimulatedFilesystem
from support.groups.loop import VirtualTimeLoop
from support.log.batches import NOW_MS, batch
from support.processes.partition_host import NODE_ID, StandaloneHost

from millstream.broker.durability import PageCache
from millstream.broker.event_loop.loop_iteration import GATHERED_S_MAX, EndOfIteration
from millstream.broker.fetching import Follower, ReplicaSessions
from millstream.broker.fetching.replica_waits import WAITING_MAX
from millstream.broker.log import LogManager
from millstream.broker.metadata import PartitionImage
from millstream.broker.network.request import Deferred
from millstream.broker.partition import Partition
from millstream.protocol import replica_window
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from millstream.protocol.records import iterate_batches

TOPIC_ID = bytes(range(16))
FOLLOWER = 2


class Leader:
    """One partition, written at the end of each event-loop iteration in which something was appended."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._end_of_iteration = EndOfIteration(self._loop)
        logs = LogManager(SimulatedFilesystem(seed=1), "data")
        logs.load_all()
        host = StandaloneHost(PageCache(loop=self._loop), self._schedule_write)
        self.partition = Partition(logs.get_or_create("orders", TOPIC_ID, 0), host)
        self.partition.lead(PartitionImage(0, (NODE_ID, FOLLOWER), (NODE_ID, FOLLOWER), leader=NODE_ID, leader_epoch=1))
        self._sessions = ReplicaSessions(choose_id=lambda: 7, loop=self._loop, end_of_iteration=self._end_of_iteration)
        self._epoch = 0
        self.fetch(0, max_wait_ms=0)

    def _schedule_write(self, partition: Partition) -> None:
        self._end_of_iteration.add(partition.write_and_journal)
        self._end_of_iteration.mark_busy()

    def append(self) -> None:
        self.partition.append(batch(b"v"), now_ms=NOW_MS)

    def fetch(self, offset: int, *, max_wait_ms: int = 60_000, epoch: int = -1) -> asyncio.Future[FetchResponse]:
        partition = FetchPartition(
            partition=0, fetch_offset=offset, last_fetched_epoch=epoch, partition_max_bytes=1 << 20
        )
        request = FetchRequest(
            max_wait_ms=max_wait_ms,
            session_id=7,
            session_epoch=self._epoch,
            topics=[FetchTopic(topic_id=TOPIC_ID, partitions=[partition])],
        )
        return self.send(request)

    def send(self, request: FetchRequest) -> asyncio.Future[FetchResponse]:
        self._epoch += 1
        session = self.session = self._sessions.open(request, Follower(FOLLOWER, 1), "fetcher")
        response = session.fetch(request, lambda topic_id, index: self.partition)
        future: asyncio.Future[FetchResponse] = self._loop.create_future()
        if isinstance(response, Deferred):
            response.deliver_to(future.set_result)  # type: ignore[arg-type]
        else:
            future.set_result(response)
        return future


class WindowLeader(Leader):
    """Its follower has asked for a window."""

    def send(self, request):
        if request.unknown_tagged_fields is None:
            replica_window.add_to_request(request, 0.0, [])
        for topic in request.topics:
            topic.partitions[0].current_leader_epoch = 1
        return super().send(request)

    def acknowledge(self, *end_offsets, sent_s=0.0, max_wait_ms=0):
        request = FetchRequest(max_wait_ms=max_wait_ms, session_id=7, session_epoch=self._epoch)
        replica_window.add_to_request(request, sent_s, [(TOPIC_ID, 0, each, 0, False) for each in end_offsets])
        return self.send(request)

    def write(self):
        self.append()
        self.partition.write_and_journal()

    @property
    def acknowledged_offset(self):
        return self.partition.leading.followers[FOLLOWER].end_offset


def offsets(response: FetchResponse) -> list[int]:
    (topic,) = response.responses
    records = topic.partitions[0].records
    return [header.base_offset for _, header in iterate_batches(records or b"")]


def run_with_leader(scenario: Callable[[Leader], Awaitable[None]], kind: type[Leader] = Leader) -> None:
    async def run() -> None:
        async with asyncio.timeout(60):
            await scenario(kind())

    with closing(VirtualTimeLoop()) as loop:
        loop.run(run())


def test_fetch_returns_immediately_when_there_are_records() -> None:
    async def scenario(leader: Leader) -> None:
        leader.append()
        for _ in range(2):  # one iteration writes the record, the next one finds no more
            await asyncio.sleep(0)
        response = leader.fetch(0)
        assert response.done() and offsets(response.result()) == [0]

    run_with_leader(scenario)


def test_follower_gets_no_record_that_is_in_the_segment_but_not_in_the_journal() -> None:
    async def scenario(leader: WindowLeader) -> None:
        leader.write()
        leader.append()
        leader.partition.log.write_pending()
        assert offsets(leader.fetch(0, max_wait_ms=0).result()) == [0]

    run_with_leader(scenario, WindowLeader)


def test_fetch_also_returns_records_that_are_being_appended() -> None:
    """One fetch per event-loop iteration would cost more than the records it returns."""

    async def scenario(leader: Leader) -> None:
        leader.append()
        leader.partition.write_and_journal()
        leader.append()
        response = leader.fetch(0)
        assert not response.done()
        assert offsets(await response) == [0, 1]

    run_with_leader(scenario)


def test_fetch_returns_after_a_limited_time_when_appends_do_not_stop() -> None:
    """Clients wait for the follower's next fetch, because it is the acknowledgement."""

    async def scenario(leader: Leader) -> None:
        response = leader.fetch(0)
        while not response.done():
            leader.append()
            asyncio.get_running_loop().now_ms += 1
            await asyncio.sleep(0)  # one event-loop iteration
        assert len(offsets(response.result())) == 1000 * GATHERED_S_MAX

    run_with_leader(scenario)


def test_fetch_returns_after_one_append_when_nothing_follows() -> None:
    async def scenario(leader: Leader) -> None:
        response = leader.fetch(0)
        leader.append()
        for _ in range(2):  # one iteration writes the record, the next one sends the response
            await asyncio.sleep(0)
        assert response.done() and offsets(response.result()) == [0]

    run_with_leader(scenario)


@pytest.mark.parametrize("max_wait_ms", [0, 100])
def test_follower_keeps_records_that_its_new_leader_is_still_writing(max_wait_ms: int) -> None:
    async def scenario(leader: Leader) -> None:
        partition, replicas = leader.partition, (NODE_ID, FOLLOWER)
        leader.append()
        partition.lead(PartitionImage(0, replicas, replicas, leader=NODE_ID, leader_epoch=2, partition_epoch=1))

        (data,) = (await leader.fetch(1, max_wait_ms=max_wait_ms, epoch=1)).responses[0].partitions
        assert (data.error_code, data.diverging_epoch.end_offset) == (ErrorCode.OFFSET_NOT_AVAILABLE, -1)

        partition.write_and_journal()
        await leader.fetch(1, max_wait_ms=0, epoch=1)
        assert partition.leading is not None and partition.leading.followers[FOLLOWER].end_offset == 1

    run_with_leader(scenario)


def test_follower_of_an_earlier_release_gets_records_only_for_a_fetch_offset():
    async def scenario(leader):
        leader.append()
        response = await leader.fetch(0)
        assert response.unknown_tagged_fields is None
        leader.append()
        leader.partition.write_and_journal()
        assert not (await leader.send(FetchRequest(session_id=7, session_epoch=2))).responses

    run_with_leader(scenario)


@pytest.mark.parametrize(("last_fetched_epoch", "diverges_at", "counted"), [(1, 1, -1), (2, -1, 2)])
def test_fetch_offset_acknowledges_nothing_when_the_logs_diverge(last_fetched_epoch, diverges_at, counted):
    async def scenario(leader):
        partition, replicas = leader.partition, (NODE_ID, FOLLOWER)
        leader.append()
        partition.lead(PartitionImage(0, replicas, replicas, leader=NODE_ID, leader_epoch=2, partition_epoch=1))
        leader.append()
        leader.append()
        partition.write_and_journal()

        (data,) = (await leader.fetch(2, epoch=last_fetched_epoch)).responses[0].partitions

        assert data.diverging_epoch.end_offset == diverges_at
        assert partition.leading.followers[FOLLOWER].end_offset == counted

    run_with_leader(scenario)


def test_paused_partition_continues_at_its_next_fetch_offset():
    async def scenario(leader):
        for offset in range(2):
            leader.write()
            assert offsets(await leader.acknowledge()) == [offset]
        leader.write()
        assert not (await leader.acknowledge(replica_window.PAUSE)).responses
        assert leader.acknowledged_offset == 0
        assert offsets(await leader.fetch(1)) == [1, 2]

    run_with_leader(scenario, WindowLeader)


@pytest.mark.parametrize(
    ("leader_epoch", "end_offset", "error", "counted"),
    [(1, 1, ErrorCode.NONE, 1), (1, 2, ErrorCode.INVALID_REQUEST, 0), (2, 1, ErrorCode.FENCED_LEADER_EPOCH, -1)],
)
def test_acknowledgement_counts_only_for_records_that_were_sent_in_this_epoch(leader_epoch, end_offset, error, counted):
    async def scenario(leader):
        leader.write()
        await leader.acknowledge()
        leader.write()
        replicas = (NODE_ID, FOLLOWER)
        leader.partition.lead(
            PartitionImage(0, replicas, replicas, leader=NODE_ID, leader_epoch=leader_epoch, partition_epoch=1)
        )
        (data,) = (await leader.acknowledge(end_offset)).responses[0].partitions
        assert (data.error_code, leader.acknowledged_offset) == (error, counted)

    run_with_leader(scenario, WindowLeader)


def test_lease_counts_from_the_last_response_that_the_follower_had_received():
    async def scenario(leader):
        _, sent_s, _ = replica_window.read_response(await leader.acknowledge())
        asyncio.get_running_loop().now_ms += 1000
        await leader.acknowledge()
        await leader.acknowledge(sent_s=sent_s)
        assert leader.session.requested_after_s == sent_s

    run_with_leader(scenario, WindowLeader)


def test_oldest_fetch_is_answered_when_too_many_wait():
    async def scenario(leader):
        responses = [leader.acknowledge(max_wait_ms=60_000) for _ in range(WAITING_MAX + 1)]
        assert [each.done() for each in responses] == [True] + [False] * WAITING_MAX

    run_with_leader(scenario, WindowLeader)


@pytest.mark.parametrize("size_bytes", [0, 7, 9, 44])
def test_malformed_acknowledgements_are_refused(size_bytes):
    request = FetchRequest()
    request.unknown_tagged_fields = [(replica_window.TAG, bytes(size_bytes))]
    with pytest.raises(KafkaError, match=f"{size_bytes} bytes"):
        replica_window.read_request(request)


@pytest.mark.parametrize("size_bytes", [0, 15, 17, 43])
def test_malformed_high_watermarks_are_refused(size_bytes):
    response = FetchResponse()
    response.unknown_tagged_fields = [(replica_window.TAG, bytes(size_bytes))]
    with pytest.raises(KafkaError, match=f"{size_bytes} bytes"):
        replica_window.read_response(response)


class Backlog:
    """Partitions with batches of the given sizes, and a follower that fetches them from the start."""

    def __init__(self, sizes: list[list[int]], *, in_sync: set[int], max_bytes: int, partition_max_bytes: int) -> None:
        loop = asyncio.get_running_loop()
        logs = LogManager(SimulatedFilesystem(seed=1), "data")
        logs.load_all()
        host = StandaloneHost(PageCache(loop=loop), lambda partition: None)
        self.partitions = [
            Partition(logs.get_or_create("orders", TOPIC_ID, index), host) for index in range(len(sizes))
        ]
        for index, partition in enumerate(self.partitions):
            isr = (NODE_ID, FOLLOWER) if index in in_sync else (NODE_ID,)
            partition.lead(PartitionImage(index, (NODE_ID, FOLLOWER), isr, leader=NODE_ID, leader_epoch=1))
            for size in sizes[index]:
                self.append(index, size)
        self.stored = [0] * len(sizes)
        self._sessions = ReplicaSessions(choose_id=lambda: 7, loop=loop, end_of_iteration=EndOfIteration(loop))
        self._max_bytes, self._partition_max_bytes = max_bytes, partition_max_bytes
        self._changed, self._epoch = list(range(len(sizes))), 0

    def append(self, index: int, size: int) -> None:
        self.partitions[index].append(batch(bytes(size)), now_ms=NOW_MS)
        self.partitions[index].write_and_journal()

    def fetch(self) -> list[int]:
        """Returns the partitions that had records. As a follower does, it names only those whose offsets changed."""
        wanted = [
            FetchPartition(
                partition=index, fetch_offset=self.stored[index], partition_max_bytes=self._partition_max_bytes
            )
            for index in self._changed
        ]
        topics = [FetchTopic(topic_id=TOPIC_ID, partitions=wanted)]
        request = FetchRequest(
            max_wait_ms=0, max_bytes=self._max_bytes, session_id=7, session_epoch=self._epoch, topics=topics
        )
        session = self._sessions.open(request, Follower(FOLLOWER, 1), "fetcher")
        response = session.fetch(request, lambda topic_id, index: self.partitions[index])
        assert isinstance(response, FetchResponse)
        found = [data for topic in response.responses for data in topic.partitions if data.records]
        for data in found:
            self.stored[data.partition_index] += len(list(iterate_batches(data.records)))
        self._changed = [data.partition_index for data in found]
        self._epoch += 1
        return self._changed


@pytest.mark.parametrize("seed", range(20))
def test_follower_receives_all_records_when_they_need_many_responses(seed: int) -> None:
    """Nothing more is appended. Batches may exceed the rest of a response, or the limit of their partition."""
    chance = random.Random(seed)
    sizes = [[chance.randrange(2000) for _ in range(chance.randrange(10))] for _ in range(12)]

    async def scenario() -> None:
        backlog = Backlog(
            sizes,
            in_sync=set(chance.sample(range(12), 4)),
            max_bytes=chance.randrange(8000) if seed else 0,
            partition_max_bytes=chance.randrange(3000),
        )
        while backlog.fetch():
            pass
        assert backlog.stored == [len(batches) for batches in sizes]

    asyncio.run(scenario())


def test_partition_in_sync_and_a_backlog_of_large_batches_take_turns() -> None:
    async def scenario() -> None:
        backlog = Backlog([*[[2000]] * 20, []], in_sync={20}, max_bytes=5000, partition_max_bytes=1000)
        for turn in range(20):
            backlog.append(20, 10)
            assert {*backlog.fetch(), *backlog.fetch()} == {turn, 20}

    asyncio.run(scenario())
