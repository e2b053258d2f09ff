"""`Cluster.reset()`, also while clients of the last test are still open."""

import asyncio
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import aiokafka
import pytest
from confluent_kafka import KafkaException, ShareConsumer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from support.exhaustive import mostly_exhaustive
from support.processes.confluent import DEADLINE_S, consumer, deliver, producer, take
from support.waiting import wait_until

import millstream
from millstream.broker.client.acls import EVERYTHING, create_acls, delete_acls, describe_acls
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.configs import Alterations, alter_configs, describe_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.groups import list_groups, remove_members
from millstream.broker.client.mirrors import Outcome, describe_mirrors, send_command
from millstream.broker.client.node_control import call_node
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.quotas import alter_quotas, describe_quotas
from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.topics import add_partitions
from millstream.broker.client.users import Credential, alter_user, describe_users
from millstream.broker.security import Acl, AclEffect, Operation, PatternType, Resource
from millstream.broker.wire.mirror_commands import CreateMirror
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.groups import (
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
)
from millstream.protocol.messages.share_groups import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse

pytestmark = pytest.mark.slow

SETUP = """
topics:
  orders: {records: orders.txt}
  prices: {partitions: 3, settings: {retention.ms: 86400000}}
groups:
  jobs: {settings: {share.auto.offset.reset: earliest}}
schemas:
  prices-value: {file: price.avsc, compatibility: full}
users:
  alice: {password: secret}
acls:
  - {allow: "User:alice", operations: read, topics: private}
quotas:
  - {user: alice, producer_byte_rate: 1000000}
"""
SETTINGS = {
    "schema.registry.enable": True,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": True,
}
CHANGED_SETTINGS = {
    (ResourceType.TOPIC, "prices"): {"retention.ms": "5", "max.message.bytes": "100"},
    (ResourceType.GROUP, "jobs"): {"share.auto.offset.reset": "latest", "share.isolation.level": "read_committed"},
    (ResourceType.GROUP, "other"): {"share.auto.offset.reset": "earliest"},
    (ResourceType.BROKER, "1"): {"message.max.bytes": "10"},
    (ResourceType.BROKER, ""): {"min.insync.replicas": "5", "log.retention.ms": "5000000"},
}


def record_schema(name, **types):
    return json.dumps({"type": "record", "name": name, "fields": [{"name": n, "type": t} for n, t in types.items()]})


@pytest.fixture(scope="module")
def setup_file(tmp_path_factory):
    directory = tmp_path_factory.mktemp("setup")
    (directory / "orders.txt").write_text("seed\n")
    (directory / "price.avsc").write_text(record_schema("Price", cents="long"))
    (directory / "setup.yaml").write_text(SETUP)
    return directory / "setup.yaml"


@pytest.fixture(scope="module", params=mostly_exhaustive([1, 3]))
def running(request, setup_file):
    """A cluster, and its state at the start."""
    with started(request.param, setup_file) as cluster:
        yield cluster, state_of(cluster)


@pytest.fixture
def cluster(running):
    running[0].reset()
    return running[0]


@pytest.fixture
def client(cluster):
    with client_of(cluster) as opened:
        yield opened


@contextmanager
def started(nodes, setup_file):
    settings = SETTINGS | ({"super.users": "User:ANONYMOUS"} if nodes > 1 else {})  # nodes must accept each other
    with millstream.Cluster(nodes, setup=setup_file, settings=settings) as cluster:
        cluster.schema_registry = cluster.schema_registry.replace("://", "://alice:secret@")
        yield cluster


def client_of(cluster):
    return closing(Client(Bootstrap(parse_addresses(cluster.bootstrap), DEADLINE_S)))


def registry_of(cluster):
    return RegistryClient(cluster.schema_registry, timeout_s=DEADLINE_S, tls=None)


def values(cluster, topic="orders"):
    return [each.value for each in cluster.records(topic)]


def state_of(cluster):
    with client_of(cluster) as client:
        return {
            "topics": {t.name: [len(p.replica_nodes) for p in t.partitions] for t in client.topics(cluster.topics())},
            "records": [(each.offset, each.value) for each in cluster.records("orders")],
            "groups": list_groups(client),
            "settings": [{each.name: each.value for each in describe_configs(client, *it)} for it in CHANGED_SETTINGS],
            "access": (describe_acls(client, EVERYTHING), describe_users(client), describe_quotas(client)),
            "registry": [
                registry_of(cluster).get(it) for it in ("/schemas", "/config", "/config/prices-value", "/mode")
            ],
        }


