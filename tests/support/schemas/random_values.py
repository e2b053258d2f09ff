"""Random valid schemas of all three types, with values. Their types are easy to confuse."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from decimal import Decimal
from itertools import count
from random import Random
from typing import Any
from uuid import UUID

from google.protobuf.descriptor import FieldDescriptor

DEPTH_MAX = 3
TEXTS = ("", "A", "NaN", "7", "1.5", "null", "2026-01-31", " a\tb\r\n", 'Köln "€" \\ 😀', "\0\x7f\u2028")
FLOATS = (0.0, -0.0, 1.0, 0.5, 0.1, 1e-7, 2.0**60, 3.4028234663852886e38, float("inf"), float("-inf"), float("nan"))


def _integer(random: Random, bits: int) -> int:
    limit = 1 << bits - 1
    return random.choice((0, 1, -1, limit - 1, -limit, random.randrange(-limit, limit)))


class RandomAvro:
    """Values of unions are in fastavro's notation that names the branch."""

    SIMPLE = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
    LOGICAL = (
        {"type": "int", "logicalType": "date"},
        {"type": "int", "logicalType": "time-millis"},
        {"type": "long", "logicalType": "time-micros"},
        {"type": "long", "logicalType": "timestamp-millis"},
        {"type": "long", "logicalType": "timestamp-micros"},
        {"type": "long", "logicalType": "local-timestamp-micros"},
        {"type": "string", "logicalType": "uuid"},
        {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 18},
    )

    def __init__(self, random: Random) -> None:
        self._random = random
        self._names = (f"shop.N{number}" for number in count())
        # Confluent's deserializer refuses fewer than six bytes, also if a header names the schema.
        amount = {"name": "amount", "type": "double"}
        fields = [amount, *[{"name": f"f{number}", "type": self._type(DEPTH_MAX)} for number in range(6)]]
        events = [{"type": "record", "name": next(self._names), "fields": [amount]} for _ in "ab"]
        record = {"type": "record", "name": "shop.Root", "fields": fields}
        self.schema: Any = random.choice((record, [*events, record]))

    def _type(self, depth: int, kinds: tuple[str, ...] = ("union", "union", "union")) -> Any:
        random = self._random
        kind = random.choice(("simple", "simple", "logical", "enum", "fixed", "record", "array", "map", *kinds))
        match kind if depth else "simple":
            case "simple":
                return random.choice(self.SIMPLE)
            case "logical":
                return random.choice(self.LOGICAL)
            case "enum":
                return {"type": "enum", "name": next(self._names), "symbols": ["A", "NaN"]}
            case "fixed":
                logical = random.choice(({}, {"logicalType": "decimal", "precision": 4, "scale": 2}))
                return {"type": "fixed", "name": next(self._names), "size": 2, **logical}
            case "record":
                names = random.sample(("long", "string"), random.randrange(3))
                fields = [{"name": name, "type": self._type(depth - 1)} for name in names]
                return {"type": "record", "name": next(self._names), "fields": fields}
            case "array":
                return {"type": "array", "items": self._type(depth - 1)}
            case "map":
                return {"type": "map", "values": self._type(depth - 1)}
        branches = [self._type(depth, ()) for _ in range(random.randrange(2, 7))]
        return list({self._name(each): each for each in branches}.values())

    @staticmethod
    def _name(schema: Any) -> str:
        return schema if isinstance(schema, str) else schema.get("name", schema["type"])

    def value(self, schema: Any) -> Any:
        random = self._random
        if isinstance(schema, list):
            branch = random.choice(schema)
            return self._name(branch), self.value(branch)
        schema = {"type": schema} if isinstance(schema, str) else schema
        moment = datetime(1, 1, 2, tzinfo=UTC) + timedelta(microseconds=random.randrange(3 * 10**17))
        match schema.get("logicalType", schema["type"]):
            case "null":
                return None
            case "boolean":
                return random.random() < 0.5
            case "int" | "long" as kind:
                return _integer(random, 32 if kind == "int" else 64)
            case "float" | "double":
                return random.choice(FLOATS)
            case "string":
                return random.choice(TEXTS)
            case "bytes":
                return random.choice((b"", b"A", b"12", random.randbytes(3)))
            case "fixed":
                return random.choice((b"12", random.randbytes(2)))
            case "enum":
                return random.choice(schema["symbols"])
            case "date":
                return moment.date()
            case "time-millis" | "time-micros":
                return moment.time()
            case "timestamp-millis" | "timestamp-micros":
                return moment
            case "local-timestamp-micros":
                return random.randrange(-(10**16), 10**17)
            case "uuid":
                return UUID(int=random.getrandbits(128))
            case "decimal":
                limit = 10 ** random.randint(1, schema["precision"])
                return Decimal(f"{random.randrange(1 - limit, limit)}E-{schema['scale']}")
            case "array":
                return [self.value(schema["items"]) for _ in range(random.randrange(3))]
            case "map":
                keys = random.sample(("long", "string", "@type", "value"), random.randrange(3))
                return {key: self.value(schema["values"]) for key in keys}
        return {field["name"]: self.value(field["type"]) for field in schema["fields"]}


