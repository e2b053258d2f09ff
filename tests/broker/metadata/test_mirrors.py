"""Mirrors in the metadata: which partitions are copies, what their logs delete, and upgrades."""

from __future__ import annotations

import dataclasses

import pytest

from millstream.broker.metadata import (
    EMPTY_IMAGE,
    RESOURCE_TOPIC,
    ConfigRecord,
    LeaderEpochRecord,
    MetadataDelta,
    MetadataImage,
    MetadataRecord,
    MirrorPartitionRecord,
    MirrorRecord,
    MirrorTopicRecord,
    PartitionRecord,
    RemoveMirrorRecord,
    RemoveTopicRecord,
    StateKind,
    TopicRecord,
    decode_records,
    decode_snapshot,
    encode_snapshot,
)
from millstream.broker.metadata.mirrors import MirrorEvent, MirrorEventKind, MirrorPartition, MirrorState

ID, SOURCE_ID = b"i" * 16, b"s" * 16
TOPIC = [
    TopicRecord("orders", ID),
    PartitionRecord(ID, 0, [1], [1], 1),
    PartitionRecord(ID, 1, [1], [1], 1),
    ConfigRecord(RESOURCE_TOPIC, "orders", "retention.ms", "5000"),
]
MIRROR = MirrorRecord("main", "source", {"bootstrap.servers": "h:1", "sasl.jaas.config": "secret"})
COPY = MirrorTopicRecord(ID, "main", SOURCE_ID, MirrorState.MIRRORING)


def replayed(*records: MetadataRecord, base: MetadataImage = EMPTY_IMAGE) -> MetadataImage:
    delta = MetadataDelta(base)
    delta.replay_all(records)
    return delta.complete(base.metadata_offset + 1)


def test_partition_of_a_copy_belongs_to_its_mirror_until_it_is_stopped() -> None:
    image = replayed(*TOPIC, MIRROR, COPY)
    assert (image.mirror_of(ID, 0), image.mirror_of(ID, 1)) == ("main", "main")
    stopped = MirrorPartition(state=MirrorState.STOPPED, end_offset=7, leader_epoch=3)
    image = replayed(MirrorPartitionRecord(ID, 1, stopped), base=image)
    assert (image.mirror_of(ID, 0), image.mirror_of(ID, 1)) == ("main", "")


def test_log_of_a_copy_deletes_nothing_by_itself() -> None:
    image = replayed(*TOPIC, MIRROR, COPY)
    assert image.topic_configs("orders") == {"retention.ms": "5000"}
    assert image.log_configs("orders")["retention.ms"] == "-1"
    image = replayed(MirrorTopicRecord(ID, "main", SOURCE_ID, MirrorState.STOPPED), base=image)
    assert image.log_configs("orders") == {"retention.ms": "5000"}


@pytest.mark.parametrize("removal", [RemoveMirrorRecord("main"), RemoveTopicRecord(ID)])
def test_copy_is_forgotten_when_its_mirror_or_topic_is_removed(removal: MetadataRecord) -> None:
    image = replayed(removal, base=replayed(*TOPIC, MIRROR, COPY))
    assert not image.mirror_topics


def test_mirror_remembers_a_promoted_topic_that_was_deleted() -> None:
    """Otherwise the topic would come back, with the records of the source."""
    stopped = MirrorTopicRecord(ID, "main", SOURCE_ID, MirrorState.STOPPED)
    image = replayed(RemoveTopicRecord(ID), base=replayed(*TOPIC, MIRROR, stopped))
    assert image.mirrors["main"].deleted_topics == {"orders"}
    _, records = decode_snapshot(encode_snapshot(image))
    assert replayed(*records).mirrors == image.mirrors


