"""The node under test, its disk, and the decisions of its controller."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, closing, suppress

from simulation.clients import Connection
from simulation.clients.connection import Disconnected
from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.blocking import SYNCS
from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT, SETTINGS, SimulatedCluster
from simulation.machines.world import World

from millstream.broker.metadata import RESOURCE_BROKER, RESOURCE_TOPIC, records
from millstream.broker.metadata.features import SUPPORTED
from millstream.protocol.messages.controller import BrokerHeartbeatRequest
from support.scripted.partition import ScriptedPartition
from support.scripted.peers import Leader
from support.scripted.wire import Client

PEER_IDS = (2, 3)
# Enough for some round trips and syncs, and far below every timeout.
SETTLE_S = 0.05
HEARTBEAT_S = 1.0
WAIT_S = 30
# The resource under which the nodes store their static settings.
PUBLISHED_SETTINGS = (RESOURCE_BROKER, "static")
# The settings for a second listener, which the other brokers lack.
OUTSIDE_PORT = 9192
OUTSIDE = {
    "listeners": f"PLAINTEXT://node-1:{CLIENT_PORT},OUTSIDE://node-1:{OUTSIDE_PORT},CONTROLLER://node-1:{CONTROLLER_PORT}",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT",
}


class ScriptedNode(ExitStack):
    """Node 1, with default settings. The brokers `peers` send heartbeats, and otherwise only what the test says.

    They answer no probes, so the controller does not choose them as successors in a handover.
    The node is its own controller, unless that `is_separate`. The end of the `with` block reports internal errors.
    `working_ms` is the clock that ends a slice of long work."""

    def __init__(self, settings=None, *, is_separate=False, peers=PEER_IDS, working_ms=None):
        super().__init__()
        self.world = world = World(seed=1)
        self.enter_context(InternalErrors(world))
        self.callback(world.close)
        self.callback(self._check_faults)
        own = dict.fromkeys(SETTINGS) | (settings or {})
        cluster = SimulatedCluster(
            world,
            controllers=int(is_separate),
            voting_brokers=() if is_separate else [1],
            own_settings={1: own, 4: own},
        )
        self._broker = cluster.brokers[1]
        self._broker.working_ms = working_ms
        self._controller = cluster.controllers.get(4, self._broker)
        self._clients = world.machine("clients").start_process()
        self.leaders = {node_id: Leader(self, cluster.brokers[node_id].machine) for node_id in peers}
        self.broker_epochs = {}

    def join(self):
        if self._controller is not self._broker:
            self._controller.start()
        self.start()
        if self.leaders:
            self.register(*self.leaders)
            self._clients.spawn(self._send_heartbeats())
        return self

    def _check_faults(self):
        assert not self.world.faults, self.world.faults

    # --- the process ---

    def start(self):
        self._broker.start()
        self.world.run_until(lambda: self._broker.has_joined, within_s=WAIT_S, what="the node has joined")
        self.run()

    def run(self, duration_s=SETTLE_S):
        self.world.run_for(duration_s)

    def ask_to_stop(self):
        """Send SIGTERM, which begins a handover."""
        self._broker.ask_to_stop()
        self.run()

    def restart(self):
        self.ask_to_stop()
        self.world.run_until(lambda: not self.is_running, within_s=WAIT_S, what="the node has stopped")
        self.start()

    def pause(self, duration_s):
        self._broker.pause()
        self.run(duration_s)
        self._broker.resume()
        self.run()

    def kill(self):
        self._broker.kill()
        self._broker.machine.disk_delays.release()

    def cut_power(self):
        self._broker.power_loss()
        self._broker.machine.disk_delays.release()

    @property
    def is_running(self):
        return self._broker.is_running

    @property
    def request_bytes(self):
        """The memory that the requests of clients hold."""
        return self._broker.node._dispatcher.budget.held_bytes

    def findings(self):
        """The text of each health warning, by its kind."""
        return {each.kind: each.text for each in self.finish(self._broker.health())}

    @property
    def services(self):
        """What the node's handlers use, for a state that no request can cause or show."""
        return self._broker.node._services

    def finish(self, work):
        """Run a coroutine on the node's event loop, and return its result."""
        task = self._broker.process.spawn(work)
        self.world.run_until(task.done, within_s=WAIT_S)
        return task.result()

    # --- the disk ---

    def leave_free(self, size_bytes):
        self._broker.machine.capacity_bytes = self.disk.names.used_bytes() + size_bytes

    @property
    def disk(self):
        return self._broker.machine.disk

    def hold_syncs(self, path_part="journal"):
        """With "metadata", the node applies no new metadata, and its own controller commits none."""
        self._broker.machine.disk_delays.hang(SYNCS, path_part=path_part)

    def slow_down_syncs(self, takes_s):
        """Applies to the next syncs of the journal. One that is held stays so."""
        self._broker.machine.disk_delays.slow_down(SYNCS, takes_s, path_part="journal")

    def release_syncs(self):
        self._broker.machine.disk_delays.release()
        self.run()

    def finish_one_sync(self, path_part="journal"):
        """End the sync that is held, and hold the next."""
        self._broker.machine.disk_delays.release()
        self.run(0)
        self.hold_syncs(path_part)
        self.run()

    def stored(self, topic):
        return self._broker.records(topic, 0)

    def log(self, topic):
        return self._broker.table.find(topic, 0).log

    # --- the network ---

    def connect(self, port=CLIENT_PORT):
        return Client(self._clients, (self._broker.machine.name, port))

    def call(self, request, version, port=CLIENT_PORT):
        """Returns the response, however long the node needs for it."""
        return self.connect(port).call(request, version)

    def send(self, request, version, select=lambda response: response):
        """Each request has a connection of its own, so that it waits for no other."""
        call = self.connect().send(request, version, select)
        self.run()
        return call

    def lose_controller(self):
        assert self._controller is not self._broker
        self.world.network.cut(self._broker.machine.name, self._controller.machine.name)

    def lose_metadata(self):
        """The open connections to the controller become silent. A request on a new one is answered."""
        self.world.network.forget_connections(self._broker.machine.name, self._controller.machine.name)

    # --- the controller ---

    @property
    def image(self):
        return self._controller.image

    def decide(self, *changes):
        """Commit metadata records, as if the controller had decided so."""
        controller = self._controller
        controller.process.loop.call_soon(controller.node._metadata_services.controller.proposals.submit, changes)
        self.run()

    def register(self, *node_ids, fenced=False, rack=None, listener="PLAINTEXT"):
        """Register a new run of these brokers."""
        epoch = self.image.metadata_offset + 1
        self.broker_epochs |= dict.fromkeys(node_ids, epoch)
        self.decide(*(_registration(node_id, epoch, fenced, rack, listener) for node_id in node_ids))

    def create(self, topic, *, leader=1, replicas=(1, 2, 3), isr=None, min_isr=2, configs=None):
        """Returns the only partition of a new topic."""
        topic_id = self._new_topic_id()
        configs = {"min.insync.replicas": min_isr, **(configs or {})}
        self.decide(
            records.TopicRecord(topic, topic_id),
            records.PartitionRecord(topic_id, 0, list(replicas), list(isr or replicas), leader),
            *(records.ConfigRecord(RESOURCE_TOPIC, topic, key, str(value)) for key, value in configs.items()),
        )
        return ScriptedPartition(self, topic, topic_id)

    def create_elsewhere(self, topic, partitions):
        """A topic of broker 2, which costs this node no logs."""
        if 2 not in self.image.brokers:
            self.register(2)
        topic_id = self._new_topic_id()
        assigned = [records.PartitionRecord(topic_id, index, [2], [2], 2) for index in range(partitions)]
        self.decide(records.TopicRecord(topic, topic_id), *assigned)

    def _new_topic_id(self):
        return (0x8000 + self.image.metadata_offset).to_bytes(2) * 8

    def reset(self):
        """Remove all topics, changed settings and other brokers."""
        image = self.image
        changes = [records.RemoveTopicRecord(topic_id) for topic_id in image.topics_by_id]
        for kind, name in {*image.configs} - {PUBLISHED_SETTINGS}:
            changes += [records.ConfigRecord(kind, name, key, None) for key in image.configs[kind, name]]
        others = [each for each in image.brokers.values() if each.node_id != 1]
        changes += [records.UnregisterBrokerRecord(each.node_id, each.broker_epoch) for each in others]
        if changes:
            self.decide(*reversed(changes))
        self._check_faults()

    async def _send_heartbeats(self):
        address = self._controller.machine.name, CONTROLLER_PORT
        while True:
            with suppress(Disconnected), closing(await Connection.open(address, "test", 0)) as link:
                for node_id, epoch in self.broker_epochs.items():
                    request = BrokerHeartbeatRequest(broker_id=node_id, broker_epoch=epoch)
                    await link.call(request, version=1, within_s=HEARTBEAT_S)
            await asyncio.sleep(HEARTBEAT_S)


def _registration(node_id, epoch, fenced, rack, listener):
    endpoint = records.BrokerEndpoint(listener, f"node-{node_id}", CLIENT_PORT)
    incarnation_id = bytes([node_id]) + epoch.to_bytes(15)
    return records.BrokerRegistrationRecord(
        node_id, epoch, incarnation_id, [endpoint], rack=rack, fenced=fenced, features=dict(SUPPORTED)
    )
