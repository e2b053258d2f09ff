"""Reads of records that are only in object storage. They return what a read of the disk would have returned."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from functools import partial

import msgspec
import pytest
from simulation.clients.consumer import visible_records
from simulation.invariants.history import SeenRecord
from support.groups.loop import VirtualTimeLoop
from support.log import batch, keyed_batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk
from support.tiering import CopiedLog
from support.tiering.copied_log import CHUNK_BYTES

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.remote_logs import shortened
from millstream.broker.extensions.tiering.object_store import INDEXES
from millstream.broker.log import AppendOrigin, LogConfig
from millstream.broker.log.cleaning.retention import apply_retention
from millstream.broker.metadata import EMPTY_REMOTE_LOG
from millstream.broker.partition import IsolationLevel, RemoteBatches
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import ControlType, end_transaction_marker, iterate_batches

COMMIT, ABORT = ControlType.COMMIT, ControlType.ABORT
EVERYTHING = IsolationLevel.READ_UNCOMMITTED
COMMITTED = IsolationLevel.READ_COMMITTED


class TransactionalWriter:
    def __init__(self, on_disk: LogOnDisk) -> None:
        self._on_disk = on_disk
        self.leader_epoch = 1
        self._sequences: dict[int, int] = {}

    def write(self, producer_id: int, value: bytes, timestamp: int = NOW_MS) -> None:
        sequence = self._sequences.get(producer_id, 0)
        self._sequences[producer_id] = sequence + 1
        self._on_disk.append(
            keyed_batch(
                [(value, value)],
                timestamp=timestamp,
                producer_id=producer_id,
                producer_epoch=0,
                base_sequence=sequence,
                transactional=True,
            ),
            leader_epoch=self.leader_epoch,
        )

    def end(self, producer_id: int, control_type: ControlType) -> None:
        marker = end_transaction_marker(
            control_type, producer_id=producer_id, producer_epoch=0, coordinator_epoch=1, timestamp_ms=NOW_MS
        )
        self._on_disk.append(marker, leader_epoch=self.leader_epoch, origin=AppendOrigin.COORDINATOR)


def mixed_log() -> LogOnDisk:
    """Several segments, with batches of different sizes and times, two leader epochs, and a transaction that begins in
    the first segment and is aborted in the last one."""
    on_disk = LogOnDisk(LogConfig(segment_bytes=700, index_interval_bytes=100))
    writer = TransactionalWriter(on_disk)
    for round_ in range(12):
        writer.write(1, b"aborted-%d" % round_, NOW_MS + 10 * round_)
        writer.write(2, b"second-%d" % round_, NOW_MS + 10 * round_ - 25)
        writer.end(2, COMMIT if round_ % 2 else ABORT)
        values = [b"%d-%d" % (round_, number) * (round_ + 1) for number in range(round_ % 4 + 1)]
        writer.leader_epoch = 1 + round_ // 6
        on_disk.append(batch(*values, timestamp=NOW_MS + 7 * round_), leader_epoch=writer.leader_epoch)
    writer.end(1, ABORT)
    for value in (b"x", b"y", b"z"):
        on_disk.append(batch(value * 400), leader_epoch=writer.leader_epoch)
    return on_disk


def run(scenario: Callable[[CopiedLog], Awaitable[None]], on_disk: LogOnDisk | None = None, settings=None) -> None:
    config = BrokerConfig.from_properties(settings or {})

    async def with_copies() -> None:
        copied = CopiedLog(on_disk or mixed_log(), asyncio.get_running_loop(), config=config)
        copied.copy()
        assert len(copied.copies.segments) > 3
        try:
            await scenario(copied)
        finally:
            await copied.reader.close()

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        runner.run(with_copies())


def offsets(copied: CopiedLog) -> Iterator[int]:
    return iter(range(copied.copies.end_offset))


@pytest.mark.parametrize("max_bytes", [1, 200, 100_000])
def test_copies_return_the_same_batches_as_the_disk(max_bytes: int) -> None:
    async def scenario(copied: CopiedLog) -> None:
        log = copied.log
        for offset in offsets(copied):
            for at_least_one_batch in (True, False):
                local = log.read(
                    offset, max_bytes=max_bytes, max_offset=log.log_end_offset, at_least_one_batch=at_least_one_batch
                )
                read = await copied.reader.read(
                    copied.partition,
                    offset,
                    max_bytes=max_bytes,
                    isolation=EVERYTHING,
                    at_least_one_batch=at_least_one_batch,
                )
                assert (bytes(read.records), read.end_offset) == (bytes(local.records), local.end_offset)

    run(scenario)


async def consumed(copied: CopiedLog, offset: int, *, from_disk: bool) -> list[SeenRecord]:
    """What a read_committed consumer gets from `offset` up to the end of the copies."""
    log, found, end_offset = copied.log, list[SeenRecord](), copied.copies.end_offset
    while offset < end_offset:
        if from_disk:
            local = log.read(offset, max_bytes=300, max_offset=end_offset)
            data, aborted = bytes(local.records), log.aborted_transactions(offset, local.end_offset)
        else:
            read = await copied.reader.read(
                copied.partition, offset, max_bytes=300, isolation=COMMITTED, at_least_one_batch=True
            )
            data, aborted = bytes(read.records), read.aborted
        records, offset = visible_records(data, offset, [(each.first_offset, each.producer_id) for each in aborted])
        found += records
    return found


def test_read_committed_consumer_skips_a_transaction_that_was_aborted_in_a_later_segment() -> None:
    async def scenario(copied: CopiedLog) -> None:
        everything = await consumed(copied, 0, from_disk=False)
        assert any(record.value.startswith(b"second") for record in everything)
        assert not any(record.value.startswith(b"aborted") for record in everything)
        for offset in range(0, copied.copies.end_offset, 9):
            assert await consumed(copied, offset, from_disk=False) == await consumed(copied, offset, from_disk=True)

    run(scenario)


def test_read_continues_on_the_disk_when_the_last_copy_ends_with_a_gap() -> None:
    async def scenario(copied: CopiedLog) -> None:
        *others, last = copied.copies.segments
        position, header = list(copied.log.segments[len(others)].scan())[-1]
        shorter = msgspec.structs.replace(last, size_bytes=position)
        copied.copies = msgspec.structs.replace(copied.copies, segments=(*others, shorter))
        read = await copied.reader.read(
            copied.partition, header.base_offset, max_bytes=1, isolation=COMMITTED, at_least_one_batch=True
        )
        assert read.end_offset > last.end_offset
        assert records_of(read.records)[0].offset == last.end_offset

    run(scenario)


def test_timestamps_lead_to_the_same_records_as_on_the_disk() -> None:
    async def scenario(copied: CopiedLog) -> None:
        end_offset = copied.copies.end_offset
        for timestamp in range(NOW_MS - 30, NOW_MS + 130):
            found = await copied.reader.offset_for_timestamp(copied.partition, timestamp)
            assert found == copied.log.offset_for_timestamp(timestamp, max_offset=end_offset)
        newest = await copied.reader.offset_of_max_timestamp(copied.partition)
        assert newest == copied.log.offset_of_max_timestamp(max_offset=end_offset)

    run(scenario)


def test_leader_epochs_are_those_of_the_whole_log_when_the_disk_has_only_its_end() -> None:
    async def scenario(copied: CopiedLog) -> None:
        epochs = copied.log.leader_epochs.entries
        assert len(epochs) == 2
        copied.log.advance_log_start(copied.copies.end_offset)
        assert len(copied.log.leader_epochs.entries) == 1
        assert copied.reader.leader_epochs(copied.partition).entries == epochs

    run(scenario)


def test_new_replica_knows_the_producers_and_epochs_of_the_records_that_it_does_not_copy() -> None:
    async def scenario(copied: CopiedLog) -> None:
        middle = copied.copies.segments[2]
        earlier = await copied.reader.earlier_records(copied.partition, middle.end_offset)
        assert earlier is not None
        assert earlier.end_offset == middle.end_offset
        assert set(earlier.producers.entries) == {1, 2}
        assert earlier.leader_epochs.entries == [(1, 0)]

    run(scenario)


def shorten(copied, end_offset):
    """An unclean leader lacks the records from `end_offset` on. Its log and the copies then have the same ones."""
    segments = [each for each in copied.copies.segments if each.start_offset < end_offset]
    segments[-1] = shortened(segments[-1], end_offset)
    copied.copies = msgspec.structs.replace(copied.copies, segments=tuple(segments), end_offset=end_offset)
    copied.log.truncate_to(end_offset)


def test_new_replica_knows_the_producers_at_the_end_of_a_copy_that_was_shortened():
    """Its old end has later batches of the same producers, and markers that end their transactions."""

    async def scenario(copied):
        borders = [header.next_offset for segment in copied.log.segments for _, header in segment.scan()]
        whole = copied.copies
        for end_offset in [border for border in borders if border <= whole.end_offset][::-1]:
            copied.copies = whole
            shorten(copied, end_offset)
            earlier = await copied.reader.earlier_records(copied.partition, end_offset)
            assert earlier.end_offset == end_offset
            assert list(earlier.producers.active()) == list(copied.log.producers()), end_offset
            assert earlier.producers.first_ongoing_offset == copied.log.producer_states.first_ongoing_offset
            assert earlier.leader_epochs.entries == copied.log.leader_epochs.entries

    run(scenario)


def test_transaction_that_an_unclean_leader_aborts_is_skipped_although_a_copy_has_its_lost_commit():
    on_disk = LogOnDisk(LogConfig(segment_bytes=700))
    writer = TransactionalWriter(on_disk)
    for number in range(10):
        writer.write(2, b"%d" % number)
        writer.end(2, COMMIT)
        on_disk.append(batch(b"x" * 100))

    async def scenario(copied):
        # In the middle of a copy: the marker of the fourth transaction.
        shorten(copied, 10)
        writer.end(2, ABORT)
        for _ in range(3):
            on_disk.append(batch(b"x" * 400))
        copied.copy_rest(leader_epoch=2)
        values = [record.value for record in await consumed(copied, 0, from_disk=False) if len(record.value) == 1]
        assert values == [b"0", b"1", b"2"]

    run(scenario, on_disk)


def test_client_gets_a_retriable_error_while_the_store_fails(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(copied: CopiedLog) -> None:
        for offset in (0, copied.copies.end_offset - 1):
            copied.store.error = f"connection refused after {offset + 1} ms"
            with pytest.raises(KafkaError) as refused:
                await copied.reader.read(
                    copied.partition, offset, max_bytes=1, isolation=COMMITTED, at_least_one_batch=True
                )
            assert refused.value.code is ErrorCode.KAFKA_STORAGE_ERROR
        copied.store.error = ""
        assert await consumed(copied, 0, from_disk=False) == await consumed(copied, 0, from_disk=True)
        assert [record.levelname for record in caplog.records] == ["ERROR", "WARNING"], "an outage is logged once"

    run(scenario)


def test_consumer_that_reads_everything_needs_no_indexes() -> None:
    async def scenario(copied: CopiedLog) -> None:
        offset = 0
        while offset < copied.copies.end_offset:
            read = await copied.reader.read(
                copied.partition, offset, max_bytes=1000, isolation=EVERYTHING, at_least_one_batch=True
            )
            offset = read.end_offset
        assert copied.store.reads
        assert all(key.endswith(".log") for key, _, _ in copied.store.reads)

    run(scenario)


@pytest.mark.parametrize("is_shorter", [False, True])
def test_damaged_copy_is_reported_as_such(is_shorter: bool) -> None:
    async def scenario(copied: CopiedLog) -> None:
        for key, content in copied.store.objects.items():
            if key.endswith(".log"):
                copied.store.objects[key] = content[:70] if is_shorter else bytes(len(content))
        with pytest.raises(KafkaError) as refused:
            await copied.reader.read(copied.partition, 0, max_bytes=1000, isolation=EVERYTHING, at_least_one_batch=True)
        assert refused.value.code is ErrorCode.CORRUPT_MESSAGE

    run(scenario)


def test_batch_with_a_flipped_bit_is_not_served() -> None:
    async def scenario(copied: CopiedLog) -> None:
        key = min(key for key in copied.store.objects if key.endswith(".log"))
        content = bytearray(copied.store.objects[key])
        *_, (position, header) = iterate_batches(content)
        content[-2] ^= 1
        copied.store.objects[key] = bytes(content)
        read = partial(copied.reader.read, copied.partition, isolation=EVERYTHING, at_least_one_batch=True)

        assert (await read(0, max_bytes=len(content))).records == content[:position]
        with pytest.raises(KafkaError) as refused:
            await read(header.base_offset, max_bytes=1000)
        assert refused.value.code is ErrorCode.CORRUPT_MESSAGE

    run(scenario)


def test_segment_that_expires_during_a_read_is_out_of_range() -> None:
    async def scenario(copied: CopiedLog) -> None:
        read = copied.reader.read(copied.partition, 0, max_bytes=1, isolation=EVERYTHING, at_least_one_batch=True)
        reading = asyncio.ensure_future(read)
        await asyncio.sleep(0)  # it begins
        copied.store.objects.clear()
        copied.copies = EMPTY_REMOTE_LOG
        with pytest.raises(KafkaError) as refused:
            await reading
        assert refused.value.code is ErrorCode.OFFSET_OUT_OF_RANGE

    run(scenario)


def test_incomplete_response_of_the_store_is_not_kept() -> None:
    async def scenario(copied: CopiedLog) -> None:
        def read() -> Awaitable[RemoteBatches]:
            return copied.reader.read(
                copied.partition, 0, max_bytes=1000, isolation=EVERYTHING, at_least_one_batch=True
            )

        copied.store.response_bytes_max = 70
        with pytest.raises(KafkaError) as refused:
            await read()
        assert refused.value.code is ErrorCode.KAFKA_STORAGE_ERROR
        copied.store.response_bytes_max = None
        assert records_of((await read()).records)[0].offset == 0

    run(scenario)


def test_aborted_transactions_are_known_when_the_disk_loses_their_end_during_a_read() -> None:
    async def scenario(copied: CopiedLog) -> None:
        copies, log = copied.copies, copied.log
        first = copies.segments[0]
        aborted = log.aborted_transactions(0, first.end_offset)
        assert any(entry.last_offset > first.end_offset for entry in aborted)
        copied.copies = msgspec.structs.replace(copies, segments=(first,), end_offset=first.end_offset)
        copied.store.held_back = asyncio.Event()
        read = copied.reader.read(copied.partition, 0, max_bytes=100_000, isolation=COMMITTED, at_least_one_batch=True)
        reading = asyncio.ensure_future(read)
        for _ in range(10):
            await asyncio.sleep(0)
        assert copied.store.reads, "the read waits for the store"

        copied.copies = copies
        log.update_config(LogConfig(remote_storage_enable=True, local_retention_bytes=0))
        assert apply_retention(log, NOW_MS, log.log_end_offset, copies.end_offset)
        assert log.log_start_offset == copies.end_offset
        copied.store.held_back.set()
        found = await reading
        assert (found.end_offset, found.aborted) == (first.end_offset, aborted)

    run(scenario)


def test_response_keeps_no_other_records_in_memory() -> None:
    async def scenario(copied: CopiedLog) -> None:
        max_bytes = 3 * CHUNK_BYTES
        for offset in offsets(copied):
            read = await copied.reader.read(
                copied.partition, offset, max_bytes=max_bytes, isolation=EVERYTHING, at_least_one_batch=False
            )
            kept = read.records.obj if isinstance(read.records, memoryview) else read.records
            assert memoryview(kept).nbytes <= max_bytes

    run(scenario)


def read_batch(copied, offset):
    return copied.reader.read(copied.partition, offset, max_bytes=1, isolation=EVERYTHING, at_least_one_batch=True)


@pytest.mark.parametrize("threads", [1, 3])
def test_store_gets_only_as_many_requests_at_once_as_there_are_reader_threads(threads):
    async def scenario(copied):
        copied.store.held_back = asyncio.Event()
        reads = asyncio.gather(*[read_batch(copied, each.base_offset) for each in copied.copies.segments])
        for _ in range(50):
            await asyncio.sleep(0)  # one iteration of the event loop
        assert len(copied.store.reads) == threads
        copied.store.held_back.set()
        await reads

    run(scenario, settings={"remote.log.reader.threads": str(threads)})


@pytest.mark.parametrize(("size", "loads"), [("1", 2), ("100000", 1)])
def test_indexes_are_loaded_again_unless_they_fit_into_their_cache(size, loads):
    async def scenario(copied):
        for offset in (2, 1):
            await read_batch(copied, offset)
        assert sum(key.endswith(INDEXES) for key, _, _ in copied.store.reads) == loads

    run(scenario, settings={"remote.log.index.file.cache.total.size.bytes": size})
