"""A queue model of a disk in virtual time, and a node that uses it by the real estimate, budget and way of commits.

The disk serves requests in order, within a bandwidth and a number of requests, and saves unused capacity for a short
burst. Each thread of the node is a generator that yields the time at which it continues. Commits do not overlap.
"""

import heapq
import itertools
import math
import random
from collections import Counter, deque
from dataclasses import dataclass, field

from millstream.broker.durability.copy_or_sync import logs_to_sync, may_sync
from millstream.broker.node.housekeeping import JOURNAL_BYTES_PER_CHECKPOINT
from millstream.broker.platform.disk_estimate import CONCURRENT_SYNCS, DiskEstimate
from millstream.broker.platform.volume_budget import VolumeBudget, Work

SPLIT_BYTES, BLOCK_BYTES = 256 * 1024, 4096
# Producers send requests with so many batches, and wait when so many requests are unanswered.
BATCHES, IN_FLIGHT_MAX = 8, 40


@dataclass(frozen=True)
class Disk:
    mb_s: float
    iops: float
    latency_ms: float
    burst_s: float = 0.1
    # What a step of write-back does: "write", "nothing" as on ZFS, or "sync" as in gVisor.
    step: str = "write"


@dataclass(frozen=True)
class Load:
    mb_s: float
    partitions: int = 24
    batch_kb: int = 16
    # Threads that read old records as fast as they may.
    readers: int = 0
    # A busy processor delays half of the threads that return from the disk, by up to this time.
    delay_ms: float = 0


@dataclass
class Outcome:
    waits_ms: list = field(default_factory=list, repr=False)
    mb_s: float = 0
    synced_mb_s: float = 0
    read_mb_s: float = 0
    # The growth of what only the page cache and the journal have.
    unwritten_mb_s: float = 0

    def wait_ms(self, quantile):
        return sorted(self.waits_ms)[int(len(self.waits_ms) * quantile)]

    @property
    def stored_mb_s(self):
        return self.mb_s - self.unwritten_mb_s

    def carries(self, load):
        return self.mb_s > 0.95 * load.mb_s and self.unwritten_mb_s < 0.2 * load.mb_s


def always_copy(sizes, unwritten_bytes, estimate):
    return []


def always_sync(sizes, unwritten_bytes, estimate):
    return list(sizes)


