"""The fields of a value that the list of messages shows instead of the value's beginning."""

from __future__ import annotations

from collections.abc import Sequence

from millstream.broker.schemas.values.decoding import Schemas, decode
from millstream.broker.schemas.values.field_paths import parse_path, values_at
from millstream.broker.schemas.values.framing import framed
from millstream.broker.text.exact_json import read_exactly, write_exactly
from millstream.protocol.records import Record

FIELDS_MAX = 8
CHARACTERS_MAX = 400


def chosen_fields(record: Record, paths: Sequence[str], schemas: Schemas) -> dict[str, str | None] | None:
    """The text of the field at each path, or None where the value lacks it. Call it on a worker thread.

    The result is None without paths, and if the value is neither JSON nor decoded with a schema."""
    if not paths or record.value is None:
        return None
    named = framed(record.value, record.headers, "value")
    reading = None if named is None else decode(named, "value", schemas).reading
    try:
        texts = [record.value.decode()] if reading is None else [reading.unnamed, reading.text]
        documents = [read_exactly(text) for text in texts if text is not None]
    except (ValueError, RecursionError):
        return None
    return {path: _text(documents, path) for path in paths}


def _text(documents: list[object], path: str) -> str | None:
    try:
        values = values_at(documents, parse_path(path))
    except ValueError:
        return None
    if not values:
        return None
    text = ", ".join([each if isinstance(each, str) else write_exactly(each) for each in values[:CHARACTERS_MAX]])
    return f"{text[:CHARACTERS_MAX]} …" if len(text) > CHARACTERS_MAX else text
