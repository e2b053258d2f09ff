"""Restarts three nodes one after the other under standard clients, and checks that no acknowledged record is lost.

    scripts/soak restarts                        10 rolling restarts
    scripts/soak restarts --haproxy --rounds 50  behind haproxy, which is restarted, too

librdkafka and kafka-python each write with acks=1 and with acks=all. The records are read back at the end. Producers
with acks=all are idempotent, so their records must be stored exactly once. After a failure, the directory is kept.
"""

from __future__ import annotations

import argparse
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import confluent_kafka
import kafka
from confluent_kafka.admin import AdminClient, NewTopic
from support.processes.cluster_process import ClusterProcess
from support.processes.ports import free_ports

TOPIC = "events"
PARTITIONS = 6
# Each producer sends this many records, and then pauses.
BURST, PAUSE_S = 4, 0.02
PROXY_AWAY_S = 0.5
TIMEOUT_S = 60
POLL_S = 0.1


class Haproxy:
    """Forwards each port of `routes` to its value."""

    def __init__(self, path: Path, routes: Mapping[int, int]) -> None:
        lines = ["global", "maxconn 1000", "nbthread 1", "defaults", "mode tcp", "retries 0"]
        lines += [f"timeout {name} 10m" for name in ("connect", "client", "server")]
        for front, back in routes.items():
            lines += [f"listen port-{front}", f"bind 127.0.0.1:{front}", f"server node 127.0.0.1:{back}"]
        path.write_text("\n".join([*lines, ""]))
        self._path = path
        self.start()

    def start(self) -> None:
        self._process = subprocess.Popen(["haproxy", "-q", "-db", "-f", self._path])

    def stop(self) -> None:
        self._process.terminate()
        self._process.wait()


class Writer(threading.Thread):
    """Writes numbered records until `finish`."""

    def __init__(self, client: str, acks: int, bootstrap: str) -> None:
        super().__init__(name=f"{client} acks={acks}", daemon=True)
        self.is_idempotent = acks != 1
        self.acknowledged: list[bytes] = []
        self.sent = 0
        self._is_finishing = threading.Event()
        if client == "librdkafka":
            settings = {"acks": acks, "enable.idempotence": self.is_idempotent, "log_level": 0}
            self._producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap, **settings})
            self._send = self._send_with_librdkafka
        else:
            self._producer = kafka.KafkaProducer(
                bootstrap_servers=bootstrap, acks=acks, enable_idempotence=self.is_idempotent
            )
            self._send = self._send_with_kafka_python

    def run(self) -> None:
        while not self._is_finishing.wait(PAUSE_S):
            for _ in range(BURST):
                self._send(f"{self.name} {self.sent}".encode(), self.sent % PARTITIONS)
                self.sent += 1

    def finish(self) -> None:
        self._is_finishing.set()
        self.join()
        self._producer.flush(TIMEOUT_S)

    def _send_with_librdkafka(self, value: bytes, partition: int) -> None:
        def delivered(error: object, message: object) -> None:
            if error is None:
                self.acknowledged.append(value)

        self._producer.produce(TOPIC, value, partition=partition, on_delivery=delivered)
        self._producer.poll(0)

    def _send_with_kafka_python(self, value: bytes, partition: int) -> None:
        self._producer.send(TOPIC, value, partition=partition).add_callback(lambda _: self.acknowledged.append(value))


def put_behind_proxies(cluster: ClusterProcess, running: ExitStack) -> dict[int, Haproxy]:
    """Each node advertises its own proxy, to clients and to the other nodes."""
    ports = iter(free_ports(2 * len(cluster.nodes)))
    fronts = {node_id: (next(ports), next(ports)) for node_id in cluster.nodes}
    voters = ",".join(f"{node_id}@127.0.0.1:{port}" for node_id, (_, port) in fronts.items())
    proxies = {}
    for node_id, (client, controller) in fronts.items():
        cluster.nodes[node_id].settings |= {
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{client},CONTROLLER://127.0.0.1:{controller}",
            "controller.quorum.voters": voters,
        }
        routes = {client: cluster.client_ports[node_id], controller: cluster.controller_ports[node_id]}
        proxies[node_id] = Haproxy(cluster.directory / f"haproxy-{node_id}.cfg", routes)
        running.callback(proxies[node_id].stop)
    return proxies


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"not within {TIMEOUT_S} s: {what}")
        time.sleep(POLL_S)  # polls other processes


