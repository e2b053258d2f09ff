"""Lines as records: a value, a key and a value, or JSON as `millstream consume --json` or `kcat -J` prints it."""

from __future__ import annotations

import base64
import codecs
import json
from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from millstream.broker.client.exact_json import read_number
from millstream.broker.client.line_files import ONE_LINE_EACH
from millstream.broker.client.number_types import NumberType
from millstream.broker.client.producer import InvalidRecord
from millstream.broker.client.record_objects import original_of, plain_field
from millstream.broker.config.text_files import parse_json
from millstream.broker.extensions.schemas.values.doubts import DoubtReport, raise_refusal
from millstream.broker.extensions.schemas.values.framing import SIDES, Side, framed, schema_header, with_schema_header
from millstream.broker.text import unescaped
from millstream.broker.times import looks_like_seconds
from millstream.protocol.records import Header

if TYPE_CHECKING:
    from millstream.broker.extensions.schemas.values.encoding import Encoder

INTEGER_MAX = 2**63 - 1
FIELDS = {"key", "key_base64", "value", "value_base64", "headers", "partition", "timestamp", "offset"}
# `consume` and the console's download also have these.
OTHER_FIELDS = {
    "topic",
    "partition_count",
    *(f"{side}_{name}" for side in SIDES for name in ("schema", "is_encoded_null", "number_type", "original")),
}
_KNOWN_FIELDS = FIELDS | OTHER_FIELDS
# The fields of `kcat -J`, with our names. Those without one are not a part of the record.
KCAT_FIELDS = {
    **{name: name for name in ("topic", "partition", "offset", "key", "headers")},
    "payload": "value",
    "ts": "timestamp",
    "key_schema_id": "key_schema",
    "value_schema_id": "value_schema",
    "tstype": None,
    "broker": None,
}
# A refusal names so many unknown fields, each with so many characters.
UNKNOWN_FIELDS_MAX, NAME_LENGTH_MAX = 10, 50
CSV_COLUMNS = ("partition", "offset", "time", "key", "value", "headers")
_CSV_HEADING = ",".join(CSV_COLUMNS).encode()
HEADER_FIELDS = {"key", "value", "value_base64"}


class InputFormat(StrEnum):
    VALUE = "value"
    JSON = "json"


class InputRecord(NamedTuple):
    """The record that one line describes. `partition` and `timestamp` are None if the producer chooses them."""

    key: bytes | None
    value: bytes | None
    headers: Sequence[Header] = ()
    partition: int | None = None
    timestamp: int | None = None


class Encoders(NamedTuple):
    """The encoders that write keys and values with a schema. None leaves the text as it is."""

    key: Encoder | None = None
    value: Encoder | None = None


# Parses one line into a record. Returns None for a line that is skipped, such as a blank one. Raises InvalidRecord.
LineParser = Callable[[bytes], InputRecord | None]
NO_SCHEMAS = Encoders()
_SCHEMA_OPTIONS: Mapping[Side, str] = {
    "key": "use --schema-registry, with --key-schema-id or a subject TOPIC-key",
    "value": "use --schema-registry, with --schema-id or a subject TOPIC-value",
}


class _Writing(NamedTuple):
    """How the keys or the values of an import are written. `advice` tells the user how to choose their schema."""

    encoder: Encoder | None
    report: DoubtReport
    advice: str
    doubt: Callable[[str], None]


