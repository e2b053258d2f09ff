"""`millstream transactions`: list, describe and abort transactions, and find hanging ones."""

from __future__ import annotations

import math
import time
from dataclasses import asdict
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.transactions import DescribedTransaction, describe_transaction, list_transactions
from millstream.broker.operations.transactions import (
    BlockingTransaction,
    MayBeCommitted,
    blocking_transactions,
    may_describe_all_ids,
    plan_abort,
)
from millstream.broker.text.topic_names import TRANSACTION_STATE, name_partitions
from millstream.broker.tools.cli.admin.coordinator_warnings import warn_if_incomplete
from millstream.broker.tools.cli.options import DryRun, Json, Yes
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import counted, partition_names, say, show_json, show_result, show_rows, warn
from millstream.broker.tools.cli.plans import REPORT, obtain_consent, show_dry_run
from millstream.protocol import TopicPartition

app = typer.Typer(
    cls=KafkaGroup, no_args_is_help=True, help="List, describe and abort transactions, and find hanging ones."
)


@app.command("list", cls=KafkaCommand)
def list_all(
    client: Client,
    duration_filter: Annotated[
        int, typer.Option("--duration-filter", metavar="MS", help="Only transactions that are open for longer.")
    ] = -1,
    pattern: Annotated[
        str | None,
        typer.Option("--transactional-id-pattern", metavar="REGEX", help="Only transactional ids that match."),
    ] = None,
    as_json: Json = False,
) -> None:
    """List the transactional ids of all brokers, and the states of their transactions.

    \b
    Examples:
      millstream transactions list
      millstream transactions list --duration-filter 60000
    """
    rows = [asdict(found) for found in list_transactions(client, longer_than_ms=duration_filter, pattern=pattern)]
    columns = {
        "transactional_id": "TRANSACTIONAL ID",
        "state": "STATE",
        "producer_id": "PRODUCER ID",
        "coordinator": "COORDINATOR",
    }
    show_rows(rows, columns=columns, as_json=as_json, empty="No transactional id was found.")
    if warn_if_incomplete(client, TRANSACTION_STATE, "transactional ids may be missing"):
        raise ClientError("the list is incomplete: run this again when the cluster is healthy")


@app.command("describe", cls=KafkaCommand)
def describe(
    client: Client,
    transactional_id: Annotated[str, typer.Argument(metavar="ID", help="Transactional id of a producer.")],
    as_json: Json = False,
) -> None:
    """Show the state of a transactional id, and the partitions of its transaction.

    While the transaction is being completed, only the partitions without a marker are listed.

    \b
    Example:
      millstream transactions describe billing-1
    """
    described = _as_object(describe_transaction(client, transactional_id))
    if as_json:
        show_json(described)
    else:
        columns = {name: name.replace("_", " ").upper() for name in described}
        show_rows([described], columns=columns, as_json=False)


def _as_object(described: DescribedTransaction) -> dict[str, object]:
    state = described.state
    return {
        "transactional_id": state.transactional_id,
        "state": state.transaction_state,
        "producer_id": state.producer_id,
        "producer_epoch": state.producer_epoch,
        "timeout_ms": state.transaction_timeout_ms,
        # The response has -1 if no transaction was started yet.
        "start_ms": state.transaction_start_time_ms if state.transaction_start_time_ms >= 0 else None,
        "coordinator": described.coordinator,
        "partitions": partition_names(described.partitions),
    }


