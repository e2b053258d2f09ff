"""Reads values that were written with a schema of the registry as JSON: Avro, Protobuf and JSON Schema.

encoding.py is the inverse: it writes this JSON as the same value of the same type.

Avro and Protobuf need the packages of the extra `schemas`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import NamedTuple, TypeVar

import msgspec

from millstream.broker.schemas.model_cache import CACHE_BYTES_MAX, ModelCache
from millstream.broker.schemas.values.framing import Framed, SchemaUse, Side
from millstream.broker.schemas.values.schemas import AskRegistry, ValueSchema, find_used, require_packages
from millstream.protocol.records.varint import encode_varint

# How many schemas are requested from the registry at once. Data without schemas can seem to name thousands of them.
REQUESTED_MAX = 50
# The same decoding problem is reported for at most this many schema ids. Data without a schema can seem to name
# thousands of ids, and each would get its own message.
SCHEMAS_PER_REASON_MAX = 3
REASONS_MAX = 100
# The Python modules that must be installed to decode values, by schema type.
DECODED_WITH = {"AVRO": ("fastavro",), "PROTOBUF": ("google.protobuf",)}
_SCHEMA_NAME = re.compile(r"schema \d+|schema [0-9a-f-]{36}")
_parse_usual = msgspec.json.Decoder(float_hook=Decimal).decode

T = TypeVar("T")


class Reading(NamedTuple):
    """A decoded value. `text` is the value as JSON.

    `unnamed` is the same JSON without what only an encoder needs: the names of Avro's union branches, as in
    `{"string": "a"}`, and Protobuf's indexes. It can be None if `text` has no such part. `loss` is a phrase for the
    user if `text` lacks some data."""

    text: str
    unnamed: str | None = None
    loss: str | None = None


class _Functions(NamedTuple):
    """The methods of `Decoder` for one schema. They raise ValueError, whose message never quotes the payload."""

    read: Callable[[bytes], Reading]
    documents: Callable[[bytes], Sequence[object]]


class Decoder:
    """Reads the values of one schema. The first `read` can take long, so do not call it on an event loop.

    With `avro_json`, the values of an Avro schema become Avro's own JSON."""

    def __init__(self, schema: ValueSchema, *, avro_json: bool = False) -> None:
        self.schema = schema
        self._avro_json = avro_json
        self.problem: str | None = None
        self._functions: _Functions | None = None

    def read(self, payload: bytes) -> Reading:
        """Decode one value. Raises ValueError, whose message is written to follow "Values are not decoded: "."""
        return self._run(self._loaded().read, payload)

    def documents(self, payload: bytes) -> Sequence[object]:
        """Like `read`, but as objects for a search. A second one has the names of Avro's union branches."""
        return self._run(self._loaded().documents, payload)

    def _loaded(self) -> _Functions:
        if self._functions is None and self.problem is None:
            try:
                self._functions = _functions_of(self.schema, avro_json=self._avro_json)
            except Exception as error:  # noqa: BLE001  the packages have many kinds of errors for schemas
                self.problem = f"the schema {self.schema.id} cannot be used: {error}"
        if self._functions is None:
            raise ValueError(self.problem)
        return self._functions

    def _run(self, function: Callable[[bytes], T], payload: bytes) -> T:
        try:
            return function(payload)
        except RecursionError:
            raise ValueError(f"they have the schema {self.schema.id}, but are nested too deeply") from None
        except ValueError as error:
            raise ValueError(f"they name the schema {self.schema.id}, but {error}") from None


# The decoders for the records of one topic. Every value is None if the cluster has no registry.
Schemas = Mapping[SchemaUse, Decoder | None]


class RefusedSchemas(dict[SchemaUse, None]):
    """The `Schemas` of a user who may not read the registry."""


class UnansweredSchemas(dict[SchemaUse, Decoder]):
    """`Schemas` of which some are missing, because the registry has not answered in time."""


class SchemaCache:
    """Loads and keeps the decoders of schemas.

    `ask` is None if this cluster has no registry. After `timeout_s`, schemas that are still missing are unknown."""

    def __init__(
        self, ask: AskRegistry | None, timeout_s: float | None = None, bytes_max: int = CACHE_BYTES_MAX
    ) -> None:
        self._ask = ask
        self._timeout_s = timeout_s
        self._decoders = ModelCache[tuple[str, SchemaUse], Decoder](bytes_max)

    async def load(self, topic: str, names: Iterable[SchemaUse]) -> Schemas:
        """The decoders for these schemas of a topic. A schema that was not found has no entry in the result."""
        if self._ask is None:
            return dict.fromkeys(names)
        found: dict[SchemaUse, Decoder] = {}
        if self._timeout_s is None:
            await self._find(topic, names, self._ask, found)
            return found
        # Imported here, because commands run without an event loop and never get this far.
        import asyncio

        with suppress(TimeoutError):
            async with asyncio.timeout(self._timeout_s):
                await self._find(topic, names, self._ask, found)
            return found
        return UnansweredSchemas(found)

    async def _find(
        self, topic: str, names: Iterable[SchemaUse], ask: AskRegistry, found: dict[SchemaUse, Decoder]
    ) -> None:
        missing = []
        for name in names:
            decoder = self._decoders.get((topic, name))
            # Load a schema again if it had a problem, which may be temporary, such as a missing reference.
            if decoder is None or decoder.problem is not None:
                missing.append(name)
            else:
                found[name] = decoder
        # Request small ids first. Large ones mostly come from data without a schema that only seems to have an id.
        missing.sort(key=lambda use: use.name if isinstance(use.name, int) else 0)
        for name in missing[:REQUESTED_MAX]:
            schema = await find_used(ask, topic, name)
            if schema is not None:
                found[name] = Decoder(schema)
                self._decoders.put(
                    (topic, name), found[name], [schema.text, schema.source, *schema.references.values()]
                )


