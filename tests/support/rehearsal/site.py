"""Three nodes with every kind of topic and state, and a second cluster with the same store and topic ids.

The store is a folder. For an S3 server on this machine, set REHEARSAL_S3 to its address, such as http://127.0.0.1:8333.
It needs the bucket `rehearsal`, and must accept `rehearsal` as the key and its secret.
"""

from __future__ import annotations

import copy
import io
import json
import os
import shutil
import uuid
from contextlib import ExitStack, redirect_stderr, redirect_stdout

from millstream.broker.client.groups import list_groups
from millstream.broker.client.offsets import CommittedOffset, commit_each, committed_offsets
from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.client.topics import create_topic
from millstream.broker.client.transactional_producer import TransactionalProducer
from millstream.broker.client.users import Credential, alter_user
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from millstream.protocol.messages.streams_groups import StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse
from support.groups.streams import JOIN, LEAVE, subtopology, topology
from support.mirrors import connected
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.ports import free_ports
from support.rehearsal.model import DAY_MS, OLD_MS, SOON_MS, Model
from support.waiting import wait_until

TIERED = {"remote.storage.enable": "true", "retention.ms": "-1", "local.retention.ms": SOON_MS}
# The replicas of each partition, and the settings.
TOPICS = {
    "orders": ([[3, 2, 1], [1, 2, 3]], {"retention.ms": str(2 * OLD_MS)}),
    "payments": ([[2, 1, 3]], {"retention.ms": "-1"}),
    "users": ([[3, 1]], {"cleanup.policy": "compact", "max.compaction.lag.ms": "1"}),
    "remote": ([[3, 2], [1, 2]], TIERED),
    "single": ([[3]], TIERED),
    "partly": ([[1, 2, 3]], TIERED | {"local.retention.ms": str(DAY_MS)}),
    "expired": ([[3, 2]], TIERED | {"retention.ms": str(DAY_MS)}),
}
LASTING = [topic for topic in TOPICS if topic != "expired"]
# The second cluster began with copies of these, so it uploads to the same folders.
SHARED = ("remote", "partly")
OFTEN_MS = "300"
SETTINGS = {
    "log.retention.check.interval.ms": OFTEN_MS,
    "log.cleaner.backoff.ms": OFTEN_MS,
    "remote.log.manager.task.interval.ms": OFTEN_MS,
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS;User:alice",
}
GROUPS = ("classic", "consumer", "streams")
TRANSACTION_TIMEOUT_MS = 900_000


def store_settings(directory):
    store = {"url": f"file://{directory}/store"}
    if endpoint := os.environ.get("REHEARSAL_S3"):
        store = {"url": f"s3://rehearsal/{uuid.uuid4().hex}", "endpoint": endpoint}
        store |= dict.fromkeys(("region", "access_key_id", "secret_access_key"), "rehearsal")
    (directory / "store").mkdir()
    return {"remote.log.storage.system.enable": "true"} | {f"rsm.config.{key}": text for key, text in store.items()}


def millstream(command, bootstrap="", *, codes=(0,)):
    """Run a command that a page names in its text, without the cost of a process. Returns its output."""
    output = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)
    with redirect_stdout(output), redirect_stderr(output):
        code = run([*command.split(), *(["-b", bootstrap] if bootstrap else [])])
    said = output.buffer.getvalue().decode()
    print(f"$ millstream {command}\n{said}", end="")
    assert code in codes, said
    return said


