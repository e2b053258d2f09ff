"""The work of a compaction for each record: finding the latest record of a key, and encoding the kept records.

This module is compiled if possible, with the types in filtering.pxd.
"""

from __future__ import annotations

from hashlib import blake2b

from millstream.protocol.records.limits import let_other_threads_run
from millstream.protocol.records.record import Outline
from millstream.protocol.records.varint import VARINTS, encode_varint

# Longer keys are replaced by a digest of this size. Collisions are practically impossible. A digest takes longer than
# all other work for a record, so keys such as UUIDs get none.
_DIGEST_BYTES = 47
# Compiled code keeps the interpreter's lock. It offers it to other threads after this many records.
_UNINTERRUPTED_RECORDS = 1024
_VARINTS = VARINTS


def map_keys(outlines: list[Outline], offsets: dict[bytes, int]) -> None:
    """Enter the offset of each record with a key. The other functions that take `offsets` expect this form."""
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
    """Returns -1 if `offsets` does not have the key."""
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
