"""The lines of kafka-console-consumer and kafka-console-producer, as their properties define them."""

from __future__ import annotations

import re
import struct
from collections.abc import Callable, Mapping

import typer

from millstream.broker.client.producer import InvalidRecord
from millstream.broker.client.record_objects import Decode
from millstream.broker.extensions.schemas.record_lines import InputRecord
from millstream.broker.extensions.schemas.value_framing import Side
from millstream.broker.text import java_double_text
from millstream.broker.tools.cli.output import say_no_effect
from millstream.broker.tools.cli.record_formats import Formatter, terminal_text
from millstream.protocol.records import Header, Record

_NUMBERS = {
    "ShortDeserializer": ">h",
    "IntegerDeserializer": ">i",
    "LongDeserializer": ">q",
    "DoubleDeserializer": ">d",
}


class Properties:
    """The values of --console-property. Each can be read once, so that the unused ones are known."""

    def __init__(self, values: Mapping[str, str]) -> None:
        self._unread = dict(values)

    def text(self, name: str, default: str = "") -> str:
        return self._unread.pop(name, default)

    def flag(self, name: str, *, default: bool = False) -> bool:
        return self.text(name, str(default)).strip().lower() == "true"

    def data(self, name: str, default: str = "") -> bytes:
        return self.text(name, default).encode("utf-8", "surrogateescape")

    def __contains__(self, name: str) -> bool:
        return name in self._unread

    def report_unused(self) -> None:
        for name in self._unread:
            say_no_effect(name, "this command does not use it")


def console_formatter(properties: Properties, decode: Decode, *, for_terminal: bool) -> Formatter:
    """Formats a whole line like Kafka's DefaultMessageFormatter. Raises typer.BadParameter."""
    for name in ("print.epoch", "print.delivery"):
        if properties.flag(name):
            raise typer.BadParameter(f"{name}=true is not supported", param_hint="--formatter-property")
    separator, line_end = properties.data("key.separator", "\t"), properties.data("line.separator", "\n")
    null, between_headers = properties.data("null.literal", "null"), properties.data("headers.separator", ",")
    text_of = {part: _deserializer(properties.text(f"{part}.deserializer")) for part in ("key", "value", "headers")}
    shown = terminal_text if for_terminal else _unchanged

    def content(record: Record, side: Side) -> bytes:
        if decoded := decode(record, side):
            return shown(decoded.text.encode("utf-8", "surrogatepass"))
        data = record.key if side == "key" else record.value
        return null if data is None else shown(text_of[side](data))

    def header(name: str, value: bytes | None) -> bytes:
        text = null if value is None else text_of["headers"](value)
        return shown(name.encode("utf-8", "surrogateescape") + b":" + text)

    fields: dict[str, Callable[[int, Record], bytes]] = {
        "timestamp": lambda _, record: b"CreateTime:%d" % record.timestamp,
        "partition": lambda partition, _: b"Partition:%d" % partition,
        "offset": lambda _, record: b"Offset:%d" % record.offset,
        "headers": lambda _, record: between_headers.join([header(*each) for each in record.headers]) or b"NO_HEADERS",
        "key": lambda _, record: content(record, "key"),
        "value": lambda _, record: content(record, "value"),
    }
    printed = [field for name, field in fields.items() if properties.flag(f"print.{name}", default=name == "value")]
    return lambda _, partition, record: separator.join([field(partition, record) for field in printed]) + line_end


def _unchanged(data: bytes) -> bytes:
    return data


def _deserializer(java_class: str) -> Callable[[bytes], bytes]:
    """Data whose size is not that of the number stays as it is."""
    name = java_class.strip().rpartition(".")[2]
    if not name or name.endswith("StringDeserializer"):
        return _unchanged
    if name not in _NUMBERS:
        known = ", ".join(["StringDeserializer", *_NUMBERS])
        raise typer.BadParameter(f"{name} is not one of {known}. --json shows other bytes as value_base64")
    layout = struct.Struct(_NUMBERS[name])

    def text_of(data: bytes) -> bytes:
        if len(data) != layout.size:
            return data
        (number,) = layout.unpack(data)
        return java_double_text(number).encode() if isinstance(number, float) else b"%d" % number

    return text_of


class ConsoleReader:
    """Parses a line like Kafka's LineMessageReader: optional headers, an optional key, and the value."""

    def __init__(self, properties: Properties) -> None:
        has_headers, has_key = properties.flag("parse.headers"), properties.flag("parse.key")
        self._after_headers = properties.data("headers.delimiter", "\t") if has_headers else None
        self._after_key = properties.data("key.separator", "\t") if has_key else None
        self._after_name = properties.data("headers.key.separator", ":")
        self._null = properties.data("null.marker") if "null.marker" in properties else None
        self._ignores_errors = properties.flag("ignore.error")
        if b"" in (self._after_headers, self._after_key, self._after_name):
            raise typer.BadParameter("a separator must not be empty", param_hint="--reader-property")
        try:
            self._between_headers = re.compile(properties.data("headers.separator", ","))
        except re.error as error:
            raise typer.BadParameter(f"it is no regular expression: {error}", param_hint="headers.separator") from None
        properties.report_unused()

    def __call__(self, line: bytes) -> InputRecord:
        """Raises InvalidRecord."""
        headers, rest = self._split(line, self._after_headers, "headers.delimiter")
        key, value = self._split(rest, self._after_key, "key.separator")
        pairs = [] if headers is None or headers == self._null else self._between_headers.split(headers)
        return InputRecord(self._or_null(key), self._or_null(value), [self._header(pair) for pair in pairs if pair])

    def _split(self, text: bytes, separator: bytes | None, name: str) -> tuple[bytes | None, bytes]:
        if separator is None or (self._ignores_errors and separator not in text):
            return None, text
        first, found, rest = text.partition(separator)
        if not found:
            raise InvalidRecord(f"the {name} is missing")
        return first, rest

    def _header(self, pair: bytes) -> Header:
        name, value = self._split(pair, self._after_name, "headers.key.separator")
        if name is None:
            return pair.decode("utf-8", "surrogateescape"), None
        return name.decode("utf-8", "surrogateescape"), self._or_null(value)

    def _or_null(self, data: bytes | None) -> bytes | None:
        return None if data == self._null else data
