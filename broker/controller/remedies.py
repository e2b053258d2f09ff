"""What the controller does about brokers that are alive, but hold up their partitions. `broker_health.py` finds them.

| finding | remedy |
|---|---|
| no follower reaches a leader | another replica leads |
| one follower does not reach it | that follower leaves the ISR, if `min.insync.replicas` others remain |
| an in-sync follower has committed records that its leader lacks | that follower leads |
| a disk falls behind | its broker is demoted. If it is only slow, and a partition needs it, only leadership moves |
| replicas cannot be written | they leave their ISRs together, where `min.insync.replicas` others can write |
| a broker asks to stop for a restart | it is demoted if the cluster can do without it, and may then stop |
| a demoted broker has recovered, or is slow and needed | it is reinstated |
| a preferred leader is healthy | it leads again |

With the default session timeout, a leader that no follower reaches is replaced after about 4.5 s. That needs reports
from two brokers. A single follower that does not reach its leader leaves the ISR after about 6 s.

In the metadata, a demoted broker is in controlled shutdown. So it hands over what others can lead, leaves the ISRs and
joins none. It keeps the partitions of which it has the last complete replica.

Each remedy needs a pass over all partitions. One that found nothing to change is repeated only with other inputs.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.broker_changes import BrokerChanges
from millstream.broker.controller.broker_health import REPORTS_APART_MS, BrokerHealth, DiskVerdict, Occasion
from millstream.broker.controller.failed_replicas import FailedReplicas
from millstream.broker.controller.handovers import Handovers, replaced_leaders
from millstream.broker.controller.leadership import (
    decide_broker_back,
    decide_cut_off_followers,
    decide_other_leaders,
    decide_preferred_leaders,
    decide_shutdown,
    decide_unreachable_leader,
    is_active,
    is_needed,
    unclean_elections_allowed,
)
from millstream.broker.controller.lost_replicas import decide_ahead_of_leader
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import BrokerChangeRecord, MetadataRecord, ReplicaReports
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import KafkaError

logger = logging.getLogger(__name__)

# A leader that lacks committed records never confirms its handover if it has appended others, which nobody copies.
INCOMPLETE_LEADER_WAIT_MS_MAX = 1000


@dataclass(frozen=True, slots=True)
class _Remedy:
    records: Sequence[MetadataRecord] = ()
    message: str = ""
    level: int = logging.WARNING
    # A broker for which this counts as a failure, although it stays active.
    blamed: int | None = None
    # How long the replaced leaders may take for their handover.
    wait_ms_max: float = math.inf
    # Whether they are replaced without a drain, and after that time even without a handover. That is right only if they
    # hold up their partitions.
    is_urgent: bool = True


class Remedies:
    """Decides on remedies and commits them, one at a time for each subject."""

    def __init__(
        self, changes: BrokerChanges, health: BrokerHealth, handovers: Handovers, config: Callable[[], BrokerConfig]
    ) -> None:
        self._changes = changes
        self._health = health
        self._handovers = handovers
        self._config = config
        self._running: dict[str, asyncio.Task[None]] = {}
        # By subject: the inputs with which there was nothing to change.
        self._fruitless: dict[str, object] = {}

    def cancel(self) -> None:
        for task in self._running.values():
            task.cancel()
        self._fruitless.clear()

    def heartbeat_received(self, node_id: int, reports: ReplicaReports) -> None:
        health, image = self._health, self._changes.image
        if reports:
            self._consider(f"records on broker {node_id}", partial(self._for_records, node_id, reports), reports)
        links, disk = health.broken_links(), health.disk_of(node_id)
        for leader in sorted(links.get(node_id, ())):
            lasting = health.broken_links(REPORTS_APART_MS)
            self._consider(f"links to broker {leader}", partial(self._for_links, leader), links, lasting)
        if (verdict := health.disk_verdict(node_id, image)) is not DiskVerdict.KEEPS_UP:
            findings = verdict, disk.hangs, disk.is_measured, self.confirms_stop(node_id)
            self._consider(f"disk of broker {node_id}", partial(self._for_disk, node_id), *findings)
        if disk.refuses_writes or disk.failed_replicas:
            # Two subjects, so that its followers do not wait for the handover of its leaders.
            self._consider(f"followers on broker {node_id}", partial(self._for_followers, node_id), health.unwritable())
            self._consider(f"leaders on broker {node_id}", partial(self._for_leaders, node_id), health.unwritable())
        if disk.asks_to_stop and self._changes.keeps_majority_without(node_id):
            self._consider(f"stop of broker {node_id}", partial(self._for_stop, node_id), health.unwritable())

    def confirms_stop(self, node_id: int) -> bool:
        """Whether this broker asks to stop, and others have taken over all that they can."""
        if not self._health.disk_of(node_id).asks_to_stop:
            return False
        image = self._changes.image
        return not is_active(image, node_id) and self._may_stop(node_id) and not decide_shutdown(image, node_id)

    def failed_replicas(self) -> FailedReplicas:
        health, image = self._health, self._changes.image
        return FailedReplicas(image, self._config(), health.unwritable(), health.successors(Occasion.GONE, image))

    def balance(self) -> None:
        """Each leader is a subject, so that its producers wait for no other handover."""
        for leader in replaced_leaders(self._changes.image, decide_preferred_leaders(self._changes.image)):
            self._consider(f"balance of broker {leader}", partial(self._for_balance, leader))

    def _consider(self, subject: str, decide: Callable[[], _Remedy], *findings: object) -> None:
        image = self._changes.image
        inputs = (image.metadata_offset, [self._health.state(each) for each in image.brokers], findings)
        if subject in self._running or self._fruitless.get(subject) == inputs or not self._changes.has_majority:
            return
        if (remedy := decide()).records:
            replaced = replaced_leaders(image, remedy.records)
            leaders = {leader: set() if remedy.is_urgent else moving for leader, moving in replaced.items()}
            task = start_task(self._apply(subject, decide, leaders, remedy.wait_ms_max), TaskKind.ROUTINE, name=subject)
            self._running[subject] = task
            task.add_done_callback(lambda _: self._running.pop(subject))
        else:
            self._fruitless[subject] = inputs

    async def _apply(
        self, subject: str, decide: Callable[[], _Remedy], leaders: dict[int, set[TopicIdPartition]], wait_ms_max: float
    ) -> None:
        async with self._handovers.of(leaders, wait_ms_max) as may_replace:
            remedy = decide()
            replaced = replaced_leaders(self._changes.image, remedy.records)
            is_allowed = replaced.keys() <= leaders.keys() if remedy.is_urgent else all(map(may_replace, replaced))
            if not remedy.records or not is_allowed:
                return
            logger.log(remedy.level, "%s", remedy.message)
            if remedy.blamed is not None:
                self._health.relapsed(remedy.blamed)
            try:
                await self._changes.commit(remedy.records)
            except KafkaError as error:
                logger.info("the change for the %s was not committed: %s", subject, error.message)

    def _for_records(self, node_id: int, reports: ReplicaReports) -> _Remedy:
        moves = decide_ahead_of_leader(self._changes.image, node_id, reports)
        message = f"broker {node_id} takes over {len(moves)} partitions, whose leaders lack committed records"
        return _Remedy(moves, message, wait_ms_max=INCOMPLETE_LEADER_WAIT_MS_MAX)

    def _for_links(self, leader: int) -> _Remedy:
        health, image = self._health, self._changes.image
        links = health.broken_links()
        successors = health.successors(Occasion.UNREACHABLE, image, leader)
        if moves := decide_unreachable_leader(image, leader, links, successors):
            message = f"moving the leadership of {len(moves)} partitions: no follower can fetch from broker {leader}"
            return _Remedy(moves, message, blamed=leader, wait_ms_max=0)
        if not any(leader in named for named in health.broken_links(REPORTS_APART_MS).values()):
            return _Remedy()
        followers = sorted(node_id for node_id, named in links.items() if leader in named)
        records = decide_cut_off_followers(image, leader, followers, self._config())
        return _Remedy(
            records, f"brokers {followers} receive nothing from broker {leader}: they leave {len(records)} in-sync sets"
        )

    def _for_disk(self, node_id: int) -> _Remedy:
        health, image = self._health, self._changes.image
        verdict, disk = health.disk_verdict(node_id, image), health.disk_of(node_id)
        if verdict is DiskVerdict.KEEPS_UP or self.confirms_stop(node_id):
            return _Remedy()
        if verdict is DiskVerdict.RECOVERED:
            return self._reinstate(node_id, "its disk keeps up with the others")
        if disk.is_measured and not disk.hangs and is_needed(image, node_id, self._config()):
            if verdict is DiskVerdict.STILL_SICK:
                return self._reinstate(node_id, "its disk answers, and min.insync.replicas of some partitions needs it")
            moves = decide_other_leaders(image, node_id, health.successors(Occasion.SLOW, image, node_id))
            message = (
                f"moving the leadership of {len(moves)} partitions from broker {node_id}: its disk {disk.symptom}. "
                "It stays in sync, because min.insync.replicas of some partitions needs it"
            )
            return _Remedy(moves, message, blamed=node_id)
        moves = decide_shutdown(image, node_id, health.successors(Occasion.GONE, image, node_id))
        if verdict is DiskVerdict.STILL_SICK:
            return _Remedy(moves, f"demoted broker {node_id} leaves {len(moves)} more in-sync sets", logging.INFO)
        demotion = BrokerChangeRecord(node_id, image.brokers[node_id].broker_epoch, in_controlled_shutdown=True)
        message = (
            f"demoting broker {node_id}: its disk {disk.symptom}, and those of most others are far faster. "
            f"It leaves {len(moves)} in-sync sets until its disk has recovered"
        )
        return _Remedy([demotion, *moves], message) if moves else _Remedy()

    def _for_followers(self, node_id: int) -> _Remedy:
        records = [each for each in self.failed_replicas().decide_leaving(node_id) if each.leader is None]
        return _Remedy(records, f"broker {node_id} leaves {len(records)} in-sync sets: its disk refuses writes")

    def _for_leaders(self, node_id: int) -> _Remedy:
        moves = [each for each in self.failed_replicas().decide_leaving(node_id) if each.leader is not None]
        message = f"moving the leadership of {len(moves)} partitions from broker {node_id}: its disk refuses writes"
        return _Remedy(moves, message, blamed=node_id)

    def _for_stop(self, node_id: int) -> _Remedy:
        """The demotion is in the metadata, so no controller counts on this broker when the next one asks."""
        image = self._changes.image
        if not (is_active(image, node_id) and self._may_stop(node_id)):
            return _Remedy()
        demotion = BrokerChangeRecord(node_id, image.brokers[node_id].broker_epoch, in_controlled_shutdown=True)
        moves = decide_shutdown(image, node_id, self._health.successors(Occasion.GONE, image, node_id))
        message = f"demoting broker {node_id}: its storage needs a restart, and the cluster can do without it"
        return _Remedy([demotion, *moves], message, is_urgent=self._health.disk_of(node_id).refuses_writes)

    def _may_stop(self, node_id: int) -> bool:
        return (
            self._health.disk_of(node_id).asks_to_stop
            and self._changes.keeps_majority_without(node_id)
            and self.failed_replicas().is_replaceable(node_id)
        )

    def _reinstate(self, node_id: int, reason: str) -> _Remedy:
        image = self._changes.image
        back = decide_broker_back(image, node_id, may_be_unclean=unclean_elections_allowed(self._config(), image))
        active = BrokerChangeRecord(node_id, image.brokers[node_id].broker_epoch, in_controlled_shutdown=False)
        return _Remedy([active, *back], f"broker {node_id} is no longer demoted: {reason}")

    def _for_balance(self, leader: int) -> _Remedy:
        image, unwritable = self._changes.image, self._health.unwritable()
        moves = [
            each
            for each in decide_preferred_leaders(image, self._health.successors(Occasion.NOT_PREFERRED, image))
            if each.leader is not None and not unwritable.has(each.leader, each.topic_id, each.partition)
            if image.topics_by_id[each.topic_id].partitions[each.partition].leader == leader
        ]
        message = f"moving the leadership of {len(moves)} partitions from broker {leader} to their preferred leaders"
        return _Remedy(moves, message, logging.INFO, is_urgent=False)
