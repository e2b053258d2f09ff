"""`millstream groups redrive`: gives dead letters of a share group back to the topics that they come from."""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.groups import is_share_group
from millstream.broker.operations.dead_letters import DeadLetter
from millstream.broker.operations.redrive_progress import Interrupted
from millstream.broker.operations.redrives import Choice, Redrive, plan_redrive, plan_uncounted_redrive
from millstream.broker.tools.cli.options import Json, parse_partitions
from millstream.broker.tools.cli.output import counted, progress_bar, raise_all, say, show_json, show_rows
from millstream.broker.tools.cli.plans import REPORT, obtain_consent
from millstream.protocol.config_numbers import ResourceType

COLUMNS = {
    "topic": "TOPIC",
    "partition": "PARTITION",
    "offset": "OFFSET",
    "deliveries": "DELIVERIES",
    "reason": "REASON",
    "dead_letter": "DEAD LETTER",
}


def redrive(
    client: Client,
    group: Annotated[str, typer.Argument(help="Name of the share group.")],
    queue: Annotated[
        str | None,
        typer.Option("--queue", metavar="TOPIC", help="The dead letter queue, if it is not the present one."),
    ] = None,
    topic: Annotated[
        list[str] | None,
        typer.Option(
            "--topic", "-t", metavar="TOPIC[:PARTITION,...]", help="Only records from this topic. Can be repeated."
        ),
    ] = None,
    key: Annotated[str | None, typer.Option("--key", help="Only records with this key.")] = None,
    reason: Annotated[
        str | None, typer.Option("--reason", help="Only records whose reason contains this text.")
    ] = None,
    limit: Annotated[int | None, typer.Option("--limit", min=1, help="At most so many records.")] = None,
    execute: Annotated[
        bool, typer.Option("--execute/--dry-run", help="Write the records, or only show which ones.")
    ] = False,
    as_json: Json = False,
) -> None:
    """Give the dead letters of a share group back to their topics. Without --execute, only show them.

    Each record is written to the end of the partition that it comes from, so all groups that read the topic get it
    again. The dead letters stay in their queue, but the next call leaves them out. You can stop this command at any
    time, and call it again.

    \b
    Examples:
      millstream groups redrive thumbnails
      millstream groups redrive thumbnails --reason rejected --limit 10 --execute
    """
    queue = queue or _queue_of(client, group)
    choice = Choice(
        topics=parse_partitions(topic or []),
        reason=reason or "",
        key=None if key is None else key.encode(),
        limit=limit,
    )
    if execute:
        _give_back(client, plan_uncounted_redrive(group, queue, choice), as_json=as_json)
        return
    plan = plan_redrive(client, group, queue, choice)
    _report(plan.interrupted)
    is_filtered = bool(topic) or key is not None or reason is not None
    empty = f"No dead letters of {group} match." if is_filtered else f"No dead letters of {group} are left."
    show_rows([_row(letter) for letter in plan.letters], columns=COLUMNS, as_json=as_json, empty=empty)
    obtain_consent(plan, yes=True)  # the command is a dry run until --execute gives the consent
    if plan.accepted and not as_json:
        say(f"This was a dry run. To give back {counted(plan.accepted, 'record')}, add --execute.")


def _give_back(client: Client, plan: Redrive, *, as_json: bool) -> None:
    """Raises ClientError if a record was refused, but only after all other records are written."""
    obtain_consent(plan, yes=True)  # --execute has given it
    with progress_bar("Giving back", total=None) as advance:
        result = plan.apply(client, replace(REPORT, advance=advance))
    outcome = result.done
    _report(outcome.interrupted)
    refused = [_row(letter) | {"problem": problem} for letter, problem in outcome.refused]
    if as_json:
        show_json({"group": plan.group, "returned": outcome.returned, "refused": refused})
    else:
        say(f"Redrove {counted(outcome.returned, 'record')}.")
        if refused:
            show_rows(refused, columns={**COLUMNS, "problem": "PROBLEM"}, as_json=False)
    raise_all(result.failures)


def _queue_of(client: Client, group: str) -> str:
    # `found` may be empty, because older releases of Kafka do not have this setting.
    found = describe_configs(client, ResourceType.GROUP, group, keys=["errors.deadletterqueue.topic.name"])
    queue = found[0].value if found else None
    if not queue:
        if not is_share_group(client, group):
            raise ClientError(f"there is no share group {group}")
        raise ClientError(f"group {group} has no dead letter queue; if it had one, name it with --queue")
    return queue


def _report(interrupted: Interrupted) -> None:
    if interrupted.pending:
        say(
            f"The last redrive was interrupted. {interrupted.written} of the {interrupted.pending} records that it was "
            "writing are in their topic."
        )
    if interrupted.unknown:
        say(
            f"{counted(interrupted.unknown, 'record')} may be there, too, because the topic has deleted records since. "
            "They are written again."
        )


def _row(letter: DeadLetter) -> dict[str, object]:
    return {
        "topic": letter.source[0],
        "partition": letter.source[1],
        "offset": letter.offset,
        "deliveries": letter.delivery_count,
        "reason": letter.reason,
        "dead_letter": letter.name,
    }
