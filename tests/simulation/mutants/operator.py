"""Mutants for the rules that protect data from operators. The operator simulation must detect each of them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest

from millstream.broker.metadata import PartitionImage, ReplicaState, TopicImage
from millstream.broker.metadata_log import WrongDirectory
from millstream.broker.node import node, storage
from millstream.broker.partition import replica_files, truncation
from millstream.broker.partition.replica_files import ReplicaFiles
from millstream.wal import Journal
from simulation.scenarios.operator import LostDirectoriesScenario, OperatorScenario


@dataclass(frozen=True, slots=True)
class OperatorMutant:
    """The bug has an effect in the `scenario` of a seed, and `violated` is part of the error message. It is found soon
    after `first_seed`."""

    mutate: Callable[[pytest.MonkeyPatch], None]
    scenario: Callable[[int], OperatorScenario]
    violated: str
    first_seed: int = 0


def _followers_truncate_committed_records(patch: pytest.MonkeyPatch) -> None:
    """They are the second protection: if a replica leads that lacks records, the others keep theirs."""
    patch.setattr(truncation, "require_accepted", lambda partition, offset, leader_high_watermark: None)


def logs_that_lost_their_end_count_as_complete(patch: pytest.MonkeyPatch) -> None:
    _followers_truncate_committed_records(patch)
    patch.setattr(storage, "may_lack_records", lambda *_, **__: False)
    patch.setattr(replica_files, "incomplete_partitions", lambda logs, high_watermarks: [])


def missing_directories_count_as_complete(patch: pytest.MonkeyPatch) -> None:
    def state(files: ReplicaFiles, topic: TopicImage, assigned: PartitionImage) -> ReplicaState:
        return ReplicaState.WHOLE

    _followers_truncate_committed_records(patch)
    patch.setattr(ReplicaFiles, "_state", state)
    patch.setattr(ReplicaFiles, "must_wait", lambda files, topic, assigned: False)


def refused_starts_begin_a_metadata_log(patch: pytest.MonkeyPatch) -> None:
    real = node.check_start

    async def check_start(config: Any, platform: Any, *others: Any) -> Any:
        try:
            return await real(config, platform, *others)
        except WrongDirectory:
            Journal.open(platform.filesystem, f"{config.data_directory}/metadata").close()
            raise

    patch.setattr(node, "check_start", check_start)


MUTANTS = (
    OperatorMutant(
        logs_that_lost_their_end_count_as_complete,
        partial(
            OperatorScenario,
            deeds=("cut_segments",),
            settings={"flush": "os", "log.flush.offset.checkpoint.interval.ms": "600000"},
        ),
        "never decreases",
    ),
    OperatorMutant(
        missing_directories_count_as_complete,
        LostDirectoriesScenario,
        "every acknowledged record is on every in sync replica",
    ),
    OperatorMutant(
        refused_starts_begin_a_metadata_log,
        partial(OperatorScenario, deeds=("move_metadata_away",)),
        "a refused start changes no file",
        first_seed=5,
    ),
)
