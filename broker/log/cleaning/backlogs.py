"""Decides which logs grow faster than they are compacted.

A log's backlog is the size of its uncompacted, sealed segments. When the log is due, its backlog is noted, until these
segments are compacted. The log is behind if that takes too long and its backlog has grown meanwhile. So neither a large
log nor one that is always due is behind for that reason alone.

The backlog shrinks only at the end of a compaction. In between, it has to double to count as grown.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from millstream.broker.log.cleaning.compaction_trigger import Cleanable
from millstream.broker.log.replica.partition_log import PartitionLog


@dataclass(slots=True)
class _Backlog:
    since_ms: int
    end_offset: int
    size_bytes: int
    is_behind: bool = False


class Backlogs:
    """Times are those of a monotonic clock. `wait_ms_max` is how long due segments may wait."""

    def __init__(self) -> None:
        self._backlogs: dict[PartitionLog, _Backlog] = {}

    @property
    def behind(self) -> list[PartitionLog]:
        return [log for log, backlog in self._backlogs.items() if backlog.is_behind and log.is_open]

    def observe_all(self, works: Iterable[Cleanable], now_ms: int, wait_ms_max: int) -> None:
        """`works` describe all logs that can be compacted."""
        known, self._backlogs = self._backlogs, {}
        for work in works:
            if work.is_due:
                backlog = known.get(work.log) or _Backlog(now_ms, work.end_offset, work.dirty_bytes)
                has_waited = now_ms - backlog.since_ms > wait_ms_max
                backlog.is_behind |= has_waited and work.dirty_bytes > 2 * backlog.size_bytes
                self._backlogs[work.log] = backlog

    def observe_compacted(self, work: Cleanable, now_ms: int, wait_ms_max: int) -> None:
        """`work` describes a log directly after a compaction."""
        backlog = self._backlogs.pop(work.log, None)
        if backlog is None or not work.is_due:
            return
        is_behind = now_ms - backlog.since_ms > wait_ms_max or backlog.is_behind
        if work.first_dirty_offset >= backlog.end_offset:
            self._backlogs[work.log] = _Backlog(now_ms, work.end_offset, work.dirty_bytes)
        kept = self._backlogs.setdefault(work.log, backlog)
        kept.is_behind = is_behind and work.dirty_bytes > backlog.size_bytes

    def forget_waits(self) -> None:
        """Compaction is paused on purpose. Logs that are behind stay so."""
        self._backlogs = {log: backlog for log, backlog in self._backlogs.items() if backlog.is_behind}
