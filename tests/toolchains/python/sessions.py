"""librdkafka's producers and consumers for the history checker; see ../../histories/README.md."""

import contextlib
import json
import os
import sys
import threading
import time
from functools import partial

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

POLL_RECORDS_MAX = 500
# The default of Java's client. librdkafka would wait for ever.
INIT_TIMEOUT_S = 60
PRODUCER_SETTINGS = {
    "enable.idempotence": "idempotent",
    "compression.type": "codec",
    "transactional.id": "transactional_id",
    "transaction.timeout.ms": "transaction_timeout_ms",
}
# Otherwise `send_offsets_to_transaction` can hang after a restart of any broker (librdkafka's issue 5511).
SENDS_OFFSETS = {"connections.max.idle.ms": 5000, "topic.metadata.refresh.interval.ms": 1000}


class Session:
    def __init__(self):
        self.producer = self.consumer = None
        self.polled = []
        self.commits_automatically = False

    def open(self, command):
        common = {"bootstrap.servers": command["bootstrap"], "log_level": 4}
        if "," not in command["bootstrap"]:
            common["metadata.recovery.strategy"] = "none"  # a consumer can hang while it bootstraps again
        if "subscribe" in command or "assign" in command:
            self.open_consumer(command, common)
        if "idempotent" in command:
            settings = {name: command[argument] for name, argument in PRODUCER_SETTINGS.items() if argument in command}
            self.producer = Producer(common | settings | (SENDS_OFFSETS if "subscribe" in command else {}))
        if "transactional_id" in command:
            self.producer.init_transactions(INIT_TIMEOUT_S)

    def open_consumer(self, command, common):
        self.commits_automatically = "subscribe" in command and "transactional_id" not in command
        settings = {
            "group.id": command.get("group", "unused"),
            "group.protocol": command.get("protocol", "classic"),
            "auto.offset.reset": "earliest",
            "isolation.level": "read_committed" if command["read_committed"] else "read_uncommitted",
            "enable.auto.commit": self.commits_automatically,
            # Otherwise `close` commits the offsets of prefetched markers, with any broker (librdkafka's issue 3400).
            "enable.auto.offset.store": False,
        }
        if "fetch_bytes" in command:
            settings["max.partition.fetch.bytes"] = command["fetch_bytes"]
        self.consumer = Consumer(common | settings)
        if "assign" in command:
            self.consumer.assign(positions(command["assign"]))
        elif "transactional_id" in command:
            self.consumer.subscribe(command["subscribe"], on_revoke=self.forget)
        else:
            self.consumer.subscribe(command["subscribe"])

    def forget(self, consumer, partitions):
        """The next owner of a partition reads these records again, so they must not get into a transaction."""
        revoked = {(each.topic, each.partition) for each in partitions}
        self.polled = [each for each in self.polled if (each["topic"], each["partition"]) not in revoked]

    def send(self, command):
        results = {}

        def delivered(index, error, message):
            results[index] = {"error": str(error)} if error else {"offset": message.offset()}

        for index, each in enumerate(command["records"]):
            arguments = {"key": each["key"], "partition": each["partition"], "headers": {"id": each["id"]}}
            try:
                self.producer.produce(each["topic"], each["value"], on_delivery=partial(delivered, index), **arguments)
            except (KafkaException, SystemError) as error:
                results[index] = {"error": str(error)}
            time.sleep(command["pause_ms"] / 1000)
        while len(results) < len(command["records"]):
            self.producer.poll(0.02)
        return [results[index] for index in sorted(results)]

    def begin(self, command):
        self.producer.begin_transaction()

    def end(self, command):
        """Returns whether the transaction was committed. After an abort, the consumer reads its records again."""
        if "offsets" in command:
            group = self.consumer.consumer_group_metadata()
            self.producer.send_offsets_to_transaction(positions(command["offsets"]), group)
        if command["commit"]:
            self.producer.commit_transaction()
            return True
        self.producer.abort_transaction()
        for first in positions(command.get("rewind", [])):
            self.consumer.seek(first)
        return False

    def poll(self, command):
        self.polled = []
        message = self.consumer.poll(command["wait_ms"] / 1000)
        while message is not None:
            if message.error():
                return {"records": self.polled, "error": str(message.error())}
            self.polled.append(described(message))
            if self.commits_automatically:
                with contextlib.suppress(KafkaException):  # the partition was revoked
                    self.consumer.store_offsets(message)
            message = self.consumer.poll(0) if len(self.polled) < POLL_RECORDS_MAX else None
        return {"records": self.polled}

    def commit(self, command):
        for each in self.consumer.commit(offsets=positions(command["offsets"]), asynchronous=False):
            if each.error:
                raise KafkaException(each.error)

    def close(self, command):
        del SESSIONS[command["name"]]
        producer, consumer, self.producer, self.consumer = self.producer, self.consumer, None, None
        if producer is not None:
            producer.purge()
        if consumer is not None:
            consumer.close()


SESSIONS = {}
RESPONDING = threading.Lock()


def positions(given):
    return [TopicPartition(each["topic"], each["partition"], each.get("offset", OFFSET_BEGINNING)) for each in given]


def described(message):
    texts = {"id": dict(message.headers() or []).get("id", b""), "key": message.key(), "value": message.value()}
    record = {name: None if data is None else data.decode(errors="replace") for name, data in texts.items()}
    return record | {"topic": message.topic(), "partition": message.partition(), "offset": message.offset()}


def respond(whole):
    command = whole["session"]
    try:
        response = {"result": getattr(SESSIONS.setdefault(command["name"], Session()), whole["operation"])(command)}
    except Exception as error:  # noqa: BLE001 - the checker decides what an error means
        response = {"error": type(error).__name__, "message": str(error)}
    with RESPONDING:
        print(json.dumps({"tag": whole["tag"], **response}), flush=True)


if __name__ == "__main__":
    for line in sys.stdin:
        threading.Thread(target=respond, args=(json.loads(line),), daemon=True).start()
    os._exit(0)  # without waiting for librdkafka's threads