def test_reset_undoes_all_changes_even_if_they_lock_clients_out(running, cluster, client):
    registry = registry_of(cluster)
    cluster.produce("extra", ["one"])
    cluster.delete_topic("orders")
    add_partitions(client, "prices", 5)
    commit_offsets(client, "billing", {("prices", 0): 1})
    registry.ask("PUT", "/config/prices-value", {"compatibility": "NONE"})
    registry.ask("POST", "/subjects/prices-value/versions", {"schema": '"string"'})
    registry.ask("DELETE", "/subjects/prices-value/versions/1")
    registry.ask("PUT", "/config", {"compatibility": "NONE"})
    registry.ask("PUT", "/mode", {"mode": "READONLY"})
    alter_user(client, "alice", delete=list(describe_users(client)["alice"]))
    alter_user(client, "bob", set=[Credential("SCRAM-SHA-256", 4096, "other")])
    alter_quotas(client, frozenset({("user", "alice")}), {"producer_byte_rate": 5, "consumer_byte_rate": 5})
    alter_quotas(client, frozenset({("client-id", None)}), {"producer_byte_rate": 1})
    for resource, changed in CHANGED_SETTINGS.items():
        alter_configs(client, *resource, Alterations(set=changed), validate_only=False)
    delete_acls(client, [EVERYTHING])
    denied = [(Resource.TOPIC, "*"), (Resource.CLUSTER, "kafka-cluster")]
    create_acls(
        client, [Acl(k, PatternType.LITERAL, n, "User:*", "*", Operation.ALL, AclEffect.DENY) for k, n in denied]
    )
    cluster.fail("Produce", error="INVALID_RECORD")

    cluster.reset()

    assert state_of(cluster) == running[1]
    assert deliver(producer(cluster.bootstrap), "orders", [{"value": b"next"}])[0].offset() == 1


def test_schema_ids_keep_their_meaning_and_subjects_begin_at_version_1(cluster):
    registry = registry_of(cluster)

    def register(kind):
        inner = registry.ask("POST", "/subjects/item/versions", {"schema": record_schema("Item", count=kind)})
        references = [{"name": "Item", "subject": "item", "version": 1}]
        body = {"schema": record_schema("Cart", item="Item"), "references": references}
        return inner["id"], registry.ask("POST", "/subjects/carts-value/versions", body)["id"]

    first = register("long")
    cluster.produce("carts", [{"item": {"count": 7}}], encode=True)
    with_cached_id = values(cluster, "carts")

    cluster.reset()
    assert registry.get("/subjects") == ["prices-value"]
    assert not set(register("string")) & set(first)
    cluster.kill()
    cluster.reset()

    cluster.produce("carts", with_cached_id)
    assert cluster.records("carts", decode=True)[0].value == {"item": {"count": 7}}
    deserialize = AvroDeserializer(SchemaRegistryClient({"url": cluster.schema_registry.split(",")[0]}))
    assert deserialize(with_cached_id[0]) == {"item": {"count": 7}}
    assert register("long")[0] == first[0]


def test_busy_idempotent_producer_neither_fails_nor_gets_ahead_of_the_setup(cluster, client):
    writer, is_over = producer(cluster.bootstrap, enable_idempotence=True, linger_ms=0), threading.Event()

    def write():
        while not is_over.is_set():
            for topic in ("orders", "prices"):
                writer.list_topics(topic, DEADLINE_S)  # creates the topic if it is missing
                deliver(writer, topic, [{"value": b"busy"}])

    with ThreadPoolExecutor() as threads:
        writing = threads.submit(write)
        try:
            for _ in range(3):
                cluster.wait_for_records("orders", 3)
                cluster.reset()
                assert (values(cluster)[0], client.partitions("prices")) == (b"seed", [0, 1, 2])
        finally:
            is_over.set()
            writing.result()


