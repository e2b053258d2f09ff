"""`millstream consume` and `produce` with a schema registry, beside Confluent's serializers."""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Callable, Iterator
from decimal import Decimal
from io import BytesIO
from pathlib import Path
from random import Random
from typing import Any

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from fastavro import schemaless_reader, schemaless_writer
from fastavro.schema import SchemaParseException, parse_schema
from fastavro.utils import generate_one
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.schemas.random_avro import random_schema

from millstream.broker.client.registry import RegistryClient
from millstream.broker.schemas.avro.encoding import encode_avro
from millstream.broker.schemas.avro.schema import parse_avro
from millstream.broker.tools.cli.app import run

ORDER = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "id", "type": "long"},
        {"name": "mail", "type": ["null", "string"], "default": None},
        {
            "name": "price",
            "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2},
            "default": "\u0001\u0000",
        },
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}, "default": 0},
        {"name": "size", "type": "double", "default": 0.5},
    ],
}
ITEM = {"type": "object", "properties": {"id": {"type": "integer"}}, "required": ["id"]}
PARCEL = 'syntax = "proto3"; message Parcel { int64 id = 1; string to = 2; }'


def encoded(schema: Any, value: Any) -> bytes:
    return encode_avro(parse_avro(json.dumps(schema), (), is_new=False, normalize=False).root, value)


def plain(value: Any) -> Any:
    """As JSON has it."""
    return json.loads(json.dumps(value, default=lambda each: each.decode("latin-1")))


def test_every_value_is_encoded_as_fastavro_reads_it() -> None:
    """The bytes can differ, because a number fits into several branches of a union."""
    random = Random(7)
    checked = 0
    while checked < 300:
        schema = random_schema(random)
        try:
            parsed = parse_schema(schema)
            parse_avro(json.dumps(schema), (), is_new=True, normalize=False)
            value = generate_one(parsed)
        except (SchemaParseException, ValueError, KeyError, IndexError, RecursionError):
            continue  # not a valid schema, or one without an end
        written = BytesIO()
        schemaless_writer(written, parsed, value)
        wanted = plain(schemaless_reader(BytesIO(written.getvalue()), parsed, None))
        assert plain(schemaless_reader(BytesIO(encoded(schema, wanted)), parsed, None)) == wanted, schema
        checked += 1


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        ({}, "the field 'id' is missing"),
        ({"id": 1, "idd": 2}, "has no field 'idd'"),
        ({"id": "x"}, "'x' in the field 'id' is not of the type long"),
        ({"id": 2**63}, "not of the type long"),
        ({"id": True}, "not of the type long"),
        ({"id": 1, "mail": 5}, "'5' in the field 'mail' is not of the type string"),
        ({"id": 1, "price": "1.001"}, "not of the type decimal"),
        (7, "'7' is not of the type Order"),
    ],
)
def test_value_that_does_not_match_is_refused_with_its_field(value: Any, problem: str) -> None:
    with pytest.raises(ValueError, match=problem):
        encoded(ORDER, value)


PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": 2}
PRICE_FORM = "at most 3 digits before the point and 2 after it (precision 5, scale 2)"
COLOUR = {"type": "enum", "name": "Colour", "symbols": ["RED", "GREEN"]}
FIXED = {"type": "fixed", "name": "F"}


@pytest.mark.parametrize(
    ("schema", "value", "advice"),
    [
        (COLOUR, "a", "'a' is not of the type Colour: use one of the symbols RED, GREEN"),
        (["null", COLOUR], "a", "RED, GREEN"),
        (["null", COLOUR, "boolean"], "a", "use null; or one of the symbols RED, GREEN; or true or false"),
        ({**COLOUR, "symbols": [f"S{number}" for number in range(25)]}, "a", "S19 and 5 more"),
        *[(PRICE, each, PRICE_FORM) for each in ("1.234", "1000", "12,50", "Infinity", "NaN", "1e9999999", None)],
        ({**PRICE, **FIXED, "size": 4}, "1000", PRICE_FORM),
        ({**FIXED, "size": 4}, "abc", "exactly 4 characters"),
        ({**FIXED, "size": 12, "logicalType": "duration"}, "P1D", "months, days and milliseconds"),
        ({**FIXED, "size": 16, "logicalType": "uuid"}, [1], "a UUID such as"),
        ("bytes", "€", "one character from"),
        ("int", 2**31, "to 2147483647"),
        ("long", "7", "without quotation marks"),
        ("string", None, "'null' is not of the type string"),
        ({"type": "long", "logicalType": "timestamp-nanos"}, "2026-01-31", "nanoseconds since 1970"),
        (ORDER, 7, "an object with the fields id, mail"),
    ],
)
def test_refusal_says_what_to_type(schema: Any, value: Any, advice: str) -> None:
    with pytest.raises(ValueError, match=re.escape(advice)):
        encoded(schema, value)


