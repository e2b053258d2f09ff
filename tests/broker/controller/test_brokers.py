"""Fencing on the active controller: a broker may have thousands of partitions, and several may fail at once."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable

import pytest
from support.processes.metadata_node import NODE_ID, MetadataNode, registration

from millstream.broker.controller import BrokerManager, Heartbeat, NewTopic, Registration
from millstream.broker.controller.broker_failures import FENCED_PER_STEP
from millstream.broker.controller.reassignment import Reassignment
from millstream.broker.event_loop.slices import SLICE_MS
from millstream.broker.event_loop.ticker import Ticker
from millstream.broker.metadata import (
    METADATA_VERSION,
    NEWEST_LEVEL,
    NO_LEADER,
    SUPPORTED,
    FeatureLevelRecord,
    MetadataDelta,
    MetadataImage,
    PartitionImage,
    ReplicaReport,
    ReplicaReports,
    ReplicaState,
)
from millstream.broker.metadata_log import LeadershipWatch
from millstream.broker.platform.clock import SystemClock
from millstream.protocol.messages.controller import (
    AlterPartitionRequest,
    AlterPartitionRequestPartitionData,
    AlterPartitionRequestTopicData,
    BrokerState,
)

VICTIM, OTHER = 2, 3


def slow_clock() -> Callable[[], int]:
    """Advances with each call, so that a slice has one or two steps."""
    return itertools.count(step=SLICE_MS // 2 + 1).__next__


class Controlled:
    """Brokers 2 and 3 are only registrations. `watch` reports lost connections to the manager.

    `without_power` does not answer, and keeps its connections. `processes` has the incarnation ids of new processes
    that have not registered yet."""

    def __init__(self, node: MetadataNode, *, is_new: bool = True) -> None:
        self.node = node
        if is_new:
            node.propose(registration(VICTIM), registration(OTHER))
        self.watch = LeadershipWatch()
        self.without_power: set[int] = set()
        self.processes: dict[int, bytes] = {}
        self.manager = BrokerManager(
            proposals=node.controller.proposals,
            watch=self.watch,
            config=lambda: node.config,
            clock=SystemClock(),
            loop=node.loop,
            slices=node.slices,
            ticker=Ticker(node.loop),
            node_id=NODE_ID,
            incarnation_id=node.image.brokers[NODE_ID].incarnation_id,
            probe=self.probe,
        )

    async def probe(self, node_id: int) -> bytes:
        if node_id in self.without_power:
            await asyncio.Event().wait()
        return self.processes.get(node_id, self.node.image.brokers[node_id].incarnation_id)

    def create(self, topic: str, partitions: int, *replicas: int) -> None:
        assignments = [(index, replicas) for index in range(partitions)]
        (result,) = self.node.run(self.node.controller.create_topics([NewTopic(topic, assignments=assignments)]))
        assert result.error is None

    def leaders(self, topic: str) -> list[int]:
        """According to all decisions, committed or not."""
        return [partition.leader for partition in self.node.controller.image.topics_by_name[topic].partitions]

    def partition(self, topic: str) -> PartitionImage:
        return self.node.controller.image.topics_by_name[topic].partitions[0]

    async def heartbeat(self, node_id: int, reports: ReplicaReports | None = None) -> None:
        image = self.node.controller.image
        epoch = image.brokers[node_id].broker_epoch
        await self.manager.heartbeat(Heartbeat(node_id, epoch, image.metadata_offset, replica_reports=reports or {}))

    async def until_fenced(self, node_id: int) -> None:
        fenced = asyncio.Event()
        self.node.publisher.subscribe(lambda _, image: fenced.set() if image.brokers[node_id].fenced else None)
        async with asyncio.timeout(60):
            await fenced.wait()


def test_partitions_are_moved_in_steps_when_the_fenced_broker_has_thousands() -> None:
    """One step for all of them kept the event loop busy for too long."""
    with MetadataNode(now_ms=slow_clock()) as node:
        cluster = Controlled(node)
        cluster.create("orders", 3 * FENCED_PER_STEP + 7, VICTIM, NODE_ID)
        leaders_when_fenced: list[set[int]] = []

        def check(delta: MetadataDelta, image: MetadataImage) -> None:
            if image.brokers[VICTIM].fenced:
                leaders_when_fenced.append({each.leader for each in image.topics_by_name["orders"].partitions})

        node.publisher.subscribe(check)

        async def lose() -> None:
            cluster.watch.notify(node.quorum)
            await cluster.heartbeat(OTHER)
            cluster.watch.peer_lost(VICTIM)
            await cluster.until_fenced(VICTIM)

        node.run(lose())
        assert leaders_when_fenced[0] == {NODE_ID}, "the broker is fenced last"
        cluster.manager.close()


def test_returned_broker_leads_when_the_fence_of_another_one_continues() -> None:
    """Both failed together, so at first neither may lead. The partitions must not stay without a leader."""
    with MetadataNode(now_ms=slow_clock()) as node:
        cluster = Controlled(node)
        cluster.create("first", 5 * FENCED_PER_STEP, VICTIM, NODE_ID)
        cluster.create("last", 10, VICTIM, OTHER)

        async def lose_both() -> None:
            for node_id in (VICTIM, OTHER):
                cluster.watch.peer_lost(node_id)
            cluster.watch.notify(node.quorum)
            drafted = node.controller.image.brokers
            assert drafted[OTHER].fenced and not drafted[VICTIM].fenced
            returned = asyncio.ensure_future(cluster.heartbeat(OTHER))
            await cluster.until_fenced(VICTIM)
            await returned

        node.run(lose_both())
        assert set(cluster.leaders("last")) == {OTHER}
        cluster.manager.close()


def test_follower_stays_in_sync_until_its_leader_is_known_to_be_alive() -> None:
    """The leader may have ended, too, and come back without its files. Then only the follower has all records."""
    with MetadataNode() as node:
        cluster = Controlled(node)
        cluster.create("orders", 1, OTHER, VICTIM)

        async def lose() -> None:
            cluster.watch.peer_lost(VICTIM)
            cluster.watch.notify(node.quorum)
            await cluster.until_fenced(VICTIM)
            assert cluster.partition("orders").isr == (OTHER, VICTIM)
            await cluster.heartbeat(OTHER)

        node.run(lose())
        assert (cluster.partition("orders").leader, cluster.partition("orders").isr) == (OTHER, (OTHER,))
        cluster.manager.close()


def test_follower_stays_in_sync_when_its_leader_has_lost_power_before_it_fails() -> None:
    """The session of the leader has not expired yet. It may come back without its files."""
    with MetadataNode() as node:
        cluster = Controlled(node)
        cluster.create("orders", 1, OTHER, VICTIM)

        async def lose() -> None:
            cluster.watch.notify(node.quorum)
            await cluster.heartbeat(OTHER)
            cluster.without_power.add(OTHER)
            cluster.watch.peer_lost(VICTIM)
            await cluster.until_fenced(VICTIM)
            assert (cluster.partition("orders").leader, cluster.partition("orders").isr) == (OTHER, (OTHER, VICTIM))
            # It was only slow.
            await cluster.heartbeat(OTHER)

        node.run(lose())
        assert (cluster.partition("orders").leader, cluster.partition("orders").isr) == (OTHER, (OTHER,))
        cluster.manager.close()


def test_follower_stays_in_sync_when_another_broker_is_unregistered_and_the_leader_has_lost_power() -> None:
    with MetadataNode() as node:
        node.propose(registration(4))
        cluster = Controlled(node)
        cluster.create("orders", 1, OTHER, VICTIM, 4)

        async def lose() -> None:
            cluster.watch.notify(node.quorum)
            await cluster.heartbeat(OTHER)
            await cluster.heartbeat(4)
            cluster.without_power.add(OTHER)
            cluster.watch.peer_lost(VICTIM)
            await cluster.until_fenced(VICTIM)
            await cluster.manager.unregister(4)

        node.run(lose())
        assert cluster.partition("orders").isr == (OTHER, VICTIM)
        cluster.manager.close()


def test_restarted_follower_stays_in_sync_when_its_leader_has_restarted_too() -> None:
    """The new process of the leader answers, but has not registered yet. It may have another disk."""
    with MetadataNode() as node:
        cluster = Controlled(node)
        cluster.create("orders", 1, OTHER, VICTIM)

        async def restart() -> None:
            cluster.watch.notify(node.quorum)
            await cluster.heartbeat(VICTIM)
            await cluster.heartbeat(OTHER)
            cluster.processes[OTHER] = b"a new process..."
            again = Registration(VICTIM, bytes([VICTIM]) * 16, {"PLAINTEXT": ("host-2", 9092)})
            await cluster.manager.register(again, cluster_id="")

        node.run(restart())
        assert cluster.partition("orders").isr == (OTHER, VICTIM)
        cluster.manager.close()


@pytest.mark.parametrize("replicas", [(OTHER, VICTIM), (VICTIM, OTHER)])
def test_restarted_broker_is_not_in_sync_when_another_replica_was_alive_all_the_time(replicas: tuple[int, int]) -> None:
    """It registers before the new controller knows that. It may lack committed records."""
    with MetadataNode() as node:
        cluster = Controlled(node)
        cluster.create("orders", 1, *replicas)

        async def restart() -> None:
            cluster.watch.notify(node.quorum)
            restarted = Registration(VICTIM, bytes([VICTIM]) * 16, {"PLAINTEXT": ("host-2", 9092)})
            await cluster.manager.register(restarted, cluster_id="")
            assert cluster.partition("orders").isr == replicas
            await cluster.heartbeat(OTHER)

        node.run(restart())
        assert (cluster.partition("orders").leader, cluster.partition("orders").isr) == (OTHER, (OTHER,))
        cluster.manager.close()


def test_restarted_broker_is_not_in_sync_when_the_controller_changes_twice() -> None:
    """The second controller learns from the metadata that the broker may lack committed records."""
    with MetadataNode() as node:
        node.propose(FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL))
        first = Controlled(node)
        first.create("orders", 1, OTHER, VICTIM)

        async def restart() -> None:
            first.watch.notify(node.quorum)
            again = Registration(VICTIM, bytes([VICTIM]) * 16, {"PLAINTEXT": ("host-2", 9092)}, features=SUPPORTED)
            await first.manager.register(again, cluster_id="")
            await first.heartbeat(VICTIM)
            first.manager.close()

        async def change() -> None:
            second.watch.notify(node.quorum)
            await second.heartbeat(VICTIM)
            assert second.partition("orders").isr == (OTHER, VICTIM)
            await second.heartbeat(OTHER)

        node.run(restart())
        second = Controlled(node, is_new=False)
        node.run(change())
        assert (second.partition("orders").leader, second.partition("orders").isr) == (OTHER, (OTHER,))
        assert not node.controller.image.brokers[VICTIM].awaits_leaders
        second.manager.close()


def test_restarted_broker_leads_its_partitions_when_it_was_fenced_and_returns() -> None:
    """All brokers registered again after the controller changed, so that none of them sent a first heartbeat."""
    with MetadataNode() as node:
        cluster = Controlled(node)
        cluster.create("orders", 1, VICTIM)

        async def restart_and_lose() -> None:
            cluster.watch.notify(node.quorum)
            for broker in (VICTIM, OTHER):
                again = Registration(broker, bytes([broker]) * 16, {"PLAINTEXT": (f"host-{broker}", 9092)})
                await cluster.manager.register(again, cluster_id="")
                await cluster.heartbeat(broker)
            cluster.watch.peer_lost(VICTIM)
            await cluster.until_fenced(VICTIM)
            cluster.watch.peer_connected(VICTIM)
            await cluster.heartbeat(VICTIM)

        node.run(restart_and_lose())
        assert (cluster.partition("orders").leader, cluster.partition("orders").isr) == (VICTIM, (VICTIM,))
        cluster.manager.close()


def test_broker_is_not_fenced_when_it_is_connected_again_before_the_decision() -> None:
    with MetadataNode() as node:
        cluster = Controlled(node)

        async def reconnect() -> None:
            cluster.watch.peer_lost(VICTIM)
            cluster.watch.notify(node.quorum)
            cluster.watch.peer_connected(VICTIM)
            await cluster.heartbeat(VICTIM)
            await cluster.heartbeat(OTHER)

        node.run(reconnect())
        assert not node.controller.image.brokers[VICTIM].fenced
        cluster.manager.close()


def test_replica_does_not_lead_when_its_first_heartbeat_reports_lost_records() -> None:
    """The same heartbeat lets the controller fence the leader, which has ended."""
    with MetadataNode() as node:
        cluster = Controlled(node)
        cluster.create("orders", 1, VICTIM, OTHER)
        [topic_id] = node.controller.image.topics_by_id
        lost = {(topic_id, 0): ReplicaReport(ReplicaState.LOST_RECORDS, 0)}

        async def lose() -> None:
            cluster.watch.notify(node.quorum)
            cluster.watch.peer_lost(VICTIM)
            await cluster.heartbeat(OTHER, lost)
            await cluster.until_fenced(VICTIM)

        node.run(lose())
        assert (cluster.partition("orders").leader, cluster.partition("orders").isr) == (NO_LEADER, (VICTIM,))
        cluster.manager.close()


@pytest.mark.parametrize("partitions", [FENCED_PER_STEP - 1, FENCED_PER_STEP])
def test_fence_completes_when_a_broker_has_about_one_step_of_partitions(partitions: int) -> None:
    with MetadataNode(now_ms=slow_clock()) as node:
        cluster = Controlled(node)
        cluster.create("orders", partitions, VICTIM, NODE_ID)

        async def lose() -> None:
            cluster.watch.notify(node.quorum)
            await cluster.heartbeat(OTHER)
            cluster.watch.peer_lost(VICTIM)
            await cluster.until_fenced(VICTIM)

        node.run(lose())
        assert set(cluster.leaders("orders")) == {NODE_ID}
        cluster.manager.close()


def test_election_is_clean_when_a_moved_partition_gets_its_new_leader() -> None:
    """The new replica joins the in-sync set and becomes the leader in one step."""
    with MetadataNode() as node:
        cluster = Controlled(node)
        cluster.create("orders", 1, NODE_ID)
        cluster.manager.health.heartbeat(Heartbeat(OTHER, node.image.brokers[OTHER].broker_epoch, 0), node.image)
        node.run(cluster.manager.reassign([Reassignment("orders", 0, [OTHER])], may_change_factor=True))
        image = node.controller.image
        topic, epochs = (
            image.topics_by_name["orders"],
            {each: image.brokers[each].broker_epoch for each in (NODE_ID, OTHER)},
        )
        change = AlterPartitionRequestPartitionData(
            leader_epoch=topic.partitions[0].leader_epoch,
            partition_epoch=topic.partitions[0].partition_epoch,
            new_isr_with_epochs=[BrokerState(broker_id=each, broker_epoch=epoch) for each, epoch in epochs.items()],
        )
        changes = AlterPartitionRequestTopicData(topic_id=topic.topic_id, partitions=[change])
        request = AlterPartitionRequest(broker_id=NODE_ID, broker_epoch=epochs[NODE_ID], topics=[changes])

        node.run(cluster.manager.alter_partition(request))

        assert (cluster.leaders("orders"), cluster.manager.unclean_election_count) == ([OTHER], 0)
        cluster.manager.close()
