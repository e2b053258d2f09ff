"""The load during one event: new topics, the programs of all clients, and the records that the consumers read."""

from __future__ import annotations

import itertools
import threading
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

from confluent_kafka import Producer
from support.waiting import wait_until

from client_table.cell import BUSY_INTERVAL_S, COMMITTED_OFFSET, Cell, Role
from client_table.clients import Client
from client_table.cluster import TableCluster
from client_table.process import ProgramProcess
from millstream.broker.client.configs import Alterations, alter_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.offsets import commit_offsets, committed_end
from millstream.broker.client.topics import add_partitions, create_topic, delete_topic
from millstream.protocol import TopicPartition
from millstream.protocol.config_numbers import ResourceType

# Most events hit node 1. It leads one partition. Consumers with a rack read the other one from it as a follower.
REPLICAS = ([1, 2, 3], [2, 1, 3])
TICK_S = 0.1
# How long a program may be behind, before it counts as stalled. This is longer than the session and request timeouts
# of most clients, and shorter than their periodic refresh of metadata.
PATIENCE_S = 75.0
# All clients load their code at the same time.
START_PATIENCE_S = 150.0
RECORD_BYTES = 100
# The writer is not under test, so it has the settings that get it through each event quickly.
WRITER_SETTINGS = {
    "enable.idempotence": True,
    "socket.timeout.ms": 5000,
    "reconnect.backoff.max.ms": 500,
    "topic.metadata.refresh.interval.ms": 1000,
    "metadata.max.age.ms": 600_000,
    "metadata.recovery.strategy": "none",
    "log_level": 0,
}

_numbers = itertools.count(1)


