"""Disks that hang or are slow, and nodes that fail again and again. All timeouts are the defaults."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest
from support.exhaustive import mostly_exhaustive
from support.log.batches import batch

from millstream.broker.health.findings import Kind
from millstream.broker.metadata_log.quorum import UNACKNOWLEDGED_APPENDS_MAX
from millstream.broker.node.storage import METADATA_OFFSET
from millstream.broker.platform.data_directory import PROBE_FILE
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.metadata import MetadataRequest
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.wal import read_atomic
from simulation.clients import ClientContext, IdempotentProducer, admin_create_topic
from simulation.clients.admin import delete_request
from simulation.clients.connection import Connection, Disconnected
from simulation.invariants.history import History
from simulation.machines.blocking import SYNCS, WRITES
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.world import World
from simulation.replication.test_cluster_scenarios import TOPIC, controller_of

pytestmark = pytest.mark.slow

# Clients wait at most this long for a disk that hangs.
FAILOVER_S = 8


class Scene:
    """Three nodes that each lead one partition. `follower` is not the controller."""

    def __init__(self, settings=None, reserve_bytes_max=0):
        self.world = World(seed=1)
        settings = {"leader.imbalance.check.interval.seconds": "1", **(settings or {})}
        self.cluster = SimulatedCluster(self.world, settings=settings)
        self.brokers = list(self.cluster.brokers.values())
        for broker in self.brokers:
            broker.reserve_bytes_max = reserve_bytes_max
        self.cluster.start()
        self.world.run_until(self.cluster.is_ready, within_s=10)
        self.client = self.world.machine("client").start_process()
        self.controller = controller_of(self.cluster)
        self.follower, self.third = (each for each in self.brokers if each is not self.controller)
        self.create(TOPIC, replicas=3)

    def run(self, work, process=None):
        task = (process or self.client).spawn(work)
        self.world.run_until(task.done, within_s=30)
        return task.result()

    def until(self, condition, within_s):
        self.world.poll_until(condition, within_s=within_s, what="the expected state")

    def create(self, topic, replicas):
        address = self.cluster.bootstrap[self.follower.node_id - 1]
        assert self.run(admin_create_topic(address, topic, 3, replicas)) is ErrorCode.NONE
        self.world.run_for(0.5)

    def keep_producing(self):
        context = ClientContext(self.cluster.bootstrap, History(lambda: self.world.now_s), Random(1))
        self.client.spawn(IdempotentProducer("p", context, [(TOPIC, i) for i in range(3)], pause_s=0.3).run())

    def call(self, broker, request, version):
        async def call():
            connection = await Connection.open(self.cluster.bootstrap[broker.node_id - 1], "test", 0)
            return await connection.call(request, version=version, within_s=FAILOVER_S)

        return self.run(call())

    def produce(self, broker, index, *, topic=TOPIC, acks=-1, records=None):
        records = records or batch(b"x")
        data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=index, records=records)])
        response = self.call(broker, ProduceRequest(acks=acks, timeout_ms=30_000, topic_data=[data]), 12)
        return response.responses[0].partition_responses[0]

    def partitions(self, topic=TOPIC):
        image = max((each.image for each in self.brokers), key=lambda image: image.metadata_offset)
        return image.topics_by_name[topic].partitions

    def led_by(self, broker, topic=TOPIC):
        return [each.partition for each in self.partitions(topic) if each.leader == broker.node_id]

    def is_out(self, broker):
        return not any(broker.node_id in each.isr for each in self.partitions())

    def assert_writable(self, topic=TOPIC):
        self.world.run_for(0.3)
        for each in self.partitions(topic):
            assert not self.produce(self.cluster.brokers[each.leader], each.partition, topic=topic).error_code

    def findings(self, broker):
        return {finding.kind for finding in self.run(broker.node._health.findings(), broker.process)}

    def hang_until_out(self, broker):
        broker.machine.disk_delays.hang(SYNCS)
        self.until(lambda: self.is_out(broker), FAILOVER_S)

    def pause_until_out(self, broker):
        broker.pause()
        self.until(lambda: self.is_out(broker), FAILOVER_S)
        broker.resume()


@pytest.fixture
def scene(request):
    scene = Scene(getattr(request, "param", None))
    yield scene
    assert not scene.world.faults
    scene.world.close()


@pytest.mark.parametrize(("role", "acks"), [("controller", -1), ("follower", 1)])
def test_waiting_producer_gets_the_new_leader_when_syncs_hang(scene, role, acks):
    sick = getattr(scene, role)
    [index] = scene.led_by(sick)
    sick.machine.disk_delays.hang(SYNCS)

    waited = scene.produce(sick, index, acks=acks)

    for answer in (waited, scene.produce(sick, index, acks=acks)):
        assert answer.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert answer.current_leader.leader_id == scene.partitions()[index].leader != sick.node_id
    scene.assert_writable()
    assert controller_of(scene.cluster) is not sick
    assert scene.findings(sick) >= {Kind.DISK_HANGS, Kind.NODE_DEMOTED}

    scene.create("later", replicas=3)
    scene.assert_writable("later")
    for topic in (named := scene.call(sick, MetadataRequest(topics=None), 12).topics):
        assert [each.leader_id for each in topic.partitions] == [each.leader for each in scene.partitions(topic.name)]
    assert len(named) == 2

    sick.machine.disk_delays.release()
    scene.until(lambda: scene.cluster.is_quiet() and scene.led_by(sick), 10)
    scene.assert_writable()
    assert not scene.findings(sick)


FAULTS = {
    "slow syncs": lambda delays: delays.slow_down(SYNCS, 0.6),
    "very slow syncs": lambda delays: delays.slow_down(SYNCS, 3),
    "syncs hang": lambda delays: delays.hang(SYNCS),
    "only the journal hangs": lambda delays: delays.hang(SYNCS, path_part="data/journal"),
    "writes hang": lambda delays: delays.hang(WRITES),
}


@pytest.mark.exhaustive
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("role", ["controller", "follower"])
def test_node_stays_out_until_its_disk_has_recovered(scene, role, fault):
    sick = getattr(scene, role)
    scene.keep_producing()
    scene.world.run_for(0.5)

    FAULTS[fault](sick.machine.disk_delays)
    scene.until(lambda: scene.is_out(sick), FAILOVER_S)
    scene.assert_writable()
    without = scene.partitions()
    scene.world.run_for(12)

    assert scene.partitions() == without
    assert scene.third.quorum.leader_id not in (None, sick.node_id)
    sick.machine.disk_delays.release()
    scene.until(lambda: scene.cluster.is_healed() and scene.led_by(sick), 10)


async def create_until_answered(address):
    """The broker forwards these requests, which then wait for the disks of the controllers."""
    while True:
        with suppress(Disconnected):
            return await admin_create_topic(address, "later", 1, 3)


@pytest.mark.parametrize("fault", mostly_exhaustive(["syncs hang", "slow syncs", "very slow syncs"]))
def test_nothing_moves_when_all_disks_are_sick(scene, fault):
    before = scene.partitions(), scene.controller.quorum.term
    scene.keep_producing()
    scene.world.run_for(0.5)

    for broker in scene.brokers:
        FAULTS[fault](broker.machine.disk_delays)
        scene.world.run_for(0.2)
    scene.client.spawn(create_until_answered(scene.cluster.bootstrap[scene.follower.node_id - 1]))
    scene.world.run_for(12)
    for broker in scene.brokers:
        broker.machine.disk_delays.release()
        scene.world.run_for(0.2)
    scene.world.run_for(4)

    assert (scene.partitions(), scene.controller.quorum.term) == before


@pytest.mark.exhaustive
def test_nothing_moves_when_all_nodes_pause_during_a_sync(scene):
    before = scene.partitions()
    scene.keep_producing()
    scene.follower.machine.disk_delays.hang(SYNCS)
    scene.world.run_for(1)

    for broker in scene.brokers:
        broker.pause()
    scene.world.run_for(12)
    for broker in scene.brokers:
        broker.resume()
    scene.world.run_for(0.3)
    scene.follower.machine.disk_delays.release()
    scene.world.run_for(4)

    assert scene.partitions() == before


@pytest.mark.exhaustive
def test_healthy_disks_are_not_probed(scene):
    scene.keep_producing()
    scene.world.run_for(3)
    assert not any(broker.machine.disk.exists(f"data/{PROBE_FILE}") for broker in scene.brokers)


def test_only_replica_stays_the_leader_and_stores_no_retries_while_its_disk_hangs(scene):
    sick = scene.follower
    scene.create("single", replicas=1)
    [index] = scene.led_by(sick, "single")
    scene.assert_writable("single")
    sick.machine.disk_delays.hang(SYNCS)

    for _ in range(3):
        assert scene.produce(sick, index, topic="single").error_code == ErrorCode.KAFKA_STORAGE_ERROR

    assert scene.is_out(sick) and sick.leads("single", index)
    assert len(sick.records("single", index)) == 2
    sick.machine.disk_delays.release()
    scene.assert_writable("single")


@pytest.mark.exhaustive
@pytest.mark.parametrize("scene", [{"offsets.topic.replication.factor": "1"}], indirect=True)
def test_only_coordinator_serves_as_soon_as_its_disk_answers_again(scene):
    for _ in range(2):  # the first request creates the topic
        found = scene.call(scene.follower, FindCoordinatorRequest(key="group"), 3)
        scene.world.run_for(0.5)
    sick = scene.cluster.brokers[found.node_id]
    offsets = OffsetCommitRequestTopic(name=TOPIC, partitions=[OffsetCommitRequestPartition(committed_offset=1)])

    def commit():
        return scene.call(sick, OffsetCommitRequest(group_id="group", topics=[offsets]), 8).topics[0].partitions[0]

    assert not commit().error_code
    sick.machine.disk_delays.hang(SYNCS)
    assert commit().error_code == ErrorCode.NOT_COORDINATOR
    scene.world.run_for(9)

    sick.machine.disk_delays.release()
    scene.world.run_for(1)

    assert not commit().error_code


@pytest.mark.exhaustive
def test_slow_node_returns_when_another_one_fails(scene):
    scene.keep_producing()
    scene.follower.machine.disk_delays.slow_down(SYNCS, 0.6)
    scene.until(lambda: scene.is_out(scene.follower), FAILOVER_S)
    scene.world.run_for(1)
    assert scene.findings(scene.follower) == {Kind.DISK_SLOW, Kind.NODE_DEMOTED}

    scene.third.kill()

    scene.until(lambda: all(scene.follower.node_id in each.isr for each in scene.partitions()), 10)
    scene.assert_writable()


@pytest.mark.exhaustive
def test_slow_node_stays_in_sync_as_a_follower_when_a_topic_needs_all_its_replicas(scene):
    scene.create("pairs", replicas=2)
    scene.keep_producing()
    scene.follower.machine.disk_delays.slow_down(SYNCS, 0.6)

    scene.until(lambda: not scene.led_by(scene.follower), FAILOVER_S)
    moved = scene.partitions()
    scene.world.run_for(5)

    assert scene.partitions() == moved and scene.cluster.is_healed()
    scene.assert_writable("pairs")
    scene.follower.machine.disk_delays.release()
    scene.until(lambda: scene.led_by(scene.follower), 5)


@pytest.mark.exhaustive
def test_controller_hands_over_when_it_cannot_store_an_entry(scene):
    """It does not wait for the demotion of its broker, because it may have none."""
    scene.controller.machine.disk_delays.hang(SYNCS, path_part="metadata")

    scene.create("later", replicas=3)

    scene.until(lambda: scene.follower.quorum.leader_id not in (None, scene.controller.node_id), FAILOVER_S)


@pytest.mark.exhaustive
def test_node_starts_after_a_power_loss_with_metadata_that_it_never_stored(scene):
    scene.keep_producing()
    scene.hang_until_out(scene.follower)
    scene.create("later", replicas=3)

    scene.follower.power_loss()
    scene.follower.machine.disk_delays.release()
    scene.follower.start()

    scene.until(scene.cluster.is_healed, 10)
    scene.assert_writable("later")


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_full", [False, True])
def test_metadata_is_refused_when_the_sick_node_receives_no_more_changes(scene, is_full):
    scene.keep_producing()
    if is_full:
        scene.follower.machine.capacity_bytes = 0
        scene.world.run_for(2)
    else:
        scene.hang_until_out(scene.follower)

    for _ in range(UNACKNOWLEDGED_APPENDS_MAX):
        scene.run(scene.controller.node._services.controller.allocate_producer_ids(1), scene.controller.process)
    scene.world.run_for(1)

    with pytest.raises(Disconnected):
        scene.call(scene.follower, MetadataRequest(topics=None), 12)
    scene.follower.machine.disk_delays.release()
    scene.follower.machine.capacity_bytes = None
    scene.world.run_for(1)
    assert scene.call(scene.follower, MetadataRequest(topics=None), 12).topics


@pytest.mark.exhaustive
@pytest.mark.parametrize("fail", [Scene.hang_until_out, Scene.pause_until_out])
def test_node_waits_longer_after_each_failure_before_it_leads(scene, fail):
    scene.keep_producing()
    waits_s = []
    for _ in range(3):
        fail(scene, scene.controller)
        scene.controller.machine.disk_delays.release()
        began_s = scene.world.now_s
        scene.until(lambda: scene.led_by(scene.controller), 40)
        waits_s.append(scene.world.now_s - began_s)

    assert waits_s[0] + 5 < waits_s[1] < waits_s[2] - 5


def test_node_that_keeps_failing_leads_only_what_no_other_can(scene):
    scene.create("pairs", replicas=2)
    first, second, _ = (scene.cluster.brokers[each] for each in scene.partitions()[0].replicas)
    for _ in range(2):
        scene.pause_until_out(second)
        scene.until(scene.cluster.is_healed, 5)
        scene.world.run_for(1)

    first.kill()
    scene.until(lambda: scene.is_out(first), 5)

    assert not scene.led_by(second)
    assert scene.led_by(second, "pairs")


@pytest.mark.parametrize("role", mostly_exhaustive(["follower", "controller"]))
def test_node_that_was_killed_while_its_disk_hung_replicates_a_recreated_topic(scene, role):
    sick = getattr(scene, role)
    scene.assert_writable()
    sick.machine.disk_delays.hang(SYNCS)
    scene.create("written", replicas=3)
    scene.create("queued", replicas=3)
    assert "queued" in sick.image.topics_by_name
    sick.kill()
    sick.machine.disk_delays.release()
    scene.until(lambda: scene.is_out(sick), 5)
    assert not scene.call(scene.third, delete_request(TOPIC), 6).responses[0].error_code
    address = scene.cluster.bootstrap[scene.third.node_id - 1]
    assert scene.run(admin_create_topic(address, TOPIC, 3, 3)) is ErrorCode.NONE

    sick.start()

    scene.until(lambda: all(sick.node_id in each.isr for each in scene.partitions()), 20)


def checkpointed_offset(broker):
    return int(read_atomic(broker.machine.disk, f"{broker.config.data_directory}/{METADATA_OFFSET}"))


@pytest.mark.parametrize("stops", [False, True])
def test_offset_of_metadata_that_was_applied_during_a_hang_is_stored_afterwards(scene, stops):
    sick = scene.follower
    sick.machine.disk_delays.hang(SYNCS)
    scene.create("other", replicas=3)
    assert "other" in sick.image.topics_by_name
    applied = sick.image.metadata_offset
    assert checkpointed_offset(sick) < applied
    if stops:
        sick.ask_to_stop()
        scene.world.run_for(2)

    sick.machine.disk_delays.release()

    scene.until(lambda: checkpointed_offset(sick) >= applied, 5)


def test_stored_metadata_offset_advances_while_the_disk_stays_behind(scene):
    slow, applied = scene.follower, []
    slow.machine.disk_delays.slow_down(SYNCS, 0.6)

    for number in range(12):
        scene.create(f"topic-{number}", replicas=3)
        applied.append(slow.image.metadata_offset)

    assert applied[-5] <= checkpointed_offset(slow) < applied[-1]
