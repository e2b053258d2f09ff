"""`millstream records delete` and `topics empty` delete the first records of partitions, and `records erase` a key."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets, first_offsets, offsets_at
from millstream.broker.client.records import delete_records
from millstream.broker.number_types import NumberType
from millstream.broker.state_topics import StateChange, warn_of_change
from millstream.broker.tools.cli.options import Json, SchemaRegistry, Yes, confirm, named_partitions, parse_time_ms
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import counted, raise_all, say, show_json, show_result, show_rows, warn
from millstream.broker.tools.cli.partitions.reassignment_files import read_offsets
from millstream.broker.tools.cli.plans import ask_always
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

app = typer.Typer(
    cls=KafkaGroup, no_args_is_help=True, help="Delete records up to an offset or a time, or erase a key."
)

# The offset that means "delete all records", as in the files of kafka-delete-records.
END = -1
COLUMNS = {"topic": "TOPIC", "partition": "PARTITION", "before": "FIRST OFFSET", "after": "NEW", "records": "RECORDS"}
CONFIRMATION = "delete records"
POLICY = "cleanup.policy"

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
        str | None, typer.Option("--to-datetime", metavar="TIME", help="Delete the records before this time.")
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
    offsets: Mapping[TopicPartition, int]
    if file is not None:
        offsets = read_offsets(file)
    else:
        time_ms = None if to_datetime is None else parse_time_ms(to_datetime)
        wanted = named_partitions(client, partitions or [])
        if time_ms is not None:
            offsets = offsets_at(client, wanted, time_ms)
        else:
            offsets = dict.fromkeys(wanted, to_offset or 0)
    _delete(client, offsets, dry_run=dry_run, yes=yes, as_json=as_json)


@app.command("erase")
def erase(
    client: Client,
    topic: Annotated[str, typer.Argument(help="Name of a compacted topic.")],
    key: Annotated[str, typer.Option("--key", "-k", help="The key, as for `millstream consume --key`.")],
    key_type: Annotated[
        NumberType | None,
        typer.Option("--key-type", metavar="TYPE", help=f"Keys are big-endian numbers: {', '.join(NumberType)}."),
    ] = None,
    schema_registry: SchemaRegistry = None,
    dry_run: DryRun = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Erase all values of one key from a compacted topic.

    Finds the key in every partition, asks for a confirmation, and writes tombstones. It ends when no replica returns
    one of these values any more, or fails after ten minutes. Meanwhile the topic has a lower max.compaction.lag.ms.

    \b
    Example:
      millstream records erase customers --key customer-7
    """
    # Imported late: these load the producer, and the encoders of schemas.
    from millstream.broker.operations.erasure import plan_erasure
    from millstream.broker.tools.cli.records.key_search import KeySearch

    search = KeySearch(client, key, key_type, schema_registry)
    plan = plan_erasure(client, topic, partial(search.select, topic))
    if not plan.found:
        search.explain_empty_result()
    elif not dry_run:
        warn_of_change(topic, StateChange.DELETE_RECORDS, warn)
    ask_always(plan, "erase", yes=yes or dry_run)
    if plan.found and not dry_run:
        plan.apply(client, say)
    rows = [{"topic": topic, "partition": index, "values": each.values} for index, each in sorted(plan.found.items())]
    message = "This was a dry run. To erase the key, leave out --dry-run." if dry_run else "The values are erased."
    show_result({"executed": not dry_run, "partitions": rows}, message if rows else "", as_json=as_json)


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
    _delete(client, dict.fromkeys(named_partitions(client, topics), END), dry_run=dry_run, yes=yes, as_json=as_json)


def _delete(client: Client, offsets: Mapping[TopicPartition, int], *, dry_run: bool, yes: bool, as_json: bool) -> None:
    """Show which records are before these offsets, and delete them. Records that arrive meanwhile stay."""
    first, end = first_offsets(client, offsets), end_offsets(client, offsets)
    planned = {one: end[one] if offset == END else offset for one, offset in offsets.items()}
    if beyond := [one for one, offset in planned.items() if offset > end[one]]:
        topic, partition = beyond[0]
        reason = f"{topic}-{partition} ends at the offset {end[beyond[0]]}, so nothing was deleted"
        long_enough = [str(each[1]) for each, offset in planned.items() if each[0] == topic and offset <= end[each]]
        if long_enough:
            reason += f". These partitions are long enough: {topic}:{','.join(long_enough)}"
        raise ClientError(reason)
    planned = {one: offset for one, offset in planned.items() if offset > first[one]}
    raise_all(_refusals(client, sorted({topic for topic, _ in planned})))
    rows = [
        {
            "topic": topic,
            "partition": partition,
            "before": first[topic, partition],
            "after": offset,
            "records": offset - first[topic, partition],
        }
        for (topic, partition), offset in planned.items()
    ]
    if not as_json:
        show_rows(rows, columns=COLUMNS, as_json=False, empty="There are no such records. Nothing was deleted.")
    for topic in {topic for topic, _ in planned}:
        warn_of_change(topic, StateChange.DELETE_RECORDS, warn)
    deleted: dict[TopicPartition, int] = {}
    failures: list[KafkaError] = []
    if planned and not dry_run:
        if not yes:
            count = sum(planned[one] - first[one] for one in planned)
            say(f"This deletes {counted(count, 'record')}, which cannot be restored.")
            confirm(CONFIRMATION, otherwise="nothing was deleted")
        deleted, failures = delete_records(client, planned)
    if as_json:
        rows = [row for row in rows if dry_run or (row["topic"], row["partition"]) in deleted]
        show_json({"executed": not dry_run, "partitions": rows})
    elif dry_run and rows:
        say("This was a dry run. To delete the records, leave out --dry-run.")
    elif deleted:
        say(f"Deleted the records in {counted(len(deleted), 'partition')}.")
    raise_all(failures)


def _refusals(client: Client, topics: list[str]) -> list[KafkaError]:
    """Predict the errors of topics whose records the broker would refuse to delete.

    Without this check, the broker would still delete the records of the other topics. A topic whose settings the user
    may not read is left to the broker."""
    if not topics:
        return []
    internal = {found.name for found in client.topics(topics) if found.is_internal}
    settings = describe_topics_configs(client, topics, keys=[POLICY], refused={})
    refusals = []
    for topic in topics:
        policy = settings.get(topic, {}).get(POLICY)
        if topic in internal:
            reason = f"{topic} is an internal topic, whose records cannot be deleted. Nothing was deleted"
            refusals.append(KafkaError(ErrorCode.INVALID_TOPIC_EXCEPTION, reason))
        elif policy is not None and policy.value and "delete" not in policy.value:
            reason = (
                f"{POLICY} of {topic} does not include delete, so nothing was deleted. Delete single keys with "
                f"`millstream records erase`, or run `millstream configs alter topic {topic} --set "
                f"{POLICY}=compact,delete`. Then retention.ms and retention.bytes delete records too"
            )
            refusals.append(KafkaError(ErrorCode.POLICY_VIOLATION, reason))
    return refusals