def test_open_transaction_is_aborted_and_an_idle_transactional_producer_continues(cluster, client):
    unfinished, idle = (producer(cluster.bootstrap, transactional_id=name) for name in ("unfinished", "idle"))
    for each in (unfinished, idle):
        each.init_transactions(DEADLINE_S)
        each.begin_transaction()
        deliver(each, "orders", [{"value": b"old"}])
    idle.commit_transaction(DEADLINE_S)
    with closing(consumer(cluster.bootstrap, group_id="billing")) as reader:
        unfinished.send_offsets_to_transaction([TopicPartition("orders", 0, 1)], reader.consumer_group_metadata())

    cluster.reset()

    with pytest.raises(KafkaException, match="FENCED"):
        unfinished.commit_transaction(DEADLINE_S)
    idle.begin_transaction()
    assert deliver(idle, "orders", [{"value": b"new"}])[0].offset() == 1
    idle.commit_transaction(DEADLINE_S)
    assert [each.value for each in cluster.wait_for_records("orders", 2)] == [b"seed", b"new"]
    assert committed_offsets(client, "billing") == {}


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_late_consumer_is_named_at_a_timeout_and_keeps_neither_offsets_nor_partitions(cluster, client, protocol):
    settings = {"group_id": "billing", "group_protocol": protocol, "client_id": "forgotten"}
    old, new = (consumer(cluster.bootstrap, **settings) for _ in range(2))
    with closing(old), closing(new):
        old.subscribe(["orders"])
        [last] = take(old, 1)
        old.commit(last, asynchronous=False)

        with pytest.raises(millstream.ClusterError, match=r"was reset, but .*client id forgotten. of group billing"):
            cluster.reset(timeout_s=0.1)
        cluster.reset()

        assert list_groups(client) == []
        assert [each.error for each in old.commit(last, asynchronous=False)] == [None]  # it may only have been busy
        assert committed_offsets(client, "billing") == {}
        new.subscribe(["orders"])
        [first] = take(new, 1)
        assert first.value() == b"seed"
        new.commit(first, asynchronous=False)
        assert committed_offsets(client, "billing") == {("orders", first.partition()): 1}


@pytest.mark.exhaustive
def test_async_cluster_without_a_setup_becomes_empty_and_aiokafka_continues():
    async def scenario():
        async with millstream.AsyncCluster() as cluster:
            await cluster.produce("other", "old")
            common = {"bootstrap_servers": cluster.bootstrap}
            async with (
                aiokafka.AIOKafkaProducer(enable_idempotence=True, **common) as writer,
                aiokafka.AIOKafkaConsumer("orders", group_id="g", auto_offset_reset="earliest", **common) as reader,
            ):
                await writer.send_and_wait("orders", b"old")
                await reader.getone()
                await cluster.reset()
                assert "other" not in await cluster.topics()
                await writer.send_and_wait("orders", b"new")
                assert [each.value for each in await cluster.wait_for_records("orders")] == [b"new"]
                assert (await reader.getone()).value == b"new"
                await reader.commit()
                await cluster.wait_until_consumed("g")

    asyncio.run(asyncio.wait_for(scenario(), DEADLINE_S))


def test_old_member_commits_without_a_generation_only_after_it_has_left(cluster, client):
    commit_offsets(client, "billing", {("orders", 0): 1})
    cluster.reset()
    commit_offsets(client, "billing", {("orders", 0): 2})  # an administrator's connection stays usable

    client.coordinator("billing").send(HeartbeatRequest(group_id="billing", member_id="old"), HeartbeatResponse)
    with pytest.raises(KafkaError):
        commit_offsets(client, "billing", {("orders", 0): 3})
    assert committed_offsets(client, "billing") == {("orders", 0): 2}

    remove_members(client, "billing", [])
    commit_offsets(client, "billing", {("orders", 0): 4})


def test_groups_with_share_members_and_joining_members_are_deleted(cluster, client):
    def send(request, response):
        def attempt():
            found = client.coordinator(request.group_id).send(request, response)
            return None if ErrorCode(found.error_code).retriable else found

        return wait_until(lambda: client.retry(attempt), "the coordinator answers")

    heartbeat = ShareGroupHeartbeatRequest(group_id="jobs", member_id="a", subscribed_topic_names=["orders"])
    heartbeat.member_epoch = send(heartbeat, ShareGroupHeartbeatResponse).member_epoch
    protocols = [JoinGroupRequestProtocol(name="range", metadata=b"")]
    join = JoinGroupRequest(group_id="g", session_timeout_ms=600_000, protocol_type="consumer", protocols=protocols)
    assert send(join, JoinGroupResponse).error_code == ErrorCode.MEMBER_ID_REQUIRED
    assert "jobs" in [each.group_id for each in list_groups(client)]

    with pytest.raises(millstream.ClusterError, match=r"of group jobs has not joined again, .* of group g has not"):
        cluster.reset(timeout_s=0.1)

    assert list_groups(client) == []
    assert send(heartbeat, ShareGroupHeartbeatResponse).error_code == ErrorCode.UNKNOWN_MEMBER_ID


