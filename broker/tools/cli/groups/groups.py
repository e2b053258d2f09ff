"""`millstream groups`: list, describe and delete groups of any type, and manage their offsets."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.group_members import Member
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
from millstream.broker.health.groups import Cause, event_text, start_text
from millstream.broker.operations.groups import plan_deletion
from millstream.broker.operations.redrive_progress import has_redrive_progress
from millstream.broker.text.topic_names import CONSUMER_OFFSETS
from millstream.broker.tools.cli.admin.coordinator_warnings import warn_if_incomplete
from millstream.broker.tools.cli.groups.pausing import pause, resume, sentences
from millstream.broker.tools.cli.groups.redrive import redrive
from millstream.broker.tools.cli.groups.reset_offsets import reset_offsets
from millstream.broker.tools.cli.groups.selection import AllGroups, chosen_groups, require_complete
from millstream.broker.tools.cli.kafka_tools import groups_output
from millstream.broker.tools.cli.kafka_tools.invocation import imitated_tool
from millstream.broker.tools.cli.options import TOPIC_OPTION, DryRun, Json, NamesOnly, Yes, parse_partitions
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import (
    Row,
    counted,
    partition_names,
    raise_all,
    say,
    show,
    show_json,
    show_result,
    show_rows,
)
from millstream.broker.tools.cli.plans import REPORT, obtain_consent, show_dry_run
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


@dataclass(frozen=True, slots=True)
class _Described:
    """A group with its total `lag`, and a row for each partition that Kafka's tool lists.

    `positions` has the committed or start offset of each row. `uncommitted` has the offsets in each partition that has
    records, but no committed offset. Only a share group has a `queue`."""

    group: GroupDescription
    lag: int | None
    rows: dict[TopicPartition, Row]
    positions: dict[TopicPartition, int | None]
    uncommitted: dict[TopicPartition, range] = field(default_factory=dict)
    queue: Queue | None = None

    @property
    def is_paused(self) -> bool:
        return self.queue is not None and self.queue.is_paused

    @property
    def lagging(self) -> list[TopicPartition]:
        return sorted([*self.uncommitted, *(key for key, row in self.rows.items() if row["lag"])])

    def causes(self, client: Client) -> list[Cause]:
        from millstream.broker.operations.group_causes import find_causes  # imported late: `list` does not need it

        positions = dict.fromkeys(self.uncommitted) | self.positions
        return find_causes(client, self.group, positions, self.lagging, is_paused=self.is_paused)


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
        show_json([_as_object(each, each.causes(client)) for each in described])
        return
    for each in described:
        _show_state(each)
        if members:
            _show_members(each.group)
        elif not state:
            _show_offsets(each)
        if members or not state:
            _say_causes(each, each.causes(client))


def _described(client: Client, name: str) -> _Described:
    try:
        group = describe_group(client, name)
    except KafkaError as error:
        if error.code is ErrorCode.GROUP_ID_NOT_FOUND:
            # librdkafka does not join a classic group before one of its topics exists.
            say("If a consumer of this group is running, check that the topics of its subscription exist.")
        raise
    return _of_queue(client, group) if group.protocol_type == SHARE_PROTOCOL else _of_consumers(client, group)


def _of_consumers(client: Client, group: GroupDescription) -> _Described:
    """The lag is unknown without any partition, or if a partition has no leader and so no known end."""
    lags = group_lag(client, group.group, group.members)
    uncommitted = uncommitted_offsets(client, lags)
    total = sum(each.lag or 0 for each in lags) + sum(map(len, uncommitted.values()))
    is_known = lags and all(each.end is not None for each in lags)
    rows = {(each.topic, each.partition): _lag_row(each) for each in lags}
    positions = {(each.topic, each.partition): each.committed for each in lags}
    return _Described(group, total if is_known else None, rows, positions, uncommitted)


def _of_queue(client: Client, group: GroupDescription) -> _Described:
    """The lag is unknown if no partition has one."""
    queue = describe_queue(client, group.group)
    offsets = {key: ShareOffset(None, None) for member in group.members for key in member.assignment} | queue.partitions
    lags = [each.lag for each in offsets.values() if each.lag is not None]
    rows = {key: _share_row(group, key, offsets[key]) for key in sorted(offsets)}
    positions = {key: each.start for key, each in offsets.items()}
    return _Described(group, sum(lags) if lags else None, rows, positions, queue=queue)


def _show_state(found: _Described) -> None:
    group = found.group
    show(
        f"{group.group}  {'paused' if found.is_paused else group.state}  {counted(len(group.members), 'member')}  "
        f"{group.assignor or 'no assignor'}  coordinator {group.coordinator}  "
        f"lag {'unknown' if found.lag is None else found.lag}"
    )


def _show_members(group: GroupDescription) -> None:
    rows = [{**_member_row(member), "count": len(member.assignment)} for member in group.members]
    show_rows(rows, columns=MEMBER_COLUMNS, as_json=False, empty="The group has no members.")


def _show_offsets(found: _Described) -> None:
    """The lags of the table add up to that of the group. In JSON, `uncommitted` is a list of its own."""
    group, rows = found.group, dict(found.rows)
    for key, offsets in found.uncommitted.items():
        row = rows.get(key) or _lag_row(PartitionLag(*key, None, None, None))
        rows[key] = {**row, "end": offsets.stop, "lag": len(offsets)}
    columns = COLUMNS if found.queue is None else SHARE_COLUMNS
    if len({member.protocol for member in group.members}) > 1:
        columns = {**columns, "protocol": "PROTOCOL"}  # the group is changing its protocol
    empty = "The group has no committed offsets and no assigned partitions."
    show_rows([rows[key] for key in sorted(rows)], columns=columns, as_json=False, empty=empty)
    for (topic, index), offset in sorted(found.queue.partitions.items()) if found.queue is not None else ():
        show(*sentences(topic, index, offset))
    for (topic, index), offsets in found.uncommitted.items():
        say(f"{topic}-{index} has no committed offset, so the lag includes its {counted(len(offsets), 'record')}.")
    has_position = any(each is not None for each in found.positions.values())
    if found.uncommitted or (group.protocol_type in READING_PROTOCOLS and not has_position):
        say(start_text(is_shared=found.queue is not None))


def _say_causes(found: _Described, causes: list[Cause]) -> None:
    """Print to stderr, so that the table on stdout stays one. A group that keeps up needs no explanation."""
    say(*(cause.text for cause in causes))
    recent = found.group.recent
    if recent is not None and recent.rebalances and (causes or found.lagging) and not found.is_paused:
        say("Recent rebalances:", *(f"  {event_text(event)}" for event in recent.rebalances))


def _member_row(member: Member) -> Row:
    return {
        "member_id": member.member_id,
        "instance_id": member.instance_id,
        "client_id": member.client_id,
        "host": member.host,
        "partitions": partition_names(member.assignment),
    }


def _share_row(group: GroupDescription, key: TopicPartition, offset: ShareOffset) -> Row:
    return {
        "topic": key[0],
        "partition": key[1],
        "start": offset.start,
        "lag": offset.lag,
        "clients": ", ".join(member.client_id for member in group.members if key in member.assignment) or None,
        "waiting_dead_letters": offset.waiting_letters,
        "problem": offset.problem or None,
        "delayed": offset.delayed,
        "next_due_ms": offset.next_due_ms,
        "in_work": offset.in_work,
        "retried": offset.retried,
        "expired_locks": offset.expired_locks,
    }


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


def _as_object(found: _Described, causes: list[Cause]) -> Row:
    """`rebalances` and `timeouts` are None if the coordinator does not report the history of its groups."""
    group = found.group
    recent = {} if group.recent is None else asdict(group.recent)
    return {
        **({} if found.queue is None else {"paused": found.is_paused}),
        "group": group.group,
        "state": group.state,
        "protocol_type": group.protocol_type,
        "assignor": group.assignor,
        "coordinator": group.coordinator,
        "members": [_member_row(member) for member in group.members],
        "offsets": list(found.rows.values()),
        "uncommitted": [
            {"topic": topic, "partition": index, "records": len(offsets)}
            for (topic, index), offsets in found.uncommitted.items()
        ],
        "lag": found.lag,
        "causes": [asdict(cause) for cause in causes],
        "rebalances": recent.get("rebalances"),
        "timeouts": recent.get("timeouts"),
    }


@app.command("delete", cls=KafkaCommand)
def delete(
    client: Client,
    groups: Groups = None,
    all_groups: AllGroups = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Delete groups and their committed offsets. The groups must not have members.

    --all-groups leaves out the progress of `millstream groups redrive`.

    \b
    Example:
      millstream groups delete billing
    """
    deleted, failures, plans = [], {}, []
    chosen = chosen_groups(client, groups, all_groups=all_groups)
    for group in chosen.names:
        try:
            if all_groups and has_redrive_progress(client, group):
                say(f"Left out a group: {group} has the progress of `millstream groups redrive`.")
                continue
            plan = plan_deletion(client, group)
            if dry_run:
                describe_group(client, group)  # raises the error of a missing group
                plans.append(plan)
                continue
            obtain_consent(plan, yes=yes)
            plan.apply(client, REPORT)
            deleted.append(group)
        except KafkaError as error:
            failures[group] = error
        except ClientError:
            if deleted:
                say(f"Stopped at group {group}. Already deleted: {', '.join(deleted)}.")
            raise
    if dry_run:
        show_dry_run(*plans, as_json=as_json)
        raise_all(list(failures.values()))
    elif imitated_tool():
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
    dry_run: DryRun = False,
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
    if dry_run:
        show_dry_run(plan, as_json=as_json)
        return
    obtain_consent(plan, yes=yes)
    if imitated_tool() and not plan.is_shared:
        with groups_output.offset_deletion_shown(group, wanted):
            plan.apply(client, REPORT)
        return
    plan.apply(client, REPORT)
    show_result(
        {"group": group, "deleted": wanted},
        f"Deleted the committed offsets of group {group} for {', '.join(topic)}.",
        as_json=as_json,
    )
