"""Clients of a scenario with logins and quotas: users who write, and an administrator who revokes their access."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from simulation.clients import (
    Client,
    ClientContext,
    Consumer,
    LimitedProducer,
    Operator,
    UserProducer,
    change_access,
)
from simulation.invariants.history import History, Restriction
from simulation.invariants.users import PRODUCER_BYTE_RATE
from simulation.machines.cluster import LOGIN_PORT
from simulation.workloads.workload import RunningClients

if TYPE_CHECKING:
    from millstream.broker.metadata import MetadataImage
    from simulation.machines.cluster import SimulatedCluster
    from simulation.machines.process import Process

SECURE_SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "inter.broker.listener.name": "PLAINTEXT",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
}
TOPIC = "payments"
USERS = ("alice", "bob")
LIMITED_CLIENT = "hungry"
# The mean pauses.
WRITE_PAUSE_S = 0.03
CHANGE_PAUSE_S = 0.2
CONSUMER_PAUSE_S = 0.2

IsRestricted = Callable[["MetadataImage"], bool]


def start_users(cluster: SimulatedCluster, history: History, rng: Random) -> RunningClients:
    rng = Random(rng.getrandbits(64))
    partitions = [(TOPIC, index) for index in range(2)]

    def new_context() -> ClientContext:
        return ClientContext(cluster.bootstrap, history, Random(rng.getrandbits(64)))

    is_restricted: dict[str, IsRestricted] = {user: partial(may_not_write, user) for user in USERS}
    is_restricted[LIMITED_CLIENT] = lambda image: bool(image.client_quotas)
    RestrictionWatch(cluster, history, is_restricted)
    clients: list[Client] = [
        UserProducer(user, new_context(), partitions, user=user, login_port=LOGIN_PORT, pause_s=WRITE_PAUSE_S)
        for user in USERS
    ]
    clients.append(Operator("security", new_context(), change_access(USERS, TOPIC), pause_s=CHANGE_PAUSE_S))
    clients.append(LimitedProducer(LIMITED_CLIENT, new_context(), partitions, rate=PRODUCER_BYTE_RATE))
    clients.append(Consumer("reader", new_context(), partitions[0], pause_s=CONSUMER_PAUSE_S))
    running = RunningClients(cluster, clients, TOPIC, partitions=len(partitions), replicas=len(cluster.brokers))
    running.start()
    return running


class RestrictionWatch:
    """Records in the history when the metadata of each node restricts a client."""

    def __init__(self, cluster: SimulatedCluster, history: History, is_restricted: Mapping[str, IsRestricted]) -> None:
        self._world = cluster.world
        self._history = history
        self._is_restricted = is_restricted
        self._brokers = {broker.machine.name: broker for broker in cluster.brokers.values()}
        self._processes: dict[int, Process] = {}
        self._last_seen_s: dict[int, float] = {}
        self._current: dict[tuple[int, str], Restriction] = {}
        self._world.after_iteration.append(self._after_iteration)

    def _after_iteration(self, process: Process) -> None:
        broker = self._brokers.get(process.machine.name)
        publisher = None if broker is None else broker.publisher
        if broker is None or publisher is None:
            return
        node_id = broker.node_id
        if self._processes.get(node_id) is not process:
            self._processes[node_id] = process
            for client in self._is_restricted:
                # A new process may begin with older metadata.
                self._end(node_id, client, self._last_seen_s.get(node_id, 0.0))
            publisher.subscribe(partial(self._changed, node_id))
            self._changed(node_id, None, publisher.image)
        self._last_seen_s[node_id] = self._world.now_s

    def _changed(self, node_id: int, _: object, image: MetadataImage) -> None:
        for client, is_restricted in self._is_restricted.items():
            if not is_restricted(image):
                self._end(node_id, client, self._world.now_s)
            elif (node_id, client) not in self._current:
                self._current[node_id, client] = Restriction(node_id, client, self._world.now_s)
                self._history.restrictions.append(self._current[node_id, client])

    def _end(self, node_id: int, client: str, ended_s: float) -> None:
        restriction = self._current.pop((node_id, client), None)
        if restriction is not None:
            restriction.ended_s = ended_s


def may_not_write(user: str, image: MetadataImage) -> bool:
    """Each user has at most one password and one ACL."""
    has_password = any(name == user for _, name in image.scram_credentials)
    return not has_password or all(acl.principal != f"User:{user}" for acl in image.acls)