@pytest.mark.exhaustive
def test_killed_stopped_and_paused_nodes_return(setup_file):
    with started(3, setup_file) as cluster:
        first, writer = state_of(cluster), producer(cluster.bootstrap, enable_idempotence=True)
        with client_of(cluster) as client:
            commit_offsets(client, "billing", {("orders", 0): 1})
        leader = cluster.leader("orders")
        paused, killed = set(cluster.nodes) - {leader}
        cluster.stop(leader)
        deliver(writer, "orders", [{"value": b"old"}])
        cluster.pause(paused)
        cluster.kill(killed)

        cluster.reset()

        assert state_of(cluster) == first
        cluster.kill(cluster.leader("orders"))
        deliver(writer, "orders", [{"value": b"new"}])
        assert values(cluster) == [b"seed", b"new"]


@pytest.mark.exhaustive
def test_open_producer_finds_the_leaders_of_new_topics_after_a_failover():
    def epochs():
        with client_of(cluster) as client:
            return [each.leader_epoch for each in client.topics(["orders"])[0].partitions]

    records = [{"value": b"one", "partition": index} for index in range(3)]
    with millstream.Cluster(3) as cluster:
        cluster.create_topic("orders", partitions=3)
        cluster.stop(1)
        writer = producer(cluster.bootstrap)
        deliver(writer, "orders", records)
        seen = max(epochs())

        cluster.reset()
        cluster.reset()  # no topic is left that has the epoch
        cluster.create_topic("orders", partitions=2)
        with client_of(cluster) as client:
            add_partitions(client, "orders", 3)

        assert [each.offset() for each in deliver(writer, "orders", records[:2])] == [0, 0]
        assert min(wait_until(lambda: len(found := epochs()) == 3 and found, "the partition is added")) >= seen > 0


def test_passed_queue_time_does_not_shorten_the_delays_of_the_next_test(cluster, client):
    before_ms = time.time_ns() // 1_000_000
    cluster.pass_queue_time(7200)

    cluster.reset()

    delays = Alterations(set={"share.delivery.delay.enable": "true"})
    alter_configs(client, ResourceType.GROUP, "jobs", delays, validate_only=False)
    delayed = {"value": b"later", "timestamp": before_ms, "headers": {"deliver-after": "60m"}}
    deliver(producer(cluster.bootstrap), "photos", [delayed])
    cluster.produce("photos", "now")
    with closing(ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": "jobs"})) as worker:
        worker.subscribe(["photos"])
        assert wait_until(lambda: [each.value() for each in worker.poll(0.1)], "the worker has a job") == [b"now"]


@pytest.mark.exhaustive
def test_mirror_is_deleted_and_its_source_is_unchanged(cluster, client):
    with millstream.Cluster() as source:
        source.produce("copied", "one")
        send_command(
            client, CreateMirror("old", {"bootstrap.servers": source.bootstrap, "schema.registry.url": ""}), Outcome
        )
        cluster.wait_for_records("copied")

        cluster.reset()

        assert (describe_mirrors(client), "copied" in cluster.topics()) == ([], False)
        assert values(source, "copied") == [b"one"]


def test_node_refuses_a_reset_that_does_not_come_from_its_cluster(cluster):
    cluster.produce("orders", "kept")
    with pytest.raises(ClientError, match="that has started a node"):
        call_node(cluster.control_address, "POST", "/reset/topics/0")
    assert values(cluster) == [b"seed", b"kept"]


def test_clients_are_served_after_a_refused_reset():
    with millstream.Cluster(settings={"delete.topic.enable": False}) as cluster:
        with pytest.raises(millstream.ClusterError, match=r"delete\.topic\.enable"):
            cluster.reset()
        assert deliver(producer(cluster.bootstrap), "orders", [{"value": b"one"}])


@pytest.mark.parametrize(("options", "reason"), [({}, "no node"), ({"restore": "old.backup"}, "data of the backup")])
def test_reset_refuses_a_cluster_that_is_not_started_or_has_a_backup(options, reason):
    with pytest.raises(millstream.ClusterError, match=reason):
        millstream.Cluster(**options).reset()


@pytest.mark.exhaustive
def test_reset_refuses_only_the_data_that_the_cluster_has_found_in_its_directory(tmp_path):
    first = millstream.Cluster(directory=tmp_path)
    first.start().close()
    with first:
        first.reset()
        first.produce("orders", "kept")

    with millstream.Cluster(directory=tmp_path) as second:
        with pytest.raises(millstream.ClusterError, match="had before this cluster used it"):
            second.reset()
        assert [each.value for each in second.records("orders")] == [b"kept"]
