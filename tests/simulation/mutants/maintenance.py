"""Mutants: single bugs in the production code with which ordinary maintenance loses or repeats records."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

import pytest

from millstream.broker.cluster import BrokerLifecycle
from millstream.broker.controller.broker_health import BrokerHealth
from millstream.broker.controller.handovers import Handovers
from millstream.broker.metadata_log.witnesses import Witnesses
from millstream.broker.node.failover import Failover
from millstream.broker.partition import Drain, Partition
from millstream.broker.partition.leader import LeaderRole
from simulation.scenarios.maintenance import NO_DUPLICATE, NO_LOSS


@dataclass(frozen=True, slots=True)
class Mutant:
    """It `breaks` an invariant during `task`, behind these `proxies`. It is found soon after `first_seed`."""

    mutate: Callable[[pytest.MonkeyPatch], None]
    task: str
    proxies: str = "none"
    settings: dict[str, str] = field(default_factory=dict)
    first_seed: int = 0
    breaks: Callable[..., str | None] = NO_LOSS


def stops_do_not_wait_for_followers(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LeaderRole, "has_handed_over", True)
    drains_wait_for_no_request(patch)


def stops_below_the_minimum_do_not_wait(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(LeaderRole, "has_handed_over", property(lambda role: role.under_min_isr or not role._lacking()))


def stops_wait_only_for_earlier_records(patch: pytest.MonkeyPatch) -> None:
    hand_over, shut_down = Failover.hand_over, BrokerLifecycle.shut_down
    tables = {}

    async def remember_partitions(failover: Failover) -> None:
        tables[failover._lifecycle] = failover._partitions
        await hand_over(failover)

    async def acknowledge_alone(lifecycle: BrokerLifecycle) -> None:
        tables[lifecycle].set_provisional(False)
        tables[lifecycle].set_provisional = lambda is_provisional: None
        await shut_down(lifecycle)

    patch.setattr(Failover, "hand_over", remember_partitions)
    patch.setattr(BrokerLifecycle, "shut_down", acknowledge_alone)
    leaders_hold_no_batches(patch)


def elections_need_no_handover(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(BrokerHealth, "may_move_leadership", lambda *arguments: True)


def one_refusal_is_a_death(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Witnesses, "heard_from", lambda *arguments: None)


def proxies_are_not_noticed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Witnesses, "is_behind_proxy", lambda witnesses, node_id: False)


def leaders_hold_no_batches(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Partition, "holds", lambda partition, required_acks: False)


def drains_wait_for_no_request(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Drain, "_wait_for", lambda *arguments: None)


def controller_names_no_partitions(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Handovers, "to_drain", lambda handovers, node_id: set())
    patch.setattr(
        BrokerHealth, "may_move_leadership", lambda health, node_id, *_: health._entry(node_id).has_handed_over
    )


MUTANTS = (
    Mutant(stops_do_not_wait_for_followers, "stop_one"),
    Mutant(stops_below_the_minimum_do_not_wait, "stop_one_after_another", settings={"min.insync.replicas": "3"}),
    Mutant(stops_wait_only_for_earlier_records, "stop_with_a_late_record"),
    Mutant(elections_need_no_handover, "elect_preferred"),
    Mutant(one_refusal_is_a_death, "restart_proxy", "transparent", first_seed=4),
    Mutant(proxies_are_not_noticed, "restart_proxy", "sidecars"),
    Mutant(leaders_hold_no_batches, "stop_one", breaks=NO_DUPLICATE),
    Mutant(drains_wait_for_no_request, "elect_preferred", breaks=NO_DUPLICATE),
    Mutant(controller_names_no_partitions, "reassign", first_seed=10, breaks=NO_DUPLICATE),
)
