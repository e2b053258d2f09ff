"""Kafka's way to turn on TLS, SASL and ACLs without downtime, as in docs/operations/cluster-security.md."""

from __future__ import annotations

import pytest
import trustme
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)
from support.faults.accounted_load import Account, ConfluentLoad
from support.faults.cluster_scenario import PARTITIONS, create_topic
from support.processes.cluster_process import TIMEOUT_S, ClusterProcess
from support.processes.ports import free_ports
from support.processes.secure_broker import write_certificate
from support.waiting import wait_until

pytestmark = pytest.mark.exhaustive

TOPIC = "orders"
LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
PROTOCOLS = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,QUORUM:SSL"


class Procedure:
    """Nodes 1 to 3 are brokers and controllers, and node 4 is only a broker. One producer writes all the time."""

    def __init__(self, directory):
        self.cluster = cluster = ClusterProcess(directory, 4, {"listener.security.protocol.map": PROTOCOLS})
        ports = free_ports(7)
        self.ports = {
            "PLAINTEXT": cluster.client_ports,
            "CONTROLLER": {node_id: cluster.controller_ports[node_id] for node_id in (1, 2, 3)},
            "SASL_SSL": dict(enumerate(ports[:4], 1)),
            "QUORUM": dict(enumerate(ports[4:], 1)),
        }
        self.authority, self.certificate = directory / "authority.pem", directory / "node.pem"
        authority = trustme.CA()
        authority.cert_pem.write_to_path(self.authority)
        write_certificate(authority.issue_cert("127.0.0.1", common_name="node"), self.certificate)
        cluster.nodes[4].settings["process.roles"] = "broker"
        self.configure(["PLAINTEXT", "CONTROLLER"], {"controller.quorum.voters": self.voters("CONTROLLER")})
        self.loads = []

    def voters(self, listener):
        return ",".join(f"{node_id}@127.0.0.1:{port}" for node_id, port in self.ports[listener].items())

    def configure(self, listeners, settings):
        for node_id, node in self.cluster.nodes.items():
            own = [f"{name}://127.0.0.1:{port}" for name in listeners if (port := self.ports[name].get(node_id))]
            node.settings |= {**settings, "listeners": ",".join(own)}

    def client(self, user=""):
        listener = "SASL_SSL" if user else "PLAINTEXT"
        servers = ",".join(f"127.0.0.1:{port}" for port in self.ports[listener].values())
        login = {"sasl.mechanism": "PLAIN", "sasl.username": user, "sasl.password": "secret"}
        secure = {"security.protocol": listener, "ssl.ca.location": str(self.authority), **login} if user else {}
        return {"bootstrap.servers": servers, "log_level": 0, "reconnect.backoff.max.ms": 200, **secure}

    def switch_clients(self, user=""):
        class Load(ConfluentLoad):
            settings = self.client(user) | {"linger.ms": 50, "batch.num.messages": 100}

        self.admin = AdminClient(self.client(user and "admin"))
        self.loads.append(Load("", Account(user or "anonymous", idempotent=True), TOPIC, PARTITIONS, b"x", "all"))
        self.loads[-1].start()
        for former in self.loads[:-1]:
            former.finish()

    def roll(self, listeners, settings):
        self.configure(listeners, settings)
        for node_id, node in self.cluster.nodes.items():
            self.loads[-1].pace.hurry(200)
            assert node.stop() == 0
            self.require_writes()
            node.start()
            wait_until(self.are_in_sync, f"node {node_id} is in sync with {settings}")
        self.require_writes()

    def are_in_sync(self):
        partitions = self.admin.list_topics(TOPIC, TIMEOUT_S).topics[TOPIC].partitions.values()
        return [len(each.isrs) for each in partitions] == [3] * PARTITIONS

    def require_writes(self):
        account = self.loads[-1].account
        count = len(account.acknowledged)
        self.loads[-1].pace.hurry(200)
        assert account.wait_for(
            lambda: len({each[0] for each in account.acknowledged[count:]}) == PARTITIONS, TIMEOUT_S
        ), self.cluster.log_text()[-4000:]

    def stored(self):
        consumer = Consumer({**self.client("admin"), "group.id": "check", "enable.partition.eof": True})
        consumer.assign([TopicPartition(TOPIC, index, 0) for index in range(PARTITIONS)])
        values, ended = [], set()
        while len(ended) < PARTITIONS:
            record = consumer.poll(TIMEOUT_S)
            if record.error() is None:
                values.append(record.value().decode())
            elif record.error().code() == KafkaError._PARTITION_EOF:
                ended.add(record.partition())
        consumer.close()
        return values


@pytest.fixture
def procedure(tmp_path):
    procedure = Procedure(tmp_path)
    with procedure.cluster:
        yield procedure
        for load in procedure.loads:
            load.finish()


def test_writes_go_on_while_tls_sasl_and_acls_are_turned_on(procedure):
    both, secure = list(procedure.ports), ["SASL_SSL", "QUORUM"]
    users = " ".join(f"user_{user}=secret" for user in ("node", "admin", "shop", "guest"))
    create_topic(procedure.cluster.bootstrap, TOPIC, 2)
    procedure.switch_clients()

    procedure.roll(
        both,
        {
            "controller.listener.names": "CONTROLLER,QUORUM",
            "ssl.keystore.location": str(procedure.certificate),
            "ssl.truststore.location": str(procedure.authority),
            "ssl.principal.mapping.rules": "RULE:^.*CN=([^,]*).*$/$1/",
            "listener.name.quorum.ssl.client.auth": "required",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_ssl.plain.sasl.jaas.config": f"{LOGIN} username=node password=secret {users};",
        },
    )
    procedure.switch_clients("shop")
    procedure.roll(
        both,
        {
            "inter.broker.listener.name": "SASL_SSL",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "controller.listener.names": "QUORUM,CONTROLLER",
            "controller.quorum.voters": procedure.voters("QUORUM"),
        },
    )
    procedure.roll(
        secure,
        {
            "controller.listener.names": "QUORUM",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:node;User:admin",
            "allow.everyone.if.no.acl.found": "true",
        },
    )
    resource = ResourceType.TOPIC, TOPIC, ResourcePatternType.LITERAL
    acl = AclBinding(*resource, "User:shop", "*", AclOperation.WRITE, AclPermissionType.ALLOW)
    procedure.admin.create_acls([acl])[acl].result(TIMEOUT_S)
    procedure.roll(secure, {"allow.everyone.if.no.acl.found": "false"})
    procedure.loads[-1].finish()

    guest, errors = Producer(procedure.client("guest")), []
    guest.produce(TOPIC, b"x", on_delivery=lambda error, _: errors.append(error.code()))
    guest.flush(TIMEOUT_S)
    assert errors == [KafkaError.TOPIC_AUTHORIZATION_FAILED]
    accounts = [load.account for load in procedure.loads]
    assert [each.failures for each in accounts] == [[], []]
    acknowledged = [f"{each.name}/{index}/{number}/x" for each in accounts for index, number, _ in each.acknowledged]
    assert sorted(procedure.stored()) == sorted(acknowledged)
