"""`millstream quorum`: show, add and remove the voters of the controller quorum."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Annotated

import typer

from millstream.broker.client.client import Client, parse_addresses
from millstream.broker.client.quorum import Quorum, describe_quorum, directory_id_of, find_replica
from millstream.broker.health.cluster import controller_findings
from millstream.broker.health.quorum import QuorumState
from millstream.broker.tools.cli.options import DryRun, Json, NodeId
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import say, show, show_rows
from millstream.protocol.messages.quorum import (
    ReplicaState,
)

app = typer.Typer(
    cls=KafkaGroup, no_args_is_help=True, help="Show, add and remove the voters of the controller quorum."
)


@app.command("describe", cls=KafkaCommand)
def describe(
    client: Client,
    status: Annotated[bool, typer.Option("--status", help="Print a summary like kafka-metadata-quorum.")] = False,
    as_json: Json = False,
) -> None:
    """Show the active controller, the other voters, and the nodes that only read the metadata log.

    The lag is the number of entries that a node has not received yet.

    \b
    Example:
      millstream quorum describe
    """
    quorum = client.retry(lambda: describe_quorum(client))
    cluster_id = client.metadata([]).cluster_id if status else None
    if status:
        show(f"ClusterId:              {cluster_id}", *_summary(quorum))
        return
    rows = [_row(quorum, replica, "voter") for replica in quorum.state.current_voters]
    rows += [_row(quorum, replica, "observer") for replica in quorum.state.observers]
    columns = {"node_id": "NODE", "role": "ROLE", "lag": "LAG", "address": "ADDRESS"}
    show_rows(rows, columns=columns, as_json=as_json)


def _row(quorum: Quorum, replica: ReplicaState, role: str) -> dict[str, object]:
    return {
        "node_id": replica.replica_id,
        "role": "leader" if replica.replica_id == quorum.state.leader_id else role,
        "lag": quorum.lag(replica),
        "address": quorum.listeners.get(replica.replica_id, "").partition("://")[2] or None,
    }


def _summary(quorum: Quorum) -> Iterator[str]:
    """The output of `kafka-metadata-quorum describe --status`, without its first line, the cluster id."""
    state = quorum.state
    slowest = min(state.current_voters, key=lambda voter: voter.log_end_offset)
    leader = find_replica(state.current_voters, state.leader_id) or slowest
    yield f"LeaderId:               {state.leader_id}"
    yield f"LeaderEpoch:            {state.leader_epoch}"
    yield f"HighWatermark:          {state.high_watermark}"
    yield f"MaxFollowerLag:         {leader.log_end_offset - slowest.log_end_offset}"
    yield f"MaxFollowerLagTimeMs:   {leader.last_caught_up_timestamp - slowest.last_caught_up_timestamp}"
    yield f"CurrentVoters:          {json.dumps([_node(quorum, voter) for voter in state.current_voters])}"
    yield f"CurrentObservers:       {json.dumps([_node(quorum, observer) for observer in state.observers])}"


def _node(quorum: Quorum, replica: ReplicaState) -> dict[str, object]:
    node = {"id": replica.replica_id, "directoryId": directory_id_of(replica)}
    listener = quorum.listeners.get(replica.replica_id)
    return node if listener is None else {**node, "endpoints": [listener]}


@app.command("add", cls=KafkaCommand)
def add(
    client: Client,
    node: NodeId,
    address: Annotated[
        str | None,
        typer.Option("--address", metavar="HOST:PORT", help="Its controller listener. Only Apache Kafka needs this."),
    ] = None,
    dry_run: DryRun = False,
) -> None:
    """Make a running controller a voter. Three voters tolerate one failure, and five tolerate two.

    \b
    Example:
      millstream quorum add 4
    """
    from millstream.broker.operations.voters import plan_addition
    from millstream.broker.tools.cli.plans import REPORT, show_dry_run

    addresses = [] if address is None else parse_addresses(address)
    if len(addresses) > 1:
        raise typer.BadParameter("a node has one controller listener", param_hint="--address")
    plan = plan_addition(client, node, addresses[0] if addresses else None)
    if dry_run:
        show_dry_run(plan)
        return
    plan.apply(client, REPORT)
    say(f"Node {node} is a voter.")


@app.command("remove", cls=KafkaCommand)
def remove(
    client: Client,
    node: NodeId,
    directory_id: Annotated[
        str | None,
        typer.Option("--directory-id", metavar="ID", help="Refuse if the data directory of the node has another id."),
    ] = None,
    dry_run: DryRun = False,
) -> None:
    """Remove a controller from the voters. Do this before you stop it permanently.

    First add another controller: with two voters, the cluster stops when one of them fails.

    \b
    Example:
      millstream quorum remove 4
    """
    from millstream.broker.operations.voters import plan_removal
    from millstream.broker.tools.cli.plans import REPORT, show_dry_run

    plan = plan_removal(client, node, directory_id)
    if dry_run:
        show_dry_run(plan)
        return
    quorum = plan.apply(client, REPORT).done
    machine_count = len(client.retry(lambda: client.metadata([])).brokers)
    say(f"Node {node} is no longer a voter.")
    # Assume that all voters are available: right after an election, the active controller has no news of them yet.
    voters = frozenset(voter.replica_id for voter in quorum.state.current_voters)
    left = QuorumState(quorum.state.leader_id, voters, available=voters)
    for finding in controller_findings(left, machine_count=machine_count):
        say(f"Warning: {finding.text}")
