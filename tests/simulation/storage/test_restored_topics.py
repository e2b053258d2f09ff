"""A mirror brings a deleted topic back from a backup, so a node gets a partition with a former id."""

from __future__ import annotations

from random import Random

from millstream.broker.controller.mirrors import AddMirroredTopics, SetMirror, SetTopicState, SourceTopic
from millstream.broker.metadata import MirrorState
from millstream.protocol.messages.topics import DeleteTopicsRequest, DeleteTopicState
from simulation.invariants.history import History
from simulation.machines.mirror_source import CLUSTER_ID, SimulatedSource, use_simulated_sources
from simulation.replication.test_cluster_scenarios import TOPIC, leader_of
from simulation.replication.test_start_inside_batch import call, offsets_of, produce
from simulation.replication.test_transaction_scenarios import create_topic, start_cluster
from simulation.workloads.mirrored_topics import MIRROR, SETTINGS, carry_out


def restore(cluster, broker, topic_id):
    """Create the topic with this id through a mirror of an empty source, and make it writable."""
    world = cluster.world
    use_simulated_sources(world)
    world.mirror_source = SimulatedSource(world, History(lambda: 0.0), Random(1), "other", 1)
    world.mirror_source.stop()

    async def change():
        await carry_out(broker.node, SetMirror(MIRROR, CLUSTER_ID, SETTINGS, is_new=True))
        await carry_out(broker.node, AddMirroredTopics(MIRROR, [SourceTopic(TOPIC, topic_id, [0])]))
        await carry_out(broker.node, SetTopicState(MIRROR, [topic_id], MirrorState.STOPPING))

    def is_writable():
        topics = [each.image.mirror_topics.get(topic_id) for each in cluster.running]
        return all(topic is not None and topic.state == MirrorState.STOPPED for topic in topics)

    broker.process.spawn(change())
    world.poll_until(is_writable, within_s=30, what="the topic is writable")


def test_restored_topic_has_its_new_records_on_each_node_after_a_power_failure():
    cluster, _ = start_cluster({"log.flush.offset.checkpoint.interval.ms": "600000"})
    brokers = list(cluster.brokers.values())
    create_topic(cluster, TOPIC, list(cluster.brokers))
    produce(cluster, leader_of(cluster), 3)
    for broker in brokers:
        broker.process.spawn(broker.node._housekeeping.compact_everything())  # for its checkpoint
    produce(cluster, leader_of(cluster), 3)
    topic_id = brokers[0].image.topics_by_name[TOPIC].topic_id
    call(cluster, brokers[0], DeleteTopicsRequest(topics=[DeleteTopicState(name=TOPIC)], timeout_ms=15_000), 6)
    restore(cluster, brokers[0], topic_id)
    produce(cluster, leader_of(cluster), 2)
    expected, opened = offsets_of(leader_of(cluster)), {}

    def have_all_opened():
        for broker in filter(offsets_of, brokers):
            opened.setdefault(broker, offsets_of(broker))
        return len(opened) == len(brokers)

    for broker in brokers:
        broker.power_loss()
    cluster.start()
    cluster.world.run_until(have_all_opened, within_s=60)

    assert set(opened.values()) == {expected}
    cluster.world.close()
