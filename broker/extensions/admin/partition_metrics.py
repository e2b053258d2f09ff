"""Metrics of each partition that has a replica on this node, and of tiered storage."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from millstream.broker.event_loop.slices import Steps
from millstream.broker.extensions.admin.text_format import family, labels
from millstream.broker.metadata import MetadataImage, RemoteLog
from millstream.broker.partition import LeaderRole, Partition

if TYPE_CHECKING:
    from millstream.broker.extensions.tiering.tiering import Tiering

# Metrics that every replica has.
_OF_REPLICA: tuple[tuple[str, str, Callable[[Partition], int]], ...] = (
    ("kafka_log_log_size", "Size of the log in bytes.", lambda partition: partition.log.size_bytes),
    ("kafka_log_log_logstartoffset", "First offset of the log.", lambda partition: partition.log_start_offset),
    ("kafka_log_log_logendoffset", "Next offset of the log.", lambda partition: partition.log.log_end_offset),
)
# Metrics that only the leader has, so that each partition appears once in the cluster.
_OF_LEADER: tuple[tuple[str, str, Callable[[Partition, LeaderRole], int]], ...] = (
    (
        "kafka_cluster_partition_underreplicated",
        "1 if a replica is out of sync.",
        lambda partition, role: int(role.is_under_replicated),
    ),
    (
        "kafka_cluster_partition_underminisr",
        "1 if too few replicas are in sync for acks=all.",
        lambda partition, role: int(role.under_min_isr),
    ),
    (
        "kafka_cluster_partition_atminisr",
        "1 if one replica less would be too few for acks=all.",
        lambda partition, role: int(len(role.isr) == role.min_isr),
    ),
    ("kafka_cluster_partition_replicascount", "Replicas.", lambda partition, role: len(role.replicas)),
    (
        "kafka_topic_partition_current_offset",
        "End of the partition, as consumers see it.",
        lambda partition, role: partition.high_watermark,
    ),
    (
        "kafka_topic_partition_oldest_offset",
        "First offset of the partition.",
        lambda partition, role: partition.log_start_offset,
    ),
    ("kafka_topic_partition_replicas", "Replicas.", lambda partition, role: len(role.replicas)),
    ("kafka_topic_partition_in_sync_replica", "Replicas in sync.", lambda partition, role: len(role.isr)),
    (
        "kafka_topic_partition_under_replicated_partition",
        "1 if a replica is out of sync.",
        lambda partition, role: int(len(role.isr) < len(role.replicas)),
    ),
)


@dataclass(slots=True)
class Replicas:
    """The replicas on this node with their labels, and how many of them lead."""

    labelled: list[tuple[str, Partition]] = field(default_factory=list)
    led: int = 0
    under_replicated: int = 0
    under_min_isr: int = 0
    with_late_transactions: int = 0


def survey_replicas(partitions: Sequence[Partition], now_ms: int, transaction_timeout_max_ms: int) -> Steps[Replicas]:
    found = Replicas()
    for partition in partitions:
        found.labelled.append((labels(topic=partition.topic, partition=partition.index), partition))
        role = partition.leading
        if role is not None:
            found.led += 1
            found.under_replicated += role.is_under_replicated
            found.under_min_isr += role.under_min_isr
            late = partition.log.producer_states.has_late_transaction(now_ms, transaction_timeout_max_ms)
            found.with_late_transactions += late
        yield
    return found


def partition_families(labelled: Sequence[tuple[str, Partition]], image: MetadataImage, node_id: int) -> Iterator[str]:
    """The metrics of each partition. `labelled` has each partition with its labels."""
    for name, description, value_of in _OF_REPLICA:
        yield from family(name, description, ((text, value_of(partition)) for text, partition in labelled))
    for name, description, value_of_leader in _OF_LEADER:
        yield from family(
            name,
            description,
            (
                (text, value_of_leader(partition, partition.leading))
                for text, partition in labelled
                if partition.leading is not None
            ),
        )
    yield from family(
        "kafka_topic_partition_leader_is_preferred",
        "1 if the first replica leads.",
        (
            (text, int(partition.leading.replicas[0] == node_id))
            for text, partition in labelled
            if partition.leading is not None
        ),
    )
    yield from family(
        "kafka_topic_partitions",
        "Partitions of a topic.",
        (
            (labels(topic=partition.topic), len(topic.partitions))
            for _, partition in labelled
            if partition.index == 0
            and partition.is_leader
            and (topic := image.topics_by_name.get(partition.topic)) is not None
        ),
    )


# --- tiered storage: Kafka has the same metrics for each topic -----------------------------------------------------

_PREFIX = "kafka_server_brokertopicmetrics_"

# Summed over the partitions that this node leads.
_OF_PARTITIONS: tuple[tuple[str, str, Callable[[Partition, RemoteLog], int]], ...] = (
    (
        "remotecopylagbytes",
        "Bytes in closed segments that were not copied to the object store yet.",
        lambda partition, remote_log: sum(_sizes_to_upload(partition, remote_log)),
    ),
    (
        "remotecopylagsegments",
        "Closed segments that were not copied to the object store yet.",
        lambda partition, remote_log: len(_sizes_to_upload(partition, remote_log)),
    ),
    (
        "remotelogsizebytes",
        "Bytes in the object store.",
        lambda partition, remote_log: sum([segment.size_bytes for segment in remote_log.segments]),
    ),
    (
        "remotelogmetadatacount",
        "Segments in the object store.",
        lambda partition, remote_log: len(remote_log.segments),
    ),
    (
        "remotedeletelagsegments",
        "Expired segments in the object store that were not deleted yet.",
        lambda partition, remote_log: len(remote_log.deleting),
    ),
)


def tiering_families(tiering: Tiering, partitions: Iterable[Partition]) -> Iterator[str]:
    counts = tiering.counts
    for name, description, by_topic in (
        ("remotecopybytes_total", "Bytes copied to the object store.", counts.bytes),
        ("remotecopyrequests_total", "Segments that this node began to copy to the object store.", counts.attempts),
        ("remotecopyerrors_total", "Copies to the object store that failed.", counts.errors),
        ("remotedeleterequests_total", "Attempts to delete from the object store.", tiering.deletions.attempts),
        (
            "remotedeleteerrors_total",
            "Deletions from the object store that failed. A deleted topic has its id as the label.",
            tiering.deletions.errors,
        ),
    ):
        yield from family(
            _PREFIX + name, description, [(labels(topic=topic), count) for topic, count in by_topic.items()]
        )
    led = [
        (partition, tiering.remote_log_of(partition))
        for partition in partitions
        if partition.is_leader and partition.log.config.remote_storage_enable
    ]
    for name, description, value_of in _OF_PARTITIONS:
        totals: Counter[str] = Counter()
        for partition, remote_log in led:
            totals[partition.topic] += value_of(partition, remote_log)
        yield from family(
            _PREFIX + name, description, [(labels(topic=topic), total) for topic, total in totals.items()]
        )
    unknown = Counter({partition.topic: 0 for partition, _ in led})
    for partition, count in tiering.unknown_objects().items():
        unknown[partition.topic] += count
    yield from family(
        "millstream_remote_unknown_objects",
        "Objects in the folders of led partitions that the metadata does not name. They are never deleted.",
        [(labels(topic=topic), count) for topic, count in unknown.items()],
    )


def _sizes_to_upload(partition: Partition, remote_log: RemoteLog) -> list[int]:
    log = partition.log
    return [
        segment.size_bytes
        for index, segment in enumerate(log.segments[:-1])
        if log.segment_end_offset(index) > remote_log.end_offset
    ]