class Node:
    def __init__(self, seed=0, way=logs_to_sync):
        self.estimate = DiskEstimate()
        self.budget = VolumeBudget(self.estimate)
        self.now_s = 0.0
        self._rng, self._way = random.Random(seed), way
        self._bytes_free_s = self._requests_free_s = -math.inf
        self._threads, self._order, self._batches = [], itertools.count(), itertools.count()
        self._unwritten, self._due_logs, self._written_at = Counter(), {}, Counter()
        self._due_after_commit = {}
        self._committed_bytes = self._writer_count = self._reader_count = self._syncer_count = 0
        self._waiting_steps = {work: deque() for work in Work}
        self._resume(self._commit(), 0)
        self._resume(self._flush(), 0)
        self._resume(self._checkpoint(), 0)

    def run(self, disk, load, seconds):
        """Continue with this disk and load. Producers drop what they could not send before."""
        self._disk, self._load, self._seconds, self._due_s = disk, load, seconds, self.now_s
        self._outcome, end_s, unwritten_bytes = Outcome(), self.now_s + seconds, self._unwritten.total()
        for number in range(self._reader_count, load.readers):
            self._resume(self._read(number), self.now_s)
        self._reader_count = load.readers
        while self._threads[0][0] < end_s:
            self.now_s, _, self._current = heapq.heappop(self._threads)
            if (time_s := next(self._current, None)) is not None:
                self._resume(self._current, time_s)
        self._outcome.unwritten_mb_s = self._mb_s(self._unwritten.total() - unwritten_bytes)
        return self._outcome

    def _resume(self, thread, time_s):
        heapq.heappush(self._threads, (time_s, next(self._order), thread))

    def _mb_s(self, size_bytes):
        return size_bytes / 1e6 / self._seconds

    def _transfer(self, *sizes):
        """Hand these operations to the disk at once. Returns when their thread continues."""
        disk, saved_s = self._disk, self.now_s - self._disk.burst_s
        request_count = sum(size // SPLIT_BYTES + 1 for size in sizes)
        self._bytes_free_s = max(self._bytes_free_s, saved_s) + sum(sizes) / disk.mb_s / 1e6
        self._requests_free_s = max(self._requests_free_s, saved_s) + request_count / disk.iops
        delay_ms = max(self._rng.uniform(-1, 1), 0) * self._load.delay_ms
        return max(self.now_s, self._bytes_free_s, self._requests_free_s) + (disk.latency_ms + delay_ms) / 1000

    def _sync(self, *sizes):
        """The data, then the file system's journal, then its commit block. Several files need two such commits."""
        yield self._transfer(*[size + BLOCK_BYTES for size in sizes])
        for _ in sizes[:2]:
            yield self._transfer((2 + len(sizes) // 2) * BLOCK_BYTES)
            yield self._transfer(BLOCK_BYTES)

    def _commit(self):
        while True:
            yield max(self._due_s, self.now_s)
            sent_s, sizes = self._receive()
            began_s, size_bytes = self.now_s, sizes.total()
            self.budget.commit_began()
            self.estimate.commit_began()
            synced = self._way(sizes, self._unwritten.__getitem__, self.estimate) if may_sync(size_bytes) else []
            for first in range(0, len(synced), CONCURRENT_SYNCS):
                parts = [self._unwritten.pop(log, 0) for log in synced[first : first + CONCURRENT_SYNCS]]
                yield from self._sync(*parts)
                self.estimate.transferred(sum(parts), len(parts))
            if frame_bytes := size_bytes - sum(sizes[log] for log in synced):
                yield self._transfer(frame_bytes)
            self.budget.commit_ended(self.now_s)
            self.estimate.commit_ended(size_bytes, frame_bytes, not synced, self.now_s - began_s, self.now_s)
            self._committed_bytes += size_bytes
            self._outcome.waits_ms += [1000 * (self.now_s - each) for each in sent_s]
            self._outcome.mb_s += self._mb_s(size_bytes)
            self._outcome.synced_mb_s += self._mb_s(size_bytes - frame_bytes)
            self._begin_write_back()

    def _receive(self):
        """Append the requests that are due. Returns their times, and the bytes of each log."""
        load, sent_s, sizes = self._load, [], Counter()
        while self._due_s <= self.now_s and len(sent_s) < IN_FLIGHT_MAX:
            sent_s.append(self._due_s)
            self._due_s += BATCHES * load.batch_kb / 1000 / load.mb_s
            for number in itertools.islice(self._batches, BATCHES):
                log = number % load.partitions
                sizes[log] = sizes.get(log, 0) + load.batch_kb * 1000
        for log, size_bytes in sizes.items():
            self._unwritten[log] += size_bytes
            bytes_min = self.budget.write_back_bytes_min(self._committed_bytes - self._written_at[log])
            if self._unwritten[log] >= bytes_min:
                self._written_at[log] = self._committed_bytes
                self._due_after_commit[log] = bytes_min
        return sent_s, sizes

    def _begin_write_back(self):
        for log, bytes_min in self._due_after_commit.items():
            self._due_logs.setdefault(log, bytes_min)
        self._due_after_commit.clear()
        if self._due_logs and self._writer_count < self.budget.write_back_threads():
            self._writer_count += 1
            self._resume(self._write_back(), self.now_s)

    def _write_back(self):
        while self._due_logs and self._writer_count <= self.budget.write_back_threads():
            log = next(iter(self._due_logs))
            bytes_min = self._due_logs.pop(log)
            if self._unwritten[log] >= bytes_min:
                size_bytes = min(self._unwritten[log], self.budget.step_bytes(self.now_s))
                self._unwritten[log] -= size_bytes
                yield from self._step(Work.WRITE_BACK, size_bytes)
                self._due_logs.setdefault(log, bytes_min)
        self._writer_count -= 1

    def _checkpoint(self):
        logs, began_bytes, ended_bytes = [], 0, 0
        while True:
            yield self.now_s + 0.1
            if logs:
                ended_bytes = self._committed_bytes
            elif self._committed_bytes - ended_bytes >= JOURNAL_BYTES_PER_CHECKPOINT:
                logs, began_bytes = list(range(self._load.partitions)), self._committed_bytes
                ended_bytes = began_bytes
            count = self.budget.sync_threads(self._committed_bytes - began_bytes, self.now_s)
            while logs and self._syncer_count < max(count, self.budget.sync_threads_min()):
                self._syncer_count += 1
                self._resume(self._sync_logs(logs), self.now_s)

    def _sync_logs(self, logs):
        while logs:
            log = logs.pop()
            while size_bytes := min(self._unwritten[log], self.budget.step_bytes(self.now_s)):
                self._unwritten[log] -= size_bytes
                yield from self._step(Work.CHECKPOINT, size_bytes)
                if self._unwritten[log] < SPLIT_BYTES:
                    break
            self.budget.step_began(Work.CHECKPOINT, 0)
            yield from self._sync(0)
            self.budget.step_ended(Work.CHECKPOINT, 0)
        self._syncer_count -= 1

    def _read(self, number):
        while number < self._load.readers:
            size_bytes = self.budget.step_bytes(self.now_s)
            yield from self._step(Work.READ, size_bytes)
            self._outcome.read_mb_s += self._mb_s(size_bytes)

    def _step(self, work, size_bytes):
        waiting = self._waiting_steps[work]
        while not self.budget.may_begin(work, size_bytes, self.now_s):
            waiting.append(self._current)
            yield None
        self.budget.step_began(work, size_bytes)
        if work is Work.READ or self._disk.step == "write":
            yield self._transfer(size_bytes)
        elif self._disk.step == "sync":
            yield from self._sync(size_bytes)
        else:
            self._unwritten["ignored steps"] += size_bytes
        self.budget.step_ended(work, size_bytes)
        while waiting:
            self._resume(waiting.popleft(), self.now_s)

    def _flush(self):
        """A file system that ignores steps writes their bytes later, several requests at a time."""
        while True:
            yield self.now_s + 0.5
            while size_bytes := min(self._unwritten["ignored steps"], 10 * SPLIT_BYTES):
                self._unwritten["ignored steps"] -= size_bytes
                yield self._transfer(size_bytes)
