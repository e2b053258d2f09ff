"""Who has not yet read the records that a plan deletes: groups, and outgoing mirrors.

A failure never prevents the deletion. It becomes a note.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.errors import ClientError
from millstream.broker.client.groups import list_groups_of
from millstream.broker.client.lags import lag_in, readable_lag
from millstream.broker.client.offsets import committed_at, segment_reports
from millstream.broker.client.share_groups import offsets_request, read_queue
from millstream.broker.operations.redrive_progress import redriven_queue
from millstream.broker.text.printing import count_text
from millstream.broker.text.topic_names import CONSUMER_OFFSETS, name_some
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.groups import SHARE_PROTOCOL, ListedGroup
from millstream.protocol.messages.share_groups import DescribeShareGroupOffsetsResponse

# For how long groups are examined, with one request each.
SEARCH_S_MAX = 5.0
# How many groups a plan lists with their lag.
GROUPS_SHOWN = 10
HIDDEN_GROUPS = "Groups that you may not describe are not listed."

# The offsets that partitions store. A partition whose leader does not answer is missing.
Logs = Mapping[TopicPartition, range]


@dataclass(slots=True)
class Sentences:
    """A part of a plan."""

    losses: list[str] = field(default_factory=list)
    counts: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def sum_text(numbers: Collection[int | None]) -> str:
    """The sum for people. None stands for a number that is unknown."""
    known = sum(number for number in numbers if number is not None)
    if None not in numbers:
        return f"{known:,}"
    return f"at least {known:,}" if known else "unknown"


def lag_text(partitions: Iterable[TopicPartition], committed: Mapping[TopicPartition, int], logs: Logs) -> str:
    """The lag of a consumer group in these partitions, and how much of it cannot be read any more."""
    lags: list[int | None] = []
    deleted = 0
    for partition in partitions:
        if partition not in logs:
            lags.append(None)
            continue
        lag = lag_in(logs[partition], committed.get(partition))
        lags.append(lag)
        deleted += lag - len(readable_lag(logs[partition], committed.get(partition)))
    return sum_text(lags) + (f", including {deleted:,} of deleted messages" if deleted else "")


def unsent_records(client: Client, deleted: Logs) -> Sentences:
    """What outgoing mirrors lose if these offsets are deleted."""
    reports = segment_reports(client, [partition for partition, offsets in deleted.items() if offsets])
    unsent = {
        partition: len(readable_lag(deleted[partition], report.unsent_offset))
        for partition, report in reports.items()
        if report.unsent_offset is not None
    }
    if not unsent:
        return Sentences()
    topics = name_some(sorted({topic for topic, _ in unsent}))
    return Sentences(
        losses=[f"A mirror sends {topics} to another cluster, which never gets the messages that are not sent yet."],
        counts=[f"Offsets that are not known to be sent: {sum(unsent.values()):,}."],
    )


def losing_groups(
    client: Client, partitions: Collection[TopicPartition], logs: Logs, refusal: type[Exception] = KafkaError
) -> Sentences:
    """The groups that lose their offsets with the topics of `partitions`.

    `refusal` is what the client raises for a group that the user may not describe."""
    found, lags = Sentences(), {}
    wanted, until_s = set(partitions), time.monotonic() + SEARCH_S_MAX
    groups = _listed_groups(client, found.notes)
    for examined, (node_id, group) in enumerate(groups):
        if time.monotonic() > until_s:
            found.notes.append(f"{count_text(len(groups) - examined, 'more group')} may have offsets, too.")
            break
        try:
            lag = _lag_of(client, node_id, group, wanted, logs)
        except ClientError as error:
            client.disconnect()
            found.notes.append(f"The offsets of some groups are unknown: {error}.")
        except (KafkaError, refusal) as error:
            is_hidden = not isinstance(error, KafkaError) or error.code is ErrorCode.GROUP_AUTHORIZATION_FAILED
            found.notes.append(HIDDEN_GROUPS if is_hidden else f"The offsets of {group.group_id} are unknown.")
        else:
            if lag is not None:
                lags[group.group_id] = lag
    if names := sorted(lags):
        found.losses = [f"These groups lose their offsets there: {name_some(names)}."]
        found.counts = [f"Offsets that {name} has not finished: {lags[name]}." for name in names[:GROUPS_SHOWN]]
    found.notes = list(dict.fromkeys(found.notes))[:GROUPS_SHOWN]
    return found


def _listed_groups(client: Client, notes: list[str]) -> list[tuple[int, ListedGroup]]:
    """Each group with its coordinator. A broker that fails is not asked again."""
    groups = []
    metadata = client.retry(lambda: client.metadata(None))  # asking for a hidden topic would be logged as a denial
    offsets_topic = [topic for topic in metadata.topics if topic.name == CONSUMER_OFFSETS]
    if any(partition.leader_id < 0 for partition in partitions_in(offsets_topic).values()):
        notes.append("Some groups are unknown, because they have no coordinator.")
    for node_id in sorted(broker.node_id for broker in metadata.brokers):
        try:
            groups += [(node_id, group) for group in list_groups_of(client, node_id)]
        except (ClientError, KafkaError) as error:
            client.disconnect()
            notes.append(f"The groups of node {node_id} are unknown: {error}.")
    return groups


def _lag_of(
    client: Client, node_id: int, group: ListedGroup, partitions: Collection[TopicPartition], logs: Logs
) -> str | None:
    """None if the group has no offset in `partitions`."""
    coordinator = client.broker(node_id)
    if group.protocol_type == SHARE_PROTOCOL:
        response = coordinator.send(offsets_request([group.group_id]), DescribeShareGroupOffsetsResponse)
        failed: set[TopicPartition] = set()
        queue = read_queue(response, failed).partitions
        lags = [offset.lag for one, offset in queue.items() if one in partitions and offset.start is not None]
        lags += [None for one in failed if one in partitions]
        return sum_text(lags) if lags else None
    committed = committed_at(coordinator, group.group_id)
    topics = {one[0] for one in committed if one in partitions}
    if not topics or redriven_queue(group.group_id, [offset.metadata for offset in committed.values()]):
        return None
    positions = {one: offset.offset for one, offset in committed.items()}
    return lag_text([one for one in partitions if one[0] in topics], positions, logs)