@pytest.mark.parametrize(
    "logical", ["date", "time-millis", "time-micros", "timestamp-millis", "timestamp-micros", "local-timestamp-micros"]
)
def test_example_in_the_refusal_of_a_time_is_accepted(logical: str) -> None:
    schema = {"type": "int" if logical in ("date", "time-millis") else "long", "logicalType": logical}
    with pytest.raises(ValueError, match="such as") as refusal:
        encoded(schema, "noon")
    assert encoded(schema, str(refusal.value).split('"')[1])


@pytest.mark.parametrize("text", ["9" * 36 + ".99", "-" + "1234567890" * 3 + ".01", "0", "0e50", "1.500"])
def test_decimal_keeps_all_digits_of_its_precision(text: str) -> None:
    schema = {**PRICE, "precision": 38}
    assert schemaless_reader(BytesIO(encoded(schema, text)), parse_schema(schema), None) == Decimal(text)


def test_values_of_unions_can_name_their_type() -> None:
    assert encoded(ORDER, {"id": 1, "mail": {"string": "a"}}) == encoded(ORDER, {"id": 1, "mail": "a"})


@pytest.fixture(scope="module")
def registry(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[BrokerProcess, str]]:
    (port,) = free_ports(1)
    settings = {"schema.registry.enable": "true", "schema.registry.port": str(port)}
    with BrokerProcess(tmp_path_factory.mktemp("registry"), settings) as broker:
        yield broker, f"http://127.0.0.1:{port}"


Command = Callable[..., str]


@pytest.fixture
def command(registry: tuple[BrokerProcess, str], tmp_path: Path, capfdbinary: pytest.CaptureFixture[bytes]) -> Command:
    """Runs a command with the registry. Returns stdout, or stderr if `code` is not 0. `lines` are its input."""

    def call(*arguments: str, lines: bytes | None = None, code: int = 0) -> str:
        if lines is not None:
            file = tmp_path / "lines"
            file.write_bytes(lines)
            arguments = (*arguments, "--file", str(file))
        capfdbinary.readouterr()
        exit_code = run([*arguments, "-b", registry[0].bootstrap])
        out, err = capfdbinary.readouterr()
        assert exit_code == code, err
        return (err if code else out).decode("utf-8", "surrogateescape")

    return call


@pytest.mark.slow
def test_avro_is_read_as_confluents_serializer_wrote_it(registry: tuple[BrokerProcess, str], command: Command) -> None:
    client = SchemaRegistryClient({"url": registry[1]})
    context = SerializationContext("orders", MessageField.VALUE)
    order = {"id": 7, "mail": "a@b.c", "price": Decimal("2.56"), "size": float("nan")}
    value = AvroSerializer(client, json.dumps(ORDER))(order, context)
    assert value is not None
    # Neither has a schema, but the first begins like a value with one.
    others = [b"\0\0\0\0\1\xff", b"plain"]
    lines = [json.dumps({"value_base64": b64encode(each).decode()}).encode() for each in (value, *others)]
    command("produce", "orders", "--format", "json", lines=b"\n".join(lines))

    rows = [json.loads(line) for line in command("consume", "orders", "-r", registry[1], "--json").splitlines()]

    assert rows[0]["value"] == {
        "id": 7,
        "mail": "a@b.c",
        "price": "2.56",
        "at": "1970-01-01T00:00:00+00:00",
        "size": "NaN",
    }
    assert rows[0]["value_schema"] == 1
    assert (rows[1]["value_base64"], rows[2]["value"]) == ("AAAAAAH/", "plain")


@pytest.mark.slow
def test_values_are_written_with_the_latest_schema_of_the_topic(
    registry: tuple[BrokerProcess, str], command: Command
) -> None:
    client = SchemaRegistryClient({"url": registry[1]})
    client.register_schema("sales-value", Schema(json.dumps(ORDER), "AVRO"))
    client.register_schema("sales-key", Schema('"string"', "AVRO"))
    client.register_schema("items-value", Schema(json.dumps(ITEM), "JSON"))
    client.register_schema("parcels-value", Schema(PARCEL, "PROTOBUF"))
    url = ("--schema-registry", registry[1])

    command("produce", "sales", *url, "-K", ":", lines=b'7:{"id": 7, "at": "2026-01-31T12:00:00Z"}')
    command("produce", "items", *url, lines=b'{"id": 7}')
    command("produce", "parcels", *url, lines='{"id": 7, "to": "Köln"}'.encode())

    def stored(topic: str) -> bytes:
        return command("consume", topic, "--format", "%s").encode("utf-8", "surrogateescape")

    context = SerializationContext("items", MessageField.VALUE)
    assert JSONDeserializer(None, schema_registry_client=client)(stored("items"), context) == {"id": 7}
    read = AvroDeserializer(client)(stored("sales"), SerializationContext("sales", MessageField.VALUE))
    assert isinstance(read, dict)
    assert (read["id"], read["at"].isoformat()) == (7, "2026-01-31T12:00:00+00:00")
    assert command("consume", "sales", *url, "--format", "%k %T\\n").startswith('"7" ')
    assert json.loads(command("consume", "parcels", *url)) == {"id": "7", "to": "Köln"}

    copied = command("consume", "sales", *url, "--json").encode()
    command("produce", "sales", *url, "--format", "json", lines=copied)
    first, second = command("consume", "sales", *url, "--format", "key-value").splitlines()
    assert first == second