def line_parser(
    kind: InputFormat,
    *,
    key_separator: str | None,
    tombstones: bool,
    encoders: Encoders = NO_SCHEMAS,
    key: str | None = None,
    warn: Callable[[str], None] = lambda sentence: None,
    refuse: Callable[[str], None] = raise_refusal,
    schema_advice: Mapping[Side, str] = _SCHEMA_OPTIONS,
    escape: str | None = "add --as-written",
) -> LineParser:
    """Return a function that parses one line into a record.

    With `tombstones`, an empty value becomes null. Without `key_separator`, every record gets `key` as its key. These
    three arguments do not apply to JSON input. `warn` gets a sentence about what the records lose.

    `refuse` gets the reason why a schema would store a wrong value, or why a line would lose its form. If it returns,
    the record is written like that. `escape` tells the user how to accept such a line, and is None if the user has."""

    def doubt(reason: str) -> None:
        if escape is not None:
            try:
                refuse(f"{reason}. If that is meant, {escape}")
            except ValueError as error:
                raise InvalidRecord(str(error)) from None

    keys = _Writing(encoders.key, DoubtReport("key", warn, refuse), schema_advice["key"], doubt)
    values = _Writing(encoders.value, DoubtReport("value", warn, refuse), schema_advice["value"], doubt)
    if kind is InputFormat.JSON:
        return partial(_parse_record, keys, values, doubt)
    separator = None if key_separator is None else unescaped(key_separator).encode("utf-8", "surrogateescape")
    fixed_key = None if key is None else key.encode("utf-8", "surrogateescape")
    is_first = True

    def parse(line: bytes) -> InputRecord | None:
        nonlocal is_first
        if is_first:
            is_first = False
            _check_export(doubt, line)
        if separator is not None and separator not in line and not line.strip():
            return None
        is_tombstone = tombstones and not line
        if separator is None and not line.strip() and not is_tombstone and not _has_text_values(encoders):
            return None
        own_key, value = _split(line, separator)
        if own_key and own_key[0] in b'{"' and _is_cut(own_key):
            doubt("the key would end inside JSON or quotation marks, at the first separator: choose another separator")
        key_bytes = _encoded(keys, fixed_key if separator is None else own_key)
        return InputRecord(key_bytes, None if tombstones and not value else _encoded(values, value))

    return parse


def is_exported(line: bytes) -> bool:
    """Whether a line is a whole record from `consume --json`, `kcat -J` or the console's download."""
    try:
        fields = parse_json(line.decode("utf-8", "surrogateescape")) if b'"offset"' in line else None
    except ValueError:
        return False
    if not isinstance(fields, dict) or not fields.keys() >= {"topic", "partition", "offset"}:
        return False
    return _is_of_kcat(fields) or {"timestamp", "headers"} <= fields.keys() <= _KNOWN_FIELDS


def _check_export(doubt: Callable[[str], None], line: bytes) -> None:
    if is_exported(line):
        doubt("it is an exported record, but would become a value. The format json keeps its key and headers")
    elif line.replace(b'"', b"") == _CSV_HEADING:
        doubt("each row of this CSV download would become a value. To keep keys and headers, download JSON lines")


def _has_text_values(encoders: Encoders) -> bool:
    """Whether values can be plain text: they have no schema, or one that accepts strings.

    If so, a blank line is a valid value. Otherwise it is skipped."""
    return encoders.value is None or encoders.value.is_for_text


def _split(line: bytes, separator: bytes | None) -> tuple[bytes | None, bytes]:
    if separator is None:
        return None, line
    key, found, value = line.partition(separator)
    if not found:
        raise InvalidRecord(f"it has no key separator {separator.decode(errors='replace')!r}")
    return key, value


def _is_cut(key: bytes) -> bool:
    """Whether a key that begins with a brace or a quotation mark lacks the closing one."""
    return (b"}" if key.startswith(b"{") else b'"') not in key[1:]


def _encoded(writing: _Writing, data: bytes | None) -> bytes | None:
    """Encode a key or value with its schema, if it has one. `data` is JSON, or a text without quotation marks."""
    if writing.encoder is None or data is None:
        return data
    try:
        text = data.decode()
    except UnicodeDecodeError:
        raise InvalidRecord("it is not UTF-8 text, which a value with a schema needs") from None
    try:
        return writing.encoder.encode_text(text, writing.report).with_prefix()
    except ValueError as error:
        raise InvalidRecord(str(error)) from None