@app.command("find-hanging", cls=KafkaCommand)
def find_hanging(
    client: Client,
    topic: Annotated[str | None, typer.Argument(help="Search only this topic.")] = None,
    partition: Annotated[
        int | None, typer.Option("--partition", "-p", min=0, help="Search only this partition of the topic.")
    ] = None,
    max_timeout: Annotated[
        int,
        typer.Option(
            "--max-transaction-timeout", min=0, metavar="MINUTES", help="Ignore transactions with newer records."
        ),
    ] = 0,
    with_all: Annotated[bool, typer.Option("--all", help="Also list the open ones that do not hang.")] = False,
    as_json: Json = False,
) -> None:
    """Find transactions that are open in a partition, but unknown to their coordinator.

    Consumers with isolation.level=read_committed cannot read past such a transaction until it is aborted.

    \b
    Examples:
      millstream transactions find-hanging
      millstream transactions find-hanging orders --partition 0
    """
    if topic is None and partition is not None:
        raise typer.BadParameter("name the topic too", param_hint="--partition")
    partitions = _partitions(client, topic, partition)
    still_open = blocking_transactions(client, partitions, sees_all_ids=may_describe_all_ids(client))
    # Without a timeout, timestamps do not count: they may lie in the future.
    oldest_ms = time.time() * 1000 - max_timeout * 60_000 if max_timeout else math.inf
    found = [one for one in still_open if (with_all or not one.known) and one.producer.last_timestamp <= oldest_ms]
    columns = {
        "topic": "TOPIC",
        "partition": "PARTITION",
        "start_offset": "START OFFSET",
        "producer_id": "PRODUCER ID",
        "producer_epoch": "PRODUCER EPOCH",
        "idle_s": "IDLE SECONDS",
        "state": "STATE",
        **({"transactional_id": "TRANSACTIONAL ID"} if with_all else {}),
    }
    rows = [_hanging_row(one) for one in found]
    show_rows(rows, columns=columns, as_json=as_json, empty="There are no hanging transactions.")
    for obstacle in dict.fromkeys(one.obstacle for one in found if one.doubt):
        warn(obstacle)
    if not found and (names := partition_names(dict.fromkeys((one.topic, one.partition) for one in still_open))):
        say(
            f"Transactions are open in {name_partitions(names)}. They hold back read_committed consumers too, until "
            "their producer or their timeout ends them: add --all to list them."
        )


def _partitions(client: Client, topic: str | None, partition: int | None) -> list[TopicPartition]:
    if topic is not None and partition is not None:
        return [(topic, partition)]
    topics = client.topics(None if topic is None else [topic])
    leaders = {(found.name or "", one.partition_index): one.leader_id for found in topics for one in found.partitions}
    if offline := [one for one, leader in leaders.items() if leader < 0]:
        say(f"Left out {counted(len(offline), 'partition')} without a leader: see `millstream cluster health`.")
    return [one for one, leader in leaders.items() if leader >= 0]


def _hanging_row(found: BlockingTransaction) -> dict[str, object]:
    return {
        "topic": found.topic,
        "partition": found.partition,
        "start_offset": found.producer.current_txn_start_offset,
        "producer_id": found.producer.producer_id,
        "producer_epoch": found.producer.producer_epoch,
        "coordinator_epoch": found.producer.coordinator_epoch,
        "idle_s": max(0, round(time.time() - found.producer.last_timestamp / 1000)),
        "state": found.state,
        "transactional_id": found.known.transactional_id if found.known else None,
    }


@app.command("abort", cls=KafkaCommand)
def abort(
    client: Client,
    topic: Annotated[str, typer.Argument(help="Topic of the transaction.")],
    partition: Annotated[int, typer.Option("--partition", "-p", min=0, help="Partition of the transaction.")],
    start_offset: Annotated[
        int, typer.Option("--start-offset", min=0, help="The first offset of the transaction, from find-hanging.")
    ],
    accept_loss: Annotated[
        bool, typer.Option("--accept-loss", help="Abort it in this partition although it may be committed in others.")
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Abort a transaction that blocks the consumers of a partition.

    If its coordinator knows it, it is aborted in all its partitions, and its producer is fenced.

    \b
    Example:
      millstream transactions abort orders --partition 0 --start-offset 1234
    """
    sees_all_ids = may_describe_all_ids(client)
    try:
        plan = plan_abort(
            client, (topic, partition), start_offset, sees_all_ids=sees_all_ids, accepts_doubt=accept_loss
        )
    except MayBeCommitted as error:
        raise ClientError(f"{error}. To abort it anyway, add --accept-loss") from None
    if dry_run:
        show_dry_run(plan, as_json=as_json)
        return
    obtain_consent(plan, yes=yes or accept_loss)
    plan.apply(client, REPORT)
    found = plan.found
    producer_id, place = found.producer.producer_id, "all its partitions" if found.known else f"{topic}-{partition}"
    show_result(
        {"topic": topic, "partition": partition, "start_offset": start_offset, "producer_id": producer_id},
        f"Aborted the transaction of producer {producer_id} in {place}.",
        as_json=as_json,
    )
