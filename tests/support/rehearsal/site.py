"""A cluster with every kind of topic and state, and the check that follows each procedure.

The store is a folder. For an S3 server on this machine, set REHEARSAL_S3 to its address, such as http://127.0.0.1:8333.
It needs the bucket `rehearsal`, and must accept `rehearsal` as the key and its secret.
"""

from __future__ import annotations

import copy
import json
import os
import uuid

from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import committed_offsets
from millstream.broker.client.reassignments import elect_leaders, reassign, reassignments
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.client.topics import create_topic
from millstream.broker.client.transactional_producer import TransactionalProducer
from millstream.broker.client.users import Credential, alter_user
from millstream.protocol.messages.delegation_tokens import CreateDelegationTokenRequest, CreateDelegationTokenResponse
from millstream.protocol.messages.streams_groups import StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse
from support.groups.streams import JOIN, LEAVE, subtopology, topology
from support.rehearsal.applications import CONSUMERS, DEAD_LETTERS, GROUP_SETTINGS, QUEUES, run_applications
from support.rehearsal.cluster import ADMIN, APPLICATION, MECHANISM, PASSWORD, Cluster, Shape
from support.rehearsal.inventory import KINDS, differences, take_inventory
from support.rehearsal.model import DAY_MS, DELAY, OLD_MS, SOON_MS, Model, new_records
from support.waiting import wait_until

TIERED = {"remote.storage.enable": "true", "retention.ms": "-1", "local.retention.ms": SOON_MS}
# The replicas of each partition on three nodes, and the settings.
TOPICS = {
    "orders": ([[3, 2, 1], [1, 2, 3]], {"retention.ms": str(2 * OLD_MS)}),
    "jobs": ([[3, 2, 1], [2, 1, 3]], {"retention.ms": "-1"}),
    "payments": ([[2, 1, 3]], {"retention.ms": "-1"}),
    "users": ([[1, 3]], {"cleanup.policy": "compact", "max.compaction.lag.ms": "1", "retention.ms": "-1"}),
    "remote": ([[3, 2], [1, 2]], TIERED),
    "single": ([[3]], TIERED),
    "partly": ([[1, 2, 3]], TIERED | {"local.retention.ms": str(DAY_MS)}),
    "expired": ([[3, 2]], TIERED | {"retention.ms": str(DAY_MS)}),
}
# The replicas on four nodes, by the leader. Node 1 also leads the internal topics, so it has the groups' positions in
# partitions of which it has no replica.
ON_FOUR_NODES = {1: [1, 4, 2], 2: [2, 1, 3], 3: [3, 2, 4]}
# JOBS begins with delayed jobs. So the queue's start offset stays there, and each later job needs its own mark.
ORDERS, JOBS = ("orders", 0), ("jobs", 0)
DEAD_LETTER_SETTINGS = {"errors.deadletterqueue.group.enable": "true", "retention.ms": "-1"}
NEWER = "newer"  # a topic that a test may create
LASTING = [topic for topic in TOPICS if topic != "expired"]
# The neighbour begins with copies of these, so it uploads to the same folders.
SHARED = ("remote", "partly")
OFTEN_MS = "300"
SETTINGS = {
    "log.retention.check.interval.ms": OFTEN_MS,
    "log.cleaner.backoff.ms": OFTEN_MS,
    "remote.log.manager.task.interval.ms": OFTEN_MS,
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "share.coordinator.state.topic.num.partitions": "2",
    "schema.registry.enable": "true",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "sasl.enabled.mechanisms": MECHANISM,
    "delegation.token.secret.key": "of-the-rehearsal",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": f"User:ANONYMOUS;User:{ADMIN}",
}
TRANSACTION_TIMEOUT_MS = 900_000


def store_settings(directory):
    store = {"url": f"file://{directory}/store"}
    if endpoint := os.environ.get("REHEARSAL_S3"):
        store = {"url": f"s3://rehearsal/{uuid.uuid4().hex}", "endpoint": endpoint}
        store |= dict.fromkeys(("region", "access_key_id", "secret_access_key"), "rehearsal")
    (directory / "store").mkdir()
    return {"remote.log.storage.system.enable": "true"} | {f"rsm.config.{key}": text for key, text in store.items()}


