"""`millstream groups`: list, describe and delete groups of any type, and manage their offsets."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, TypeAlias

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.groups import (
    GroupDescription,
    PartitionLag,
    describe_group,
    group_lag,
    is_share_group,
    list_groups,
    uncommitted_offsets,
)
from millstream.broker.client.share_groups import Queue, ShareOffset, describe_queue
from millstream.broker.health.group_causes import find_causes
from millstream.broker.health.groups import start_text
from millstream.broker.operations.groups import plan_deletion
from millstream.broker.operations.redrive_progress import has_redrive_progress
from millstream.broker.text.topic_names import CONSUMER_OFFSETS
from millstream.broker.tools.cli.admin.coordinator_warnings import warn_if_incomplete
from millstream.broker.tools.cli.groups.lag_causes import Explanation
from millstream.broker.tools.cli.groups.pausing import pause, resume, sentences
from millstream.broker.tools.cli.groups.redrive import redrive
from millstream.broker.tools.cli.groups.reset_offsets import reset_offsets
from millstream.broker.tools.cli.groups.selection import AllGroups, chosen_groups, require_complete
from millstream.broker.tools.cli.kafka_tools import groups_output
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool, imitated_tool
from millstream.broker.tools.cli.options import TOPIC_OPTION, Json, NamesOnly, Yes, parse_partitions
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import (
    counted,
    partition_names,
    raise_all,
    say,
    show,
    show_json,
    show_result,
    show_rows,
)
from millstream.broker.tools.cli.plans import ask_at_terminal
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.groups import CONSUMER_PROTOCOL, SHARE_PROTOCOL, STREAMS_PROTOCOL

app = typer.Typer(
    cls=KafkaGroup,
    no_args_is_help=True,
    help="List, describe and delete groups of consumers and applications, and reset their offsets.",
)
app.command("reset-offsets", cls=KafkaCommand)(reset_offsets)
app.command("redrive")(redrive)
app.command("pause")(pause)
app.command("resume")(resume)

Row: TypeAlias = dict[str, object]
# The offsets in each partition that has records, but no committed offset.
Uncommitted: TypeAlias = Mapping[TopicPartition, range]
COLUMNS = {
    "topic": "TOPIC",
    "partition": "PARTITION",
    "committed": "COMMITTED",
    "end": "END",
    "lag": "LAG",
    "client_id": "CLIENT",
    "host": "HOST",
}
SHARE_COLUMNS = {"topic": "TOPIC", "partition": "PARTITION", "start": "START", "lag": "LAG", "clients": "CLIENTS"}
MEMBER_COLUMNS = {
    "member_id": "MEMBER",
    "client_id": "CLIENT",
    "host": "HOST",
    "count": "PARTITIONS",
    "partitions": "ASSIGNMENT",
}
STATES = (
    "Stable",
    "Empty",
    "Dead",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
)
TYPES = ("classic", "consumer", "share", "streams")
# Other groups, such as the workers of Kafka Connect, read no topics.
READING_PROTOCOLS = (CONSUMER_PROTOCOL, SHARE_PROTOCOL, STREAMS_PROTOCOL)

Groups = Annotated[list[str] | None, typer.Argument(metavar="GROUP", help="Names of the groups.")]
Group = Annotated[str, typer.Argument(help="Name of the group.")]


@app.command("list", cls=KafkaCommand)
def list_all(
    client: Client,
    state: Annotated[str, typer.Option("--state", help="Only groups in these states, such as stable,empty.")] = "",
    kind: Annotated[str, typer.Option("--type", help="Only groups of these types, such as classic,consumer.")] = "",
    names: NamesOnly = False,
    as_json: Json = False,
) -> None:
    """List all groups and their states.

    \b
    Example:
      millstream groups list
    """
    wanted = {"state": _words(state, STATES, "--state"), "type": _words(kind, TYPES, "--type")}
    rows = [
        {
            "group": group.group_id,
            "state": group.group_state or "unknown",
            "type": group.group_type or "classic",
            "protocol_type": group.protocol_type,
        }
        for group in list_groups(client)
    ]
    is_complete = not warn_if_incomplete(client, CONSUMER_OFFSETS, "groups may be missing")
    rows = [row for row in rows if all(row[key].lower() in words for key, words in wanted.items() if words)]
    if tool := imitated_tool():
        groups_output.show_list(tool, rows)
        return
    if names:
        show(*(row["group"] for row in rows))
    else:
        columns = {"group": "GROUP", "state": "STATE", "type": "TYPE", "protocol_type": "PROTOCOL"}
        empty = "No group matches." if state or kind else "There are no groups."
        show_rows(rows, columns=columns, as_json=as_json, empty=empty if is_complete else "No group was found.")
    require_complete(is_complete)


def _words(text: str, known: tuple[str, ...], option: str) -> set[str]:
    words = {each.strip().replace("_", "") for each in text.lower().split(",")} - {""}
    if not words <= {each.lower() for each in known}:
        raise typer.BadParameter(f"use some of {', '.join(known)}", param_hint=option)
    return words


@app.command("describe", cls=KafkaCommand)
def describe(
    client: Client,
    groups: Groups = None,
    all_groups: AllGroups = False,
    members: Annotated[bool, typer.Option("--members", help="Show the partitions of each member instead.")] = False,
    state: Annotated[bool, typer.Option("--state", help="Show only the line with the state.")] = False,
    as_json: Json = False,
) -> None:
    """Show the members of groups, and the committed offset and lag in each partition.

    The lag is the difference between the end offset of the partition and the committed offset. Without a committed
    offset, all records of the partition count. A share group has a start offset instead: the first record that it has
    not finished. Its lag is the number of unfinished records.
    A streams group shows the topics that its application reads.

    Below the table are the causes of a lag that brokers can know, such as an open transaction or members that time out,
    and the rebalances of the last 30 minutes. They are printed to standard error.

    \b
    Examples:
      millstream groups describe billing
      millstream groups describe billing --members
      millstream groups describe billing shipping --json
    """
    names = chosen_groups(client, groups, all_groups=all_groups).names
    if (tool := imitated_tool()) and not any(is_share_group(client, group) for group in groups or ()):
        for group in sorted(names):
            groups_output.show_group(client, tool, group)
        return
    described = [_described(client, group) for group in names]
    if as_json:
        show_json([_as_object(*each) | _explained(client, *each).as_json() for each in described])
        return
    for description, rows, queue, uncommitted in described:
        _show_state(description, rows, queue, uncommitted)
        if members:
            _show_members(description)
        elif not state:
            _show_offsets(description, _with_uncommitted(rows, uncommitted), queue)
            _show_uncommitted(description, rows, uncommitted)
        if members or not state:
            _explained(client, description, rows, queue, uncommitted).say()


def _described(client: Client, group: str) -> tuple[GroupDescription, list[Row], Queue | None, Uncommitted]:
    """The group, and a row for each partition that Kafka's tool lists. The `Queue` is None except for share groups."""
    try:
        description = describe_group(client, group)
    except KafkaError as error:
        if error.code is ErrorCode.GROUP_ID_NOT_FOUND:
            # librdkafka does not join a classic group before one of its topics exists.
            say("If a consumer of this group is running, check that the topics of its subscription exist.")
        raise
    if description.protocol_type == SHARE_PROTOCOL:
        queue = describe_queue(client, group)
        return description, _share_rows(description, queue.partitions), queue, {}
    lags = group_lag(client, group, description.members)
    return description, [_lag_row(lag) for lag in lags], None, uncommitted_offsets(client, lags)


