"""The standard output of kafka-consumer-groups. Scripts read its tables by the numbers of their columns.

Like Kafka's tool, it prints an error and exits with 0 if a group is missing or has members. All other errors fail.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import groupby
from operator import itemgetter

from millstream.broker.client.client import Client
from millstream.broker.client.groups import GroupDescription, describe_group, group_lag
from millstream.broker.client.offsets import committed_in_full
from millstream.broker.text.hosts import host_and_port
from millstream.broker.tools.cli.groups.selection import is_consumer_group
from millstream.broker.tools.cli.kafka_tools.invocation import KafkaTool
from millstream.broker.tools.cli.output import format_cell, raise_all, say, show
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

# The minimum width of each column.
Widths = Mapping[str, int]

_LIST = {"GROUP": 25, "TYPE": 20, "STATE": 20}
_OFFSETS = {
    "GROUP": 15, "TOPIC": 15, "PARTITION": 10, "LEADER-EPOCH": 15, "CURRENT-OFFSET": 15, "LOG-END-OFFSET": 15,
    "LAG": 15, "CONSUMER-ID": 15, "HOST": 15, "CLIENT-ID": 0,
}  # fmt: skip
_MEMBERS = {
    "GROUP": 15, "CONSUMER-ID": 15, "GROUP-INSTANCE-ID": 17, "HOST": 15, "CLIENT-ID": 15, "#PARTITIONS": 15,
    "CURRENT-EPOCH": 15, "CURRENT-ASSIGNMENT": 20, "TARGET-EPOCH": 15, "TARGET-ASSIGNMENT": 20,
}  # fmt: skip
_STATE = {
    "GROUP": 15, "COORDINATOR (ID)": 25, "ASSIGNMENT-STRATEGY": 20, "STATE": 20, "GROUP-EPOCH": 15,
    "TARGET-ASSIGNMENT-EPOCH": 25, "#MEMBERS": 0,
}  # fmt: skip
_RESETS = {"GROUP": 15, "TOPIC": 15, "PARTITION": 10, "NEW-OFFSET": 0}
_DELETED_OFFSETS = {"TOPIC": 15, "PARTITION": 10, "STATUS": 15}
_ONLY_VERBOSE = [name for name in (*_OFFSETS, *_MEMBERS, *_STATE) if name.endswith(("-EPOCH", "-ASSIGNMENT"))]

_NOT_FOUND = "org.apache.kafka.common.errors.GroupIdNotFoundException"
_NOT_DELETED = {
    ErrorCode.GROUP_ID_NOT_FOUND: f"{_NOT_FOUND}: The group id does not exist.",
    ErrorCode.NON_EMPTY_GROUP: "org.apache.kafka.common.errors.GroupNotEmptyException: The group is not empty.",
}


def show_list(tool: KafkaTool, groups: Sequence[Mapping[str, str]]) -> None:
    """`groups` are the objects of `millstream groups list --json`. Only --type shows share and streams groups."""
    has_types = tool.has("--type") and any("share" in each or "streams" in each for each in tool.arguments)
    listed = [each for each in groups if has_types or is_consumer_group(each["type"], each["protocol_type"])]
    if tool.has("--type") or tool.has("--state"):
        rows = [(each["group"], each["type"].capitalize(), each["state"]) for each in listed]
        show(*_table(_LIST, rows, [name for name in ("TYPE", "STATE") if not tool.has(f"--{name.lower()}")]))
    else:
        show(*(each["group"] for each in listed))


def show_group(client: Client, tool: KafkaTool, name: str) -> None:
    try:
        group = describe_group(client, name)
    except KafkaError as error:
        if error.code is not ErrorCode.GROUP_ID_NOT_FOUND:
            raise
        show("", f"Error: Executing consumer group command failed due to {_NOT_FOUND}: Group {name} not found.")
        return
    if not group.members:
        say(f"Consumer group '{name}' has no active members.")
    elif group.state != "Stable":
        say(f"Warning: Consumer group '{name}' is rebalancing.")
    hidden = [] if tool.has("--verbose") else _ONLY_VERBOSE
    if tool.has("--members"):
        _show_members(group, hidden)
    elif tool.has("--state"):
        _show_state(client, group, hidden)
    else:
        _show_offsets(client, group, hidden)


def _show_offsets(client: Client, group: GroupDescription, hidden: Sequence[str]) -> None:
    committed = {} if hidden else committed_in_full(client, group.group)
    epochs = {one: each.leader_epoch for one, each in committed.items() if each.leader_epoch >= 0}
    rows = []
    for each in group_lag(client, group.group, group.members):
        partition, member = (each.topic, each.partition), each.member
        consumer = (member.member_id, member.host, member.client_id) if member else (None, None, None)
        rows.append((group.group, *partition, epochs.get(partition), each.committed, each.end, each.lag, *consumer))
    if rows:
        show("", *_table(_OFFSETS, rows, hidden))


def _show_members(group: GroupDescription, hidden: Sequence[str]) -> None:
    rows = []
    for each in group.members:
        identity = (group.group, each.member_id, each.instance_id, each.host, each.client_id)
        current, target = _assignment_text(each.assignment), _assignment_text(each.target_assignment)
        rows.append((*identity, len(each.assignment), each.epoch, current, group.assignment_epoch, target))
    line_end = " " if hidden else ""
    if not any(each.instance_id for each in group.members):
        hidden = [*hidden, "GROUP-INSTANCE-ID"]
    show("", *(line + line_end for line in _table(_MEMBERS, rows, hidden)))


def _assignment_text(partitions: Iterable[TopicPartition]) -> str:
    by_topic = groupby(sorted(partitions), itemgetter(0))
    return ";".join(f"{topic}:{','.join(str(number) for _, number in own)}" for topic, own in by_topic)


def _show_state(client: Client, group: GroupDescription, hidden: Sequence[str]) -> None:
    brokers = client.retry(lambda: client.metadata([])).brokers
    node_ids = {host_and_port(each.host, each.port): each.node_id for each in brokers}
    coordinator = f"{group.coordinator}  ({node_ids.get(group.coordinator, -1)})"
    epochs = (group.epoch, group.assignment_epoch)
    row = (group.group, coordinator, group.assignor, group.state, *epochs, len(group.members))
    show("", *_table(_STATE, [row], hidden))


def show_not_reset(group: GroupDescription) -> None:
    condition = f"the group '{group.group}' is inactive, but the current state is {group.state}"
    show("", f"Error: Assignments can only be reset if {condition}.")


def show_resets(offsets: Mapping[str, Mapping[TopicPartition, int]]) -> None:
    show("", *_table(_RESETS, [(group, *one, at) for group, own in offsets.items() for one, at in own.items()]))


def show_deletions(deleted: Sequence[str], failures: Mapping[str, KafkaError]) -> None:
    names = ", ".join(f"'{group}'" for group in deleted)
    if not failures:
        show(f"Deletion of requested consumer groups ({names}) was successful.")
        return
    show("", "Error: Deletion of some consumer groups failed:")
    for group, error in failures.items():
        show(f"* Group '{group}' could not be deleted due to: {_NOT_DELETED.get(error.code, error)}")
    if deleted:
        show("", f"These consumer groups were deleted successfully: {names}")
    raise_all([error for error in failures.values() if error.code not in _NOT_DELETED])


@contextmanager
def offset_deletion_shown(group: str, partitions: Mapping[str, Sequence[int]]) -> Iterator[None]:
    """Print the result of the `with` block, which deletes the offsets of these partitions."""
    try:
        yield
    except KafkaError as error:
        if error.code not in _NOT_DELETED:
            raise
        show("", f"Error: {_NOT_DELETED[error.code].partition(': ')[2]}")
        status = f"Error: {_NOT_DELETED[error.code]}"
    else:
        show(f"Request succeeded for deleting offsets from group {group}.")
        status = "Successful"
    rows = sorted((topic, number, status) for topic, numbers in partitions.items() for number in numbers)
    show("", *_table(_DELETED_OFFSETS, rows))


def _table(widths: Widths, rows: Iterable[Sequence[object]], hidden: Sequence[str] = ()) -> list[str]:
    """The heading and the rows, without the columns `hidden`. Only the last column does not grow with its cells."""
    lines = [list(widths), *([format_cell(cell) or "-" for cell in row] for row in rows)]
    shown = {
        index: width if index == len(widths) - 1 else max(width, *(len(line[index]) for line in lines))
        for index, (name, width) in enumerate(widths.items())
        if name not in hidden
    }
    return [" ".join(line[index].ljust(width) for index, width in shown.items()) for line in lines]
