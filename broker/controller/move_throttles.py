"""Sets the throttle of reassignments, and ends it with them. Pure.

A topic's lists of replicas are released in the log entry that ends the topic's last reassignment. The rates of the
brokers are released with the last topic.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from millstream.broker.config.move_throttles import THROTTLED_REPLICAS, Setting, claimed, released, throttle_settings
from millstream.broker.metadata import (
    RESOURCE_TOPIC,
    ConfigRecord,
    MetadataDelta,
    MetadataImage,
    MetadataRecord,
    MoveThrottleRecord,
    PartitionChangeRecord,
    PartitionImage,
    RemoveTopicRecord,
)


def decide_speed(
    bytes_per_second: int, image: MetadataImage, topics: Sequence[str]
) -> tuple[list[MetadataRecord], list[None]]:
    """Throttle the running reassignments of these topics. 0 ends their throttle."""
    if not bytes_per_second:
        return _release(image, topics), []
    return _claim(image, [(name, each) for name in topics for each in _moving(image, name)], bytes_per_second), []


def with_throttle(
    image: MetadataImage, records: Sequence[MetadataRecord], bytes_per_second: int
) -> list[MetadataRecord]:
    """Returns `records`, extended so that the reassignments which they start are throttled."""
    topics = _after(image, records).topics_by_id
    changed = [(topics[each.topic_id], each.partition) for each in records if isinstance(each, PartitionChangeRecord)]
    moving = [(topic.name, topic.partitions[index]) for topic, index in changed if _is_moving(topic.partitions[index])]
    return [*records, *_claim(image, moving, bytes_per_second)]


def with_ended_throttles(image: MetadataImage, records: Sequence[MetadataRecord]) -> Sequence[MetadataRecord]:
    """Returns `records`, extended so that they end the throttles of the reassignments which they end."""
    if not image.move_throttles:
        return records
    ids = dict.fromkeys(
        each.topic_id for each in records if isinstance(each, (PartitionChangeRecord, RemoveTopicRecord))
    )
    names = [image.topics_by_id[each].name for each in ids if each in image.topics_by_id]
    if not (throttled := [name for name in names if _claimed_lists(image, name)]):
        return records
    after = _after(image, records)
    ended = [name for name in throttled if not _moving(after, name)]
    return [*records, *_release(after, ended)] if ended else records


def _claim(
    image: MetadataImage, moving: Iterable[tuple[str, PartitionImage]], bytes_per_second: int
) -> list[MetadataRecord]:
    moves = [
        (name, one.partition, [node for node in one.replicas if node not in one.adding_replicas], one.adding_replicas)
        for name, one in moving
    ]
    records: list[MetadataRecord] = []
    for setting, wanted in throttle_settings(moves, image.brokers, bytes_per_second).items():
        earlier, present = image.move_throttles.get(setting), _value(image, setting)
        claim = claimed(setting, wanted, present, earlier)
        if (claim, claim.value) != (earlier, present):
            records += [ConfigRecord(*setting, claim.value), MoveThrottleRecord(*setting, *claim)]
    return records


def _release(image: MetadataImage, topics: Collection[str]) -> list[MetadataRecord]:
    settings = dict.fromkeys(each for name in topics for each in _claimed_lists(image, name))
    if all(each in settings for each in image.move_throttles if each[0] == RESOURCE_TOPIC):
        settings = dict.fromkeys(image.move_throttles)
    records: list[MetadataRecord] = []
    for setting in settings:
        present = _value(image, setting)
        if (value := released(setting, present, image.move_throttles[setting])) != present:
            records.append(ConfigRecord(*setting, value))
        records.append(MoveThrottleRecord(*setting))
    return records


def _claimed_lists(image: MetadataImage, topic: str) -> list[Setting]:
    return [each for key in THROTTLED_REPLICAS if (each := (RESOURCE_TOPIC, topic, key)) in image.move_throttles]


def _value(image: MetadataImage, setting: Setting) -> str | None:
    return image.resource_configs(*setting[:2]).get(setting[2])


def _moving(image: MetadataImage, name: str) -> list[PartitionImage]:
    topic = image.topic(name)
    return [] if topic is None else list(filter(_is_moving, topic.partitions))


def _is_moving(partition: PartitionImage) -> bool:
    return bool(partition.adding_replicas or partition.removing_replicas)


def _after(image: MetadataImage, records: Sequence[MetadataRecord]) -> MetadataImage:
    delta = MetadataDelta(image)
    delta.replay_all(records)
    return delta.complete(image.metadata_offset)
