"""The per-record loops of log compaction: find the latest record of each key, and encode the records to keep.

This module is compiled if possible, with the types in filtering.pxd.
"""

from __future__ import annotations

from hashlib import blake2b

from millstream.protocol.records.limits import let_other_threads_run
from millstream.protocol.records.record import Outline
from millstream.protocol.records.varint import VARINTS, encode_varint

# Keys of at least this size are replaced by a digest of this size, which practically never collides. Hashing is slow
# compared with the other work per record, so the limit is high enough that keys such as UUIDs are not hashed.
_DIGEST_BYTES = 47
# Compiled code does not release the GIL by itself, so the loops let other threads run after this many records.
_UNINTERRUPTED_RECORDS = 1024
_VARINTS = VARINTS


def map_keys(outlines: list[Outline], offsets: dict[bytes, int]) -> None:
    """Store the offset of each record in `offsets`, under its key or a long key's digest. Skips null keys."""
    for index, outline in enumerate(outlines, 1):
        if outline[2] is not None:
            offsets[_shortened(outline[2])] = outline[0]
        if not index % _UNINTERRUPTED_RECORDS:
            let_other_threads_run()


def keep_latest(outlines: list[Outline], offsets: dict[bytes, int]) -> list[Outline]:
    """The records that have a key, and for which `offsets` has no later record."""
    kept = []
    for index, outline in enumerate(outlines, 1):
        if outline[2] is not None and outline[0] >= offsets.get(_shortened(outline[2]), -1):
            kept.append(outline)
        if not index % _UNINTERRUPTED_RECORDS:
            let_other_threads_run()
    return kept


def mapped_offset(key: bytes, offsets: dict[bytes, int]) -> int:
    """Return the offset that `map_keys` stored for `key`, or -1 if there is none."""
    return offsets.get(_shortened(key), -1)


def join_records(block: bytes, kept: list[Outline], base_timestamp: int) -> tuple[bytes, int]:
    """Encode some records of `block` for a batch with another base timestamp. Also returns their highest timestamp.

    `kept` must not be empty. Only sizes and timestamp deltas are encoded again."""
    parts: list[bytes] = []
    max_timestamp = kept[0][1]
    for index, outline in enumerate(kept, 1):
        _, timestamp, _, _, start, end = outline
        if timestamp > max_timestamp:
            max_timestamp = timestamp
        delta = _varint(timestamp - base_timestamp)
        parts += (_varint(1 + len(delta) + end - start), b"\0", delta, block[start:end])
        if not index % _UNINTERRUPTED_RECORDS:
            let_other_threads_run()
    return b"".join(parts), max_timestamp


def _shortened(key: bytes) -> bytes:
    return key if len(key) < _DIGEST_BYTES else blake2b(key, digest_size=_DIGEST_BYTES).digest()


def _varint(value: int) -> bytes:
    return _VARINTS[value] if 0 <= value < len(_VARINTS) else encode_varint(value)
