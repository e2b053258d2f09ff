"""The active controller's answers to brokers, and to operators who move or elect leaders.

The functions in `broker_registry`, `leadership`, `lost_replicas` and `isr_changes` decide which metadata records to
write. This module calls them, and feeds `broker_health` with heartbeats and ticks.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.alive_brokers import ANSWER_BEFORE_STOP_MAX_S, Probe
from millstream.broker.controller.broker_changes import BrokerChanges
from millstream.broker.controller.broker_failures import BrokerFailures
from millstream.broker.controller.broker_health import BrokerHealth, Occasion
from millstream.broker.controller.broker_registry import (
    Heartbeat,
    HeartbeatDecision,
    Registration,
    decide_heartbeat,
    decide_registration,
    decide_unregistration,
    has_old_copy,
    lost_directory,
    registered,
)
from millstream.broker.controller.elect_leaders import all_partitions, decide_elections
from millstream.broker.controller.handovers import (
    NO_MOVE,
    Handovers,
    removed_leader,
    replaced_leaders,
    unpreferred_leader,
)
from millstream.broker.controller.isr_changes import decide_isr_changes
from millstream.broker.controller.leadership import (
    MayBeUnclean,
    MayReplace,
    not_handed_over,
    unclean_elections_allowed,
)
from millstream.broker.controller.lost_replicas import (
    ReportsByNode,
    decide_after_power_failure,
    decide_found_replicas,
    missing_reports,
    unreadable_partitions,
)
from millstream.broker.controller.move_throttles import decide_speed, with_throttle
from millstream.broker.controller.node_settings import decide_settings
from millstream.broker.controller.proposals import Proposals
from millstream.broker.controller.reassignment import Reassignment, decide_reassignments
from millstream.broker.controller.remedies import Remedies
from millstream.broker.controller.reported_replicas import ABSENT_REPLICAS_MAX_MS, ReportedReplicas
from millstream.broker.controller.used_epochs import decide_used_epochs
from millstream.broker.event_loop.background import shared
from millstream.broker.event_loop.slices import Slices
from millstream.broker.event_loop.ticker import Ticker
from millstream.broker.metadata import (
    NO_LEADER,
    LeaderEpochRecord,
    MetadataImage,
    MetadataRecord,
    PartitionChangeRecord,
    PublishedSettings,
    ReplicaReports,
    ReplicaState,
    name_some,
)
from millstream.broker.metadata_log import LeadershipWatch, uuid_text
from millstream.broker.platform.clock import Clock
from millstream.protocol import TopicIdPartition, TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.controller import AlterPartitionRequest, AlterPartitionResponse

logger = logging.getLogger(__name__)

# How long an AlterPartition request waits for its sender's handover. The sender gives up on the request after 5 s.
ISR_CHANGE_WAIT_MS_MAX = 4000


class BrokerManager:
    """Handles the requests of brokers, and those of operators for reassignments and leader elections.

    Its methods raise KafkaError NOT_CONTROLLER if this node is not the active controller."""

    def __init__(
        self,
        *,
        proposals: Proposals,
        watch: LeadershipWatch,
        config: Callable[[], BrokerConfig],
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        ticker: Ticker,
        node_id: int,
        incarnation_id: bytes,
        probe: Probe,
    ) -> None:
        """`node_id` and `incarnation_id` are those of this process."""
        self._proposals = proposals
        self.incarnation_id = incarnation_id
        self._config = config
        self._clock = clock
        self._loop = loop
        self._ticker = ticker
        self._watch = watch
        self._node_id = node_id
        self._replicas = ReportedReplicas()
        self._changes = BrokerChanges(proposals, watch)
        self.health = BrokerHealth(
            session_timeout_ms=config().broker_session_timeout_ms,
            heartbeat_interval_ms=config().broker_heartbeat_interval_ms,
        )
        self.handovers = Handovers(self.health, proposals, slices, config().replica_lag_time_max_ms)
        self._remedies = Remedies(self._changes, self.health, self.handovers, config)
        self._failures = BrokerFailures(
            self._changes,
            watch,
            self.health,
            config=config,
            loop=loop,
            slices=slices,
            node_id=node_id,
            incarnation_id=incarnation_id,
            probe=probe,
            on_fence=self._replicas.forget,
        )
        self._is_active = False
        self._balancing: asyncio.TimerHandle | None = None
        watch.on_active(self._active_changed)
        ticker.subscribe(self._tick)

    @property
    def unclean_election_count(self) -> int:
        """The number of unclean elections since this process started."""
        return self._changes.unclean_election_count

    def close(self) -> None:
        self._ticker.unsubscribe(self._tick)
        self._active_changed(False)

    # --- requests of brokers ---------------------------------------------------------------------------------------

    async def register(self, registration: Registration, *, cluster_id: str) -> int:
        """Register a broker. Returns its broker epoch.

        Raises KafkaError NOT_CONTROLLER, INCONSISTENT_CLUSTER_ID, DUPLICATE_BROKER_REGISTRATION."""
        image = self._proposals.image
        if not image.cluster_id:
            raise KafkaError(ErrorCode.NOT_CONTROLLER, "this node has not read the cluster's metadata yet")
        if cluster_id and cluster_id != image.cluster_id:
            raise KafkaError(ErrorCode.INCONSISTENT_CLUSTER_ID, f"this is cluster {image.cluster_id}, not {cluster_id}")
        node_id = registration.node_id
        if node_id in image.brokers:
            await self._failures.ask_brokers(but=node_id)
            image = self._proposals.image
        existing = image.brokers.get(node_id)
        lost = lost_directory(existing, registration.directory_id)
        records, epoch = decide_registration(
            image,
            registration,
            has_valid_session=self.health.has_valid_session(node_id),
            successors=self.health.successors(Occasion.GONE, image, node_id),
            awaits_leaders=self._failures.restarts(node_id),
            offset=self._proposals.next_offset,
        )
        records[1:1] = decide_settings(image, node_id, registration.settings)
        committed = self._changes.propose(records)
        self.health.fenced(node_id)
        self._replicas.forget(node_id)
        await shared(committed)
        if lost:
            _warn_of_lost_directory(node_id, lost, records)
        elif existing is not None and existing.is_active and has_old_copy(existing, registration):
            logger.warning(
                "broker %d may lack records: its data directory was restored from a backup, or not synced before a "
                "power failure. It leads only partitions that have no other complete replica",
                node_id,
            )
        self.health.alive(node_id)
        return epoch

    async def heartbeat(self, heartbeat: Heartbeat) -> HeartbeatDecision:
        """Handle a heartbeat. Raises KafkaError BROKER_ID_NOT_REGISTERED, STALE_BROKER_EPOCH."""
        node_id = heartbeat.node_id
        if heartbeat.wants_shut_down and self._is_active:
            await self._failures.until_known()
            await self._failures.ask_brokers(but=node_id, wait_s=ANSWER_BEFORE_STOP_MAX_S)
        if self._is_active and heartbeat.settings is not None:
            registered(self._proposals.image, node_id, heartbeat.broker_epoch)
            self.publish_settings(node_id, heartbeat.settings)
        image = self._proposals.image
        decision = decide_heartbeat(
            image,
            heartbeat,
            may_be_unclean=self._may_be_unclean(image),
            successors=self.health.successors(Occasion.GONE, image, node_id),
        )
        if not self._is_active:
            raise KafkaError(ErrorCode.NOT_CONTROLLER, "this node is not the controller")
        is_first = not self.health.is_alive(node_id)
        # A heartbeat may be handled after its process has ended.
        if node_id not in self._watch.lost or node_id not in self.health.to_fence():
            self.health.heartbeat(heartbeat, image)
        committed = None
        if decision.records:
            if not heartbeat.wants_fence:
                _warn_of_awaited_files(image, node_id, decision.records)
            committed = self._changes.propose(decision.records)
        # The calls below may elect leaders. They come after the proposal, so that they do not elect a replica that this
        # heartbeat reported as lost.
        if is_first and self.health.is_alive(node_id):
            self._failures.first_heartbeat_received(node_id)
        self.handovers.health_changed()
        self._remedies.heartbeat_received(node_id, heartbeat.replica_reports)
        if committed is not None:
            await shared(committed)
        if not decision.is_fenced:
            self._raise_used_epochs(node_id, heartbeat.replica_reports)
            self._report_replicas(node_id, heartbeat.replica_reports)
        return decision

    def confirms_stop(self, node_id: int) -> bool:
        """The answer to `DiskReport.asks_to_stop`."""
        return self._is_active and self._remedies.confirms_stop(node_id)

    def publish_settings(self, node_id: int, settings: PublishedSettings) -> None:
        """Does not wait for the commit: a node sends its settings until it finds them in the metadata."""
        if self._is_active and (records := decide_settings(self._proposals.image, node_id, settings)):
            self._changes.submit(records, f"could not publish the settings of node {node_id}")

    async def alter_partition(self, request: AlterPartitionRequest) -> AlterPartitionResponse:
        """Apply the in-sync set changes that a leader proposes.

        Raises KafkaError STALE_BROKER_EPOCH, BROKER_ID_NOT_REGISTERED."""
        image = self._proposals.image
        registered(image, request.broker_id, request.broker_epoch)
        records, response = decide_isr_changes(image, request, self._remedies.failed_replicas())
        # A change that completes a reassignment may replace the leader.
        leaders = replaced_leaders(image, records)
        async with self.handovers.of(leaders, ISR_CHANGE_WAIT_MS_MAX) as may_replace:
            if leaders:
                registered(self._proposals.image, request.broker_id, request.broker_epoch)
                failed = self._remedies.failed_replicas()
                records, response = decide_isr_changes(self._proposals.image, request, failed, may_replace)
            await self._changes.commit(records)
        return response

    async def unregister(self, node_id: int) -> None:
        """Raises KafkaError BROKER_ID_NOT_REGISTERED, or REQUEST_TIMED_OUT if it runs and does not hand over."""
        image = self._proposals.image
        leaders = replaced_leaders(image, decide_unregistration(image, node_id))
        async with self.handovers.of(leaders) as may_replace:
            await self._failures.ask_brokers(but=node_id)
            image = self._proposals.image
            successors = self.health.successors(Occasion.GONE, image, node_id)
            records = decide_unregistration(image, node_id, successors=successors)
            if not all(map(may_replace, replaced_leaders(image, records))):
                raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, not_handed_over(node_id))
            await self._changes.commit(records)

    # --- requests of operators -------------------------------------------------------------------------------------

    async def reassign(
        self, reassignments: Iterable[Reassignment], *, may_change_factor: bool, throttle: int = 0
    ) -> list[KafkaError | None]:
        """Start or cancel reassignments, with a `throttle` in bytes per second. Returns one outcome for each."""

        def decide(
            may_replace: MayReplace, image: MetadataImage, some: Sequence[Reassignment]
        ) -> tuple[list[MetadataRecord], list[KafkaError | None]]:
            records, outcomes = decide_reassignments(
                image, some, may_change_factor=may_change_factor, may_replace=may_replace
            )
            return with_throttle(image, records, throttle) if throttle else records, outcomes

        async def commit(some: Sequence[Reassignment], may_replace: MayReplace) -> list[KafkaError | None]:
            return await self._proposals.commit_each(some, partial(decide, may_replace))

        move_of = partial(removed_leader, self._proposals.image)
        return await self.handovers.for_each_leader(reassignments, move_of, commit)

    async def change_speed(self, bytes_per_second: int) -> None:
        """Throttle all running reassignments. 0 ends their throttle."""
        await self._proposals.commit_each(self._proposals.image.topics_by_name, partial(decide_speed, bytes_per_second))

    async def elect_leaders(
        self, partitions: Iterable[TopicPartition] | None, *, unclean: bool
    ) -> list[tuple[TopicPartition, KafkaError | None]]:
        """Elect the leaders of these partitions. Returns one outcome for each distinct partition.

        If `partitions` is None, elects leaders of all partitions, and leaves out those that needed no election."""

        def decide(
            may_replace: MayReplace, image: MetadataImage, some: Sequence[TopicPartition]
        ) -> tuple[list[MetadataRecord], list[tuple[TopicPartition, KafkaError | None]]]:
            records, outcomes = decide_elections(
                image, some, unclean=unclean, reports=self._replicas.by_node, may_replace=may_replace
            )
            self._changes.note_unclean_elections(image, records)
            return records, list(zip(some, outcomes, strict=True))

        asked = list(all_partitions(self._proposals.image) if partitions is None else _once(partitions))
        if unclean:
            await self._until_reported(asked)
        results = await self.handovers.for_each_leader(
            asked,
            (lambda place: NO_MOVE) if unclean else partial(unpreferred_leader, self._proposals.image),
            lambda some, may_replace: self._proposals.commit_each(some, partial(decide, may_replace)),
        )
        if partitions is not None:
            return results
        return [each for each in results if each[1] is None or each[1].code is not ErrorCode.ELECTION_NOT_NEEDED]

    def unreadable_partitions(self) -> Iterator[TopicIdPartition]:
        """On the active controller: partitions without a leader that no active broker could open."""
        return unreadable_partitions(self._proposals.image, self._replicas.by_node)

    def _active_changed(self, is_active: bool) -> None:
        self._is_active = is_active
        if self._balancing is not None:
            self._balancing.cancel()
            self._balancing = None
        self._replicas.clear()
        self._remedies.cancel()
        self._failures.end()
        self.handovers.health_changed()
        if is_active:
            self._failures.begin()
            self._schedule_balancing()

    def _tick(self) -> None:
        self.health.tick(self._ticker.period_ms, {self._node_id, *self._watch.take_responsive()})
        if self._is_active:
            self._failures.check()
            self.handovers.health_changed()

    # --- what brokers report ---------------------------------------------------------------------------------------

    def _raise_used_epochs(self, node_id: int, reports: ReplicaReports) -> None:
        image = self._proposals.image
        records = decide_used_epochs(image, node_id, reports)
        if records and self._changes.submit(records, "could not raise leader epochs"):
            logger.warning("raising the leader epochs of %s: stored data has later ones", _named(image, records))

    def _report_replicas(self, node_id: int, reports: ReplicaReports) -> None:
        """Store what a heartbeat reported, and elect leaders for the partitions that this broker can lead now."""
        image, now_ms = self._proposals.image, self._clock.monotonic_ms()
        of_logs = {key: each for key, each in reports.items() if each.state is not ReplicaState.EPOCH_TOO_LOW}
        self._replicas.store(node_id, of_logs, now_ms)
        records = decide_found_replicas(
            image,
            node_id,
            self._replicas.by_node,
            may_be_unclean=self._may_be_unclean(image),
            overdue=self._replicas.overdue(node_id, now_ms),
        )
        failure = "could not elect the replicas that have the most records"
        if records:
            logger.warning("elected the replicas that have the most records of %s", _named(image, records))
            self._changes.submit(records, failure)
        overdue = self._replicas.overdue(node_id, now_ms, ABSENT_REPLICAS_MAX_MS)
        records = decide_after_power_failure(self._proposals.image, node_id, self._replicas.by_node, overdue=overdue)
        if records and self._changes.submit(records, failure):
            _warn_of_power_failure(image, records, self._replicas.by_node)

    async def _until_reported(self, partitions: Iterable[TopicPartition]) -> None:
        """Wait until the brokers have reported their replicas of these partitions, if they have no leader."""
        image = self._proposals.image
        keys = [
            (topic.topic_id, index)
            for name, index in partitions
            if (topic := image.topics_by_name.get(name)) is not None and 0 <= index < len(topic.partitions)
            if topic.partitions[index].leader == NO_LEADER and len(topic.partitions[index].replicas) > 1
        ]
        await self._replicas.wait_until(lambda: not any(self._lacks_reports(*key) for key in keys))

    def _lacks_reports(self, topic_id: bytes, index: int) -> bool:
        image = self._proposals.image
        topic = image.topics_by_id.get(topic_id)
        if topic is None or topic.partitions[index].leader != NO_LEADER:
            return False
        return bool(missing_reports(image, topic_id, topic.partitions[index], self._replicas.by_node))

    # --- preferred leaders -------------------------------------------------------------------------------------------

    def _schedule_balancing(self) -> None:
        config = self._config()
        if config.auto_leader_rebalance_enable:
            self._balancing = self._loop.call_later(config.leader_imbalance_check_interval_seconds, self._balance)

    def _balance(self) -> None:
        self._schedule_balancing()
        self._remedies.balance()

    def _may_be_unclean(self, image: MetadataImage) -> MayBeUnclean:
        return unclean_elections_allowed(self._config(), image)


def _once(partitions: Iterable[TopicPartition]) -> Iterator[TopicPartition]:
    seen: set[TopicPartition] = set()
    for place in partitions:
        if place not in seen:
            seen.add(place)
            yield place


def _named(image: MetadataImage, records: Sequence[LeaderEpochRecord | PartitionChangeRecord]) -> str:
    return name_some([f"{image.topics_by_id[each.topic_id].name}-{each.partition}" for each in records])


def _warn_of_power_failure(
    image: MetadataImage, records: Sequence[PartitionChangeRecord], reports: ReportsByNode
) -> None:
    ends = [
        f"{_named(image, [each])} at offset {reports[each.leader][each.topic_id, each.partition].end_offset}"
        for each in records
        if each.leader is not None
    ]
    logger.warning(
        "after a power failure, %d partitions continue with their most complete replica. Later records are lost: %s",
        len(ends),
        name_some(ends),
    )


def _warn_of_awaited_files(image: MetadataImage, node_id: int, records: Sequence[MetadataRecord]) -> None:
    """Log the partitions that `records` leave without a leader, because broker `node_id` has lost their data."""
    waiting = [
        f"{image.topics_by_id[each.topic_id].name}-{each.partition} ({_awaited(image, node_id, each)})"
        for each in records
        if isinstance(each, PartitionChangeRecord) and each.leader == NO_LEADER
    ]
    if waiting:
        logger.error(
            "broker %d lost records of %d partitions. These have no leader until a complete replica is back: %s. "
            "To accept the loss instead, run `millstream partitions elect-leaders TOPIC:PARTITION --unclean`",
            node_id,
            len(waiting),
            name_some(waiting),
        )


def _awaited(image: MetadataImage, node_id: int, change: PartitionChangeRecord) -> str:
    """The part of a log message that says which brokers a partition without a leader waits for after `change`."""
    if change.isr is None:
        eligible = image.topics_by_id[change.topic_id].partitions[change.partition].eligible_replicas
        return " or ".join([f"waits for the files of broker {node_id}", *(f"for broker {each}" for each in eligible)])
    return f"waits for broker {' or '.join(map(str, change.isr))}"


def _warn_of_lost_directory(node_id: int, directory_id: bytes, records: Sequence[MetadataRecord]) -> None:
    without = sum(isinstance(each, PartitionChangeRecord) and each.last_directory is not None for each in records)
    logger.warning(
        "broker %d came back with another data directory instead of %s: its replicas are copied from other brokers",
        node_id,
        uuid_text(directory_id),
    )
    if without:
        logger.warning(
            "%d partitions have no in-sync replica other than broker %d. They have no leader until that directory or "
            "an eligible replica is back, or until an unclean election discards the records that only it holds",
            without,
            node_id,
        )
