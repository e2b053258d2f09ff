"""Plain producers and consumers of the Python clients and of kcat; see ../../client_table/README.md."""

from __future__ import annotations

import asyncio
import functools
import logging
import os
import ssl
import subprocess
import sys
import threading
import traceback

BOOTSTRAP = os.environ["BOOTSTRAP"]
MECHANISM, USER, PASSWORD, CA = (os.environ.get(f"LOGIN_{name}") for name in ("MECHANISM", "USER", "PASSWORD", "CA"))
IS_IDEMPOTENT = "IDEMPOTENCE" in os.environ


class Confluent:
    def __init__(self):
        import confluent_kafka

        self._library = confluent_kafka
        own = {"enable.idempotence": True} if IS_IDEMPOTENT else {}
        self._producer = functools.cache(lambda name: confluent_kafka.Producer(librdkafka_settings(name) | own))

    def produce(self, name, topic, partition, value):
        producer, outcomes = self._producer(name), []
        producer.produce(topic, value, partition=int(partition), on_delivery=lambda error, _: outcomes.append(error))
        while not outcomes:
            producer.poll(1)
        self._check(outcomes[0])

    def consume(self, name, topic, rack=""):
        own = {"group.id": name, "auto.offset.reset": "earliest", "client.rack": rack}
        consumer = self._library.Consumer(librdkafka_settings(name) | own)
        consumer.subscribe([topic])
        while True:
            if (record := consumer.poll(1)) is not None:
                self._check(record.error())
                report(name, "read", record.partition(), record.offset())

    def work(self, name, topic, group):
        worker = self._library.ShareConsumer(librdkafka_settings(name) | {"group.id": group})
        worker.subscribe([topic])
        while True:
            for record in worker.poll(1) or ():
                self._check(record.error())
                report(name, "read", record.partition(), record.offset())

    def _check(self, error):
        if error is not None:
            raise self._library.KafkaException(error)


class KafkaPython:
    def __init__(self):
        import kafka

        self._library = kafka
        self._producer = functools.cache(lambda name: kafka.KafkaProducer(**python_settings(name)))

    def produce(self, name, topic, partition, value):
        self._producer(name).send(topic, value.encode(), partition=int(partition)).get()

    def consume(self, name, topic, rack=""):
        for record in self._library.KafkaConsumer(topic, **python_consumer_settings(name, rack)):
            report(name, "read", record.partition, record.offset)


class LegacyKafkaPython(KafkaPython):
    def __init__(self):
        import six

        # The client's own copy does not load on Python 3.12.
        sys.modules |= {"kafka.vendor.six": six, "kafka.vendor.six.moves": six.moves}
        super().__init__()


class Aiokafka:
    def __init__(self):
        import aiokafka

        self._library = aiokafka
        self._producers = {}
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def produce(self, *arguments):
        asyncio.run_coroutine_threadsafe(self._produce(*arguments), self._loop).result()

    def consume(self, *arguments):
        asyncio.run_coroutine_threadsafe(self._consume(*arguments), self._loop).result()

    async def _produce(self, name, topic, partition, value):
        if name not in self._producers:
            producer = self._library.AIOKafkaProducer(**python_settings(name), enable_idempotence=IS_IDEMPOTENT)
            await producer.start()
            self._producers[name] = producer
        await self._producers[name].send_and_wait(topic, value.encode(), partition=int(partition))

    async def _consume(self, name, topic, rack=""):
        async with self._library.AIOKafkaConsumer(topic, **python_consumer_settings(name, rack)) as consumer:
            async for record in consumer:
                report(name, "read", record.partition, record.offset)


class Kcat:
    """kcat buffers its input. So each record gets a process of its own, as in a shell script."""

    def produce(self, name, topic, partition, value):
        self._run(name, "-P", "-t", topic, "-p", partition, typed=value)

    def consume(self, name, topic, rack=""):
        settings = ("-X", "auto.offset.reset=earliest", "-X", f"client.rack={rack}")
        self._run(name, *settings, "-u", "-f", f"{name} read %p %o\n", "-G", name, topic)

    def _run(self, name, *arguments, typed=""):
        settings = [f"-X{key}={value}" for key, value in librdkafka_settings(name).items()]
        command = ["kcat", "-b", BOOTSTRAP, *settings, *arguments]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as kcat:
            kcat.stdin.write(typed.encode())
            kcat.stdin.close()
            last_message = ""
            for line in map(bytes.decode, kcat.stdout):
                report(line)
                last_message = line if "ERROR:" in line or "Delivery failed" in line else last_message
        if kcat.returncode:
            raise RuntimeError(f"exit status {kcat.returncode}: {last_message}")


def librdkafka_settings(name):
    login = {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": CA,
        "sasl.mechanism": MECHANISM,
        "sasl.username": USER,
        "sasl.password": PASSWORD,
    }
    return {"bootstrap.servers": BOOTSTRAP, "client.id": name} | (login if MECHANISM else {})


def python_settings(name):
    settings = {"bootstrap_servers": BOOTSTRAP, "client_id": name}
    if MECHANISM:
        settings |= {"security_protocol": "SASL_SSL", "ssl_context": ssl.create_default_context(cafile=CA)}
        settings |= {"sasl_mechanism": MECHANISM, "sasl_plain_username": USER, "sasl_plain_password": PASSWORD}
    return settings


def python_consumer_settings(name, rack):
    settings = python_settings(name) | {"group_id": name, "auto_offset_reset": "earliest"}
    return settings | ({"client_rack": rack} if rack else {})


def report(*words):
    """One write for each line, so that the lines of threads do not mix."""
    os.write(1, " ".join(map(str, words)).replace("\n", " ").encode() + b"\n")


def run(client, operation, name, *arguments):
    try:
        getattr(client, operation)(name, *arguments)
    except Exception as error:  # noqa: BLE001 - it would end a program that has a process of its own
        traceback.print_exc()
        report(name, "ended", f"{type(error).__name__}: {error}")
    else:
        report(name, "done")


def main():
    logging.basicConfig(format="%(asctime)s %(threadName)s %(name)s %(message)s")
    kinds = {kind.__name__: kind for kind in (Confluent, KafkaPython, LegacyKafkaPython, Aiokafka, Kcat)}
    client = kinds[sys.argv[1]]()
    for words in map(str.split, sys.stdin):
        threading.Thread(target=run, name=words[1], args=(client, *words), daemon=True).start()


if __name__ == "__main__":
    main()