def _explained(
    client: Client, description: GroupDescription, rows: list[Row], queue: Queue | None, uncommitted: Uncommitted
) -> Explanation:
    positions: dict[TopicPartition, int | None] = dict.fromkeys(uncommitted)
    lagging = list(uncommitted)
    for row in rows:
        key, position = _partition_of(row), row.get("committed", row.get("start"))
        positions[key] = position if isinstance(position, int) else None
        if row["lag"]:
            lagging.append(key)
    is_paused = queue is not None and queue.is_paused
    causes = find_causes(client, description, positions, sorted(lagging), is_paused=is_paused)
    return Explanation(causes, description.recent, bool(causes or lagging) and not is_paused)


def _show_state(description: GroupDescription, rows: list[Row], queue: Queue | None, uncommitted: Uncommitted) -> None:
    state = "paused" if queue is not None and queue.is_paused else description.state
    lag = _total_lag(rows, uncommitted)
    show(
        f"{description.group}  {state}  {counted(len(description.members), 'member')}  "
        f"{description.assignor or 'no assignor'}  coordinator {description.coordinator}  "
        f"lag {'unknown' if lag is None else lag}"
    )


def _show_members(description: GroupDescription) -> None:
    rows = [
        {
            "member_id": member.member_id,
            "client_id": member.client_id,
            "host": member.host,
            "count": len(member.assignment),
            "partitions": partition_names(member.assignment),
        }
        for member in description.members
    ]
    show_rows(rows, columns=MEMBER_COLUMNS, as_json=False, empty="The group has no members.")