def _parse_record(keys: _Writing, values: _Writing, doubt: Callable[[str], None], line: bytes) -> InputRecord | None:
    line = line.removeprefix(codecs.BOM_UTF8)  # concatenated files can have a byte order mark in any line
    if not line.strip():
        return None
    try:
        fields = parse_json(line.decode("utf-8", "surrogateescape"), read_number)
        if isinstance(fields, list):
            raise InvalidRecord(ONE_LINE_EACH)
        if isinstance(fields, dict) and _is_of_kcat(fields):
            fields = _from_kcat(fields)
        if not isinstance(fields, dict) or not fields.keys() & {"value", "value_base64"}:
            raise ValueError('it needs the field "value" or "value_base64"')
        if not fields.keys() <= _KNOWN_FIELDS:
            _check_names(fields, doubt)
        headers = _headers(fields.get("headers") or [])
        key, headers = _side(fields, keys, headers)
        value, headers = _side(fields, values, headers)
        return InputRecord(key, value, headers, _integer(fields, "partition"), _time(fields))
    except json.JSONDecodeError as error:
        from millstream.broker.extensions.schemas.values.encoding import json_problem

        is_first_of_several = line.strip() in (b"[", b"{")
        raise InvalidRecord(ONE_LINE_EACH if is_first_of_several else json_problem(error)) from None
    except ValueError as error:
        # The message does not quote the line, which may be long or secret.
        raise InvalidRecord(f"it is not a record as `millstream consume --json` prints it: {error}") from None


def _is_of_kcat(fields: dict[str, Any]) -> bool:
    if "payload" not in fields or "value" in fields or "value_base64" in fields:
        return False
    return "tstype" in fields or fields.keys() <= KCAT_FIELDS.keys()


def _from_kcat(fields: dict[str, Any]) -> dict[str, Any]:
    """A line of `kcat -J` with our fields. Its headers are a list of names and values, or an object in its manual."""
    if fields.keys() & {"key_error", "payload_error"}:
        raise InvalidRecord("kcat could not decode this record, so the line lacks its data: export it without -s")
    ours: dict[str, Any] = {}
    for name, value in fields.items():
        if own_name := KCAT_FIELDS.get(name, name):
            ours |= _with_raw_bytes(own_name, value)
    headers = ours.get("headers") or []
    if isinstance(headers, dict):
        headers = [part for pair in headers.items() for part in pair]
    if not isinstance(headers, list) or len(headers) % 2:
        raise ValueError('beside "payload", "headers" must be a list such as ["source", "import"]')
    pairs = zip(headers[::2], headers[1::2], strict=True)
    return ours | {"headers": [{"key": name, **_with_raw_bytes("value", value)} for name, value in pairs]}


def _with_raw_bytes(name: str, value: Any) -> dict[str, Any]:
    """kcat prints bytes that are not UTF-8 as they are."""
    return plain_field(name, value.encode("utf-8", "surrogateescape")) if isinstance(value, str) else {name: value}


def _headers(headers: Any) -> list[Header]:
    if not isinstance(headers, list) or not all(
        isinstance(each, dict) and isinstance(each.get("key"), str) and each.keys() <= HEADER_FIELDS for each in headers
    ):
        raise ValueError('"headers" must be a list such as [{"key": "source", "value": "import"}]')
    try:
        "".join([each["key"] for each in headers]).encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        raise ValueError('a "key" in "headers" is not UTF-8 text') from None
    return [(each["key"], _bytes(each, "value")) for each in headers]


def _check_names(fields: dict[str, Any], doubt: Callable[[str], None]) -> None:
    """Refuse unknown fields. A known field with capitals is never meant: "Key" would write a record without a key."""
    unknown = [name for name in fields if name not in _KNOWN_FIELDS]
    for name in unknown:
        if name.lower() in FIELDS:
            raise ValueError(f'"{name}" must be written "{name.lower()}"')
    names = ", ".join([json.dumps(name[:NAME_LENGTH_MAX]) for name in unknown[:UNKNOWN_FIELDS_MAX]])
    doubt(f"unknown fields would be left out of the record: {names}. The format value stores each line whole")


