"""Rules for mirrors: topics that are copied from another cluster (KIP-1279).

`broker/metadata/mirrors.py` has the states. Users change the state of topics. The leader of a partition reports what it
has done, and each report has its leader epoch, so a former leader changes nothing.

The controller channel may repeat a request, so a repeated request succeeds without records.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import chain

import msgspec

from millstream.broker.config import BrokerConfig, validate_topic_configs
from millstream.broker.controller.create_topics import NewTopic, TopicDefaults, decide_create_topics
from millstream.broker.controller.features import require_level
from millstream.broker.controller.placement import default_replication_factor
from millstream.broker.controller.proposals import Proposals
from millstream.broker.event_loop.background import shared
from millstream.broker.metadata import (
    MIRRORS_MIN_LEVEL,
    SCHEMAS,
    LeaderEpochRecord,
    MetadataImage,
    MetadataRecord,
    Mirror,
    MirrorEventKind,
    MirrorPartition,
    MirrorPartitionRecord,
    MirrorRecord,
    MirrorState,
    MirrorTopic,
    MirrorTopicRecord,
    PartitionImage,
    PartitionRecord,
    RemoveMirrorRecord,
    TopicImage,
    is_internal,
)
from millstream.broker.patterns import name_matcher
from millstream.protocol.errors import ErrorCode, KafkaError

# KIP-1279: the leader epoch of a mirrored partition must stay above the source's. When it is less than EPOCH_MARGIN
# ahead, it is raised to the source's epoch plus EPOCH_STEP.
EPOCH_STEP = 10
EPOCH_MARGIN = 3
# A new mirrored topic has unlimited retention until the source's settings are copied. With this cluster's default
# retention, the topic could lose its records as soon as it is promoted (made writable).
KEPT_FOR_EVER = {"retention.ms": "-1", "retention.bytes": "-1"}
# How many topics one request may add.
TOPICS_MAX = 1000


class SetMirror(msgspec.Struct, tag="mirror", frozen=True):
    """Create a mirror, or change the settings of one. `is_new`: it must not exist."""

    name: str
    source_cluster_id: str
    settings: dict[str, str]
    is_new: bool

    def __repr__(self) -> str:
        return f"SetMirror({self.name!r})"


class RemoveMirror(msgspec.Struct, tag="remove", frozen=True):
    name: str


class SourceTopic(msgspec.Struct, frozen=True):
    """A topic at the source, with the leader epochs of its partitions. `topic_id` is empty before Kafka 2.8."""

    name: str
    topic_id: bytes
    leader_epochs: list[int]


class AddMirroredTopics(msgspec.Struct, tag="copy", frozen=True):
    """Create a mirrored topic for each source topic.

    If a topic already exists in this cluster, it is refused, unless `existing` allows turning it into a mirrored
    one."""

    mirror: str
    topics: list[SourceTopic]
    existing: bool = False


class SetTopicState(msgspec.Struct, tag="state", frozen=True):
    """Change the state of mirrored topics. `state` is MIRRORING, PAUSED, STOPPING, FAILED or LOG_TRUNCATION."""

    mirror: str
    topic_ids: list[bytes]
    state: int
    reason: str = ""


class PartitionReport(msgspec.Struct, tag="report", frozen=True):
    """A report from the leader of a mirrored partition. `status` is None if it did not change.

    `source_epoch` is the partition's leader epoch in the source cluster. The local leader epoch must stay above it.
    `accepts_loss` means that the leader will delete committed records that the source lacks, and that the other
    replicas must do the same."""

    broker_id: int
    topic_id: bytes
    partition: int
    leader_epoch: int
    status: MirrorPartition | None = None
    source_epoch: int = -1
    accepts_loss: bool = False


class ResumeFailed(msgspec.Struct, tag="resume", frozen=True):
    """Resume failed mirrored partitions, after a comparison has shown that the source has their records again."""

    mirror: str
    topic_id: bytes
    partitions: list[int]


Change = SetMirror | RemoveMirror | AddMirroredTopics | SetTopicState | PartitionReport | ResumeFailed
# Topics or partitions that were refused, with the reason.
Refusals = dict[str, str]

# For each state of a topic: the states from which a user's command or a failure leads to it.
_TOPIC_CHANGES: Mapping[MirrorState, tuple[MirrorState, ...]] = {
    MirrorState.PAUSED: (MirrorState.MIRRORING,),
    MirrorState.MIRRORING: (MirrorState.PAUSED,),
    MirrorState.STOPPING: (
        MirrorState.MIRRORING,
        MirrorState.PAUSED,
        MirrorState.FAILED,
        MirrorState.LOG_TRUNCATION,
    ),
    MirrorState.FAILED: (MirrorState.MIRRORING, MirrorState.LOG_TRUNCATION),
    MirrorState.LOG_TRUNCATION: (MirrorState.FAILED,),
}
# For each state of a partition: the states from which a leader's report leads to it. A state may always be reported
# again, with other details.
_PARTITION_CHANGES: Mapping[MirrorState, tuple[MirrorState, ...]] = {
    MirrorState.MIRRORING: (MirrorState.LOG_TRUNCATION,),
    MirrorState.FAILED: (MirrorState.MIRRORING, MirrorState.LOG_TRUNCATION),
    MirrorState.STOPPING: (),
    MirrorState.STOPPED: (MirrorState.STOPPING,),
}


# A failed partition can only be resumed while its topic is in one of these states.
_RESUMABLE = (MirrorState.MIRRORING, MirrorState.PAUSED, MirrorState.FAILED)


async def commit_mirror_change(
    proposals: Proposals, config: BrokerConfig, change: Change, make_uuid: Callable[[], bytes]
) -> Refusals:
    """Decide on a change, commit it, and return the refusals when it is applied on this node. Raises KafkaError."""
    if isinstance(change, SetTopicState):
        return await _commit_in_parts(proposals, config, change, make_uuid)
    records, refusals = decide_mirror_change(proposals.image, config, change, make_uuid)
    await shared(proposals.submit(records))
    return refusals


async def _commit_in_parts(
    proposals: Proposals, config: BrokerConfig, change: SetTopicState, make_uuid: Callable[[], bytes]
) -> Refusals:
    """Commit a change of state in several entries, because a mirror can have thousands of topics."""
    topics = proposals.image.topics_by_id

    def size_of(topic_id: bytes) -> int:
        return len(topics[topic_id].partitions) if topic_id in topics else 1

    def decide(image: MetadataImage, topic_ids: Sequence[bytes]) -> tuple[list[MetadataRecord], list[tuple[str, str]]]:
        part = msgspec.structs.replace(change, topic_ids=list(topic_ids))
        records, refusals = decide_mirror_change(image, config, part, make_uuid)
        return records, list(refusals.items())

    return dict(await proposals.commit_each(change.topic_ids, decide, size_of=size_of))


def decide_mirror_change(
    image: MetadataImage, config: BrokerConfig, change: Change, make_uuid: Callable[[], bytes]
) -> tuple[list[MetadataRecord], Refusals]:
    """Returns the records for a change of a mirror, and the reason for each topic or partition that was refused.

    Raises KafkaError if the whole change is refused."""
    require_mirrors_level(image)
    match change:
        case SetMirror():
            return _set_mirror(image, change), {}
        case RemoveMirror():
            return _remove_mirror(image, change.name), {}
        case AddMirroredTopics():
            return _add_topics(image, config, change, make_uuid)
        case SetTopicState():
            return _set_topic_state(image, change)
        case PartitionReport():
            return _report(image, change), {}
        case ResumeFailed():
            return _resume_failed(image, change), {}


def require_mirrors_level(image: MetadataImage) -> None:
    """Raises KafkaError if a node may run a release without mirrors."""
    require_level(image, MIRRORS_MIN_LEVEL, "mirrors need")


def _set_mirror(image: MetadataImage, change: SetMirror) -> list[MetadataRecord]:
    known = image.mirrors.get(change.name)
    topics = frozenset[str]() if known is None else known.deleted_topics
    topic_ids = frozenset[bytes]() if known is None else known.deleted_copies
    if known == Mirror(change.name, change.source_cluster_id, change.settings, topics, topic_ids):
        return []
    if known is not None and change.is_new:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"a mirror with the name {change.name} exists. To change it: millstream mirrors alter {change.name}",
        )
    if known is None and not change.is_new:
        raise unknown_mirror(image, change.name)
    return [MirrorRecord(change.name, change.source_cluster_id, change.settings, sorted(topics), sorted(topic_ids))]


def unknown_mirror(image: MetadataImage, name: str) -> KafkaError:
    known = ", ".join(sorted(image.mirrors)) or "none"
    return KafkaError(ErrorCode.RESOURCE_NOT_FOUND, f"there is no mirror {name}. Mirrors of this cluster: {known}")


def _remove_mirror(image: MetadataImage, name: str) -> list[MetadataRecord]:
    if name not in image.mirrors:
        return []
    require_no_mirrored_topics(image, name)
    return [RemoveMirrorRecord(name)]


def require_no_mirrored_topics(image: MetadataImage, name: str) -> None:
    """Raises KafkaError if topics of the mirror are still read-only."""
    mirrored_topics = [topic for topic in image.mirror_topics.values() if topic.mirror == name]
    read_only = [
        image.topics_by_id[each.topic_id].name for each in mirrored_topics if each.state != MirrorState.STOPPED
    ]
    if read_only:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            f"{len(read_only)} topics are still copies, such as {min(read_only)}. First make them ordinary topics "
            f"(millstream mirrors promote {name}, or failover), or delete them",
        )


# --- topics ---------------------------------------------------------------------------------------------------------


def _add_topics(
    image: MetadataImage, config: BrokerConfig, change: AddMirroredTopics, make_uuid: Callable[[], bytes]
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
    for source in change.topics:
        existing = image.topics_by_name.get(source.name)
        try:
            if existing is not None:
                records += _mirror_into(image, existing, source, change)
                continue
            topic_id = source.topic_id if any(source.topic_id) and source.topic_id not in used else make_uuid()
            used.add(topic_id)
            records += _new_mirrored_topic(image, config, source, topic_id, keys_of_request, kept)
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
) -> list[MetadataRecord]:
    if source.name == SCHEMAS and config.schema_registry_enable:
        raise KafkaError(
            ErrorCode.INVALID_REQUEST,
            "the schema registry of this cluster writes this topic. To copy schemas, give the mirror the address of "
            "the other registry: millstream mirrors alter --schema-registry",
        )
    topic = NewTopic(source.name, num_partitions=len(source.leader_epochs), configs=configs)
    factor = config.default_replication_factor or default_replication_factor(image, config)
    records, [result] = decide_create_topics(
        image,
        [topic],
        defaults=TopicDefaults(config.num_partitions, factor),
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
    if mirrored is not None and mirrored.state != MirrorState.STOPPED:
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
        for record in _raise_epoch(existing.topic_id, partition, source.leader_epochs[partition.partition])
    ]
    return [state, *cleared, *raised]


def _raise_epoch(topic_id: bytes, partition: PartitionImage, source_epoch: int) -> list[MetadataRecord]:
    if partition.leader_epoch >= source_epoch + EPOCH_MARGIN:
        return []
    return [LeaderEpochRecord(topic_id, partition.partition, source_epoch + EPOCH_STEP)]


def _set_topic_state(image: MetadataImage, change: SetTopicState) -> tuple[list[MetadataRecord], Refusals]:
    records: list[MetadataRecord] = []
    refusals: Refusals = {}
    state = MirrorState(change.state)
    for topic_id in change.topic_ids:
        topic = image.mirror_topics.get(topic_id)
        if topic is None or topic.mirror != change.mirror:
            raise KafkaError(ErrorCode.UNKNOWN_TOPIC_ID, f"a topic is not copied by {change.mirror} any more")
        states = {topic.state_of(index) for index in range(len(image.topics_by_id[topic_id].partitions))}
        if states == {state} == {MirrorState.FAILED} and change.reason != topic.reason:
            records += _with_state(topic, state, change.reason)  # The topic stays FAILED. Only the reason changes.
            continue
        if states == {state} or (state is MirrorState.STOPPING and states <= {state, MirrorState.STOPPED}):
            continue  # the topic has this state already, or its partitions are stopping or stopped
        # Refuse to pause during LOG_TRUNCATION: the new state would hide that a partition must still be truncated.
        is_cut = state is MirrorState.PAUSED and MirrorState.LOG_TRUNCATION in states
        if is_cut or not states & set(_TOPIC_CHANGES[state]):
            name = image.topics_by_id[topic_id].name
            refusals[name] = f"its state is {', '.join(sorted(each.name for each in states))}"
            continue
        records += _with_state(topic, state, change.reason)
    return records, refusals


def _with_state(topic: MirrorTopic, state: MirrorState, reason: str) -> list[MetadataRecord]:
    """Returns records that give a topic and its partitions this state.

    Stopped partitions stay STOPPED. Failed partitions stay FAILED if the new state is PAUSED or MIRRORING."""
    records: list[MetadataRecord] = [
        MirrorTopicRecord(topic.topic_id, topic.mirror, topic.source_topic_id, state, reason)
    ]
    for index, status in topic.partitions.items():
        keeps_failure = status.state == MirrorState.FAILED and state in (MirrorState.PAUSED, MirrorState.MIRRORING)
        if keeps_failure or status.state == MirrorState.STOPPED:
            records.append(MirrorPartitionRecord(topic.topic_id, index, status))
        elif status.reason or status.end_offset >= 0:
            cleared = msgspec.structs.replace(status, state=-1, reason="", end_offset=-1, leader_epoch=-1)
            records.append(MirrorPartitionRecord(topic.topic_id, index, cleared))
    return records


def _resume_failed(image: MetadataImage, change: ResumeFailed) -> list[MetadataRecord]:
    """Returns records that resume failed partitions. They are mirrored again, or paused if their topic is paused.

    No log is truncated. If a partition's records differ from the source's, it fails again."""
    topic = image.mirror_topics.get(change.topic_id)
    if topic is None or topic.mirror != change.mirror or topic.state not in _RESUMABLE:
        return []
    count = len(image.topics_by_id[change.topic_id].partitions)
    resumed = {index for index in change.partitions if index < count and topic.state_of(index) is MirrorState.FAILED}
    if not resumed:
        return []
    records: list[MetadataRecord] = []
    if topic.state == MirrorState.FAILED:
        records.append(MirrorTopicRecord(topic.topic_id, topic.mirror, topic.source_topic_id, MirrorState.MIRRORING))
    for index in range(count):
        status, state = topic.partition(index), topic.state_of(index)
        if index in resumed:
            changed = msgspec.structs.replace(status, state=-1, reason="")
            if changed != status:
                records.append(MirrorPartitionRecord(topic.topic_id, index, changed))
        elif topic.state == MirrorState.FAILED and state is not MirrorState.MIRRORING:
            # This partition is not resumed, but the MirrorTopicRecord above resets its state, too. So write its state
            # again.
            reason = status.reason or (topic.reason if state is MirrorState.FAILED else "")
            changed = msgspec.structs.replace(status, state=state, reason=reason)
            records.append(MirrorPartitionRecord(topic.topic_id, index, changed))
    return records


# --- reports of leaders ---------------------------------------------------------------------------------------------


def _report(image: MetadataImage, report: PartitionReport) -> list[MetadataRecord]:
    topic = image.topics_by_id.get(report.topic_id)
    mirrored = image.mirror_topics.get(report.topic_id)
    if topic is None or mirrored is None or not 0 <= report.partition < len(topic.partitions):
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_ID, "the topic was deleted, or is no copy any more")
    partition = topic.partitions[report.partition]
    if (partition.leader, partition.leader_epoch) != (report.broker_id, report.leader_epoch):
        raise KafkaError(
            ErrorCode.FENCED_LEADER_EPOCH,
            f"broker {report.broker_id} does not lead {topic.name}-{report.partition} in epoch {report.leader_epoch}",
        )
    former, known = mirrored.state_of(report.partition), mirrored.partition(report.partition)
    if not _may_cut(report, former, known):
        raise _changed_meanwhile(former)
    records = _new_epoch(report, partition, known)
    if report.status is None or report.status in (known, msgspec.structs.replace(known, state=former)):
        return records
    state = MirrorState(mirrored.state if report.status.state < 0 else report.status.state)
    if state is not former and former not in _PARTITION_CHANGES.get(state, ()):
        raise _changed_meanwhile(former)
    records.append(MirrorPartitionRecord(report.topic_id, report.partition, report.status))
    return [*records, *_completed(mirrored, len(topic.partitions), report.partition, state)]


def _may_cut(report: PartitionReport, state: MirrorState, known: MirrorPartition) -> bool:
    """After a failover or a pause, no cut may begin. A stopping copy may complete one that it has reported before."""
    if state in (MirrorState.MIRRORING, MirrorState.LOG_TRUNCATION):
        return True
    if report.status is None:
        return not report.accepts_loss or (state is MirrorState.STOPPING and _ends_with_cut(known))
    reports_new_cut = _ends_with_cut(report.status) and report.status.events[-1] not in known.events
    return not (report.accepts_loss or reports_new_cut)


def _ends_with_cut(status: MirrorPartition) -> bool:
    return bool(status.events) and status.events[-1].kind == MirrorEventKind.CUT


def _changed_meanwhile(state: MirrorState) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_REQUEST, f"the state changed to {state.name} in the meantime")


def _new_epoch(report: PartitionReport, partition: PartitionImage, known: MirrorPartition) -> list[MetadataRecord]:
    """Returns at most one record, with a leader epoch that is high enough for everything in the report."""
    epoch = partition.leader_epoch + 1
    if report.status is not None and known.end_offset < 0 <= report.status.end_offset:
        # The partition is about to become writable. Records of local producers need an epoch that no record of the
        # source has.
        epoch = max(epoch, report.status.leader_epoch + EPOCH_STEP)
    elif not report.accepts_loss:
        return _raise_epoch(report.topic_id, partition, report.source_epoch) if report.source_epoch >= 0 else []
    if report.source_epoch >= 0:
        epoch = max(epoch, report.source_epoch + EPOCH_STEP)
    return [LeaderEpochRecord(report.topic_id, report.partition, epoch, is_unclean=report.accepts_loss)]


def _completed(mirrored: MirrorTopic, partitions: int, reported: int, state: MirrorState) -> list[MetadataRecord]:
    """Returns the record that gives the topic this state, once all its partitions have reached it.

    The partitions then follow the topic's state."""
    if state in (MirrorState(mirrored.state), MirrorState.FAILED):
        return []
    # Check all partitions except the `reported` one. Begin with its neighbours, because usually one of them has not
    # reached the state, which ends the search early.
    others = chain(range(reported)[-1:], range(reported + 1, partitions), range(reported))
    if any(mirrored.state_of(index) is not state for index in others):
        return []
    return [MirrorTopicRecord(mirrored.topic_id, mirrored.mirror, mirrored.source_topic_id, state)]
