"""Whether a group has reached the end of its topics, and why it has not."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.groups import GroupDescription, find_group, list_groups
from millstream.broker.client.lags import readable_lag
from millstream.broker.client.offsets import committed_offsets, end_offsets, first_offsets
from millstream.broker.client.share_groups import describe_queue, share_offsets
from millstream.broker.health.groups import REBALANCING, start_text
from millstream.broker.operations.group_causes import find_causes
from millstream.broker.text.topic_names import name_some
from millstream.broker.tools.cli.options import did_you_mean
from millstream.broker.tools.testing.topic_records import missing_topic
from millstream.protocol import TopicPartition
from millstream.protocol.messages.groups import SHARE_PROTOCOL

# Enough for many transaction markers. A fetch returns at least one batch, whatever its size.
PROBE_BYTES = 16 * 1024


@dataclass(frozen=True, slots=True)
class _Lag:
    """`positions` has all partitions that count, and `unread` the end offsets of those in which the group lags."""

    group: GroupDescription
    positions: Mapping[TopicPartition, int | None]
    unread: Mapping[TopicPartition, int]
    unknown_topics: Sequence[str]


def is_at_end(client: Client, group: str, topics: Sequence[str]) -> bool:
    """Without `topics`, the group's subscriptions, assignments and offsets count. Subscribed topics must exist."""
    lag = _lag(client, group, topics)
    if lag is None or (not topics and lag.group.state in REBALANCING):  # it may be about to get further topics
        return False
    return bool(lag.positions) and not lag.unread and not lag.unknown_topics


def why_not_at_end(client: Client, group: str, topics: Sequence[str]) -> str:
    lag = _lag(client, group, topics)
    if lag is None:
        return f"the group does not exist{did_you_mean(group, [each.group_id for each in list_groups(client)])}"
    if lag.unknown_topics:
        advice = "" if topics else "to ignore a subscription, name the other topics after the group: "
        return advice + missing_topic(client, lag.unknown_topics[0])
    places = [_place(key, lag.positions[key], end) for key, end in lag.unread.items()]
    found = name_some(places) or ("it has no lag so far" if lag.positions else "it has no partitions and no offsets")
    is_paused = lag.group.protocol_type == SHARE_PROTOCOL and describe_queue(client, group).is_paused
    causes = [each.text for each in find_causes(client, lag.group, lag.positions, [*lag.unread], is_paused=is_paused)]
    if lag.unread and not causes:
        causes.append("Its members have not finished these records, or have not committed them.")
    if any(lag.positions[key] is None for key in lag.unread):
        causes.append(start_text(is_shared=lag.group.protocol_type == SHARE_PROTOCOL))
    return " ".join([f"{found}.", *causes])


def _place(key: TopicPartition, position: int | None, end: int) -> str:
    reached = "has no committed offset" if position is None else f"is at offset {position}"
    return f"{key[0]}-{key[1]} {reached} and ends at {end}"


def _lag(client: Client, name: str, topics: Sequence[str]) -> _Lag | None:
    """None if the group does not exist."""
    if (group := find_group(client, name)) is None:
        return None
    known: Mapping[TopicPartition, int | None]
    if group.protocol_type == SHARE_PROTOCOL:
        offsets = share_offsets(client, name)
        known = {key: each.start for key, each in offsets.items()}
        # The stored start offset can stay before records that are finished.
        finished = {key for key, each in offsets.items() if each.lag == 0}
    else:
        known, finished = committed_offsets(client, name), set()
    assigned = [key for member in group.members for key in member.assignment]
    counts = {each.name: len(each.partitions) for each in client.topics(None)}
    wanted = topics or sorted({topic for topic, _ in (*known, *assigned)} | group.subscribed)
    positions = {(topic, index): known.get((topic, index)) for topic in wanted for index in range(counts.get(topic, 0))}
    unread = _unread(client, {key: at for key, at in positions.items() if key not in finished})
    return _Lag(group, positions, unread, sorted(set(topics or group.subscribed) - counts.keys()))


def _unread(client: Client, positions: Mapping[TopicPartition, int | None]) -> dict[TopicPartition, int]:
    """Consumers need not commit beyond transaction markers and aborted records, so those do not count as a lag."""
    firsts, ends = first_offsets(client, positions), end_offsets(client, positions)
    lags = {key: readable_lag(range(firsts[key], ends[key]), position) for key, position in positions.items()}
    starts = {key: offsets.start for key, offsets in lags.items() if offsets}
    stable = end_offsets(client, starts, read_committed=True)

    def has_records(key: TopicPartition) -> bool:
        progress = Progress({key: starts[key]}, {key: ends[key]}, read_committed=True, partition_bytes=PROBE_BYTES)
        return any(records for _, records in consume(client, progress))

    return {key: ends[key] for key in starts if stable[key] < ends[key] or has_records(key)}
