"""Permissions and quotas in a cluster: they are the same on every node, also for requests that nodes forward."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)
from support.processes.console_cluster import PASSWORD, SecuredCluster
from support.processes.raw_client import RawClient

from millstream.broker.tools.cli.app import run
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    EntityData,
    OpData,
)
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest

TIMEOUT_S = 60


def settings_of(user: str, address: str) -> dict[str, str]:
    return {
        "bootstrap.servers": address,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": user,
        "sasl.password": PASSWORD,
    }


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredCluster]:
    with SecuredCluster(tmp_path_factory.mktemp("secured"), settings={"num.partitions": "100"}) as running:
        yield running


def acl(resource: ResourceType, name: str, operation: AclOperation) -> AclBinding:
    return AclBinding(
        resource, name, ResourcePatternType.PREFIXED, "User:alice", "*", operation, AclPermissionType.ALLOW
    )


def create(user: str, address: str, topic: str) -> int:
    """Returns the error code."""
    client = AdminClient(settings_of(user, address))
    try:
        client.create_topics([NewTopic(topic, 3, 3)])[topic].result(TIMEOUT_S)
    except KafkaException as error:
        return int(error.args[0].code())
    return 0


def test_user_has_the_same_permissions_on_every_node(cluster: SecuredCluster) -> None:
    admin = AdminClient(settings_of("admin", cluster.addresses[0]))
    denied = {create("alice", address, "web-denied") for address in cluster.addresses}
    granted = acl(ResourceType.TOPIC, "web-", AclOperation.CREATE)
    admin.create_acls([granted])[granted].result(TIMEOUT_S)
    cluster.wait_until_applied()
    created = {create("alice", address, f"web-{place}") for place, address in enumerate(cluster.addresses)}
    assert (denied, created) == ({ErrorCode.TOPIC_AUTHORIZATION_FAILED}, {0})

    filtered = AclBindingFilter(
        ResourceType.TOPIC, "web-", ResourcePatternType.PREFIXED, None, None, AclOperation.ANY, AclPermissionType.ANY
    )
    assert [entry.name for entry in admin.delete_acls([filtered])[filtered].result(TIMEOUT_S)] == ["web-"]
    assert create("alice", cluster.addresses[0], "web-late") == ErrorCode.TOPIC_AUTHORIZATION_FAILED


@pytest.mark.exhaustive
def test_transaction_over_several_nodes_works_with_the_permissions_of_its_client(cluster: SecuredCluster) -> None:
    """Nodes verify partitions and write markers for the client, who may do neither."""
    admin = AdminClient(settings_of("admin", cluster.addresses[0]))
    for entry in (
        acl(ResourceType.TOPIC, "orders", AclOperation.READ),
        acl(ResourceType.TOPIC, "orders", AclOperation.WRITE),
        acl(ResourceType.TRANSACTIONAL_ID, "billing", AclOperation.WRITE),
        acl(ResourceType.GROUP, "billing", AclOperation.READ),
    ):
        admin.create_acls([entry])[entry].result(TIMEOUT_S)
    assert create("admin", cluster.addresses[0], "orders") == 0
    cluster.wait_until_applied()

    alice = settings_of("alice", cluster.addresses[1])
    consumer = Consumer(
        {**alice, "group.id": "billing", "auto.offset.reset": "earliest", "isolation.level": "read_committed"}
    )
    producer = Producer({**alice, "transactional.id": "billing-1"})
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    for partition in range(3):
        producer.produce("orders", b"paid", partition=partition)
    offsets = [TopicPartition("orders", 0, 0)]
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), TIMEOUT_S)
    producer.commit_transaction(TIMEOUT_S)

    consumer.subscribe(["orders"])
    messages: list[Message] = []
    while len(messages) < 3:
        messages += consumer.consume(3, TIMEOUT_S)
    consumer.close()
    assert sorted(message.partition() for message in messages) == [0, 1, 2]


def test_topics_that_any_node_creates_automatically_count_in_the_quota(cluster: SecuredCluster) -> None:
    """The controller counts them together with those of CreateTopics."""
    plaintext = {node_id: f"127.0.0.1:{port}" for node_id, port in cluster.client_ports.items()}
    with RawClient(plaintext[1]) as client:
        client_id = EntityData(entity_type="client-id", entity_name="raw")
        limit = OpData(key="controller_mutation_rate", value=1.0)
        quota = AlterClientQuotasRequestEntryData(entity=[client_id], ops=[limit])
        assert client.call(AlterClientQuotasRequest(entries=[quota]), version=1).entries[0].error_code == 0
        controller = client.call(MetadataRequest(topics=[]), version=9).controller_id

    with RawClient(plaintext[controller % 3 + 1]) as client:
        # Its partitions exceed the quota by so much that further topics are refused for more than a minute.
        created = client.call(MetadataRequest(topics=[MetadataRequestTopic(name="automatic")]), version=9)
        assert created.topics[0].error_code == ErrorCode.NONE
        late = client.call(MetadataRequest(topics=[MetadataRequestTopic(name="late")]), version=9)
        assert late.topics[0].error_code == ErrorCode.LEADER_NOT_AVAILABLE

    with RawClient(plaintext[controller]) as client:
        topic = CreatableTopic(name="late", num_partitions=1, replication_factor=1)
        refused = client.call(CreateTopicsRequest(topics=[topic], timeout_ms=30_000), version=7)
        assert refused.topics[0].error_code == ErrorCode.THROTTLING_QUOTA_EXCEEDED


@pytest.mark.exhaustive
def test_drain_fails_when_the_node_keeps_a_topic_that_its_user_cannot_see(cluster, tmp_path, capfd):
    assert run(["topics", "create", "unseen", "--replica-assignment", "2", "-b", cluster.bootstrap]) == 0
    admin = AdminClient(settings_of("admin", cluster.addresses[0]))
    acl = AclBinding(
        ResourceType.BROKER,
        "kafka-cluster",
        ResourcePatternType.LITERAL,
        "User:operator",
        "*",
        AclOperation.ALL,
        AclPermissionType.ALLOW,
    )
    admin.create_acls([acl])[acl].result(TIMEOUT_S)
    cluster.wait_until_applied()
    file = tmp_path / "operator.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in settings_of("operator", cluster.addresses[0]).items()))

    code = run(["partitions", "drain", "2", "--execute", "-b", cluster.addresses[0], "--command-config", str(file)])

    assert code == 1
    assert "a user who may describe all topics" in capfd.readouterr().err
