"""Replicas that are not in sync, but have all committed records (KIP-966)."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.processes.images import TOPIC_ID, after, cluster_of, epoch_of

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.broker_registry import (
    Heartbeat,
    Registration,
    decide_fence,
    decide_heartbeat,
    decide_registration,
)
from millstream.broker.controller.eligible_replicas import complete_records
from millstream.broker.metadata import (
    NO_LEADER,
    RESOURCE_BROKER,
    RESOURCE_TOPIC,
    SUPPORTED,
    BrokerChangeRecord,
    ConfigRecord,
    MetadataImage,
    MetadataRecord,
    PartitionChangeRecord,
    PartitionImage,
    PublishedSettings,
    ReplicaReport,
    ReplicaState,
    TopicRecord,
    settings_record,
)


def minimum_of(node_id: int, minimum: int) -> ConfigRecord:
    return settings_record(node_id, PublishedSettings(True, True, {"min.insync.replicas": str(minimum)}))


def never(topic: str) -> bool:
    return False


def cluster(isr: tuple[int, ...] = (1, 2, 3)) -> MetadataImage:
    image = cluster_of(3, partitions=[((1, 2, 3), isr, 1)])
    return after(image, [minimum_of(each, 2) for each in image.brokers])


def commit(image: MetadataImage, *records: MetadataRecord) -> MetadataImage:
    return after(image, complete_records(image, records))


def with_isr(image: MetadataImage, *isr: int) -> MetadataImage:
    return commit(image, PartitionChangeRecord(TOPIC_ID, 0, isr=list(isr)))


def partition_of(image: MetadataImage) -> PartitionImage:
    return image.topics_by_id[TOPIC_ID].partitions[0]


def test_replica_is_eligible_when_nothing_is_committed_without_it() -> None:
    image = with_isr(cluster(), 1, 2)
    assert partition_of(image).eligible_replicas == ()
    image = with_isr(image, 1)
    assert partition_of(image).eligible_replicas == (2,)
    assert partition_of(with_isr(image, 1, 3)).eligible_replicas == ()


def test_replica_is_eligible_when_only_one_machine_is_left_in_sync() -> None:
    """Two replicas on one machine count as one for the minimum, so nothing is committed without the third."""
    image = cluster()
    brokers = {
        each.node_id: replace(each, machine="b" if each.node_id == 3 else "a") for each in image.brokers.values()
    }
    assert partition_of(with_isr(replace(image, brokers=brokers), 1, 2)).eligible_replicas == (3,)


def test_replica_is_not_eligible_any_more_when_fewer_machines_lower_the_minimum() -> None:
    """All brokers turn out to run on one machine. The leader then commits records without the others."""
    image = with_isr(cluster(), 1)
    assert partition_of(image).eligible_replicas == (2, 3)
    for node_id in (1, 2, 3):
        image = commit(image, BrokerChangeRecord(node_id, epoch_of(node_id), machine="a"))
    assert partition_of(image).eligible_replicas == ()


def test_replica_is_not_eligible_when_it_leaves_because_its_broker_restarts_on_the_machine_of_the_leader() -> None:
    """The setting `broker.machine` is new. The leader commits records alone from this moment on."""
    image = commit(cluster((1, 2)), PartitionChangeRecord(TOPIC_ID, 0, replicas=[1, 2]))
    image = commit(image, BrokerChangeRecord(1, epoch_of(1), machine="a"))
    restarted = Registration(2, b"another process.", {"PLAINTEXT": ("host-2", 9092)}, features=SUPPORTED, machine="a")
    records, _ = decide_registration(image, restarted, has_valid_session=False)
    image = commit(image, *records)
    assert (partition_of(image).isr, partition_of(image).eligible_replicas) == ((1,), ())


def test_replica_stays_eligible_when_a_machine_gets_a_name_and_the_minimum_does_not_change() -> None:
    image = with_isr(cluster((1, 2)), 1)
    image = commit(image, BrokerChangeRecord(1, epoch_of(1), machine="a"))
    assert partition_of(image).eligible_replicas == (2,)


def test_eligible_replica_leads_when_the_last_in_sync_replica_lost_its_files() -> None:
    image = with_isr(cluster((1, 2)), 1)
    image = commit(image, *decide_fence(image, 1))
    assert partition_of(image).leader == NO_LEADER
    lost = {(TOPIC_ID, 0): ReplicaReport(ReplicaState.LOST_RECORDS, 0)}
    heartbeat = Heartbeat(1, epoch_of(1), image.metadata_offset, replica_reports=lost)
    image = commit(image, *decide_heartbeat(image, heartbeat, may_be_unclean=never).records)
    now = partition_of(image)
    assert (now.leader, now.isr, now.eligible_replicas) == (2, (2,), ())


def test_replica_that_lost_its_files_is_not_eligible() -> None:
    image = with_isr(cluster((1, 2)), 1)
    lost = {(TOPIC_ID, 0): ReplicaReport(ReplicaState.NEVER_WRITTEN, 0)}
    heartbeat = Heartbeat(2, epoch_of(2), image.metadata_offset, replica_reports=lost)
    image = commit(image, *decide_heartbeat(image, heartbeat, may_be_unclean=never).records)
    assert partition_of(image).eligible_replicas == ()


def test_no_replica_is_eligible_when_the_required_number_of_replicas_changes() -> None:
    """The leader may commit records without them from now on."""
    image = with_isr(cluster((1, 2)), 1)
    image = commit(image, ConfigRecord(RESOURCE_TOPIC, "orders", "min.insync.replicas", "1"))
    assert partition_of(image).eligible_replicas == ()


def test_no_replica_is_eligible_after_an_unclean_election() -> None:
    image = commit(cluster((1, 2)), PartitionChangeRecord(TOPIC_ID, 0, isr=[3], leader=3, is_unclean=True))
    assert partition_of(image).eligible_replicas == ()
    assert partition_of(image).unclean_leader_epoch == partition_of(image).leader_epoch


def test_no_replica_is_eligible_while_the_leader_has_not_published_its_minimum():
    image = after(cluster((1, 2)), [settings_record(1, None)])
    assert partition_of(with_isr(image, 1)).eligible_replicas == ()


@pytest.mark.parametrize(("minimum", "eligible"), [(1, ()), (2, (2,))])
def test_replica_stays_eligible_in_an_upgrade_only_if_the_leader_had_the_same_minimum(minimum, eligible):
    image = after(with_isr(cluster((1, 2)), 1), [settings_record(1, None)])
    assert partition_of(commit(image, minimum_of(1, minimum))).eligible_replicas == eligible


def test_replica_stays_eligible_until_the_last_node_has_lowered_the_minimum():
    image = commit(with_isr(cluster((1, 2)), 1), minimum_of(1, 1), minimum_of(2, 1))
    assert partition_of(image).eligible_replicas == (2,)
    assert partition_of(commit(image, minimum_of(3, 1))).eligible_replicas == ()


def test_replica_stays_eligible_when_another_topic_gets_a_minimum():
    records = (
        TopicRecord("other", b"another topic id"),
        ConfigRecord(RESOURCE_TOPIC, "other", "min.insync.replicas", "1"),
    )
    assert partition_of(commit(with_isr(cluster((1, 2)), 1), *records)).eligible_replicas == (2,)


@pytest.mark.parametrize(
    ("record", "added"),
    [(minimum_of(3, 3), 1), (ConfigRecord(RESOURCE_BROKER, "", "min.insync.replicas", "3"), 1), (minimum_of(3, 1), 0)],
)
def test_partition_gets_a_new_epoch_only_when_its_minimum_rises(record, added):
    image = cluster()
    assert partition_of(commit(image, record)).partition_epoch == partition_of(image).partition_epoch + added


UNSET = PublishedSettings.of(BrokerConfig.from_properties({}))
WITHOUT_THE_DEFAULT = PublishedSettings(True, True, {})


def with_default_minimum():
    return commit(cluster(), *(settings_record(each, UNSET) for each in (1, 2, 3)))


@pytest.mark.parametrize(
    ("record", "eligible"),
    [
        (ConfigRecord(RESOURCE_BROKER, "", "log.retention.ms", "1"), (2, 3)),
        (minimum_of(3, 2), (2, 3)),
        (minimum_of(3, 1), ()),
        (ConfigRecord(RESOURCE_BROKER, "3", "min.insync.replicas", "1"), ()),
        (settings_record(3, WITHOUT_THE_DEFAULT), ()),
        (PartitionChangeRecord(TOPIC_ID, 0, replicas=[1, 2]), ()),
    ],
)
def test_replica_is_eligible_only_while_the_default_minimum_of_two_holds(record, eligible):
    image = with_isr(with_default_minimum(), 1)
    assert partition_of(image).eligible_replicas == (2, 3)
    assert partition_of(commit(image, record)).eligible_replicas == eligible


def test_replica_that_a_reassignment_adds_does_not_raise_the_default_minimum():
    image = commit(with_default_minimum(), PartitionChangeRecord(TOPIC_ID, 0, isr=[1, 2], adding_replicas=[3]))
    assert partition_of(with_isr(image, 1)).eligible_replicas == ()


def test_partition_gets_a_new_epoch_when_the_last_node_learns_the_default_minimum():
    image = commit(with_default_minimum(), settings_record(3, WITHOUT_THE_DEFAULT))
    upgraded = commit(image, settings_record(3, UNSET))
    assert partition_of(upgraded).partition_epoch == partition_of(image).partition_epoch + 1
