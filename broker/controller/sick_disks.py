"""Demotes a broker whose disk hangs or is far slower than the others, and reinstates it when the disk has recovered.

In the metadata, a demoted broker is in controlled shutdown. So it hands over what others can lead, leaves the in-sync
sets and joins none. It keeps the partitions of which it has the last complete replica.

| the broker | changes if |
|---|---|
| is active | its disk is sick, and most other brokers prove that theirs are SLOWER_FACTOR times as fast |
| is demoted | its disk has been about as fast as the others for a while, which doubles with each relapse |

A slow replica is better than none. So unless its disk hangs, a broker is active while a partition needs it for
`min.insync.replicas`, or as its leader. It then only hands over its leadership.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection
from dataclasses import dataclass

from millstream.broker.cluster import SLOW_MS, DiskReport
from millstream.broker.config import BrokerConfig, topic_value
from millstream.broker.controller.broker_changes import BrokerChanges
from millstream.broker.controller.leadership import (
    decide_broker_back,
    decide_other_leaders,
    decide_shutdown,
    is_active,
    unclean_elections_allowed,
)
from millstream.broker.controller.lost_replicas import MIN_ISR
from millstream.broker.controller.relapses import Relapses
from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.metadata import BrokerChangeRecord, BrokerRegistration, MetadataImage

logger = logging.getLogger(__name__)

SLOWER_FACTOR = 5
# A slow disk has recovered if it takes at most this many times as long as the others.
RECOVERED_FACTOR = 2
# How long the disk of a demoted broker must have worked: the first time, and at most.
RECOVERY_S_FIRST = 2.0
RECOVERY_S_MAX = 300.0
# A report proves nothing after this many heartbeat intervals.
REPORT_INTERVALS_MAX = 3


@dataclass(slots=True)
class _Disk:
    """`report` is None for a broker of an earlier release."""

    report: DiskReport | None = None
    received_ms: int = 0
    works_since_ms: int | None = None
    # Both need a pass over all partitions, so they are kept with the metadata offset that they apply to.
    use: tuple[int, _Use] | None = None
    handed_over: tuple[int, frozenset[int]] | None = None


@dataclass(frozen=True, slots=True)
class _Use:
    """Whether a broker has partitions with other replicas, and whether one of them is unwritable without it."""

    is_replicated: bool
    is_needed: bool


class SickDisks:
    """What the active controller knows about the disks of brokers. A new one learns it from the next heartbeats."""

    def __init__(
        self,
        changes: BrokerChanges,
        relapses: Relapses,
        *,
        config: Callable[[], BrokerConfig],
        monotonic_ms: Callable[[], int],
    ) -> None:
        self._changes = changes
        self._relapses = relapses
        self._config = config
        self._monotonic_ms = monotonic_ms
        self._disks: dict[int, _Disk] = {}
        self._probes_until_ms = 0

    def clear(self) -> None:
        self._disks.clear()

    def forget(self, node_id: int) -> None:
        self._disks.pop(node_id, None)

    @property
    def wants_probes(self) -> bool:
        """Whether all brokers should probe their disks, because one of them is in doubt."""
        return self._monotonic_ms() < self._probes_until_ms

    def sick(self) -> set[int]:
        """The brokers whose disks hang or are slow."""
        return {node_id for node_id, disk in self._disks.items() if disk.report and disk.report.delay_ms}

    def reported(self, node_id: int, report: DiskReport | None, silent: Collection[int]) -> None:
        """Handle the heartbeat of an unfenced broker that is not stopping. `silent` brokers may have failed."""
        broker, disk = self._changes.image.brokers[node_id], self._disks.setdefault(node_id, _Disk())
        disk.report, disk.received_ms = report, self._monotonic_ms()
        if report is None or (broker.is_active and report.worst_ms < SLOW_MS):
            return
        self._probes_until_ms = disk.received_ms + self._config().broker_session_timeout_ms
        if broker.is_active:
            self._demote_if_sick(broker, report, silent)
        elif self._has_recovered(node_id, report):
            self._reinstate(broker, "its disk keeps up with the others")
        elif report.is_measured and not report.hangs and self._use_of(node_id).is_needed:
            self._reinstate(broker, "its disk answers, and some partitions have too few in-sync replicas without it")
        elif disk.handed_over != (state := (self._changes.image.metadata_offset, frozenset(silent))):
            # Other replicas may have caught up since the demotion.
            records = decide_shutdown(self._changes.image, node_id, silent=silent, avoided=self._relapses.waiting())
            if not records or self._changes.submit(records, f"could not move the partitions of broker {node_id}"):
                disk.handed_over = state

    def _demote_if_sick(self, broker: BrokerRegistration, report: DiskReport, silent: Collection[int]) -> None:
        node_id, others_ms = broker.node_id, self._others_ms(broker.node_id)
        if others_ms is None or report.delay_ms <= SLOWER_FACTOR * others_ms:
            return
        if any(disk.report is None for disk in self._disks.values()):
            return  # a node of an earlier release may become the controller, and would never reinstate the broker
        use = self._use_of(node_id)
        if not use.is_replicated:
            return
        if use.is_needed and not report.hangs:
            self._move_leadership(node_id, report, silent)
            return
        demotion = BrokerChangeRecord(node_id, broker.broker_epoch, in_controlled_shutdown=True)
        moves = decide_shutdown(self._changes.image, node_id, silent=silent, avoided=self._relapses.waiting())
        if self._changes.submit([demotion, *moves], f"could not demote broker {node_id}"):
            self._disks[node_id].works_since_ms = None
            logger.warning(
                "demoting broker %d: its disk %s, and those of most others take at most %d ms. It leaves %d in-sync "
                "sets, until its disk has worked for %g s",
                node_id,
                report.symptom,
                others_ms,
                len(moves),
                self._recovery_s(node_id),
            )

    def _move_leadership(self, node_id: int, report: DiskReport, silent: Collection[int]) -> None:
        image, disk, excluded = self._changes.image, self._disks[node_id], frozenset({*silent, *self.sick()})
        if disk.handed_over == (image.metadata_offset, excluded):
            return
        moves = decide_other_leaders(image, node_id, excluded)
        if not moves:
            disk.handed_over = image.metadata_offset, excluded
        elif self._changes.submit(moves, f"could not move the leadership of broker {node_id}"):
            self._relapses.add(node_id)
            logger.warning(
                "moving the leadership of %d partitions from broker %d: its disk %s. It stays in sync, because "
                "min.insync.replicas of some partitions needs it",
                len(moves),
                node_id,
                report.symptom,
            )

    def _others_ms(self, node_id: int) -> int | None:
        """The time within which the disks of most other active brokers answer. None if too few have measured it."""
        image = self._changes.image
        others = [each for each in image.brokers if each != node_id and is_active(image, each)]
        oldest_ms = self._monotonic_ms() - REPORT_INTERVALS_MAX * self._config().broker_heartbeat_interval_ms
        times_ms = sorted(
            disk.report.worst_ms
            for disk in map(self._disks.get, others)
            if disk is not None and disk.received_ms >= oldest_ms and disk.report and disk.report.is_measured
        )
        return times_ms[len(others) // 2] if len(times_ms) > len(others) // 2 else None

    def _has_recovered(self, node_id: int, report: DiskReport) -> bool:
        disk, limit_ms = self._disks[node_id], max(SLOW_MS, RECOVERED_FACTOR * (self._others_ms(node_id) or 0))
        # One slow sync does not begin the wait again, or a busy disk would never get through a long one.
        if report.hangs or report.delay_ms >= limit_ms:
            disk.works_since_ms = None
        if report.hangs or not report.is_measured or report.worst_ms >= limit_ms:
            return False
        if disk.works_since_ms is None:
            disk.works_since_ms = disk.received_ms
        return disk.received_ms - disk.works_since_ms >= 1000 * self._recovery_s(node_id)

    def _recovery_s(self, node_id: int) -> float:
        return growing_pause_s(self._relapses.count(node_id) + 1, RECOVERY_S_FIRST, RECOVERY_S_MAX)

    def _reinstate(self, broker: BrokerRegistration, reason: str) -> None:
        image, node_id = self._changes.image, broker.node_id
        back = decide_broker_back(image, node_id, may_be_unclean=unclean_elections_allowed(self._config(), image))
        active = BrokerChangeRecord(node_id, broker.broker_epoch, in_controlled_shutdown=False)
        if self._changes.submit([active, *back], f"could not reinstate broker {node_id}"):
            logger.warning("broker %d is no longer demoted: %s", node_id, reason)

    def _use_of(self, node_id: int) -> _Use:
        image, disk = self._changes.image, self._disks[node_id]
        if disk.use is None or disk.use[0] != image.metadata_offset:
            disk.use = image.metadata_offset, _find_use(image, node_id, self._config())
        return disk.use[1]


def _find_use(image: MetadataImage, node_id: int, config: BrokerConfig) -> _Use:
    is_replicated = False
    for topic in image.topics_by_id.values():
        minimum = topic_value(config, image.topic_configs(topic.name), MIN_ISR)
        assert isinstance(minimum, int), f"{MIN_ISR} is a number"
        for replicas, isr in {(each.replicas, each.isr) for each in topic.partitions}:
            if node_id not in replicas or len(replicas) == 1:
                continue
            is_replicated = True
            others = [each for each in isr if each != node_id and is_active(image, each)]
            if len(image.machines_of(others)) < min(minimum, len(image.machines_of(replicas))):
                return _Use(is_replicated=True, is_needed=True)
    return _Use(is_replicated, is_needed=False)
