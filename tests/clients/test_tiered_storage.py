"""Clients read a topic from the beginning. Its old records are only in a folder or an S3 bucket (KIP-405)."""

from __future__ import annotations

import json
import shutil
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest
from kafka import KafkaConsumer
from kafka import TopicPartition as PythonTopicPartition
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.cluster_waits import wait_for_markers
from support.processes.confluent import DEADLINE_S, create_topic, deliver, producer, read_partition
from support.processes.former_version import WITHOUT_LINEAGE, WITHOUT_OBJECT_OWNERS, former_version
from support.processes.ports import free_ports
from support.tiering.offsets import listed_offset
from support.waiting import wait_until

from millstream.broker.tools.cli.app import run

EARLIEST_LOCAL = -4
TRANSACTIONS = 12


@pytest.fixture
def bucket() -> Iterator[dict[str, str]]:
    """The settings of a broker for a new bucket."""
    from moto.server import ThreadedMotoServer  # the quick tests run without it

    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    try:
        host, port = server.get_host_and_port()
        address = f"http://{host}:{port}"
        urllib.request.urlopen(urllib.request.Request(f"{address}/old-records", method="PUT"), timeout=DEADLINE_S)
        yield {
            "rsm.config.url": "s3://old-records/folder",
            "rsm.config.endpoint": address,
            "rsm.config.allow_http": "true",
            "rsm.config.access_key_id": "any",
            "rsm.config.secret_access_key": "any",
            "rsm.config.region": "us-east-1",
        }
    finally:
        server.stop()


@pytest.fixture
def folder(tmp_path) -> dict[str, str]:
    (tmp_path / "store").mkdir()
    return {"rsm.config.url": (tmp_path / "store").as_uri()}


@pytest.fixture(params=["folder", "bucket"])
def store(request) -> dict[str, str]:
    return request.getfixturevalue(request.param)


def write_transactions(broker: BrokerProcess, topic: str) -> list[bytes]:
    """Every third transaction is aborted. Returns the committed values."""
    client, committed = producer(broker.bootstrap, transactional_id=topic), list[bytes]()
    client.init_transactions(DEADLINE_S)
    for transaction in range(TRANSACTIONS):
        client.begin_transaction()
        values = [b"%d-%d" % (transaction, number) * 20 for number in range(20)]
        deliver(client, topic, ({"value": value} for value in values))
        if transaction % 3 == 1:
            client.abort_transaction(DEADLINE_S)
        else:
            client.commit_transaction(DEADLINE_S)
            committed += values
    wait_for_markers(broker.bootstrap, topic)
    return committed


def earliest_local(broker: BrokerProcess, topic: str) -> int:
    return listed_offset(broker, topic, EARLIEST_LOCAL)


def read_with_kafka_python(broker: BrokerProcess, topic: str, count: int) -> list[bytes | None]:
    client = KafkaConsumer(
        bootstrap_servers=broker.bootstrap, auto_offset_reset="earliest", isolation_level="read_committed"
    )
    client.assign([PythonTopicPartition(topic, 0)])
    found, deadline = list[bytes | None](), time.monotonic() + DEADLINE_S
    while len(found) < count and time.monotonic() < deadline:
        found += [record.value for records in client.poll(1000).values() for record in records]
    client.close()
    return found


def test_clients_read_all_records_also_after_the_broker_was_killed(
    start_broker: StartBroker, topic: str, store: dict[str, str], capsys: pytest.CaptureFixture[str]
) -> None:
    fast = {"remote.log.manager.task.interval.ms": "100", "log.retention.check.interval.ms": "100"}
    broker = start_broker({"remote.log.storage.system.enable": "true", **fast, **store})
    tiered = {"remote.storage.enable": "true", "local.retention.bytes": "1", "internal.segment.bytes": "4000"}
    create_topic(broker.bootstrap, topic, configs=tiered)
    committed = write_transactions(broker, topic)
    wait_until(lambda: earliest_local(broker, topic) >= len(committed), "the old records are only in the store")
    local_start = earliest_local(broker, topic)

    assert run(["topics", "describe", topic, "--json", "-b", broker.bootstrap]) == 0
    [partition] = json.loads(capsys.readouterr().out)[0]["partitions"]
    assert partition["earliest"] == 0
    assert partition["earliest_local"] >= local_start

    for is_restarted in (False, True):
        if is_restarted:
            broker.kill()
            broker.start()
        records = read_partition(broker.bootstrap, topic, isolation_level="read_committed")
        assert [record.value() for record in records] == committed
        assert read_with_kafka_python(broker, topic, len(committed)) == committed


