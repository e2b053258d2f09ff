"""`millstream groups redrive`: gives dead letters of a share group back to the topics that they come from."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from itertools import islice
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.groups import is_share_group
from millstream.broker.operations.dead_letters import DeadLetter, DeadLetterQueue, Interrupted, redriving
from millstream.broker.tools.cli.options import Json, parse_partitions
from millstream.broker.tools.cli.output import counted, progress_bar, say, show_json, show_rows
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
    with redriving(client, group, queue) if execute else nullcontext(DeadLetterQueue(client, group, queue)) as letters:
        matching = _matching(letters.letters(), topic, reason)
        chosen = islice(matching if key is None else letters.with_key(matching, key.encode()), limit)
        _report(letters.interrupted)
        if execute:
            _give_back(letters, chosen, group, as_json=as_json)
        else:
            is_filtered = bool(topic) or key is not None or reason is not None
            empty = f"No dead letters of {group} match." if is_filtered else f"No dead letters of {group} are left."
            _show_plan(letters, list(chosen), empty=empty, as_json=as_json)


def _show_plan(letters: DeadLetterQueue, chosen: Sequence[DeadLetter], *, empty: str, as_json: bool) -> None:
    show_rows([_row(letter) for letter in chosen], columns=COLUMNS, as_json=as_json, empty=empty)
    accepted = 0
    for source, count in Counter(letter.source for letter in chosen).items():
        if problem := letters.problem(source):
            say(f"{counted(count, 'record')} cannot be given back: {problem}.")
        else:
            accepted += count
    if accepted and not as_json:
        say(f"This was a dry run. To give back {counted(accepted, 'record')}, add --execute.")


def _give_back(letters: DeadLetterQueue, chosen: Iterator[DeadLetter], group: str, *, as_json: bool) -> None:
    """Write the chosen dead letters back to their original topics, and print the result.

    Raises ClientError if a record was refused, but only after all other records are written."""
    with progress_bar("Giving back", total=None) as advance:
        outcome = letters.give_back(chosen, advance)
    refused = [_row(letter) | {"problem": problem} for letter, problem in outcome.refused]
    if as_json:
        show_json({"group": group, "returned": outcome.returned, "refused": refused})
    else:
        say(f"Redrove {counted(outcome.returned, 'record')}.")
        if refused:
            show_rows(refused, columns={**COLUMNS, "problem": "PROBLEM"}, as_json=False)
    if refused:
        raise ClientError(f"{counted(len(refused), 'record')} could not be given back")


def _queue_of(client: Client, group: str) -> str:
    # `found` may be empty, because older releases of Kafka do not have this setting.
    found = describe_configs(client, ResourceType.GROUP, group, keys=["errors.deadletterqueue.topic.name"])
    queue = found[0].value if found else None
    if not queue:
        if not is_share_group(client, group):
            raise ClientError(f"there is no share group {group}")
        raise ClientError(f"group {group} has no dead letter queue; if it had one, name it with --queue")
    return queue


def _matching(letters: Iterator[DeadLetter], topics: list[str] | None, reason: str | None) -> Iterator[DeadLetter]:
    wanted = parse_partitions(topics or [])
    for letter in letters:
        topic, index = letter.source
        if wanted and (topic not in wanted or index not in (wanted[topic] or [index])):
            continue
        if reason is None or reason.lower() in letter.reason.lower():
            yield letter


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
