"""Chooses how `millstream consume` decodes keys and values: with schemas, as numbers, or not at all."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache

from millstream.broker.client.client import Client
from millstream.broker.record_files.templates import Block, Decode, Decoded, no_schema
from millstream.broker.schemas.values.framing import Side, framed
from millstream.broker.text.number_types import NumberType
from millstream.broker.tools.cli.output import say
from millstream.broker.tools.cli.records.console_properties import Properties


def schema_decoder(client: Client, schema_registry: str | None, properties: Properties, *, avro_json: bool) -> Decode:
    if schema_registry is None and sys.stdout.isatty() and "value.deserializer" not in properties:
        return _hinting_at_registry()
    if not schema_registry:
        return no_schema
    # Imported late: most topics have no schema.
    from millstream.broker.tools.cli.records.registry_client import registry_of
    from millstream.broker.tools.cli.records.schema_values import ValueDecoder

    return ValueDecoder(registry_of(client, schema_registry), avro_json=avro_json)


def with_numbers(decode: Decode, types: Mapping[Side, NumberType | None]) -> Decode:
    """Reads keys or values as numbers of the chosen type. `decode` gets the others."""
    say_once = cache(say)

    def read(block: Block, side: Side) -> Sequence[Decoded | None] | None:
        if (kind := types[side]) is None:
            return decode(block, side)
        texts = [None if data is None else kind.read(data) for data in block.data(side)]
        others = [data if text is None else None for data, text in zip(block.data(side), texts, strict=True)]
        decoded: Sequence[Decoded | None] = [None] * len(texts)
        if others.count(None) < len(others):
            say_once(kind.mismatch(side))
            rest = replace(block.records, keys=others) if side == "key" else replace(block.records, values=others)
            decoded = decode(block._replace(records=rest), side) or decoded
        return [each if text is None else Decoded(None, text, kind) for text, each in zip(texts, decoded, strict=True)]

    return read


def _hinting_at_registry() -> Decode:
    """Decodes nothing, but names the option at the first value that seems to have a schema."""
    say_once = cache(say)

    def hint(block: Block, side: Side) -> None:
        if side == "value" and any(framed(each.value, each.headers, side) for each in block.records):
            say_once("Note: some values seem to have a schema. To see them as JSON, add --schema-registry URL.")

    return hint
