"""The base class of simulated clients: connections, metadata, retries and stopping.

Clients wait only for their connections and the event loop's time. Random numbers come from the given `Random`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from random import Random

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from simulation.clients.connection import Address, Connection, Disconnected, NeverSent
from simulation.invariants.history import History, LeaderView

METADATA_VERSION = 12
FIND_COORDINATOR_VERSION = 4
REQUEST_TIMEOUT_S = 3.0
# The pause between two attempts: longer than spreading new metadata takes, but short compared to an election.
RETRY_PAUSE_S = (0.02, 0.2)
# A cluster without faults responds long before this. After it, the client fails with `ClientStuck`.
GIVE_UP_AFTER_S = 120.0


class CoordinatorType(IntEnum):
    """What a coordinator is responsible for, in FindCoordinator requests."""

    GROUP = 0
    TRANSACTION = 1


class ClientStuck(AssertionError):
    """A client had no success for `GIVE_UP_AFTER_S`, in spite of retries."""


@dataclass(frozen=True, slots=True)
class ClientContext:
    """What a client gets from the simulation."""

    bootstrap: Sequence[Address]
    history: History
    rng: Random


class Client:
    """`run` returns some time after `stop`. Operations in progress are completed first."""

    def __init__(self, name: str, context: ClientContext) -> None:
        self.name = name
        self.history = context.history
        self.rng = context.rng
        self._bootstrap = list(context.bootstrap)
        self._addresses: dict[int, Address] = {}
        self._leaders: dict[TopicPartition, tuple[int, int]] = {}
        self._connections: dict[Address, Connection] = {}
        self._coordinators: dict[tuple[CoordinatorType, str], Address] = {}
        self.topic_ids: dict[str, bytes] = {}
        self._stopping = False
        self._stop_event: asyncio.Event | None = None

    async def run(self) -> None:
        raise NotImplementedError

    def stop(self) -> None:
        self._stopping = True
        if self._stop_event is not None:
            self._stop_event.set()

    @property
    def is_stopping(self) -> bool:
        return self._stopping

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()

    # --- time ---

    async def pause(self, seconds: float) -> None:
        """Sleep. `stop` ends the pause early."""
        if self._stop_event is None:
            self._stop_event = asyncio.Event()
        if self._stopping:
            return
        try:
            async with asyncio.timeout(seconds):
                await self._stop_event.wait()
        except TimeoutError:
            pass

    async def pause_before_retry(self) -> None:
        await asyncio.sleep(self.rng.uniform(*RETRY_PAUSE_S))

    async def retry(self, what: str, attempt: Callable[[], Awaitable[str | None]]) -> None:
        """Repeat `attempt` until it returns None. Any other result, or Disconnected, is the reason for a retry."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + GIVE_UP_AFTER_S
        while True:
            try:
                why = await attempt()
            except Disconnected as error:
                why = str(error)
            if why is None:
                return
            if loop.time() > deadline_s:
                raise ClientStuck(
                    f"a client got no response: {self.name} has tried {what} for {GIVE_UP_AFTER_S:.0f} s; "
                    f"the last error was {why}"
                )
            await self.pause_before_retry()

    # --- brokers ---

    async def connection_to(self, address: Address) -> Connection:
        """Raises NeverSent if the broker cannot be reached."""
        connection = self._connections.get(address)
        if connection is None or not connection.is_open:
            connection = await Connection.open(address, self.name, self.history.new_connection())
            self._connections[address] = connection
        return connection

    async def connection_to_node(self, node_id: int) -> Connection:
        return await self.connection_to(self._addresses[node_id])

    def any_address(self) -> Address:
        return self.rng.choice(sorted({*self._bootstrap, *self._addresses.values()}))

    def learn_address(self, node_id: int, host: str, port: int) -> None:
        self._addresses[node_id] = (host, port)

    # --- coordinators ---

    async def coordinator_of(self, key_type: CoordinatorType, key: str) -> Connection:
        """Raises NeverSent, also if there is no coordinator yet."""
        address = self._coordinators.get((key_type, key))
        if address is None:
            connection = await self.connection_to(self.any_address())
            request = FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key])
            response = await connection.call(request, version=FIND_COORDINATOR_VERSION, within_s=REQUEST_TIMEOUT_S)
            [found] = response.coordinators
            if found.error_code != ErrorCode.NONE:
                raise NeverSent(f"no coordinator: {ErrorCode(found.error_code).name}")
            address = self._coordinators[key_type, key] = (found.host, found.port)
        try:
            return await self.connection_to(address)
        except NeverSent:
            self.forget_coordinator(key_type, key)
            raise

    def forget_coordinator(self, key_type: CoordinatorType, key: str) -> None:
        self._coordinators.pop((key_type, key), None)

    # --- leaders ---

    def leader_of(self, topic_partition: TopicPartition) -> tuple[int, int] | None:
        """Returns the node id and leader epoch, or None if the leader or its address is unknown."""
        leader = self._leaders.get(topic_partition)
        return leader if leader is not None and leader[0] in self._addresses else None

    def forget_leader(self, topic_partition: TopicPartition) -> None:
        """Forget the leader but keep its epoch, so that older metadata is still ignored."""
        node_id_and_epoch = self._leaders.get(topic_partition)
        if node_id_and_epoch is not None:
            self._leaders[topic_partition] = (-1, node_id_and_epoch[1])

    async def wait_for_leader(self, topic_partition: TopicPartition) -> tuple[int, int]:
        """Refresh the metadata until the partition has a leader."""

        async def ask() -> str | None:
            if self.leader_of(topic_partition) is None:
                await self.refresh([topic_partition[0]])
            return None if self.leader_of(topic_partition) is not None else "it has no leader"

        await self.retry(f"to find the leader of {topic_partition}", ask)
        leader = self.leader_of(topic_partition)
        assert leader is not None
        return leader

    async def refresh(self, topics: Sequence[str]) -> MetadataResponse:
        """Request metadata for these topics from a random broker. Raises Disconnected."""
        connection = await self.connection_to(self.any_address())
        request = MetadataRequest(
            topics=[MetadataRequestTopic(name=name) for name in topics], allow_auto_topic_creation=False
        )
        response = await connection.call(request, version=METADATA_VERSION, within_s=REQUEST_TIMEOUT_S)
        assert isinstance(response, MetadataResponse)
        answered_by = next((node for node, at in self._addresses.items() if self._connections.get(at) is connection), 0)
        for broker in response.brokers:
            self.learn_address(broker.node_id, broker.host, broker.port)
        self._learn_leaders(response, connection.number, answered_by)
        return response

    def _learn_leaders(self, response: MetadataResponse, connection: int, node_id: int) -> None:
        for topic in response.topics:
            if topic.error_code != ErrorCode.NONE or topic.name is None:
                continue
            if self.topic_ids.get(topic.name, topic.topic_id) != topic.topic_id:
                # The topic was created again, so the leader epochs of the deleted topic do not count.
                self._leaders = {
                    topic_partition: leader
                    for topic_partition, leader in self._leaders.items()
                    if topic_partition[0] != topic.name
                }
            self.topic_ids[topic.name] = topic.topic_id
            for partition in topic.partitions:
                topic_partition, leader = (topic.name, partition.partition_index), partition.leader_id
                epoch = partition.leader_epoch
                self.history.leader_views.append(
                    LeaderView(
                        self.name,
                        connection,
                        node_id,
                        topic_partition,
                        topic.topic_id,
                        leader,
                        epoch,
                        self.history.moment(),
                    )
                )
                # KIP-320: clients ignore metadata with an older leader epoch.
                if epoch >= self._leaders.get(topic_partition, (-1, -1))[1]:
                    self._leaders[topic_partition] = (leader, epoch)
