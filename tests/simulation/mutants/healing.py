"""Mutants: ways in which a failover or a repair makes things worse."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

import pytest

from millstream.broker.controller import lost_replicas
from millstream.broker.fetching import collector, tail
from millstream.broker.log.producers.producer_state import ProducerStates
from millstream.broker.metadata import ReplicaState
from millstream.broker.node.leftover_watch import LeftoverWatch
from millstream.broker.node.new_copies import NewCopies
from millstream.broker.partition import truncation
from millstream.broker.partition.replica_files import ReplicaFiles
from millstream.protocol.errors import ErrorCode, KafkaError
from simulation.invariants import healing as invariants
from simulation.scenarios.repair import RepairScenario
from simulation.scenarios.varied import WEAKEST, FailoverScenario, VariedScenario


@dataclass(frozen=True, slots=True)
class Mutant:
    """It violates `invariant` in one of the first `seeds`."""

    mutate: Callable[[pytest.MonkeyPatch], None]
    invariant: Callable[..., str | None]
    scenario: type[VariedScenario]
    seeds: range
    settings: dict[str, str] = field(default_factory=dict)


def uncommitted_records_replace_the_leader(patch: pytest.MonkeyPatch) -> None:
    require_accepted, reports, may_lead_now = (
        truncation.require_accepted,
        ReplicaFiles.reports,
        lost_replicas._may_lead_now,
    )

    def suspect_a_loss(partition, offset, leader_high_watermark):
        role = partition.following
        is_possible_loss = partition.may_lose_records and leader_high_watermark <= offset < partition.log.log_end_offset
        if is_possible_loss and role and role.refused_truncations < truncation.KNOWN_LOSS_RETRIES:
            role.refused_truncations += 1
            partition.leader_lacks_records()
            raise truncation.LeaderLacksRecords(ErrorCode.UNKNOWN_LEADER_EPOCH)
        require_accepted(partition, offset, leader_high_watermark)

    def report_outside_the_isr(files, image):
        ahead = {key: files._report(key, ReplicaState.AHEAD_OF_LEADER, epoch) for key, epoch in files._ahead.items()}
        return ahead | reports(files, image)

    def believe_the_replica(partition, node_id, report, *others):
        if report.state is ReplicaState.AHEAD_OF_LEADER:
            return report.leader_epoch == partition.leader_epoch and partition.leader not in (-1, node_id)
        return may_lead_now(partition, node_id, report, *others)

    patch.setattr(truncation, "require_accepted", suspect_a_loss)
    patch.setattr(ReplicaFiles, "reports", report_outside_the_isr)
    patch.setattr(lost_replicas, "_may_lead_now", believe_the_replica)


def an_election_during_a_verification_is_fatal(patch: pytest.MonkeyPatch) -> None:
    check_verified = ProducerStates._check_verified

    def blame_the_producer(states, header):
        try:
            return check_verified(states, header)
        except KafkaError:
            raise KafkaError(ErrorCode.INVALID_TXN_STATE) from None

    patch.setattr(ProducerStates, "_check_verified", blame_the_producer)


def every_follower_answers_consumers(patch: pytest.MonkeyPatch) -> None:
    def check_only_the_role(partition, version, request):
        check = partition.check_replica if version >= collector.FOLLOWER_READS_MIN_VERSION else partition.check_leader
        if error := check(request.current_leader_epoch):
            raise KafkaError(error)

    for module in (collector, tail):
        patch.setattr(module, "require_readable", check_only_the_role)


def a_copy_without_room_deletes_the_former_directory(patch: pytest.MonkeyPatch) -> None:
    is_copied = LeftoverWatch._is_copied

    async def is_dispensable(watch, key, path):
        return watch._logs.space.needed_for_repair(2 * watch._sizes.get(path, 0)) or await is_copied(watch, key, path)

    patch.setattr(NewCopies, "_obstacle", lambda *arguments: "")
    patch.setattr(LeftoverWatch, "_is_copied", is_dispensable)


def leftovers_are_not_reported(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LeftoverWatch, "findings", lambda watch: iter(()))


MUTANTS = (
    Mutant(
        every_follower_answers_consumers, invariants.a_correct_client_skips_no_record, RepairScenario, range(7, 100)
    ),
    Mutant(
        a_copy_without_room_deletes_the_former_directory,
        invariants.a_repair_never_deletes_the_last_intact_copy,
        RepairScenario,
        range(9, 100),
    ),
    Mutant(
        leftovers_are_not_reported,
        invariants.health_names_all_space_that_a_repair_has_left,
        RepairScenario,
        range(9, 100),
    ),
    Mutant(
        uncommitted_records_replace_the_leader,
        invariants.kills_alone_lose_no_acknowledged_record,
        FailoverScenario,
        range(10, 200, 2),
        WEAKEST,
    ),
    Mutant(
        an_election_during_a_verification_is_fatal,
        invariants.a_correct_client_gets_no_fatal_error,
        FailoverScenario,
        range(211, 600, 2),
    ),
)