def _with_uncommitted(rows: list[Row], uncommitted: Uncommitted) -> list[Row]:
    """The rows of the table, whose lags add up to that of the group. In JSON, `uncommitted` is a list of its own."""
    by_partition = {_partition_of(row): row for row in rows}
    for key, offsets in uncommitted.items():
        row = by_partition.get(key) or _lag_row(PartitionLag(*key, None, None, None))
        by_partition[key] = row | {"end": offsets.stop, "lag": len(offsets)}
    return [by_partition[key] for key in sorted(by_partition)]


def _partition_of(row: Row) -> TopicPartition:
    return str(row["topic"]), int(str(row["partition"]))


def _show_offsets(description: GroupDescription, rows: list[Row], queue: Queue | None) -> None:
    columns = SHARE_COLUMNS if description.protocol_type == SHARE_PROTOCOL else COLUMNS
    if len({member.protocol for member in description.members}) > 1:
        columns = {**columns, "protocol": "PROTOCOL"}  # the group is changing its protocol
    show_rows(
        rows, columns=columns, as_json=False, empty="The group has no committed offsets and no assigned partitions."
    )
    for (topic, index), offset in sorted(queue.partitions.items()) if queue is not None else ():
        show(*sentences(topic, index, offset))


def _show_uncommitted(group: GroupDescription, rows: list[Row], uncommitted: Uncommitted) -> None:
    for (topic, index), offsets in uncommitted.items():
        say(f"{topic}-{index} has no committed offset, so the lag includes its {counted(len(offsets), 'record')}.")
    is_shared, reads_topics = group.protocol_type == SHARE_PROTOCOL, group.protocol_type in READING_PROTOCOLS
    if uncommitted or (reads_topics and all(row["start" if is_shared else "committed"] is None for row in rows)):
        say(start_text(is_shared=is_shared))


def _total_lag(rows: list[Row], uncommitted: Uncommitted) -> int | None:
    """None if the group has no position in any partition, or if a partition has no leader and so no known end."""
    has_position = bool(uncommitted) or any(row["lag"] is not None or row.get("end") is not None for row in rows)
    if not has_position or any(row.get("end", 0) is None for row in rows):
        return None
    return sum(lag for row in rows if isinstance(lag := row["lag"], int)) + sum(map(len, uncommitted.values()))


def _share_rows(description: GroupDescription, offsets: Mapping[TopicPartition, ShareOffset]) -> list[Row]:
    assigned = {each for member in description.members for each in member.assignment}
    rows: list[Row] = []
    for topic, index in sorted(offsets.keys() | assigned):
        offset = offsets.get((topic, index), ShareOffset(None, None))
        clients = [member.client_id for member in description.members if (topic, index) in member.assignment]
        rows.append(
            {
                "topic": topic,
                "partition": index,
                "start": offset.start,
                "lag": offset.lag,
                "clients": ", ".join(clients) or None,
                "waiting_dead_letters": offset.waiting_letters,
                "problem": offset.problem or None,
                "delayed": offset.delayed,
                "next_due_ms": offset.next_due_ms,
                "in_work": offset.in_work,
                "retried": offset.retried,
                "expired_locks": offset.expired_locks,
            }
        )
    return rows


