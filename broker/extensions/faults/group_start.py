"""Whether the members of a stable group have begun to read, so that they get every record that is written now.

A request for records does not name its group, and many clients have the same default client id. So each member that
has a partition, in any group, needs a start of its own: on a connection with its client id, after it got the partition.
The nodes report these times (consumer_starts.py).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, TypeAlias

from millstream.broker.client.client import Client
from millstream.broker.client.groups import GroupDescription, find_group
from millstream.broker.client.offsets import committed_offsets
from millstream.broker.client.share_groups import share_offsets
from millstream.broker.text.topic_names import name_some
from millstream.protocol import TopicPartition
from millstream.protocol.messages.groups import CONSUMER_PROTOCOL, SHARE_PROTOCOL

NOT_POLLING = "A member may be paused, or may not poll"

# Returns the nodes' answers to GET /consumers, or None if the nodes cannot be asked.
Reports: TypeAlias = Callable[[], Sequence[Mapping[str, Any]] | None]
# A client id and a partition.
_Reader: TypeAlias = tuple[str, TopicPartition]


def why_not_started(client: Client, group: GroupDescription, reports: Reports) -> str:
    """Empty if the members will get every record that is written now to an existing topic.

    Without `reports`, only share groups show their starts."""
    if group.state != "Stable":
        return f"its state is {group.state}"
    assigned = {key for member in group.members for key in member.assignment}
    existing = {(it.name or "", each.partition_index) for it in client.topics(None) for each in it.partitions}
    if unassigned := {key for key in existing - assigned if key[0] in group.subscribed}:
        return f"no member has {_names(unassigned)}"
    not_started: set[TopicPartition] = set()
    if group.protocol_type == SHARE_PROTOCOL:
        offsets = share_offsets(client, group.group)
        not_started = assigned - {key for key, each in offsets.items() if each.start is not None}
    elif group.protocol_type == CONSUMER_PROTOCOL and (reported := reports()) is not None:
        not_started = _not_started(client, group, reported)
    if not_started := not_started & existing:
        return f"it has not begun to read {_names(not_started)}. {NOT_POLLING}"
    return ""


def _names(partitions: Iterable[TopicPartition]) -> str:
    return name_some([f"{topic}-{index}" for topic, index in sorted(partitions)])


def _not_started(client: Client, group: GroupDescription, reports: Sequence[Mapping[str, Any]]) -> set[TopicPartition]:
    members = [each for report in reports for each in report["members"]]
    starts: defaultdict[_Reader, list[float]] = defaultdict(list)
    for client_id, rows in (each for report in reports for each in report["starts"]):
        for topic, index, started_s in rows:
            starts[client_id, (topic, index)].append(started_s)
    assignments = {reader: [time_s] for reader, time_s in _assignment_times(client, group, members).items()}
    client_ids = {member.client_id for member in group.members}
    for name in {name for name, client_id, *_ in members if client_id in client_ids} - {group.group}:
        if (other := find_group(client, name)) is not None:
            for reader, time_s in _assignment_times(client, other, members).items():
                assignments.get(reader, []).append(time_s)
    late = {reader[1] for reader, times in assignments.items() if not _has_later_one_each(times, starts[reader])}
    disputed = (each for report in reports for each in report["disputed"])
    return late | {(topic, index) for name, topic, index in disputed if name == group.group}


def _assignment_times(
    client: Client, group: GroupDescription, members: Iterable[Sequence[Any]]
) -> dict[_Reader, float]:
    """When the members got their partitions. 0 if no node knows that, for example after its restart.

    It is also 0 for a partition with a committed offset, because a member needs no new start to get its records."""
    noted = [each[2:] for each in members if each[0] == group.group]
    # Until the last classic member has joined, the former owner of a partition may start to read it.
    last_join_s = max((joined_s for _, joined_s, _ in noted), default=0.0)
    owned_s = {(member_id, (topic, index)): time_s for member_id, _, rows in noted for topic, index, time_s in rows}
    committed = committed_offsets(client, group.group)
    return {
        (member.client_id, key): 0.0 if key in committed else owned_s.get((member.member_id, key), last_join_s)
        for member in group.members
        for key in member.assignment
    }


def _has_later_one_each(assigned_s: list[float], started_s: list[float]) -> bool:
    pairs = zip(sorted(assigned_s, reverse=True), sorted(started_s, reverse=True), strict=False)
    return len(started_s) >= len(assigned_s) and all(assigned < started for assigned, started in pairs)
