"""Locks that have expired lately, in the partitions that this broker leads. Their jobs may have run twice.

The entries are only in memory, and stay when the members leave. An entry is dropped after `SHOWN_MS` without another
expiry, or when somebody changes share.member.max.record.locks or share.record.lock.duration.ms.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.platform.clock import Clock
from millstream.broker.share_coordinator.records import SharePartitionId

# How long expired locks are reported after the latest expiry. The lock duration is added to this, because a lock that
# is acquired afterwards cannot expire sooner.
SHOWN_MS = 600_000


class Expired(NamedTuple):
    """The expired locks of one share partition.

    `partition` is a name like `orders-0`. `last_ms` is the Unix time of the latest expiry. `settings` are the group's
    share.member.max.record.locks and share.record.lock.duration.ms at that time."""

    partition: str
    records: int
    last_ms: int
    shown_until_ms: int
    settings: tuple[int, int]


class ExpiredLocks:
    def __init__(self, config_of: Callable[[str], GroupConfig], clock: Clock) -> None:
        self._config_of = config_of
        self._clock = clock
        # The entries are ordered by the time of their latest expiry.
        self._by_id: dict[SharePartitionId, Expired] = {}

    def add(self, identity: SharePartitionId, partition: str, records: int) -> None:
        before = self._by_id.pop(identity, None)
        if before is not None and self._is_shown(identity, before):
            records += before.records
        # Drop the oldest entry if it is outdated, so that the dict does not grow when `recent` is never called.
        oldest = next(iter(self._by_id.items()), None)
        if oldest is not None and not self._is_shown(*oldest):
            del self._by_id[oldest[0]]
        config = self._config_of(identity.group_id)
        until_ms = self._clock.monotonic_ms() + config.share_record_lock_duration_ms + SHOWN_MS
        self._by_id[identity] = Expired(partition, records, self._clock.now_ms(), until_ms, _settings(config))

    def recent(self) -> dict[SharePartitionId, Expired]:
        self._by_id = {identity: each for identity, each in self._by_id.items() if self._is_shown(identity, each)}
        return dict(self._by_id)

    def _is_shown(self, identity: SharePartitionId, expired: Expired) -> bool:
        is_unchanged = expired.settings == _settings(self._config_of(identity.group_id))
        return is_unchanged and self._clock.monotonic_ms() < expired.shown_until_ms


def _settings(config: GroupConfig) -> tuple[int, int]:
    return config.share_member_max_record_locks, config.share_record_lock_duration_ms