class Site(ExitStack):
    """Node 1 stays through every procedure, so clients and commands begin there."""

    def __init__(self, directory):
        super().__init__()
        self.directory, self.settings = directory, SETTINGS | store_settings(directory)
        self.cluster = ClusterProcess(directory, settings=self.settings)
        self.nodes, self.bootstrap, self.model = self.cluster.nodes, self.cluster.nodes[1].bootstrap, Model()
        for node in self.nodes.values():
            node.settings |= {"schema.registry.enable": "true", "schema.registry.port": str(*free_ports(1))}
            del node.settings["default.replication.factor"], node.settings["offsets.topic.replication.factor"]
        self.registry = f"http://127.0.0.1:{self.nodes[1].settings['schema.registry.port']}"

    def fill(self):
        self.enter_context(self.cluster)
        client = self.enter_context(self.client())
        self._fill_topics(client)
        self._fill_groups(client)
        self.create_user_and_acls()
        self._ask_registry("POST", "/subjects/orders-value/versions", {"schema": '"string"'})
        self.model.facts = self.facts(client)
        assert all(self.model.facts.values()), self.model.facts
        self._fill_neighbour()
        self._producer = TransactionalProducer(client, "open", TRANSACTION_TIMEOUT_MS)
        self._uncommitted = self.model.begin_transaction(self._producer, "payments", "partly")

    def _fill_topics(self, client):
        model = self.model
        for topic, (replicas, settings) in TOPICS.items():
            create_topic(client, topic, assignment=replicas, configs=settings)
            model.settings[topic] = dict(settings)
            model.records |= {(topic, index): {} for index in range(len(replicas))}
        self.cluster.wait_until_applied()
        model.write(client, *LASTING, age_ms=OLD_MS)
        model.expire(client, "expired")
        model.wait_until_remote(client, "partly")
        model.begin_transaction(TransactionalProducer(client, "aborted"), "payments", "remote", "partly", age_ms=OLD_MS)
        model.write(client, *LASTING, age_ms=OLD_MS)
        TransactionalProducer(client, "aborted")
        model.write(client, *LASTING)
        self.run("records delete payments partly --to-offset 1 --yes")
        for one in model.partitions("payments", "partly"):
            model.lose(one, end=1)
        model.wait_for_housekeeping(client)

    def _fill_groups(self, client):
        positions = dict.fromkeys([("orders", 1), ("remote", 1)], 2)
        for group in GROUPS:
            commit_each(client, group, {one: CommittedOffset(offset) for one, offset in positions.items()})
        set_start_offsets(client, "share", {("orders", 1): 2})
        consumer = {"group_id": "consumer", "subscribed_topic_names": ["orders"], "topic_partitions": []}
        streams = {"group_id": "streams", "topology": topology(subtopology("0", "orders")), "process_id": "process"}
        streams |= {"active_tasks": [], "standby_tasks": [], "warmup_tasks": []}
        for request, response, fields in (
            (ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, consumer),
            (StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, streams),
        ):
            join = request(member_id="member", member_epoch=JOIN, rebalance_timeout_ms=60_000, **fields)
            for each in (join, request(group_id=join.group_id, member_id="member", member_epoch=LEAVE)):
                assert not client.coordinator(join.group_id).send(each, response).error_code

    def _fill_neighbour(self):
        self._neighbour, self._neighbours_model = self.other_cluster("neighbour"), copy.deepcopy(self.model)
        self._neighbours_model.forget(*TOPICS.keys() - set(SHARED))
        with self._neighbour, connected(self._neighbour.bootstrap) as client:
            topics = "|".join(SHARED)
            millstream(f"mirrors create m --from {self.bootstrap} --topics {topics} --once", self._neighbour.bootstrap)
            self._neighbours_model.write(client)
            self._neighbours_model.wait_for_housekeeping(client)

    # --- what an operator or an accident does -----------------------------------------------------------------------

    def client(self):
        return connected(self.bootstrap)

    def run(self, command, **options):
        return millstream(command, self.bootstrap, **options)

    def create_user_and_acls(self):
        with self.client() as client:
            alter_user(client, "alice", set=[Credential("SCRAM-SHA-256", 4096, "secret")])
        self.run("acls create --allow User:bob --producer --topic orders")
        self.cluster.wait_until_applied()

    def other_cluster(self, name):
        """A stopped node with the same store."""
        node = BrokerProcess(self.directory / name, self.settings)
        self.callback(node.kill)
        return node

    def add_node(self, node_id, settings, port):
        """A stopped node with the configuration of node 1, without its voters."""
        settings = self.nodes[1].settings | {"node.id": str(node_id), "schema.registry.port": "0"} | settings
        del settings["controller.quorum.voters"]
        self.nodes[node_id] = BrokerProcess(self.directory / f"node-{node_id}", settings, port=port)
        self.cluster.client_ports[node_id] = port

    def kill(self, *node_ids):
        for node_id in node_ids or self.nodes:
            self.nodes[node_id].kill()

    def lose_disks(self, *node_ids):
        self.kill(*node_ids)
        for node_id in node_ids:
            shutil.rmtree(self.nodes[node_id].data_directory)

    def start(self):
        self.cluster.start_stopped_nodes()
        self.cluster.wait_until_applied()

    def write(self, *topics):
        with self.client() as client:
            self.model.write(client, *topics)

    def commit_transaction(self):
        self._producer.commit()
        for each in self._uncommitted:
            self.model.add(*each)

    def abort_transaction(self):
        with self.client() as client:
            TransactionalProducer(client, "open")

    # --- checks -----------------------------------------------------------------------------------------------------

    def wait_until_healthy(self):
        self.cluster.wait_until_applied()
        wait_until(lambda: "is healthy" in self.run("cluster health", codes=(0, 1)), "a healthy cluster")

    def go_on(self):
        """Write more, and let the nodes do their periodic work."""
        self.wait_until_healthy()
        with self.client() as client:
            self.model.write(client)
            self.model.wait_for_housekeeping(client)

    def check(self):
        """Go on, restart all nodes, and compare them with the model."""
        self.go_on()
        self.kill()
        self.start()
        self.go_on()
        with self.client() as client:
            self.model.compare(client)
            facts = self.facts(client)
            assert facts == self.model.facts, facts

    def check_with_neighbour(self):
        """The last check of a test. Each cluster is read after the other one has cleaned up the store."""
        with self._neighbour, connected(self._neighbour.bootstrap) as client:
            self._neighbours_model.write(client)
            self._neighbours_model.wait_for_housekeeping(client)
            self.check()
            self._neighbours_model.compare(client)

    def facts(self, client):
        return {
            "offsets": group_offsets(client),
            "groups": {each.group_id: each.group_type for each in list_groups(client)},
            "schemas": self._ask_registry("GET", "/subjects/orders-value/versions/1"),
            "users": json.loads(self.run("users list --json")),
            "acls": sorted(map(str, json.loads(self.run("acls list --json")))),
        }

    def _ask_registry(self, *request):
        return RegistryClient(self.registry, timeout_s=60, tls=None, login="alice:secret").ask(*request)


def group_offsets(client):
    shared = {one: each.start for one, each in share_offsets(client, "share").items() if each.start}
    return {group: committed_offsets(client, group) for group in GROUPS} | {"share": shared}
