"""Lines that are a value, or a key and a value."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from itertools import chain, repeat
from typing import TYPE_CHECKING, NamedTuple

from millstream.broker.client.new_records import NewRecords
from millstream.broker.record_files.csv_rows import CSV_COLUMNS
from millstream.broker.record_files.json_documents import are_documents, json_end
from millstream.broker.record_files.json_import import is_exported
from millstream.broker.record_files.lines import InvalidLine, Lines
from millstream.broker.record_files.parsing import Encoders, Reporter
from millstream.broker.text.printing import unescaped

if TYPE_CHECKING:
    from millstream.broker.schemas.values.doubts import DoubtReport
    from millstream.broker.schemas.values.encoding import Encoder

_CSV_HEADING = ",".join(CSV_COLUMNS).encode()
_JSON_STARTS = (b"{", b"[", b'"')

Column = Sequence[bytes | None]


class ValueRules(NamedTuple):
    """Without `key_separator`, every record gets `key`. With `tombstones`, an empty value becomes null.

    `like_kcat` skips empty lines, and gives `key` to lines without a separator. With `tombstones`, it makes an empty
    key null, too."""

    key_separator: str | None = None
    key: str | None = None
    tombstones: bool = False
    like_kcat: bool = False


def separator_bytes(key_separator: str | None) -> bytes | None:
    return None if key_separator is None else unescaped(key_separator).encode("utf-8", "surrogateescape")


def have_plain_keys(separator: bytes, lines: bytes) -> bool:
    """A quick proof for `holds_for_all_lines` that `ValueParser` refuses none of these lines without a schema."""
    if b"\r" in lines and re.search(rb"\r[^\n]", lines):  # carriage returns alone can end the lines
        return False
    key = rb"[^\n%b]*+" % re.escape(separator[:1])
    return re.search(rb'\n(?![^\s{\["]%b%b|\Z)' % (key, re.escape(separator)), lines) is None


class ValueParser:
    """A `Parser`."""

    def __init__(self, reporter: Reporter, encoders: Encoders, rules: ValueRules) -> None:
        key_separator, key, self._tombstones, self._like_kcat = rules
        self._reporter = reporter
        self._separator = separator_bytes(key_separator)
        self._key = None if key is None else key.encode("utf-8", "surrogateescape")
        self._key_schema = encoders.key and (encoders.key, reporter.of_schema("key"))
        self._value_schema = encoders.value and (encoders.value, reporter.of_schema("value"))
        # Whether a blank line is a valid value: there is no schema, or one that accepts strings.
        self._has_text_values = encoders.value is None or encoders.value.is_for_text
        self._is_first = True

    def __call__(self, lines: Lines) -> NewRecords:
        if self._is_first and lines.texts:
            self._is_first = False
            self._check_export(lines.numbers[0], lines.texts[0])
        numbers, keys, values = self._whole(lines) if self._separator is None else self._split(lines, self._separator)
        if self._tombstones:
            values = [each or None for each in values]
        if self._key_schema:
            keys = self._encoded(numbers, keys, *self._key_schema)
        if self._value_schema:
            values = self._encoded(numbers, values, *self._value_schema)
        if self._tombstones and self._like_kcat:
            keys = [each or None for each in keys]
        nothing = [None] * len(numbers)
        return NewRecords(numbers, keys, values, [()] * len(numbers), nothing, nothing)

    def _check_export(self, number: int, line: bytes) -> None:
        if is_exported(line):
            reason = "it is an exported record, but would become a value. The format json keeps its key and headers"
            self._reporter.doubt(number, reason)
        if line.replace(b'"', b"") == _CSV_HEADING:
            reason = "each row of this CSV download would become a value. To keep keys and headers, download JSON lines"
            self._reporter.doubt(number, reason)

    def _whole(self, lines: Lines) -> tuple[Sequence[int], Column, Column]:
        if not self._has_text_values or (self._like_kcat and not all(lines.texts)):
            lines = lines.where(list(map(self._is_value, lines.numbers, lines.texts)))
        return lines.numbers, [self._key] * len(lines.texts), lines.texts

    def _split(self, lines: Lines, separator: bytes) -> tuple[Sequence[int], Column, Column]:
        if not lines.texts:
            return [], [], []
        keys, found, values = _columns(map(bytes.partition, lines.texts, repeat(separator)))
        joined = b"".join(keys)
        if (
            self._reporter.escape is not None
            and any(each in joined for each in _JSON_STARTS)
            and not are_documents(keys)
        ):
            parts = map(self._with_json_key, lines.numbers, lines.texts, repeat(separator))
            keys, found, values = _columns(parts)
        if all(found):
            return lines.numbers, keys, values
        rows = [
            (number, key, value) if has_key else (number, self._key, key)
            for number, key, has_key, value in zip(lines.numbers, keys, found, values, strict=True)
            if has_key or self._is_value(number, key)
        ]
        return [row[0] for row in rows], [row[1] for row in rows], [row[2] for row in rows]

    def _with_json_key(self, number: int, line: bytes, separator: bytes) -> tuple[bytes, bytes, bytes]:
        """Like `bytes.partition`, but a key that begins as JSON does not end inside that JSON."""
        key, found, _ = parts = line.partition(separator)
        if not found or not key.lstrip().startswith(_JSON_STARTS) or json_end(key.lstrip()) > 0:
            return parts
        if (length := json_end(text := line.lstrip())) > 0:
            end = len(line) - len(text) + length
            rest, found, value = line[end:].partition(separator)
            return line[:end] + rest, found, value
        if key.count(b"{") > key.count(b"}") or (key.startswith(b'"') and key.count(b'"') == 1):
            self._reporter.doubt(number, "the key would end inside braces or quotation marks: choose another separator")
        return parts

    def _is_value(self, number: int, line: bytes) -> bool:
        """Whether a line without a separator is a record, or is skipped."""
        if self._separator is not None and not self._like_kcat:
            if line.strip():
                raise InvalidLine(number, f"it has no key separator {self._separator.decode(errors='replace')!r}")
            return False
        if self._like_kcat and not line and not (self._tombstones and self._key is not None):
            self._reporter.warn(number, "-P skips empty lines, as kcat does. `millstream produce` writes them")
            return False
        return self._has_text_values or bool(line.strip()) or (self._tombstones and not line)

    def _encoded(self, numbers: Sequence[int], column: Column, encoder: Encoder, report: DoubtReport) -> Column:
        """Encode keys or values with their schema. Each is JSON, or a text without quotation marks."""
        encoded: list[bytes | None] = []
        for number, data in zip(numbers, column, strict=True):
            self._reporter.number = number
            try:
                encoded.append(None if data is None else encoder.encode_text(data.decode(), report).with_prefix())
            except UnicodeDecodeError:
                raise InvalidLine(number, "it is not UTF-8 text, which a value with a schema needs") from None
            except ValueError as error:
                raise InvalidLine(number, str(error)) from None
        return encoded


def _columns(rows: Iterable[tuple[bytes, bytes, bytes]]) -> tuple[list[bytes], list[bytes], list[bytes]]:
    """Like `zip(*rows)`, which is slower, because it creates an iterator for each row."""
    parts = list(chain.from_iterable(rows))
    return parts[0::3], parts[1::3], parts[2::3]