@pytest.mark.exhaustive
@pytest.mark.parametrize("listeners", [{}, {"listeners": "PLAINTEXT://127.0.0.1:0"}], ids=["fixed port", "port 0"])
def test_objects_of_an_earlier_release_belong_to_its_files_and_not_to_their_copy(
    start_broker, topic, folder, tmp_path, listeners
):
    settings = {"remote.log.storage.system.enable": "true", "remote.log.manager.task.interval.ms": "20", **folder}
    settings |= listeners
    former = BrokerProcess(tmp_path / "original", settings | {"log.retention.check.interval.ms": "100"})
    former.source = former_version(WITHOUT_OBJECT_OWNERS, tmp_path / "former")
    former.start()
    try:
        create_topic(former.bootstrap, topic, configs={"remote.storage.enable": "true", "local.retention.ms": "1"})
        deliver(producer(former.bootstrap), topic, [{"value": b"kept"}])
        wait_until(lambda: earliest_local(former, topic), "the record is only in the store")
    finally:
        former.stop()
    [uploaded] = (tmp_path / "store").rglob("*.log")
    shutil.copytree(former.data_directory, tmp_path / "copy" / "data")

    copy = start_broker(settings, name="copy")
    assert run(["topics", "delete", topic, "-b", copy.bootstrap]) == 0
    wait_until(lambda: "of a deleted topic" in copy.log_text(), "the copy has cleaned up")
    assert uploaded.exists()

    original = start_broker({"listeners": f"PLAINTEXT://{former.bootstrap}"} | settings, name="original")
    assert run(["topics", "delete", topic, "-b", original.bootstrap]) == 0
    wait_until(lambda: not uploaded.exists(), "the original has deleted its object")


@contextmanager
def with_dedicated_controllers(directory, ports, settings, source=None):
    """Yields the only broker."""
    voters = ",".join(f"{node_id}@127.0.0.1:{port}" for node_id, port in enumerate(ports, 1))
    shared = settings | {"controller.quorum.voters": voters, "controller.listener.names": "CONTROLLER"}
    roles = [{"process.roles": "controller", "listeners": f"CONTROLLER://127.0.0.1:{port}"} for port in ports]
    with ExitStack() as stack:
        for node_id, role in enumerate([*roles, {"process.roles": "broker"}], 1):
            node = BrokerProcess(directory / str(node_id), shared | role | {"node.id": str(node_id)})
            node.source = source
            stack.callback(node.stop)
            if role in roles:
                node.begin()
        yield node.start()


@pytest.mark.exhaustive
@pytest.mark.parametrize("count", [1, 2])
def test_dedicated_controllers_tell_a_copy_of_an_earlier_release_from_its_upgrade(topic, folder, tmp_path, count):
    settings = {"remote.log.storage.system.enable": "true", "remote.log.manager.task.interval.ms": "20", **folder}
    settings["log.retention.check.interval.ms"] = "100"
    original, ports = tmp_path / "original", free_ports(count)
    source = former_version(WITHOUT_OBJECT_OWNERS, tmp_path / "former")
    with with_dedicated_controllers(original, ports, settings, source) as former:
        create_topic(former.bootstrap, topic, configs={"remote.storage.enable": "true", "local.retention.ms": "1"})
        deliver(producer(former.bootstrap), topic, [{"value": b"kept"}])
        wait_until(lambda: earliest_local(former, topic), "the record is only in the store")
    [uploaded] = (tmp_path / "store").rglob("*.log")

    with with_dedicated_controllers(shutil.copytree(original, tmp_path / "copy"), free_ports(count), settings) as copy:
        assert run(["topics", "delete", topic, "-b", copy.bootstrap]) == 0
        wait_until(lambda: "of a deleted topic" in copy.log_text(), "the copy has cleaned up")
    assert uploaded.exists()

    with with_dedicated_controllers(original, ports, settings) as upgraded:
        assert run(["topics", "delete", topic, "-b", upgraded.bootstrap]) == 0
        wait_until(lambda: not uploaded.exists(), "the original has deleted its object")