class Outcome(NamedTuple):
    """The result of decoding a key or value.

    `reading` is the decoded value. It and `schema` are None if the data was not decoded. `note` is a sentence for the
    user that says why, or which part of the data the decoded value leaves out."""

    schema: ValueSchema | None = None
    reading: Reading | None = None
    note: str | None = None


def decode(data: Framed, side: Side, schemas: Schemas) -> Outcome:
    decoder = schemas.get(data.schema)
    if decoder is not None:
        try:
            reading = decoder.read(data.payload)
        except ValueError as error:
            reason = str(error).rstrip(".")
        else:
            note = reading.loss and f"Some {side}s with the schema {decoder.schema.id} {reading.loss}."
            return Outcome(decoder.schema, reading, note)
    elif data.schema not in schemas:
        reason = f"they seem to name the schema {data.schema.name}, which the registry does not have or did not send"
    elif side == "key" and not data.is_in_header:
        return Outcome()  # no note: the key is probably a binary number that starts with a zero byte
    elif isinstance(schemas, RefusedSchemas):
        reason = "they seem to name a schema, but you have no READ permission for the topic _schemas"
    else:
        reason = "they seem to name a schema, but this cluster has no registry (schema.registry.enable)"
    return Outcome(note=f"Some {side}s are not decoded: {reason}.")


class Reasons:
    """Remembers which notes about undecodable values were reported, so that none is reported twice."""

    def __init__(self) -> None:
        self._given: dict[str, set[str]] = {}

    def is_new(self, note: str) -> bool:
        reason = _SCHEMA_NAME.sub("", note)
        if reason not in self._given and len(self._given) >= REASONS_MAX:
            return False
        given = self._given.setdefault(reason, set())
        if note in given or len(given) >= SCHEMAS_PER_REASON_MAX:
            return False
        given.add(note)
        return True


def parse_document(data: bytes) -> object:
    """Parse JSON for a search, with exact numbers. Raises ValueError, ArithmeticError and RecursionError."""
    try:
        return _parse_usual(data)
    except msgspec.DecodeError:
        # Slower, but it accepts NaN, half of a surrogate pair, a byte order mark and UTF-16.
        return json.loads(data, parse_float=Decimal, parse_constant=str)


def _functions_of(schema: ValueSchema, *, avro_json: bool) -> _Functions:
    require_packages(schema.type, DECODED_WITH)
    if schema.type == "JSON":
        return _Functions(_read_json, lambda payload: [parse_document(payload)])
    if schema.type == "PROTOBUF":
        from millstream.broker.schemas.protobuf.values import INCOMPLETE, TYPE, ProtobufValues

        messages = ProtobufValues(schema.text, schema.references, schema.source)

        def read_message(payload: bytes) -> Reading:
            value, marks = messages.read(payload)
            if not marks:
                return Reading(_indented(value))
            loss = "have fields that the schema lacks, which are not shown" if INCOMPLETE in marks else None
            typed = {TYPE: marks[TYPE], **value} if TYPE in marks else value
            return Reading(_indented(marks | value), json.dumps(typed), loss)

        def message_documents(payload: bytes) -> list[object]:
            value, marks = messages.read(payload)
            return [marks | value if marks else value]

        return _Functions(read_message, message_documents)
    from millstream.broker.schemas.avro.decoding import AvroReader
    from millstream.broker.schemas.avro.schema import parse_avro

    root = parse_avro(schema.text, schema.references.values(), is_new=False, normalize=False).root
    reader = AvroReader(root, avro_json=avro_json)

    def whole(payload: bytes) -> bytes:
        """For the schema "bytes", Confluent's serializers leave out Avro's length."""
        return encode_varint(len(payload)) + payload if root.kind == "bytes" else payload

    return _Functions(lambda data: Reading(*reader.read(whole(data))), lambda data: reader.documents(whole(data)))


def _indented(value: object) -> str:
    """With `indent`, `json` would use its encoder in Python, which is several times slower."""
    return msgspec.json.format(json.dumps(value, ensure_ascii=False), indent=2)


def _read_json(payload: bytes) -> Reading:
    try:
        text = payload.decode()
        try:
            msgspec.json.decode(payload, type=msgspec.Raw)  # validates the JSON without building objects
        except msgspec.DecodeError:
            json.loads(text)  # also accepts NaN, which Python's serializer writes
    except ValueError:
        raise ValueError("are not JSON") from None
    return Reading(text)