def test_copy_can_be_deleted_and_created_again_in_one_delta() -> None:
    """It has the same id again, and a node that starts applies everything since its snapshot at once."""
    base = replayed(*TOPIC, MIRROR, COPY)
    delta = MetadataDelta(base)
    delta.replay_all([RemoveTopicRecord(ID), *TOPIC, COPY, RemoveTopicRecord(ID), *TOPIC, COPY])
    image = delta.complete(2)
    assert [topic.name for topic in delta.deleted_topics] == ["orders"]
    assert [topic.name for topic in delta.created_topics] == ["orders"]
    assert (image.topics_by_name, image.mirror_topics) == (base.topics_by_name, base.mirror_topics)
    assert image.mirrors["main"].deleted_copies == {ID}


def test_events_of_a_partition_stay_when_its_topic_changes_the_state() -> None:
    event = MirrorEvent(MirrorEventKind.EXPIRED, 1000, 5, 9)
    failed = MirrorPartition(state=MirrorState.FAILED, reason="why", lost_records=4, events=(event,))
    image = replayed(*TOPIC, MIRROR, COPY, MirrorPartitionRecord(ID, 0, failed))
    assert image.mirror_topics[ID].state_of(0) is MirrorState.FAILED
    image = replayed(MirrorTopicRecord(ID, "main", SOURCE_ID, MirrorState.PAUSED), base=image)
    copy = image.mirror_topics[ID]
    assert copy.state_of(0) is MirrorState.PAUSED
    assert copy.partition(0).events == (event,)


def test_snapshot_restores_mirrors() -> None:
    status = MirrorPartition(lost_records=4, events=(MirrorEvent(MirrorEventKind.CUT, 1000, 5, 9),))
    image = replayed(*TOPIC, MIRROR, COPY, MirrorPartitionRecord(ID, 1, status))
    offset, records = decode_snapshot(encode_snapshot(image))
    restored = replayed(*records)
    assert dataclasses.replace(restored, metadata_offset=offset) == image


def test_leader_epoch_rises_to_that_of_the_source() -> None:
    [first, second] = replayed(*TOPIC, LeaderEpochRecord(ID, 1, 40)).topics_by_id[ID].partitions
    assert (first.leader_epoch, second.leader_epoch, second.partition_epoch) == (0, 40, 1)


def test_settings_of_a_mirror_are_not_in_its_repr() -> None:
    image = replayed(MIRROR)
    assert "secret" not in f"{MIRROR}{image}"


def test_metadata_that_level_30_has_written_can_be_read() -> None:
    # One entry of format 7: a partition with an eligible replica.
    written = bytes.fromhex(
        "920791" "8a" "a46b696e64a9706172746974696f6e" "a8746f7069635f6964c410" + "69" * 16 + "a9706172746974696f6e00"
        "a87265706c69636173920102" "a3697372" "9101" "a66c656164657201" "ac6c65616465725f65706f636805"
        "af706172746974696f6e5f65706f636802" "b1656c696769626c655f7265706c69636173" "9102"
        "b4756e636c65616e5f6c65616465725f65706f636804"
    )  # fmt: skip
    expected = PartitionRecord(ID, 0, [1, 2], [1], 1, 5, 2, eligible_replicas=[2], unclean_leader_epoch=4)
    assert decode_records(written) == [expected]


COPIED = {StateKind[name] for name in ("RECORDS", "SETTINGS", "OFFSETS", "JOBS", "ACLS", "SCHEMAS")}


@pytest.mark.parametrize("state", MirrorState)
def test_only_a_running_copy_gets_everything_and_a_promoted_one_nothing(state):
    assert all(map(state.copies, COPIED)) == (state is MirrorState.MIRRORING)
    assert not (state.is_promoted and any(state.copies(kind, on_command=True) for kind in COPIED))


def test_paused_copy_gets_offsets_only_on_command():
    assert not MirrorState.PAUSED.copies(StateKind.OFFSETS)
    assert MirrorState.PAUSED.copies(StateKind.OFFSETS, on_command=True)


def test_cut_counts_until_the_log_has_grown_past_it():
    events = MirrorEvent(MirrorEventKind.CUT, 0, 10, 60), MirrorEvent(MirrorEventKind.EXPIRED, 0, 20, 30)
    assert [MirrorPartition(events=events).has_cut_from(end) for end in (9, 10, 11)] == [True, True, False]
