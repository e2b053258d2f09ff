"""flush=interval: when entries are synced, and the limit of unsynced bytes."""

from __future__ import annotations

import asyncio

import pytest
from simulation import SimulatedFilesystem

from millstream.broker.durability import Committer, IntervalCommitter
from millstream.broker.durability.modes import UNSYNCED_BYTES_MAX
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.wal import Journal, StorageError


class Interval:
    """An `IntervalCommitter` whose timer never expires during the test."""

    def __init__(self, *, interval_messages: int | None = None, memory_bytes: int | None = None) -> None:
        loop = asyncio.get_running_loop()
        self.journal = Journal.open(SimulatedFilesystem(seed=1), "data/journal")
        self.committer = Committer(
            self.journal, loop=loop, end_of_iteration=EndOfIteration(loop), on_failure=self._failed
        )
        self.durability = IntervalCommitter(
            self.committer,
            loop=loop,
            interval_ms=600_000,
            interval_messages=interval_messages,
            memory_bytes=memory_bytes,
        )
        self.acknowledged = asyncio.Event()
        self.committer.start()

    def _failed(self, error: StorageError) -> None:
        pytest.fail(str(error))

    async def append(self, part: bytes, *, record_count: int = 1) -> None:
        """Append, and wait for the acknowledgement."""
        self.acknowledged.clear()
        self.durability.append(1, [part], self.acknowledged.set, record_count=record_count)
        self.durability.wake()
        await self.acknowledged.wait()


def test_interval_in_messages_counts_records_not_writes() -> None:
    """One write may contain thousands of records."""

    async def scenario() -> None:
        interval = Interval(interval_messages=100)
        await interval.append(b"x", record_count=60)
        assert interval.journal.durable_sequence == 0
        synced = asyncio.Event()
        interval.committer.append(1, [b"y"], synced.set)
        await interval.append(b"x", record_count=60)
        await synced.wait()
        interval.committer.stop()

    asyncio.run(scenario())


@pytest.mark.exhaustive
@pytest.mark.parametrize(("memory_bytes", "bytes_max"), [(None, UNSYNCED_BYTES_MAX), (8000, 4000)])
def test_appends_wait_for_the_disk_when_too_many_bytes_are_unsynced(memory_bytes, bytes_max) -> None:
    """Acknowledgements from the page cache do not slow producers down. Above the limit, producers must wait for the
    disk."""

    async def scenario() -> None:
        interval = Interval(memory_bytes=memory_bytes)
        part = bytes(bytes_max // 4)
        for _ in range(3):
            await interval.append(part)
        assert interval.journal.durable_sequence == 0
        await interval.append(part)
        assert interval.journal.durable_sequence == 4
        interval.committer.stop()

    asyncio.run(scenario())


def test_appends_wait_for_the_disk_until_the_journal_has_lost_a_truncation() -> None:
    """A replay would repeat the truncation, and could not restore records that the journal does not have."""

    async def scenario() -> None:
        interval = Interval()
        truncated = asyncio.Event()
        interval.durability.append_durably(2, b"a truncation", truncated.set)
        await truncated.wait()
        await interval.append(b"x")
        assert interval.journal.durable_sequence == 2
        await interval.append(b"x")
        assert interval.journal.durable_sequence == 3

        interval.journal.trim(interval.journal.next_sequence)  # as a checkpoint does

        await interval.append(b"x")
        assert interval.journal.durable_sequence == 3
        interval.committer.stop()

    asyncio.run(scenario())


def test_callbacks_run_in_order_when_appends_stop_waiting_for_the_disk() -> None:
    """Otherwise a partition would take its end for unsynced again."""

    async def scenario() -> None:
        interval, called = Interval(), list[str]()
        interval.durability.append_durably(2, b"a truncation", lambda: called.append("truncated"))
        interval.durability.append(1, [b"x"], lambda: called.append("first"))
        interval.durability.after_all(lambda: called.append("all"))
        await interval.committer.catch_up()
        interval.durability.append(1, [b"x"], lambda: called.append("second"))
        interval.journal.trim(interval.journal.next_sequence)
        interval.durability.append(1, [b"x"], lambda: called.append("third"))
        interval.durability.wake()
        await interval.committer.catch_up()
        assert called == ["truncated", "first", "all", "second", "third"]
        interval.committer.stop()

    asyncio.run(scenario())
