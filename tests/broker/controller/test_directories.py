"""Replicas of a broker that comes back with another disk (KIP-858)."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from support.processes.images import TOPIC_ID, PartitionSpec, after, change_of, cluster_of, epoch_of

from millstream.broker.controller.broker_registry import (
    Heartbeat,
    Registration,
    decide_fence,
    decide_heartbeat,
    decide_registration,
    decide_unregistration,
)
from millstream.broker.controller.elect_leaders import decide_elections
from millstream.broker.controller.leadership import Successors, decide_preferred_leaders
from millstream.broker.controller.lost_replicas import decide_found_replicas
from millstream.broker.controller.reassignment import Reassignment, decide_reassignments
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    NO_LEADER,
    MetadataDelta,
    MetadataImage,
    PartitionChangeRecord,
    PartitionImage,
    ReplicaReport,
    ReplicaState,
    awaited_replicas,
    decode_snapshot,
    encode_snapshot,
)
from millstream.protocol.errors import ErrorCode, KafkaError

OLD, NEW, NEWER = b"o" * 16, b"n" * 16, b"N" * 16
PLACE = ("orders", 0)


def never(topic: str) -> bool:
    return False


def always(topic: str) -> bool:
    return True


MayBeUnclean = Callable[[str], bool]


def start(
    image: MetadataImage,
    node_id: int,
    directory: bytes,
    unclean: MayBeUnclean = never,
    *,
    metadata_offset: int = -1,
    incomplete: frozenset[tuple[bytes, int]] = frozenset(),
) -> MetadataImage:
    """Register this broker with this directory, and unfence it."""
    registration = Registration(
        node_id,
        incarnation_id=image.metadata_offset.to_bytes(16, "big"),
        endpoints={"PLAINTEXT": (f"host-{node_id}", 9092)},
        directory_id=directory,
        metadata_offset=metadata_offset,
        incomplete_partitions=incomplete,
    )
    records, epoch = decide_registration(image, registration, has_valid_session=False)
    image = after(image, records)
    heartbeat = Heartbeat(node_id, epoch, image.metadata_offset)
    return after(image, decide_heartbeat(image, heartbeat, may_be_unclean=unclean).records)


def cluster(*partitions: PartitionSpec) -> MetadataImage:
    """Three brokers, each with its original directory."""
    return cluster_of(3, partitions=partitions, directory_id=OLD)


def stop(image: MetadataImage, node_id: int, unclean: MayBeUnclean = never) -> MetadataImage:
    return after(image, decide_fence(image, node_id))


def partition_of(image: MetadataImage) -> PartitionImage:
    return image.topics_by_name["orders"].partitions[0]


def test_last_in_sync_replica_does_not_lead_when_it_has_a_new_disk() -> None:
    """It would lead with an empty log, and acknowledged records would be lost silently."""
    image = start(stop(cluster(((1, 2), (1,), 1)), 1), 1, NEW)
    now = partition_of(image)
    assert (now.leader, now.isr, now.last_directory) == (NO_LEADER, (1,), OLD)


def test_last_in_sync_replica_does_not_lead_when_it_has_a_new_disk_before_it_was_fenced() -> None:
    image = start(cluster(((1, 2), (1,), 1)), 1, NEW)
    now = partition_of(image)
    assert (now.leader, now.isr, now.leader_epoch) == (NO_LEADER, (1,), 1)


def test_last_in_sync_replica_leads_when_its_original_disk_is_back() -> None:
    image = start(start(start(cluster(((1, 2), (1,), 1)), 1, NEW), 1, NEWER), 1, OLD)
    now = partition_of(image)
    assert (now.leader, now.isr, now.last_directory) == (1, (1,), b"")


def test_restarted_broker_leads_the_same_partitions_when_it_has_the_same_disk() -> None:
    assert partition_of(start(cluster(((1, 2), (1,), 1)), 1, OLD)).leader == 1


def test_broker_leads_when_its_former_directory_is_unknown() -> None:
    assert partition_of(start(cluster_of(1, partitions=[((1,), (1,), 1)]), 1, NEW)).leader == 1


def test_other_in_sync_replica_leads_when_a_broker_has_a_new_disk() -> None:
    now = partition_of(start(cluster(((1, 2, 3), (1, 2), 1)), 1, NEW))
    assert (now.leader, now.isr, now.last_directory) == (2, (2,), b"")


@pytest.mark.parametrize(
    "found", [{"metadata_offset": epoch_of(1) - 1}, {"incomplete": frozenset({(TOPIC_ID, 0)})}], ids=["old copy", "log"]
)
def test_replica_that_lost_records_does_not_lead_when_the_in_sync_set_has_others(found: dict[str, Any]) -> None:
    """Otherwise the others would truncate their logs to the one of this replica."""
    image = cluster(((1, 2), (1, 2), 1))
    for node_id in (1, 2):
        image = after(image, decide_fence(image, node_id, successors=Successors({1, 2})))
    image = start(image, 1, OLD, **found)
    assert (partition_of(image).leader, partition_of(image).isr) == (NO_LEADER, (2,))
    assert partition_of(start(image, 2, OLD)).leader == 2


def test_replica_that_lost_records_leads_when_no_other_was_in_sync() -> None:
    assert partition_of(start(cluster(((1,), (1,), 1)), 1, OLD, metadata_offset=0)).leader == 1


def test_broker_with_a_new_disk_leads_when_unclean_elections_are_enabled() -> None:
    image = start(stop(cluster(((1,), (1,), 1)), 1, always), 1, NEW, unclean=always)
    assert (partition_of(image).leader, partition_of(image).last_directory) == (1, b"")


def test_unclean_election_chooses_a_broker_with_a_new_disk_only_if_no_other_replica_is_left() -> None:
    for replicas, leader in (((1,), 1), ((1, 2), 2)):
        image = start(cluster((replicas, (1,), 1)), 1, NEW)
        records, outcomes = decide_elections(image, [PLACE], unclean=True)
        assert outcomes == [None]
        now = change_of(image, records)
        assert (now.leader, now.isr, now.last_directory) == (leader, (leader,), b"")


def test_broker_with_a_new_disk_is_not_elected_by_clean_elections_or_reassignments() -> None:
    """Covers the election of the preferred leader, the balancing of leaders and reassignments."""
    image = start(cluster(((1, 2), (1,), 1)), 1, NEW)
    _, outcomes = decide_elections(image, [PLACE], unclean=False)
    assert isinstance(outcomes[0], KafkaError) and outcomes[0].code is ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
    assert decide_preferred_leaders(image) == []
    for target in ([1], [1, 3], [1, 2]):
        records, _ = decide_reassignments(image, [Reassignment("orders", 0, target)])
        assert change_of(image, records).leader == NO_LEADER


def test_partition_waits_for_the_former_directory_when_its_broker_was_unregistered() -> None:
    image = stop(cluster(((1, 2), (1,), 1)), 1)
    image = after(image, decide_unregistration(image, 1))
    assert partition_of(start(image, 1, NEW)).leader == NO_LEADER
    assert partition_of(start(image, 1, OLD)).leader == 1


def without_leader(*, eligible: int) -> MetadataImage:
    """Broker 1 has the only in-sync replica. All brokers are stopped."""
    image = after(cluster(((1, 2), (1,), 1)), [PartitionChangeRecord(TOPIC_ID, 0, eligible_replicas=[eligible])])
    return stop(stop(image, 2), 1)


def test_eligible_replica_leads_when_it_starts_with_its_files() -> None:
    image = start(without_leader(eligible=2), 1, NEW)
    assert (partition_of(image).leader, partition_of(image).last_directory) == (NO_LEADER, OLD)
    now = partition_of(start(image, 2, OLD))
    assert (now.leader, now.isr, now.eligible_replicas) == (2, (2,), ())


@pytest.mark.parametrize("found", [{"directory": NEW}, {"directory": OLD, "metadata_offset": 0}], ids=["disk", "copy"])
def test_partition_waits_for_its_former_directory_when_the_eligible_replica_lost_records(found: dict[str, Any]) -> None:
    image = start(start(without_leader(eligible=2), 1, NEW), 2, **found)
    assert (partition_of(image).leader, partition_of(image).isr) == (NO_LEADER, (1,))
    assert partition_of(start(image, 1, OLD, metadata_offset=0)).leader == 1


def test_eligible_replica_is_preferred_to_an_old_copy_of_the_in_sync_one() -> None:
    image = start(without_leader(eligible=2), 1, OLD, metadata_offset=0)
    assert partition_of(image).leader == NO_LEADER
    assert awaited_replicas(image, partition_of(image)) == ((1, True), (2, False))
    assert partition_of(start(image, 2, OLD)).leader == 2


def test_old_copy_leads_when_the_eligible_replica_lost_records() -> None:
    image = start(start(without_leader(eligible=2), 1, OLD, metadata_offset=0), 2, NEW)
    whole = {1: {(TOPIC_ID, 0): ReplicaReport(ReplicaState.WHOLE, 0, last_epoch=0, end_offset=5)}}
    assert change_of(image, decide_found_replicas(image, 1, whole)).leader == 1


def test_snapshot_contains_the_directory_that_a_partition_waits_for() -> None:
    image = start(cluster(((1, 2), (1,), 1)), 1, NEW)
    _, records = decode_snapshot(encode_snapshot(image))
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all(records)
    restored = delta.complete(image.metadata_offset)
    assert partition_of(restored) == partition_of(image)
    assert restored.brokers == image.brokers
