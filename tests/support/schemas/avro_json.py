"""Values in Avro's own JSON, for each logical type. The tests of toolchains check these tables against Java."""

import json

from millstream.broker.schemas.values.decoding import Decoder
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.schemas import ValueSchema


def logical(kind, name, /, **more):
    return {"type": kind, "logicalType": name, **more}


def record(**fields):
    return {"type": "record", "name": "shop.R", "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def codec(schema):
    given = ValueSchema(1, None, "AVRO", json.dumps(schema), {})
    return Encoder(given, avro_json=True), Decoder(given, avro_json=True)


MONEY = logical("bytes", "decimal", precision=10, scale=2)
FIXED_MONEY = logical("fixed", "decimal", name="shop.F", size=2, precision=4, scale=2)
DATE, DURATION = logical("int", "date"), logical("fixed", "duration", name="D", size=12)
UUID = "123e4567-e89b-12d3-a456-426614174000"
TIMES = [f"{local}timestamp-{unit}" for local in ("", "local-") for unit in ("millis", "micros", "nanos")]

# A schema, a value, and its bytes.
STORED = [
    (MONEY, "09", b"\x0409"),
    (MONEY, "2", b"\x022"),
    (MONEY, "1.5", b"\x061.5"),
    (MONEY, "\x07\xcf", b"\x04\x07\xcf"),
    (MONEY, "\xff\x85", b"\x04\xff\x85"),
    (FIXED_MONEY, "\x009", b"\x009"),
    (["null", MONEY], {"bytes": "09"}, b"\x02\x0409"),
    (["null", MONEY], None, b"\0"),
    (["string", FIXED_MONEY], {"shop.F": " 1"}, b"\x02 1"),
    ({"type": "array", "items": MONEY}, ["1"], b"\x02\x021\0"),
    ({"type": "map", "values": ["null", MONEY]}, {"bytes": {"bytes": "1"}}, b"\x02\x0abytes\x02\x021\0"),
    (logical("bytes", "big-decimal"), "\x0409\x04", b"\x08\x0409\x04"),
    (logical("string", "uuid"), UUID, b"\x48" + UUID.encode()),
    (logical("fixed", "uuid", name="U", size=16), UUID[:16], UUID[:16].encode()),
    (DURATION, "P1Y2M3DT4H5M", b"P1Y2M3DT4H5M"),
    (DATE, -1, b"\x01"),
    (logical("int", "time-millis"), 1, b"\x02"),
    *[(logical("long", name), 2, b"\x04") for name in ("time-micros", *TIMES)],
    (["string", DATE], {"int": 1}, b"\x02\x02"),
    (["long", "int", "double"], {"int": 1}, b"\x02\x02"),
    ([{"type": "map", "values": "string"}, "string"], {"string": "a"}, b"\x02\x02a"),
    (["string", {"type": "map", "values": "string"}], {"map": {"string": "a"}}, b"\x02\x02\x0cstring\x02a\0"),
    (["string", {"type": "enum", "name": "E", "symbols": ["A"]}], {"shop.E": "A"}, b"\x02\0"),
    ("bytes", "\0\xe9", b"\x04\0\xe9"),
    ({"type": "fixed", "name": "F", "size": 2}, "12", b"12"),
    ("float", "-Infinity", b"\0\0\x80\xff"),
]
# Each is valid in the JSON that `consume` prints.
REFUSED = [
    (MONEY, 12.5),
    (MONEY, {"@bytes": "09"}),
    (FIXED_MONEY, "12.50"),
    (DATE, "2026-01-31"),
    (logical("long", "timestamp-millis"), "2026-01-31T12:00:00Z"),
    (logical("fixed", "uuid", name="U", size=16), UUID),
    (DURATION, {"months": 0, "days": 1, "milliseconds": 0}),
    (["null", "string"], "a"),
    (["null", "string"], {"@type": "string", "value": "a"}),
    ({"type": "record", "name": "Inner", "fields": [{"name": "a", "type": "int", "default": 1}]}, {}),
]
