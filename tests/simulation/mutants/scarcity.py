"""Mutants: single bugs in the production code that only a busy cluster shows."""

from __future__ import annotations

import pytest

from millstream.broker.network.peer_link import PeerLink
from millstream.broker.partition.isr import FollowerProgress
from simulation.invariants import scarcity as invariants

IMPATIENCE_MS = 2000


def only_complete_responses_are_progress(patch: pytest.MonkeyPatch) -> None:
    receive = PeerLink.data_received

    def data_received(link: PeerLink, data: bytes) -> None:
        unanswered = len(link._in_flight)
        receive(link, data)
        if len(link._in_flight) == unanswered:
            link.received_bytes -= len(data)

    patch.setattr(PeerLink, "data_received", data_received)


def the_first_slow_follower_stays_out(patch: pytest.MonkeyPatch) -> None:
    is_caught_up, slow = FollowerProgress.is_caught_up, []

    def was_always_caught_up(follower: FollowerProgress, end_offset: int, now_ms: int, lag_ms: int) -> bool:
        if not slow and not is_caught_up(follower, end_offset, now_ms, IMPATIENCE_MS):
            slow.append(follower)
        return not (slow and slow[0] is follower)

    patch.setattr(FollowerProgress, "is_caught_up", was_always_caught_up)


# Each invariant, and a mutant that violates it on narrow links.
MUTANTS = {
    invariants.no_leader_changes_in_a_busy_cluster: only_complete_responses_are_progress,
    invariants.a_busy_cluster_loses_no_acknowledged_record: only_complete_responses_are_progress,
    invariants.the_cluster_is_calm_soon_after_the_load: the_first_slow_follower_stays_out,
}
