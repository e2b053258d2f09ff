"""Lines that are whole records, as `millstream consume --json`, the console's download or `kcat -J` has them.

`JsonParser._parse` defines the format, and explains each mistake. Blocks of usual lines take the fast path in
json_usual.py.
"""

from __future__ import annotations

import base64
import codecs
import json
from datetime import UTC, datetime
from typing import Any

from millstream.broker.client.errors import InvalidRecord
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.record_files.json_export import original_of, plain_field
from millstream.broker.record_files.json_usual import exported_records, usual_records
from millstream.broker.record_files.lines import Lines
from millstream.broker.record_files.parsing import Encoders, Reporter, each_line
from millstream.broker.schemas.values.framing import SIDES, Side, framed, schema_header, with_schema_header
from millstream.broker.text.exact_json import json_problem, parse_json, read_number
from millstream.broker.text.number_types import NumberType
from millstream.broker.text.printing import excerpt
from millstream.broker.text.times import looks_like_seconds
from millstream.protocol.records import Header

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
HEADER_FIELDS = {"key", "value", "value_base64"}


class JsonParser:
    """A `Parser`."""

    def __init__(self, reporter: Reporter, encoders: Encoders) -> None:
        self._reporter = reporter
        self._has_schemas = any(encoders)
        self._sides = {side: (each, reporter.of_schema(side)) for side, each in zip(SIDES, encoders, strict=True)}

    def __call__(self, lines: Lines) -> NewRecords:
        usual = None if self._has_schemas else exported_records(lines) or usual_records(lines)
        return usual or each_line(self._parse, lines)

    def _parse(self, number: int, line: bytes) -> NewRecord | None:
        self._reporter.number = number
        line = line.removeprefix(codecs.BOM_UTF8)  # concatenated files can have a byte order mark in any line
        if not line.strip():
            return None
        try:
            fields = parse_json(line.decode("utf-8", "surrogateescape"), read_number)
            if isinstance(fields, dict) and _is_of_kcat(fields):
                fields = _from_kcat(fields)
            elif isinstance(fields, dict) and _is_of_kafka_ui(fields):
                fields = _from_kafka_ui(fields)
            if not isinstance(fields, dict) or not fields.keys() & {"value", "value_base64"}:
                raise ValueError('it needs the field "value" or "value_base64"')
            if not fields.keys() <= _KNOWN_FIELDS:
                _check_names(fields, self._reporter)
            headers = _headers(fields.get("headers") or [])
            key, headers = self._side(fields, "key", headers)
            value, headers = self._side(fields, "value", headers)
            return NewRecord(number, key, value, headers, _integer(fields, "partition"), _time(fields))
        except json.JSONDecodeError as error:
            raise InvalidRecord(json_problem(error)) from None
        except ValueError as error:
            # The message does not quote the line, which may be long or secret.
            raise InvalidRecord(f"it is not a record as `millstream consume --json` prints it: {error}") from None

    def _side(self, fields: dict[str, Any], side: Side, headers: list[Header]) -> tuple[bytes | None, list[Header]]:
        """Encode the key or the value of a JSON line. Returns its bytes and the record's headers.

        If a header names the schema, it is updated to the schema that was used."""
        (encoder, report), advice = self._sides[side], self._reporter.schema_advice[side]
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
                raise InvalidRecord(f'its {side} is the null of a schema: {advice}, or remove "{side}_is_encoded_null"')
            if type(read_with) is int and read_with > 0:
                decoded = f"was decoded with the schema {read_with}"
                if not isinstance(value, str):
                    raise InvalidRecord(f"its {side} {decoded}, and needs a schema again: {advice}")
                reason = f"its {side} {decoded}, but would be written as plain text: {advice}"
                self._reporter.doubt(self._reporter.number, reason)
            return _bytes(fields, side), headers
        if type(read_with) is not int:
            read_with = None
            if "offset" in fields and _is_undecoded(value, headers, side):
                return _bytes(fields, side), headers
        try:
            encoded = encoder.encode(value, read_with, report)
        except ValueError as error:
            raise InvalidRecord(str(error)) from None
        if schema_header(headers, side) is None:
            return encoded.with_prefix(), headers
        return encoded.data, with_schema_header(headers, side, encoded.header())


def is_exported(line: bytes) -> bool:
    """Whether a line is a whole record from `consume --json`, `kcat -J`, Kafka UI or the console's download."""
    try:
        fields = parse_json(line.decode("utf-8", "surrogateescape")) if b'ffset"' in line else None
    except ValueError:
        return False
    if isinstance(fields, dict) and _is_of_kafka_ui(fields):
        return True
    if not isinstance(fields, dict) or not fields.keys() >= {"topic", "partition", "offset"}:
        return False
    return _is_of_kcat(fields) or {"timestamp", "headers"} <= fields.keys() <= _KNOWN_FIELDS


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


def _is_of_kafka_ui(fields: dict[str, Any]) -> bool:
    """Kafka UI saves a message with exactly these fields, in this order. It leaves out a null key or value."""
    names = [name for name in fields if name not in ("Value", "Key")]
    return names == ["Offset", "Partition", "Headers", "Timestamp"] and isinstance(fields["Headers"], dict)


def _from_kafka_ui(fields: dict[str, Any]) -> dict[str, Any]:
    time = datetime.fromisoformat(str(fields["Timestamp"]))
    return {
        **{name.lower(): fields.get(name) for name in ("Key", "Value", "Offset", "Partition")},
        "headers": [{"key": name, "value": value} for name, value in fields["Headers"].items()],
        "timestamp": round(time.replace(tzinfo=time.tzinfo or UTC).timestamp() * 1000),
    }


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


def _check_names(fields: dict[str, Any], reporter: Reporter) -> None:
    """Refuse unknown fields. A known field with capitals is never meant: "Key" would write a record without a key."""
    unknown = [name for name in fields if name not in _KNOWN_FIELDS]
    for name in unknown:
        if name.lower() in FIELDS:
            raise ValueError(f'"{name}" must be written "{name.lower()}"')
    names = excerpt(", ".join(map(json.dumps, unknown)))
    reason = f"unknown fields would be left out of the record: {names}. The format value stores each line whole"
    reporter.doubt(reporter.number, reason)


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
        if not isinstance(encoded := fields[f"{name}_base64"], str):
            raise ValueError(f'"{name}_base64" must be text')
        return base64.b64decode(encoded, validate=True)
    text = fields.get(name)
    if not isinstance(text, str | None):
        raise ValueError(f'"{name}" must be text or null; write other JSON as text')
    try:
        return None if text is None else text.encode()
    except UnicodeEncodeError:
        raise ValueError(f'"{name}" is not UTF-8 text') from None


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
