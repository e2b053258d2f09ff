"""Metrics of the consumer groups that this node coordinates.

Lag in records has the names of kafka_exporter, and lag in seconds those of kafka-lag-exporter.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import TYPE_CHECKING

from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.admin.group_lag import GroupOffsets, with_starts, with_uncommitted
from millstream.broker.extensions.admin.text_format import Sample, family, labels, single
from millstream.broker.extensions.admin.unread_times import Position, UnreadTimes
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.end_offsets import Connect, end_offsets, start_offsets
from millstream.protocol import TopicPartition

if TYPE_CHECKING:
    from millstream.broker.share_partitions import SharePartitionManager

# The most (group, partition) pairs that get metrics of their own. It limits the size of /metrics.
PARTITIONS_MAX = 100_000


@dataclass(slots=True)
class GroupLag:
    """The measured lag of one group. `records` and `seconds` lack partitions whose leader did not answer."""

    offsets: GroupOffsets
    records: dict[TopicPartition, int] = field(default_factory=dict)
    seconds: dict[TopicPartition, float] = field(default_factory=dict)
    records_of_topic: Counter[str] = field(default_factory=Counter)
    seconds_max: float = 0


def measure_lag(
    groups: Sequence[GroupOffsets], ends: Mapping[TopicPartition, int], since: Mapping[Position, int]
) -> Steps[list[GroupLag]]:
    """Compute the lag of groups in records and seconds.

    `since` has the timestamp in milliseconds of the first record that a group has not committed, by partition and
    offset."""
    now_ms = time.time() * 1000
    measured = []
    for group in groups:
        lag = GroupLag(group)
        measured.append(lag)
        for key, records in group.lags(ends):
            lag.records[key] = records
            lag.records_of_topic[key[0]] += records
            offset = group.committed[key] if key in group.committed else group.uncommitted[key]
            assert offset is not None
            written_ms = since.get((key, offset)) if records else now_ms
            if written_ms is not None:
                # Producers set the time, so it may be in the future.
                lag.seconds[key] = max(0, round((now_ms - written_ms) / 1000, 3))
                lag.seconds_max = max(lag.seconds_max, lag.seconds[key])
            yield
    return measured


def group_families(groups: Sequence[GroupLag], *, has_partitions: bool) -> Iterator[str]:
    yield from family(
        "kafka_consumergroup_members",
        "Members of a group.",
        ((labels(consumergroup=group.offsets.group_id), group.offsets.members) for group in groups),
    )
    yield from family(
        "kafka_consumergroup_lag_sum",
        "Records of a topic that a group has not committed yet.",
        (
            (labels(consumergroup=group.offsets.group_id, topic=topic), lag)
            for group in groups
            for topic, lag in group.records_of_topic.items()
        ),
    )
    yield from family(
        "kafka_consumergroup_group_max_lag_seconds",
        "Age of the oldest record that a group has not committed yet.",
        ((labels(group=group.offsets.group_id), group.seconds_max) for group in groups if group.seconds),
    )
    yield from family(
        "millstream_group_committed_partitions",
        "Partitions in which a group has a committed offset. Share groups are left out.",
        (
            (labels(group=group.offsets.group_id), len(group.offsets.committed))
            for group in groups
            if not group.offsets.is_shared
        ),
    )
    if has_partitions:
        yield from _of_partitions(groups)


def share_group_families(
    share_partitions: SharePartitionManager, delayed_jobs: Mapping[str, int], topic_names: Callable[[bytes], str]
) -> Iterator[str]:
    """The metrics of share groups, under the names of Kafka's ShareGroupMetrics where Kafka has them.

    Every failed write to a dead-letter topic is counted here. Kafka counts only those that a leader has refused."""
    metrics, counts = "kafka_server_sharegroupmetrics_deadletterqueue", share_partitions.dead_letter_counts
    for name, description, count in (
        ("recordcount_count", "Dead letters that this node has written.", counts.records),
        ("totalproducerequests_total", "Attempts of this node to write dead letters.", counts.requests),
        ("failedproducerequests_total", "Attempts to write dead letters that have failed.", counts.failures),
    ):
        yield from family(metrics + name, description, ((labels(group=group), sum_) for group, sum_ in count.items()))
    yield from family(
        "kafka_server_sharegroupmetrics_redeliverydelayedrecordcount",
        "Released records that a share group does not get again yet (share.release.backoff.mode).",
        ((labels(group=group), sum_) for group, sum_ in share_partitions.records_in_backoff().items()),
    )
    yield from family(
        "millstream_delayed_jobs",
        "Records that a share group does not get yet, because they are not due (share.delivery.delay.enable).",
        ((labels(group=group), sum_) for group, sum_ in delayed_jobs.items()),
    )
    yield from family(
        "millstream_dead_letters_waiting",
        "Failed records of a share group whose dead letters are not written yet.",
        (
            (
                labels(
                    group=identity.group_id,
                    topic=topic_names(identity.topic_id),
                    partition=identity.index,
                    problem=letters.problem,
                ),
                letters.count,
            )
            for identity, letters in share_partitions.waiting_letters().items()
        ),
    )


def _of_partitions(groups: Sequence[GroupLag]) -> Iterator[str]:
    """The metrics of each group in each partition.

    Their number grows with groups times partitions, so each metric is cut off after PARTITIONS_MAX samples."""

    def samples(label: str, values_of: Callable[[GroupLag], Mapping[TopicPartition, float]]) -> Iterator[Sample]:
        every = (
            (labels(**{label: group.offsets.group_id}, topic=topic, partition=index), value)
            for group in groups
            for (topic, index), value in values_of(group).items()
        )
        return islice(every, PARTITIONS_MAX)

    count = sum(len(group.offsets.committed) + len(group.offsets.uncommitted) for group in groups)
    yield from single(
        "millstream_group_partitions_left_out",
        f"Partitions of groups without metrics of their own, because this node has more than {PARTITIONS_MAX:,}.",
        max(0, count - PARTITIONS_MAX),
    )
    yield from family(
        "kafka_consumergroup_lag",
        "Records of a partition that a group has not committed yet.",
        samples("consumergroup", lambda group: group.records),
    )
    yield from family(
        "kafka_consumergroup_group_lag_seconds",
        "Age of the oldest record of a partition that a group has not committed yet.",
        samples("group", lambda group: group.seconds),
    )
    yield from family(
        "kafka_consumergroup_current_offset",
        "Committed offset of a group.",
        samples("consumergroup", lambda group: group.offsets.committed),
    )


class LagReader:
    """Measures the lag of groups, in records and in seconds."""

    def __init__(self, services: Services, connect: Connect, slices: Slices) -> None:
        self._services = services
        self._connect = connect
        self._slices = slices
        self._unread_times = UnreadTimes(services, connect, slices)

    async def complete(self, groups: Sequence[GroupOffsets]) -> tuple[list[GroupOffsets], dict[TopicPartition, int]]:
        """Returns the groups with `uncommitted` filled in, and the end offsets of all partitions that they read.

        Call it after the committed offsets were read, so that no lag is negative."""
        services, image = self._services, self._services.metadata.image
        groups = await self._slices.run(with_uncommitted(groups, image))
        wanted = (key for group in groups for key in chain(group.committed, group.uncommitted))
        ends = await end_offsets(wanted, services, self._connect, self._slices)
        # Skip partitions without an end offset: their leader has just failed to answer, and would delay this again.
        wanted = (key for group in groups for key in group.uncommitted if key in ends)
        starts = await start_offsets(wanted, services, self._connect, self._slices)
        return await self._slices.run(with_starts(groups, starts, image)), ends

    async def measure(self, groups: Sequence[GroupOffsets], ends: Mapping[TopicPartition, int]) -> list[GroupLag]:
        since = await self._unread_times.since(groups, ends)
        return await self._slices.run(measure_lag(groups, ends, since))
