"""What follows from a failure of storage: a table without a clock or I/O. `node/storage_watch.py` drives it.

Failures, recoveries and ticks go in. Health, the report to the controller, the refusal of writes and the stop come out.

| remedy | causes |
|---|---|
| a retry | CHECKPOINT, SEGMENT_WRITE, REFUSING_DISK, HANGING_DISK, FULL_JOURNAL |
| a new copy, which is the cause NEW_COPY until it has caught up | OFFLINE_LOG, FAILED_LOG, REMOVED_FILES |
| an exit that the controller confirms | JOURNAL, SEGMENT_SYNC, and NEEDED_LOG: a failed log that cannot be copied |
| an exit when the controllers continue without this node | METADATA_LOG |

The controller moves what cannot be written to other replicas (`controller/failed_replicas.py`). A node without its
metadata log cannot see that, and would name outdated leaders. So it stays only while no metadata can change.

After a failed log or a failed sync of a checkpoint, the node does not ask to stop while its disk is full, or while a
failed log is the only replica of its partition. After a failed sync, it also waits while it has the only replica of a
non-empty partition. `node/housekeeping.py` ends that wait when the disk is nearly full, or when the journal has grown
by 16 GiB or by a tenth of the free space.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from enum import Enum, auto
from itertools import islice

from millstream.broker.cluster.disk_watch import DiskReport
from millstream.protocol import TopicIdPartition

# A failed write counts if no retry succeeds within the first time. It is forgotten if none fails within the second.
WRITE_RETRY_MS = 400
WRITE_FORGOTTEN_MS = 10_000
# If this many replicas cannot be written, the others would follow one by one, and each would hold up the producers.
FAILED_WRITES_OF_A_DISK = 4
# With more failed replicas than this, the node reports its whole disk.
REPORTED_REPLICAS_MAX = 5000
# How long a node waits before it asks to stop or begins a copy, so that other nodes can report the same failure. One
# that still writes most of its replicas is in no hurry, and the search for removed files takes longer.
JOURNAL_STOP_MS = 1000
LOG_STOP_MS = NEW_COPY_MS = 20_000


class Cause(Enum):
    CHECKPOINT = auto()
    SEGMENT_SYNC = auto()
    SEGMENT_WRITE = auto()
    OFFLINE_LOG = auto()
    FAILED_LOG = auto()
    REMOVED_FILES = auto()
    NEW_COPY = auto()
    NEEDED_LOG = auto()
    REFUSING_DISK = auto()
    HANGING_DISK = auto()
    FULL_JOURNAL = auto()
    JOURNAL = auto()
    METADATA_LOG = auto()


# The causes that no retry ends, of the whole node and of one replica.
_FINAL = (Cause.METADATA_LOG, Cause.JOURNAL)
FINAL_FOR_A_LOG = (Cause.REMOVED_FILES, Cause.FAILED_LOG)
_COPIED = (Cause.OFFLINE_LOG, *FINAL_FOR_A_LOG)
_STOP_AFTER_MS = {Cause.JOURNAL: JOURNAL_STOP_MS, Cause.SEGMENT_SYNC: LOG_STOP_MS, Cause.NEEDED_LOG: LOG_STOP_MS}


@dataclass(slots=True)
class Failure:
    reason: str
    first_ms: int
    last_ms: int
    # SEGMENT_WRITE: where the log ended. NEW_COPY: the offset that the copy must reach.
    end_offset: int = 0
    # REMOVED_FILES: the node has copied what it still had open, or could not.
    is_saved: bool = False


class StorageFailures:
    """The present failures of a node. Its time is the sum of its ticks."""

    def __init__(self) -> None:
        self._of_node: dict[Cause, Failure] = {}
        self._of_replicas: dict[Cause, dict[TopicIdPartition, Failure]] = {
            cause: {} for cause in (Cause.SEGMENT_WRITE, Cause.NEW_COPY, *_COPIED)
        }
        self._now_ms = 0

    # --- observations ----------------------------------------------------------------------------------------------

    def failed(self, cause: Cause, reason: str) -> None:
        """The first reason stays, because later errors are its results."""
        assert cause not in self._of_replicas, cause
        self._of_node.setdefault(cause, Failure(reason, self._now_ms, self._now_ms))

    def recovered(self, cause: Cause) -> None:
        assert cause not in _FINAL, cause
        if self._of_node.pop(cause, None) and cause is Cause.REFUSING_DISK:
            self._of_replicas[Cause.SEGMENT_WRITE].clear()

    def replica_failed(self, cause: Cause, key: TopicIdPartition, reason: str, end_offset: int = 0) -> None:
        failure = self._of_replicas[cause].setdefault(key, Failure(reason, self._now_ms, self._now_ms))
        failure.last_ms, failure.end_offset = self._now_ms, end_offset

    def replica_recovered(self, cause: Cause, key: TopicIdPartition) -> None:
        """The replica works again, or was deleted."""
        del self._of_replicas[cause][key]

    def files_saved(self, key: TopicIdPartition) -> None:
        if failure := self._of_replicas[Cause.REMOVED_FILES].get(key):
            failure.is_saved = True

    def copy_began(self, key: TopicIdPartition, end_offset: int) -> None:
        for cause in _COPIED:
            self._of_replicas[cause].pop(key, None)
        self.replica_failed(Cause.NEW_COPY, key, "it is copied again", end_offset)

    def tick(self, passed_ms: int) -> None:
        self._now_ms += passed_ms
        writes = self._of_replicas[Cause.SEGMENT_WRITE]
        for key in [key for key, each in writes.items() if self._now_ms - each.last_ms >= WRITE_FORGOTTEN_MS]:
            del writes[key]

    # --- what has failed -------------------------------------------------------------------------------------------

    def reason(self, *causes: Cause) -> str:
        """The reason of the first of these failures that the node has, or ""."""
        return next((self._of_node[cause].reason for cause in causes if cause in self._of_node), "")

    def replicas(self, cause: Cause) -> Mapping[TopicIdPartition, Failure]:
        return self._of_replicas[cause]

    @property
    def final_reason(self) -> str:
        """Why the node acknowledges nothing until it is restarted, or ""."""
        return self.reason(*_FINAL)

    @property
    def failed_writes(self) -> list[TopicIdPartition]:
        """The replicas whose writes keep failing, unless a failure of the whole node explains that."""
        writes = {} if self._has_failed_disk else self._of_replicas[Cause.SEGMENT_WRITE]
        return [key for key, each in writes.items() if self._now_ms - each.first_ms >= WRITE_RETRY_MS]

    @property
    def unsaved(self) -> list[TopicIdPartition]:
        return [key for key, each in self._of_replicas[Cause.REMOVED_FILES].items() if not each.is_saved]

    # --- what follows ----------------------------------------------------------------------------------------------

    @property
    def refusal(self) -> str:
        """Why no partition may even try to append, or "". No commit would end, so the request would wait forever."""
        return self.reason(*_FINAL, Cause.FULL_JOURNAL, Cause.HANGING_DISK)

    def report(self, disk: DiskReport, is_replicated: Callable[[TopicIdPartition], bool]) -> DiskReport:
        """Add to `disk` what the controller must know. It can do nothing for a partition with one replica."""
        writes = frozenset(filter(is_replicated, self.failed_writes))
        logs = (key for cause in (Cause.NEW_COPY, *_COPIED) for key in self._of_replicas[cause])
        replicas = writes.union(filter(is_replicated, logs))
        if self._has_failed_disk or len(writes) >= FAILED_WRITES_OF_A_DISK or len(replicas) > REPORTED_REPLICAS_MAX:
            # A refusing disk may join an in-sync set that needs it, but not with an unfinished copy.
            copies = frozenset(islice(self._of_replicas[Cause.NEW_COPY], REPORTED_REPLICAS_MAX))
            disk = replace(disk, failed_replicas=copies)
            # For a failed log alone, the node waits until it can write: the restart would not help before.
            return replace(disk, refuses_writes=True, asks_to_stop=bool(self.final_reason and self.wish_to_stop))
        # An only replica could start empty, so its operator must be able to put the files back first.
        may_ask = all(is_replicated(key) for cause in FINAL_FOR_A_LOG for key in self._of_replicas[cause])
        return replace(disk, failed_replicas=replicas, asks_to_stop=may_ask and bool(self.wish_to_stop))

    @property
    def wish_to_stop(self) -> str:
        """Why the node asks to stop, so that its service manager restarts it. Empty if it does not."""
        waits = ((self._of_node.get(cause), wait_ms) for cause, wait_ms in _STOP_AFTER_MS.items())
        due = (each.reason for each, wait_ms in waits if each and self._now_ms - each.first_ms >= wait_ms)
        return "" if self.unsaved else next(due, "")

    @property
    def due_for_a_copy(self) -> list[TopicIdPartition]:
        if self._has_failed_disk or self.unsaved:
            return []
        failures = {key: each for cause in _COPIED for key, each in self._of_replicas[cause].items()}
        return [key for key, each in failures.items() if self._now_ms - each.first_ms >= NEW_COPY_MS]

    def reason_to_stop(self, *, is_registered: bool, is_left_behind: bool, is_confirmed: bool) -> str:
        """Why the node stops now, or "".

        `is_registered`: it is a broker that has joined its cluster. Any other node has no clients to serve.
        `is_left_behind`: the controllers continue without its metadata log, and the cluster has other brokers.
        `is_confirmed`: the controller has answered its wish: other brokers have taken over."""
        if not is_registered or (is_left_behind and Cause.METADATA_LOG in self._of_node):
            return self.final_reason
        return self.wish_to_stop if is_confirmed else ""

    @property
    def _has_failed_disk(self) -> bool:
        return bool(self.reason(*_FINAL, Cause.FULL_JOURNAL, Cause.REFUSING_DISK))
