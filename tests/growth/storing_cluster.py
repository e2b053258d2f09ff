"""A simulated cluster with a client that fills it, for the rows about topics and partitions."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from simulation import SimulatedFilesystem
from simulation.clients import Connection
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import CLIENT_PORT, SimulatedCluster
from simulation.machines.world import World
from support.log.batches import keyed_batch

from growth.costs import Meter
from millstream.broker.event_loop.slices import SLICE_MS
from millstream.protocol import TopicPartition
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.replicas import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from millstream.protocol.messages.topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
    DeleteTopicsRequest,
    DeleteTopicState,
)

TIMEOUT_MS = 30_000
WITHIN_S = 60
# These times are long enough that a row sees only the work that it asks for.
SETTINGS = {
    "min.insync.replicas": "1",
    "log.roll.ms": "600000000",
    "log.flush.offset.checkpoint.interval.ms": "600000",
    "replica.high.watermark.checkpoint.interval.ms": "5000",
}
REPETITIONS = 3
# Long work is interrupted after so many steps. In other simulations, that is random.
STEPS_PER_SLICE = 10


class StoringCluster:
    """Node 1 answers the client, and leads all partitions unless a row says otherwise."""

    def __init__(self, nodes: int, settings: Mapping[str, str]) -> None:
        self.world = World(seed=1)
        replicas = {"default.replication.factor": str(nodes), "offsets.topic.replication.factor": str(nodes)}
        self.cluster = SimulatedCluster(self.world, nodes=nodes, settings={**SETTINGS, **replicas, **settings})
        self.brokers = self.cluster.brokers
        for broker in self.brokers.values():
            broker.working_ms = _working_clock()
        self._client = self.world.machine("client").start_process()
        self.cluster.start()
        self.wait_until(self.cluster.is_ready)

    def wait_until(self, condition: Callable[[], object]) -> None:
        self.world.poll_until(condition, within_s=WITHIN_S, what=str(condition))

    def settle(self) -> None:
        self.wait_until(self.cluster.is_quiet)
        self.world.run_for(1)

    # --- counting ------------------------------------------------------------------------------------------------

    def counting(self, meter: Meter) -> Any:
        return meter.counting(*(broker.machine.disk for broker in self.brokers.values()))

    @contextmanager
    def counting_without_journals(self, meter: Meter) -> Iterator[None]:
        """For the start of a node, which reads the newest files of its journals. These have a limit of their own."""
        disks = [broker.machine.disk for broker in self.brokers.values()]
        for disk in disks:
            meter.costs.update(disk.journal_bytes)
        with self.counting(meter):
            yield
        for disk in disks:
            meter.costs.subtract(disk.journal_bytes)

    def count_cheapest(self, meter: Meter, operation: Callable[[int], object]) -> None:
        """Repeat a short operation, and count the cheapest run. The others may have met periodic work."""
        meters = [Meter() for _ in range(REPETITIONS)]
        for number, each in enumerate(meters):
            with self.counting(each):
                operation(number)
            self.world.run_for(0.3)
        meter.costs.update({name: min(each.costs[name] for each in meters) for name in meters[0].costs})
        meter.lines_by_function += min(meters, key=lambda each: each.costs["lines"]).lines_by_function

    # --- the client ----------------------------------------------------------------------------------------------

    def ask(self, request: Any, version: int, node_id: int = 1) -> Any:
        async def call() -> Any:
            connection = await Connection.open((f"node-{node_id}", CLIENT_PORT), "client", 0)
            response = await connection.call(request, version=version, within_s=WITHIN_S)
            connection.close()
            return response

        task = self._client.spawn(call())
        self.world.run_until(task.done, within_s=WITHIN_S)
        return task.result()

    def create(
        self,
        names: Sequence[str],
        partitions: int,
        replicas: Sequence[int] = (1,),
        configs: Mapping[str, str] | None = None,
    ) -> list[TopicPartition]:
        assignments = [
            CreatableReplicaAssignment(partition_index=n, broker_ids=list(replicas)) for n in range(partitions)
        ]
        settings = [CreatableTopicConfig(name=name, value=value) for name, value in (configs or {}).items()]
        topics = [
            CreatableTopic(
                name=name, num_partitions=-1, replication_factor=-1, assignments=assignments, configs=settings
            )
            for name in names
        ]
        response = self.ask(CreateTopicsRequest(topics=topics, timeout_ms=TIMEOUT_MS), 7)
        assert not any(topic.error_code for topic in response.topics)
        self.wait_until(lambda: self.brokers[replicas[0]].leads(names[-1], partitions - 1))
        return [(name, index) for name in names for index in range(partitions)]

    def delete(self, names: Sequence[str]) -> None:
        topics = [DeleteTopicState(name=name) for name in names]
        response = self.ask(DeleteTopicsRequest(topics=topics, timeout_ms=TIMEOUT_MS), 6)
        assert not any(topic.error_code for topic in response.responses)

    def write(
        self, partitions: Sequence[TopicPartition], *, sequence: int = 0, acks: int = -1, node_id: int = 1
    ) -> None:
        """An idempotent producer writes one record to each partition."""
        now_ms = self.brokers[node_id].machine.clock.now_ms()
        records = keyed_batch(
            [(b"key", b"value")], timestamp=now_ms, producer_id=7, producer_epoch=0, base_sequence=sequence
        )
        self.produce(partitions, records, acks=acks, node_id=node_id)

    def produce(
        self, partitions: Sequence[TopicPartition], records: bytes, *, acks: int = -1, node_id: int = 1
    ) -> None:
        topics = [
            TopicProduceData(
                name=name, partition_data=[PartitionProduceData(index=n, records=records) for n in indexes]
            )
            for name, indexes in _by_topic(partitions).items()
        ]
        response = self.ask(ProduceRequest(acks=acks, timeout_ms=TIMEOUT_MS, topic_data=topics), 9, node_id)
        assert {each.error_code for topic in response.responses for each in topic.partition_responses} == {0}

    def delete_records(self, partitions: Sequence[TopicPartition], offset: int) -> None:
        topics = [
            DeleteRecordsTopic(
                name=name, partitions=[DeleteRecordsPartition(partition_index=n, offset=offset) for n in indexes]
            )
            for name, indexes in _by_topic(partitions).items()
        ]
        response = self.ask(DeleteRecordsRequest(topics=topics, timeout_ms=TIMEOUT_MS), 2)
        assert {each.error_code for topic in response.topics for each in topic.partitions} == {0}

    def move(self, partitions: Sequence[TopicPartition], replicas: list[int]) -> None:
        """Returns when node 1 knows that the move is complete."""
        topics = [
            ReassignableTopic(
                name=name, partitions=[ReassignablePartition(partition_index=n, replicas=replicas) for n in indexes]
            )
            for name, indexes in _by_topic(partitions).items()
        ]
        assert not self.ask(AlterPartitionReassignmentsRequest(timeout_ms=TIMEOUT_MS, topics=topics), 0).error_code
        self.wait_until(
            lambda: all(list(self.brokers[1].image.partition(*each).replicas) == replicas for each in partitions)
        )

    # --- the operator --------------------------------------------------------------------------------------------

    def housekeep(self, broker: SimulatedBroker, work: Callable[[Any], Any]) -> None:
        """Run a periodic task of the node now."""
        self.run_on(broker, work(broker.node._housekeeping))

    def run_on(self, broker: SimulatedBroker, work: Any) -> None:
        task = broker.process.spawn(work)
        self.world.run_until(task.done, within_s=WITHIN_S)
        task.result()

    def checkpoint(self, broker: SimulatedBroker) -> None:
        self.housekeep(broker, lambda housekeeping: housekeeping.compact_everything())
        assert not any(partition.log.is_dirty for partition in broker.table)

    def stop(self, broker: SimulatedBroker) -> None:
        broker.ask_to_stop()
        self.wait_until(lambda: not broker.is_running)
        assert not broker.failure

    def start(self, broker: SimulatedBroker) -> None:
        broker.start()
        self.wait_until(self.cluster.is_quiet)

    def replace_disk(self, broker: SimulatedBroker) -> None:
        self.stop(broker)
        broker.machine.disk = SimulatedFilesystem(seed=1, now_ms=broker.machine.clock.now_ms)


@contextmanager
def storing_cluster(nodes: int = 1, settings: Mapping[str, str] | None = None) -> Iterator[StoringCluster]:
    cluster = StoringCluster(nodes, settings or {})
    try:
        yield cluster
        assert not cluster.world.faults
    finally:
        cluster.world.close()


def _working_clock() -> Callable[[], int]:
    steps = itertools.count()
    return lambda: next(steps) // STEPS_PER_SLICE * SLICE_MS


def _by_topic(partitions: Sequence[TopicPartition]) -> dict[str, list[int]]:
    found: dict[str, list[int]] = {}
    for name, index in partitions:
        found.setdefault(name, []).append(index)
    return found
