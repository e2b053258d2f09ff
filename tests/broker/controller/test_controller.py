"""The controller on a quorum of one node: proposals, responses and failures."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Sequence

import pytest
from simulation import SimulatedFilesystem
from support.processes.metadata_node import MetadataNode, registration

from millstream.broker.controller import ConfigChange, NewPartitions, NewTopic
from millstream.broker.metadata import CONSUMER_OFFSETS, RESOURCE_BROKER, RESOURCE_TOPIC, TRANSACTION_STATE, TopicImage
from millstream.broker.metadata_log import WrongDirectory
from millstream.protocol.errors import ErrorCode, KafkaError


def entries(node: MetadataNode) -> int:
    """The number of entries in the metadata log, which is the number of proposals."""
    return node.image.metadata_offset


def alter(node: MetadataNode, changes: Sequence[ConfigChange]) -> None:
    async def run() -> None:
        await node.controller.alter_configs(changes)

    node.run(run())


def test_new_cluster_has_an_id_and_one_broker() -> None:
    with MetadataNode() as node:
        assert node.image.cluster_id == node.meta_properties.cluster_id
        assert len(node.image.cluster_id) == 22
        assert node.image.endpoint(1, "PLAINTEXT") == ("host-1", 9092)


def test_broker_epoch_increases_with_every_start() -> None:
    with MetadataNode() as node:
        first = node.image.brokers[1].broker_epoch
        node.restart()
        assert node.image.brokers[1].broker_epoch > first


def test_concurrent_auto_creations_of_a_topic_share_one_proposal() -> None:
    with MetadataNode() as node:
        before = entries(node)

        async def create_together() -> list[TopicImage]:
            return await asyncio.gather(*(node.auto_create_topic("orders") for _ in range(128)))

        topics = node.run(create_together())
        assert entries(node) == before + 1
        assert {topic.topic_id for topic in topics} == {node.image.topics_by_name["orders"].topic_id}


def test_concurrent_auto_creations_of_different_topics_share_commits() -> None:
    with MetadataNode() as node:
        batches_before = len(node.applied_offsets)

        async def create_together() -> None:
            await asyncio.gather(*(node.auto_create_topic(f"t{i}") for i in range(128)))

        node.run(create_together())
        assert len(node.image.topics_by_name) == 128
        assert len(node.applied_offsets) - batches_before < 10


def test_auto_creation_succeeds_when_a_concurrent_one_is_cancelled() -> None:
    with MetadataNode() as node:

        async def cancel_one() -> TopicImage:
            first = asyncio.ensure_future(node.auto_create_topic("orders"))
            second = asyncio.ensure_future(node.auto_create_topic("orders"))
            await asyncio.sleep(0)
            first.cancel()
            return await second

        assert node.run(cancel_one()).name == "orders"


def test_auto_creation_waits_when_the_topic_is_being_created_explicitly() -> None:
    with MetadataNode() as node:

        async def together() -> TopicImage:
            explicit = asyncio.ensure_future(node.controller.create_topics([NewTopic("a", 7, 1)]))
            await asyncio.sleep(0)
            topic = await node.auto_create_topic("a")
            await explicit
            return topic

        assert len(node.run(together()).partitions) == 7


def test_second_creation_is_refused_only_after_the_first_is_applied() -> None:
    """A client that gets TOPIC_ALREADY_EXISTS must find the topic."""
    with MetadataNode() as node:

        async def together() -> ErrorCode | None:
            first = asyncio.ensure_future(node.controller.create_topics([NewTopic("a")]))
            await asyncio.sleep(0)
            (result,) = await node.controller.create_topics([NewTopic("a")])
            assert "a" in node.image.topics_by_name
            await first
            return result.error.code if result.error else None

        assert node.run(together()) is ErrorCode.TOPIC_ALREADY_EXISTS


def test_auto_created_topic_has_the_default_settings_of_the_broker() -> None:
    with MetadataNode(settings={"num.partitions": "3"}) as node:
        assert len(node.run(node.auto_create_topic("a")).partitions) == 3


def test_auto_creation_is_refused_when_the_name_is_invalid() -> None:
    with MetadataNode() as node:
        before = entries(node)
        with pytest.raises(KafkaError) as refused:
            node.run(node.auto_create_topic("b/ad"))
        assert refused.value.code is ErrorCode.INVALID_TOPIC_EXCEPTION
        assert entries(node) == before


def test_offsets_topic_is_compacted_and_has_its_own_settings() -> None:
    with MetadataNode(settings={"offsets.topic.num.partitions": "5", "num.partitions": "2"}) as node:
        topic = node.run(node.auto_create_topic(CONSUMER_OFFSETS))
        assert topic.internal
        assert len(topic.partitions) == 5
        assert node.image.topic_configs(CONSUMER_OFFSETS) == {
            "cleanup.policy": "compact",
            "compression.type": "producer",
            "segment.bytes": "104857600",
        }


def test_transaction_topic_is_compacted_and_never_elects_an_out_of_sync_leader() -> None:
    with MetadataNode(settings={"transaction.state.log.num.partitions": "5", "num.partitions": "2"}) as node:
        topic = node.run(node.auto_create_topic(TRANSACTION_STATE))
        assert topic.internal
        assert len(topic.partitions) == 5
        assert node.image.topic_configs(TRANSACTION_STATE) == {
            "cleanup.policy": "compact",
            "compression.type": "uncompressed",
            "min.insync.replicas": "1",
            "segment.bytes": "104857600",
            "unclean.leader.election.enable": "false",
        }


def test_no_topic_is_changed_when_the_request_only_validates() -> None:
    with MetadataNode() as node:
        node.run(node.controller.create_topics([NewTopic("b")]))
        before = entries(node)
        (created,) = node.run(node.controller.create_topics([NewTopic("a", 2, 1)], validate_only=True))
        (grown,) = node.run(node.controller.create_partitions([NewPartitions("b", 9)], validate_only=True))
        assert created.error is None
        assert grown.error is None
        assert entries(node) == before


def test_deletion_finds_a_topic_whose_creation_is_not_committed_yet() -> None:
    with MetadataNode() as node:

        async def at_once() -> ErrorCode | None:
            creation = asyncio.ensure_future(node.controller.create_topics([NewTopic("a")]))
            await asyncio.sleep(0)
            (result,) = await node.controller.delete_topics(names=["a"])
            await creation
            return result.error.code if result.error else None

        assert node.run(at_once()) is None
        assert "a" not in node.image.topics_by_name


def test_configs_are_set_and_reset() -> None:
    with MetadataNode() as node:
        node.run(node.auto_create_topic("a"))
        alter(node, [(RESOURCE_TOPIC, "a", {"retention.ms": "5", "segment.ms": "6"})])
        alter(node, [(RESOURCE_TOPIC, "a", {"retention.ms": None})])
        alter(node, [(RESOURCE_BROKER, "", {"log.retention.ms": "7"})])
        assert node.image.topic_configs("a") == {"segment.ms": "6"}
        assert node.image.default_broker_configs() == {"log.retention.ms": "7"}


def test_config_is_not_written_when_its_value_stays_the_same() -> None:
    with MetadataNode() as node:
        node.run(node.controller.create_topics([NewTopic("a", configs={"retention.ms": "5"})]))
        before = entries(node)
        alter(node, [(RESOURCE_TOPIC, "a", {"retention.ms": "5", "segment.ms": None})])
        assert entries(node) == before


def test_all_configs_of_a_request_are_refused_when_one_topic_does_not_exist() -> None:
    with MetadataNode() as node:
        changes = [(RESOURCE_BROKER, "", {"log.retention.ms": "7"}), (RESOURCE_TOPIC, "a", {"retention.ms": "5"})]
        with pytest.raises(KafkaError) as refused:
            alter(node, changes)
        assert refused.value.code is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert not node.image.default_broker_configs()


def test_each_producer_id_is_assigned_once_even_after_a_restart() -> None:
    with MetadataNode() as node:

        async def many() -> list[int]:
            return await asyncio.gather(*(node.controller.next_producer_id() for _ in range(2500)))

        before = entries(node)
        first = node.run(many())
        assert entries(node) == before + 3, "blocks of 1,000, one proposal each"
        node.restart()
        second = node.run(many())
        assert len({*first, *second}) == 5000


def test_next_producer_id_is_assigned_when_the_caller_before_was_cancelled() -> None:
    with MetadataNode() as node:

        async def cancel_first() -> int:
            first = asyncio.ensure_future(node.controller.next_producer_id())
            await asyncio.sleep(0)
            first.cancel()
            return await node.controller.next_producer_id()

        assert node.run(cancel_first()) == 0


def test_pending_and_later_requests_fail_when_a_sync_fails() -> None:
    disk = SimulatedFilesystem()
    node = MetadataNode(disk)
    node.run(node.auto_create_topic("before"))
    disk.fail("datasync", errno.EIO, path_part="metadata")

    async def together() -> list[object]:
        creations = (node.auto_create_topic(f"t{i}") for i in range(5))
        return await asyncio.gather(*creations, return_exceptions=True)

    outcomes = node.run(together())
    assert [isinstance(o, KafkaError) and o.code for o in outcomes] == [ErrorCode.KAFKA_STORAGE_ERROR] * 5
    with pytest.raises(KafkaError) as refused:
        node.run(node.controller.create_topics([NewTopic("later")]))
    assert refused.value.code is ErrorCode.KAFKA_STORAGE_ERROR
    with pytest.raises(KafkaError):
        node.run(node.controller.next_producer_id())
    assert set(node.image.topics_by_name) == {"before"}
    assert len(node.failures) == 1, "the failure is reported once"
    assert not node.quorum.is_leader
    node.close()


def test_unacknowledged_topic_is_complete_or_missing_after_a_power_loss() -> None:
    for seed in range(20):
        disk = SimulatedFilesystem(seed)
        node = MetadataNode(disk)
        disk.fail("datasync", errno.EIO, path_part="metadata")
        with pytest.raises(KafkaError):
            node.run(node.controller.create_topics([NewTopic("a", 50, 1, configs={"retention.ms": "1"})]))
        node.close()
        with MetadataNode(disk.power_loss()) as after:
            topic = after.image.topics_by_name.get("a")
            if topic is None:
                assert not after.image.topic_configs("a")
            else:
                assert len(topic.partitions) == 50
                assert after.image.topic_configs("a") == {"retention.ms": "1"}


def test_start_is_refused_when_the_metadata_log_belongs_to_another_cluster() -> None:
    with MetadataNode() as node, pytest.raises(WrongDirectory, match="another data directory"):
        node.run(node.controller.begin_cluster("AAAAAAAAAAAAAAAAAAAAAA"))


THREE_VOTERS = {
    "listeners": "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.voters": "1@host-1:9093,2@host-2:9093,3@host-3:9093",
}


def replicas_of(topic: TopicImage) -> set[int]:
    return {len(partition.replicas) for partition in topic.partitions}


def test_topics_get_three_replicas_by_default_when_three_voters_are_brokers() -> None:
    with MetadataNode(settings=THREE_VOTERS) as node:
        node.propose(registration(2))
        with pytest.raises(KafkaError) as refused:
            node.run(node.auto_create_topic("early"))
        assert refused.value.code is ErrorCode.INVALID_REPLICATION_FACTOR

        node.propose(registration(3), registration(4))
        assert replicas_of(node.run(node.auto_create_topic("orders"))) == {3}
        assert replicas_of(node.run(node.auto_create_topic(CONSUMER_OFFSETS))) == {3}
        assert node.image.topic_configs(CONSUMER_OFFSETS)["min.insync.replicas"] == "2"


def test_topics_get_two_replicas_by_default_when_two_brokers_are_registered() -> None:
    with MetadataNode() as node:
        node.propose(registration(2))
        assert replicas_of(node.run(node.auto_create_topic("orders"))) == {2}
        assert replicas_of(node.run(node.auto_create_topic(CONSUMER_OFFSETS))) == {2}
        assert "min.insync.replicas" not in node.image.topic_configs(CONSUMER_OFFSETS)


def test_configured_replication_factor_applies_to_new_topics() -> None:
    factors = {"default.replication.factor": "1", "offsets.topic.replication.factor": "2"}
    with MetadataNode(settings=factors) as node:
        node.propose(registration(2), registration(3))
        assert replicas_of(node.run(node.auto_create_topic("orders"))) == {1}
        assert replicas_of(node.run(node.auto_create_topic(CONSUMER_OFFSETS))) == {2}
