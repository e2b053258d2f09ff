"""A partition on a failing disk: what it acknowledges, and how it recovers."""

from __future__ import annotations

import asyncio
import errno
import threading
from collections.abc import Awaitable, Callable

import pytest
from support.clocks import ManualMachine
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk
from support.processes.partition_host import SessionOfFollower, StandaloneHost, single_replica_partition

from millstream.broker.durability import Committer
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.log import AppendOrigin, LogConfig
from millstream.broker.metadata import PartitionImage
from millstream.broker.partition import Partition, high_watermarks_of
from millstream.broker.partition.partition import FAILED_WRITE_GAPS_MS
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.wal import Journal, StorageError

SMALL_SEGMENTS = LogConfig(segment_bytes=2000, max_message_bytes=1500)


class Bench:
    """A partition that this node leads, with its journal and the writes at the end of each event-loop iteration."""

    def __init__(self, config: LogConfig | None = None) -> None:
        self.loop = asyncio.get_running_loop()
        self.node = LogOnDisk(config)
        self.disk = self.node.disk
        self.log = self.node.log
        self.committer = Committer(
            Journal.open(self.disk, "data/journal"),
            loop=self.loop,
            end_of_iteration=EndOfIteration(self.loop),
            on_failure=self._storage_failed,
        )
        self.host = StandaloneHost(self.committer, self._schedule)
        self.partition = Partition(self.log, self.host)
        self.partition.lead(single_replica_partition())
        self.committer.start()

    def _schedule(self, partition: Partition) -> None:
        self.loop.call_soon(self._write_out)

    def _write_out(self) -> None:
        self.partition.write_and_journal()
        self.committer.wake()

    def _storage_failed(self, error: StorageError) -> None:
        self.host.refusal = str(error)
        self.partition.fail_waiters(str(error))

    async def produce(self, value: bytes) -> int:
        """Append and wait until the record is durable. Returns the offset. Raises KafkaError."""
        result = self.partition.append(batch(value), now_ms=NOW_MS)
        await asyncio.sleep(0)  # writes it
        await self.committer.catch_up()
        return result.base_offset


def run(scenario: Callable[[Bench], Awaitable[None]], config: LogConfig | None = None) -> None:
    async def with_bench() -> None:
        bench = Bench(config)
        try:
            await scenario(bench)
        finally:
            bench.committer.stop()

    asyncio.run(with_bench())


def test_append_succeeds_when_the_disk_has_space_for_a_new_segment_again() -> None:
    """No later write clears the error, so the partition must not wait for one."""

    async def scenario(bench: Bench) -> None:
        await bench.produce(bytes(1200))
        bench.disk.fail("create", errno.ENOSPC, path_part=".log")
        with pytest.raises(KafkaError) as refused:
            await bench.produce(bytes(1200))
        assert refused.value.code is ErrorCode.KAFKA_STORAGE_ERROR
        await asyncio.sleep(0)
        assert await bench.produce(bytes(1200)) == 1

    run(scenario, SMALL_SEGMENTS)


def test_gap_in_a_sequence_is_a_storage_error_only_soon_after_a_failed_write() -> None:
    async def scenario(bench: Bench) -> None:
        def send(sequence: int, *, at_ms: int = 0) -> ErrorCode:
            bench.host.clock = ManualMachine(NOW_MS, lambda: at_ms)
            try:
                records = batch(b"x", producer_id=7, producer_epoch=0, base_sequence=sequence)
                bench.partition.append(records, now_ms=NOW_MS)
            except KafkaError as error:
                return error.code
            bench.partition.write_and_journal()
            return ErrorCode.NONE

        assert [send(0), send(2)] == [ErrorCode.NONE, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER]
        bench.disk.fail("write", errno.ENOSPC, path_part=".log")
        send(1)

        assert send(2) is ErrorCode.KAFKA_STORAGE_ERROR
        assert send(2, at_ms=FAILED_WRITE_GAPS_MS) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        assert [send(1), send(2), bench.log.log_end_offset] == [ErrorCode.NONE, ErrorCode.NONE, 3]

    run(scenario)


def test_follower_continues_when_the_disk_has_space_for_a_new_segment_again() -> None:
    """Otherwise the follower would stay out of the in-sync set until a restart."""

    async def scenario(bench: Bench) -> None:
        leader = LogOnDisk(SMALL_SEGMENTS)
        for _ in range(2):
            leader.append(batch(bytes(1200)))
        fetched = [leader.log.read(offset, max_bytes=1, max_offset=2).records for offset in range(2)]
        bench.partition.follow(2, 2)
        role = bench.partition.following
        assert role is not None
        stored = asyncio.Event()
        role.on_stored = stored.set
        bench.partition.append_as_follower(fetched[0])
        await stored.wait()
        bench.disk.fail("create", errno.ENOSPC, path_part=".log")
        with pytest.raises(StorageError):
            bench.partition.append_as_follower(fetched[1])
        await asyncio.sleep(0)
        bench.partition.append_as_follower(fetched[1])
        assert bench.log.log_end_offset == 2

    run(scenario, SMALL_SEGMENTS)


