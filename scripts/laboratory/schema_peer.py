"""The peer of `scripts/bench commands` for values with a schema: a short program with Confluent's Python client.

    schema_peer.py FILE BROKERS REGISTRY TOPIC          writes the lines of JSON from standard input
    schema_peer.py FILE BROKERS REGISTRY TOPIC COUNT    prints so many records as JSON

It runs in the directory of `write_schemas`, and imports only the serializers of its schema.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.serialization import SerializationContext

PARTITIONS = 6
TIMEOUT_S = 60
FILES = {"Avro": "order.avsc", "Protobuf": "order.proto", "JSON Schema": "order.json"}
STATUSES = ["NEW", "PAID", "SENT"]
_AVRO_ITEM = {
    "type": "record",
    "name": "Item",
    "fields": [{"name": "sku", "type": "string"}, {"name": "count", "type": "int"}],
}
_AVRO = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "id", "type": "long"},
        {"name": "customer", "type": "string"},
        {"name": "note", "type": ["null", "string"], "default": None},
        {"name": "status", "type": {"type": "enum", "name": "Status", "symbols": STATUSES}},
        {"name": "total", "type": "double"},
        {"name": "items", "type": {"type": "array", "items": _AVRO_ITEM}},
    ],
}
_PROTOBUF = """syntax = "proto3";
message Order {
  int64 id = 1; string customer = 2; string note = 3; Status status = 4; double total = 5; repeated Item items = 6;
}
message Item { string sku = 1; int32 count = 2; }
enum Status { NEW = 0; PAID = 1; SENT = 2; }
"""
_JSON_ITEM = {"type": "object", "properties": {"sku": {"type": "string"}, "count": {"type": "integer", "minimum": 1}}}
_JSON = {
    "title": "Order",
    "type": "object",
    "required": ["id", "customer"],
    "properties": {
        "id": {"type": "integer"},
        "customer": {"type": "string"},
        "note": {"type": "string"},
        "status": {"enum": STATUSES},
        "total": {"type": "number"},
        "items": {"type": "array", "items": _JSON_ITEM},
    },
}

Convert = Callable[[Any, SerializationContext], Any]


def write_schemas(directory: Path) -> None:
    for file, text in zip(FILES.values(), (json.dumps(_AVRO), _PROTOBUF, json.dumps(_JSON)), strict=True):
        (directory / file).write_text(text)
    protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", FILES["Protobuf"]]
    subprocess.run(protoc, cwd=directory, check=True)


def main(file: str, brokers: str, url: str, topic: str, count: str | None = None) -> None:
    write, read = _converters(file, SchemaRegistryClient({"url": url}))
    context = SerializationContext(topic, "value")
    if count is None:
        producer = Producer(
            {"bootstrap.servers": brokers, "enable.idempotence": True, "queue.buffering.max.messages": 0}
        )
        for line in sys.stdin:
            producer.produce(topic, write(json.loads(line), context))
        sys.exit(producer.flush(TIMEOUT_S))
    consumer = Consumer({"bootstrap.servers": brokers, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, index, 0) for index in range(PARTITIONS)])
    left = int(count)
    while left and (messages := consumer.consume(min(left, 1000), TIMEOUT_S)):
        left -= len(messages)
        sys.stdout.writelines(json.dumps(read(each.value(), context)) + "\n" for each in messages)


def _converters(file: str, registry: SchemaRegistryClient) -> tuple[Convert, Convert]:
    """The functions from parsed JSON to bytes, and back."""
    text, settings = Path(file).read_text(), {"auto.register.schemas": False, "use.latest.version": True}
    if file == FILES["Avro"]:
        from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer

        return AvroSerializer(registry, text, conf=settings), AvroDeserializer(registry)
    if file == FILES["JSON Schema"]:
        from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer

        return JSONSerializer(text, registry, conf=settings), JSONDeserializer(None, schema_registry_client=registry)
    from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
    from google.protobuf.json_format import MessageToDict, ParseDict

    sys.path.append(".")
    order = import_module("order_pb2").Order
    encode, decode = ProtobufSerializer(order, registry, settings), ProtobufDeserializer(order)
    return (
        lambda value, context: encode(ParseDict(value, order()), context),
        lambda data, context: MessageToDict(decode(data, context)),
    )


if __name__ == "__main__":
    main(*sys.argv[1:])
