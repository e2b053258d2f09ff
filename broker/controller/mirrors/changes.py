"""The changes of mirrors that nodes request from the controller."""

from __future__ import annotations

import msgspec

from millstream.broker.metadata import (
    MirrorPartition,
    SentProgress,
)


class SetMirror(msgspec.Struct, tag="mirror", frozen=True):
    """Create a mirror, or change the settings of one. `is_new`: it must not exist."""

    name: str
    source_cluster_id: str
    settings: dict[str, str]
    is_new: bool

    def __repr__(self) -> str:
        return f"SetMirror({self.name!r})"


class RemoveMirror(msgspec.Struct, tag="remove", frozen=True):
    name: str


class SourceTopic(msgspec.Struct, frozen=True):
    """A topic at the source, with the leader epochs of its partitions. `topic_id` is empty before Kafka 2.8."""

    name: str
    topic_id: bytes
    leader_epochs: list[int]


class AddMirroredTopics(msgspec.Struct, tag="copy", frozen=True):
    """Create a mirrored topic for each source topic.

    If a topic already exists in this cluster, it is refused, unless `existing` allows turning it into a mirrored
    one."""

    mirror: str
    topics: list[SourceTopic]
    existing: bool = False


class SetTopicState(msgspec.Struct, tag="state", frozen=True):
    """Change the state of mirrored topics. `state` is MIRRORING, PAUSED, STOPPING, FAILED or LOG_TRUNCATION."""

    mirror: str
    topic_ids: list[bytes]
    state: int
    reason: str = ""


class PartitionReport(msgspec.Struct, tag="report", frozen=True):
    """A report from the leader of a mirrored partition. `status` is None if it did not change.

    `source_epoch` is the partition's leader epoch in the source cluster. The local leader epoch must stay above it.
    `accepts_loss` means that the leader will delete committed records that the source lacks, and that the other
    replicas must do the same."""

    broker_id: int
    topic_id: bytes
    partition: int
    leader_epoch: int
    status: MirrorPartition | None = None
    source_epoch: int = -1
    accepts_loss: bool = False


class ResumeFailed(msgspec.Struct, tag="resume", frozen=True):
    """Resume failed mirrored partitions, after a comparison has shown that the source has their records again."""

    mirror: str
    topic_id: bytes
    partitions: list[int]


class SentChange(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """New values for the fields of a partition's `SentOffsets`. None keeps a field as it is."""

    topic_id: bytes
    partition: int
    progress: SentProgress | None = None
    accepted_records: int | None = None
    skipped_end_offset: int | None = None
    renamed_end_offset: int | None = None


class SetSentOffsets(msgspec.Struct, tag="sent", frozen=True):
    """Store how far an outgoing mirror has sent. `removed` has the partitions that it does not send any more.

    `settings_checksum` identifies the mirror, because one with the same name may have another target by now."""

    mirror: str
    settings_checksum: int
    changes: list[SentChange]
    removed: list[tuple[bytes, int]] = []


class RenameMirror(msgspec.Struct, tag="rename", frozen=True):
    """Replace the outgoing mirror `former` by one with the same target and progress. `changes` apply to it."""

    former: str
    name: str
    settings: dict[str, str]
    changes: list[SentChange]

    def __repr__(self) -> str:
        return f"RenameMirror({self.former!r}, {self.name!r})"


Change = (
    SetMirror
    | RemoveMirror
    | RenameMirror
    | AddMirroredTopics
    | SetTopicState
    | PartitionReport
    | ResumeFailed
    | SetSentOffsets
)
# Topics or partitions that were refused, with the reason.
Refusals = dict[str, str]
