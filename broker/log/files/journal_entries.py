"""Journal entries of the logs: one for each write, and one for each other change that replay must repeat in order.

Every payload begins with the partition (big-endian):

     0                16          20
     ┌────────────────┬───────────┬───────────────
     │ topic id       │ partition │ by kind
     └────────────────┴───────────┴───────────────
     APPEND      int32 leader epoch, int64 log end offset before the append, then whole batches
     TRUNCATE    int64 offset: new log end offset; durable before the log is truncated
                uint64 creation id, only if the directory was put back: the entry is the first one of that directory
     LOG_START   int64 offset: records before it were deleted
     REMOVED     nothing: the partition was deleted
     RESTARTED   int64 offset: all records are dropped and the log continues here; durable before that happens
                uint64 creation id of the log's directory (may be missing)
     CONTINUED   the same, then `EarlierRecords`: what the log knows of the records before the offset (KIP-405)
     SYNCED      int64 log end offset, int64 log start offset, uint64 creation id of the log's directory: the segments
                have all records between them, see synced_entries.py
                pairs of int32 leader epoch and int64 start offset (may be missing)

APPEND has the previous log end offset because batches may leave gaps, for example on a follower of a compacted log. The
base offset of the first batch cannot distinguish such a gap from missing records.

The kind also identifies the version. A new layout gets a new kind, and unknown kinds are rejected.
"""

from __future__ import annotations

from collections.abc import Sequence
from struct import Struct
from typing import NamedTuple

from millstream.broker.log.files.disk import Buffer
from millstream.broker.log.files.partition_directory import UNKNOWN_CREATION
from millstream.wal import CorruptionError

APPEND = 1
TRUNCATE = 2
LOG_START = 3
REMOVED = 4
RESTARTED = 5
CONTINUED = 6
SYNCED = 7

KINDS = {
    APPEND: "append",
    TRUNCATE: "truncate",
    LOG_START: "log start",
    REMOVED: "removed",
    RESTARTED: "restarted",
    CONTINUED: "continued",
    SYNCED: "synced",
}

_PARTITION = Struct(">16si")
_APPEND = Struct(">16siiq")
# The part of an APPEND entry before the batches.
APPEND_HEADER_BYTES = _APPEND.size
_OFFSET = Struct(">16siq")
_CREATION_ID = Struct(">Q")
_SYNCED = Struct(">16siqqQ")
_EPOCH = Struct(">iq")

# The smallest valid payload size by kind of entry. Kinds that are not listed need `_OFFSET.size` bytes.
_SIZES = {APPEND: APPEND_HEADER_BYTES, REMOVED: _PARTITION.size, SYNCED: _SYNCED.size}


class LogEntry(NamedTuple):
    """A decoded entry. For APPEND, `offset` is the previous log end offset.

    Only APPEND has `records`, and only CONTINUED has `earlier`. RESTARTED and TRUNCATE may have a `creation_id`. SYNCED
    always has one, the `log_start_offset`, and the newest leader `epochs` with their start offsets."""

    kind: int
    topic_id: bytes
    partition: int
    leader_epoch: int
    offset: int
    records: memoryview
    earlier: memoryview = memoryview(b"")
    creation_id: int = UNKNOWN_CREATION
    log_start_offset: int = 0
    epochs: Sequence[tuple[int, int]] = ()


_NOTHING = memoryview(b"")


# (topic id, partition, leader epoch, start offset) -> the part of an APPEND entry before the batches. With a start
# offset of -1, replay uses the base offset of the first batch.
encode_append_header = _APPEND.pack


def encode_truncate(topic_id: bytes, partition: int, offset: int, creation_id: int = UNKNOWN_CREATION) -> bytes:
    return _OFFSET.pack(topic_id, partition, offset) + (_CREATION_ID.pack(creation_id) if creation_id else b"")


def encode_continued(topic_id: bytes, partition: int, offset: int, earlier: bytes) -> bytes:
    return _OFFSET.pack(topic_id, partition, offset) + earlier


def encode_synced(
    topic_id: bytes,
    partition: int,
    end_offset: int,
    log_start_offset: int,
    creation_id: int,
    epochs: Sequence[tuple[int, int]] = (),
) -> bytes:
    fixed = _SYNCED.pack(topic_id, partition, end_offset, log_start_offset, creation_id)
    return fixed + b"".join([_EPOCH.pack(*each) for each in epochs])


def encode_owner(topic_id: bytes, partition: int) -> bytes:
    """The bytes with which all entries of a partition begin."""
    return _PARTITION.pack(topic_id, partition)


# These kinds share a layout.
encode_restarted = encode_log_start = encode_truncate
encode_removed = encode_owner


def decode(kind: int, payload: Buffer) -> LogEntry:
    """Decode the payload of a journal entry. Raises CorruptionError if it is not a valid entry for a log."""
    view = memoryview(payload)
    size = _SIZES.get(kind, _OFFSET.size)
    if kind not in KINDS or len(view) < size:
        raise CorruptionError(
            f"this version cannot read a journal entry of kind {kind} with {len(view)} bytes: "
            "start the version that wrote it, or a newer one"
        )
    if kind == APPEND:
        topic_id, partition, leader_epoch, offset = _APPEND.unpack_from(view)
        return LogEntry(kind, topic_id, partition, leader_epoch, offset, view[_APPEND.size :])
    if kind == REMOVED:
        topic_id, partition = _PARTITION.unpack_from(view)
        return LogEntry(kind, topic_id, partition, -1, -1, _NOTHING)
    if kind == SYNCED:
        topic_id, partition, offset, log_start_offset, creation_id = _SYNCED.unpack_from(view)
        epochs = tuple(_EPOCH.unpack_from(view, at) for at in range(size, len(view) - _EPOCH.size + 1, _EPOCH.size))
        return LogEntry(
            kind, topic_id, partition, -1, offset, _NOTHING, _NOTHING, creation_id, log_start_offset, epochs
        )
    topic_id, partition, offset = _OFFSET.unpack_from(view)
    rest = view[_OFFSET.size :]
    if kind in (RESTARTED, TRUNCATE) and len(rest) >= _CREATION_ID.size:
        creation_id = _CREATION_ID.unpack_from(rest)[0]
        return LogEntry(kind, topic_id, partition, -1, offset, _NOTHING, creation_id=creation_id)
    return LogEntry(kind, topic_id, partition, -1, offset, _NOTHING, rest if kind == CONTINUED else _NOTHING)