class Load:
    """Consumers read `topics["busy"]` or `topics["quiet"]`, which only this class writes. Producers have other topics.

    A thread drives the programs, while the event runs in the caller's thread."""

    def __init__(self, cluster: TableCluster, event: str, roles: Sequence[Role], patience_s: float) -> None:
        name = f"{event}-{next(_numbers)}"
        self.topics = {use: f"{name}-{use}" for use in ("busy", "quiet", "busy-output", "quiet-output")}
        self.cells: list[Cell] = []
        # How long the programs needed to catch up each time, and which was the last.
        self.waits: list[str] = []
        self._cluster, self._event, self._roles, self._patience_s = cluster, event, roles, patience_s
        self._directory = cluster.directory / name
        self._partition_count = len(REPLICAS)
        self._writer = Producer({"bootstrap.servers": cluster.bootstrap, **WRITER_SETTINGS})
        self._lock = threading.Lock()  # for the cells
        self._is_stopping = threading.Event()
        self._running = ExitStack()

    def partitions(self, *uses: str) -> list[TopicPartition]:
        """Without arguments, those of all topics."""
        return [(self.topics[use], index) for use in uses or self.topics for index in range(self._partition_count)]

    def start(self, clients: Sequence[Client]) -> None:
        """Returns when the early programs work."""
        self._directory.mkdir()
        for client in clients:
            process = ProgramProcess(client, self._directory, {"BOOTSTRAP": self._cluster.bootstrap})
            self.cells.append(Cell(client, self._event, self._running.enter_context(closing(process))))
        self._configure_share_groups()  # first, so that each node that knows the topics also has these settings
        with self._cluster.operator() as operator:
            for topic in self.topics.values():
                create_topic(operator, topic, assignment=REPLICAS)
        self._cluster.wait_until_known(self.partitions())
        self._write_to_all_partitions()
        self._add_early_programs()
        driver = self._running.enter_context(ThreadPoolExecutor(1)).submit(self._drive)
        self._running.callback(driver.result)
        self._running.callback(self._is_stopping.set)
        self._catch_up("before the event", START_PATIENCE_S)

    def start_late_programs(self) -> None:
        with self._lock:
            for cell, role, topic in self._programs("late"):
                cell.add(role, topic, self._partition_count)

    def add_partition(self) -> None:
        self._partition_count += 1
        with self._cluster.operator() as operator:
            for topic in self.topics.values():
                add_partitions(operator, topic, self._partition_count)
        self._cluster.wait_until_known(self.partitions())
        for topic in self.topics.values():
            self._writer.list_topics(topic, self._patience_s)

    def catch_up(self, when: str = "during the event") -> None:
        """Wait until each program has written or read a new record in each partition. Otherwise it has stalled."""
        self._catch_up(when, self._patience_s)

    def _catch_up(self, when: str, patience_s: float) -> None:
        with self._lock:
            for cell in self.cells:
                cell.demand_records()
        ends = self._write_to_all_partitions()
        began_s, last = time.monotonic(), []
        while time.monotonic() - began_s < patience_s and (laggards := self._laggards(ends)):
            last = laggards
            time.sleep(TICK_S)
        with self._lock:
            for cell in self.cells:
                cell.note_stalls(ends, when)
        self.waits.append(f"{time.monotonic() - began_s:.0f} s {when} ({', '.join(last[:1])})")

    def _laggards(self, ends: Mapping[TopicPartition, int]) -> list[str]:
        with self._lock:
            return [name for cell in self.cells for name in cell.laggards(ends)]

    def close(self) -> None:
        self._running.close()
        self._writer.purge()
        del self._writer

    def produced_values(self) -> Counter[str]:
        """How often the topics of the producers contain each value."""
        partitions = self.partitions("busy-output", "quiet-output")
        with self._cluster.operator() as operator:
            ends = {each: committed_end(operator, each) for each in partitions}
            batches = consume(operator, Progress(dict.fromkeys(partitions, 0), ends))
            return Counter(bytes(record.value).decode() for _, records in batches for record in records)

    def delete_topics(self) -> None:
        with self._cluster.operator() as operator:
            for topic in self.topics.values():
                delete_topic(operator, topic)

    def _programs(self, start: str) -> list[tuple[Cell, Role, str]]:
        return [
            (cell, role, self.topics[f"{role.pace}-output" if role.kind == "producer" else role.pace])
            for cell, role in itertools.product(self.cells, self._roles)
            if role.start == start and start in cell.client.starts and role.kind in cell.client.kinds
        ]

    def _configure_share_groups(self) -> None:
        """Only a setting of its group lets a share worker start at the earliest offset."""
        earliest = Alterations({"share.auto.offset.reset": "earliest"})
        with self._cluster.operator() as operator:
            for cell, role, topic in self._programs("early") + self._programs("late"):
                if role.kind == "share-worker":
                    group = cell.share_group(role, topic)
                    alter_configs(operator, ResourceType.GROUP, group, earliest, validate_only=False)

    def _add_early_programs(self) -> None:
        with self._cluster.operator() as operator:
            for cell, role, topic in self._programs("early"):
                if role.kind.endswith("consumer") and cell.client.has_groups:
                    group = cell.add(role, topic, self._partition_count, COMMITTED_OFFSET).name
                    commit_offsets(operator, group, dict.fromkeys(self.partitions(role.pace), COMMITTED_OFFSET))
                else:
                    cell.add(role, topic, self._partition_count)

    def _write_to_all_partitions(self) -> dict[TopicPartition, int]:
        """Returns the end offsets."""
        partitions, written = self.partitions("busy", "quiet"), []

        def are_written() -> bool:
            self._writer.poll(0)
            return len(written) == len(partitions)

        for topic, index in partitions:
            self._writer.produce(topic, b"mark", partition=index, on_delivery=lambda _, record: written.append(record))
        wait_until(are_written, "the acknowledgements for the test's own writer")
        assert not [record.error() for record in written if record.error()]
        with self._cluster.operator() as operator:
            # librdkafka reports no offset for some records that it has sent twice.
            return {
                key: committed_end(operator, key) if offset is None else offset + 1
                for key, offset in (((each.topic(), each.partition()), each.offset()) for each in written)
            }

    def _drive(self) -> None:
        for tick in itertools.count():
            if self._is_stopping.wait(TICK_S):
                return
            if tick % round(BUSY_INTERVAL_S / TICK_S) == 0:
                for index in range(len(REPLICAS)):
                    self._writer.produce(self.topics["busy"], bytes(RECORD_BYTES), partition=index)
            with self._lock:
                for cell in self.cells:
                    cell.advance(self._cluster.requests.loops)
