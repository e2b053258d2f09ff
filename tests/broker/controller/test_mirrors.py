"""Decisions about mirrors: new copies, leader epochs, states, and reports of leaders."""

from __future__ import annotations

import msgspec
import pytest

from millstream.broker.config import load_config
from millstream.broker.controller.mirrors import (
    EPOCH_STEP,
    AddMirroredTopics,
    Change,
    PartitionReport,
    Refusals,
    RemoveMirror,
    ResumeFailed,
    SentChange,
    SetMirror,
    SetSentOffsets,
    SetTopicState,
    SourceTopic,
    decide_mirror_change,
    settings_checksum,
)
from millstream.broker.extensions.mirrors.incoming.mirrored_partition import with_event
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    METADATA_VERSION,
    BrokerEndpoint,
    BrokerRegistrationRecord,
    FeatureLevelRecord,
    MetadataDelta,
    MetadataImage,
    MirrorEventKind,
    MirrorPartition,
    MirrorState,
    PartitionRecord,
    RemoveTopicRecord,
    SentOffsets,
    SentProgress,
    TopicRecord,
    decode_snapshot,
    encode_snapshot,
)
from millstream.protocol.errors import KafkaError

CONFIG = load_config(environ={})
SOURCE_ID, FRESH_ID = b"s" * 16, b"f" * 16
MIRROR = SetMirror("main", "source", {"bootstrap.servers": "h:1"}, is_new=True)
ORDERS = SourceTopic("orders", SOURCE_ID, [7, 0])
CUT = with_event(MirrorPartition(), MirrorEventKind.CUT, 3, 9, 0)


class Cluster:
    """The metadata of a cluster with one broker, which `decide` changes."""

    def __init__(self, level: int = 31) -> None:
        self.image: MetadataImage = EMPTY_IMAGE
        endpoint = BrokerEndpoint("PLAINTEXT", "h", 1)
        self.replay(FeatureLevelRecord(METADATA_VERSION, level), BrokerRegistrationRecord(1, 1, b"i" * 16, [endpoint]))

    def replay(self, *records: object) -> None:
        delta = MetadataDelta(self.image)
        delta.replay_all(records)  # type: ignore[arg-type]
        self.image = delta.complete(self.image.metadata_offset + 1)

    def decide(self, change: Change) -> Refusals:
        records, refusals = decide_mirror_change(self.image, CONFIG, change, make_uuid=lambda: FRESH_ID)
        self.replay(*records)
        if not isinstance(change, PartitionReport):  # its leader epoch may be over
            again, _ = decide_mirror_change(self.image, CONFIG, change, make_uuid=lambda: FRESH_ID)
            assert not again, "a repeated request changes nothing"
        return refusals

    def report(self, partition: int, status: MirrorPartition | None = None, **fields: object) -> None:
        leader_epoch = self.image.topics_by_id[SOURCE_ID].partitions[partition].leader_epoch
        self.decide(PartitionReport(1, SOURCE_ID, partition, leader_epoch, status, **fields))  # type: ignore[arg-type]

    def state(self, partition: int = 0) -> MirrorState:
        return self.image.mirror_topics[SOURCE_ID].state_of(partition)

    def leader_epoch(self, partition: int) -> int:
        return self.image.topics_by_id[SOURCE_ID].partitions[partition].leader_epoch


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster()
    cluster.decide(MIRROR)
    cluster.decide(AddMirroredTopics("main", [ORDERS]))
    return cluster


def test_copy_gets_the_id_and_higher_leader_epochs_of_its_source(cluster: Cluster) -> None:
    assert cluster.image.topics_by_name["orders"].topic_id == SOURCE_ID
    assert [cluster.leader_epoch(0), cluster.leader_epoch(1)] == [7 + EPOCH_STEP, EPOCH_STEP]
    assert cluster.state() is MirrorState.MIRRORING


def test_copy_gets_another_id_when_that_of_its_source_is_used(cluster: Cluster) -> None:
    cluster.decide(AddMirroredTopics("main", [SourceTopic("payments", SOURCE_ID, [0])]))
    assert cluster.image.topics_by_name["payments"].topic_id == FRESH_ID


