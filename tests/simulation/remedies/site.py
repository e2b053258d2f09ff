"""A simulated cluster, with what an operator can see of it and do to it."""

from __future__ import annotations

import shlex

from millstream.broker.config import BrokerConfig
from millstream.broker.health.findings import ALL, HEALTH_TAG, findings_in
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.messages.cluster import DescribeClusterRequest
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.clients import Connection
from simulation.machines.cluster import CLIENT_PORT, SimulatedCluster
from simulation.machines.command_line import run_command
from simulation.replication.test_transaction_scenarios import run

TOPIC = "orders"
DIRECTORY = f"data/{TOPIC}-0"
WITHIN_S = 90


class Site:
    """Commands and health requests go to the first broker that runs."""

    def __init__(self, world):
        self.world = world

    def start(self, settings=None, *, replicas="1:2:3", topic=None, **layout):
        """Start the nodes, and write to a topic with the settings `topic`. `layout` is for `SimulatedCluster`."""
        self.cluster = SimulatedCluster(self.world, settings={"log.roll.ms": None, **(settings or {})}, **layout)
        self.nodes = self.cluster.nodes
        self.cluster.start()
        self.world.run_until(self.cluster.is_ready, within_s=10)
        configs = "".join(f" --config {name}={value}" for name, value in (topic or {}).items())
        self.run(f"millstream topics create {TOPIC} --replica-assignment {replicas}{configs}")
        self.until(lambda: self.partition is not None and self.accepts_writes())

    @property
    def broker(self):
        return next(each for each in self.cluster.running if each.has_joined)

    @property
    def partition(self):
        return self.broker.image.partition(TOPIC, 0)

    def run(self, command):
        """Returns the output of a command, which must succeed."""
        program, *words = shlex.split(command)
        status, output, errors = run_command(self.world, [*words, "-b", f"{self.broker.machine.name}:{CLIENT_PORT}"])
        assert (program, status) == ("millstream", 0), f"{command}: {output}{errors}"
        return output

    def findings(self):
        request = DescribeClusterRequest(unknown_tagged_fields=[(HEALTH_TAG, ALL)])
        return findings_in(self.call(self.broker, request, 0).unknown_tagged_fields)

    def write(self, size=100, acks=-1):
        """Returns the answer to one record."""
        leader = self.nodes.get(self.partition.leader, self.broker)
        records = build_batch([Record(0, self.world.machine("client").clock.now_ms(), b"key", bytes(size), [])])
        topic = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=0, records=records)])
        response = self.call(leader, ProduceRequest(acks=acks, timeout_ms=5000, topic_data=[topic]), 9)
        return response.responses[0].partition_responses[0]

    def accepts_writes(self):
        return not self.write().error_code

    def call(self, node, request, version):
        async def ask():
            connection = await Connection.open((node.machine.name, CLIENT_PORT), "client", 0)
            response = await connection.call(request, version=version, within_s=WITHIN_S)
            connection.close()
            return response

        return run(self.cluster, ask(), WITHIN_S)

    def stop(self, node_id):
        node = self.nodes[node_id]
        if node.is_running:
            node.ask_to_stop()
            self.until(lambda: not node.is_running)

    def restart(self, node_id, changes=None):
        """`changes` are for its file. None removes a setting."""
        self.stop(node_id)
        node = self.nodes[node_id]
        settings = {**node.config.layers[ConfigSource.STATIC_BROKER], **(changes or {})}
        node.config = BrokerConfig.from_properties({name: text for name, text in settings.items() if text is not None})
        node.start()
        self.until(lambda: node.has_joined)

    def lose(self, *node_ids):
        """Kill nodes, one after the other."""
        for node_id in node_ids:
            self.nodes[node_id].kill()
            self.world.run_for(1)

    def until(self, condition):
        self.world.poll_until(condition, within_s=WITHIN_S, what=condition.__name__, every_s=0.5)
