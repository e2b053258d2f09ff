"""Records with schemas, the waits for records and groups, and arguments that can be misread."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import date
from decimal import Decimal
from types import MappingProxyType

import aiokafka
import pytest
from confluent_kafka import Consumer, ShareConsumer
from support.processes.confluent import DEADLINE_S, deliver, poll_until, producer
from support.waiting import wait_until

import millstream
from millstream import ClusterError
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.configs import Alterations, alter_configs
from millstream.broker.client.errors import UnknownTopic
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.client.registry import RegistryClient
from millstream.broker.tools.testing import ClusterClient
from millstream.broker.tools.testing.arguments import setting_texts
from millstream.broker.tools.testing.running_setup import apply_to_running
from millstream.protocol import KafkaError
from millstream.protocol.config_numbers import ResourceType

pytestmark = pytest.mark.slow

FIELDS = {
    "note": ["null", "string"],
    "day": {"type": "int", "logicalType": "date"},
    "price": {"type": "bytes", "logicalType": "decimal", "precision": 22, "scale": 2},
}
ORDER = json.dumps({"type": "record", "name": "O", "fields": [{"name": n, "type": t} for n, t in FIELDS.items()]})
PRICE = "12345678901234567890.10"


@pytest.fixture(scope="module")
def running():
    with millstream.Cluster(settings={"schema.registry.enable": True, "auto.create.topics.enable": False}) as cluster:
        yield cluster


@pytest.fixture
def cluster(running):
    running.reset()
    running.create_topic("orders")
    return running


@pytest.fixture
def client(cluster):
    with closing(Client(Bootstrap(parse_addresses(cluster.bootstrap), DEADLINE_S))) as opened:
        yield opened


def register(cluster, subject, schema, kind="AVRO"):
    registry = RegistryClient(cluster.schema_registry, timeout_s=DEADLINE_S, tls=None)
    return registry.ask("POST", f"/subjects/{subject}/versions", {"schema": schema, "schemaType": kind})["id"]


def stored(cluster, **options):
    return [(each.key, each.value) for each in cluster.records("orders", **options)]


@pytest.mark.parametrize(
    ("kind", "schema", "value", "decoded"),
    [
        (
            "AVRO",
            ORDER,
            {"note": "hot", "day": date(2026, 1, 2), "price": Decimal(PRICE)},
            {"note": "hot", "day": "2026-01-02", "price": PRICE},
        ),
        ("JSON", '{"type": "array"}', ["a", "b"], ["a", "b"]),
        ("PROTOBUF", 'syntax = "proto3"; message O { int32 id = 1; }', {"id": 7}, {"id": 7}),
    ],
    ids=["avro", "json", "protobuf"],
)
def test_keys_and_values_are_encoded_and_decoded(cluster, kind, schema, value, decoded):
    register(cluster, "orders-value", schema, kind)
    key_id = register(cluster, "orders-key", '"long"')

    cluster.produce("orders", [value, (1, value), (2, None)], encode=True)

    assert stored(cluster, decode=True) == [(None, decoded), (1, decoded), (2, None)]
    assert stored(cluster)[2] == (key_id.to_bytes(5) + b"\x04", None)


def test_data_without_a_schema_stays_bytes_and_a_broken_value_is_an_error(cluster):
    schema_id = register(cluster, "orders-value", ORDER)
    cluster.produce("orders", [((10**11).to_bytes(8), "plain")])
    assert stored(cluster, decode=True) == [((10**11).to_bytes(8), b"plain")]

    cluster.produce("orders", schema_id.to_bytes(5) + b"\x7f")
    with pytest.raises(ClusterError, match="orders-0, offset 1"):
        cluster.records("orders", decode=True)


@pytest.mark.parametrize(
    ("topic", "records", "reason"),
    [
        ("orders", [None, {"note": 1, "day": 1, "price": 1}], "value of record 2.*'note'"),
        ("orders", [(7, None)], "no subject orders-key"),
        ("orders", [{"note": b"x"}], "write bytes as text"),
        ("orders", ("key", {}), r"pass \[\(key, value\)\]"),
        ("order", [{}], "Did you mean orders-value"),
    ],
)
def test_nothing_is_written_if_a_record_cannot_be_encoded(cluster, topic, records, reason):
    register(cluster, "orders-value", ORDER)
    with pytest.raises((ClusterError, TypeError), match=reason):
        cluster.produce(topic, records, encode=True)
    assert stored(cluster) == []


def test_warnings_about_values_seed_data_and_settings_reach_the_test(cluster, tmp_path):
    order, setup = {"note": None, "day": 20260131, "price": 1}, tmp_path / "setup.yaml"
    (tmp_path / "order.avsc").write_text(ORDER)
    (tmp_path / "orders.txt").write_text(json.dumps(order))
    setup.write_text("topics: {orders: {records: orders.txt}}\nschemas: {orders-value: order.avsc}")

    with pytest.warns(UserWarning, match="'day'"):
        apply_to_running(setup, cluster)
    with pytest.warns(UserWarning, match="'day'") as caught:
        cluster.produce("orders", order, encode=True)
    assert caught.pop(UserWarning).filename == __file__
    with pytest.warns(UserWarning, match="'day'"), pytest.warns(UserWarning, match=r"num\.io\.threads"):
        millstream.Cluster(setup=setup, settings={"schema.registry.enable": True, "num.io.threads": 4}).start().close()


def test_encoding_without_a_registry_names_the_setting(cluster):
    with pytest.raises(ClusterError, match=r"schema\.registry\.enable"):
        ClusterClient(cluster.bootstrap).produce("orders", [{}], encode=True)


def test_misspelled_topic_gets_the_nearest_name(cluster):
    with pytest.raises(KafkaError, match=r"is false, and topic oders does not exist. Did you mean orders"):
        cluster.produce("oders", "one")
    with pytest.raises(UnknownTopic, match="Did you mean orders"):
        cluster.records("oders")
    with pytest.raises(ClusterError, match="Did you mean orders"):
        cluster.wait_for_records("oders", timeout_s=0)


def test_wait_for_records_returns_each_record_of_a_later_topic_once(cluster):
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(cluster.wait_for_records, "later", 20)
        cluster.create_topic("later", partitions=2)
        for number in range(20):
            cluster.produce("later", [(str(number), "x")])
        assert waiting.result() == cluster.records("later")


def test_waits_explain_an_open_transaction_and_ignore_an_aborted_one(cluster, client):
    cluster.produce("orders", "one")
    commit_offsets(client, "billing", {("orders", 0): 1})
    writer = producer(cluster.bootstrap, transactional_id="till")
    writer.init_transactions(DEADLINE_S)
    writer.begin_transaction()
    deliver(writer, "orders", [{"value": b"two"}])

    with pytest.raises(ClusterError, match=r"it has 1 record: b'one'. An open transaction"):
        cluster.wait_for_records("orders", 2, timeout_s=0)
    with pytest.raises(ClusterError, match="The producer till began it"):
        cluster.wait_until_consumed("billing", timeout_s=0)
    writer.abort_transaction(DEADLINE_S)
    cluster.wait_until_consumed("billing")


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["billing"], "orders-0 is at offset 1 and ends at 2. .*The group has no members"),
        (["billing", "other"], "other-0 has no committed offset.*auto.offset.reset"),
        (["biling"], "Did you mean billing"),
        (["billing", "oders"], "Did you mean orders"),
    ],
)
def test_timeout_says_why_a_group_lags(cluster, client, arguments, reason):
    cluster.create_topic("other")
    for topic in ("orders", "other"):
        cluster.produce(topic, ["one", "two"])
    commit_offsets(client, "billing", {("orders", 0): 1})
    with pytest.raises(ClusterError, match=reason):
        cluster.wait_until_consumed(*arguments, timeout_s=0)


def test_group_is_not_at_the_end_before_it_has_noticed_a_subscribed_topic(cluster):
    async def scenario():
        options = {"bootstrap_servers": cluster.bootstrap, "group_id": "billing", "enable_auto_commit": False}
        async with aiokafka.AIOKafkaConsumer(**options) as reader:
            reader.subscribe(["orders", "refunds"])
            await asyncio.to_thread(cluster.wait_until_consumed, "billing", "orders")
            await asyncio.to_thread(wait_until, reader.assignment, "the member has its partition")

            cluster.create_topic("refunds")
            cluster.produce("refunds", "one")

            with pytest.raises(ClusterError, match="refunds-0 has no committed offset"):
                cluster.wait_until_consumed("billing", timeout_s=0)

    asyncio.run(scenario())


def test_waits_fail_for_a_subscribed_topic_only_while_it_is_missing(cluster):
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": "billing", "group.protocol": "consumer"}
    with closing(Consumer(settings)) as reader:
        reader.subscribe(["orders", "ordres"])
        poll_until(reader, reader.assignment)
        cluster.wait_until_consumed("billing", "orders")

        for wait in (cluster.wait_until_consumed, cluster.wait_for_group):
            with pytest.raises(ClusterError, match=r"topic ordres does not exist\. Did you mean orders"):
                wait("billing", timeout_s=0.5)
        cluster.create_topic("ordres")
        poll_until(reader, lambda: len(reader.assignment()) == 2)
        cluster.wait_until_consumed("billing")


def test_share_group_is_at_the_end_when_it_has_acknowledged(cluster, client):
    earliest = Alterations(set={"share.auto.offset.reset": "earliest"})
    alter_configs(client, ResourceType.GROUP, "jobs", earliest, validate_only=False)
    cluster.produce("orders", "one")
    with closing(ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": "jobs"})) as worker:
        worker.subscribe(["orders"])
        wait_until(lambda: len(worker.poll(0.1)), "the worker has the job")
        with pytest.raises(ClusterError, match="orders-0 is at offset 0"):
            cluster.wait_until_consumed("jobs", timeout_s=0)
        worker.commit_sync()
        cluster.wait_until_consumed("jobs")


@pytest.mark.parametrize(
    "records", [("k", "v"), ("k", None), ("k", "v", None), ("k", "v", {"source": "shop"}), MappingProxyType({"k": "v"})]
)
def test_ambiguous_records_are_refused(cluster, records):
    with pytest.raises(TypeError, match="tuple"):
        cluster.produce("orders", records)
    assert stored(cluster) == []


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        (["k", "v"], [(None, b"k"), (None, b"v")]),
        (("a", "b", "c"), [(None, b"a"), (None, b"b"), (None, b"c")]),
        (("one",), [(None, b"one")]),
        ((("k", "v"), ["l", "w"]), [(b"k", b"v"), (b"l", b"w")]),
        ({"k": "v"}.items(), [(b"k", b"v")]),
    ],
)
def test_records_with_one_meaning_are_written(cluster, records, expected):
    cluster.produce("orders", records)
    assert stored(cluster) == expected


def test_keys_follow_librdkafka_where_the_topic_shows_it(cluster):
    keys = [f"c{number}" for number in range(20)]
    cluster.create_topic("profiles", partitions=3)
    deliver(producer(cluster.bootstrap), "profiles", [{"key": key, "value": "one"} for key in keys])

    cluster.produce("profiles", ["first", *((key, "two") for key in keys)])
    cluster.produce("profiles", [(key, None) for key in keys], partitioner="librdkafka")

    records = cluster.records("profiles")
    assert (len(records), len({(each.key, each.partition) for each in records})) == (61, 21)


def test_lists_and_bytes_become_settings_in_kafkas_format():
    given = {"cleanup.policy": ["compact", "delete"], "super.users": ("User:a", "User:b"), "broker.rack": b"a"}
    assert list(setting_texts(given).values()) == ["compact,delete", "User:a;User:b", "a"]


@pytest.mark.parametrize(
    ("call", "reason"),
    [
        (lambda _: millstream.Cluster(settings={"broker.rack": None}), "leave the setting out"),
        (lambda _: millstream.Cluster(settings={"setup.file": "a"}, setup="b"), "only one set-up file"),
        (lambda cluster: cluster.silence("Fetch", node=2), "no node 2"),
    ],
)
def test_argument_without_its_effect_is_refused(cluster, call, reason):
    with pytest.raises((TypeError, ClusterError), match=reason):
        call(cluster)


def test_faults_that_can_match_are_accepted(cluster):
    assert cluster.delay("OffsetCommit", seconds=1, topic="orders", group="billing", node=1).applied == 0
    assert cluster.fail("FindCoordinator", error="NOT_COORDINATOR", group="billing").applied == 0
