"""`millstream partitions`: move partitions between nodes, elect their leaders, and check their files."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import asdict
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.moves import Move
from millstream.broker.client.offsets import end_offsets, epoch_end, replica_ends
from millstream.broker.client.partition_plans import Plan
from millstream.broker.client.reassignments import elect_leaders, running_moves
from millstream.broker.operations.rewinding import rewind_positions
from millstream.broker.text import size_text
from millstream.broker.tools.cli.kafka_tools.invocation import imitated_tool
from millstream.broker.tools.cli.options import (
    Json,
    NamedPartitions,
    NodeId,
    Throttle,
    Yes,
    confirm,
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
from millstream.broker.tools.cli.partitions.moves import (
    available_nodes,
    cancel_moves,
    hidden_partitions,
    make_moves,
    moves_of,
    new_plan,
    wait_for_moves,
)
from millstream.broker.topic_names import is_internal, name_partitions
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

# The end offset of each running replica, by partition and node id.
ReplicaEnds = dict[TopicPartition, dict[int, int]]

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

    Without --execute, only show what would move. Clients can use the partitions during the move.

    \b
    Examples:
      millstream partitions balance
      millstream partitions balance --execute --throttle 50000000
    """
    plan = new_plan(client)
    plan.balance()
    _run(client, plan, wanted=execute, throttle=throttle, as_json=as_json)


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
    from millstream.broker.tools.cli.cluster.findings import fenced_brokers

    plan = new_plan(client)
    available = client.brokers()
    leaving = plan.nodes_with(node)
    if node not in available:
        if not plan.partitions_on(leaving) and node not in fenced_brokers(client):
            raise ClientError(f"there is no node {node}; the available nodes are: {', '.join(map(str, available))}")
        say(f"Node {node} is not available.")
    if others := leaving - {node}:
        say(f"Node {node} shares its machine with {' and '.join(map(str, sorted(others)))}, which are drained as well.")
    moves: list[Move] = []
    for _ in range(DRAIN_ROUNDS_MAX):
        plan.place(plan.partitions_on(leaving), [one for one in client.brokers() if one not in leaving])
        moves += _show_and_make(client, plan, wanted=execute, throttle=throttle, as_json=as_json)
        if not execute or not (plan := new_plan(client)).partitions_on(leaving):
            break
        say(f"Node {node} has received {counted(len(plan.partitions_on(leaving)), 'partition')} meanwhile.")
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
    plan = new_plan(client)
    plan.place(named_partitions(client, partitions), nodes, replica_count=replicas)
    _run(client, plan, wanted=execute, throttle=throttle, as_json=as_json)


def _run(client: Client, plan: Plan, *, wanted: bool, throttle: int | None, as_json: bool) -> None:
    moves = _show_and_make(client, plan, wanted=wanted, throttle=throttle, as_json=as_json)
    _summarize(moves, wanted=wanted, as_json=as_json)


def _show_and_make(client: Client, plan: Plan, *, wanted: bool, throttle: int | None, as_json: bool) -> list[Move]:
    """Show the moves of the plan. If `wanted`, also make them."""
    moves = moves_of(client, plan)
    if not as_json:
        columns = {"topic": "TOPIC", "partition": "PARTITION", "before": "BEFORE", "after": "AFTER", "bytes": "BYTES"}
        show_rows([asdict(move) for move in moves], columns=columns, as_json=False, empty="No partition has to move.")
    if moves and wanted:
        make_moves(client, moves, throttle=throttle)
    return moves


def _summarize(moves: list[Move], *, wanted: bool, as_json: bool) -> None:
    copied = sum(move.bytes or 0 for move in moves)
    if as_json:
        show_json({"executed": wanted, "bytes": copied, "partitions": [asdict(move) for move in moves]})
    elif moves and wanted:
        say(f"Moved {counted(len(moves), 'partition')}.")
    elif moves:
        say(f"This was a dry run. To copy {size_text(copied)} and move the partitions, add --execute.")