def _lag_row(lag: PartitionLag) -> Row:
    return {
        "topic": lag.topic,
        "partition": lag.partition,
        "committed": lag.committed,
        "end": lag.end,
        "lag": lag.lag,
        "member_id": lag.member.member_id if lag.member else None,
        "client_id": lag.member.client_id if lag.member else None,
        "host": lag.member.host if lag.member else None,
        "protocol": lag.member.protocol if lag.member else None,
    }


def _as_object(
    description: GroupDescription, rows: list[Row], queue: Queue | None, uncommitted: Uncommitted
) -> dict[str, object]:
    paused = {} if queue is None else {"paused": queue.is_paused}
    return paused | {
        "group": description.group,
        "state": description.state,
        "protocol_type": description.protocol_type,
        "assignor": description.assignor,
        "coordinator": description.coordinator,
        "members": [
            {
                "member_id": member.member_id,
                "instance_id": member.instance_id,
                "client_id": member.client_id,
                "host": member.host,
                "partitions": partition_names(member.assignment),
            }
            for member in description.members
        ],
        "offsets": rows,
        "uncommitted": [
            {"topic": topic, "partition": index, "records": len(offsets)}
            for (topic, index), offsets in uncommitted.items()
        ],
        "lag": _total_lag(rows, uncommitted),
    }


@app.command("delete", cls=KafkaCommand)
def delete(
    client: Client, groups: Groups = None, all_groups: AllGroups = False, yes: Yes = False, as_json: Json = False
) -> None:
    """Delete groups and their committed offsets. The groups must not have members.

    --all-groups leaves out the progress of `millstream groups redrive`.

    \b
    Example:
      millstream groups delete billing
    """
    deleted, failures = [], {}
    chosen = chosen_groups(client, groups, all_groups=all_groups)
    for group in chosen.names:
        try:
            if all_groups and has_redrive_progress(client, group):
                say(f"Left out a group: {group} has the progress of `millstream groups redrive`.")
                continue
            plan = plan_deletion(client, group)
            if not current_tool():
                ask_at_terminal(plan, yes=yes)
            plan.apply(client)
            deleted.append(group)
        except KafkaError as error:
            failures[group] = error
        except ClientError:
            if deleted:
                say(f"Stopped at group {group}. Already deleted: {', '.join(deleted)}.")
            raise
    if imitated_tool():
        groups_output.show_deletions(deleted, failures)
    else:
        show_result({"deleted": deleted}, f"Deleted: {', '.join(deleted)}." if deleted else "", as_json=as_json)
        raise_all(list(failures.values()))
    chosen.require_complete()


@app.command("delete-offsets", cls=KafkaCommand)
def delete_committed_offsets(
    client: Client,
    group: Group,
    topic: Annotated[list[str], TOPIC_OPTION],
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Delete a group's committed offsets for topics. No member of the group may be subscribed to them.

    A share group forgets whole topics, and must not have members.

    \b
    Example:
      millstream groups delete-offsets billing --topic orders --topic payments:0,1
    """
    plan = plan_deletion(client, group, parse_partitions(topic))
    wanted = plan.partitions or {}
    if not current_tool():
        ask_at_terminal(plan, yes=yes)
    elif imitated_tool() and not plan.is_shared:
        with groups_output.offset_deletion_shown(group, wanted):
            plan.apply(client)
        return
    plan.apply(client)
    show_result(
        {"group": group, "deleted": wanted},
        f"Deleted the committed offsets of group {group} for {', '.join(topic)}.",
        as_json=as_json,
    )
