"""The health check names copies that have failed."""

from __future__ import annotations

from millstream.broker.handler_support.mirror_findings import mirror_findings
from millstream.broker.health.findings import Kind
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    MetadataDelta,
    MirrorPartition,
    MirrorPartitionRecord,
    MirrorRecord,
    MirrorState,
    MirrorTopicRecord,
    PartitionRecord,
    TopicRecord,
)

ID = b"i" * 16


def test_failed_partitions_of_a_mirror_are_one_finding() -> None:
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all([TopicRecord("orders", ID), *(PartitionRecord(ID, index, [1], [1], 1) for index in range(3))])
    delta.replay_all([MirrorRecord("main", "source", {}), MirrorTopicRecord(ID, "main", ID, MirrorState.MIRRORING)])
    failed = MirrorPartition(state=MirrorState.FAILED, reason="why")
    delta.replay_all([MirrorPartitionRecord(ID, index, failed) for index in (0, 2)])
    [finding] = mirror_findings(delta.complete(1), lambda topic: True)
    assert (finding.kind, finding.partitions, finding.count) == (Kind.MIRROR_FAILED, ("orders-0", "orders-2"), 2)
    assert finding.command == "millstream mirrors status main"


def test_paused_promoted_and_starting_mirrors_have_not_failed() -> None:
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all([TopicRecord("orders", ID), MirrorRecord("main", "source", {})])
    delta.replay_all([MirrorTopicRecord(ID, "main", ID, MirrorState.MIRRORING)])
    for index, state in enumerate([MirrorState.PAUSED, MirrorState.STOPPED, MirrorState.LOG_TRUNCATION]):
        mirrored = MirrorPartitionRecord(ID, index, MirrorPartition(state=state))
        delta.replay_all([PartitionRecord(ID, index, [1], [1], 1), mirrored])
    assert not list(mirror_findings(delta.complete(1), lambda topic: True))