def are_in_sync(admin: AdminClient) -> bool:
    try:
        partitions = admin.list_topics(TOPIC, timeout=1).topics[TOPIC].partitions.values()
    except confluent_kafka.KafkaException:
        return False
    return sum(len(each.isrs) == len(each.replicas) for each in partitions) == PARTITIONS


def wait_until_recovered(admin: AdminClient, writers: list[Writer]) -> None:
    def has_written(writer: Writer, count: int) -> bool:
        return len(writer.acknowledged) > count + BURST

    wait_until(partial(are_in_sync, admin), "all replicas are in sync")
    for writer in writers:
        wait_until(partial(has_written, writer, len(writer.acknowledged)), f"{writer.name} writes")


def read_all(bootstrap: str) -> Counter[bytes]:
    consumer = confluent_kafka.Consumer({"bootstrap.servers": bootstrap, "group.id": "-", "enable.partition.eof": True})
    consumer.assign([confluent_kafka.TopicPartition(TOPIC, index, 0) for index in range(PARTITIONS)])
    stored, ended = Counter[bytes](), set()

    def has_read_all() -> bool:
        while messages := consumer.consume(10_000, POLL_S):
            for message in messages:
                if (error := message.error()) is None:
                    stored[message.value() or b""] += 1
                elif error.code() == confluent_kafka.KafkaError._PARTITION_EOF:
                    ended.add(message.partition())
        return len(ended) == PARTITIONS

    wait_until(has_read_all, "all records are read")
    consumer.close()
    return stored


def restart_under_load(cluster: ClusterProcess, proxies: Mapping[int, Haproxy], rounds: int) -> list[Writer]:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 300})
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, 3, config={"min.insync.replicas": "2"})])[TOPIC].result()
    writers = [Writer(client, acks, cluster.bootstrap) for client in ("librdkafka", "kafka-python") for acks in (1, -1)]
    for writer in writers:
        writer.start()
    for number in range(rounds):
        for node_id, node in cluster.nodes.items():
            wait_until_recovered(admin, writers)
            if status := node.stop():
                sys.exit(f"node {node_id} ended with status {status}")
            node.start()
            if proxies and node_id == number % len(proxies) + 1:
                wait_until_recovered(admin, writers)
                proxies[node_id].stop()
                time.sleep(PROXY_AWAY_S)
                proxies[node_id].start()
        print(f"{number + 1} rolling restarts", flush=True)
    wait_until_recovered(admin, writers)
    for writer in writers:
        writer.finish()
    return writers


def is_complete(writer: Writer, stored: Counter[bytes]) -> bool:
    lost = sum(not stored[value] for value in writer.acknowledged)
    repeated = sum(stored[value] > 1 for value in writer.acknowledged)
    print(
        f"{writer.name}: {writer.sent} sent, {len(writer.acknowledged)} acknowledged, {lost} lost, {repeated} repeated"
    )
    return not lost and not (repeated and writer.is_idempotent)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=10, help="rolling restarts (default 10)")
    parser.add_argument("--haproxy", action="store_true", help="put haproxy in front of each node")
    arguments = parser.parse_args()
    if arguments.haproxy and shutil.which("haproxy") is None:
        parser.error("haproxy is not installed")
    cluster = ClusterProcess(Path(tempfile.mkdtemp(prefix="millstream-soak-")))
    print(f"the nodes are in {cluster.directory}", flush=True)
    with ExitStack() as running:
        proxies = put_behind_proxies(cluster, running) if arguments.haproxy else {}
        running.enter_context(cluster)
        writers = restart_under_load(cluster, proxies, arguments.rounds)
        stored = read_all(cluster.bootstrap)
    if [writer for writer in writers if not is_complete(writer, stored)]:
        sys.exit(1)
    shutil.rmtree(cluster.directory)


if __name__ == "__main__":
    main()
