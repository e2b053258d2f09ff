"""Simulated nodes that form changing clusters. Commands for a data directory run on a real copy of its files."""

from __future__ import annotations

import os
import shlex
import shutil
from contextlib import closing
from random import Random

import pytest

from millstream.broker.config import BrokerConfig
from millstream.broker.health.findings import ALL, HEALTH_TAG, findings_in
from millstream.broker.wire.requests import produce_request
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.cluster import DescribeClusterRequest
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.topics import (
    CreatePartitionsAssignment,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
)
from millstream.protocol.records import Record, build_batch
from simulation.clients import Connection
from simulation.faults.stored_files import contents, copy_of, put, take
from simulation.machines.broker import DATA_DIRECTORY, SimulatedBroker, records_in
from simulation.machines.clock import SimulatedClock
from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT, SimulatedCluster
from simulation.machines.command_line import run_command
from simulation.machines.file_content import SimulatedContent
from simulation.machines.file_names import SimulatedDirectory
from simulation.replication.test_transaction_scenarios import run
from simulation.workloads.tiered_topics import TIERED_SETTINGS

METADATA, IDENTITY = f"{DATA_DIRECTORY}/metadata", f"{DATA_DIRECTORY}/meta.properties"
WITHIN_S = 90
SETTINGS = {
    **TIERED_SETTINGS,
    "min.insync.replicas": "1",
    "offsets.topic.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "offsets.topic.replication.factor": None,
    "log.roll.ms": None,
    "replica.high.watermark.checkpoint.interval.ms": None,
}
# Each record fills a segment.
SIZES = {"internal.segment.bytes": "200", "local.retention.bytes": "400"}
TIERED = {"remote.storage.enable": "true", **SIZES}


