"""Finds the records with one key, for `consume --key` and the console.

| the key of a record | it is found if its bytes are |
|---|---|
| a number of a chosen type | those of the typed number |
| with a schema | those of the typed JSON, encoded with the schema that this record names |
| any other | those of the typed text in UTF-8 |

The typed key is encoded once for each schema, which is much faster than decoding every key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress

import msgspec

from millstream.broker.schemas.json_schema.engine import JsonEngine
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.framing import SchemaUse, framed
from millstream.broker.schemas.values.schemas import ValueSchema
from millstream.broker.text.number_types import NumberType
from millstream.protocol.records import Record

# The most schemas for which `problems` says why the key does not fit.
PROBLEMS_MAX = 3

# Returns None for an unknown schema.
FindSchema = Callable[[SchemaUse], ValueSchema | None]


class ExactKey:
    """One key as a user has typed it, for one topic.

    `problems` has sentences about schemas with which no record can have it."""

    def __init__(self, text: str, number_type: NumberType | None = None) -> None:
        """Raises ValueError, whose message has no subject, if `text` is not a number of that type."""
        self._text = text
        self.data = text.encode("utf-8", "surrogateescape") if number_type is None else number_type.write(text)
        self._tests: dict[SchemaUse, Callable[[bytes], bool]] = {}
        self._engine = JsonEngine()
        self.can_have_schema = number_type is None
        self.problems: list[str] = []

    def select(self, records: Iterable[Record], find_schema: FindSchema | None) -> list[Record]:
        """The records with this key. The first key of a schema can take long, so do not call it on an event loop."""
        data = self.data
        if find_schema is None or not self.can_have_schema:
            return [record for record in records if record.key == data]
        return [record for record in records if record.key == data or self._has_encoded(record, find_schema)]

    def _has_encoded(self, record: Record, find_schema: FindSchema) -> bool:
        named = framed(record.key, record.headers, "key")
        if named is None:
            return False
        if named.schema not in self._tests:
            schema = find_schema(named.schema)
            if schema is None:
                return False
            self._tests[named.schema] = self._test_for(schema)
        return self._tests[named.schema](named.payload)

    def _test_for(self, schema: ValueSchema) -> Callable[[bytes], bool]:
        try:
            encoded = Encoder(schema, engine=self._engine).encode_text(self._text)
        except ValueError as error:
            if len(self.problems) < PROBLEMS_MAX:
                self.problems.append(f"Keys with the schema {schema.id} cannot be this key: {str(error).rstrip('.')}.")
            return lambda payload: False
        if schema.type == "JSON":
            document = _normalized(encoded.data)
            return lambda payload: _normalized(payload) == document
        wanted = encoded.place + encoded.data
        return lambda payload: payload == wanted


def _normalized(document: bytes) -> bytes:
    """Serializers of JSON differ in white space, escapes and the order of fields, which users cannot see or type."""
    with suppress(ValueError, msgspec.DecodeError, RecursionError):
        return msgspec.json.encode(msgspec.json.decode(document), order="sorted")
    return document
