"""The options of `millstream consume` that choose how a record is printed."""

from __future__ import annotations

from dataclasses import replace
from enum import StrEnum
from functools import partial

import typer

from millstream.broker.record_files.templates import (
    Block,
    Decode,
    Field,
    Printer,
    Style,
    fields_of,
    no_schema,
    parse_template,
    printer_of,
    summaries,
)
from millstream.broker.text.number_types import NumberType
from millstream.broker.tools.cli.output import say_no_effect, visible_utf8
from millstream.broker.tools.cli.records.console_properties import Properties

_NUMBERS = {
    "ShortDeserializer": NumberType.INT16,
    "IntegerDeserializer": NumberType.INT32,
    "LongDeserializer": NumberType.INT64,
    "DoubleDeserializer": NumberType.DOUBLE,
}


class Format(StrEnum):
    VALUE = "value"
    KEY_VALUE = "key-value"
    FULL = "full"
    JSON = "json"


class Template(str):
    """A text with a place for each field of a record, such as `%k: %s\\n`. It is not followed by a newline."""

    __slots__ = ()


OWN_STYLE = Style()
KCAT_STYLE = Style(null=b"NULL", empty=b"NULL")
KAFKA_STYLE = Style(null=b"null", after_header_name=b":", no_headers=b"NO_HEADERS")


def parse_format(text: str) -> Format | Template:
    """The value of --format. Raises typer.BadParameter."""
    if "%" in text:
        return Template(text)
    try:
        return Format(text)
    except ValueError:
        raise typer.BadParameter(
            f"{text!r} is not one of {', '.join(Format)}, or a template such as '%t %p %o %k %s\\n'",
            param_hint="--format",
        ) from None


def formatter(
    kind: Format | Template,
    separator: str,
    *,
    properties: Properties | None = None,
    decode: Decode = no_schema,
    for_terminal: bool = False,
    style: Style = OWN_STYLE,
) -> Printer:
    """A function that prints a block of records. Raises typer.BadParameter.

    The `properties` of Kafka's DefaultMessageFormatter can add columns to VALUE and KEY_VALUE. `decode` is
    for data with a schema. With `for_terminal`, characters that would change the terminal are escaped; otherwise keys
    and values are printed as they are."""
    properties = properties or Properties({})
    if isinstance(kind, Template):
        fields = fields_of(_with_properties(style, properties, for_terminal=for_terminal), decode)
        try:
            return printer_of(parse_template(kind, fields))
        except ValueError as error:
            raise typer.BadParameter(str(error), param_hint="--format") from None
    line_end = properties.data("line.separator", "\n")
    if kind is Format.FULL:
        return printer_of([partial(summaries, decode), line_end])
    if kind is Format.JSON:
        return _json_printer(decode, line_end)
    fields = fields_of(_with_properties(style, properties, for_terminal=for_terminal), decode)
    return printer_of([*_columns(kind, separator, properties, fields, like_kafka=style is KAFKA_STYLE), line_end])


def may_print_headers(kind: Format | Template, properties: Properties) -> bool:
    """Call it before `formatter` reads the properties."""
    return kind in (Format.FULL, Format.JSON) or "%h" in kind or "print.headers" in properties


def _json_printer(decode: Decode, line_end: bytes) -> Printer:
    # Imported late: it loads an encoder of JSON.
    from millstream.broker.record_files.json_export import json_lines

    def lines_of(block: Block) -> bytes:
        lines = visible_utf8(json_lines(block, decode))
        return lines if line_end == b"\n" else lines.replace(b"\n", line_end)

    return lines_of


def _with_properties(style: Style, properties: Properties, *, for_terminal: bool) -> Style:
    return replace(
        style,
        null=properties.data("null.literal", style.null.decode()),
        between_headers=properties.data("headers.separator", ","),
        key_type=number_type_of(properties.text("key.deserializer")),
        value_type=number_type_of(properties.text("value.deserializer")),
        header_type=number_type_of(properties.text("headers.deserializer")),
        for_terminal=for_terminal,
    )


def _columns(
    kind: Format, separator: str, properties: Properties, fields: dict[bytes, Field], *, like_kafka: bool
) -> list[bytes | Field]:
    for name in ("print.epoch", "print.delivery"):
        if properties.flag(name):
            raise typer.BadParameter(f"{name}=true is not supported", param_hint="--formatter-property")
    printable: dict[str, tuple[bytes, Field]] = {
        "timestamp": (b"CreateTime:", fields[b"T"]),
        "partition": (b"Partition:", fields[b"p"]),
        "offset": (b"Offset:", fields[b"o"]),
        "headers": (b"", fields[b"h"]),
        "key": (b"", fields[b"k"]),
        "value": (b"", fields[b"s"]),
    }
    # KEY_VALUE prints the key in spite of print.key=false.
    names = [
        name
        for name in printable
        if properties.flag(f"print.{name}", default=name == "value") or (name, kind) == ("key", Format.KEY_VALUE)
    ]
    if separator != "\t" and names != ["key", "value"]:
        say_no_effect("--key-separator", "keys are printed with --format key-value")
        separator = "\t"
    if separator == "\t" and (len(names) > 1 or like_kafka):
        may_be_empty = like_kafka or names == ["key", "value"]
        separator = properties.text("key.separator", separator) or ("" if may_be_empty else separator)
    between = separator.encode("utf-8", "surrogateescape")
    return [part for name in names for part in (between, *printable[name])][1:]


def number_type_of(java_class: str) -> NumberType | None:
    """The type that one of Kafka's deserializers reads. None without a class. Raises typer.BadParameter."""
    name = java_class.strip().rpartition(".")[2]
    if name and name not in _NUMBERS:
        known = ", ".join(["StringDeserializer", *_NUMBERS])
        raise typer.BadParameter(f"{name} is not one of {known}. --json shows other bytes as value_base64")
    return _NUMBERS.get(name)
