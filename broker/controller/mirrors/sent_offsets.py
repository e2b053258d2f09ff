"""Stores how far outgoing mirrors have sent. Leaders keep the later records, and health reports lost ones."""

from __future__ import annotations

from zlib import crc32

import msgspec

from millstream.broker.controller.mirrors.changes import RenameMirror, SentChange, SetSentOffsets
from millstream.broker.controller.mirrors.definitions import unknown_mirror
from millstream.broker.metadata import (
    MetadataImage,
    MetadataRecord,
    Mirror,
    MirrorRecord,
    RemoveMirrorRecord,
    SentOffsets,
    SentOffsetsRecord,
)
from millstream.broker.text.mirror_secrets import shown
from millstream.protocol.errors import ErrorCode, KafkaError


def set_sent_offsets(image: MetadataImage, change: SetSentOffsets) -> list[MetadataRecord]:
    """Progress may also go back, because a target can lose records. Partitions of deleted topics are ignored."""
    mirror = image.mirrors.get(change.mirror)
    if mirror is None:
        raise unknown_mirror(image, change.mirror)
    if settings_checksum(mirror) != change.settings_checksum:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"the mirror {mirror.name} was changed in the meantime")
    stored = image.sent_offsets.get(mirror.name, {})
    records: list[MetadataRecord] = [
        SentOffsetsRecord(mirror.name, *key, None) for key in change.removed if key in stored
    ]
    for each in change.changes:
        known = stored.get((each.topic_id, each.partition))
        if each.topic_id in image.topics_by_id and (offsets := _changed(known, each)) != known:
            records.append(SentOffsetsRecord(mirror.name, each.topic_id, each.partition, offsets))
    return records


def rename_mirror(image: MetadataImage, change: RenameMirror) -> list[MetadataRecord]:
    """All records are in one entry, so leaders keep the unsent records throughout."""
    former = image.mirrors.get(change.former)
    if former is None:
        if change.name in image.mirrors:
            return []
        raise unknown_mirror(image, change.former)
    offsets: dict[tuple[bytes, int], SentOffsets | None] = dict(image.sent_offsets.get(former.name, {}))
    for sent in change.changes:
        key = sent.topic_id, sent.partition
        offsets[key] = _changed(offsets.get(key), sent)
    return [
        MirrorRecord(change.name, former.source_cluster_id, change.settings, [], []),
        *(SentOffsetsRecord(change.name, *key, offsets[key]) for key in offsets if key[0] in image.topics_by_id),
        RemoveMirrorRecord(former.name),
    ]


def settings_checksum(mirror: Mirror) -> int:
    """Without the secrets, because everybody who may describe the mirror gets it, and could test guesses."""
    return crc32(msgspec.json.encode(sorted(shown(mirror.settings).items())))


def _changed(known: SentOffsets | None, change: SentChange) -> SentOffsets | None:
    if change.progress is not None:
        known = (
            SentOffsets(change.progress) if known is None else msgspec.structs.replace(known, progress=change.progress)
        )
    if known is not None and change.accepted_records is not None:
        known = msgspec.structs.replace(known, accepted_records=change.accepted_records)
    if known is not None and change.skipped_end_offset is not None:
        known = msgspec.structs.replace(known, skipped_end_offset=change.skipped_end_offset)
    if known is not None and change.renamed_end_offset is not None:
        known = msgspec.structs.replace(known, renamed_end_offset=change.renamed_end_offset)
    return known
