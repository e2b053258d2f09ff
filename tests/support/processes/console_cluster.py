"""A cluster with an authorizer and users, whose first node has the console."""

from __future__ import annotations

from itertools import count
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

from millstream.protocol import ErrorCode
from millstream.protocol.messages.topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest
from support.processes.cluster_process import ClusterProcess
from support.processes.console_client import ConsoleClient, console_url
from support.processes.raw_client import RawClient

TIMEOUT_S = 60
PASSWORD = "secret"
USERS = "org.apache.kafka.common.security.plain.PlainLoginModule required " + " ".join(
    f'user_{name}="{PASSWORD}"' for name in ("admin", "alice", "bob", "carol", "dave", "erin", "operator")
)


class SecuredCluster(ClusterProcess):
    """Nodes and Kafka clients need no login. Users log in at `login_ports`, or `addresses`."""

    def __init__(self, directory: Path, count: int = 3, settings: dict[str, str] | None = None) -> None:
        own = {
            "offsets.topic.num.partitions": "3",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS;User:admin",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": f"{USERS};",
        }
        super().__init__(directory, count, own | (settings or {}))
        self.login_ports = self.add_listener("SASL_PLAINTEXT", "SASL_PLAINTEXT")
        self.addresses = [f"127.0.0.1:{port}" for port in self.login_ports.values()]
        self.nodes[1].settings["admin.port"] = "0"

    def console(self, user: str) -> ConsoleClient:
        return ConsoleClient(console_url(self.nodes[1].log_path), (user, PASSWORD))

    def allow(self, user: str, operation: str, resource: str, name: str, host: str = "*") -> None:
        acl = {"principal": f"User:{user}", "host": host, "permission": "allow", "pattern": "literal"}
        self.console("admin").change("/access/acls", **acl, operation=operation, resource=resource, name=name)
        self.wait_until_applied()

    def create(self, name: str, leader: int) -> str:
        """A topic with one message."""
        assignment = CreatableReplicaAssignment(partition_index=0, broker_ids=[leader])
        topic = CreatableTopic(name=name, num_partitions=-1, replication_factor=-1, assignments=[assignment])
        with RawClient(self.nodes[1].bootstrap) as client:
            [created] = client.call(CreateTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_S * 1000), version=7).topics
        assert created.error_code == ErrorCode.NONE
        self.wait_until_applied()
        producer = Producer({"bootstrap.servers": self.bootstrap})
        producer.produce(name, b"first")
        assert producer.flush(TIMEOUT_S) == 0
        return name

    def group_at(self, coordinator: int, prefix: str, topics: list[str]) -> str:
        """A group with offsets of these topics."""
        for number in count():
            name = f"{prefix}-{number}"
            consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": name})
            consumer.commit(offsets=[TopicPartition(topic, 0, 0) for topic in topics], asynchronous=False)
            consumer.close()
            if self.console("admin").view(f"/groups/{name}")["coordinator"] == coordinator:
                return name
            assert number < 20, f"node {coordinator} coordinates no groups"
        raise AssertionError
