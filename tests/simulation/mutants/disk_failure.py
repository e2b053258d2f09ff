"""Mutants: single bugs in the production code that the sweep of disk failures must detect."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import pytest

from millstream.broker.cluster import StorageFailures
from millstream.broker.controller import remedies
from millstream.broker.node import node
from simulation.invariants.disk_failures import (
    Aftermath,
    a_partition_that_takes_no_writes_is_in_health,
    a_partition_with_enough_healthy_replicas_takes_writes_within_ten_seconds,
    the_cluster_never_stops_itself,
)


@dataclass(frozen=True, slots=True)
class Mutant:
    """It violates `rule` in the first case of `activity` whose name matches the pattern `case`."""

    mutate: Callable[[pytest.MonkeyPatch], None]
    activity: str
    case: str
    rule: Callable[[Aftermath], str | None] = a_partition_with_enough_healthy_replicas_takes_writes_within_ten_seconds


def full_node_leaves_one_in_sync_set_at_a_time(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(remedies.Remedies, "_for_followers", lambda *arguments: remedies._Remedy())


def failed_log_notifies_nobody(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(node, "log_failed", lambda *arguments: None)


def node_stops_without_a_confirmation(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(StorageFailures, "reason_to_stop", lambda failures, **standing: failures.wish_to_stop)


MUTANTS = (
    Mutant(full_node_leaves_one_in_sync_set_at_a_time, "append", "write PARTITION.* follower ENOSPC always"),
    Mutant(failed_log_notifies_nobody, "compaction", "rename .*log.cleaned.* leader EIO once"),
    Mutant(
        failed_log_notifies_nobody,
        "creation",
        "sync_directory PARTITION.* all EIO once",
        a_partition_that_takes_no_writes_is_in_health,
    ),
    Mutant(node_stops_without_a_confirmation, "clean_up", " all ", the_cluster_never_stops_itself),
)
