"""A workload that uses the product as an application and its operator do, and checks every record."""

from __future__ import annotations

import random
import time
import zlib
from collections import defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Protocol

import trustme
from confluent_kafka import KafkaError, Message, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.deployments.volumes import Volume
from support.processes import confluent
from support.processes.confluent import DEADLINE_S
from support.processes.secure_broker import write_certificate
from support.waiting import wait_until

PARTITIONS = 8
CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
LARGE_BYTES = 900_000
# librdkafka's settings, with the address.
Client = dict[str, Any]


class Deployment(Protocol):
    """Running nodes. `clients` has the settings for each listener, and `volumes` the disk of each node."""

    clients: Sequence[Client]
    volumes: Sequence[Volume]
    data_directory: str

    def run(self, *command: str) -> str:
        """Run a command where the first node runs, and return its output. It must succeed."""

    def kill(self) -> None:
        """Send SIGKILL to the first node. The deployment must start it again by itself."""

    def restarts(self) -> int:
        """How often nodes were started again."""

    def is_ready(self) -> bool: ...

    def wait_for_probes(self) -> None:
        """Return when a failing health check would have taken the nodes away from their clients."""

    def log(self) -> str: ...


def write_certificates(directory: Path, *hosts: str) -> Client:
    """Write node.pem and authority.pem. Returns the settings of a client that uses both."""
    authority, node = trustme.CA(), str(directory / "node.pem")
    authority.cert_pem.write_to_path(directory / "authority.pem")
    write_certificate(authority.issue_cert(*hosts), Path(node))
    files = {
        "ssl.ca.location": f"{directory}/authority.pem",
        "ssl.certificate.location": node,
        "ssl.key.location": node,
    }
    return {"security.protocol": "SSL", **files}


