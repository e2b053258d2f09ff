"""The schema registry of a cluster: Confluent's serializers, forwarding, failover, and what it refuses."""

from __future__ import annotations

import json
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from http.client import HTTPException
from itertools import count, cycle
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from support.processes.console_client import ConsoleClient, console_url

import millstream

TIMEOUT_S = 60.0
KILLS = 3
# Schemas that each thread registers between two kills.
SCHEMAS_PER_LIFE = 15
MEDIA_TYPE = "application/vnd.schemaregistry.v1+json"


@pytest.fixture(scope="module")
def cluster() -> Iterator[millstream.Cluster]:
    with millstream.Cluster(nodes=3, settings={"schema.registry.enable": True, "admin.port": 0}) as cluster:
        yield cluster


def url_of(cluster: millstream.Cluster, node: int) -> str:
    return cluster.schema_registry.split(",")[node - 1]


def call(url: str, method: str = "GET", body: Any = None, **headers: str) -> Any:
    data = None if body is None else json.dumps(body).encode()
    names = {"Content-Type": MEDIA_TYPE, **{name.replace("_", "-"): value for name, value in headers.items()}}
    with urllib.request.urlopen(urllib.request.Request(url, data, names, method=method), timeout=TIMEOUT_S) as response:
        assert response.headers["Content-Type"] == MEDIA_TYPE
        return json.loads(response.read())


def refusal(url: str, method: str = "GET", body: Any = None, **headers: str) -> tuple[int, Any]:
    with pytest.raises(urllib.error.HTTPError) as error:
        call(url, method, body, **headers)
    with error.value:
        return error.value.code, json.loads(error.value.read())


def register_at(url: str, subject: str, schema: str) -> int:
    schema_id: int = call(f"{url}/subjects/{subject}/versions", "POST", {"schema": schema})["id"]
    return schema_id


def message_type() -> Any:
    """`shop.Order`, which refers to a type in another file."""

    def file(name: str, message: str, imports: list[str], *fields: tuple[str, int, str | None]) -> Any:
        described = [
            descriptor_pb2.FieldDescriptorProto(name=field, number=number, label=1, type=kind, type_name=type_name)
            for number, (field, kind, type_name) in enumerate(fields, 1)
        ]
        return descriptor_pb2.FileDescriptorProto(
            name=name,
            package="shop",
            syntax="proto3",
            dependency=imports,
            message_type=[descriptor_pb2.DescriptorProto(name=message, field=described)],
        )

    pool = descriptor_pool.DescriptorPool()
    text, message = descriptor_pb2.FieldDescriptorProto.TYPE_STRING, descriptor_pb2.FieldDescriptorProto.TYPE_MESSAGE
    pool.Add(file("shop/item.proto", "Item", [], ("name", text, None)))
    pool.Add(file("shop/order.proto", "Order", ["shop/item.proto"], ("item", message, ".shop.Item")))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


AVRO = '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}'
JSON = '{"title": "Order", "type": "object", "properties": {"id": {"type": "integer"}}}'


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", ["avro", "json", "protobuf"])
def test_records_of_confluents_serializers_are_read_by_other_clients_and_the_console(
    cluster: millstream.Cluster, kind: str
) -> None:
    writer, reader = (SchemaRegistryClient({"url": url_of(cluster, node)}) for node in (1, 2))
    value: Any = {"id": 7}
    serializer: Any
    deserializer: Any
    if kind == "avro":
        serializer, deserializer = AvroSerializer(writer, AVRO), AvroDeserializer(reader)
    elif kind == "json":
        serializer = JSONSerializer(JSON, writer)
        deserializer = JSONDeserializer(None, schema_registry_client=reader)
    else:
        order = message_type()
        value = order(item={"name": "tea"})
        serializer, deserializer = ProtobufSerializer(order, writer), ProtobufDeserializer(order, None, reader)
    topic = f"orders-{kind}"
    context = SerializationContext(topic, MessageField.VALUE)
    cluster.create_topic(topic)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce(topic, serializer(value, context))
    assert producer.flush(TIMEOUT_S) == 0

    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "readers"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    message = consumer.poll(TIMEOUT_S)
    consumer.close()

    assert deserializer(message.value(), context) == value
    console = ConsoleClient(console_url(cluster.directory / "node-3" / "node.log"))
    shown = console.view(f"/topics/{topic}")["messages"][0]["value"]
    assert (shown["format"], json.loads(shown["text"])) == (
        kind,
        {"item": {"name": "tea"}} if kind == "protobuf" else value,
    )
    assert shown["schema"] in {
        subject["id"] for subject in console.view(f"/schemas?filter={topic.upper()}")["subjects"]
    }
    field = "item.name=te" if kind == "protobuf" else "id="
    for last, expected in (("a" if kind == "protobuf" else "7", 1), ("x", 0)):
        found = console.view(f"/topics/{topic}?find_in=field&find={field}{last}")
        assert len(found["messages"]) == expected


