"""What commands change or await in the stored progress of an outgoing mirror: `skip`, `accept-loss` and `sync`."""

from __future__ import annotations

from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import MirrorStatus, Outcome, require_outgoing
from millstream.broker.controller.mirrors import SentChange, SetSentOffsets, settings_checksum
from millstream.broker.extensions.mirrors.commands.completeness import known_losses
from millstream.broker.extensions.mirrors.commands.status import describe_one
from millstream.broker.extensions.mirrors.mirrors import Mirrors
from millstream.broker.wire.mirror_commands import AcceptLoss, SkipRecords
from millstream.protocol.errors import ErrorCode, KafkaError

# How long a command waits until the mirror has stored the first progress of a partition.
STORED_WAIT_S_MAX = 30.0
# How long `sync` waits until the mirror has stored what it has sent. It does that every second.
PROGRESS_WAIT_S_MAX = 10.0


async def skip_records(mirrors: Mirrors, command: SkipRecords) -> Outcome:
    status, place = await _status(mirrors, command.name), f"{command.topic}-{command.partition}"
    topics = [topic for topic in status.topics if topic.name == command.topic]
    found = next((each for topic in topics for each in topic.partitions if each.partition == command.partition), None)
    if found is None:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"{command.name} does not send {place}")
    if command.offset < found.end_offset:
        return Outcome(messages=[f"Nothing to skip: {command.name} is already past this offset of {place}."])
    if command.offset >= found.source_end_offset:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"{place} has no record at offset {command.offset}")
    topic_id = _topic_id(mirrors, command.topic)
    await _store(
        mirrors, command.name, [SentChange(topic_id, command.partition, skipped_end_offset=command.offset + 1)]
    )
    done = f"{command.name} skips the records of {place} that the target refuses, up to offset {command.offset}."
    return Outcome(topics=[command.topic], messages=[done])


async def accept_loss(mirrors: Mirrors, command: AcceptLoss) -> Outcome:
    status = await _status(mirrors, command.name)
    topics = [topic for topic in status.topics if any(each.unaccepted_records for each in topic.partitions)]
    changes = [
        SentChange(_topic_id(mirrors, topic.name), each.partition, accepted_records=each.lost_records)
        for topic in topics
        for each in topic.partitions
        if each.unaccepted_records
    ]
    await _store(mirrors, command.name, changes)
    return Outcome(topics=[topic.name for topic in topics], messages=known_losses(topics, may_skip=True))


async def wait_for_stored_progress(mirrors: Mirrors, status: MirrorStatus) -> bool:
    """Whether the metadata have come to the progress and the losses of `status`, so that a restart keeps them."""

    def is_stored() -> bool:
        image = mirrors.services.metadata.image
        for topic in status.topics:
            if (known := image.topics_by_name.get(topic.name)) is None:
                continue
            for partition in topic.partitions:
                stored = image.sent_offsets.get(status.name, {}).get((known.topic_id, partition.partition))
                reached = (-1, 0) if stored is None else (stored.progress.offset, stored.progress.lost_records)
                if reached < (partition.end_offset, partition.lost_records):
                    return False
        return True

    if (sender := mirrors.senders.get(status.name)) is not None:  # otherwise another node runs the mirror
        await sender.store_progress()
    await mirrors.wait_until(is_stored, PROGRESS_WAIT_S_MAX)
    return is_stored()


async def _status(mirrors: Mirrors, name: str) -> MirrorStatus:
    mirrors.known(name)
    status = await describe_one(mirrors, name)
    try:
        require_outgoing(status)
    except ClientError as error:
        raise KafkaError(ErrorCode.INVALID_REQUEST, str(error)) from None
    return status


def _topic_id(mirrors: Mirrors, name: str) -> bytes:
    if (topic := mirrors.services.metadata.image.topics_by_name.get(name)) is None:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"the topic {name} was deleted in the meantime")
    return topic.topic_id


async def _store(mirrors: Mirrors, name: str, changes: list[SentChange]) -> None:
    def has_entries() -> bool:
        stored = mirrors.services.metadata.image.sent_offsets.get(name, {})
        return all((each.topic_id, each.partition) in stored for each in changes)

    await mirrors.wait_until(has_entries, STORED_WAIT_S_MAX)
    if not has_entries():
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"nothing has changed: {name} has not stored its progress yet")
    await mirrors.change(SetSentOffsets(name, settings_checksum(mirrors.known(name)), changes))
