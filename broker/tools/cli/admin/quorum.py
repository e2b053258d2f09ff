"""`millstream quorum`: show, add and remove the voters of the controller quorum."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from typing import Annotated

import typer

from millstream.broker.client.client import Client, parse_addresses
from millstream.broker.client.errors import ClientError, check
from millstream.broker.client.quorum import Quorum, describe_quorum
from millstream.broker.health.cluster import controller_findings
from millstream.broker.health.quorum import QuorumState
from millstream.broker.tools.cli.options import Json, NodeId
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import say, show, show_rows
from millstream.protocol import ErrorCode
from millstream.protocol.messages.quorum import (
    AddRaftVoterRequest,
    AddRaftVoterResponse,
    Listener,
    RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
    ReplicaState,
)

app = typer.Typer(
    cls=KafkaGroup, no_args_is_help=True, help="Show, add and remove the voters of the controller quorum."
)

CONTROLLER_LISTENER = "CONTROLLER"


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
    leader = _find(state.current_voters, state.leader_id) or slowest
    yield f"LeaderId:               {state.leader_id}"
    yield f"LeaderEpoch:            {state.leader_epoch}"
    yield f"HighWatermark:          {state.high_watermark}"
    yield f"MaxFollowerLag:         {leader.log_end_offset - slowest.log_end_offset}"
    yield f"MaxFollowerLagTimeMs:   {leader.last_caught_up_timestamp - slowest.last_caught_up_timestamp}"
    yield f"CurrentVoters:          {json.dumps([_node(quorum, voter) for voter in state.current_voters])}"
    yield f"CurrentObservers:       {json.dumps([_node(quorum, observer) for observer in state.observers])}"


def _node(quorum: Quorum, replica: ReplicaState) -> dict[str, object]:
    node = {"id": replica.replica_id, "directoryId": _directory_id(replica)}
    listener = quorum.listeners.get(replica.replica_id)
    return node if listener is None else {**node, "endpoints": [listener]}


def _directory_id(replica: ReplicaState) -> str:
    return base64.urlsafe_b64encode(replica.replica_directory_id).decode().rstrip("=")


@app.command("add", cls=KafkaCommand)
def add(
    client: Client,
    node: NodeId,
    address: Annotated[
        str | None,
        typer.Option("--address", metavar="HOST:PORT", help="Its controller listener. Only Apache Kafka needs this."),
    ] = None,
) -> None:
    """Make a running controller a voter. Three voters tolerate one failure, and five tolerate two.

    \b
    Example:
      millstream quorum add 4
    """
    listeners = []
    if address is not None:
        addresses = parse_addresses(address)
        if len(addresses) > 1:
            raise typer.BadParameter("a node has one controller listener", param_hint="--address")
        listeners = [Listener(name=CONTROLLER_LISTENER, host=host, port=port) for host, port in addresses]
    quorum = client.retry(lambda: describe_quorum(client))
    found = _find(quorum.state.observers, node)
    if found is None and _find(quorum.state.current_voters, node) is None:
        raise ClientError(f"node {node} does not read the metadata log; start it as a controller of this cluster")
    if found is not None:
        request = AddRaftVoterRequest(
            cluster_id=None,
            timeout_ms=client.timeout_ms,
            voter_id=node,
            voter_directory_id=found.replica_directory_id,
            listeners=listeners,
        )
        response = client.send_to_any(request, AddRaftVoterResponse)
        # DUPLICATE_VOTER counts as success: a retried request gets it if the first attempt worked.
        if response.error_code != ErrorCode.DUPLICATE_VOTER:
            check(response.error_code, response.error_message, about=f"node {node}")
    say(f"Node {node} is a voter.")


@app.command("remove", cls=KafkaCommand)
def remove(
    client: Client,
    node: NodeId,
    directory_id: Annotated[
        str | None,
        typer.Option("--directory-id", metavar="ID", help="Refuse if the data directory of the node has another id."),
    ] = None,
) -> None:
    """Remove a controller from the voters. Do this before you stop it permanently.

    First add another controller: with two voters, the cluster stops when one of them fails.

    \b
    Example:
      millstream quorum remove 4
    """
    quorum = client.retry(lambda: describe_quorum(client))
    found = _find(quorum.state.current_voters, node)
    if found is None:
        raise ClientError(f"node {node} is not a voter")
    if directory_id not in (None, _directory_id(found)):
        raise ClientError(f"the data directory of node {node} has the id {_directory_id(found)}")
    _require_majority_without(quorum, node)
    request = RemoveRaftVoterRequest(cluster_id=None, voter_id=node, voter_directory_id=found.replica_directory_id)
    response = client.send_to_any(request, RemoveRaftVoterResponse)
    # Ignore an error if the node is no longer a voter. An active controller that removes itself steps down, so its
    # answer is lost and the retry fails.
    quorum = client.retry(lambda: describe_quorum(client))
    if _find(quorum.state.current_voters, node) is not None:
        check(response.error_code, response.error_message, about=f"node {node}")
    machine_count = len(client.retry(lambda: client.metadata([])).brokers)
    say(f"Node {node} is no longer a voter.")
    # Assume that all voters are available: right after an election, the active controller has no news of them yet.
    voters = frozenset(voter.replica_id for voter in quorum.state.current_voters)
    left = QuorumState(quorum.state.leader_id, voters, available=voters)
    for finding in controller_findings(left, machine_count=machine_count):
        say(f"Warning: {finding.text}")


def _find(replicas: list[ReplicaState], node_id: int) -> ReplicaState | None:
    return next((replica for replica in replicas if replica.replica_id == node_id), None)


def _require_majority_without(quorum: Quorum, node: int) -> None:
    """Raises ClientError unless a majority of the other voters is up to date.

    Without a majority, no controller could become active, and the change could not be undone."""
    others = [replica for replica in quorum.state.current_voters if replica.replica_id != node]
    if not others:
        raise ClientError(f"node {node} is the only voter: add another controller first")
    lagging = [replica.replica_id for replica in others if quorum.lag(replica)]
    if len(others) - len(lagging) <= len(others) // 2:
        raise ClientError(
            f"without node {node}, too few voters would be available: start {', '.join(map(str, lagging))} first"
        )