@pytest.mark.exhaustive
def test_no_id_is_lost_or_given_twice_when_the_writer_is_killed(cluster: millstream.Cluster) -> None:
    """A thread for each node registers schemas, and the node that writes them is killed again and again."""
    ids: dict[str, int] = {}
    failures: list[Exception] = []
    progress = threading.Semaphore(0)
    is_over = threading.Event()

    def register(first: int) -> None:
        """A client with the addresses of all nodes. It uses the next one after a failure."""
        nodes = cycle([*cluster.nodes[first:], *cluster.nodes[:first]])
        node = next(nodes)
        for number in count():
            name = f"N{first}x{number}"
            schema = json.dumps({"type": "enum", "name": name, "symbols": ["A"]})
            while schema not in ids and not is_over.is_set():
                try:
                    ids[schema] = register_at(url_of(cluster, node), name, schema)
                except urllib.error.HTTPError as error:
                    failures.append(error)
                    return
                except (OSError, HTTPException):
                    node = next(nodes)
            if is_over.is_set():
                return
            progress.release()

    threads = [threading.Thread(target=register, args=(node,), daemon=True) for node in cluster.nodes]
    register_at(url_of(cluster, 1), "first", '"int"')
    for thread in threads:
        thread.start()
    for _ in range(KILLS):
        for _ in range(SCHEMAS_PER_LIFE):
            assert progress.acquire(timeout=TIMEOUT_S), failures
        writer = cluster.leader("_schemas")
        cluster.kill(writer)
        cluster.start(writer)
        cluster.wait_until_in_sync("_schemas")
    is_over.set()
    for thread in threads:
        thread.join(TIMEOUT_S)

    assert not failures
    assert len(set(ids.values())) == len(ids) >= KILLS * SCHEMAS_PER_LIFE
    for schema, schema_id in ids.items():
        assert json.loads(call(f"{url_of(cluster, 1)}/schemas/ids/{schema_id}")["schema"]) == json.loads(schema)


def test_clients_cannot_write_to_the_topic_of_the_registry(cluster: millstream.Cluster) -> None:
    assert isinstance(call(f"{url_of(cluster, 1)}/subjects"), list)
    errors: list[KafkaError] = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce("_schemas", b"{}", b"{}", on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT_S) == 0
    assert [KafkaException(each).args[0].name() for each in errors] == ["TOPIC_EXCEPTION"]


def test_every_node_describes_the_registry(cluster: millstream.Cluster) -> None:
    answers = [call(f"{url_of(cluster, node)}/v1/metadata/id") for node in (1, 2, 3)]

    assert answers[0]["scope"]["clusters"].keys() == {"kafka-cluster", "schema-registry-cluster"}
    assert answers[0]["scope"]["clusters"]["kafka-cluster"]
    assert answers == [answers[0]] * 3
    assert call(f"{url_of(cluster, 1)}/v1/metadata/version")["version"] == millstream.__version__
    assert call(f"{url_of(cluster, 1)}/v1/metadata/deployment") == {"attributes": []}


def test_web_pages_from_elsewhere_are_refused(cluster: millstream.Cluster) -> None:
    url = url_of(cluster, 1)
    body = {"schema": '"int"'}

    assert refusal(f"{url}/subjects", Host="attacker.example")[0] == 403
    assert refusal(f"{url}/subjects/a/versions", "POST", body, Origin="http://attacker.example")[0] == 403
    assert refusal(f"{url}/subjects/a/versions", "POST", body, Content_Type="text/plain")[0] == 415
