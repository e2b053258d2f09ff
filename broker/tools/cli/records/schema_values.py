"""Values with a schema of the registry, as JSON: decoded for `consume`, and encoded for `produce`."""

from __future__ import annotations

from contextlib import suppress

from millstream.broker.client.errors import ClientError
from millstream.broker.client.registry import RegistryClient
from millstream.broker.record_files.templates import Block, Decoded
from millstream.broker.schemas.values.decoding import (
    DECODED_WITH,
    Decoder,
    Reasons,
    Schemas,
    decode,
)
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.framing import Framed, SchemaUse, Side, framed
from millstream.broker.schemas.values.registry_lookups import asking, result_of
from millstream.broker.schemas.values.schemas import find_schema, find_used, find_version, require_packages
from millstream.broker.text.exact_json import rewrite_exactly
from millstream.broker.tools.cli.output import say, visible_json

SCHEMAS_MAX = 500


class ValueDecoder:
    """Decodes keys and values with the schemas that they name.

    If data cannot be decoded, the reason is printed to stderr. Each reason is printed only once."""

    def __init__(self, registry: RegistryClient, *, avro_json: bool = False) -> None:
        self._avro_json = avro_json
        self._ask = asking(registry)
        self._schemas: dict[tuple[str, SchemaUse], Schemas] = {}
        self._reasons = Reasons()

    def __call__(self, block: Block, side: Side) -> list[Decoded | None]:
        """A `Decode` function. Raises ClientError."""
        pairs = zip(block.data(side), block.records.headers, strict=True)
        return [self._decoded(block.topic, framed(data, headers, side), side) for data, headers in pairs]

    def schemas_for(self, topic: str, name: SchemaUse) -> Schemas:
        """The decoder of this schema, if the registry has it. Raises ClientError."""
        if (key := (topic, name)) not in self._schemas:
            if len(self._schemas) >= SCHEMAS_MAX:
                self._schemas.clear()
            self._schemas[key] = self._load(*key)
        return self._schemas[key]

    def _decoded(self, topic: str, data: Framed | None, side: Side) -> Decoded | None:
        if data is None:
            return None
        schema, reading, note = decode(data, side, self.schemas_for(topic, data.schema))
        if note is not None and self._reasons.is_new(note):
            say(note)
        if schema is None or reading is None:
            return None
        text = reading.text
        if "\n" in text or "NaN" in text or "Infinity" in text:
            with suppress(ValueError, RecursionError):  # too many digits or levels for Python
                text = visible_json(rewrite_exactly(text).decode())
        return Decoded(schema.id, text)

    def _load(self, topic: str, name: SchemaUse) -> Schemas:
        schema = result_of(find_used(self._ask, topic, name))
        if schema is None:
            return {}
        try:
            require_packages(schema.type, DECODED_WITH)
        except ValueError as error:
            raise ClientError(str(error)) from None
        return {name: Decoder(schema, avro_json=self._avro_json)}


def value_encoder(registry: RegistryClient, subject: str, number: int | None, *, avro_json: bool) -> Encoder | None:
    """A function that encodes values with a schema from the registry.

    It uses the schema with the id `number`, or else a version of `subject`, by default the latest.
    Returns None if there is no such subject. Raises ClientError."""
    ask = asking(registry)
    schema = result_of(find_schema(ask, subject if number is None else number, subject))
    if schema is None:
        if number is None:
            return None
        raise ClientError(f"the schema registry at {registry.address} has no schema with the id {number}")
    version = None if number else lambda other: result_of(find_version(ask, subject, other))
    try:
        return Encoder(schema, version, avro_json=avro_json)
    except ValueError as error:
        raise ClientError(str(error)) from None
