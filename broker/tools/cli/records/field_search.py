"""`millstream consume --where`: passes on only the records whose values fulfil a condition, as the console does."""

from __future__ import annotations

from functools import cache

import typer

from millstream.broker.client.client import Client
from millstream.broker.schemas.values.comparisons import parse_comparisons, with_fields
from millstream.broker.schemas.values.decoding import Decoder
from millstream.broker.schemas.values.framing import SchemaUse, schema_names
from millstream.broker.tools.cli.output import say
from millstream.broker.tools.cli.records.registry_client import registry_of
from millstream.broker.tools.cli.records.schema_values import ValueDecoder
from millstream.protocol import KafkaError
from millstream.protocol.records import RecordColumns


class FieldSearch:
    def __init__(self, client: Client, text: str, schema_registry: str | None) -> None:
        """Raises typer.BadParameter."""
        try:
            parse_comparisons(text)
        except KafkaError as error:
            raise typer.BadParameter(error.message, param_hint="--where") from None
        self._text = text
        self._decoder = ValueDecoder(registry_of(client, schema_registry)) if schema_registry else None
        self._say_once = cache(say)

    def select(self, topic: str, columns: RecordColumns) -> RecordColumns:
        records = list(columns)
        schemas: dict[SchemaUse, Decoder | None] = {}
        for name in schema_names(records, ["value"]):
            schemas.update(self._decoder.schemas_for(topic, name) if self._decoder else {})
            if (decoder := schemas.get(name)) is None or decoder.problem:
                advice = "it cannot be used" if self._decoder else "that needs --schema-registry URL"
                self._say_once(f"Note: values that seem to have a schema are not searched, because {advice}.")
        # A parsed regular expression has one time limit for all of its matches, so each block gets its own.
        return RecordColumns.of(with_fields(records, parse_comparisons(self._text), schemas))

    def explain_empty_result(self) -> None:
        say("No record was found that fulfils the condition.")
