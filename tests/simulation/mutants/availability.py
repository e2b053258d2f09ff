"""Mutants: single bugs in the production code that the invariants of availability must detect."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from millstream.broker.cluster import NodeStatus
from millstream.broker.cluster.disk_watch import DiskWatch
from millstream.broker.controller import remedies
from millstream.broker.metadata_log import RaftQuorum
from millstream.broker.network.peer_watch import PeerWatch
from millstream.broker.replication import leases, silent_followers
from simulation.invariants.availability import (
    Availability,
    a_leader_that_is_cut_off_stops_within_a_session,
    a_leader_whose_followers_fetch_needs_no_controller,
    a_replaced_leader_stops_within_a_session,
    two_healthy_nodes_make_their_partitions_writable,
)


@dataclass(frozen=True, slots=True)
class Mutant:
    """It violates `rule` with `fault`, which is an episode or the sickness of one node."""

    mutate: Callable[[pytest.MonkeyPatch], None]
    fault: str
    rule: Callable[[Availability], str | None] = two_healthy_nodes_make_their_partitions_writable


def disks_are_not_watched(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(DiskWatch, "tick", lambda *arguments, **options: None)


def silent_followers_stay_in_sync(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(remedies, "decide_cut_off_followers", lambda *arguments: [])


def connections_have_no_deadline(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(PeerWatch, "_check", lambda *arguments: None)


def leaders_resign_without_a_controller(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(leases, "has_lease", lambda *arguments: False)


def leaders_need_no_lease(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(NodeStatus, "_has_expired", False)


def controllers_renew_their_own_session(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftQuorum, "confirmed_s", lambda quorum: math.inf)
    patch.setattr(silent_followers, "SILENCE_MS", math.inf)  # it would hide the bug


MUTANTS = (
    Mutant(disks_are_not_watched, "hung_syncs"),
    Mutant(silent_followers_stay_in_sync, "blocked_data_port"),
    Mutant(connections_have_no_deadline, "forgotten_connections"),
    Mutant(leaders_resign_without_a_controller, "controller_away", a_leader_whose_followers_fetch_needs_no_controller),
    Mutant(leaders_need_no_lease, "blocked_controller_port", a_replaced_leader_stops_within_a_session),
    Mutant(controllers_renew_their_own_session, "all_links_cut", a_leader_that_is_cut_off_stops_within_a_session),
)
