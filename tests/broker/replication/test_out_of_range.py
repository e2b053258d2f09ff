"""Where a follower continues when its log does not match its leader's: Kafka's rules (AbstractFetcherThread).

| the follower's log | what it does |
|---|---|
| ends below the leader's log start | restarts empty at the leader's log start |
| ends above the leader's log end | truncates to the leader's log end |
| diverges from the leader's epochs | truncates to the point of divergence |
| ends within the leader's log | continues |
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import pytest
from simulation import SimulatedFilesystem
from support.log.batches import NOW_MS, batch, records_of
from support.processes.partition_host import NODE_ID, StandaloneHost

from millstream.broker.durability import PageCache
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.fetching import Follower, ReplicaSessions
from millstream.broker.health.background import task_findings
from millstream.broker.log import LogManager
from millstream.broker.metadata import PartitionImage
from millstream.broker.network.request import Deferred
from millstream.broker.partition import Partition
from millstream.broker.replication import FetchBounds, Fetcher, FetcherLimits, FetchSessionHandler, FollowerServices
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchRequest, FetchResponse

TOPIC_ID = bytes(range(16))
FOLLOWER = 2
LEADER_EPOCH = 9
LIMITS = FetcherLimits(FetchBounds(100, 1 << 20, 1 << 20), timeout_ms=10_000, backoff_s_max=0.05)

# Number of records of each leader epoch, one per batch.
History = Mapping[int, int]


class Host(StandaloneHost):
    """Remembers the lowest end offset after a truncation."""

    least_end_offset: int

    def truncation_finished(self, partition: Partition) -> None:
        self.least_end_offset = min(self.least_end_offset, partition.log.log_end_offset)


class Node:
    """One replica with its own disk."""

    def __init__(self, history: History, loop: asyncio.AbstractEventLoop, *, start_offset: int = 0) -> None:
        manager = LogManager(SimulatedFilesystem(seed=1), "data")
        manager.load_all()
        self.log = manager.get_or_create("orders", TOPIC_ID, 0)
        for epoch, count in history.items():
            for _ in range(count):
                value = b"%d of epoch %d" % (self.log.log_end_offset, epoch)
                self.log.appender.append_as_leader(batch(value), leader_epoch=epoch, now_ms=NOW_MS)
        self.log.write_out()
        self.log.advance_log_start(start_offset)
        self.durability = PageCache(loop=loop)
        self._loop = loop
        self.host = Host(self.durability, self._schedule_write)
        self.host.least_end_offset = self.log.log_end_offset
        self.partition = Partition(self.log, self.host)

    def _schedule_write(self, partition: Partition) -> None:
        self._loop.call_soon(self.write_out)

    def write_out(self) -> None:
        self.partition.write_and_journal()
        self.durability.wake()

    @property
    def values(self) -> list[bytes | None]:
        log = self.log
        if log.log_start_offset == log.log_end_offset:
            return []
        read = log.read(log.log_start_offset, max_bytes=1 << 20, max_offset=log.log_end_offset)
        return [record.value for record in records_of(read.records)]


class DirectPeer:
    """Calls the leader's fetch sessions directly, without a network."""

    def __init__(self, leader: Node, loop: asyncio.AbstractEventLoop) -> None:
        self._leader = leader
        self._loop = loop
        self._sessions = ReplicaSessions(choose_id=lambda: 7, loop=loop, end_of_iteration=EndOfIteration(loop))
        self.fetched = asyncio.Event()

    def begin(
        self, request: FetchRequest, response_type: type[FetchResponse], *, version: int, timeout_ms: float
    ) -> asyncio.Future[FetchResponse]:
        session = self._sessions.open(request, Follower(FOLLOWER, 1), "fetcher")
        response = session.fetch(request, lambda topic_id, index: self._leader.partition)
        self.fetched.set()
        future: asyncio.Future[FetchResponse] = self._loop.create_future()
        if isinstance(response, Deferred):
            response.deliver_to(future.set_result)  # type: ignore[arg-type]
        else:
            future.set_result(response)
        return future

    def close(self) -> None:
        """Nothing to close."""


class TieredPeer(DirectPeer):
    """Its first response says that the records are in the object store."""

    has_answered = False

    def begin(self, request, response_type, **options):
        future = super().begin(request, response_type, **options)
        if not self.has_answered:
            self.has_answered = True
            future.result().responses[0].partitions[0].error_code = ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE
        return future


