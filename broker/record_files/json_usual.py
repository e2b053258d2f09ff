"""The fast paths of json_import.py: msgspec reads a block whose lines have no schemas and no mistakes."""

from __future__ import annotations

import re
from operator import itemgetter
from typing import Annotated

import msgspec
from msgspec import UNSET, UnsetType

from millstream.broker.client.new_records import NewRecords
from millstream.broker.record_files.lines import Lines
from millstream.broker.text.exact_json import NOT_DECODED, keeps_all_names
from millstream.broker.text.times import looks_like_seconds

_Number = Annotated[int, msgspec.Meta(ge=-(2**63) + 1, le=2**63 - 1)]
# A line of json_export.py without schemas, Base64 and headers. Its layout proves that it has each name once.
_EXPORTED = re.compile(
    rb'\{"topic": "[-.\w]*+", "partition": ([^,]++), "partition_count": [1-9][0-9]*+, "offset": (?:[1-9][0-9]*+|0), '
    rb'"timestamp": ([^,]++), "key": ([^,]++), "value": (.+), "headers": \[\]\}',
    re.DOTALL,
)


class _Header(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    key: str
    value: str | UnsetType | None = UNSET
    value_base64: bytes | UnsetType = UNSET


class _Line(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """A field that the line lacks is UNSET, which is false."""

    topic: str | UnsetType = UNSET
    partition: _Number | UnsetType = UNSET
    partition_count: int | UnsetType = UNSET
    offset: int | UnsetType = UNSET
    timestamp: _Number | UnsetType = UNSET
    key: str | UnsetType | None = UNSET
    key_base64: bytes | UnsetType = UNSET
    value: str | UnsetType | None = UNSET
    value_base64: bytes | UnsetType = UNSET
    headers: tuple[_Header, ...] | UnsetType = UNSET


_LINES = msgspec.json.Decoder(_Line)
_NUMBERS, _TEXTS = msgspec.json.Decoder(list[_Number]), msgspec.json.Decoder(list[str | None])


def exported_records(lines: Lines) -> NewRecords | None:
    """Like `usual_records`, but faster, and only for the lines of `_EXPORTED`. It decodes each field as one list."""
    rows = []
    for text in lines.texts:
        if (found := _EXPORTED.fullmatch(text)) is None:
            return None
        rows.append(found)
    # No string can contain this separator. So each line gives at least one item, and the counts show if only one.
    lists = [b"[%b]" % b",\n".join(map(itemgetter(group), rows)) for group in (1, 2, 3, 4)]
    try:
        partitions, timestamps = map(_NUMBERS.decode, lists[:2])
        keys, values = ([None if each is None else each.encode() for each in _TEXTS.decode(one)] for one in lists[2:])
    except NOT_DECODED:
        return None
    records = NewRecords(lines.numbers, keys, values, [()] * len(rows), partitions, timestamps)
    return records if set(map(len, records)) == {len(rows)} else None


def usual_records(lines: Lines) -> NewRecords | None:
    """The records of the lines. None if a line is unusual or wrong."""
    try:
        rows = list(map(_LINES.decode, lines.texts))
        keys = [_bytes(row.key, row.key_base64) for row in rows]
        values = [_bytes(row.value, row.value_base64) for row in rows]
        headers = [
            [(each.key, _bytes(each.value, each.value_base64)) for each in row.headers] if row.headers else ()
            for row in rows
        ]
    except NOT_DECODED:
        return None
    if not all(values) and any(row.value is row.value_base64 is UNSET for row in rows):
        return None
    if any(row.timestamp and looks_like_seconds(row.timestamp) for row in rows if row.offset is UNSET):
        return None
    if not keeps_all_names(b"".join(lines.texts), msgspec.json.encode(rows)):
        return None
    partitions = [None if row.partition is UNSET else row.partition for row in rows]
    timestamps = [None if row.timestamp is UNSET else row.timestamp for row in rows]
    return NewRecords(lines.numbers, keys, values, headers, partitions, timestamps)


def _bytes(text: str | UnsetType | None, decoded: bytes | UnsetType) -> bytes | None:
    if decoded is UNSET:
        return None if text is None or text is UNSET else text.encode()
    if text is not UNSET:
        raise ValueError("text and Base64 are both given")
    return decoded
