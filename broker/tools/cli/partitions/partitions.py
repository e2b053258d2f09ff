"""`millstream partitions`: move partitions between nodes, elect their leaders, and check their files."""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.reassignments import running_moves
from millstream.broker.client.sizes import replica_sizes
from millstream.broker.operations.elections import plan_election
from millstream.broker.operations.moves import (
    available_nodes,
    cancel_moves,
    full_sizes,
    hidden_partitions,
    moves_of,
    new_placement,
    plan_moves,
    wait_for_moves,
)
from millstream.broker.operations.placement import Move, Placement
from millstream.broker.text.printing import size_text
from millstream.broker.text.topic_names import name_partitions
from millstream.broker.tools.cli.kafka_tools.invocation import imitated_tool
from millstream.broker.tools.cli.options import (
    DryRun,
    Json,
    NamedPartitions,
    NodeId,
    Throttle,
    Yes,
    named_partitions,
    parse_nodes,
)
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import (
    counted,
    partition_names,
    raise_all,
    say,
    show_json,
    show_result,
    show_rows,
)
from millstream.broker.tools.cli.partitions import checks as partition_checks
from millstream.broker.tools.cli.partitions import reassignments
from millstream.broker.tools.cli.partitions.moves import end_throttle, showing_progress
from millstream.broker.tools.cli.partitions.sizes import sizes
from millstream.broker.tools.cli.plans import REPORT, obtain_consent, show_dry_run

app = typer.Typer(
    cls=KafkaGroup,
    no_args_is_help=True,
    help="Move partitions between nodes, elect their leaders, and check their files.",
)

# How often `drain` moves partitions. Topics that are created during one round may need another.
DRAIN_ROUNDS_MAX = 10

Execute = Annotated[
    bool, typer.Option("--execute/--dry-run", help="Move the partitions, or only show what would move.")
]
Partitions = Annotated[
    list[str] | None,
    typer.Argument(metavar="TOPIC[:PARTITION,...]", help="Topics, or some of their partitions. Default: all."),
]


@app.command("balance")
def balance(client: Client, execute: Execute = False, throttle: Throttle = None, as_json: Json = False) -> None:
    """Spread all partitions evenly over the nodes, for example after a node was added.

    The replicas and leaders of each topic are spread, and then those of all topics together.

    Without --execute, only show what would move. Clients can use the partitions during the move.

    \b
    Examples:
      millstream partitions balance
      millstream partitions balance --execute --throttle 50000000
    """
    plan = new_placement(client)
    plan.balance()
    moves = _show_and_make(client, plan, wanted=execute, throttle=throttle, as_json=as_json)
    _summarize(moves, wanted=execute, as_json=as_json)


@app.command("drain")
def drain(
    client: Client,
    node: NodeId,
    execute: Execute = False,
    throttle: Throttle = None,
    as_json: Json = False,
) -> None:
    """Move all partitions away from a node, so that it can be removed.

    Without --execute, only show what would move. With it, end when the node is empty. Later topics may use it until it
    is stopped. Other nodes on the same machine (broker.machine) are drained, too.

    \b
    Examples:
      millstream partitions drain 3
      millstream partitions drain 3 --execute
    """
    plan = new_placement(client)
    leaving = plan.nodes_with(node)
    plan.drain(node, client.brokers())
    if node not in client.brokers():
        say(f"Node {node} is not available.")
    if others := leaving - {node}:
        say(f"Node {node} shares its machine with {' and '.join(map(str, sorted(others)))}, which are drained as well.")
    moves: list[Move] = []
    for _ in range(DRAIN_ROUNDS_MAX):
        moves += _show_and_make(client, plan, wanted=execute, throttle=throttle, as_json=as_json)
        if not execute or not (plan := new_placement(client)).partitions_on(leaving):
            break
        plan.drain(node, client.brokers())
        if not plan.changes():
            raise ClientError(
                f"node {node} still has {name_partitions(partition_names(plan.left_out))}, without a leader: start the "
                "nodes that have the records, and drain it again"
            )
        say(f"Node {node} has received {counted(len(plan.changes()), 'partition')} meanwhile.")
    else:
        left = name_partitions(partition_names(plan.partitions_on(leaving)))
        raise ClientError(f"node {node} keeps getting new partitions, and still has {left}: drain it again")
    if execute and (hidden := hidden_partitions(client, plan, leaving)):
        raise ClientError(
            f"node {node} still has {name_partitions(partition_names(hidden))}: "
            "drain it as a user who may describe all topics"
        )
    _summarize(moves, wanted=execute, as_json=as_json)


