"""How many records a member of a share group may hold at once, in the partitions that this broker leads.

A worker takes its jobs one after the other, but their locks begin together. If it gets too many, the last ones expire
before it starts them. Some clients can neither ask for fewer nor renew a lock, so the broker limits them:

| the member | its limit |
|---|---|
| is in a group with `share.member.max.record.locks` | that number, at most |
| lets locks expire | a quarter of their number, at least 1 |
| then finishes all that it may hold in a quarter of the lock duration | twice as high |

Nothing of this is stored. It ends with the member's session.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass

from millstream.broker.config.group_configs import GroupConfig

logger = logging.getLogger(__name__)

# A slow member keeps this part of its records, and a fast one needs less than this part of the lock duration.
FRACTION = 4


@dataclass(slots=True)
class _Lowered:
    """`filled_at_ms` is when the member got as many records as it may hold. None if it got fewer."""

    records: int
    filled_at_ms: int | None = None


class MemberLimits:
    def __init__(self) -> None:
        # By group and member.
        self._lowered: dict[tuple[str, str], _Lowered] = {}

    def of(self, group_id: str, member_id: str, config: GroupConfig) -> int | None:
        """None if the member may hold as many as it asks for."""
        lowered, of_group = self._lowered.get((group_id, member_id)), config.share_member_max_record_locks
        if lowered is None:
            return of_group or None
        return min(lowered.records, of_group or lowered.records)

    def expired(self, group_id: str, member_id: str, count: int) -> None:
        """So many locks of the member have expired together."""
        records = max(1, count // FRACTION)
        if (before := self._lowered.get((group_id, member_id))) is not None:
            records = min(records, before.records)
        else:
            logger.warning(
                "share group %s: member %s did not answer %d records before their locks expired, so it now gets fewer "
                "(share.member.max.record.locks, share.record.lock.duration.ms)",
                group_id,
                member_id,
                count,
            )
        self._lowered[group_id, member_id] = _Lowered(records)

    def filled(self, group_id: str, member_id: str, now_ms: int) -> None:
        """The member has received as many records as it may hold."""
        if (lowered := self._lowered.get((group_id, member_id))) is not None:
            lowered.filled_at_ms = now_ms

    def emptied(self, group_id: str, member_id: str, config: GroupConfig, now_ms: int) -> None:
        """The member holds no records, and asks for more."""
        lowered = self._lowered.get((group_id, member_id))
        if lowered is None or lowered.filled_at_ms is None:
            return
        if now_ms - lowered.filled_at_ms < config.share_record_lock_duration_ms / FRACTION:
            lowered.records *= 2
        lowered.filled_at_ms = None
        if lowered.records >= config.share_partition_max_record_locks:
            self.forget(group_id, member_id)

    def forget(self, group_id: str, member_id: str) -> None:
        self._lowered.pop((group_id, member_id), None)
