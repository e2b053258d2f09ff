"""`millstream consume --key`: passes on only the records with one key.

It reads all partitions, because clients differ in the partition that they choose for a key.
"""

from __future__ import annotations

from functools import lru_cache

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.number_types import NumberType
from millstream.broker.extensions.schemas.values.exact_key import ExactKey, FindSchema
from millstream.broker.extensions.schemas.values.registry_lookups import asking, result_of
from millstream.broker.extensions.schemas.values.schemas import find_schema
from millstream.broker.tools.cli.output import say
from millstream.broker.tools.cli.records.registry_client import registry_of
from millstream.broker.tools.cli.records.schema_values import SCHEMAS_MAX
from millstream.protocol.records import Record


class KeySearch:
    def __init__(self, client: Client, text: str, number_type: NumberType | None, schema_registry: str | None) -> None:
        """Raises typer.BadParameter."""
        try:
            self._key = ExactKey(text, number_type)
        except ValueError as error:
            raise typer.BadParameter(f"{text!r} {error}", param_hint="--key") from None
        self._find_schema: FindSchema | None = None
        if schema_registry:
            ask = asking(registry_of(client, schema_registry))
            self._find_schema = lru_cache(SCHEMAS_MAX)(lambda name: result_of(find_schema(ask, name)))

    def select(self, records: list[Record]) -> list[Record]:
        return self._key.select(records, self._find_schema)

    def explain_empty_result(self) -> None:
        advice = ""
        if self._key.can_have_schema and not self._key.problems:
            advice = " Keys that are binary numbers need --key-type"
            advice += "." if self._find_schema else ", and keys with a schema need --schema-registry."
        for sentence in (f"No record with this key was found.{advice}", *self._key.problems):
            say(sentence)
