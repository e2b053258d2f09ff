"""Chooses the parser for the format of a file."""

from __future__ import annotations

from enum import StrEnum

from millstream.broker.extensions.record_files.parsing import Encoders, Parser, Reporter
from millstream.broker.extensions.record_files.value_lines import ValueParser, ValueRules


class InputFormat(StrEnum):
    VALUE = "value"
    JSON = "json"
    AVRO_JSON = "avro-json"

    def parser(self, reporter: Reporter, encoders: Encoders, rules: ValueRules) -> Parser:
        """`rules` do not apply to JSON. For AVRO_JSON, the caller creates the `encoders` with `avro_json`."""
        if self is not InputFormat.JSON:
            return ValueParser(reporter, encoders, rules)
        # Imported late: it loads a parser of JSON.
        from millstream.broker.extensions.record_files.json_import import JsonParser

        return JsonParser(reporter, encoders)