def test_topic_that_exists_is_only_replaced_on_request(cluster: Cluster) -> None:
    cluster.decide(SetMirror("other", "elsewhere", {}, is_new=True))
    refusals = cluster.decide(AddMirroredTopics("other", [ORDERS]))
    assert "the mirror main copies a topic with this name" in refusals["orders"]


def test_topic_of_the_schema_registry_is_not_copied_while_that_runs(cluster: Cluster) -> None:
    config = load_config(environ={}, settings=["schema.registry.enable=true"])
    change = AddMirroredTopics("main", [SourceTopic("_schemas", b"p" * 16, [0])])
    records, refusals = decide_mirror_change(cluster.image, config, change, make_uuid=lambda: FRESH_ID)
    assert (records, "--schema-registry" in refusals["_schemas"]) == ([], True)


def test_copy_keeps_all_records_until_it_has_the_retention_of_its_source(cluster: Cluster) -> None:
    assert cluster.image.topic_configs("orders") == {"retention.ms": "-1", "retention.bytes": "-1"}
    settings = {"bootstrap.servers": "h:1", "topic.properties.exclude": "retention.ms,segment.*"}
    cluster.decide(SetMirror("other", "elsewhere", settings, is_new=True))
    cluster.decide(AddMirroredTopics("other", [SourceTopic("payments", b"p" * 16, [0])]))
    assert cluster.image.topic_configs("payments") == {"retention.bytes": "-1"}


def test_topic_of_another_origin_is_never_replaced(cluster: Cluster) -> None:
    cluster.replay(TopicRecord("payments", FRESH_ID), PartitionRecord(FRESH_ID, 0, [1], [1], 1))
    refusals = cluster.decide(AddMirroredTopics("main", [SourceTopic("payments", b"p" * 16, [0])], existing=True))
    assert "neither is a copy of the other" in refusals["payments"]


def test_topic_that_becomes_a_copy_again_has_no_end_yet(cluster: Cluster) -> None:
    cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.STOPPING))
    for partition in (0, 1):
        stopping = MirrorPartition(state=MirrorState.STOPPING, end_offset=9, leader_epoch=7)
        cluster.report(partition, stopping)
        cluster.report(partition, msgspec.structs.replace(stopping, state=MirrorState.STOPPED))
    cluster.decide(SetMirror("back", "elsewhere", {}, is_new=True))
    assert not cluster.decide(AddMirroredTopics("back", [ORDERS], existing=True))
    assert cluster.state() is MirrorState.LOG_TRUNCATION
    assert cluster.image.mirror_topics[SOURCE_ID].partition(0).end_offset == -1


def test_leader_epoch_rises_before_the_source_reaches_it(cluster: Cluster) -> None:
    cluster.report(1, source_epoch=5)
    assert cluster.leader_epoch(1) == EPOCH_STEP
    cluster.report(1, source_epoch=8)
    assert cluster.leader_epoch(1) == 8 + EPOCH_STEP


def test_leader_epoch_rises_once_when_a_report_has_both_a_loss_and_a_newer_source(cluster: Cluster) -> None:
    before = cluster.image.topics_by_id[SOURCE_ID].partitions[1]
    cluster.decide(PartitionReport(before.leader, SOURCE_ID, 1, before.leader_epoch, source_epoch=8, accepts_loss=True))
    after = cluster.image.topics_by_id[SOURCE_ID].partitions[1]
    assert after.leader_epoch == after.unclean_leader_epoch == 8 + EPOCH_STEP


@pytest.mark.parametrize("state", [MirrorState.STOPPING, MirrorState.PAUSED])
@pytest.mark.parametrize("accepts_loss", [False, True])
def test_cut_is_refused_when_the_user_has_stopped_the_copy_meanwhile(cluster, state, accepts_loss):
    before = cluster.leader_epoch(1)
    cluster.decide(SetTopicState("main", [SOURCE_ID], state))
    with pytest.raises(KafkaError, match=f"changed to {state.name}"):
        cluster.report(1, CUT, accepts_loss=accepts_loss)
    assert cluster.leader_epoch(1) == before


@pytest.mark.parametrize("states", [[], [MirrorState.FAILED, MirrorState.LOG_TRUNCATION]])
def test_loss_is_accepted_while_the_source_is_read(cluster: Cluster, states: list[MirrorState]) -> None:
    before = cluster.leader_epoch(1)
    for state in states:
        cluster.decide(SetTopicState("main", [SOURCE_ID], state))
    cluster.report(1, CUT, accepts_loss=True)
    assert cluster.image.topics_by_id[SOURCE_ID].partitions[1].unclean_leader_epoch == before + 1


