"""A simulated cluster, and a client that sends it single requests."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random

from simulation.clients.client import REQUEST_TIMEOUT_S, Client, ClientContext, CoordinatorType
from simulation.clients.connection import Connection
from simulation.invariants.history import History
from simulation.machines.cluster import CLIENT_PORT, SimulatedCluster
from simulation.machines.world import World

from millstream.protocol.errors import ErrorCode
from millstream.protocol.schema import Struct

ADMIN_PORT = 9000
REGISTRY_PORT = 9001
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}
REGISTRY = {"schema.registry.enable": "true", "schema.registry.port": str(REGISTRY_PORT)}
# The errors that say: ask again.
NOT_YET = {
    ErrorCode.CONCURRENT_TRANSACTIONS,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
}


@contextmanager
def used_cluster(nodes=1, settings=None) -> Iterator[UsedCluster]:
    world = World(seed=1)
    try:
        yield UsedCluster(world, nodes, settings or {})
        assert not world.faults
    finally:
        world.close()


class UsedCluster(SimulatedCluster):
    def __init__(self, world, nodes, settings):
        usual = {
            "default.replication.factor": str(nodes),
            "offsets.topic.replication.factor": str(nodes),
            "offsets.topic.num.partitions": "1",
            "transaction.state.log.num.partitions": "1",
            "share.coordinator.state.topic.num.partitions": "1",
            "min.insync.replicas": "1",
            "group.initial.rebalance.delay.ms": "0",
            "log.roll.ms": str(2**40),
            "admin.port": str(ADMIN_PORT),
        }
        super().__init__(world, nodes=nodes, settings=usual | settings)
        self._clients = world.machine("clients").start_process()
        self.user = User(self)
        self.start()
        self.wait_until(self.is_ready)

    @property
    def disks(self):
        return [broker.machine.disk for broker in self.brokers.values()]

    def run(self, work):
        """Run a coroutine of `user`, and return its result."""
        task = self._clients.spawn(work)
        self.world.run_until(task.done, within_s=600)
        return task.result()

    def wait_until(self, condition: Callable[[], object]) -> None:
        self.world.poll_until(condition, within_s=120, what=str(condition), every_s=0.01)


class User(Client):
    """Repeats a request while the cluster is not ready for it. Any other error fails the test."""

    def __init__(self, cluster):
        world = cluster.world
        super().__init__("user", ClientContext(cluster.bootstrap, History(lambda: world.now_s), Random(1)))
        self.cluster = cluster
        # What a test wants to remember between its steps, such as the epochs of members.
        self.notes = {}

    def now_ms(self):
        return self.cluster.brokers[1].machine.clock.now_ms()

    def topic(self, name):
        return self.cluster.running[0].image.topics_by_name[name]

    async def connect(self, port=CLIENT_PORT):
        """A connection that no other request uses."""
        return await Connection.open((self.cluster.running[0].machine.name, port), self.name, 0)

    async def ask(self, request, version):
        async def connection():
            return await self.connection_to((self.cluster.running[0].machine.name, CLIENT_PORT))

        return await self._ask(connection, request, version)

    async def ask_leader(self, topic, index, request, version):
        async def connection():
            return await self.connection_to((f"node-{self.topic(topic).partitions[index].leader}", CLIENT_PORT))

        return await self._ask(connection, request, version)

    async def ask_group(self, group_id, request, version):
        return await self._ask_coordinator(CoordinatorType.GROUP, group_id, request, version)

    async def ask_transaction(self, transactional_id, request, version):
        return await self._ask_coordinator(CoordinatorType.TRANSACTION, transactional_id, request, version)

    async def _ask_coordinator(self, kind, key, request, version):
        async def connection():
            self.forget_coordinator(kind, key)
            return await self.coordinator_of(kind, key)

        return await self._ask(connection, request, version)

    async def _ask(self, connection, request, version):
        responses = []

        async def attempt():
            responses.append(await (await connection()).call(request, version=version, within_s=10 * REQUEST_TIMEOUT_S))
            errors = set(errors_in(responses[-1]))
            assert errors <= NOT_YET, responses[-1]
            return str(errors) if errors else None

        await self.retry(type(request).__name__, attempt)
        return responses[-1]

    async def http(self, port, method, path, content=None):
        """Returns the body of the response."""
        body = b"" if content is None else json.dumps(content).encode()
        head = f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n"
        reader, writer = await asyncio.open_connection(self.cluster.running[0].machine.name, port)
        writer.write(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
        response = await reader.read()
        writer.close()
        assert response.startswith(b"HTTP/1.1 200"), response
        return response.partition(b"\r\n\r\n")[2].decode()

    async def scrape(self):
        return await self.http(ADMIN_PORT, "GET", "/metrics")


def errors_in(message) -> Iterator[ErrorCode]:
    """The error codes in all parts of a response."""
    for name in message.__slots__:
        value = getattr(message, name)
        if name.endswith("error_code") and value:
            yield ErrorCode(value)
        elif isinstance(value, list):
            for each in value:
                if isinstance(each, Struct):
                    yield from errors_in(each)