async def follow(leader: Node, follower: Node, peer_type=DirectPeer, **services) -> None:
    """Run a fetcher until the follower has all records of the leader."""
    loop = asyncio.get_running_loop()
    assigned = PartitionImage(0, (NODE_ID, FOLLOWER), (NODE_ID,), leader=NODE_ID, leader_epoch=LEADER_EPOCH)
    leader.partition.lead(assigned)
    follower.partition.follow(NODE_ID, LEADER_EPOCH)
    at_leader = leader.partition.leading
    assert at_leader is not None
    peer = peer_type(leader, loop)
    fetcher = Fetcher(
        NODE_ID,
        peer,
        FollowerServices(loop, EndOfIteration(loop), follower.write_out, **services),
        new_session=lambda: FetchSessionHandler(FOLLOWER, 1),
        limits=lambda: LIMITS,
    )
    fetcher.add(follower.partition)
    async with asyncio.timeout(60):
        while at_leader.followers[FOLLOWER].end_offset != leader.log.log_end_offset:
            await peer.fetched.wait()
            peer.fetched.clear()
    await fetcher.stop()


@pytest.mark.parametrize(
    ("leader", "leader_start", "follower", "kept"),
    [
        pytest.param({1: 8}, 5, {1: 3}, 0, id="follower ends below the leader's log start"),
        pytest.param({1: 8}, 8, {1: 3}, 0, id="leader deleted everything"),
        pytest.param({1: 3}, 0, {1: 8}, 3, id="leader lost its last records"),
        pytest.param({1: 3, 4: 1}, 0, {1: 8}, 3, id="leader lost its last records and wrote new ones"),
        pytest.param({}, 0, {1: 8}, 0, id="leader is empty"),
        pytest.param({1: 2, 3: 2}, 0, {1: 2, 2: 2}, 2, id="same end offset, different epochs"),
        pytest.param({1: 5, 4: 3}, 0, {1: 3, 2: 1, 3: 4}, 3, id="histories diverge twice"),
        pytest.param({1: 8}, 0, {1: 3}, 3, id="follower is behind"),
        pytest.param({1: 8}, 2, {1: 3}, 3, id="follower is behind and the leader deleted the start"),
        pytest.param({1: 4}, 0, {}, 0, id="follower is new"),
        pytest.param({1: 8}, 5, {}, 0, id="follower is new and the leader deleted the start"),
    ],
)
def test_follower_has_the_leaders_records_after_fetching(
    leader: History, leader_start: int, follower: History, kept: int
) -> None:
    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        leader_node, follower_node = Node(leader, loop, start_offset=leader_start), Node(follower, loop)
        await follow(leader_node, follower_node)
        assert (follower_node.log.log_start_offset, follower_node.log.log_end_offset) == (
            leader_start,
            leader_node.log.log_end_offset,
        )
        assert follower_node.values == leader_node.values
        assert follower_node.host.least_end_offset >= kept

    asyncio.run(scenario())


@pytest.mark.parametrize(("unclean_leader_epoch", "start_offset"), [(4, 0), (0, 5)])
def test_emptied_follower_fetches_earlier_offsets_only_if_they_may_be_replaced(unclean_leader_epoch, start_offset):
    async def scenario():
        loop = asyncio.get_running_loop()
        leader, follower = Node({1: 3, 4: 5}, loop), Node({1: 5}, loop, start_offset=5)
        follower.partition.follow(NODE_ID, LEADER_EPOCH, unclean_leader_epoch)
        await follow(leader, follower)
        assert follower.values == leader.values[start_offset:]

    asyncio.run(scenario())


def test_follower_truncates_to_the_leaders_end_when_it_has_no_epochs() -> None:
    """Without an epoch there is nothing to compare. Kafka's follower then requests the leader's end offset and
    truncates to it."""

    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        leader_node, follower_node = Node({1: 3}, loop), Node({1: 8}, loop)
        follower_node.log.leader_epochs.truncate_from_end(0)
        await follow(leader_node, follower_node)
        assert follower_node.values == leader_node.values
        assert follower_node.host.least_end_offset == 3

    asyncio.run(scenario())


def test_follower_replaces_records_of_an_old_epoch_that_end_where_the_leader_starts_inside_a_batch() -> None:
    """The leader has forgotten where its epoch began, so it finds no divergence."""

    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        leader_node, follower_node = Node({}, loop), Node({1: 3}, loop)
        leader_node.log.appender.append_as_leader(batch(*[b"new"] * 10), leader_epoch=4, now_ms=NOW_MS)
        leader_node.write_out()
        leader_node.log.advance_log_start(3)
        await follow(leader_node, follower_node)
        assert (follower_node.log.log_start_offset, follower_node.log.log_end_offset) == (3, 10)
        assert follower_node.values == leader_node.values

    asyncio.run(scenario())


def test_follower_that_recovers_from_one_unexpected_error_leaves_no_warning(caplog):
    async def earlier_records(partition, offset):
        raise KeyError

    async def scenario():
        loop = asyncio.get_running_loop()
        leader, follower = Node({1: 3}, loop), Node({}, loop)
        await follow(leader, follower, TieredPeer, earlier_records=earlier_records)
        assert follower.values == leader.values
        assert not list(task_findings(1, loop))

    asyncio.run(scenario())

    assert [each.exc_info[0] for each in caplog.records if each.exc_info] == [KeyError]
