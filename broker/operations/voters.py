"""Adds a controller to the voters of the quorum, or removes one."""

from __future__ import annotations

from dataclasses import dataclass

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, check
from millstream.broker.client.quorum import Quorum, describe_quorum, directory_id_of, find_replica
from millstream.broker.operations.plan import SILENT, Plan, Report, Result
from millstream.protocol import ErrorCode
from millstream.protocol.messages.quorum import (
    AddRaftVoterRequest,
    AddRaftVoterResponse,
    Listener,
    RemoveRaftVoterRequest,
    RemoveRaftVoterResponse,
    ReplicaState,
)

CONTROLLER_LISTENER = "CONTROLLER"


@dataclass(frozen=True, slots=True, kw_only=True)
class VoterAddition(Plan):
    """`observer` is None if the node is a voter already. Only Apache Kafka needs its `address`."""

    observer: ReplicaState | None
    address: tuple[str, int] | None = None

    def apply(self, client: Client, report: Report = SILENT) -> Result[None]:
        if self.observer is None:
            return Result(None)
        listeners = []
        if self.address is not None:
            listeners = [Listener(name=CONTROLLER_LISTENER, host=self.address[0], port=self.address[1])]
        request = AddRaftVoterRequest(
            cluster_id=None,
            timeout_ms=client.timeout_ms,
            voter_id=self.observer.replica_id,
            voter_directory_id=self.observer.replica_directory_id,
            listeners=listeners,
        )
        response = client.send_to_any(request, AddRaftVoterResponse)
        # DUPLICATE_VOTER counts as success: a retried request gets it if the first attempt worked.
        if response.error_code != ErrorCode.DUPLICATE_VOTER:
            check(response.error_code, response.error_message, about=f"node {self.observer.replica_id}")
        return Result(None)


def plan_addition(client: Client, node: int, address: tuple[str, int] | None = None) -> VoterAddition:
    quorum = client.retry(lambda: describe_quorum(client))
    observer = find_replica(quorum.state.observers, node)
    if observer is None and find_replica(quorum.state.current_voters, node) is None:
        raise ClientError(f"node {node} does not read the metadata log; start it as a controller of this cluster")
    return VoterAddition(title=f"Make node {node} a voter", observer=observer, address=address)


@dataclass(frozen=True, slots=True, kw_only=True)
class VoterRemoval(Plan):
    voter: ReplicaState

    def apply(self, client: Client, report: Report = SILENT) -> Result[Quorum]:
        """Returns the quorum that is left."""
        node, directory_id = self.voter.replica_id, self.voter.replica_directory_id
        request = RemoveRaftVoterRequest(cluster_id=None, voter_id=node, voter_directory_id=directory_id)
        response = client.send_to_any(request, RemoveRaftVoterResponse)
        # Ignore an error if the node is no longer a voter. An active controller that removes itself steps down, so its
        # answer is lost and the retry fails.
        quorum = client.retry(lambda: describe_quorum(client))
        if find_replica(quorum.state.current_voters, node) is not None:
            check(response.error_code, response.error_message, about=f"node {node}")
        return Result(quorum)


def plan_removal(client: Client, node: int, directory_id: str | None = None) -> VoterRemoval:
    """With `directory_id`, raises ClientError if the data directory of the node has another id."""
    quorum = client.retry(lambda: describe_quorum(client))
    voter = find_replica(quorum.state.current_voters, node)
    if voter is None:
        raise ClientError(f"node {node} is not a voter")
    if directory_id not in (None, directory_id_of(voter)):
        raise ClientError(f"the data directory of node {node} has the id {directory_id_of(voter)}")
    _require_majority_without(quorum, node)
    return VoterRemoval(title=f"Remove node {node} from the voters", voter=voter)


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
