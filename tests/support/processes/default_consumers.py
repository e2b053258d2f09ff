"""Applications whose consumer has default settings. Each one polls in a thread until its `with` block ends."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial

import aiokafka
import confluent_kafka
import kafka


def _librdkafka(settings, bootstrap, group, topic, values, stop):
    with closing(confluent_kafka.Consumer({"bootstrap.servers": bootstrap, "group.id": group, **settings})) as consumer:
        consumer.subscribe([topic])
        while not stop.is_set():
            if (message := consumer.poll(0.05)) is not None and not message.error():
                values.append(message.value())


def _share(bootstrap, group, topic, values, stop):
    with closing(confluent_kafka.ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group})) as consumer:
        consumer.subscribe([topic])
        while not stop.is_set():
            values.extend(each.value() for each in consumer.poll(0.05))


def _kafka_python(bootstrap, group, topic, values, stop):
    with closing(kafka.KafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=group)) as consumer:
        while not stop.is_set():
            values.extend(each.value for records in consumer.poll(100).values() for each in records)
            # Version 3.0.13 forgets a rebalance that outlasts a `poll`, also on Kafka (docs/guides/clients.md).
            if consumer._coordinator.rejoining:
                consumer._coordinator.request_rejoin()


def _aiokafka(bootstrap, group, topic, values, stop):
    async def run():
        async with aiokafka.AIOKafkaConsumer(topic, bootstrap_servers=bootstrap, group_id=group) as consumer:
            while not stop.is_set():
                found = await consumer.getmany(timeout_ms=50)
                values.extend(each.value for records in found.values() for each in records)

    asyncio.run(run())


CONSUMERS = {
    "classic": partial(_librdkafka, {}),
    "consumer": partial(_librdkafka, {"group.protocol": "consumer"}),
    "cooperative": partial(_librdkafka, {"partition.assignment.strategy": "cooperative-sticky"}),
    "share": _share,
    "kafka-python": _kafka_python,
    "aiokafka": _aiokafka,
}


class Busy(threading.Event):
    """A `stop` for `application`. Inside a `with` block, the application does not poll, and its event loop stands."""

    def __init__(self):
        super().__init__()
        self._between_polls = threading.Barrier(2)
        self._is_wanted = False

    def is_set(self):
        if self._is_wanted:
            self._between_polls.wait()
            self._between_polls.wait()
        return super().is_set()

    def __enter__(self):
        self._is_wanted = True
        self._between_polls.wait()

    def __exit__(self, *error):
        self._is_wanted = False
        self._between_polls.wait()


@contextmanager
def application(kind, bootstrap, group, topic, stop=None):
    """Yields the list of the values that have arrived."""
    values, stop = [], stop or threading.Event()
    with ThreadPoolExecutor(1) as threads:
        running = threads.submit(CONSUMERS[kind], bootstrap, group, topic, values, stop)
        try:
            yield values
        finally:
            stop.set()
            running.result()