class Site:
    """`nodes` are the brokers of the cluster that clients and commands use. A record is known by its key."""

    def __init__(self, world, directory):
        self.world, self.directory = world, directory
        self._clock = SimulatedClock(world)

    def begin(self, settings=None, **layout):
        """`layout` is for `SimulatedCluster`. Returns all nodes."""
        self.cluster = SimulatedCluster(self.world, settings=SETTINGS | (settings or {}), **layout)
        self.start(*self.cluster.nodes.values())
        self.settle()
        return list(self.cluster.nodes.values())

    # --- nodes ---

    @property
    def nodes(self):
        return list(self.cluster.brokers.values())

    def use(self, *nodes):
        self.cluster.brokers = {each.node_id: each for each in nodes}

    def start(self, *nodes):
        for node in nodes:
            if not node.is_running:
                node.start()
        self.until("the nodes have started", lambda: all(each.has_joined or each.failure for each in nodes))
        assert not (failures := [each.failure for each in nodes if each.failure]), failures

    def kill(self, *nodes):
        for node in nodes:
            if node.is_running:
                node.kill()

    def settle(self):
        self.until("the replicas agree", lambda: self.cluster.is_quiet() and all(map(_has_roles, self.nodes)))

    def until(self, what, holds):
        self.world.poll_until(holds, within_s=WITHIN_S, what=what, every_s=0.2)

    def configure(self, node, *, first):
        """Let the node be the only controller if it is `first`, and otherwise join that one."""
        settings = {name: text for name, text in _settings_of(node).items() if not name.startswith("controller.quorum")}
        address = f"{first.machine.name}:{CONTROLLER_PORT}"
        if node is first:
            settings["controller.quorum.voters"] = f"{node.node_id}@{address}"
        else:
            settings["controller.quorum.bootstrap.servers"] = address
        node.config = BrokerConfig.from_properties(settings)

    def change(self, node, settings):
        node.config = BrokerConfig.from_properties({**_settings_of(node), **settings})

    def twin_of(self, node, host):
        """A node with the same id and settings on another machine."""
        settings = {name: text.replace(node.machine.name, host) for name, text in _settings_of(node).items()}
        return SimulatedBroker(self.world, node.node_id, self.world.machine(host), settings)

    # --- files ---

    def remove(self, node, *paths):
        for path in filter(node.machine.disk.exists, paths):
            take(node.machine.disk, path)

    def copy(self, node, path):
        return copy_of(node.machine.disk.names.directory(path))

    def replace(self, node, path, files):
        put(node.machine.disk, path, files)
        node.inode = str(self.world.rng.getrandbits(32))

    def set_aside(self, node, suffix="-stray"):
        """The keys in the node's `*-stray` directories. Those of internal topics are binary."""
        files = sorted(contents(node.machine.disk).items())
        logs = [data for path, data in files if f"{suffix}/" in path and path.endswith(".log")]
        return [record.key.decode(errors="backslashreplace") for data in logs for record in records_in(data)]

    # --- commands ---

    def run(self, command):
        return self._run(f"{command} -b {self.cluster.running[0].machine.name}:{CLIENT_PORT}")

    def run_on_files(self, node, command):
        """A stopped node gets the changes that the command makes."""
        data, disk = self.directory / "data", node.machine.disk
        if disk.exists(DATA_DIRECTORY):
            _write_tree(disk.names.directory(DATA_DIRECTORY), data)
        output = self._run(f"{command} --data {data}")
        if not node.is_running:
            self.replace(node, DATA_DIRECTORY, self.read_tree(data))
        shutil.rmtree(data)
        return output

    def read_tree(self, path):
        if path.is_file():
            return SimulatedContent(path.read_bytes(), modified_ms=self._clock.now_ms())
        directory = SimulatedDirectory()
        for child in sorted(path.iterdir()):
            directory.add(child.name, self.read_tree(child))
        return directory

    def _run(self, command):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("time.time_ns", self._clock.now_ns)
            patch.setattr("time.time", lambda: self._clock.now_ms() / 1000)
            patch.setattr("random._urandom", Random(self.world.rng.getrandbits(64)).randbytes)
            status, output, errors = run_command(self.world, shlex.split(command))
        assert status == 0, f"{command}: {output}{errors}"
        return output + errors

    def findings(self):
        request = DescribeClusterRequest(unknown_tagged_fields=[(HEALTH_TAG, ALL)])
        return findings_in(self._call(self.cluster.running[0], request, 0).unknown_tagged_fields)

    def problems(self):
        return [each for each in self.findings() if not each.is_advisory]

    # --- clients ---

    def create(self, topic, assignment, configs=None):
        options = "".join(f" --config {name}={value}" for name, value in (configs or {}).items())
        self.run(f"topics create {topic} --replica-assignment {assignment}{options}")
        self.settle()

    def add_partition(self, partition, replicas):
        assignments = [CreatePartitionsAssignment(broker_ids=replicas)]
        topic = CreatePartitionsTopic(name=partition[0], count=partition[1] + 1, assignments=assignments)
        response = self._call(self.cluster.running[0], CreatePartitionsRequest(topics=[topic], timeout_ms=30_000), 3)
        assert ErrorCode(response.results[0].error_code) is ErrorCode.NONE

    def leader(self, partition):
        def leaders():
            return [each for each in self.cluster.running if each.leads(*partition)]

        self.until(f"{partition} has one leader", lambda: len(leaders()) == 1)
        return leaders()[0]

    def write(self, partition, keys, acks=-1):
        """Write each record in a batch of its own. Returns the offsets."""
        return [self.write_batch(partition, [key], acks) for key in keys]

    def write_batch(self, partition, keys, acks=-1):
        now_ms = self._clock.now_ms()
        records = [Record(index, now_ms, key.encode(), key.encode().ljust(100)) for index, key in enumerate(keys)]
        request = produce_request({partition: build_batch(records)}, acks=acks, timeout_ms=30_000)
        answer = self._call(self.leader(partition), request, 9).responses[0].partition_responses[0]
        assert ErrorCode(answer.error_code) is ErrorCode.NONE
        return answer.base_offset

    def read(self, partition):
        """What a consumer gets, by offset."""
        found, (topic, index) = {}, partition

        def has_read_all():
            leader = self.leader(partition)
            replica = leader.table.find(*partition)
            while (offset := max(max(found, default=-1) + 1, replica.log_start_offset)) < replica.high_watermark:
                asked = FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 20)
                request = FetchRequest(max_bytes=1 << 20, topics=[FetchTopic(topic=topic, partitions=[asked])])
                if not (data := self._call(leader, request, 12).responses[0].partitions[0].records):
                    return False
                found.update((each.offset, each.key.decode()) for each in records_in(bytes(data)))
            return True

        self.until(f"a consumer has read {partition}", has_read_all)
        return found

    def _call(self, node, request, version):
        async def ask():
            with closing(await Connection.open((node.machine.name, CLIENT_PORT), "client", 0)) as connection:
                return await connection.call(request, version=version, within_s=WITHIN_S)

        return run(self.cluster, ask(), WITHIN_S)


def _settings_of(node):
    return node.config.layers[ConfigSource.STATIC_BROKER]


def _has_roles(node):
    return all(each.has_role for each in node.table)


def _write_tree(node, path):
    if isinstance(node, SimulatedContent):
        path.write_bytes(node.visible)
        os.utime(path, ns=(0, node.modified_ms * 1_000_000))
        return
    path.mkdir()
    for name, child in node.visible.items():
        _write_tree(child, path / name)