def test_stopping_copy_may_complete_only_a_cut_that_it_has_reported(cluster: Cluster) -> None:
    before = cluster.leader_epoch(1)
    cluster.report(0, with_event(MirrorPartition(), MirrorEventKind.EXPIRED, 3, 9, 0))
    cluster.report(1, CUT)
    cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.STOPPING))
    with pytest.raises(KafkaError, match="changed to STOPPING"):
        cluster.report(0, accepts_loss=True)
    cluster.report(1, accepts_loss=True)
    assert cluster.image.topics_by_id[SOURCE_ID].partitions[1].unclean_leader_epoch == before + 1


def test_reported_cut_is_forgotten_when_the_copy_has_skipped_records_since() -> None:
    assert CUT.has_reported_cut(3, 9) and not CUT.has_reported_cut(3, 12)
    assert with_event(CUT, MirrorEventKind.CUT, 7, 9, 0).has_reported_cut(3, 9)
    assert not with_event(CUT, MirrorEventKind.EXPIRED, 3, 7, 0).has_reported_cut(3, 9)


def test_late_event_does_not_count_as_the_end_of_a_stopping_copy(cluster: Cluster) -> None:
    before = cluster.leader_epoch(1)
    cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.STOPPING))
    cluster.report(1, with_event(MirrorPartition(), MirrorEventKind.EXPIRED, 3, 9, 0))
    assert (cluster.leader_epoch(1), cluster.state(1)) == (before, MirrorState.STOPPING)


def test_topic_is_writable_when_all_partitions_have_ended_their_transactions(cluster: Cluster) -> None:
    cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.STOPPING))
    for partition in (0, 1):
        before = cluster.leader_epoch(partition)
        stopping = MirrorPartition(state=MirrorState.STOPPING, end_offset=9, leader_epoch=7)
        cluster.report(partition, stopping)
        assert cluster.leader_epoch(partition) > before
        assert cluster.image.mirror_of(SOURCE_ID, partition) == "main"
        cluster.report(partition, msgspec.structs.replace(stopping, state=MirrorState.STOPPED))
        assert cluster.image.mirror_of(SOURCE_ID, partition) == ""
    assert cluster.image.mirror_topics[SOURCE_ID].state == MirrorState.STOPPED
    assert cluster.image.mirror_topics[SOURCE_ID].partition(0).end_offset == 9


def test_report_of_a_former_leader_is_refused(cluster: Cluster) -> None:
    with pytest.raises(KafkaError, match="does not lead orders-0"):
        cluster.decide(PartitionReport(1, SOURCE_ID, 0, leader_epoch=3))


def test_report_is_refused_when_the_state_has_changed_in_between(cluster: Cluster) -> None:
    cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.PAUSED))
    with pytest.raises(KafkaError, match="changed to PAUSED"):
        cluster.report(0, MirrorPartition(state=MirrorState.FAILED, reason="late"))


def test_failed_partition_stays_failed_when_the_topic_is_paused_and_resumed(cluster: Cluster) -> None:
    cluster.report(1, MirrorPartition(state=MirrorState.FAILED, reason="why"))
    for state in (MirrorState.PAUSED, MirrorState.MIRRORING):
        cluster.decide(SetTopicState("main", [SOURCE_ID], state))
        assert [cluster.state(0), cluster.state(1)] == [state, MirrorState.FAILED]
    cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.LOG_TRUNCATION))
    assert cluster.state(1) is MirrorState.LOG_TRUNCATION


def test_partitions_go_on_when_their_source_is_back(cluster: Cluster) -> None:
    cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.FAILED, "the topic was deleted"))
    cluster.decide(ResumeFailed("main", SOURCE_ID, [0]))
    assert [cluster.state(0), cluster.state(1)] == [MirrorState.MIRRORING, MirrorState.FAILED]
    assert cluster.image.mirror_topics[SOURCE_ID].partition(1).reason == "the topic was deleted"
    cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.PAUSED))
    cluster.decide(ResumeFailed("main", SOURCE_ID, [1]))
    assert [cluster.state(0), cluster.state(1)] == [MirrorState.PAUSED, MirrorState.PAUSED]
    assert not cluster.image.mirror_topics[SOURCE_ID].partition(1).reason


