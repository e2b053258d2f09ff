"""Chooses the parser for the format of a file."""

from __future__ import annotations

from enum import StrEnum

from millstream.broker.extensions.record_files.parsing import Encoders, Parser, Reporter
from millstream.broker.extensions.record_files.readers import Content
from millstream.broker.extensions.record_files.value_lines import ValueParser, ValueRules


class InputFormat(StrEnum):
    VALUE = "value"
    JSON = "json"
    AVRO_JSON = "avro-json"

    def content(self, key_separator: str | None) -> Content:
        if self is InputFormat.JSON:
            return Content.WHOLE_RECORDS
        return Content.VALUES if key_separator is None else Content.KEYS_AND_VALUES

    def parser(self, reporter: Reporter, encoders: Encoders, rules: ValueRules) -> Parser:
        """`rules` do not apply to JSON. For AVRO_JSON, the caller creates the `encoders` with `avro_json`."""
        if self is not InputFormat.JSON:
            return ValueParser(reporter, encoders, rules)
        # Imported late: it loads a parser of JSON.
        from millstream.broker.extensions.record_files.json_import import JsonParser

        return JsonParser(reporter, encoders)
