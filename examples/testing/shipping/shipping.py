"""An application with Avro and fixed names: the group `shipping` reads `orders` and writes `shipments`.

Run it with `KAFKA_BOOTSTRAP_SERVERS=127.0.0.1:9092 SCHEMA_REGISTRY_URL=http://127.0.0.1:8081 python shipping.py`.
"""

import os
import threading
from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import SerializationContext

LETTER_GRAMS_MAX = 500


def run(bootstrap: str, registry_url: str, stop: threading.Event) -> None:
    registry = SchemaRegistryClient({"url": registry_url})
    read_order = AvroDeserializer(registry)
    write_shipment = AvroSerializer(registry, Path(__file__).with_name("shipment.avsc").read_text())
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    settings = {"group.id": "shipping", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    with closing(Consumer({"bootstrap.servers": bootstrap, **settings})) as consumer:
        consumer.subscribe(["orders"])
        while not stop.is_set():
            if (message := consumer.poll(0.1)) is None:
                continue
            if message.error():
                raise KafkaException(message.error())
            order = read_order(message.value(), SerializationContext("orders", "value"))
            if order["grams"] > 0:  # a download needs no shipment
                kind = "LETTER" if order["grams"] <= LETTER_GRAMS_MAX else "PARCEL"
                shipment = {"order_id": order["id"], "kind": kind}
                value = write_shipment(shipment, SerializationContext("shipments", "value"))
                producer.produce("shipments", value, message.key())
                producer.flush()
            consumer.commit(message, asynchronous=False)


if __name__ == "__main__":
    run(os.environ["KAFKA_BOOTSTRAP_SERVERS"], os.environ["SCHEMA_REGISTRY_URL"], threading.Event())
