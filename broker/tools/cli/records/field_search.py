"""`millstream consume --where`: passes on only the records that fulfil a condition, as the console does."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

import typer

from millstream.broker.client.client import Client
from millstream.broker.schemas.values.conditions import parse_condition
from millstream.broker.schemas.values.decoding import Decoder
from millstream.broker.schemas.values.field_search import Decoding, Obstacle, Tally, matching_rows
from millstream.broker.schemas.values.framing import SchemaUse, Side
from millstream.broker.text.number_types import NumberType
from millstream.broker.tools.cli.output import say
from millstream.protocol import KafkaError
from millstream.protocol.records import RecordColumns


class FieldSearch:
    def __init__(
        self,
        client: Client,
        text: str,
        schema_registry: str | None,
        number_types: Mapping[Side, NumberType | None],
        *,
        follows: bool,
    ) -> None:
        """Raises typer.BadParameter."""
        try:
            parse_condition(text)
        except KafkaError as error:
            raise typer.BadParameter(error.message, param_hint="--where") from None
        self._text, self._number_types, self._follows = text, number_types, follows
        self._tally = Tally()
        self._schemas = None
        if schema_registry:
            # Imported late: most topics have no schema.
            from millstream.broker.tools.cli.records.registry_client import registry_of
            from millstream.broker.tools.cli.records.schema_values import ValueDecoder

            self._schemas = ValueDecoder(registry_of(client, schema_registry))

    def select(self, topic: str, records: RecordColumns) -> RecordColumns:
        decoding = Decoding(partial(self._decoder_of, topic), self._number_types)
        obstacle_count = len(self._tally.unsearched)
        # A parsed regular expression has one time limit for all of its matches, so each block gets its own.
        rows = matching_rows(parse_condition(self._text), records, decoding, self._tally)
        if self._follows and len(self._tally.unsearched) > obstacle_count:  # such a command may never end
            self._say_unsearched()
        return records.at(rows)

    def explain_gaps(self) -> None:
        self._say_unsearched()
        for note in self._tally.notes_about_fields():
            say(note)

    def explain_empty_result(self) -> None:
        say("No record was found that fulfils the condition.")

    def _decoder_of(self, topic: str, use: SchemaUse) -> Decoder | None:
        return None if self._schemas is None else self._schemas.schemas_for(topic, use).get(use)

    def _say_unsearched(self) -> None:
        for note in self._tally.notes_about_unsearched():
            say(note)
        if self._schemas is None and any(obstacle is Obstacle.NO_SCHEMA for _, obstacle in self._tally.unsearched):
            say("To search data with a schema, add --schema-registry URL.")
