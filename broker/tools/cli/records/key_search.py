"""`millstream consume --key`: passes on only the records with one key.

It reads all partitions, because clients differ in the partition that they choose for a key.
"""

from __future__ import annotations

from collections import defaultdict
from functools import lru_cache, partial

import typer

from millstream.broker.client.client import Client
from millstream.broker.schemas.values.exact_key import ExactKey
from millstream.broker.schemas.values.framing import SchemaUse
from millstream.broker.schemas.values.registry_lookups import asking, result_of
from millstream.broker.schemas.values.schemas import ValueSchema, find_used
from millstream.broker.text.number_types import NumberType
from millstream.broker.tools.cli.output import say
from millstream.broker.tools.cli.records.registry_client import registry_of
from millstream.broker.tools.cli.records.schema_values import SCHEMAS_MAX
from millstream.protocol.records import RecordColumns


class KeySearch:
    def __init__(self, client: Client, text: str, number_type: NumberType | None, schema_registry: str | None) -> None:
        """Raises typer.BadParameter."""
        try:
            self._can_have_schema = ExactKey(text, number_type).can_have_schema
        except ValueError as error:
            raise typer.BadParameter(f"{text!r} {error}", param_hint="--key") from None
        self._ask = asking(registry_of(client, schema_registry)) if schema_registry else None
        self._find_schema = lru_cache(SCHEMAS_MAX)(self._load)
        # The same id can mean another schema in each topic.
        self._keys: dict[str, ExactKey] = defaultdict(lambda: ExactKey(text, number_type))

    def select(self, topic: str, records: RecordColumns) -> RecordColumns:
        key = self._keys[topic]
        if self._ask is None and key.data not in records.keys:
            return RecordColumns()
        return RecordColumns.of(
            key.select(list(records), None if self._ask is None else partial(self._find_schema, topic))
        )

    def _load(self, topic: str, use: SchemaUse) -> ValueSchema | None:
        assert self._ask is not None
        return result_of(find_used(self._ask, topic, use))

    def explain_gaps(self) -> None:
        """Every key is compared."""

    def explain_empty_result(self) -> None:
        advice, problems = "", dict.fromkeys(each for key in self._keys.values() for each in key.problems)
        if self._can_have_schema and not problems:
            advice = " Keys that are binary numbers need --key-type"
            advice += "." if self._ask is not None else ", and keys with a schema need --schema-registry."
        for sentence in (f"No record with this key was found.{advice}", *problems):
            say(sentence)