def test_topic_is_not_paused_while_it_must_be_cut(cluster: Cluster) -> None:
    cluster.report(1, MirrorPartition(state=MirrorState.FAILED, reason="why"))
    cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.LOG_TRUNCATION))
    cluster.report(0, MirrorPartition(state=MirrorState.MIRRORING))
    refusals = cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.PAUSED))
    assert refusals == {"orders": "its state is LOG_TRUNCATION, MIRRORING"}


def test_mirror_is_not_deleted_while_its_topics_are_read_only(cluster: Cluster) -> None:
    with pytest.raises(KafkaError, match="1 topics are still copies, such as orders"):
        cluster.decide(RemoveMirror("main"))


def test_copy_that_was_deleted_gets_another_id(cluster: Cluster) -> None:
    """A broker that was away could otherwise add its former records to the new copy."""
    cluster.replay(RemoveTopicRecord(SOURCE_ID))
    assert not cluster.decide(SetMirror("main", "source", {"bootstrap.servers": "h:2"}, is_new=False))
    assert not cluster.decide(AddMirroredTopics("main", [ORDERS]))
    assert cluster.image.topics_by_name["orders"].topic_id == FRESH_ID
    assert cluster.image.mirror_topics[FRESH_ID].source_topic_id == SOURCE_ID


def test_stop_can_be_repeated_while_some_partitions_are_done(cluster: Cluster) -> None:
    cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.STOPPING))
    stopping = MirrorPartition(state=MirrorState.STOPPING, end_offset=9, leader_epoch=7)
    cluster.report(0, stopping)
    cluster.report(0, msgspec.structs.replace(stopping, state=MirrorState.STOPPED))
    assert not cluster.decide(SetTopicState("main", [SOURCE_ID], MirrorState.STOPPING))


def sending() -> tuple[Cluster, int]:
    """A cluster with the outgoing mirror `up` and a topic, and the checksum of the mirror's settings."""
    cluster = Cluster(36)
    cluster.replay(TopicRecord("orders", SOURCE_ID), PartitionRecord(SOURCE_ID, 0, [1], [1], 1))
    cluster.decide(SetMirror("up", "target", {"bootstrap.servers": "h:1", "mirror.direction": "out"}, is_new=True))
    return cluster, settings_checksum(cluster.image.mirrors["up"])


def test_progress_keeps_the_choices_of_an_operator_and_is_part_of_a_snapshot() -> None:
    cluster, checksum = sending()
    for fields in ({"progress": SentProgress(5)}, {"accepted_records": 2}, {"progress": SentProgress(9)}):
        changes = [SentChange(topic_id, 0, **fields) for topic_id in (SOURCE_ID, FRESH_ID)]
        cluster.decide(SetSentOffsets("up", checksum, changes))

    restored = Cluster()
    restored.image = EMPTY_IMAGE
    restored.replay(*decode_snapshot(encode_snapshot(cluster.image))[1])
    assert restored.image.sent_offsets == {"up": {(SOURCE_ID, 0): SentOffsets(SentProgress(9), accepted_records=2)}}


def test_progress_of_a_deleted_mirror_frees_no_records_of_a_new_one_with_its_name() -> None:
    cluster, checksum = sending()
    progress = SetSentOffsets("up", checksum, [SentChange(SOURCE_ID, 0, SentProgress(5))])
    cluster.decide(progress)
    cluster.decide(RemoveMirror("up"))
    cluster.decide(SetMirror("up", "other", {"bootstrap.servers": "h:2", "mirror.direction": "out"}, is_new=True))

    with pytest.raises(KafkaError, match="was changed in the meantime"):
        cluster.decide(progress)
    assert not cluster.image.sent_offsets


def test_checksum_of_the_settings_does_not_depend_on_a_password() -> None:
    cluster, checksums = Cluster(36), set()
    for name in ("first", "second"):
        settings = {"bootstrap.servers": "h:1", "mirror.direction": "out", "sasl.password": name}
        cluster.decide(SetMirror(name, "target", settings, is_new=True))
        checksums.add(settings_checksum(cluster.image.mirrors[name]))

    assert len(checksums) == 1
