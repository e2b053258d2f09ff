"""Decides for `records erase` whether the key of a record is one of those that a user has typed.

A search may miss a key, but an erasure must not. So this decodes each key that has a schema, unlike `exact_key.py`, and
it has a third answer. The first row that fits one of the typed keys decides:

| the key of a record | answer |
|---|---|
| has a header that names its schema | as the last four rows say |
| is the typed number in binary | yes if a number type is chosen, else unclear |
| has the bytes of the typed text | yes, but unclear if it is another number of the chosen type |
| is another number of the chosen type, and no schema of the registry can be meant | no |
| names a schema with which it cannot be decoded | unclear |
| equals the typed key when its own schema, or the topic's latest one, adds the defaults of missing fields | yes |
| agrees with the typed key in all fields that both have, or one of them is a field of the other | unclear |
| is anything else | no |
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from millstream.broker.client.errors import UnclearKey
from millstream.broker.schemas.values.decoding import Decoder
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.framing import Framed, SchemaName, framed
from millstream.broker.schemas.values.schemas import AskRegistry, ValueSchema, find_schema
from millstream.broker.text.exact_json import read_exactly
from millstream.broker.text.number_types import NumberType
from millstream.protocol.records import Header

# Binary keys can seem to name any number of schemas, and each costs a request to the registry.
SCHEMAS_MAX = 1000
_SIMILAR = "may be the same key with other fields, types or spelling: to erase it, too, name it as a key"

# Gets the id or GUID of a key's schema, or None for the latest schema of the topic's keys. Returns None if the registry
# lacks it, and raises UnclearKey if there is no registry to ask.
FindSchema = Callable[[SchemaName | None], ValueSchema | None]


async def find_key_schema(ask: AskRegistry, topic: str, name: SchemaName | None) -> ValueSchema | None:
    """Answers a call of a `FindSchema`."""
    subject = f"{topic}-key"
    return await find_schema(ask, subject if name is None else name, subject)


class TypedKeys:
    """The keys to erase from one topic. It decodes, so do not use it on an event loop."""

    def __init__(self, texts: Sequence[str], number_type: NumberType | None, find: FindSchema) -> None:
        """Raises ValueError, whose message has no subject, if a text is not a number of that type."""
        self.texts = list(dict.fromkeys(texts))
        self._number_type = number_type
        self._find_schema = find
        self._schemas: dict[SchemaName | None, _KeySchema | None] = {}
        self._values = [_parsed(text) for text in self.texts]
        self._numbers = dict(number for text in self.texts for number in _binary_numbers(text))
        self._exact = {text.encode("utf-8", "surrogateescape") for text in self.texts}
        numbers = [text for text, value in zip(self.texts, self._values, strict=True) if not isinstance(value, dict)]
        self._chosen = {number_type.write(text) for text in numbers} if number_type else set()
        fields = [leaf for value in self._values for leaf in _leaves(value)]
        self._fields = {leaf.encode("utf-8", "replace") for leaf in fields}
        self._fields.update(data for leaf in fields for data, _ in _binary_numbers(leaf))

    def include(self, key: bytes, headers: Sequence[Header]) -> bool:
        """Raises UnclearKey."""
        named = framed(key, headers, "key")
        if named is not None and named.is_in_header:
            return self._include_decoded(named)
        if self._number_type is not None and self._number_type.read(key) is not None:
            return key in self._chosen or self._include_other_number(key, named)
        if key in self._exact:
            return True
        if key in self._numbers:
            if self._number_type is None:
                advice = f"to erase it, too, choose the key type {self._numbers[key]}"
                raise UnclearKey(f"may be the same number in binary: {advice}")
            return True
        if named is not None:
            return self._include_decoded(named)
        if key in self._fields or (key.startswith((b"{", b"[", b'"')) and self._agrees(_parsed(key))):
            raise UnclearKey(_SIMILAR)
        return False

    def _include_other_number(self, key: bytes, named: Framed | None) -> bool:
        """A text or a key with a schema can have the size of a number."""
        if key in self._exact:
            raise UnclearKey("is either the same key as text, or another number")
        if key in self._fields:
            raise UnclearKey(_SIMILAR)
        try:
            has_schema = named is not None and self._schema(None) and self._schema(named.schema.name)
        except UnclearKey:
            return False  # the user has said that the keys are numbers, and no registry says otherwise
        return bool(has_schema and named and self._include_decoded(named))

    def _include_decoded(self, named: Framed) -> bool:
        name = named.schema.name
        if (own := self._schema(name)) is None:
            raise UnclearKey(f"seems to name the schema {name}, which the registry lacks")
        try:
            reading = own.decoder.read(named.payload)
        except ValueError as error:
            raise UnclearKey(f"is one of those that cannot be decoded: {error}") from None
        value, latest = _parsed(reading.unnamed or reading.text), self._schema(None)
        if value in own.typed and not reading.loss:
            return True
        if not self._agrees(value, *own.typed, *(latest.typed if latest else ())):
            return False
        if latest and not reading.loss and any(other in latest.typed for other in latest.completed(reading.text)):
            return True
        raise UnclearKey(_SIMILAR)

    def _agrees(self, value: Any, *completed: Any) -> bool:
        return any(_agree(typed, value) for typed in (*self.texts, *self._values, *completed))

    def _schema(self, name: SchemaName | None) -> _KeySchema | None:
        if name not in self._schemas:
            if len(self._schemas) >= SCHEMAS_MAX:
                raise UnclearKey(f"seems to name one of more than {SCHEMAS_MAX} schemas")
            schema = self._find_schema(name)
            self._schemas[name] = None if schema is None else _KeySchema(schema, self.texts)
        return self._schemas[name]


class _KeySchema:
    """`typed` has the typed keys that fit the schema, as it decodes them."""

    def __init__(self, schema: ValueSchema, texts: Sequence[str]) -> None:
        """Raises UnclearKey if the schema cannot be used."""
        self.decoder = Decoder(schema)
        try:
            self._encoder = None if schema.type == "JSON" else Encoder(schema)
        except ValueError as error:
            raise UnclearKey(f"cannot be compared: {error}") from None
        self.typed = [value for text in texts for value in self.completed(text)]

    def completed(self, text: str) -> Iterator[Any]:
        """Yields the key with the defaults and the notation of this schema. Nothing if it does not fit."""
        if self._encoder is None:  # a JSON schema adds no defaults, and a number can be meant as a text
            value = _parsed(text)
            yield from (value, text) if isinstance(value, int | float) else (value,)
            return
        with suppress(ValueError):
            encoded = self._encoder.encode_text(text)
            reading = self.decoder.read(encoded.place + encoded.data)
            yield _parsed(reading.unnamed or reading.text)


def _parsed(text: str | bytes) -> Any:
    """The JSON value, or else the text itself."""
    try:
        return read_exactly(text if isinstance(text, str) else text.decode())
    except (ValueError, RecursionError):
        return text


def _binary_numbers(text: str) -> Iterator[tuple[bytes, NumberType]]:
    """The number in each type, unless its bytes are a text. Signed types come last, because they are the usual ones."""
    for number_type in reversed(NumberType):
        with suppress(ValueError):
            data = number_type.write(text)
            if not (data.isascii() and data.decode().isprintable()):
                yield data, number_type


def _agree(one: Any, other: Any) -> bool:
    """Whether two values may be the same key in two versions of a schema, which add, rename or retype its fields."""
    if isinstance(one, dict) and isinstance(other, dict) and (shared := one.keys() & other.keys()):
        return all(_agree(one[name], other[name]) for name in shared)
    if isinstance(one, list) and isinstance(other, list):
        return len(one) == len(other) and all(map(_agree, one, other))
    mine, theirs = set(_leaves(one)), set(_leaves(other))
    return (mine <= theirs or theirs <= mine) and bool(mine) == bool(theirs)


def _leaves(value: Any) -> Iterator[str]:
    if isinstance(value, dict | list):
        for part in value.values() if isinstance(value, dict) else value:
            yield from _leaves(part)
    else:
        yield str(value)