def test_high_watermark_waits_for_a_proposed_replica_after_the_leader_resumed() -> None:
    """The controller may have accepted the proposal while the leader had resigned. A leader that forgets it commits
    records that an in-sync replica does not have, and that replica can be elected."""

    async def scenario(bench: Bench) -> None:
        alone_of_two = PartitionImage(0, replicas=(1, 2), isr=(1,), leader=1, leader_epoch=1, partition_epoch=1)
        bench.partition.lead(alone_of_two)
        await bench.produce(b"x")
        bench.partition.replica_fetched(2, 1, log_start_offset=0, broker_epoch=1, session=SessionOfFollower())
        bench.partition.resign(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        bench.partition.lead(alone_of_two)
        await bench.produce(b"y")
        assert bench.partition.high_watermark == 1

    run(scenario)


def test_second_deletion_waits_until_the_log_start_is_durable() -> None:
    """The start has already moved in memory when the second request comes. A crash would still restore the records."""

    async def scenario(bench: Bench) -> None:
        await bench.produce(b"x")
        syncing, may_sync = threading.Event(), threading.Event()

        def hold(operation: str, path: str) -> None:
            if operation == "datasync" and "journal" in path:
                syncing.set()
                may_sync.wait(60)

        bench.disk.before_operation = hold
        first = asyncio.ensure_future(bench.partition.delete_records_before(1, timeout_ms=30_000))
        await asyncio.to_thread(syncing.wait, 30)
        second = asyncio.ensure_future(bench.partition.delete_records_before(1, timeout_ms=30_000))
        for _ in range(10):
            await asyncio.sleep(0)
        was_acknowledged = second.done()
        may_sync.set()
        assert not was_acknowledged
        assert [await first, await second] == [1, 1]

    run(scenario)


def test_deletion_with_timeout_0_succeeds_when_no_follower_is_missing() -> None:
    async def scenario(bench: Bench) -> None:
        await bench.produce(b"x")
        assert await bench.partition.delete_records_before(1, timeout_ms=0) == 1

    run(scenario)


def test_deletion_fails_when_the_journal_failed() -> None:
    async def scenario(bench: Bench) -> None:
        await bench.produce(b"x")
        bench.disk.fail("datasync", errno.EIO, path_part="journal")
        for _ in range(3):
            with pytest.raises(KafkaError) as refused:
                await bench.partition.delete_records_before(1, timeout_ms=30_000)
            assert refused.value.code is ErrorCode.KAFKA_STORAGE_ERROR

    run(scenario)


def test_waiting_deletion_fails_when_the_topic_is_deleted() -> None:
    """Otherwise the request would wait for ever if the journal failed afterwards."""

    async def scenario(bench: Bench) -> None:
        await bench.produce(b"x")
        waiting = asyncio.ensure_future(bench.partition.delete_records_before(1, timeout_ms=30_000))
        await asyncio.sleep(0)
        bench.partition.resign(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        with pytest.raises(KafkaError) as refused:
            await waiting
        assert refused.value.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    run(scenario)


def test_client_may_not_write_to_an_internal_topic() -> None:
    """A client's records there would become the state of consumer groups after the next restart."""

    async def scenario(bench: Bench) -> None:
        log = bench.node.logs.get_or_create("__consumer_offsets", bytes(15) + b"\1", 0)
        internal = Partition(log, StandaloneHost(bench.committer, lambda partition: partition.write_and_journal()))
        internal.lead(single_replica_partition())
        with pytest.raises(KafkaError) as refused:
            internal.append(batch(b"x"), now_ms=NOW_MS)
        assert refused.value.code is ErrorCode.INVALID_TOPIC_EXCEPTION
        assert internal.append(batch(b"x"), now_ms=NOW_MS, origin=AppendOrigin.COORDINATOR).base_offset == 0

    run(scenario)


def test_other_partitions_commit_when_a_waiter_raises() -> None:
    async def scenario(bench: Bench) -> None:
        def fail(error: ErrorCode) -> None:
            raise ZeroDivisionError("an internal error")

        first = bench.partition.append(batch(b"x"), now_ms=NOW_MS)
        bench.partition.when_committed(first.last_offset + 1, fail)
        other = Partition(
            LogOnDisk().log, StandaloneHost(bench.committer, lambda partition: partition.write_and_journal())
        )
        other.lead(single_replica_partition())
        done: asyncio.Future[ErrorCode] = bench.loop.create_future()
        bench.loop.set_exception_handler(lambda loop, context: None)
        await asyncio.sleep(0)
        second = other.append(batch(b"y"), now_ms=NOW_MS)
        other.when_committed(second.last_offset + 1, done.set_result)
        bench.committer.wake()
        assert await asyncio.wait_for(done, 60) is ErrorCode.NONE

    run(scenario)


def test_leader_epoch_starts_earlier_when_the_disk_refuses_records_from_before_the_election() -> None:
    """Otherwise clients would get no latest offset, and no follower could join, until new records filled the gap."""

    async def scenario(bench: Bench) -> None:
        await bench.produce(b"kept")
        bench.partition.append(batch(b"dropped"), now_ms=NOW_MS)
        bench.partition.lead(PartitionImage(0, (1,), (1,), leader=1, leader_epoch=7))
        bench.disk.fail("write", errno.ENOSPC, path_part=".log")
        bench.partition.write_and_journal()
        assert bench.partition.has_committed_own_epoch
        assert bench.log.leader_epochs.entries[-1] == (7, 1)

    run(scenario)


def test_high_watermark_of_a_catch_up_is_stored_only_as_far_as_the_records_are_durable() -> None:
    """After a power cut, the node would report the loss of records that it has never acknowledged."""

    async def scenario(bench: Bench) -> None:
        partition = bench.partition
        leader = LogOnDisk()
        leader.append(batch(b"a", b"b"))
        partition.follow(2, 5)
        partition.append_as_follower(leader.log.read(0, max_bytes=1000, max_offset=2).records)
        partition.apply_leader_offsets(high_watermark=100, log_start_offset=0)
        assert list(high_watermarks_of([partition]).values()) == [0]

        partition.write_and_journal()
        await bench.committer.catch_up()

        assert list(high_watermarks_of([partition]).values()) == [2]

    run(scenario)
