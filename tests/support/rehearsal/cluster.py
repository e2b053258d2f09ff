"""The nodes of a rehearsal, in each shape, and what an operator or an accident does to them."""

from __future__ import annotations

import shutil
import socket
from contextlib import closing
from typing import NamedTuple

from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.registry import RegistryClient
from millstream.broker.config.node_settings import PROCESSES_DIRECTORY
from millstream.broker.security.client import ClientSecurity, login_with
from millstream.broker.tools.processes.moves import SPREAD_FILE
from support.manual import PAGES, settings_of
from support.mirrors import connected
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.ports import free_run_of_ports
from support.rehearsal.commands import Section, millstream
from support.waiting import DEADLINE_S, wait_until

HOST = "127.0.0.1"
VOTERS_MAX = 3
MECHANISM, PASSWORD = "SCRAM-SHA-256", "secret"
ADMIN, APPLICATION = "alice", "bob"
# The replication factors and min.insync.replicas that the manual gives to the nodes of a cluster.
REPLICATION = {
    name: text for name, text in settings_of((PAGES / "cluster.md").read_text("utf-8")).items() if "replica" in name
}


class Shape(NamedTuple):
    nodes: int
    processes: int = 1


SHAPES = {"one": Shape(1), "three": Shape(3), "four": Shape(4), "one_x2": Shape(1, 2)}


class Node(BrokerProcess):
    """A machine with up to two processes. Operators use its PLAINTEXT listener, and applications log in at another."""

    def __init__(self, directory, node_id, settings):
        super().__init__(directory, settings | {"node.id": str(node_id)})
        self.take_new_ports()

    def take_new_ports(self):
        self.port = free_run_of_ports(7)
        self.login_port, self.controller = self.port + 2, f"{HOST}:{self.port + 4}"
        self.settings |= {"admin.port": str(self.port + 5), "schema.registry.port": str(self.port + 6)}
        self._set_listeners()

    def join(self, roles, quorum):
        """`quorum` has the setting with which the node finds the controllers."""
        self.settings |= {"process.roles": roles, "controller.listener.names": "CONTROLLER", **quorum}
        self._set_listeners()

    def _set_listeners(self):
        listeners = f"PLAINTEXT://{self.bootstrap},SASL_PLAINTEXT://{HOST}:{self.login_port}"
        if "controller" in self.settings.get("process.roles", ""):
            listeners += f",CONTROLLER://{self.controller}"
        self.settings |= {"listeners": listeners, "advertised.listeners": listeners}

    @property
    def broker_ids(self):
        return list(self.broker_ports)

    def replica(self, partition):
        """The directory of a partition, in whichever process has it, or None."""
        name = "{}-{}".format(*partition)
        return next(iter([*self.data_directory.glob(name), *self.data_directory.glob(f"processes/*/{name}")]), None)

    def segments(self, partition):
        return sorted(self.replica(partition).glob("*.log"))

    def has_spread_partitions(self):
        """Whether the moves that follow a change of `processes` are complete."""
        path = self.data_directory / PROCESSES_DIRECTORY / SPREAD_FILE
        try:
            return path.read_text().strip() == self.settings["processes"]
        except FileNotFoundError:
            return self.settings["processes"] == "1"

    def kill(self):
        super().kill()
        wait_until(lambda: not any(map(_listens, (self.port, self.port + 1))), "all processes have ended")


class Cluster(ClusterProcess):
    """Node 1 stays through every procedure, so clients and commands begin there.

    A single node has no settings of a quorum, as by default. A fourth node is only a broker."""

    def __init__(self, directory, shape, settings):
        super().__init__(directory, count=0)
        directory.mkdir()
        self.shape, self.settings = shape, (REPLICATION if shape.nodes > 1 else {}) | settings
        voters = [self.new_node(node_id) for node_id in range(1, min(shape.nodes, VOTERS_MAX) + 1)]
        if shape.nodes > 1:
            self.configure_voters(*voters)
        if shape.nodes > VOTERS_MAX:
            self.add_node(shape.nodes, "broker")

    def __enter__(self):
        """A rehearsal starts the nodes itself."""
        return self

    def new_node(self, node_id):
        settings = self.settings | {"processes": str(self.shape.processes)}
        node = self.nodes[node_id] = Node(self.directory / f"node-{node_id}", node_id, settings)
        self.callback(node.kill)
        return node

    def configure_voters(self, *nodes):
        voters = ",".join(f"{node.node_id}@{node.controller}" for node in nodes)
        for node in nodes:
            node.join("broker,controller", {"controller.quorum.voters": voters})

    def add_node(self, node_id, roles):
        """A stopped node that joins this cluster when it starts."""
        controllers = ",".join(node.controller for node in self.nodes.values() if node.node_id <= VOTERS_MAX)
        node = self.new_node(node_id)
        node.join(roles, {"controller.quorum.bootstrap.servers": controllers})
        return node

    @property
    def first(self):
        return self.nodes[min(self.nodes)]

    @property
    def others(self):
        return [node for node in self.nodes.values() if node is not self.first]

    # --- connections and commands -----------------------------------------------------------------------------------

    @property
    def bootstrap(self):
        return self.first.bootstrap

    @property
    def registry(self):
        return f"http://{ADMIN}:{PASSWORD}@{HOST}:{self.first.settings['schema.registry.port']}"

    def client(self):
        return connected(self.bootstrap)

    def logged_in(self, user):
        security = ClientSecurity(new_login=login_with(MECHANISM, user, PASSWORD), user=user)
        return closing(Client(Bootstrap([(HOST, self.first.login_port)], DEADLINE_S, security)))

    def ask_registry(self, *request):
        return RegistryClient(self.registry, timeout_s=DEADLINE_S, tls=None).ask(*request)

    def run(self, command, *, codes=(0,)):
        """Returns the output of a `millstream` command."""
        done = millstream(command, self)
        assert done.returncode in codes, done.stdout
        return done.stdout

    def section(self, page, heading, places=None, *, node=None):
        """A section of an operations page, for an operator on the machine of `node`, or else of the first node."""
        node = node or self.first
        (backups := node.directory / "backups").mkdir(exist_ok=True)
        paths = {"/var/lib/millstream": node.data_directory, "/backups": backups}
        # `cluster health` also names the objects that other clusters have in the store.
        remarks = {f"3 nodes, {count} partitions.": "…" for count in (2, 3)}
        return Section(page, heading, self, (places or {}) | paths | remarks)

    # --- starts and stops -------------------------------------------------------------------------------------------

    def start(self):
        super().start().wait_until_applied()

    def lose_disks(self, *nodes):
        for node in nodes:
            node.kill()
        for node in nodes:
            shutil.rmtree(node.data_directory)

    def wait_until_applied(self):
        """Also until every running process knows the others."""
        super().wait_until_applied()
        self.wait_until_joined()

    def _running(self):
        """A node that has ended by itself fails the wait."""
        return [node_id for node_id, node in self.nodes.items() if node.process is not None]

    def wait_until_healthy(self):
        wait_until(lambda: all(map(Node.has_spread_partitions, self.nodes.values())), "the processes have moved all")
        self.wait_until_applied()
        wait_until(lambda: millstream("cluster health", self).returncode == 0, "a healthy cluster")


def _listens(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0
