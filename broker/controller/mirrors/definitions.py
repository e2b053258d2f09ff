"""Creates, alters and removes mirrors. None of this changes the state of a topic."""

from __future__ import annotations

from msgspec.structs import replace

from millstream.broker.controller.mirrors.changes import (
    SetMirror,
)
from millstream.broker.metadata import (
    MetadataImage,
    MetadataRecord,
    Mirror,
    MirrorRecord,
    RemoveMirrorRecord,
    SentOffsetsRecord,
)
from millstream.protocol.errors import ErrorCode, KafkaError


def set_mirror(image: MetadataImage, change: SetMirror) -> list[MetadataRecord]:
    known = image.mirrors.get(change.name)
    topics = frozenset[str]() if known is None else known.deleted_topics
    topic_ids = frozenset[bytes]() if known is None else known.deleted_copies
    if known == Mirror(change.name, change.source_cluster_id, change.settings, topics, topic_ids):
        return []
    if known is not None and change.is_new:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"a mirror with the name {change.name} exists. To change it: millstream mirrors alter {change.name}",
        )
    if known is None and not change.is_new:
        raise unknown_mirror(image, change.name)
    records: list[MetadataRecord] = [
        MirrorRecord(change.name, change.source_cluster_id, change.settings, sorted(topics), sorted(topic_ids))
    ]
    if known is not None and known.source_cluster_id != change.source_cluster_id:
        # A new target is not owed the records that the former one got.
        for key, sent in image.sent_offsets.get(change.name, {}).items():
            if sent.progress.first_offset >= 0:
                progress = replace(sent.progress, first_offset=-1)
                records.append(SentOffsetsRecord(change.name, *key, replace(sent, progress=progress)))
    return records


def unknown_mirror(image: MetadataImage, name: str) -> KafkaError:
    known = ", ".join(sorted(image.mirrors)) or "none"
    return KafkaError(ErrorCode.RESOURCE_NOT_FOUND, f"there is no mirror {name}. Mirrors of this cluster: {known}")


def remove_mirror(image: MetadataImage, name: str) -> list[MetadataRecord]:
    if name not in image.mirrors:
        return []
    require_no_mirrored_topics(image, name)
    return [RemoveMirrorRecord(name)]


def require_no_mirrored_topics(image: MetadataImage, name: str) -> None:
    """Raises KafkaError if topics of the mirror are still read-only."""
    mirrored_topics = [topic for topic in image.mirror_topics.values() if topic.mirror == name]
    read_only = [image.topics_by_id[each.topic_id].name for each in mirrored_topics if not each.is_writable]
    if read_only:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"{len(read_only)} topics are still copies, such as {min(read_only)}. First make them ordinary topics "
            f"(millstream mirrors promote {name}, or failover), or delete them",
        )
