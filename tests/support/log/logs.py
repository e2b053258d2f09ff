"""One log with its log manager on a simulated disk, for tests of a single behaviour."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import TypeVar

from simulation import SimulatedFilesystem

from millstream.broker.event_loop.background import WorkerSteps
from millstream.broker.log import (
    AppendOrigin,
    AppendResult,
    LogCleaner,
    LogConfig,
    LogManager,
    PartitionLog,
    journal_entries,
)
from millstream.broker.log.cleaning.compaction_rules import MEMORY_BYTES_DEFAULT
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, Buffer, is_legacy, iterate_batches
from millstream.wal import Entry, StorageError
from support.log.batches import NOW_MS

DIRECTORY = "data/logs"
TOPIC = "orders"
TOPIC_ID = bytes(range(16))
# What `log.cleaner.dedupe.buffer.size` needs for each key, if there are only a few.
BYTES_PER_KEY = 30

T = TypeVar("T")


def run_blocking(steps: WorkerSteps[T], meanwhile: Callable[[], object] = lambda: None) -> T:
    """Like `run_with_worker`, without threads. `meanwhile` is called before and after each step of the worker."""
    try:
        work = next(steps)
        while True:
            meanwhile()
            try:
                if callable(work):
                    work()
            except StorageError as error:
                work = steps.throw(error)
            else:
                meanwhile()
                work = next(steps)
    except StopIteration as end:
        result: T = end.value
        return result


def remove_checked_files(disk, directory):
    """Make it a directory of a metadata.version below 34, which has no `logs-checkpoint` and no summaries."""
    for name in disk.list(directory) if disk.exists(directory) else ():
        path = f"{directory}/{name}"
        if name == "logs-checkpoint" or name.endswith(".summary"):
            disk.remove(path)
            disk.sync_directory(directory)
        elif name.rpartition("-")[2].isdecimal():
            remove_checked_files(disk, path)


class LogOnDisk:
    """`log` is partition 0 of one topic. `entries` is its journal."""

    def __init__(
        self,
        config: LogConfig | None = None,
        *,
        disk: SimulatedFilesystem | None = None,
        cleaner_memory_bytes: int = MEMORY_BYTES_DEFAULT,
        open_files_max: int = 8,
        has_checksums: bool = True,
    ) -> None:
        self.has_checksums = has_checksums
        self.config = config or LogConfig()
        self.disk = disk or SimulatedFilesystem(seed=1)
        self.entries: list[Entry] = []
        self._creation_ids = itertools.count(1)
        self.cleaner_memory_bytes = cleaner_memory_bytes
        self.open_files_max = open_files_max
        self.start()

    def start(self) -> None:
        self.logs = LogManager(
            self.disk,
            DIRECTORY,
            config_of=lambda topic: self.config,
            open_files_max=self.open_files_max,
            new_creation_id=self._creation_ids.__next__,
        )
        if not self.has_checksums:
            remove_checked_files(self.disk, DIRECTORY)
        self.logs.load_all()
        self.logs.replay(self.entries)
        self.log: PartitionLog = self.logs.get_or_create(TOPIC, TOPIC_ID, 0, config=self.config)
        self.cleaner = LogCleaner(self.logs, memory_bytes=lambda: self.cleaner_memory_bytes)

    def append(
        self,
        batch: Buffer,
        *,
        leader_epoch: int = 1,
        now_ms: int = NOW_MS,
        origin: AppendOrigin = AppendOrigin.CLIENT,
    ) -> AppendResult:
        """Append and write out, like one event-loop iteration. The journal then has the batch.

        The coordinator knows of all transactions."""
        is_batch = len(batch) >= RECORD_BATCH_HEADER_SIZE and not is_legacy(batch)
        header = next(iter(iterate_batches(batch)))[1] if is_batch else None
        if header is not None and header.is_transactional and not header.is_control:
            states = self.log.producer_states
            if states.needs_verification(header.producer_id, header.producer_epoch):
                verification = states.begin_verification(
                    header.producer_id, header.producer_epoch, header.base_sequence, has_own_epoch=False
                )
                verification.is_confirmed = True
        result = self.log.appender.append_as_leader(batch, leader_epoch=leader_epoch, now_ms=now_ms, origin=origin)
        self.write_out()
        return result

    def write_out(self) -> None:
        parts = append_entry(self.log)
        if parts:
            self.entries.append(Entry(len(self.entries) + 1, 1, memoryview(b"".join(parts))))

    def kill(self, *, power_loss: bool = False) -> None:
        """Crash and restart the process, or the whole machine if `power_loss` is true."""
        self.disk = self.disk.power_loss() if power_loss else self.disk.kill()
        self.start()

    def restart(self) -> None:
        """Shut down cleanly and start again."""
        self.logs.close()
        self.start()

    def compact(
        self,
        now_ms: int,
        *,
        expiry_ms: int | None = None,
        high_watermark: int | None = None,
        is_replicated: bool = True,
    ) -> bool:
        """Run a checkpoint, and then a compaction if one is due. Returns whether a compaction was completed.

        `expiry_ms`: the time by which tombstones expire, if the clock has jumped ahead."""
        self.logs.checkpoint(0)
        work = self.cleaner.choose(now_ms, lambda log: log.log_end_offset if high_watermark is None else high_watermark)
        if work is None:
            return False
        expiry_ms = now_ms if expiry_ms is None else expiry_ms
        compaction = self.cleaner.begin(work, now_ms, expiry_ms=expiry_ms, is_replicated=is_replicated)
        try:
            compaction.run()
        except StorageError as error:
            self.cleaner.failed(work.log, error, now_ms)
            return False
        return run_blocking(self.cleaner.swap(compaction))

    def recompact(self, now_ms: int, *, expiry_ms: int | None = None, is_replicated: bool = True) -> bool:
        """Compact the whole log as if it had never been compacted."""
        self.logs.files.cleaned_until.clear()
        return self.compact(now_ms, expiry_ms=expiry_ms, is_replicated=is_replicated)


def append_entry(log):
    """Write the appended batches of a log without a partition. Returns the parts of their APPEND entry, if any."""
    start_offset = log.journalled_end_offset
    if not (buffers := log.write_out()):
        return []
    header = journal_entries.encode_append_header(log.topic_id, log.partition, log.leader_epochs.latest, start_offset)
    return [header, *buffers]