class Workload:
    """Writes about `megabytes` in large records. Choose more than a node may have in memory."""

    def __init__(self, deployment: Deployment, *, megabytes: int) -> None:
        self._deployment = deployment
        self._clients = deployment.clients
        self._large_count = megabytes * 1_000_000 // LARGE_BYTES
        self._random = random.Random(1)
        # The checksums of the records that a consumer must get, by topic, and then by partition and offset.
        self._expected: dict[str, dict[tuple[int, int], int]] = defaultdict(dict)

    def run(self) -> None:
        steps = (self._create_topics, self._write, self._read_from_disk, self._transact, self._compact, self._back_up)
        try:
            for step in (*steps, self._crash, self._fill_disks, self._write_small, self._read_from_disk):
                print(time.strftime("%X"), "workload:", step.__name__.strip("_"), flush=True)
                step()
            print(self._deployment.restarts(), "restarts", flush=True)
            assert "Traceback" not in self._deployment.log()
        except BaseException:
            print(self._deployment.log(), flush=True)
            raise

    def _create_topics(self) -> None:
        replicas, admin = len(self._deployment.volumes), AdminClient(self._clients[0])
        topics = [NewTopic(name, PARTITIONS, replicas) for name in ("orders", "photos", "invoices", "scratch")]
        compacted = {"cleanup.policy": "compact", "segment.bytes": "1048576", "min.cleanable.dirty.ratio": "0.01"}
        for created in admin.create_topics([*topics, NewTopic("state", 1, replicas, config=compacted)]).values():
            created.result(DEADLINE_S)

    def _write(self) -> None:
        self._send("state", self._records(400, 10_000, keys=20))
        self._write_small()
        for client in self._clients:
            self._send("photos", self._records(self._large_count // len(self._clients), LARGE_BYTES), **client)
        self._send("scratch", self._records(60, LARGE_BYTES))

    def _write_small(self) -> None:
        for number, codec in enumerate(CODECS):
            client = self._clients[number % len(self._clients)]
            self._send("orders", self._records(1000, 100), compression_type=codec, **client)

    def _read_from_disk(self) -> None:
        for client in self._clients:
            for volume in self._deployment.volumes:
                volume.evict()
            for topic in ("orders", "photos", "invoices"):
                assert self._read(topic, client) == self._expected[topic], topic

    def _transact(self) -> None:
        """A member of a group reads all orders, and commits its offsets in a transaction. Another one is aborted."""
        member = confluent.consumer("", group_id="billing", **self._clients[-1])
        member.subscribe(["orders"])
        assert _checksums(confluent.take(member, len(self._expected["orders"]))) == self._expected["orders"]
        producer = confluent.producer("", transactional_id="billing", **self._clients[-1])
        producer.init_transactions(DEADLINE_S)
        producer.begin_transaction()
        confluent.deliver(producer, "invoices", self._records(100, 100))
        producer.abort_transaction(DEADLINE_S)
        producer.begin_transaction()
        self._expected["invoices"] = _checksums(confluent.deliver(producer, "invoices", self._records(100, 100)))
        offsets = member.position(member.assignment())
        producer.send_offsets_to_transaction(offsets, member.consumer_group_metadata(), DEADLINE_S)
        producer.commit_transaction(DEADLINE_S)
        member.close()

    def _compact(self) -> None:
        written = self._expected.pop("state")
        wait_until(lambda: len(self._read("state", self._clients[0])) < len(written) / 2, "compaction")
        newest = dict(sorted(written.items())[-20:])
        assert newest.items() <= self._read("state", self._clients[0]).items() <= written.items()

    def _back_up(self) -> None:
        self._deployment.run("millstream", "backup", "/tmp/backup", "--data", self._deployment.data_directory)
        self._deployment.run("millstream", "restore", "/tmp/backup", "--check")
        self._deployment.run("rm", "-r", "/tmp/backup")

    def _crash(self) -> None:
        """Kill a node while a producer writes. The group then goes on at its offsets, with the newer protocol."""
        deployment, consumed = self._deployment, set(self._expected["orders"])
        assert deployment.restarts() == 0, "a node has ended by itself"
        assert "did not shut down cleanly" not in deployment.log()

        def records() -> Iterable[dict[str, Any]]:
            yield from self._records(5000, 100)
            deployment.kill()
            yield from self._records(5000, 100)

        self._send("orders", records())
        wait_until(lambda: deployment.restarts() and deployment.is_ready(), "the node runs again")
        assert "did not shut down cleanly" in deployment.log()
        member = confluent.consumer("", group_id="billing", group_protocol="consumer", **self._clients[0])
        member.subscribe(["orders"])
        unread = self._expected["orders"].keys() - consumed
        assert _checksums(confluent.take(member, len(unread))).keys() == unread
        member.commit(asynchronous=False)
        member.close()
        assert deployment.restarts() == 1, "a node has ended by itself"

    def _fill_disks(self) -> None:
        """All disks fill up together. New clients must be able to read, and to free space by deleting a topic."""
        for volume in self._deployment.volumes:
            volume.fill()
        # This producer keeps trying in all partitions, as applications do.
        patient = confluent.producer("", allow_auto_create_topics=False, **self._clients[0])
        for record in self._records(50, LARGE_BYTES):
            patient.produce("scratch", **record)
        wait_until(lambda: not self._accepts_large_record("scratch"), "writes fail")
        self._deployment.wait_for_probes()
        assert self._read("orders", self._clients[0]) == self._expected["orders"]
        admin = AdminClient(self._clients[0])
        admin.delete_topics(["scratch"])["scratch"].result(DEADLINE_S)
        patient.purge()
        wait_until(lambda: self._accepts_large_record("state"), "writes succeed again")
        wait_until(self._deployment.is_ready, "all nodes are ready")
        for volume in self._deployment.volumes:
            volume.free()

    def _accepts_large_record(self, topic: str) -> bool:
        producer, errors = confluent.producer("", message_timeout_ms=5000, **self._clients[0]), []
        [record] = self._records(1, LARGE_BYTES)
        producer.produce(topic, on_delivery=lambda error, _: errors.append(error), **record)
        assert producer.flush(DEADLINE_S) == 0
        [error] = errors
        assert error is None or error.code() in (KafkaError._MSG_TIMED_OUT, KafkaError.KAFKA_STORAGE_ERROR), error
        return error is None

    def _records(self, count: int, size_bytes: int, *, keys: int = 1000) -> Iterable[dict[str, Any]]:
        for number in range(count):
            value = self._random.randbytes(size_bytes // 2).hex()
            yield {"key": f"key {number % keys}", "value": value, "headers": {"number": str(number)}}

    def _send(self, topic: str, records: Iterable[dict[str, Any]], **settings: Any) -> None:
        producer = confluent.producer("", enable_idempotence=True, **self._clients[0] | settings)
        self._expected[topic] |= _checksums(confluent.deliver(producer, topic, records))

    def _read(self, topic: str, client: Client) -> dict[tuple[int, int], int]:
        """The checksums of all committed records."""
        consumer = confluent.consumer("", enable_partition_eof=True, **client)
        try:
            unfinished = set(consumer.list_topics(topic, timeout=DEADLINE_S).topics[topic].partitions)
            consumer.assign([TopicPartition(topic, index, 0) for index in unfinished])
            found = {}
            while unfinished:
                message = consumer.poll(DEADLINE_S)
                assert message is not None, f"no progress in the partitions {unfinished} of {topic}"
                if message.error() is None:
                    found |= _checksums([message])
                else:
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    unfinished.discard(message.partition())
            return found
        finally:
            consumer.close()


def _checksums(messages: Iterable[Message]) -> dict[tuple[int, int], int]:
    return {(each.partition(), each.offset()): zlib.crc32(each.key() + each.value()) for each in messages}
