"""How many records a member of a share group may hold at once, in the partitions that this broker leads.

A worker takes its jobs one after the other, but their locks begin together. If it gets too many, the last ones expire
before it starts them. Some clients can neither ask for fewer nor renew a lock, so the broker limits them:

| the member | its limit |
|---|---|
| is in a group with `share.member.max.record.locks` | that number, at most |
| is in another group, and is one of those clients | FIRST_RECORDS at first |
| lets locks expire | a quarter of their number, at least 1 |
| then finishes all that it may hold | what it would finish in half of the lock duration, at most twice as high |

Nothing of this is stored. It ends with the member's session.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.network.client_quirks import ClientSoftware

logger = logging.getLogger(__name__)

# When locks of a member expire, its new limit is their number divided by this.
FRACTION = 4
# The initial limit of a member that uses librdkafka.
FIRST_RECORDS = 10
# The shortened wait of a fetch, for each share session of the broker. Idle members then send 200 requests/s at most.
WAIT_MS_PER_SESSION = 5
WAIT_MS_MIN = 25


def fetch_wait_ms(asked_ms: int, config: GroupConfig, software: ClientSoftware, *, brokers: int, sessions: int) -> int:
    """How long a fetch may wait for records.

    librdkafka asks one broker after the other. With a limit, it reads all partitions, and would wait at each broker
    without records between two small deliveries."""
    if brokers > 1 and config.share_member_max_record_locks and software.share_fetches_brokers_in_turn:
        return min(asked_ms, max(WAIT_MS_MIN, WAIT_MS_PER_SESSION * sessions))
    return asked_ms


@dataclass(slots=True)
class _Lowered:
    """The lowered limit of one member: it may hold `records` records.

    `filled` is the time at which a fetch gave the member all that it may hold, and the number of records that it then
    held. None if it got fewer."""

    records: int
    has_expired: bool = False
    filled: tuple[int, int] | None = None


class MemberLimits:
    def __init__(self) -> None:
        # The lowered limits, by group id and member id.
        self._lowered: dict[tuple[str, str], _Lowered] = {}

    def of(self, group_id: str, member_id: str, config: GroupConfig) -> int | None:
        """How many records the member may hold. None if it may hold as many as it asks for."""
        lowered, of_group = self._lowered.get((group_id, member_id)), config.share_member_max_record_locks
        if lowered is None:
            return of_group or None
        return min(lowered.records, of_group or lowered.records)

    def joined(self, group_id: str, member_id: str, config: GroupConfig, software: ClientSoftware) -> None:
        """Called when a member that cannot renew locks begins a session. Only librdkafka clients get a low limit."""
        # They use v1 of ShareFetch, which can neither limit a delivery nor renew a lock.
        if software.cannot_limit_share_fetches and not config.share_member_max_record_locks:
            self._lowered.setdefault((group_id, member_id), _Lowered(FIRST_RECORDS))

    def expired(self, group_id: str, member_id: str, count: int) -> None:
        """Lower the limit of a member, because `count` of its locks have expired together."""
        records = max(1, count // FRACTION)
        if (before := self._lowered.get((group_id, member_id))) is not None:
            records = min(records, before.records)
        if before is None or not before.has_expired:
            logger.warning(
                "share group %s: member %s did not answer %d records before their locks expired, so it now gets fewer "
                "(share.member.max.record.locks, share.record.lock.duration.ms)",
                group_id,
                member_id,
                count,
            )
        self._lowered[group_id, member_id] = _Lowered(records, has_expired=True)

    def filled(self, group_id: str, member_id: str, count: int, now_ms: int) -> None:
        """Remember when a fetch gave the member all the records that it asked for or may hold.

        It now holds `count` records. `emptied` uses both values to measure how fast the member works."""
        if (lowered := self._lowered.get((group_id, member_id))) is not None:
            lowered.filled = now_ms, count

    def emptied(self, group_id: str, member_id: str, config: GroupConfig, now_ms: int) -> None:
        """Called when a member that holds no records fetches. Adapts its limit to how fast it finished them."""
        lowered = self._lowered.get((group_id, member_id))
        if lowered is None or lowered.filled is None:
            return
        (filled_at_ms, count), lowered.filled = lowered.filled, None
        in_time = count * config.share_record_lock_duration_ms // (2 * max(1, now_ms - filled_at_ms))
        # The new limit is `in_time`, the number of records that the member would finish in half a lock duration. It at
        # most doubles. It does not sink below FIRST_RECORDS here, because a slow member may need as long for one record
        # as for many.
        lowered.records = min(max(in_time, min(lowered.records, FIRST_RECORDS)), 2 * lowered.records)
        if lowered.records >= config.share_partition_max_record_locks:
            self.forget(group_id, member_id)

    def forget(self, group_id: str, member_id: str) -> None:
        self._lowered.pop((group_id, member_id), None)
