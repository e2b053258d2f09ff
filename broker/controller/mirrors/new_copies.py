"""Begins to copy topics: a new one in the state MIRRORING, and an existing one in LOG_TRUNCATION."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import msgspec

from millstream.broker.config import BrokerConfig, validate_topic_configs
from millstream.broker.controller.create_topics import NewTopic, TopicDefaults, decide_create_topics
from millstream.broker.controller.mirrors.changes import (
    AddMirroredTopics,
    Refusals,
    SourceTopic,
)
from millstream.broker.controller.mirrors.definitions import (
    unknown_mirror,
)
from millstream.broker.controller.mirrors.reports import EPOCH_STEP, raise_epoch
from millstream.broker.controller.placement import factor_of_new_topics, possible_replication_factor
from millstream.broker.metadata import (
    SCHEMAS,
    MetadataImage,
    MetadataRecord,
    Mirror,
    MirrorPartition,
    MirrorPartitionRecord,
    MirrorState,
    MirrorTopicRecord,
    PartitionRecord,
    TopicImage,
    is_internal,
)
from millstream.broker.text.patterns import name_matcher
from millstream.protocol.errors import ErrorCode, KafkaError

# A new mirrored topic has unlimited retention until the source's settings are copied. With this cluster's default
# retention, the topic could lose its records as soon as it is promoted (made writable).
KEPT_FOR_EVER = {"retention.ms": "-1", "retention.bytes": "-1"}
# How many topics one request may add.
TOPICS_MAX = 1000


def add_topics(
    image: MetadataImage, config: BrokerConfig, change: AddMirroredTopics, make_uuid: Callable[[], bytes], expected: int
) -> tuple[list[MetadataRecord], Refusals]:
    if change.mirror not in image.mirrors:
        raise unknown_mirror(image, change.mirror)
    if len(change.topics) > TOPICS_MAX:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"a request may add at most {TOPICS_MAX} topics")
    records: list[MetadataRecord] = []
    refusals: Refusals = {}
    keys_of_request: dict[str, str] = {}
    # A mirrored topic gets the id of its source topic, unless that id was used in this cluster before. Object storage
    # or an offline broker may still have records of a deleted topic with that id, which would reappear.
    used = {*image.topics_by_id, *(topic_id for topic_id, _ in image.remote_logs)}
    used |= image.mirrors[change.mirror].deleted_copies
    kept = _kept_for_ever(image.mirrors[change.mirror])
    if kept and "compact" in config.log_cleanup_policy:
        kept = {**kept, "cleanup.policy": "delete"}
    factor = possible_replication_factor(image, factor_of_new_topics(image, config, expected))
    for source in change.topics:
        existing = image.topics_by_name.get(source.name)
        try:
            if existing is not None:
                records += _mirror_into(image, existing, source, change)
                continue
            topic_id = source.topic_id if any(source.topic_id) and source.topic_id not in used else make_uuid()
            used.add(topic_id)
            records += _new_mirrored_topic(image, config, source, topic_id, keys_of_request, kept, factor)
            records.append(MirrorTopicRecord(topic_id, change.mirror, source.topic_id, MirrorState.MIRRORING))
        except KafkaError as error:
            refusals[source.name] = error.message or error.code.name
    return records, refusals


def _kept_for_ever(mirror: Mirror) -> dict[str, str]:
    """Returns the settings that give a new mirrored topic unlimited retention until the source's settings are copied.

    Settings in `topic.properties.exclude` are never copied. So they are left out, and get this cluster's defaults."""
    patterns = mirror.settings.get("topic.properties.exclude", "").split(",")
    try:
        excluded = [name_matcher(pattern.strip()) for pattern in patterns]
        return {name: text for name, text in KEPT_FOR_EVER.items() if not any(matches(name) for matches in excluded)}
    except KafkaError:  # An invalid pattern. No settings are copied then, so keep the retention unlimited.
        return KEPT_FOR_EVER


def _new_mirrored_topic(
    image: MetadataImage,
    config: BrokerConfig,
    source: SourceTopic,
    topic_id: bytes,
    keys_of_request: dict[str, str],
    configs: dict[str, str],
    replication_factor: int,
) -> list[MetadataRecord]:
    if source.name == SCHEMAS and config.schema_registry_enable:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            "the schema registry of this cluster writes this topic. To copy schemas, give the mirror the address of "
            "the other registry: millstream mirrors alter --schema-registry",
        )
    topic = NewTopic(source.name, num_partitions=len(source.leader_epochs), configs=configs)
    records, [result] = decide_create_topics(
        image,
        [topic],
        defaults=TopicDefaults(config.num_partitions, replication_factor),
        validate_configs=partial(validate_topic_configs, config=config),
        make_uuid=lambda: topic_id,
        keys_of_request=keys_of_request,
    )
    if result.error is not None:
        raise result.error
    return [_above_source(record, source.leader_epochs) for record in records]


def _above_source(record: MetadataRecord, leader_epochs: Sequence[int]) -> MetadataRecord:
    if not isinstance(record, PartitionRecord):
        return record
    return msgspec.structs.replace(record, leader_epoch=max(leader_epochs[record.partition], 0) + EPOCH_STEP)


def _mirror_into(
    image: MetadataImage, existing: TopicImage, source: SourceTopic, change: AddMirroredTopics
) -> list[MetadataRecord]:
    """Turn an existing topic into a mirrored one. Local records that the source lacks will be truncated.

    The truncation finds where the two logs diverge by comparing leader epochs. That only works if one topic began as a
    copy of the other. With unrelated topics, replicas that were offline would keep some of their old records. So both
    topics must have the same id: a copy gets the id of its source, and keeps it when it is made writable."""
    mirrored = image.mirror_topics.get(existing.topic_id)
    if mirrored is not None and mirrored.mirror == change.mirror:
        return []
    if mirrored is not None and not mirrored.is_writable:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"the mirror {mirrored.mirror} copies a topic with this name")
    if existing.topic_id != source.topic_id:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            "a topic with this name exists here, and neither is a copy of the other. Delete it here, and that of the "
            "source is copied",
        )
    if not change.existing or is_internal(existing.name):
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            "a topic with this name exists here. To replace what it has and the source lacks, create the mirror with "
            "--existing",
        )
    if len(existing.partitions) > len(source.leader_epochs):
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"the topic has {len(existing.partitions)} partitions here, and {len(source.leader_epochs)} at the source",
        )
    state = MirrorTopicRecord(existing.topic_id, change.mirror, source.topic_id, MirrorState.LOG_TRUNCATION)
    # Clear the partition statuses that are left from an earlier mirror of this topic.
    former = () if mirrored is None else mirrored.partitions
    cleared = [MirrorPartitionRecord(existing.topic_id, index, MirrorPartition()) for index in former]
    raised = [
        record
        for partition in existing.partitions
        for record in raise_epoch(existing.topic_id, partition, source.leader_epochs[partition.partition])
    ]
    return [state, *cleared, *raised]