@app.command("progress")
def progress(client: Client) -> None:
    """Wait until no partition is moving, and then remove the throttle.

    Needed only if the command that started the moves was interrupted.

    \b
    Example:
      millstream partitions progress
    """
    moving = running_moves(client)
    if moving:
        say(f"{counted(len(moving), 'partition')} moving: {', '.join(partition_names(sorted(moving)))}.")
    wait_for_moves(client)
    say("No partition is moving.")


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
    cancelled = partition_names(cancel_moves(client, named_partitions(client, partitions) if partitions else None))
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
    wanted = named_partitions(client, partitions) if partitions else None
    ends: ReplicaEnds = {}
    if unclean:
        wanted = _without_leader(client, wanted)
        ends = _ends_of_replicas(client, wanted)
        _say_losses(ends)
        if wanted and not yes:
            _confirm(wanted)
    elected, failures = elect_leaders(client, wanted, unclean=unclean) if wanted != [] else ([], [])
    if as_json:
        show_json({"elected": partition_names(elected), "failed": [str(failure) for failure in failures]})
    elif elected:
        say(f"New leaders: {', '.join(partition_names(elected))}.")
    elif not failures:
        say("No partition needed another leader.")
    if unclean and not imitated_tool():
        _rewind_groups(client, {one: ends[one] for one in elected if not is_internal(one[0])})
    raise_all(failures)


def _without_leader(client: Client, wanted: list[TopicPartition] | None) -> list[TopicPartition]:
    leaderless = [
        (topic.name or "", partition.partition_index)
        for topic in client.topics(None)
        for partition in topic.partitions
        if partition.leader_id < 0
    ]
    return sorted(key for key in leaderless if wanted is None or key in wanted)


def _ends_of_replicas(client: Client, partitions: list[TopicPartition]) -> ReplicaEnds:
    ends: ReplicaEnds = {one: {} for one in partitions}
    for node_id in sorted(client.brokers()) if partitions else ():
        with suppress(ClientError):
            for one, end in replica_ends(client, node_id, partitions).items():
                ends[one][node_id] = end
    return ends


def _say_losses(ends: ReplicaEnds) -> None:
    """Say where the running replicas end. Only the missing ones know how many records came after that."""
    for name, of_nodes in zip(partition_names(ends), ends.values(), strict=True):
        found = [f"from offset {end} on if node {node_id} leads" for node_id, end in of_nodes.items()]
        if found:
            say(f"{name} loses any records {', or '.join(found)}.")
        else:
            say(f"{name} may lose all records that are not in an object store: no running replica reports any.")


def _rewind_groups(client: Client, ends: ReplicaEnds) -> None:
    """New records get the offsets of the lost ones, and a group that has read those would skip the new ones."""

    def ends_of_leaders() -> dict[TopicPartition, int]:
        topics = client.topics(sorted({topic for topic, _ in ends}))
        found = {(topic.name, each.partition_index): each for topic in topics for each in topic.partitions}
        if any(found[one].leader_id < 0 for one in ends):
            raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE)
        known = {one: ends[one][found[one].leader_id] for one in ends if found[one].leader_id in ends[one]}
        for one in ends.keys() - known.keys():
            # Waiting producers write at once, so ask where the log ended before the election.
            if (end := epoch_end(client, one, found[one].leader_epoch - 1)[1]) >= 0:
                known[one] = end
        return known | end_offsets(client, ends.keys() - known.keys())

    try:
        rewound = rewind_positions(client, client.retry(ends_of_leaders)) if ends else []
    except (ClientError, KafkaError) as error:
        raise ClientError(
            f"the leaders were elected, but groups may skip new records: {error}. Before producers continue, run "
            "`millstream groups reset-offsets --all-groups --all-topics --beyond-end --execute`"
        ) from None
    for group, (topic, index), former, end in rewound:
        say(f"Group {group} goes back from offset {former} to {end} in {topic}-{index}.")


def _confirm(partitions: list[TopicPartition]) -> None:
    say(
        f"These partitions have no leader: {', '.join(partition_names(partitions))}. The elected replicas may lack "
        "acknowledged records, which are then lost permanently. If you can start a missing node again, do that instead."
    )
    confirm(partition_checks.CONFIRMATION, otherwise="no leader was elected")
