"""Checks one run of a simulated cluster. Some rules are checked during the run, the others at its end.

checker = Checker(cluster, history)
checker.watch()
...                                # the run; at the end all faults are healed and the replicas agree
checker.check_end()                # raises AssertionError; the message starts with the violated rule
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from millstream.broker.log import ActiveProducer
from millstream.broker.metadata import CONSUMER_OFFSETS, EMPTY_IMAGE, TRANSACTION_STATE
from millstream.broker.partition import IsolationLevel
from millstream.broker.transactions.records import decode_record
from millstream.protocol import TopicPartition
from millstream.protocol.errors import KafkaError
from millstream.wal import StorageError
from simulation.clients.consumer import visible_records
from simulation.invariants import files as invariants_of_files
from simulation.invariants import groups_and_metadata as invariants_of_groups_and_metadata
from simulation.invariants import records as invariants_of_records
from simulation.invariants import share_groups as invariants_of_share_groups
from simulation.invariants import transactions as invariants_of_transactions
from simulation.invariants import users as invariants_of_users
from simulation.invariants.broker_epochs import BrokerEpochs
from simulation.invariants.derived_state import check_derived_state
from simulation.invariants.history import History
from simulation.invariants.run_result import Read, RunResult
from simulation.invariants.watchers import (
    InvariantViolation,
    MonotonicValue,
    OneLeaderPerEpoch,
    check_ends,
    check_in_sync,
    check_stable_offset,
)
from simulation.machines.broker import stored_records

if TYPE_CHECKING:
    from millstream.broker.metadata import MetadataImage
    from millstream.broker.partition import Partition
    from simulation.machines.broker import SimulatedBroker, StoredRecord
    from simulation.machines.cluster import SimulatedCluster
    from simulation.machines.process import Process

INVARIANTS = (
    *invariants_of_records.INVARIANTS,
    *invariants_of_groups_and_metadata.INVARIANTS,
    *invariants_of_transactions.INVARIANTS,
    *invariants_of_users.INVARIANTS,
    *invariants_of_share_groups.INVARIANTS,
    *invariants_of_files.INVARIANTS,
)
# Read from each replica of a partition with transactions, beginning at this number of offsets.
READS_MAX = 40
# Small reads end within transactions. The first batch is always complete.
READ_BYTES = (1, 500, 1 << 20)


def rule_of(invariant: Callable[[RunResult], str | None]) -> str:
    """The invariant in words: its name without underscores."""
    return invariant.__name__.replace("_", " ")


def check(run_result: RunResult) -> None:
    """Check all invariants. The error describes the first violation and names the others."""
    broken = [(rule_of(invariant), why) for invariant in INVARIANTS if (why := invariant(run_result))]
    if broken:
        others = ", ".join(name for name, _ in broken[1:])
        raise InvariantViolation(f"{broken[0][0]}: {broken[0][1]}" + (f"\nalso violated: {others}" if others else ""))


class Checker:
    def __init__(self, cluster: SimulatedCluster, history: History) -> None:
        self._cluster = cluster
        self._history = history
        self._brokers = {broker.machine.name: broker for broker in cluster.nodes.values()}
        self._broker_epochs = BrokerEpochs(cluster)
        self._high_watermarks = MonotonicValue("the high watermark of a replica")
        self._stable_offsets = MonotonicValue("the last stable offset of a leader")
        self._leader_epochs = MonotonicValue("the leader epoch of a replica")
        self._metadata_offsets = MonotonicValue("the metadata of a node")
        self._terms = MonotonicValue("the term of a node")
        self._leaders = OneLeaderPerEpoch()
        self._newest = EMPTY_IMAGE
        # The role and offsets of each replica at its last check.
        self._checked: dict[Partition, tuple[object, tuple[int, ...]]] = {}

    def watch(self) -> None:
        self._cluster.world.after_iteration.append(self._after_iteration)

    def _after_iteration(self, process: Process) -> None:
        broker = self._brokers.get(process.machine.name)
        if broker is not None and broker.node is not None:
            self.check_broker(broker)

    # --- during the run ---

    def check_broker(self, broker: SimulatedBroker) -> None:
        node_id, process = broker.node_id, broker.process
        newest = EMPTY_IMAGE
        for other in self._brokers.values():
            image = other.image
            if image.metadata_offset > newest.metadata_offset:
                newest = image
        self._newest = newest
        self._broker_epochs.observe(broker)
        self._metadata_offsets.observe(node_id, process, broker.image.metadata_offset)
        if broker.quorum is not None and broker.quorum.term > 0:  # 0 until the quorum state was read from the disk
            self._terms.observe(node_id, process, broker.quorum.term)
            # Also across restarts, because a term is written to the disk before it is used. Only a follower or
            # candidate whose disk is stalled knows a later one, see raft/stalled_storage.py.
            used = broker.quorum.term if broker.quorum.is_leader else broker.quorum._node._state.durable_term
            self._terms.observe((node_id, broker.metadata_log), None, used)
        for partition in broker.table or ():
            self._check_partition(broker, partition)

    def _check_partition(self, broker: SimulatedBroker, partition: Partition) -> None:
        leading, log = partition.leading, partition.log
        role = leading or partition.following
        offsets = (
            partition.high_watermark,
            log.log_end_offset,
            log.log_start_offset,
            -1 if role is None else role.leader_epoch,
            -1 if leading is None else partition.last_stable_offset,
        )
        checked = self._checked.get(partition)
        is_recovered_or_truncated = checked is None or log.log_end_offset < checked[1][1]
        if is_recovered_or_truncated and log.log_end_offset and not log.has_pending and log.is_open:
            with suppress(KafkaError, StorageError):  # the scenario has damaged the batches, or the disk fails
                check_derived_state(log)
        if checked is None or checked[0] is not role or checked[1] != offsets:
            self._check_change(broker.node_id, partition, *offsets)
            self._checked[partition] = role, offsets
        if leading is not None:
            high_watermark = offsets[0]
            if partition.topic == TRANSACTION_STATE and high_watermark < log.log_end_offset:
                check_uncommitted_decisions(broker, partition)
            # Other replicas may have changed.
            topic_partition = partition.topic, partition.index
            check_in_sync(topic_partition, broker.node_id, high_watermark, self._durable_ends(partition))

    def _check_change(
        self,
        node_id: int,
        partition: Partition,
        high_watermark: int,
        log_end_offset: int,
        log_start_offset: int,
        leader_epoch: int,
        stable_offset: int,
    ) -> None:
        topic_partition = partition.topic, partition.index
        key = (*topic_partition, node_id)
        check_ends(topic_partition, node_id, high_watermark=high_watermark, log_end_offset=log_end_offset)
        self._high_watermarks.observe(key, partition, high_watermark)
        if leader_epoch >= 0:
            self._leader_epochs.observe(key, partition, leader_epoch)
        leading = partition.leading
        if leading is not None:
            self._leaders.observe(partition.topic_id, topic_partition, leader_epoch, node_id)
            check_stable_offset(topic_partition, node_id, log_start_offset, stable_offset, high_watermark)
            # Only for one leader: a follower may have to truncate a marker, and then the transaction is open again.
            self._stable_offsets.observe(key, leading, stable_offset)

    def _durable_ends(self, partition: Partition) -> dict[int, int]:
        """The durable end offsets of the in-sync replicas, if the newest metadata still names this leader."""
        topic = self._newest.topics_by_id.get(partition.topic_id)
        assigned = topic.partitions[partition.index] if topic is not None else None
        if assigned is None or assigned.leader_epoch != partition.leader_epoch:
            return {}
        ends: dict[int, int] = {}
        for node_id in assigned.isr:
            broker = self._cluster.brokers[node_id]
            table = None if broker.has_changed_files else broker.table
            replica = table.find_by_id(partition.topic_id, partition.index) if table is not None else None
            if replica is not None:
                ends[node_id] = replica._durable_end.offset  # a mutant replaces the property
        return ends

    # --- at the end ---

    def check_end(self) -> None:
        """Call this when all faults are healed and the replicas agree."""
        for broker in self._brokers.values():
            self.check_broker(broker)
        check(self.run_result())
        for broker in self._brokers.values():
            for partition in broker.table or ():
                check_derived_state(partition.log)

    def run_result(self) -> RunResult:
        brokers = self._cluster.brokers
        image = next(iter(brokers.values())).image
        written = {send.partition for send in self._history.sends}
        logs = {}
        deleted: set[TopicPartition] = set()
        for topic_partition in sorted(written):
            name, _, topic_id = topic_partition[0].partition("@")
            topic = image.topics_by_name.get(name)
            if topic_id and (topic is None or topic.topic_id.hex() != topic_id):
                deleted.add(topic_partition)
                continue
            assigned = image.partition(name, topic_partition[1])
            in_sync = assigned.isr if assigned is not None else ()
            logs[topic_partition] = {node_id: brokers[node_id].records(name, topic_partition[1]) for node_id in in_sync}
        has_transactions = bool(self._history.producer_starts) or TRANSACTION_STATE in image.topics_by_name
        return RunResult(
            self._history,
            logs,
            images={node_id: parts_of(node.image) for node_id, node in self._cluster.nodes.items()},
            topics=frozenset(image.topics_by_name),
            deleted=frozenset(deleted),
            coordinator_logs=self._coordinator_logs(image) if has_transactions else {},
            producers={each: self._producers(each, logs[each]) for each in logs} if has_transactions else {},
            transactions={key: value for broker in brokers.values() for key, value in broker.transactions.items()},
            reads=[read for each in logs.items() for read in self._reads(*each)] if has_transactions else (),
            compacted=frozenset(each for each in logs if "cleanup.policy" in image.topic_configs(each[0])),
            copied=frozenset(
                each for each in logs if image.topics_by_name[each[0].partition("@")[0]].topic_id in image.mirror_topics
            ),
            clocks_differ_s=self._cluster.clocks_differ_s,
            refused_starts=[refused for broker in brokers.values() for refused in broker.refused_starts],
        )

    def _coordinator_logs(self, image: MetadataImage) -> dict[TopicPartition, list[StoredRecord]]:
        return {
            (name, partition.partition): self._cluster.brokers[partition.isr[0]].records(name, partition.partition)
            for name in (TRANSACTION_STATE, CONSUMER_OFFSETS)
            if name in image.topics_by_name
            for partition in image.topics_by_name[name].partitions
        }

    def _producers(
        self, topic_partition: TopicPartition, replicas: Iterable[int]
    ) -> dict[int, dict[int, ActiveProducer]]:
        return {
            node_id: {each.producer_id: each for each in self._replica(topic_partition, node_id).log.producers()}
            for node_id in replicas
        }

    def _replica(self, topic_partition: TopicPartition, node_id: int) -> Partition:
        table = self._cluster.brokers[node_id].table
        partition = table.find(*topic_partition) if table is not None else None
        assert partition is not None, f"node {node_id} has no replica of {topic_partition}"
        return partition

    def _reads(self, topic_partition: TopicPartition, replicas: Iterable[int]) -> Iterator[Read]:
        """Read the committed records from many offsets, on each replica, as consumers do that start there."""
        for node_id in replicas:
            partition = self._replica(topic_partition, node_id)
            end = partition.last_stable_offset
            for offset in range(0, end, end // READS_MAX + 1):
                read = partition.read(
                    offset,
                    max_bytes=READ_BYTES[offset % len(READ_BYTES)],
                    isolation=IsolationLevel.READ_COMMITTED,
                    at_least_one_batch=True,
                )
                aborted = partition.log.aborted_transactions(offset, read.end_offset)
                records, next_offset = visible_records(
                    bytes(read.records), offset, [(each.first_offset, each.producer_id) for each in aborted]
                )
                yield Read(topic_partition, node_id, offset, next_offset, records)


def check_uncommitted_decisions(broker: SimulatedBroker, partition: Partition) -> None:
    """Markers are sent when the decision is committed. Otherwise, a new coordinator could decide differently."""
    assert broker.node is not None
    for record in stored_records(partition.log, partition.high_watermark):
        decoded = decode_record(record.key or b"", record.value)
        transaction = None if decoded is None else decoded.transaction
        if decoded is not None and transaction is not None and transaction.state.is_prepared:
            missing = broker.node._coordinators.transactions._markers.missing(partition.index, decoded.transactional_id)
            if missing is not None:
                raise InvariantViolation(
                    f"markers follow the commit of the decision: {broker} sends those of {decoded.transactional_id}, "
                    f"whose {transaction.state.name} is at {record.offset}, not below {partition.high_watermark}"
                )


def parts_of(image: MetadataImage) -> dict[str, object]:
    """The parts of the image by name, so that an error message can say which part differs."""
    parts: dict[str, object] = {
        "the cluster id": image.cluster_id,
        "the next producer id": image.next_producer_id,
        "the last applied offset": image.metadata_offset,
    }
    for what, mapping in (
        ("broker", image.brokers),
        ("configs", image.configs),
        ("feature", image.features),
        ("member", image.members),
        ("collision key", image.names_by_collision_key),
    ):
        parts.update({f"{what} {key}": value for key, value in mapping.items()})
    for topic in image.topics_by_name.values():
        parts[f"topic {topic.name}"] = (topic.topic_id, topic.internal)
        parts.update({f"partition {topic.name}-{each.partition}": each for each in topic.partitions})
    for topic_id, topic in image.topics_by_id.items():
        parts[f"topic id {topic_id.hex()}"] = topic.name
    return parts
