"""The leader of partitions that share groups read, with their coordinator, in virtual time."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from simulation import SimulatedFilesystem

from millstream.broker.config.group_configs import group_config
from millstream.broker.durability import PageCache
from millstream.broker.event_loop.slices import Slices
from millstream.broker.health.background import task_findings
from millstream.broker.log import LogConfig, LogManager
from millstream.broker.metadata import ConfigRecord, PartitionRecord, TopicRecord
from millstream.broker.partition import IsolationLevel, Partition
from millstream.broker.share_partitions import DeadLetterQueues
from millstream.broker.share_partitions.table import SharePartitionTable
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import Record
from support.log.batches import NOW_MS, batch, records_of
from support.processes.images import TOPIC_ID, after
from support.processes.partition_host import StandaloneHost, single_replica_partition
from support.share_groups.states import StateWorld, no_other_broker

RECORDS = 10
QUEUE = "dlq.orders"
QUEUE_ID = b"dead-letters-id!"


class LeaderWorld(StateWorld):
    """Node 1 also leads the partitions of `orders`, and those of dead letter queues.

    `group_settings` are those of all groups. `creation_error` refuses new topics."""

    def __init__(self, settings: Mapping[str, str] | None = None) -> None:
        super().__init__(settings)
        self.group_settings: dict[str, str] = {}
        self.creation_error: KafkaError | None = None
        self.filesystem = SimulatedFilesystem(seed=1)
        self.logs = LogManager(self.filesystem, "data")
        self.logs.load_all()
        self.durability = PageCache(loop=self.loop)
        self.led: dict[tuple[str, int], Partition] = {}
        self.start_leader()

    def start_leader(self, slices: Slices | None = None) -> None:
        """A new leader, which knows only what is stored."""
        led: Any = self
        unused: Any = None
        self.queues = DeadLetterQueues(
            node_id=1,
            config=lambda: self.config,
            publisher=self.publisher,
            partitions=led,
            large_batches=unused,
            create=self._create_queue,
            connect=no_other_broker,
            clock=self.clock,
        )
        self.share_partitions = SharePartitionTable(
            self.client,
            lambda group_id: group_config(self.config, self.group_settings),
            clock=self.clock,
            loop=self.loop,
            slices=slices or Slices(self.loop, now_ms=self.clock.monotonic_ms),
            queues=self.queues,
        )

    def find(self, topic: str, index: int) -> Partition | None:
        return self.led.get((topic, index))

    def lead(self, index: int = 0, topic: str = "orders", topic_id: bytes = TOPIC_ID) -> Partition:
        log = self.logs.get_or_create(topic, topic_id, index)
        partition = self.led[topic, index] = Partition(log, StandaloneHost(self.durability, self._write_out))
        partition.lead(single_replica_partition())
        return partition

    def _write_out(self, partition: Partition) -> None:
        partition.write_and_journal()
        self.durability.wake()

    def append(self, partition: Partition, *values: bytes) -> None:
        partition.append(batch(*(values or [b"x"] * RECORDS)), now_ms=NOW_MS)
        self.loop.settle()

    def fail_reads(self, error: type[BaseException]) -> None:
        def fail(operation: str, path: str) -> None:
            if "read" in operation:
                raise error

        self.filesystem.before_operation = fail

    def failing_tasks(self) -> list[str]:
        """The problems that health reports."""
        return [each.problem for each in task_findings(1, self.loop)]

    # --- dead letters ------------------------------------------------------------------------------------------

    async def _create_queue(self, name: str, configs: Mapping[str, str]) -> None:
        if self.creation_error is not None:
            raise self.creation_error
        self.create_queue(name, configs=configs)

    def create_queue(self, name: str = QUEUE, *, partitions: int = 1, configs: Mapping[str, str] | None = None) -> None:
        if configs is None:
            configs = {"errors.deadletterqueue.group.enable": "true"}
        self.change_metadata(
            TopicRecord(name, QUEUE_ID),
            *(PartitionRecord(QUEUE_ID, index, [1], [1], 1, 0, 0, [], []) for index in range(partitions)),
            *(ConfigRecord(ResourceType.TOPIC, name, key, value) for key, value in configs.items()),
        )
        for index in range(partitions):
            partition = self.lead(index, name, QUEUE_ID)
            if "max.message.bytes" in configs:
                partition.log.update_config(LogConfig(max_message_bytes=int(configs["max.message.bytes"])))

    def change_metadata(self, *records: Any) -> None:
        self.publisher.image = after(self.publisher.image, list(records))

    def letters(self, index: int = 0, name: str = QUEUE) -> list[Record]:
        read = self.led[name, index].read(
            0, max_bytes=1 << 24, isolation=IsolationLevel.READ_UNCOMMITTED, at_least_one_batch=True
        )
        return records_of(read.records)

    def restart_leader(self) -> None:
        """The node fails without notice. What it has stored is loaded again, at the same leader epoch."""
        self.share_partitions.close()
        self.queues.close()
        self.start_leader()


def headers_of(letter: Record) -> dict[str, str]:
    """The headers of a dead letter, without their prefix."""
    return {name.removeprefix("__dlq.errors."): (value or b"").decode() for name, value in letter.headers}
