"""`millstream records delete` and `topics empty` delete the first records of partitions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.operations.plan import Result
from millstream.broker.operations.record_deletion import (
    END,
    Cut,
    RecordDeletion,
    plan_deletion,
    plan_deletion_before,
    result_text,
)
from millstream.broker.text.state_topics import StateChange, warn_of_change
from millstream.broker.tools.cli.options import Json, Yes, named_partitions, parse_time_ms
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import raise_all, say, show_json, show_rows, warn
from millstream.broker.tools.cli.partitions.reassignment_files import read_offsets
from millstream.broker.tools.cli.plans import REPORT, obtain_consent
from millstream.broker.tools.cli.topics.key_erasure import erase
from millstream.protocol import TopicPartition

app = typer.Typer(
    cls=KafkaGroup, no_args_is_help=True, help="Delete records up to an offset or a time, or erase a key."
)

COLUMNS = {"topic": "TOPIC", "partition": "PARTITION", "before": "FIRST OFFSET", "after": "NEW", "records": "RECORDS"}

DryRun = Annotated[bool, typer.Option("--dry-run", help="Only show what would be deleted.")]


@app.command("delete", cls=KafkaCommand)
def delete(
    client: Client,
    partitions: Annotated[
        list[str] | None,
        typer.Argument(metavar="TOPIC[:PARTITION,...]", help="Topics, or some of their partitions."),
    ] = None,
    to_offset: Annotated[
        int | None, typer.Option("--to-offset", min=0, help="Delete the records before this offset.")
    ] = None,
    to_datetime: Annotated[
        str | None,
        typer.Option(
            "--to-datetime", metavar="TIME", help="Delete up to the first record with this time or a later one."
        ),
    ] = None,
    file: Annotated[
        str | None,
        typer.Option("--file", "-f", metavar="FILE", help="A JSON file with offsets, as for kafka-delete-records."),
    ] = None,
    dry_run: DryRun = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Delete the oldest records of partitions, up to an offset or a time.

    Shows what would be deleted, and asks for a confirmation, which is read from standard input. The records cannot be
    restored. Consumers continue with the first record that is left.

    \b
    Examples:
      millstream records delete orders --to-datetime 2026-01-31T12:00:00
      millstream records delete orders --to-datetime -7d
      millstream records delete orders:0 --to-offset 5000 --yes
      millstream records delete --file offsets.json --dry-run
    """
    if sum(given is not None for given in (to_offset, to_datetime, file)) != 1:
        raise typer.BadParameter("give exactly one of --to-offset, --to-datetime and --file")
    if bool(partitions) == (file is not None):
        raise typer.BadParameter("name topics, or a --file that names them")
    if file is not None:
        plan = plan_deletion(client, read_offsets(file))
    elif to_datetime is not None:
        time_ms = parse_time_ms(to_datetime)
        plan = plan_deletion_before(client, named_partitions(client, partitions or []), time_ms)
    else:
        plan = plan_deletion(client, dict.fromkeys(named_partitions(client, partitions or []), to_offset or 0))
    _delete(client, plan, dry_run=dry_run, yes=yes, as_json=as_json)


app.command("erase")(erase)


def empty(
    client: Client,
    topics: Annotated[list[str], typer.Argument(metavar="TOPIC", help="Names of the topics.")],
    dry_run: DryRun = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Delete all records of topics. The topics, their settings and the offsets of groups stay.

    Shows what would be deleted, and asks for a confirmation, which is read from standard input.

    \b
    Examples:
      millstream topics empty orders
      millstream topics empty orders payments --yes
    """
    plan = plan_deletion(client, dict.fromkeys(named_partitions(client, topics), END))
    _delete(client, plan, dry_run=dry_run, yes=yes, as_json=as_json)


def _delete(client: Client, plan: RecordDeletion, *, dry_run: bool, yes: bool, as_json: bool) -> None:
    if not as_json:
        show_rows(_rows(plan.cuts), columns=COLUMNS, as_json=False, empty="Nothing was deleted.")
    for topic in {topic for topic, _ in plan.cuts}:
        warn_of_change(topic, StateChange.DELETE_RECORDS, warn)
    obtain_consent(plan, yes=yes or dry_run)
    result = Result(plan.cuts) if dry_run else plan.apply(client, REPORT)
    cuts = result.done
    if as_json:
        show_json({"executed": not dry_run, "partitions": _rows(cuts)})
    elif cuts:
        say("This was a dry run. To delete the records, leave out --dry-run." if dry_run else result_text(cuts))
    raise_all(result.failures)


def _rows(cuts: Mapping[TopicPartition, Cut]) -> list[dict[str, object]]:
    return [
        {"topic": topic, "partition": index, "before": first, "after": before, "records": before - first}
        for (topic, index), (first, before, _) in cuts.items()
    ]
