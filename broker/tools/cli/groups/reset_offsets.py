"""`millstream groups reset-offsets`: changes the committed offsets of groups that have no members."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.groups import find_group, list_groups
from millstream.broker.client.offsets import committed_offsets, end_offsets
from millstream.broker.operations.groups import NoOffsets, Reset, plan_reset, reset_obstacle
from millstream.broker.operations.redrive_progress import has_redrive_progress
from millstream.broker.operations.rewinding import rewind_positions
from millstream.broker.text.printing import plain_text
from millstream.broker.text.spreadsheets import harmless
from millstream.broker.text.topic_names import is_internal, name_partitions, name_some
from millstream.broker.tools.cli.groups.offset_files import GroupOffsets, line_of, offsets_of, read_group_offsets
from millstream.broker.tools.cli.groups.reset_targets import Destination, target_options
from millstream.broker.tools.cli.groups.selection import AllGroups, chosen_groups, require_choice
from millstream.broker.tools.cli.kafka_tools import groups_output
from millstream.broker.tools.cli.kafka_tools.invocation import imitated_tool
from millstream.broker.tools.cli.options import TOPIC_OPTION, Json, named_partitions, parse_partitions, with_options
from millstream.broker.tools.cli.output import counted, partition_names, say, show, show_json, show_rows, warn
from millstream.broker.tools.cli.plans import REPORT, obtain_consent

COLUMNS = {"topic": "TOPIC", "partition": "PARTITION", "before": "BEFORE", "after": "AFTER"}
DRY_RUN = "This was a dry run. To change the offsets, add --execute."


@with_options(target_options)
def reset_offsets(
    client: Client,
    groups: Annotated[
        list[str] | None,
        typer.Argument(metavar="GROUP", help="Names of the groups. They are created if they do not exist."),
    ] = None,
    all_groups: AllGroups = False,
    topic: Annotated[list[str] | None, TOPIC_OPTION] = None,
    all_topics: Annotated[
        bool, typer.Option("--all-topics", help="All partitions for which the group has committed an offset.")
    ] = False,
    *,
    target: Destination,
    export: Annotated[
        bool, typer.Option("--export", help="Print the new offsets as CSV, for --from-file and for Kafka's tool.")
    ] = False,
    as_written: Annotated[
        bool, typer.Option("--as-written", help="Export names unchanged, even if a spreadsheet would execute them.")
    ] = False,
    share: Annotated[bool, typer.Option("--share", help="If the group does not exist, create a share group.")] = False,
    execute: Annotated[
        bool, typer.Option("--execute/--dry-run", help="Change the offsets, or only show the new ones.")
    ] = False,
    as_json: Json = False,
) -> None:
    """Change the committed offsets of groups. Without --execute, only show the new offsets and their effect.

    The groups must not have members. An offset outside a partition's range is replaced by its earliest or end offset,
    with a warning. In a share group, this changes the start offsets: all records from there on are delivered again.

    --all-groups leaves out groups without offsets, and those with the progress of `millstream groups redrive`.

    Use --beyond-end after partitions have lost their newest records, and before clients start. --all-groups then
    includes every kind of group. Share groups forget only the finished jobs that the partitions have lost.

    \b
    Examples:
      millstream groups reset-offsets billing --all-topics --to-earliest
      millstream groups reset-offsets billing -t orders:0 --shift-by -100 --execute
      millstream groups reset-offsets billing -t orders --to-datetime 2026-01-31T12:00:00 --execute
      millstream groups reset-offsets billing --all-topics --to-current --export > offsets.csv
      millstream groups reset-offsets billing --from-file offsets.csv --execute
      millstream groups reset-offsets thumbnails --share --from-group resizer --execute
      millstream groups reset-offsets --all-groups --all-topics --beyond-end --execute
    """
    _check_topics(target, topic, all_topics=all_topics)
    if target.beyond_end:
        require_choice(groups, all_groups=all_groups)
        if export or as_written or share:
            raise typer.BadParameter("it neither exports nor creates groups", param_hint="--beyond-end")
        _rewind(client, groups or None, topic, execute=execute, as_json=as_json)
        return
    stored = _stored_offsets(client, target, execute=execute)
    chosen = chosen_groups(client, groups, all_groups=all_groups)
    if all_groups and stored is not None:
        _report_missing_groups(stored, chosen.names)
    resets = []
    for group in chosen.names:
        if execute and imitated_tool() and (active := find_group(client, group)) and active.members:
            groups_output.show_not_reset(active)
            continue
        try:
            if all_groups and has_redrive_progress(client, group):
                raise NoOffsets(f"{group} has the progress of `millstream groups redrive`")
            wanted = target.by_rule or offsets_of(group, stored or {})
            if not wanted:
                raise NoOffsets(f"the file has no offsets for group {group}")
            partitions = named_partitions(client, topic) if topic else None
            resets.append(plan_reset(client, group, wanted, partitions, share=share))
            warn(*resets[-1].warnings)
        except NoOffsets as error:
            if not all_groups and not (all_topics and imitated_tool()):
                raise
            say(f"Left out a group: {error}.")
    if not resets and not imitated_tool():
        raise ClientError("there is no group with offsets to reset")
    if execute:
        for reset in resets:
            reset.require_possible()
    if execute or not export:
        obtain_consent(*resets, yes=True)  # the command is a dry run until --execute gives the consent
    if execute:
        _commit(client, resets)
    for group in (each.group for each in resets if each.is_new):
        outcome = "did not exist, and was created" if execute else "does not exist, and would be created"
        warn(f"group {group} {outcome} as a new group. If you meant another one, see `millstream groups list`")
    is_one = len(resets) == 1 and not all_groups
    if export:
        _export(resets, is_one=is_one, as_written=as_written)
    else:
        _show(resets, is_one=is_one, executed=execute, as_json=as_json)
    if execute or export:
        chosen.require_complete()


def _check_topics(target: Destination, topics: list[str] | None, *, all_topics: bool) -> None:
    """Check --topic and --all-topics.

    With --from-file or --from-group, the offsets name the topics, so both are refused. Otherwise one is required."""
    if target.file is None and target.group is None:
        if bool(topics) == all_topics:
            raise typer.BadParameter("give either --topic or --all-topics")
        parse_partitions(topics or ())
    elif topics or all_topics:
        if target.file is not None:
            raise typer.BadParameter("the file names the topics", param_hint="--from-file")
        raise typer.BadParameter("the offsets of the group name the topics", param_hint="--from-group")


def _rewind(
    client: Client, groups: list[str] | None, topics: list[str] | None, *, execute: bool, as_json: bool
) -> None:
    """Correct the positions beyond the ends of the partitions. None stands for all groups, or all topics."""
    if groups and (unknown := set(groups) - {each.group_id for each in list_groups(client)}):
        raise ClientError(f"group {min(unknown)} does not exist, or has no coordinator")
    names = topics or [each.name for each in client.topics(None) if each.name and not is_internal(each.name)]
    partitions = named_partitions(client, names)
    ends = end_offsets(client, client.with_leader(partitions))
    rows: dict[str, list[dict[str, object]]] = {}
    for each in rewind_positions(client, ends, groups=groups, may_grow=True, dry_run=not execute):
        topic, index = each.partition
        row = {"topic": topic, "partition": index, "before": each.former, "after": each.end}
        rows.setdefault(each.group, []).append(row)
    if as_json:
        show_json([{"group": group, "executed": execute, "offsets": offsets} for group, offsets in rows.items()])
    else:
        table = [{"group": group, **row} for group, offsets in rows.items() for row in offsets]
        empty = f"No position is beyond the end in {counted(len(ends), 'partition')}."
        show_rows(table, columns={"group": "GROUP", **COLUMNS}, as_json=False, empty=empty)
        if rows and not execute:
            say(DRY_RUN)
    if offline := partition_names(one for one in partitions if one not in ends):
        raise ClientError(f"partitions without a leader were left out: {name_partitions(offline)}. Repeat this later")


def _stored_offsets(client: Client, target: Destination, *, execute: bool) -> GroupOffsets | None:
    """The offsets that --from-file or --from-group names. None for a rule such as --to-earliest."""
    if target.file is not None:
        return read_group_offsets(target.file)
    if target.group is None:
        return None
    committed = committed_offsets(client, target.group)
    if not committed:
        raise ClientError(f"group {target.group} has no committed offsets")
    if execute and (obstacle := reset_obstacle(find_group(client, target.group))):
        raise ClientError(obstacle)
    return {None: committed}


def _report_missing_groups(stored: Iterable[str | None], chosen: Sequence[str]) -> None:
    """Report the groups in the offsets file that --all-groups skips, because the cluster does not have them."""
    known = {name for group in chosen for name in (group, plain_text(group))}
    missing = [group for group in stored if group is not None and group not in known]
    if missing:
        groups, names = counted(len(missing), "group"), name_some(missing)
        say(f"Left out {groups} of the file that the cluster does not have. To create them, name them: {names}")


def _commit(client: Client, resets: Sequence[Reset]) -> None:
    for done, reset in enumerate(resets):
        try:
            reset.apply(client, REPORT)
        except BaseException:
            if finished := [each.group for each in resets[:done]]:
                say(f"Stopped at group {reset.group}. Already reset: {', '.join(finished)}.")
            raise


def _export(resets: Sequence[Reset], *, is_one: bool, as_written: bool) -> None:
    rows = [(None if is_one else each.group, *one) for each in resets for one in each.after.items()]
    show(*(line_of(*row, as_written=as_written) for row in rows), *([""] if imitated_tool() else []))
    names = {plain_text(name) for group, (topic, _), _ in rows for name in (group or "", topic)}
    if not as_written and (guarded := [name for name in names if harmless(name) != name]):
        warn(
            f"names such as {min(guarded)} have an apostrophe, because a spreadsheet would take them for a formula. "
            "--from-file removes it. For Kafka's tool, export with --as-written"
        )


def _show(resets: Sequence[Reset], *, is_one: bool, executed: bool, as_json: bool) -> None:
    """Print the new offsets. `is_one`: the user has named a single group, so the table omits it."""
    if as_json:
        results = [{"group": each.group, "executed": executed, "offsets": _rows(each)} for each in resets]
        show_json(results[0] if is_one else results)
        return
    if imitated_tool():
        groups_output.show_resets({each.group: each.after for each in resets})
    else:
        rows = [{"group": each.group, **row} for each in resets for row in _rows(each)]
        show_rows(rows, columns=COLUMNS if is_one else {"group": "GROUP", **COLUMNS}, as_json=False)
    if not executed:
        say(DRY_RUN)


def _rows(reset: Reset) -> list[dict[str, object]]:
    return [{name: getattr(each, name) for name in COLUMNS} for each in reset.offsets]
