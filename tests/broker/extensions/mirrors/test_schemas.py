"""Schemas move with the topic `_schemas`, or over the interface of a registry. The ids within records stay valid."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.message_factory import GetMessages
from grpc_tools import protoc
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import create_topic, deliver, producer, read_partition
from support.processes.ports import free_ports
from support.waiting import wait_until

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.mirrors import describe_mirrors
from millstream.broker.tools.cli.app import run

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]
TIMEOUT_S = 60.0
SCHEMA = {"schema": '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}'}


def with_registry() -> dict[str, str]:
    return {"schema.registry.enable": "true", "schema.registry.port": str(free_ports(1)[0])}


def ask(node: BrokerProcess, path: str, body: object = None, *, method: str | None = None) -> object:
    address = f"http://127.0.0.1:{node.settings['schema.registry.port']}{path}"
    data = None if body is None else json.dumps(body).encode()
    request = Request(address, data, {"Content-Type": "application/json"}, method=method)
    with urlopen(request, timeout=TIMEOUT_S) as response:
        return json.load(response)


def test_registry_of_the_copy_has_the_same_ids(start_broker: StartBroker) -> None:
    source, target = start_broker(with_registry(), name="source"), start_broker(name="target")
    ask(source, "/subjects/other-value/versions", {"schema": '"string"'})
    registered = ask(source, "/subjects/orders-value/versions", SCHEMA)
    assert isinstance(registered, dict)

    assert not run(["mirrors", "create", "main", "--from", source.bootstrap, "-b", target.bootstrap])
    assert not run(["mirrors", "promote", "main", "-b", target.bootstrap])
    target.stop()
    target.settings |= with_registry()
    target.start()

    found = ask(target, f"/schemas/ids/{registered['id']}")
    assert isinstance(found, dict)
    assert json.loads(found["schema"]) == json.loads(SCHEMA["schema"])
    again = ask(target, "/subjects/orders-value/versions", SCHEMA)
    assert isinstance(again, dict)
    assert again["id"] == registered["id"]


def of_registry(node: BrokerProcess) -> str:
    return f"http://127.0.0.1:{node.settings['schema.registry.port']}"


def register(node: BrokerProcess, subject: str, schema: dict[str, Any]) -> int:
    found: dict[str, int] = ask(node, f"/subjects/{subject}/versions", schema)  # type: ignore[assignment]
    return found["id"]


def test_schemas_are_copied_over_the_interface_of_the_registry(start_broker: StartBroker) -> None:
    source = start_broker(with_registry(), name="source")
    target = start_broker(with_registry(), name="target")
    register(source, "gone", {"schema": '"int"'})
    ask(source, "/subjects/gone", method="DELETE")
    register(source, "customer", {"schema": '{"type": "record", "name": "Customer", "fields": []}'})
    reference = {"name": "Customer", "subject": "customer", "version": 1}
    fields = '[{"name": "customer", "type": "Customer"}]'
    order = {"schema": f'{{"type": "record", "name": "Order", "fields": {fields}}}', "references": [reference]}
    first = register(source, "orders-value", order)
    ask(source, "/config/orders-value", {"compatibility": "NONE"}, method="PUT")

    command = ["mirrors", "create", "main", "--from", source.bootstrap, "--schema-registry", of_registry(source)]
    often = ["--set", "mirror.metadata.refresh.interval.ms=200"]
    context, fields = SerializationContext("payments", MessageField.VALUE), '[{"name": "id", "type": "long"}]'
    payment = f'{{"type": "record", "name": "Payment", "fields": {fields}}}'
    serialize = AvroSerializer(SchemaRegistryClient({"url": of_registry(source)}), payment)
    deliver(producer(source.bootstrap), "payments", [{"value": serialize({"id": 7}, context)}])
    assert not run([*command, *often, "-b", target.bootstrap])
    wait_until(lambda: schemas(target) == schemas(source))
    later = register(source, "orders-value", {"schema": '"string"'})
    wait_until(lambda: schemas(target) == schemas(source))
    assert ask(target, "/mode") == {"mode": "IMPORT"}

    assert not run(["mirrors", "promote", "main", "-b", target.bootstrap])
    assert schemas(target) == schemas(source)
    assert ask(target, "/config/orders-value") == {"compatibilityLevel": "NONE"}
    [record] = read_partition(target.bootstrap, "payments")
    deserialize = AvroDeserializer(SchemaRegistryClient({"url": of_registry(target)}))
    assert deserialize(record.value(), context) == {"id": 7}
    # A serializer here gets the id of the source, and new schemas get others.
    assert register(target, "orders-value", order) == first
    assert register(target, "orders-value", {"schema": '"long"'}) > later


def schemas(node: BrokerProcess) -> object:
    return ask(node, "/schemas?deleted=true&subjectPrefix=:*:")


def test_schemas_follow_topics_that_are_copied_to_another_cluster(start_broker: StartBroker) -> None:
    here, there = start_broker(with_registry(), name="here"), start_broker(with_registry(), name="there")
    register(here, "orders-value", SCHEMA)
    create_topic(here.bootstrap, "orders")
    command = ["mirrors", "create", "back", "--to", there.bootstrap, "--schema-registry", of_registry(there)]
    assert not run([*command, "--set", "mirror.metadata.refresh.interval.ms=200", "-b", here.bootstrap])
    wait_until(lambda: schemas(there) == schemas(here))
    register(here, "payments-value", {"schema": '"string"'})
    wait_until(lambda: schemas(there) == schemas(here))
    assert not run(["mirrors", "delete", "back", "-b", here.bootstrap])
    assert ask(there, "/mode") == {"mode": "READWRITE"}


def test_registry_is_a_copy_until_the_last_mirror_has_ended(
    start_broker: StartBroker, capfd: pytest.CaptureFixture[str]
) -> None:
    source, target = start_broker(with_registry(), name="source"), start_broker(with_registry(), name="target")
    register(source, "orders-value", SCHEMA)
    registry = ["--schema-registry", of_registry(source), "--set", "mirror.metadata.refresh.interval.ms=200"]
    for topic in ("orders", "payments"):
        create_topic(source.bootstrap, topic)
        command = ["mirrors", "create", topic, "--from", source.bootstrap, "--topics", topic]
        assert not run([*command, *registry, "-b", target.bootstrap])
    wait_until(lambda: schemas(target) == schemas(source))

    assert not run(["mirrors", "promote", "orders", "-b", target.bootstrap])
    assert ask(target, "/mode") == {"mode": "IMPORT"}
    # Programs at the source still register schemas, so the way back must not prevent that.
    command = ["mirrors", "create", "back", "--to", source.bootstrap, "--topics", "orders"]
    assert not run([*command, *registry, "-b", target.bootstrap])
    own = Client(Bootstrap(parse_addresses(target.bootstrap), TIMEOUT_S))
    wait_until(lambda: bool(describe_mirrors(own, "back")[0].topics))
    own.close()
    register(source, "payments-value", {"schema": '"string"'})
    wait_until(lambda: schemas(target) == schemas(source))
    assert ask(source, "/mode") == {"mode": "READWRITE"}

    assert not run(["mirrors", "alter", "payments", "--reset", "schema.registry.url", "-b", target.bootstrap])
    assert ask(target, "/mode") == {"mode": "READWRITE"}
    source.stop()
    assert not run(["mirrors", "delete", "back", "-b", target.bootstrap])
    assert "set its mode to READWRITE" in capfd.readouterr().err


def test_new_schema_is_there_when_a_client_asks_for_it(start_broker: StartBroker) -> None:
    source, target = start_broker(with_registry(), name="source"), start_broker(with_registry(), name="target")
    create_topic(source.bootstrap, "orders")
    command = ["mirrors", "create", "main", "--from", source.bootstrap, "--schema-registry", of_registry(source)]
    assert not run([*command, "-b", target.bootstrap])
    wait_until(lambda: ask(target, "/mode") == {"mode": "IMPORT"})
    # The next refresh is in a minute.
    schema_id = register(source, "orders-value", SCHEMA)
    assert ask(target, f"/schemas/ids/{schema_id}") == ask(source, f"/schemas/ids/{schema_id}")
    with pytest.raises(HTTPError, match="404"):
        ask(target, f"/schemas/ids/{schema_id + 1}")


def test_address_of_the_registry_is_checked_and_its_login_not_shown(
    start_broker: StartBroker, capfd: pytest.CaptureFixture[str]
) -> None:
    source, target = start_broker(with_registry(), name="source"), start_broker(with_registry(), name="target")
    create_topic(source.bootstrap, "orders")
    url = of_registry(source).replace("http://", "http://alice:tr0ub4dor@")
    create = ["mirrors", "create", "main", "--from", source.bootstrap, "-b", target.bootstrap]
    assert run([*create, "--schema-registry", f"127.0.0.1:{free_ports(1)[0]}"]) == 1
    assert "the schema registry at" in capfd.readouterr().err
    assert run([*create, "--schema-registry", of_registry(target)]) == 1
    assert "is the registry of this cluster itself" in capfd.readouterr().err
    assert not run([*create, "--schema-registry", url])
    assert not run(["mirrors", "status", "main", "--json", "-b", target.bootstrap])
    output = capfd.readouterr()
    assert '"schema.registry.url": "http://127.0.0.1:' in output.out
    assert "tr0ub4dor" not in output.out + output.err + target.log_path.read_text()


PAYMENT = """syntax = "proto3";
package shop;
message Payment {
  message Line { int64 cents = 1; }
  oneof method { string card = 2; string account = 3; }
  map<string, Line> lines = 1;
  optional string note = 4 [deprecated = true, json_name = "text"];
}
"""
PRICE = '{"type": "record", "name": "Price", "fields": [{"name": "net", "type": "double", %s}]}'
NAME = '{"title": "Name", "type": "object", "properties": {"first": {"type": "string", "examples": ["Ada"]}}}'


def test_records_of_confluents_serializers_stay_readable_with_awkward_schemas(
    start_broker: StartBroker, tmp_path: Path
) -> None:
    """Each serializer writes with `auto.register.schemas`, and with a schema that was registered for it."""
    source, target = (start_broker(with_registry(), name=name) for name in ("source", "target"))
    (tmp_path / "payment.proto").write_text(PAYMENT)
    assert not protoc.main(["protoc", f"-I{tmp_path}", f"--descriptor_set_out={tmp_path}/set", "payment.proto"])
    payment = GetMessages(FileDescriptorSet.FromString((tmp_path / "set").read_bytes()).file)["shop.Payment"]
    there, here = (SchemaRegistryClient({"url": of_registry(node)}) for node in (source, target))
    registered = {"AVRO": PRICE % '"b": 1, "a": 2', "JSON": NAME, "PROTOBUF": PAYMENT}
    values = {"AVRO": {"net": 1.5}, "JSON": {"first": "Ada"}, "PROTOBUF": payment(card="x", lines={"a": {"cents": 5}})}
    topics = {f"{kind}-{registers}": (kind, registers) for kind in values for registers in (True, False)}
    for topic, (kind, registers) in topics.items():
        if not registers:
            register(source, f"{topic}-value", {"schemaType": kind, "schema": registered[kind]})
        settings = {"auto.register.schemas": registers}
        if kind == "PROTOBUF":
            serialize = ProtobufSerializer(payment, there, settings)
        elif kind == "JSON":
            serialize = JSONSerializer(NAME, there, conf=settings)
        else:
            serialize = AvroSerializer(there, PRICE % '"a": 2, "b": 1', conf=settings)
        value = serialize(values[kind], SerializationContext(topic, MessageField.VALUE))
        deliver(producer(source.bootstrap), topic, [{"value": value}])

    create = ["mirrors", "create", "main", "--from", source.bootstrap, "--schema-registry", of_registry(source)]
    assert not run([*create, "-b", target.bootstrap])
    assert not run(["mirrors", "promote", "main", "-b", target.bootstrap])

    assert ask(target, "/schemas") == ask(source, "/schemas")
    deserializers = {
        "AVRO": AvroDeserializer(here),
        "JSON": JSONDeserializer(None, schema_registry_client=here),
        "PROTOBUF": ProtobufDeserializer(payment, None, here),
    }
    for topic, (kind, _) in topics.items():
        [record] = read_partition(target.bootstrap, topic)
        assert deserializers[kind](record.value(), SerializationContext(topic, MessageField.VALUE)) == values[kind]
