"""Administrators that create and delete topics, elect leaders and move replicas."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.replicas import (
    AlterPartitionReassignmentsRequest,
    ElectLeadersRequest,
    PartitionResult,
    ReassignablePartition,
    ReassignableTopic,
    TopicPartitions,
)
from millstream.protocol.messages.topics import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
    DeleteTopicsRequest,
    DeleteTopicState,
)
from simulation.clients.client import REQUEST_TIMEOUT_S, Client, ClientContext
from simulation.clients.connection import Address, Connection, Disconnected, NeverSent
from simulation.invariants.history import Outcome

# Types of elections.
PREFERRED, UNCLEAN = 0, 1
TIMEOUT_MS = int((REQUEST_TIMEOUT_S - 1.0) * 1000)

# The topic is now as requested. If a broker forwarded the request twice, the second attempt returns such an error.
DONE_ERRORS = frozenset({ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION})
# The request certainly changed nothing. After any other error, the change may still happen.
REJECTIONS = frozenset({ErrorCode.INVALID_REPLICATION_FACTOR})


async def admin_create_topic(
    address: Address, name: str, partitions: int, replication_factor: int, configs: Mapping[str, str] | None = None
) -> ErrorCode:
    """Send one CreateTopics request. Raises Disconnected."""
    connection = await Connection.open(address, "admin", 0)
    try:
        return await _create(connection, name, partitions, replication_factor, configs)
    finally:
        connection.close()


async def admin_move_replicas(address: Address, partition: TopicPartition, replicas: list[int]) -> ErrorCode:
    """Send one reassignment request, without waiting for its completion. Raises Disconnected."""
    connection = await Connection.open(address, "admin", 0)
    try:
        response = await connection.call(
            reassignment_request(partition, replicas), version=1, within_s=REQUEST_TIMEOUT_S
        )
        return ErrorCode(response.error_code or response.responses[0].partitions[0].error_code)
    finally:
        connection.close()


async def admin_elect_unclean(address: Address, partition: TopicPartition) -> PartitionResult:
    """Accept a leader that is not in sync. Raises Disconnected."""
    connection = await Connection.open(address, "admin", 0)
    try:
        response = await connection.call(election_request(partition, UNCLEAN), version=2, within_s=REQUEST_TIMEOUT_S)
        result: PartitionResult = response.replica_election_results[0].partition_result[0]
        return result
    finally:
        connection.close()


async def _create(
    connection: Connection,
    name: str,
    partitions: int,
    replication_factor: int,
    configs: Mapping[str, str] | None = None,
) -> ErrorCode:
    request = create_request(name, partitions, replication_factor)
    request.topics[0].configs = [CreatableTopicConfig(name=key, value=value) for key, value in (configs or {}).items()]
    response = await connection.call(request, version=7, within_s=REQUEST_TIMEOUT_S)
    return ErrorCode(response.topics[0].error_code)


class TopicClient(Client):
    """Creates and deletes topics with a few names that no other client uses."""

    def __init__(
        self,
        name: str,
        context: ClientContext,
        topics: Sequence[str],
        *,
        pause_s: float = 0.5,
        replication_factor: int = 3,
    ) -> None:
        super().__init__(name, context)
        self.topics = list(topics)
        self.pause_s = pause_s
        self.replication_factor = replication_factor

    async def run(self) -> None:
        while not self.is_stopping:
            name, creates = self.rng.choice(self.topics), self.rng.random() < 0.6
            await self._change(name, creates)
            await self.pause(self.rng.expovariate(1 / self.pause_s))
        self.close()

    async def _change(self, name: str, creates: bool) -> None:
        """Make one attempt and record its outcome."""
        try:
            connection = await self.connection_to(self.any_address())
        except NeverSent:
            return
        change = self.history.begin_topic_change(self.name, name, creates=creates)
        try:
            if creates:
                error = await _create(connection, name, self.rng.randint(1, 2), self.replication_factor)
            else:
                error = await self._delete(connection, name)
        except NeverSent:
            self.history.end_topic_change(change, Outcome.FAILED)
        except Disconnected:
            self.history.end_topic_change(change, Outcome.UNKNOWN)
        else:
            known = Outcome.ACKNOWLEDGED if error in DONE_ERRORS else Outcome.FAILED
            self.history.end_topic_change(change, known if error in DONE_ERRORS | REJECTIONS else Outcome.UNKNOWN)

    async def _delete(self, connection: Connection, name: str) -> ErrorCode:
        response = await connection.call(delete_request(name), version=6, within_s=REQUEST_TIMEOUT_S)
        return ErrorCode(response.responses[0].error_code)


class ReplicaMover(Client):
    """Elects preferred leaders and moves replicas between brokers. Errors are ignored."""

    def __init__(
        self,
        name: str,
        context: ClientContext,
        partitions: Sequence[TopicPartition],
        *,
        node_ids: Sequence[int],
        replication_factor: int,
        pause_s: float = 0.7,
    ) -> None:
        super().__init__(name, context)
        self.partitions = list(partitions)
        self.node_ids = list(node_ids)
        self.replication_factor = replication_factor
        self.pause_s = pause_s
        # The number of successful operations by kind, so that tests can check that something was moved.
        self.done: dict[str, int] = {"elected": 0, "moved": 0, "cancelled": 0}

    async def run(self) -> None:
        while not self.is_stopping:
            with contextlib.suppress(Disconnected):  # the next operation does not depend on this one
                await self._act(await self.connection_to(self.any_address()))
            await self.pause(self.rng.expovariate(1 / self.pause_s))
        self.close()

    async def _act(self, connection: Connection) -> None:
        """Move a partition to random brokers, and sometimes cancel the move or elect the preferred leader."""
        partition, then = self.rng.choice(self.partitions), self.rng.random()
        if then < 0.8:
            replicas = self.rng.sample(self.node_ids, self.replication_factor)
            await self._ask(connection, "moved", reassignment_request(partition, replicas), version=1)
        if then < 0.2:
            await self._ask(connection, "cancelled", reassignment_request(partition, None), version=1)
        elif then > 0.5:
            await self._ask(connection, "elected", election_request(partition, PREFERRED), version=2)

    async def _ask(self, connection: Connection, what: str, request: Any, *, version: int) -> None:
        response = await connection.call(request, version=version, within_s=REQUEST_TIMEOUT_S)
        if response.error_code != ErrorCode.NONE:
            return
        if isinstance(request, ElectLeadersRequest):
            errors = [each.error_code for topic in response.replica_election_results for each in topic.partition_result]
        else:
            errors = [each.error_code for topic in response.responses for each in topic.partitions]
        self.done[what] += errors.count(ErrorCode.NONE)


def create_request(name: str, partitions: int, replication_factor: int) -> CreateTopicsRequest:
    topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=replication_factor)
    return CreateTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_MS)


def delete_request(name: str) -> DeleteTopicsRequest:
    return DeleteTopicsRequest(topics=[DeleteTopicState(name=name)], timeout_ms=TIMEOUT_MS)


def election_request(partition: TopicPartition, election_type: int) -> ElectLeadersRequest:
    partitions = [TopicPartitions(topic=partition[0], partitions=[partition[1]])]
    return ElectLeadersRequest(election_type=election_type, topic_partitions=partitions, timeout_ms=TIMEOUT_MS)


def reassignment_request(partition: TopicPartition, replicas: list[int] | None) -> AlterPartitionReassignmentsRequest:
    partitions = [ReassignablePartition(partition_index=partition[1], replicas=replicas)]
    topics = [ReassignableTopic(name=partition[0], partitions=partitions)]
    return AlterPartitionReassignmentsRequest(timeout_ms=TIMEOUT_MS, topics=topics)