class Site(Cluster):
    """A cluster and its model. Between two checks, a transaction is open, and every group has unread records."""

    def __init__(self, directory, shape, store):
        super().__init__(directory, shape, SETTINGS | store)
        self.model, self._store = Model(), store
        self._producer, self._uncommitted = None, []

    def other_site(self, name, processes=1):
        """A stopped, empty node with the same store and the same min.insync.replicas."""
        minimum = {key: text for key, text in self.settings.items() if key == "min.insync.replicas"}
        return self.enter_context(Site(self.directory.parent / name, Shape(1, processes), self._store | minimum))

    # --- the state --------------------------------------------------------------------------------------------------

    def fill(self):
        self.start()
        self.create_users_and_limits()
        self.create_acls()
        with self.client() as client:
            self._fill_topics(client)
            self._fill_groups(client)
            self._fill_registry()
            if self.shape.nodes == 4:
                internal = [each.name for each in client.topics(None) if each.name.startswith("_")]
                self.move({(name, index): ON_FOUR_NODES[1] for name in internal for index in client.partitions(name)})
        with self.logged_in(APPLICATION) as client:
            client.send_to_any(CreateDelegationTokenRequest(max_lifetime_ms=-1), CreateDelegationTokenResponse)
        self.go_on(*LASTING)
        assert {name.split()[0] for name in self.model.inventory} == KINDS

    def create_users_and_limits(self):
        """What a mirror does not copy."""
        with self.client() as client:
            for user in (ADMIN, APPLICATION):
                alter_user(client, user, set=[Credential(MECHANISM, 4096, PASSWORD)])
        self.run(f"quotas set producer_byte_rate=9000000 --user {APPLICATION}")
        self.configure("broker", {"message.max.bytes": "2000000"})
        self.configure("client-metrics latency", {"metrics": "org.apache.kafka.producer."})
        self.wait_until_applied()

    def create_acls(self):
        resources = [f"--topic {name}" for name in (*TOPICS, NEWER)] + [
            f"--group {name}" for name in CONSUMERS | QUEUES
        ]
        self.run(f"acls create --allow User:{APPLICATION} --producer --consumer {' '.join(resources)}")

    def configure(self, resource, settings):
        self.run(f"configs alter {resource} " + " ".join(f"--set {name}={text}" for name, text in settings.items()))

    def configure_groups(self):
        for group, settings in GROUP_SETTINGS.items():
            self.configure(f"group {group}", settings)

    def brokers_for(self, replicas):
        """The brokers of a partition that has these replicas on three nodes.

        With two processes, the second ones get the partitions that node 3 would lead."""
        process = -1 if replicas[0] == 3 else 0
        if self.shape.nodes == 1:
            replicas = [1]
        elif self.shape.nodes == 4 and len(replicas) > 1:
            replicas = ON_FOUR_NODES[replicas[0]]
        return [self.nodes[node_id].broker_ids[process] for node_id in replicas]

    def move(self, replicas):
        """Give partitions these replicas, with the first one as the leader."""
        with self.client() as client:
            reassign(client, replicas)
            wait_until(lambda: not reassignments(client), "the partitions have moved")
            wait_until(lambda: not elect_leaders(client, list(replicas), unclean=False)[1], "the first replicas lead")
        self.wait_until_applied()

    def create_topic(self, client, topic, replicas, settings):
        create_topic(client, topic, assignment=[self.brokers_for(each) for each in replicas], configs=settings)
        self.model.settings[topic] = dict(settings)
        self.model.records |= {(topic, index): {} for index in range(len(replicas))}

    def _fill_topics(self, client):
        model = self.model
        for topic, (replicas, settings) in TOPICS.items():
            self.create_topic(client, topic, replicas, settings)
        create_topic(client, DEAD_LETTERS[0], assignment=[self.brokers_for([1, 2, 3])], configs=DEAD_LETTER_SETTINGS)
        self.wait_until_applied()
        model.append(client, JOBS, new_records(header=DELAY))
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

    def _fill_groups(self, client):
        self.configure_groups()
        for group, topics in QUEUES.items():
            set_start_offsets(client, group, dict.fromkeys(self.model.partitions(*topics), 0))
        member = {"group_id": "streams", "member_id": "member"}
        joining = {"topology": topology(subtopology("0", "orders")), "process_id": "process"}
        joining |= {"active_tasks": [], "standby_tasks": [], "warmup_tasks": [], "rebalance_timeout_ms": 60_000}
        committed_offsets(client, "streams")  # waits for the coordinator
        for fields in ({"member_epoch": JOIN, **joining}, {"member_epoch": LEAVE}):
            request = StreamsGroupHeartbeatRequest(**member, **fields)
            assert not client.coordinator("streams").send(request, StreamsGroupHeartbeatResponse).error_code

    def _fill_registry(self):
        self._register("deleted-value")
        self.ask_registry("DELETE", "/subjects/deleted-value")
        self.ask_registry("PUT", "/config/orders-value", {"compatibility": "FULL"})

    def _register(self, subject):
        """A new schema must get an id that no other one has."""
        used = {each["id"] for each in self.ask_registry("GET", "/schemas?deleted=true")}
        fields = [{"name": f"field_{uuid.uuid4().hex}", "type": "long", "default": 0}]
        schema = json.dumps({"type": "record", "name": "Order", "fields": fields})
        assert self.ask_registry("POST", f"/subjects/{subject}/versions", {"schema": schema})["id"] not in used

    # --- what applications do ---------------------------------------------------------------------------------------

    def write(self, *topics):
        with self.logged_in(APPLICATION) as client:
            self.model.write(client, *topics)

    def serve(self, *topics):
        """Write to these topics, or to all, and see each record and job arrive."""
        self.write(*topics)
        run_applications(self, self.model)

    def go_on(self, *topics):
        """Use everything, let the nodes do their periodic work, and take the inventory for the next check."""
        self.wait_until_applied()
        self.serve(*topics)
        self._register("orders-value")
        self.write("orders", "jobs")
        with self.client() as client:
            self.model.wait_for_housekeeping(client)
        if self._producer is None:
            self._begin_transaction()
        self.model.inventory = take_inventory(self)

    def _begin_transaction(self):
        self._producer = TransactionalProducer(self.enter_context(self.client()), "open", TRANSACTION_TIMEOUT_MS)
        self._uncommitted = self.model.begin_transaction(self._producer, "payments", "partly")

    def commit_transaction(self):
        try:
            self._producer.commit()
        except ClientError:  # a restart has closed its connection. No transaction follows, so repeating is safe
            self._producer.commit()
        for each in self._uncommitted:
            self.model.add(*each)
        self._producer = None

    def stop_clients(self):
        """The open transaction is aborted when its producer starts again."""
        self._producer = None

    # --- checks -----------------------------------------------------------------------------------------------------

    def check(self, *changed):
        """Compare the cluster with its model, and go on. `changed` has patterns for the items that a page gives up."""
        self.compare(*changed)
        self.go_on()

    def compare(self, *changed):
        """This ends the open transaction."""
        self.wait_until_healthy()
        found = differences(self.model.inventory, take_inventory(self), *changed)
        assert not found, "\n".join(found)
        with self.client() as client:
            if self._producer:
                self.commit_transaction()
            else:
                TransactionalProducer(client, "open")
            self.model.compare(client)

    def compare_after_crash(self):
        """A start must not undo a procedure. Nor must the new leaders, which clean up the store before they upload."""
        self.kill()
        self.start()
        self.wait_until_healthy()
        self.upload()
        self.compare()

    def upload(self):
        with self.client() as client:
            self.model.write(client)
            self.model.wait_for_housekeeping(client)

    def add_neighbour(self):
        """A second cluster with the same store and topic ids, which no procedure may change."""
        neighbour = self._neighbour = self.other_site("neighbour")
        neighbour.model = copy.deepcopy(self.model)
        neighbour.model.forget(*TOPICS.keys() - set(SHARED))
        neighbour.start()
        neighbour.run(f"mirrors create m --from {self.bootstrap} --topics {'|'.join(SHARED)} --schema-registry= --once")
        neighbour.upload()
        neighbour.kill()

    def compare_with_neighbour(self):
        """The last check of a test. Each cluster is read after the other one has cleaned up the store."""
        neighbour = self._neighbour
        neighbour.start()
        neighbour.upload()
        self.compare_after_crash()
        with neighbour.client() as client:
            neighbour.model.compare(client)
