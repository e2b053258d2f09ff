"""The options with which `millstream topics describe` shows only partitions that need attention."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Annotated

import typer

from millstream.broker.client.configs import is_set
from millstream.protocol.messages.configs import DescribeConfigsResourceResult
from millstream.protocol.messages.metadata import MetadataResponsePartition


@dataclass(frozen=True, slots=True)
class PartitionFilter:
    """As with kafka-topics, a partition is shown if it meets one of the chosen conditions."""

    under_replicated: Annotated[
        bool, typer.Option("--under-replicated-partitions", help="Only partitions with a replica outside the ISR.")
    ] = False
    unavailable: Annotated[bool, typer.Option("--unavailable-partitions", help="Only partitions without a leader.")] = (
        False
    )
    under_min_isr: Annotated[
        bool, typer.Option("--under-min-isr-partitions", help="Only partitions with an ISR below min.insync.replicas.")
    ] = False
    at_min_isr: Annotated[
        bool, typer.Option("--at-min-isr-partitions", help="Only partitions with an ISR of min.insync.replicas.")
    ] = False

    @property
    def is_chosen(self) -> bool:
        return self != PartitionFilter()

    def shows(
        self,
        partition: MetadataResponsePartition,
        *,
        setting: DescribeConfigsResourceResult | None,
        adding: Collection[int],
    ) -> bool:
        """`setting` is the topic's min.insync.replicas. `adding` are the replicas that a reassignment adds. They need
        not be in the ISR yet."""
        in_sync, has_leader = len(partition.isr_nodes), partition.leader_id >= 0
        replicas = len(partition.replica_nodes) - len(adding)
        min_isr = int(setting.value) if setting and setting.value else 1
        if setting and not is_set(setting):  # the topic reports the default of its partition with the most replicas
            from millstream.broker.config.topic_configs import default_min_isr  # imported late: loads all settings

            min_isr = min(min_isr, default_min_isr(replicas))
        return (
            not self.is_chosen
            or (self.under_replicated and in_sync < replicas)
            or (self.unavailable and not has_leader)
            or (self.under_min_isr and (in_sync < min_isr or not has_leader))
            or (self.at_min_isr and in_sync == min_isr)
        )
