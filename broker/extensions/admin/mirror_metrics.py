"""Metrics of mirrors: how far the copies that this node leads, and the outgoing mirrors that it runs, are behind.

Imported only if there are mirrors."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from millstream.broker.client.mirrors import MirrorStatus, TopicStatus
from millstream.broker.extensions.admin.text_format import family, labels
from millstream.broker.handler_support import Services
from millstream.broker.wire.mirror_commands import DescribeMirrors


async def read_mirrors(services: Services) -> list[MirrorStatus]:
    """The status of the mirrors, as far as this node knows it."""
    command = msgspec.json.encode(DescribeMirrors(of_node=True))
    return msgspec.json.decode(await services.mirrors(command), type=list[MirrorStatus])


def mirror_families(mirrors: list[MirrorStatus]) -> Iterator[str]:
    topics = [(labels(mirror=mirror.name, topic=topic.name), topic) for mirror in mirrors for topic in mirror.topics]
    yield from family(
        "kafka_mirror_lag_records",
        "Offsets that the source has and the copy lacks.",
        [(of_topic, lag) for of_topic, topic in topics if (lag := _lag(topic)) is not None],
    )
    yield from family(
        "kafka_mirror_behind_seconds",
        "Time since the copy had everything that the source had. Of the partition that is furthest behind.",
        [(of_topic, behind) for of_topic, topic in topics if (behind := _behind_s(topic)) is not None],
    )
    yield from family(
        "kafka_mirror_bytes_total",
        "Bytes that this node has copied since it leads the partitions, or runs the outgoing mirror.",
        [(of_topic, sum(partition.bytes_copied for partition in topic.partitions)) for of_topic, topic in topics],
    )
    yield from family(
        "kafka_mirror_lost_records",
        "Offsets that were deleted here before an outgoing mirror had sent them.",
        [
            (labels(mirror=mirror.name, topic=topic.name), sum(each.lost_records for each in topic.partitions))
            for mirror in mirrors
            if mirror.sent is not None
            for topic in mirror.topics
        ],
    )


def _lag(topic: TopicStatus) -> int | None:
    """None if the lag of no partition is known."""
    lags = [each.lag for each in topic.partitions if each.lag is not None]
    return sum(lags) if lags else None


def _behind_s(topic: TopicStatus) -> float | None:
    return max((each.behind_ms / 1000 for each in topic.partitions if each.behind_ms is not None), default=None)
