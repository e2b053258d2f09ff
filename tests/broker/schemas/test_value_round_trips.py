"""Reading and writing values with a schema are inverse: in `consume` and `produce`, and in the console."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from urllib.parse import quote
from uuid import uuid4

import pytest
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
    prefix_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from support.exhaustive import mostly_exhaustive
from support.processes.broker_process import BrokerProcess
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports
from support.schemas.random_values import RandomAvro, fill_message, json_schema, json_value, protobuf_schema

from millstream.broker.schemas.protobuf.schema import parse_protobuf
from millstream.broker.tools.cli.app import run
from millstream.protocol.records.varint import encode_varint

pytestmark = pytest.mark.slow


class Stored(NamedTuple):
    value: bytes | None
    headers: tuple = ()
    key: bytes | None = None


@dataclass
class Topic:
    """A topic with one partition on a node with a registry and a console."""

    name: str
    bootstrap: str
    url: str
    registry: SchemaRegistryClient
    console: ConsoleClient
    file: Path
    capture: Any
    errors: str = ""

    def command(self, *arguments: str, lines: str | None = None, code: int = 0) -> str:
        if lines is not None:
            self.file.write_bytes(lines.encode())
            arguments = (*arguments, "--file", str(self.file))
        self.capture.readouterr()
        exit_code = run([*arguments, "-b", self.bootstrap])
        out, err = self.capture.readouterr()
        self.errors = err.decode()
        assert exit_code == code, self.errors
        return out.decode("utf-8", "surrogateescape")

    def consume(self, *options: str) -> str:
        return self.command("consume", self.name, "-r", self.url, *options)

    def produce(self, lines: str, *options: str, code: int = 0) -> None:
        self.command("produce", self.name, "--schema-registry", self.url, *options, lines=lines, code=code)

    def register(self, schema: Any, kind: str = "AVRO", side: str = "value", references: Any = ()) -> bytes:
        """Returns the prefix of its values."""
        text = schema if kind == "PROTOBUF" else json.dumps(schema)
        number = self.registry.register_schema(f"{self.name}-{side}", Schema(text, kind, list(references)))
        return b"\0" + number.to_bytes(4, "big")

    def store(self, *records: Stored) -> None:
        def field(name: str, data: bytes | None) -> dict[str, Any]:
            return {name: None} if data is None else {f"{name}_base64": b64encode(data).decode()}

        lines = [
            {
                **field("key", each.key),
                **field("value", each.value),
                "headers": [{"key": name, **field("value", data)} for name, data in each.headers],
            }
            for each in records
        ]
        self.command("produce", self.name, "--format", "json", lines="\n".join(map(json.dumps, lines)))

    def stored(self) -> list[Stored]:
        def data(fields: dict[str, Any], name: str = "value") -> bytes | None:
            if f"{name}_base64" in fields:
                return b64decode(fields[f"{name}_base64"])
            return None if fields[name] is None else fields[name].encode()

        rows = map(json.loads, self.command("consume", self.name, "--json").split("\n")[:-1])
        return [
            Stored(data(row), tuple((each["key"], data(each)) for each in row["headers"]), data(row, "key"))
            for row in rows
        ]

    def send_form(self, offset: int) -> dict[str, Any]:
        """Sends the form of a message unchanged, and returns it."""
        form = self.console.view(f"/topics/{self.name}/send?partition=0&offset={offset}")
        fields = {name: form[name] for name in ("key", "key_format", "value", "value_format")}
        headers = "\n".join([f"{name}: {text}" for name, text in form["headers"]])
        self.console.change(f"/topics/{self.name}/messages", **fields, headers=headers)
        return form

    def found(self, condition: str) -> int:
        return len(self.console.view(f"/topics/{self.name}?find_in=field&find={quote(condition)}")["messages"])


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    registry, admin = free_ports(2)
    settings = {"schema.registry.enable": "true", "schema.registry.port": str(registry), "admin.port": str(admin)}
    with BrokerProcess(tmp_path_factory.mktemp("values"), {**settings, "flush": "os"}) as broker:
        url = f"http://127.0.0.1:{registry}"
        yield broker.bootstrap, url, SchemaRegistryClient({"url": url}), ConsoleClient(f"http://127.0.0.1:{admin}")


@pytest.fixture
def topic(node, tmp_path, capfdbinary) -> Topic:
    made = Topic(f"t{uuid4().hex}", *node, tmp_path / "lines", capfdbinary)
    made.console.change("/topics", name=made.name, partitions=1)
    return made


# --- random schemas and values ---------------------------------------------------------------------------------------
# Each of these functions yields values as: a serializer for settings, the value, and a function that deserializes to
# something that only equals the same value of the same type.


def avro_values(random: Random, registry: SchemaRegistryClient):
    made = RandomAvro(random)
    deserialize = AvroDeserializer(registry, return_record_name=True)
    for _ in range(12):
        # The deserializer does not tell an int from a long, or an enum from a string. The bytes do.
        yield (
            lambda conf: AvroSerializer(registry, Schema(json.dumps(made.schema), "AVRO"), conf=conf),
            made.value(made.schema),
            lambda data, context: (repr(deserialize(data, context)), data if context.headers[1:] else data[5:]),
        )


def json_values(random: Random, registry: SchemaRegistryClient):
    schema = json_schema(random)
    deserialize = JSONDeserializer(None, schema_registry_client=registry)
    for _ in range(6):
        yield (
            lambda conf: JSONSerializer(json.dumps({"title": "Root", **schema}), registry, conf=conf),
            json_value(random, schema),
            lambda data, context: repr(deserialize(data, context)),
        )


def protobuf_values(random: Random, registry: SchemaRegistryClient):
    pool = DescriptorPool()
    for file in parse_protobuf(protobuf_schema(random), {}).files.values():
        pool.Add(file)
    for name in ("Charged", "Refunded", "Refunded.Part", "Refunded.Nothing", "Other") * 2:
        kind = GetMessageClass(pool.FindMessageTypeByName(f"shop.{name}"))

        def read(data: bytes, context: SerializationContext, kind: Any = kind) -> Any:
            # The deserializer returns the class that it is given, whichever message the data names.
            place = context.headers[1][1][17:] if context.headers[1:] else data[5 : 6 + data[5] // 2]
            return place, ProtobufDeserializer(kind)(data, context).SerializeToString(deterministic=True)

        yield lambda conf, kind=kind: ProtobufSerializer(kind, registry, conf), fill_message(random, kind()), read


def assert_round_trips(topic: Topic, values_of: Any, seed: int) -> None:
    def context(headers: Any) -> SerializationContext:
        return SerializationContext(topic.name, MessageField.VALUE, [("source", b"test"), *headers])

    random = Random(seed)
    originals, readers = [], []
    for serializer, value, read in values_of(random, topic.registry):
        place = random.choice((prefix_schema_id_serializer, header_schema_id_serializer))
        written = context(())
        data = serializer({"schema.id.serializer": place})(value, written)
        originals.append(Stored(data, tuple(written.headers), b"k"))
        readers.append(read)
    topic.store(*originals)

    records, values = topic.consume("--json"), topic.consume()
    assert topic.errors == ""
    download = topic.console.page(f"/topics/{topic.name}/download?type=json&offset=0")
    topic.produce(records, "--format", "json")
    topic.produce(values)
    topic.console.change(
        f"/topics/{topic.name}/lines", lines=download, format="json", value_format=f"schema:{topic.name}-value"
    )
    for offset in range(len(originals)):
        form = topic.send_form(offset)
        assert (form["value_format"].startswith(("id:", "guid:")), form["notes"]) == (True, [])

    def meanings(stored: list[Stored]) -> list[Any]:
        named = [[each for each in record.headers if each[0] != "source"] for record in stored]
        return [read(each.value, context(headers)) for read, each, headers in zip(readers, stored, named, strict=True)]

    stored, size = topic.stored(), len(originals)
    for number, way in enumerate(("records", "values", "download", "form"), start=1):
        copies = stored[number * size : (number + 1) * size]
        assert meanings(copies) == meanings(originals), way
        if way != "values":
            assert [(each.key, each.headers) for each in copies] == [(each.key, each.headers) for each in originals]


@pytest.mark.parametrize("seed", mostly_exhaustive(range(40), by_default=3))
def test_random_avro_keeps_its_value_and_type(topic: Topic, seed: int) -> None:
    assert_round_trips(topic, avro_values, seed)


@pytest.mark.parametrize("seed", mostly_exhaustive(range(10), by_default=3))
def test_random_json_keeps_its_value_and_type(topic: Topic, seed: int) -> None:
    assert_round_trips(topic, json_values, seed)


@pytest.mark.parametrize("seed", mostly_exhaustive(range(10), by_default=3))
def test_random_protobuf_keeps_its_value_and_type(topic: Topic, seed: int) -> None:
    assert_round_trips(topic, protobuf_values, seed)


# --- what the serializers do not write, and how values look ----------------------------------------------------------


def record(name: str = "R", /, **fields: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


EVENTS = [record("Charged", order="long"), record("Refunded", order="long"), record("Noted", text="string")]
STATE = {"type": "enum", "name": "State", "symbols": ["A"]}
DURATION = {"months": 1, "days": 2, "milliseconds": 3}
AMOUNT = {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 18}


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("schema", "data", "shown"),
    [
        (EVENTS, b"\0\2", {"order": 1}),
        (EVENTS, b"\2\2", {"Refunded": {"order": 1}}),
        (EVENTS, b"\4\2a", {"text": "a"}),
        (["double", "long"], b"\2\2", 1),
        (["string", STATE, {"type": "map", "values": "string"}], b"\2\0", {"@type": "State", "value": "A"}),
        (["null", "string"], b"\0", None),
        (record(), b"", {}),
        ({"type": "long", "logicalType": "timestamp-millis"}, encode_varint(2**63 - 1), 2**63 - 1),
        ({"type": "int", "logicalType": "date"}, encode_varint(-(2**31)), -(2**31)),
        ({"type": "int", "logicalType": "time-millis"}, encode_varint(86_400_000), 86_400_000),
        ({"type": "int", "logicalType": "time-millis"}, encode_varint(-1), -1),
        ({"type": "string", "logicalType": "uuid"}, b"\0", ""),
        ({"type": "fixed", "name": "D", "size": 12, "logicalType": "duration"}, b"\1\0\0\0\2\0\0\0\3\0\0\0", DURATION),
    ],
)
def test_avro_is_shown_in_its_shortest_form_and_written_back(
    topic: Topic, schema: Any, data: bytes, shown: Any
) -> None:
    original = Stored(topic.register(schema) + data)
    topic.store(original)

    line = topic.consume("--json")
    topic.produce(line, "--format", "json")
    form = topic.send_form(0)

    assert json.loads(line)["value"] == json.loads(form["value"]) == shown
    assert topic.stored() == [original] * 3


@pytest.mark.exhaustive
def test_fields_are_found_with_and_without_the_name_of_their_branch(topic: Topic) -> None:
    topic.register([*EVENTS, record("Measured", order="long", size="double")])
    topic.produce('{"order": 1}\n{"Refunded": {"order": 1}}\n{"order": 1, "size": NaN}')

    assert [topic.found(each) for each in ("order=1", "Refunded.order=1", "order!=1")] == [3, 1, 0]


@pytest.mark.exhaustive
def test_protobuf_names_its_message_only_where_the_fields_do_not_tell_it(topic: Topic) -> None:
    messages = "message A { int32 id = 1; } message B { int32 id = 1; } message C { int32 size = 1; bool ok = 2; }"
    prefix = topic.register(f'syntax = "proto3"; {messages}', "PROTOBUF")
    topic.store(*[Stored(prefix + place + b"\x08\x07") for place in (b"\0", b"\2\2", b"\2\4")])

    assert topic.consume().splitlines() == ['{"id": 7}', '{"@type": "B", "id": 7}', '{"size": 7, "ok": false}']
    topic.produce('{"size": 7}', code=1)
    assert 'add "@type"' in topic.errors
    topic.produce('{"@type": "D"}', code=1)
    assert "one of its messages: A, B, C" in topic.errors


@pytest.mark.exhaustive
def test_confluents_options_need_no_import(topic: Topic) -> None:
    option = '[(confluent.field_meta) = { params: [ { key: "connect.type", value: "int16" } ] }]'
    topic.register(f'syntax = "proto3"; message Row {{ int64 shelf = 1 {option}; }}', "PROTOBUF")
    topic.produce('{"shelf": 9007199254740993.0}')

    assert topic.consume() == '{"shelf": "9007199254740993"}\n'


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("kind", "schema"),
    [("AVRO", record(n=AMOUNT)), ("AVRO", record(n=["double", AMOUNT])), ("JSON", {"type": "object"})],
)
def test_numbers_keep_their_digits(topic: Topic, kind: str, schema: Any) -> None:
    digits = "1.234567890123456789"
    topic.register(schema, kind)
    topic.produce(f'{{"n": {digits}}}')
    topic.produce(f'{{"value": {{"n": {digits}}}}}', "--format", "json")
    topic.console.change(
        f"/topics/{topic.name}/messages", value=f'{{"n": {digits}}}', format=f"schema:{topic.name}-value"
    )

    for lines in (topic.consume("--json"), topic.console.page(f"/topics/{topic.name}/download?type=json")):
        assert [str(json.loads(each, parse_float=Decimal)["value"]["n"]) for each in lines.splitlines()] == [digits] * 3


@pytest.mark.exhaustive
@pytest.mark.parametrize("number", ["NaN", "Infinity", "-Infinity"])
def test_number_that_json_lacks_is_refused_with_a_json_schema(topic: Topic, number: str) -> None:
    topic.register({"type": "object"}, "JSON")
    topic.produce(f'{{"n": [{number}]}}', code=1)

    assert "NaN and Infinity are not numbers of JSON" in topic.errors
    assert topic.stored() == []


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("kind", "schema", "options", "count"),
    [
        ("AVRO", record(), (), 1),
        ("JSON", {}, (), 1),
        ("AVRO", "string", (), 3),
        ("AVRO", record(), ("--tombstones", "--key", "k"), 2),
    ],
)
def test_blank_lines_are_skipped_unless_they_are_values(topic: Topic, kind, schema, options, count: int) -> None:
    topic.register(schema, kind)
    topic.produce(('"a"' if schema == "string" else "{}") + "\n\n \r\n", *options)

    assert len(topic.stored()) == count


@pytest.mark.exhaustive
def test_copied_records_keep_their_version_when_the_latest_is_another_type(topic: Topic) -> None:
    topic.registry.set_compatibility(f"{topic.name}-value", "NONE")
    originals = [Stored(topic.register(each) + b"\2") for each in EVENTS[:2]] + [Stored(b"\0\0\1\0\0unknown")]
    topic.store(*originals)
    lines = topic.consume("--json")

    topic.produce(lines, "--format", "json")
    topic.console.change(
        f"/topics/{topic.name}/lines", lines=lines, format="json", value_format=f"schema:{topic.name}-value"
    )
    topic.produce(lines.splitlines()[0], "--format", "json", "--schema-id", str(int.from_bytes(originals[1].value[:5])))

    assert topic.stored() == [*originals * 3, originals[1]]


def with_note(schema: dict[str, Any], **more: Any) -> dict[str, Any]:
    return {**schema, **more, "fields": [*schema["fields"], {"name": "note", "type": "string", "default": ""}]}


def messages(*names: str, more: str = "") -> str:
    return 'syntax = "proto3"; ' + " ".join([f"message {name} {{ int32 order = 1; {more} }}" for name in names])


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("kind", "first", "latest", "value", "version"),
    [
        ("AVRO", EVENTS[0], with_note(EVENTS[0]), {"order": 1}, "latest"),
        ("AVRO", EVENTS[0], with_note(EVENTS[0], name="Paid", aliases=["Charged"]), {"order": 1}, "latest"),
        ("AVRO", EVENTS, [EVENTS[0], with_note(EVENTS[1])], {"Refunded": {"order": 1}}, "latest"),
        ("AVRO", record(n="int"), record(n=["null", "double"]), {"n": 1}, "latest"),
        ("AVRO", record(n="long"), record(n="double"), {"n": 2**53 + 1}, "first"),
        ("AVRO", record(event=EVENTS), record(event=EVENTS[::-1]), {"event": {"order": 1}}, "first"),
        ("AVRO", EVENTS[0], record("Charged"), {"order": 1}, "first"),
        ("JSON", {}, {"type": "object"}, {"order": 1}, "latest"),
        ("PROTOBUF", messages("A"), messages("A", more="string note = 2;"), {"order": 1}, "latest"),
        ("PROTOBUF", messages("A"), messages("B", "A"), {"order": 1}, "first"),
    ],
)
def test_copied_record_gets_the_latest_schema_if_it_keeps_its_type(topic: Topic, kind, first, latest, value, version):
    topic.registry.set_compatibility(f"{topic.name}-value", "NONE")
    prefixes = {"first": topic.register(first, kind)}
    topic.produce(json.dumps(value))
    prefixes["latest"] = topic.register(latest, kind)
    line = topic.consume("--json")

    topic.produce(line, "--format", "json")
    topic.console.change(
        f"/topics/{topic.name}/lines", lines=line, format="json", value_format=f"schema:{topic.name}-value"
    )

    assert [each.value[:5] for each in topic.stored()[1:]] == [prefixes[version]] * 2


@pytest.mark.exhaustive
def test_id_that_no_schema_can_have_is_ignored(topic: Topic) -> None:
    prefix = topic.register("long")

    topic.produce("\n".join([json.dumps({"value": 1, "value_schema": n}) for n in (-1, 0, 10**30)]), "--format", "json")

    assert topic.stored() == [Stored(prefix + b"\2")] * 3


@pytest.mark.exhaustive
@pytest.mark.parametrize(("kind", "schema"), [("AVRO", ["null", "long"]), ("JSON", {})])
def test_tombstones_and_encoded_nulls_stay_apart(topic: Topic, kind: str, schema: Any) -> None:
    topic.register(schema, kind)
    topic.produce("a:1\nb:null\nc:", "--key-separator", ":", "--tombstones")
    originals, lines = topic.stored(), topic.consume("--json")
    deletion = json.dumps({**json.loads(lines.splitlines()[0]), "value": None})

    topic.produce(lines + deletion, "--format", "json")
    topic.command("produce", topic.name, "--format", "json", lines=lines.splitlines()[1], code=1)

    assert "the null of a schema" in topic.errors
    assert [each.value is None for each in originals] == [False, False, True]
    assert topic.stored() == [*originals * 2, Stored(None, key=b"a")]


@pytest.mark.exhaustive
def test_deep_json_keeps_its_digits(topic: Topic) -> None:
    text = '[{"a": ' * 300 + '[1.10, {}, [], "é"]' + "}]" * 300
    topic.store(Stored(topic.register({}, "JSON") + text.encode()))

    assert f'"value": {text}, ' in topic.consume("--json")
    assert f'"value": {text}, ' in topic.console.page(f"/topics/{topic.name}/download?type=json")


WITH_ANY = 'syntax = "proto3"; import "google/protobuf/any.proto"; message A { google.protobuf.Any any = 1; }'


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("kind", "schema", "line", "reason"),
    [
        ("PROTOBUF", WITH_ANY, '{"any": {"@type": 1}}', "an Any needs"),
        ("PROTOBUF", WITH_ANY, '{"any": {"@type": "x/google.protobuf.Duration"}}', "an Any needs"),
        ("PROTOBUF", WITH_ANY, r'{"\ud800": 1}', "does not match"),
        ("JSON", {"pattern": r"^\p{Nothing}+$"}, '"a"', 'is not a "regex"'),
    ],
)
def test_value_on_which_a_package_fails_is_refused_with_a_reason(topic: Topic, kind, schema, line, reason) -> None:
    topic.register(schema, kind)

    topic.produce(line, code=1)

    assert reason in topic.errors


@pytest.mark.exhaustive
def test_key_keeps_its_bytes_when_a_header_names_its_schema(topic: Topic) -> None:
    topic.register(record("Key"), side="key")
    guid = topic.registry.get_latest_version(f"{topic.name}-key").guid
    header = ("__key_schema_id", b"\1" + bytes.fromhex(guid.replace("-", "")))
    original = Stored(topic.register("long") + b"\2", (header,), b"")
    topic.store(original)

    assert topic.consume("--format", "key-value") == "{}\t1\n"
    topic.produce(topic.consume("--json"), "--format", "json")
    topic.send_form(0)

    assert topic.stored() == [original] * 3


@pytest.mark.exhaustive
def test_form_has_the_bytes_where_json_would_change_them(topic: Topic) -> None:
    key = topic.register({"type": "object"}, "JSON", "key") + b'{"id": 7}'
    value = topic.register('syntax = "proto3"; message A { int32 id = 1; }', "PROTOBUF") + b"\0\x08\x07\x10\x01"
    topic.store(Stored(value, key=key))

    assert topic.consume() == '{"@incomplete": true, "id": 7}\n'
    assert "have fields that the schema lacks" in topic.errors
    form = topic.send_form(0)

    assert (form["key_format"], form["value_format"], len(form["notes"])) == ("hex", "hex", 2)
    assert topic.stored() == [Stored(value, key=key)] * 2


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_known", [True, False])
def test_form_keeps_the_header_of_data_that_it_has_as_bytes(topic: Topic, is_known: bool) -> None:
    name = topic.register({"type": "object"}, "JSON", "key") if is_known else b"\1" + uuid4().bytes
    original = Stored(b"plain", (("__key_schema_id", name),), b'{"id": 7}')
    topic.store(original)

    topic.send_form(0)

    assert topic.stored() == [original] * 2


@pytest.mark.exhaustive
def test_value_that_its_schema_refuses_can_be_corrected_in_the_form(topic: Topic) -> None:
    topic.store(Stored(topic.register({"required": ["id"]}, "JSON") + b"{}"))

    form = topic.console.view(f"/topics/{topic.name}/send?partition=0&offset=0")

    assert (form["value"], form["value_format"][:3]) == ("{}", "id:")
    assert '"id" is a required property' in form["notes"][0]


@pytest.mark.exhaustive
def test_deep_value_of_similar_recursive_types_is_read_and_written(topic: Topic) -> None:
    """Trying each branch to its end would take 2 ** 40 steps. Since 1.15, fastavro reads at most 200 levels."""
    text = record("Text", next=["null", "Number", "Text"], last="string")
    prefix = topic.register(record("Number", next=["null", "Number", text], last="long"))
    original = Stored(prefix + b"\4" * 40 + b"\0" + b"\2a" * 40 + b"\2")
    topic.store(original)

    topic.produce(topic.consume())

    assert topic.stored() == [original] * 2


@pytest.mark.exhaustive
def test_nested_message_is_read_when_its_index_does_not_count_the_entry_of_a_map(topic: Topic) -> None:
    schema = 'syntax = "proto3"; message A { map<string, string> tags = 1; message B { int32 id = 1; } }'
    original = Stored(topic.register(schema, "PROTOBUF") + b"\4\0\0\x08\x07")
    topic.store(original)

    assert topic.consume() == '{"@indexes": [0, 0], "id": 7}\n'
    topic.produce(topic.consume("--json"), "--format", "json")
    topic.send_form(0)

    assert topic.stored() == [original] * 3


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_map_first", [True, False])
def test_nested_messages_beside_a_map_are_read_as_confluent_wrote_them(topic: Topic, is_map_first: bool) -> None:
    nested = "message B { int32 id = 1; } message C { string name = 1; message D { bool ok = 3; } }"
    parts = ["map<string, string> tags = 1;", nested][:: 1 if is_map_first else -1]
    pool = DescriptorPool()
    pool.Add(parse_protobuf(f'syntax = "proto3"; message A {{ {" ".join(parts)} }}', {}).file)
    values = {"A.B": {"id": 7}, "A.C": {"name": "x"}, "A.C.D": {"ok": True}}
    context = SerializationContext(topic.name, MessageField.VALUE)
    for name, fields in values.items():
        kind = GetMessageClass(pool.FindMessageTypeByName(name))
        topic.store(Stored(ProtobufSerializer(kind, topic.registry)(kind(**fields), context)))

    read = list(map(json.loads, topic.consume().splitlines()))
    assert [each.pop("@indexes", None) is not None for each in read] == [is_map_first] * 3
    assert read == list(values.values())


@pytest.mark.exhaustive
def test_field_of_protobuf_can_be_named_like_the_type(topic: Topic) -> None:
    topic.register('syntax = "proto3"; message A { string kind = 1 [json_name = "@type"]; }', "PROTOBUF")
    topic.produce('{"@type": "Person"}')

    assert topic.consume() == '{"kind": "Person"}\n'


@pytest.mark.exhaustive
def test_values_are_read_after_their_references_are_deleted(topic: Topic) -> None:
    topic.register(record("City", name="string"), side="city")
    topic.register(record(city="City"), references=[SchemaReference("City", f"{topic.name}-city", 1)])
    topic.produce('{"city": {"name": "Oslo"}}')
    for side in ("value", "city"):
        topic.registry.delete_subject(f"{topic.name}-{side}")

    assert (topic.consume(), topic.found("city.name=Oslo")) == ('{"city": {"name": "Oslo"}}\n', 1)


@pytest.mark.exhaustive
def test_each_reason_for_raw_bytes_is_given_once(topic: Topic) -> None:
    prefix = topic.register("string")
    unknown = [b"\0" + number.to_bytes(4, "big") + b"a" for number in range(90_000, 90_010)]
    values = [prefix + b"\x08a", prefix + b"\x0ab", prefix + b"\2ab", prefix + b"\2\xff", b"plain", *unknown]
    topic.store(*[Stored(each, key=bytes(8)) for each in values * 2])

    topic.consume()

    for notes in (topic.errors.splitlines(), topic.console.view(f"/topics/{topic.name}?offset=0&count=50")["notes"]):
        reasons = ("cut off", "more bytes", "not UTF-8", "registry does not have")
        assert [sum(reason in note for note in notes) for reason in reasons] == [1, 1, 1, 3]
        assert len(notes) == 6