@app.command("move")
def move(
    client: Client,
    partitions: NamedPartitions,
    to: Annotated[
        str | None, typer.Option("--to", metavar="NODE,...", help="The nodes that may have replicas. Default: all.")
    ] = None,
    replicas: Annotated[
        int | None, typer.Option("--replicas", "-r", min=1, help="New number of replicas. Default: as now.")
    ] = None,
    execute: Execute = False,
    throttle: Throttle = None,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Move partitions to certain nodes, or change their number of replicas.

    Without --execute, only show what would move. Replicas that are on one of the nodes already stay there.

    \b
    Examples:
      millstream partitions move orders --replicas 3
      millstream partitions move orders:0,1 payments --to 2,3,4 --execute
    """
    if to is None and replicas is None:
        raise typer.BadParameter("give --to, --replicas or both")
    nodes = available_nodes(client, None if to is None else parse_nodes(to))
    plan = new_placement(client)
    plan.place(named_partitions(client, partitions), nodes, replica_count=replicas)
    moves = _show_and_make(client, plan, wanted=execute, throttle=throttle, as_json=as_json, yes=yes)
    _summarize(moves, wanted=execute, as_json=as_json)


def _show_and_make(
    client: Client, plan: Placement, *, wanted: bool, throttle: int | None, as_json: bool, yes: bool = False
) -> list[Move]:
    """Show the moves of the plan. If `wanted`, also make them."""
    moves = moves_of(client, plan)
    if not as_json:
        columns = {"topic": "TOPIC", "partition": "PARTITION", "before": "BEFORE", "after": "AFTER", "bytes": "BYTES"}
        empty = "No partition can move." if plan.left_out else "No partition has to move."
        show_rows([asdict(move) for move in moves], columns=columns, as_json=False, empty=empty)
    planned = replace(plan_moves(client, moves, throttle, plan.left_out), waits=True)
    obtain_consent(planned, yes=yes or not wanted)
    if moves and wanted:
        with showing_progress(sum(move.bytes or 0 for move in moves)) as report:
            planned.apply(client, report)
    return moves


def _summarize(moves: list[Move], *, wanted: bool, as_json: bool) -> None:
    copied = None if any(move.bytes is None for move in moves) else sum(move.bytes or 0 for move in moves)
    if as_json:
        show_json({"executed": wanted, "bytes": copied, "partitions": [asdict(move) for move in moves]})
    elif moves and wanted:
        say(f"Moved {counted(len(moves), 'partition')}.")
    elif moves:
        amount = "an unknown number of bytes" if copied is None else size_text(copied)
        say(f"This was a dry run. To copy {amount} and move the partitions, add --execute.")


@app.command("progress")
def progress(client: Client) -> None:
    """Wait until no partition is moving.

    Needed only if the command that started the moves was interrupted.

    \b
    Example:
      millstream partitions progress
    """
    moving = running_moves(client)
    if moving:
        say(f"{counted(len(moving), 'partition')} moving: {', '.join(partition_names(sorted(moving)))}.")
        sizes = full_sizes(replica_sizes(client))
        with showing_progress(sum(sizes.get(key, 0) * len(adding) for key, adding in moving.items())) as report:
            wait_for_moves(client, report)
    end_throttle(client)
    say("No partition is moving.")


app.command("sizes", cls=KafkaCommand)(sizes)
app.command("check")(partition_checks.check)
app.command("plan", cls=KafkaCommand)(reassignments.plan)
app.command("apply", cls=KafkaCommand)(reassignments.apply)
app.command("status", cls=KafkaCommand)(reassignments.status)
app.command("list")(reassignments.list_moves)


@app.command("cancel", cls=KafkaCommand)
def cancel(client: Client, partitions: Partitions = None, as_json: Json = False) -> None:
    """Stop moving partitions. They stay on the nodes where they were before.

    \b
    Example:
      millstream partitions cancel
    """
    moving = running_moves(client)
    named = set(named_partitions(client, partitions) if partitions else moving)
    chosen = [key for key in moving if key in named]
    cancel_moves(client, chosen)
    if len(chosen) == len(moving):
        end_throttle(client)
    cancelled = partition_names(chosen)
    nothing = "None of these partitions is moving." if partitions else "No partition is moving."
    show_result(
        {"cancelled": cancelled}, f"Cancelled: {', '.join(cancelled)}." if cancelled else nothing, as_json=as_json
    )


@app.command("elect-leaders", cls=KafkaCommand)
def elect(
    client: Client,
    partitions: Partitions = None,
    unclean: Annotated[
        bool,
        typer.Option(
            "--unclean",
            help="For partitions without a leader: elect a replica that is not in sync. Records may be lost.",
        ),
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Make the first replica of each partition its leader again, if it is in sync.

    With --unclean, partitions without a leader become available again with the records that are left. This also helps
    if the node that a partition waits for has lost its files. The replica with the most records leads. The command asks
    for a confirmation, and reads it from standard input. Groups that have read lost records go back to the new end.

    \b
    Examples:
      millstream partitions elect-leaders
      millstream partitions elect-leaders orders:0 --unclean
    """
    plan = plan_election(client, named_partitions(client, partitions) if partitions else None, unclean=unclean)
    if dry_run:
        show_dry_run(plan, as_json=as_json)
        return
    obtain_consent(plan, yes=yes)
    result = replace(plan, rewinds_groups=not imitated_tool()).apply(client, REPORT)
    elected, failures = result.done.partitions, result.failures
    if as_json:
        show_json({"elected": partition_names(elected), "failed": [str(failure) for failure in failures]})
    elif elected:
        say(f"New leaders: {', '.join(partition_names(elected))}.")
    elif not failures:
        say("No partition needed another leader.")
    for group, (topic, index), former, end in result.done.rewound:
        say(f"Group {group} goes back from offset {former} to {end} in {topic}-{index}.")
    raise_all(failures)