@pytest.mark.slow
@pytest.mark.parametrize(
    ("topic", "items", "document", "values"),
    [
        ("one-list", "int", [1, 2], [[1, 2]]),
        ("empty-first", "int", [[], [3]], [[], [3]]),
        ("one-table", {"type": "array", "items": "int"}, [[1], [2]], [[[1], [2]]]),
        ("two-tables", {"type": "array", "items": "int"}, [[[1]], [[2]]], [[[1]], [[2]]]),
    ],
)
def test_indented_list_is_one_value_if_the_avro_schema_describes_it(
    registry: tuple[BrokerProcess, str], command: Command, topic: str, items: Any, document: Any, values: Any
) -> None:
    schema = Schema(json.dumps({"type": "array", "items": items}), "AVRO")
    SchemaRegistryClient({"url": registry[1]}).register_schema(f"{topic}-value", schema)

    command("produce", topic, "-r", registry[1], lines=json.dumps(document, indent=2).encode())

    assert [json.loads(line) for line in command("consume", topic, "-r", registry[1]).splitlines()] == values


@pytest.mark.slow
@pytest.mark.parametrize(
    ("topic", "kind", "schema", "values"),
    [
        ("list-of-avro", "AVRO", "int", [1, 2]),
        ("list-in-union", "AVRO", ["int", {"type": "array", "items": "int"}], [[1, 2]]),
        ("list-of-json", "JSON", {"type": "integer"}, [1, 2]),
        ("list-in-json", "JSON", {"type": "array"}, [[1, 2]]),
    ],
)
def test_list_on_one_line_gives_its_items_unless_the_schema_accepts_it(
    registry, command, tmp_path, topic, kind, schema, values
):
    SchemaRegistryClient({"url": registry[1]}).register_schema(f"{topic}-value", Schema(json.dumps(schema), kind))
    (tmp_path / "list.json").write_text("[1, 2]")

    command("produce", topic, "-r", registry[1], "--file", str(tmp_path / "list.json"))

    assert [json.loads(line) for line in command("consume", topic, "-r", registry[1]).splitlines()] == values


@pytest.mark.slow
def test_errors_name_the_line_and_what_to_do(registry: tuple[BrokerProcess, str], command: Command) -> None:
    client = SchemaRegistryClient({"url": registry[1]})
    client.register_schema("strict-value", Schema(json.dumps(ITEM), "JSON"))
    url = ("--schema-registry", registry[1])

    assert "line 2: it does not match the schema" in command(
        "produce", "strict", *url, lines=b'{"id": 7}\n{"idd": 7}', code=1
    )
    assert "has no subject nothing-value" in command("produce", "nothing", *url, lines=b"{}", code=1)
    assert "has no schema with the id 99" in command("produce", "x", *url, "--schema-id", "99", lines=b"{}", code=1)
    command("produce", "strict", *url, lines=b'{"id": 7}')
    assert "does not answer" in command("consume", "strict", "-r", f"127.0.0.1:{free_ports(1)[0]}", code=1)
    assert "http://127.0.0.1:8081" in command("consume", "strict", "-r", "ftp://alice:secret@host", code=2)


@pytest.mark.slow
def test_schema_without_a_descriptor_does_not_stop_consume(
    registry: tuple[BrokerProcess, str], command: Command
) -> None:
    client = RegistryClient(registry[1], timeout_s=30, tls=None)
    client.ask("PUT", "/mode/gaps-value", {"mode": "IMPORT"})
    schema = {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; message M { Missing a = 1; }', "id": 30000}
    client.ask("POST", "/subjects/gaps-value/versions", schema)
    lines = b"\0\0\0\x75\x30\0\nplain\n"
    command("produce", "gaps", lines=lines)

    assert command("consume", "gaps", "-r", registry[1]) == lines.decode()
    assert "Missing" in command("produce", "gaps", "-r", registry[1], lines=b"{}", code=1)
