"""`Cluster.reset(keep_topics=True)`, also while clients of the last test are still open."""

import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import aiokafka
import kafka
import pytest
from confluent_kafka import KafkaException, ShareConsumer, TopicPartition
from support.exhaustive import mostly_exhaustive
from support.processes.confluent import DEADLINE_S, assign, consumer, deliver, producer, read_partition, take
from support.waiting import wait_until

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.configs import Alterations, alter_configs, describe_configs
from millstream.broker.client.groups import list_groups
from millstream.broker.client.mirrors import Outcome, describe_mirrors, send_command
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.topics import add_partitions
from millstream.broker.wire.mirror_commands import CreateMirror
from millstream.protocol.config_numbers import ResourceType

pytestmark = pytest.mark.slow

SETUP = """
topics:
  orders: {records: orders.txt}
  prices: {partitions: 2, records: prices.jsonl, settings: {retention.ms: 86400000}}
  photos:
groups:
  jobs: {settings: {share.auto.offset.reset: earliest}}
schemas:
  prices-value: price.avsc
"""
PRICE = {"type": "record", "name": "Price", "fields": [{"name": "cents", "type": "long"}]}


@pytest.fixture(scope="module", params=mostly_exhaustive([1, 3]))
def running(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("setup")
    (directory / "orders.txt").write_text("seed\n")
    (directory / "prices.jsonl").write_text('{"cents": 5}\n')
    (directory / "price.avsc").write_text(json.dumps(PRICE))
    (directory / "setup.yaml").write_text(SETUP)
    with millstream.Cluster(
        request.param, setup=directory / "setup.yaml", settings={"schema.registry.enable": True}
    ) as cluster:
        yield cluster


@pytest.fixture
def cluster(running):
    running.reset()
    return running


@pytest.fixture
def client(cluster):
    with closing(Client(Bootstrap(parse_addresses(cluster.bootstrap), DEADLINE_S))) as opened:
        yield opened


def values(cluster, topic="orders", **options):
    return [each.value for each in cluster.records(topic, **options)]


def test_topics_keep_their_shape_and_schemas_but_only_the_seed_data(cluster, client):
    def shapes():
        return {
            each.name: (each.topic_id, each.partitions, describe_configs(client, ResourceType.TOPIC, each.name))
            for each in client.topics(["prices", "changelog", "automatic"])
        }

    registry = RegistryClient(cluster.schema_registry, timeout_s=DEADLINE_S, tls=None)
    registry.ask("POST", "/subjects/automatic-value/versions", {"schema": '"long"'})
    cluster.create_topic("changelog", partitions=6, configs={"cleanup.policy": "compact"})
    add_partitions(client, "prices", 3)
    alter_configs(client, ResourceType.TOPIC, "prices", Alterations(set={"retention.ms": "-1"}), validate_only=False)
    cluster.delete_topic("photos")

    for _ in range(2):
        cluster.produce("changelog", [(str(key), "old") for key in range(20)])
        cluster.produce("automatic", [7], encode=True)
        cluster.produce("orders", "old")
        commit_offsets(client, "billing", {("orders", 0): 1})
        before = shapes()

        cluster.reset(keep_topics=True)

        assert shapes() == before
        assert [values(cluster, topic) for topic in ("changelog", "automatic", "photos")] == [[], [], []]
        assert (values(cluster), values(cluster, "prices", decode=True)) == ([b"seed"], [{"cents": 5}])
        assert list_groups(client) == []


@pytest.mark.exhaustive
def test_records_neither_return_nor_double_after_compaction_and_a_kill(cluster):
    cluster.create_topic("changelog", configs={"cleanup.policy": "compact"})
    cluster.produce("changelog", [("a", "old"), ("b", "old")])
    cluster.compact()
    cluster.kill(1)

    cluster.reset(keep_topics=True)

    cluster.produce("changelog", [("a", "first"), ("a", "new")])
    cluster.compact()
    cluster.kill()
    cluster.start()
    assert (values(cluster), values(cluster, "changelog")) == ([b"seed"], [b"new"])


def test_idle_transactional_producer_continues_and_an_open_transaction_is_aborted(cluster):
    unfinished, idle = (producer(cluster.bootstrap, transactional_id=name) for name in ("unfinished", "idle"))
    for each in (unfinished, idle):
        each.init_transactions(DEADLINE_S)
        each.begin_transaction()
        deliver(each, "automatic", [{"value": b"old"}])
    idle.commit_transaction(DEADLINE_S)

    cluster.reset(keep_topics=True)

    with pytest.raises(KafkaException, match="FENCED"):
        unfinished.commit_transaction(DEADLINE_S)
    idle.begin_transaction()
    deliver(idle, "automatic", [{"value": b"new"}])
    idle.commit_transaction(DEADLINE_S)
    cluster.wait_for_records("automatic")
    found = read_partition(cluster.bootstrap, "automatic", isolation_level="read_uncommitted")
    assert [each.value() for each in found] == [b"new"]


@pytest.mark.parametrize("settings", mostly_exhaustive([{"enable_idempotence": True}, {"acks": 1}]), ids=str)
def test_busy_producer_neither_fails_nor_gets_ahead_of_the_seed_data(cluster, settings):
    writer, is_over = producer(cluster.bootstrap, linger_ms=0, **settings), threading.Event()

    def write():
        while not is_over.is_set():
            deliver(writer, "orders", [{"value": b"busy"}])

    with ThreadPoolExecutor() as threads:
        writing = threads.submit(write)
        try:
            for _ in range(3):
                cluster.wait_for_records("orders", 3)
                cluster.reset(keep_topics=True)
                assert values(cluster)[0] == b"seed"
        finally:
            is_over.set()
            writing.result()


def test_consumer_with_an_own_assignment_continues(cluster):
    with closing(consumer(cluster.bootstrap)) as reader:
        assign(reader, TopicPartition("photos", 0, 0))
        cluster.produce("photos", ["old", "old"])
        take(reader, 2)

        cluster.reset(keep_topics=True)

        cluster.produce("photos", ["one", "two", "three"])
        assert [each.value() for each in take(reader, 3)] == [b"one", b"two", b"three"]


@pytest.mark.exhaustive
def test_open_producers_of_kafka_python_and_aiokafka_continue(cluster):
    common = {"bootstrap_servers": cluster.bootstrap}

    async def scenario(plain, transactional):
        transactional.init_transactions()
        async with (
            aiokafka.AIOKafkaProducer(enable_idempotence=True, **common) as async_plain,
            aiokafka.AIOKafkaProducer(transactional_id="aiokafka", **common) as async_transactional,
        ):
            for value in (b"old", b"new"):
                cluster.reset(keep_topics=True)
                plain.send("automatic", value).get(DEADLINE_S)
                transactional.begin_transaction()
                transactional.send("automatic", value)
                transactional.commit_transaction()
                await async_plain.send_and_wait("automatic", value)
                async with async_transactional.transaction():
                    await async_transactional.send("automatic", value)

    with (
        closing(kafka.KafkaProducer(enable_idempotence=True, **common)) as plain,
        closing(kafka.KafkaProducer(transactional_id="kafka-python", **common)) as transactional,
    ):
        asyncio.run(scenario(plain, transactional))
    assert [each.value for each in cluster.wait_for_records("automatic", 4)] == [b"new"] * 4


@pytest.mark.exhaustive
def test_share_group_gets_no_unfinished_record_of_the_last_test(cluster):
    def first_jobs():
        with closing(ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": "jobs"})) as worker:
            worker.subscribe(["photos"])
            return wait_until(lambda: [each.value() for each in worker.poll(0.1)], "the worker has a job")

    cluster.produce("photos", "old")
    assert first_jobs() == [b"old"]
    cluster.produce("photos", "unfinished")

    cluster.reset(keep_topics=True)

    cluster.produce("photos", "new")
    assert first_jobs() == [b"new"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("nodes", [1, 3])
def test_tiered_topic_is_emptied_although_topics_cannot_be_deleted(nodes, tmp_path):
    settings = {
        "delete.topic.enable": False,
        "remote.log.storage.system.enable": True,
        "remote.log.manager.task.interval.ms": 100,
        "rsm.config.url": f"file://{tmp_path}",
    }
    with millstream.Cluster(nodes, settings=settings) as cluster:
        cluster.create_topic("readings", configs={"remote.storage.enable": True, "segment.bytes": 2**20})
        for _ in range(4):
            cluster.produce("readings", b"x" * 600_000)
        wait_until(lambda: list(tmp_path.rglob("*.log")), "a segment is uploaded")

        cluster.reset(keep_topics=True)

        assert values(cluster, "readings") == []
        cluster.produce("readings", "new")
        cluster.kill(cluster.leader("readings"))
        cluster.start()
        assert values(cluster, "readings") == [b"new"]


@pytest.mark.exhaustive
def test_mirror_and_its_copies_are_deleted(cluster, client):
    with millstream.Cluster() as source:
        source.produce("copied", "one")
        send_command(
            client, CreateMirror("old", {"bootstrap.servers": source.bootstrap, "schema.registry.url": ""}), Outcome
        )
        cluster.wait_for_records("copied")

        cluster.reset(keep_topics=True)

        assert (describe_mirrors(client), "copied" in cluster.topics()) == ([], False)
        assert (values(cluster), values(source, "copied")) == ([b"seed"], [b"one"])