def json_schema(random: Random, depth: int = DEPTH_MAX) -> dict[str, Any]:
    kinds = ("null", "boolean", "integer", "number", "string", *(("object", "array", "anyOf") * 2 if depth else ()))
    match "object" if depth == DEPTH_MAX else random.choice(kinds):
        case "object":
            properties = {name: json_schema(random, depth - 1) for name in ("a", "value", "ü", "@type")}
            return {"type": "object", "properties": properties, "additionalProperties": False}
        case "array":
            return {"type": "array", "items": json_schema(random, depth - 1)}
        case "anyOf":
            return {"anyOf": [json_schema(random, depth - 1) for _ in "ab"]}
        case kind:
            return {"type": kind}


def json_value(random: Random, schema: dict[str, Any]) -> Any:
    match schema.get("type"):
        case None:
            return json_value(random, random.choice(schema["anyOf"]))
        case "object":
            return {
                name: json_value(random, each) for name, each in schema["properties"].items() if random.random() < 0.8
            }
        case "array":
            return [json_value(random, schema["items"]) for _ in range(random.randrange(3))]
        case kind:
            choices = {"null": [None], "boolean": [True, False], "integer": [_integer(random, 64)], "string": TEXTS}
            return random.choice(choices.get(kind, FLOATS[:-3]))


PROTOBUF_IMPORTS = {
    "google.protobuf.Any": "google/protobuf/any.proto",
    "google.protobuf.Timestamp": "google/protobuf/timestamp.proto",
    "google.protobuf.Duration": "google/protobuf/duration.proto",
    "google.protobuf.Int64Value": "google/protobuf/wrappers.proto",
    "google.type.Money": "google/type/money.proto",
    "confluent.type.Decimal": "confluent/type/decimal.proto",
}
_SCALARS = ("bool", "int32", "sint64", "uint64", "fixed32", "float", "double", "string", "bytes", "State")


def protobuf_schema(random: Random) -> str:
    """Several of its messages have the same fields."""

    def fields() -> str:
        lines = []
        for number, kind in enumerate(random.sample((*_SCALARS, *PROTOBUF_IMPORTS, "Charged"), 8), start=1):
            form = random.choice(("{} {};", "{} {};", "optional {} {};", "repeated {} {};", "map<string, {}> {};"))
            lines.append(form.format(kind, f"f{random.randrange(100)}_{number} = {number}"))
        return " ".join(lines) + " oneof either { string text = 20; int64 number = 21; }"

    imports = " ".join([f'import "{name}";' for name in PROTOBUF_IMPORTS.values()])
    shared = fields()
    return f"""syntax = "proto3"; package shop; {imports}
        enum State {{ NEW = 0; PAID = 1; }}
        message Charged {{ {shared} }}
        message Refunded {{ {shared} message Part {{ {fields()} }} message Nothing {{}} }}
        message Other {{ {fields()} }}"""


def fill_message(random: Random, message: Any, depth: int = DEPTH_MAX) -> Any:
    match message.DESCRIPTOR.full_name:
        case "google.protobuf.Any":
            known = random.random() < 0.7
            message.type_url = f"type.googleapis.com/{'google.type.Money' if known else 'elsewhere.Unknown'}"
            message.value = b"\x0a\x03EUR"
            return message
        case "google.protobuf.Timestamp" | "google.protobuf.Duration":
            message.seconds, message.nanos = random.choice((0, 1_800_000_000, 2**62)), random.choice((0, 123_456_789))
            return message
    for field in message.DESCRIPTOR.fields:
        if random.random() < 0.3 or (field.message_type and not depth):
            continue
        content = getattr(message, field.name)
        if field.message_type and field.message_type.GetOptions().map_entry:
            inner = field.message_type.fields_by_name["value"]
            for key in random.sample(TEXTS, 2):
                if inner.message_type:
                    fill_message(random, content[key], depth - 1)
                else:
                    content[key] = _scalar(random, inner)
        elif field.message_type:
            fill_message(random, content.add() if hasattr(content, "add") else content, depth - 1).SetInParent()
        elif hasattr(content, "append"):
            content.extend([_scalar(random, field) for _ in "ab"])
        else:
            setattr(message, field.name, _scalar(random, field))
    return message


def _scalar(random: Random, field: Any) -> Any:
    match field.cpp_type:
        case FieldDescriptor.CPPTYPE_BOOL:
            return random.random() < 0.5
        case FieldDescriptor.CPPTYPE_INT32 | FieldDescriptor.CPPTYPE_ENUM:
            return _integer(random, 32)
        case FieldDescriptor.CPPTYPE_INT64:
            return _integer(random, 64)
        case FieldDescriptor.CPPTYPE_UINT32:
            return _integer(random, 32) % 2**32
        case FieldDescriptor.CPPTYPE_UINT64:
            return _integer(random, 64) % 2**64
        case FieldDescriptor.CPPTYPE_FLOAT | FieldDescriptor.CPPTYPE_DOUBLE:
            return random.choice(FLOATS)
    return random.randbytes(3) if field.type == FieldDescriptor.TYPE_BYTES else random.choice(TEXTS)
