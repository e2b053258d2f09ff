"""Chooses the parser for the format of a file."""

from __future__ import annotations

from enum import StrEnum

from millstream.broker.extensions.record_files.parsing import Encoders, Parser, Reporter
from millstream.broker.extensions.record_files.value_lines import ValueParser, ValueRules


class InputFormat(StrEnum):
    VALUE = "value"
    JSON = "json"

    def parser(self, reporter: Reporter, encoders: Encoders, rules: ValueRules) -> Parser:
        """`rules` do not apply to JSON."""
        if self is InputFormat.VALUE:
            return ValueParser(reporter, encoders, rules)
        # Imported late: it loads a parser of JSON.
        from millstream.broker.extensions.record_files.json_import import JsonParser

        return JsonParser(reporter, encoders)