def test_recovered_topic_takes_its_remote_records_back(start_broker, topic, tmp_path, capsys):
    fast = {"remote.log.manager.task.interval.ms": "100", "log.retention.check.interval.ms": "100"}
    store = {"remote.log.storage.system.enable": "true", "rsm.config.url": f"file://{tmp_path}/bucket"}
    broker = start_broker(store | fast)
    tiered = {"remote.storage.enable": "true", "local.retention.bytes": "1", "internal.segment.bytes": "9000"}
    create_topic(broker.bootstrap, topic, configs=tiered)
    committed = write_transactions(broker, topic)
    wait_until(lambda: earliest_local(broker, topic) >= len(committed), "the old records are only in the bucket")
    broker.stop()
    shutil.rmtree(broker.data_directory / "metadata")

    assert run(["recover", "--data", str(broker.data_directory)]) == 0
    assert f"Tiered storage is on for: {topic}." in capsys.readouterr().err
    broker.start()
    wait_until(lambda: "back from the object store" in broker.log_text(), "the segments are taken back")

    records = read_partition(broker.bootstrap, topic, isolation_level="read_committed")
    assert [record.value() for record in records] == committed


@pytest.mark.exhaustive
def test_data_without_a_lineage_survives_an_upgrade_and_a_recovery(topic, folder, tmp_path, capsys, request):
    fast = {"remote.log.manager.task.interval.ms": "100", "log.retention.check.interval.ms": "100"}
    broker = BrokerProcess(tmp_path / "node", {"remote.log.storage.system.enable": "true", **folder, **fast})
    request.addfinalizer(broker.kill)
    data, present, former = broker.data_directory, broker.source, former_version(WITHOUT_LINEAGE, tmp_path / "former")

    def start(source):
        broker.source = source
        broker.start()

    def upload(letter, expected):
        deliver(producer(broker.bootstrap), topic, [{"value": letter}])
        assert run(["configs", "alter", "topic", topic, "--set", "local.retention.ms=1", "-b", broker.bootstrap]) == 0
        wait_until(lambda: earliest_local(broker, topic) == len(expected), "all records are only in the store")
        assert b"".join(record.value() for record in read_partition(broker.bootstrap, topic)) == expected
        broker.stop()

    def recover():
        shutil.rmtree(data / "metadata")
        capsys.readouterr()
        assert run(["recover", "--data", str(data), "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    start(former)
    create_topic(broker.bootstrap, topic, configs={"remote.storage.enable": "true"})
    upload(b"a", b"a")
    shutil.copytree(data, tmp_path / "backup")
    start(former)
    upload(b"X", b"aX")
    shutil.rmtree(data)
    (tmp_path / "backup").rename(data)
    start(former)
    upload(b"b", b"ab")

    start(present)
    broker.kill()
    assert recover()["lineage_problem"] is None
    start(present)
    upload(b"c", b"abc")


@pytest.mark.exhaustive
def test_recovery_on_an_incomplete_node_takes_back_what_other_nodes_uploaded(start_broker, topic, folder, tmp_path):
    """The node is behind in the partitions 0 and 2, and lacks 1 and 3. Partition 2 gets a new record too early."""
    fast = {"remote.log.manager.task.interval.ms": "100", "log.retention.check.interval.ms": "100"}
    broker = start_broker({"remote.log.storage.system.enable": "true", **folder, **fast})
    data = broker.data_directory

    def write(value, partitions=range(4)):
        deliver(producer(broker.bootstrap), topic, [{"value": value, "partition": each} for each in partitions])

    def alter(setting):
        assert run(["configs", "alter", "topic", topic, "--set", setting, "-b", broker.bootstrap]) == 0

    create_topic(broker.bootstrap, topic, 4, configs={"remote.storage.enable": "true"})
    write(b"a")
    broker.stop()
    shutil.copytree(data, tmp_path / "behind", ignore=shutil.ignore_patterns("metadata", f"{topic}-[13]"))
    broker.start()
    write(b"b")
    alter("local.retention.ms=1")
    wait_until(lambda: len(list((tmp_path / "store").rglob("*.log"))) == 4, "the records are uploaded")
    broker.stop()
    shutil.rmtree(data)
    (tmp_path / "behind").rename(data)

    assert run(["recover", "--data", str(data)]) == 0
    broker.settings["remote.log.manager.task.interval.ms"] = "86400000"
    broker.start()
    write(b"early", [2])
    broker.settings |= fast
    broker.restart()
    wait_until(lambda: broker.log_text().count("back from the object store") == 3, "the segments are taken back")
    write(b"c")
    broker.kill()
    broker.start()

    found = [read_partition(broker.bootstrap, topic, each) for each in range(4)]
    assert [b" ".join(record.value() for record in each) for each in found] == [
        b"a b c",
        b"a b c",
        b"a early c",
        b"a b c",
    ]
    assert all(each[1].leader_epoch() < each[2].leader_epoch() for each in (found[0], found[1], found[3]))
