"""The timers of a classic group: one for each member's session, and one for each phase of a rebalance."""

from __future__ import annotations

from millstream.broker.coordination import TimerKey
from millstream.broker.groups.classic.group import ClassicGroup, expect_heartbeat
from millstream.broker.groups.classic.heartbeat import session_expired
from millstream.broker.groups.classic.rebalance import join_phase_ended, prepare_rebalance, sync_phase_ended
from millstream.broker.groups.records import GroupDecision


def start_timers(group: ClassicGroup, decision: GroupDecision) -> None:
    """Start the session timers of a group that was just loaded, or converted from a consumer group."""
    for member in group.members.values():
        expect_heartbeat(group, member, decision)
    if group.members and group.leader_id is None:
        reason = "it was a consumer group, and its partitions have not been assigned since a member left"
        prepare_rebalance(group, decision, reason)


def timer_expired(group: ClassicGroup, key: TimerKey, decision: GroupDecision) -> None:
    if key[0] == "heartbeat":
        session_expired(group, key[2], decision)
    elif key[0] == "join":
        join_phase_ended(group, decision)
    elif key[0] == "sync":
        sync_phase_ended(group, decision)