def _side(fields: dict[str, Any], writing: _Writing, headers: list[Header]) -> tuple[bytes | None, list[Header]]:
    """Encode the key or the value of a JSON line. Returns its bytes and the record's headers.

    If a header names the schema, it is updated to the schema that was used."""
    encoder, side = writing.encoder, writing.report.side
    value, read_with = fields.get(side), fields.get(f"{side}_schema")
    # A null is encoded with the schema only if the line says so. Its schema id is not enough, because
    # `jq '.value = null'` leaves the id in a line that is meant as a tombstone.
    is_missing = value is None and fields.get(f"{side}_is_encoded_null") is not True
    if is_missing or f"{side}_base64" in fields:
        return _bytes(fields, side), headers
    if (number_type := fields.get(f"{side}_number_type")) is not None:
        return _number(value, number_type, side), headers
    original = original_of(fields, side)
    if original is not None and (encoder is None or encoder.has_written(original, value, read_with)):
        return original, headers
    if encoder is None:
        if value is None:
            advice = f'{writing.advice}, or remove "{side}_is_encoded_null"'
            raise InvalidRecord(f"its {side} is the null of a schema: {advice}")
        if type(read_with) is int and read_with > 0:
            decoded = f"was decoded with the schema {read_with}"
            if not isinstance(value, str):
                raise InvalidRecord(f"its {side} {decoded}, and needs a schema again: {writing.advice}")
            writing.doubt(f"its {side} {decoded}, but would be written as plain text: {writing.advice}")
        return _bytes(fields, side), headers
    if type(read_with) is not int:
        read_with = None
        if "offset" in fields and _is_undecoded(value, headers, side):
            return _bytes(fields, side), headers
    try:
        encoded = encoder.encode(value, read_with, writing.report)
    except ValueError as error:
        raise InvalidRecord(str(error)) from None
    if schema_header(headers, side) is None:
        return encoded.with_prefix(), headers
    return encoded.data, with_schema_header(headers, side, encoded.header())


def _number(value: Any, number_type: Any, side: Side) -> bytes:
    if number_type not in list(NumberType):
        raise ValueError(f'"{side}_number_type" must be one of {", ".join(NumberType)}')
    try:
        return NumberType(number_type).write(str(value))
    except ValueError as error:
        raise InvalidRecord(f"its {side} {error}") from None


def _is_undecoded(value: Any, headers: list[Header], side: Side) -> bool:
    """Whether a key or value in a JSON line is raw data that names a schema, and not decoded JSON.

    `millstream consume` prints data that it has not decoded as text, if the bytes are valid UTF-8."""
    return isinstance(value, str) and framed(value.encode("utf-8", "replace"), headers, side) is not None


def _bytes(fields: dict[str, Any], name: str) -> bytes | None:
    if f"{name}_base64" in fields:
        if fields.get(name) is not None:
            raise ValueError(f'"{name}" and "{name}_base64" are both given')
        return _decode_base64(fields[f"{name}_base64"], name)
    text = fields.get(name)
    if not isinstance(text, str | None):
        raise ValueError(f'"{name}" must be text or null; write other JSON as text')
    try:
        return None if text is None else text.encode()
    except UnicodeEncodeError:
        raise ValueError(f'"{name}" is not UTF-8 text') from None


def _decode_base64(text: Any, name: str) -> bytes:
    if not isinstance(text, str):
        raise ValueError(f'"{name}_base64" must be text')
    return base64.b64decode(text, validate=True)


def timestamp_of(line: bytes) -> int:
    """The timestamp of a JSON line, without encoding its record. -1 if it has none, or is invalid."""
    try:
        fields = parse_json(line.removeprefix(codecs.BOM_UTF8).decode("utf-8", "surrogateescape"))
        time_ms = _time(_from_kcat(fields) if _is_of_kcat(fields) else fields) if isinstance(fields, dict) else None
    except (ValueError, InvalidRecord):
        return -1
    return -1 if time_ms is None else time_ms


def _time(fields: dict[str, Any]) -> int | None:
    """The timestamp of a JSON line, in milliseconds.

    A number that looks like seconds is refused: it would mean a time in 1970, and retention would soon delete the
    record. A line with an offset was consumed from a topic, so its timestamp is accepted as it is."""
    time_ms = _integer(fields, "timestamp")
    if time_ms is not None and "offset" not in fields and looks_like_seconds(time_ms):
        raise ValueError(f'"timestamp" {time_ms} is in seconds, and milliseconds are expected')
    return time_ms


def _integer(fields: dict[str, Any], name: str) -> int | None:
    number = fields.get(name)
    if isinstance(number, float) and number.is_integer():
        number = int(number)  # spreadsheets and data frames write 3.0
    if not isinstance(number, int | None) or isinstance(number, bool):
        raise ValueError(f'"{name}" must be an integer')
    if number is not None and not -INTEGER_MAX <= number <= INTEGER_MAX:
        raise ValueError(f'"{name}" is too large')
    return number
