"""Changes what is copied for a whole topic: pauses, failures, recoveries and promotions."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from millstream.broker.controller.mirrors.changes import (
    Refusals,
    ResumeFailed,
    SetTopicState,
)
from millstream.broker.metadata import (
    MetadataImage,
    MetadataRecord,
    MirrorPartitionRecord,
    MirrorState,
    MirrorTopic,
    MirrorTopicRecord,
)
from millstream.broker.metadata.mirrors import RESTORED_AND_PAUSED, RESTORED_AND_WAITING
from millstream.protocol.errors import ErrorCode, KafkaError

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
# A failed partition can only be resumed while its topic is in one of these states.
_RESUMABLE = (MirrorState.MIRRORING, MirrorState.PAUSED, MirrorState.FAILED)


def set_topic_state(image: MetadataImage, change: SetTopicState) -> tuple[list[MetadataRecord], Refusals]:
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
        if topic.state == state == MirrorState.PAUSED and topic.reason not in (change.reason, RESTORED_AND_PAUSED):
            # Both a user and a restore have paused the topic. So it has restored records, and waits for a command.
            records.append(MirrorTopicRecord(topic_id, topic.mirror, topic.source_topic_id, state, RESTORED_AND_PAUSED))
            continue
        if states == {state} or (state is MirrorState.STOPPING and all(each.is_promoted for each in states)):
            continue  # the topic has this state already, or its partitions are stopping or stopped
        # Refuse to pause during LOG_TRUNCATION: the new state would hide that a partition must still be truncated.
        is_cut = state is MirrorState.PAUSED and MirrorState.LOG_TRUNCATION in states
        if is_cut or not states & set(_TOPIC_CHANGES[state]):
            name = image.topics_by_id[topic_id].name
            refusals[name] = f"its state is {', '.join(sorted(each.name for each in states))}"
            continue
        records += _with_state(topic, state, change.reason)
    return records, refusals


def pauses_after_restore(image: MetadataImage, reason: str = RESTORED_AND_WAITING) -> list[SetTopicState]:
    """The changes that stop all copying, so that restored topics keep the records that their source has deleted.

    `reason` is that of the pauses, and decides whether the mirrors may end them."""
    topic_ids: dict[tuple[str, MirrorState], list[bytes]] = {}
    for copy in image.mirror_topics.values():
        states = {copy.state_of(index) for index in range(len(image.topics_by_id[copy.topic_id].partitions))}
        # A mirrored topic cannot be paused while a partition is in the state LOG_TRUNCATION. Mark such a topic as
        # FAILED instead, which also stops the copying.
        state = MirrorState.FAILED if MirrorState.LOG_TRUNCATION in states else MirrorState.PAUSED
        if not MirrorState(copy.state).is_promoted:
            topic_ids.setdefault((copy.mirror, state), []).append(copy.topic_id)
    reasons = {MirrorState.PAUSED: reason, MirrorState.FAILED: RESTORED_AND_PAUSED}
    return [SetTopicState(mirror, ids, state, reasons[state]) for (mirror, state), ids in topic_ids.items()]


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


def resume_failed(image: MetadataImage, change: ResumeFailed) -> list[MetadataRecord]:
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
