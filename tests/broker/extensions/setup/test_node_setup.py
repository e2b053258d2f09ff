"""One node with a set-up file or KAFKA_CREATE_TOPICS: what exists when it is ready, also after a restart."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from urllib.request import urlopen

import pytest
from confluent_kafka.admin import AdminClient
from support.exhaustive import mostly_exhaustive
from support.faults.directory_tree import tree
from support.faults.refusals import refused_start
from support.processes import confluent
from support.processes.broker_process import BrokerProcess
from support.processes.former_version import WITHOUT_APPLIED_SETUP, former_version, last_release
from support.processes.ports import free_ports, free_run_of_ports
from support.processes.secure_broker import SecureBroker

import millstream
from millstream.broker.config import BrokerConfig
from millstream.broker.extensions.setup.node_checks import checked_setup
from millstream.broker.metadata import EMPTY_IMAGE
from millstream.broker.setup import SetupError
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
SETUP = """\
topics:
  orders:
    partitions: 3
    settings: {retention.ms: 60000000}
  prices:
    settings: {cleanup.policy: compact}
    records: {file: prices.txt, key_separator: "="}
groups:
  billing:
    settings: {share.delivery.count.limit: 3}
quotas:
  - {client: reports, consumer_byte_rate: 1000000}
"""
INTERN = "users: {intern: {password: of-intern}}"
PRICES = [(b"tea", b"2"), (b"coffee", b"3")]
SCHEMA = '{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]}'
ACCESS = """\
users:
  carol: {password: "${PASSWORD_OF_CAROL}"}
acls:
  - {allow: "User:carol", operations: consumer, topics: prices, groups: "*"}
"""


@pytest.fixture
def file(tmp_path):
    (tmp_path / "prices.txt").write_text("tea=2\ncoffee=3\n")
    (tmp_path / "order.avsc").write_text(SCHEMA)
    (tmp_path / "broken.avsc").write_text('{"type": "recrod"}')
    path = tmp_path / "setup.yaml"
    path.write_text(SETUP)
    return path


def is_applied(file, bootstrap):
    return run(["apply", str(file), "--dry-run", "-b", bootstrap]) == 0


def prices(bootstrap, **settings):
    return [(each.key(), each.value()) for each in confluent.read_partition(bootstrap, "prices", **settings)]


def changes_of_last_start(broker):
    return re.findall("set-up: .*", broker.log_text().split("the set-up is applied")[-2])


def partition_counts(bootstrap):
    topics = AdminClient({"bootstrap.servers": bootstrap}).list_topics(timeout=60).topics
    return {name: len(topic.partitions) for name, topic in topics.items()}


@pytest.mark.exhaustive
@pytest.mark.parametrize("processes", ["1", "2"])
def test_ready_node_has_the_file_and_a_restart_writes_no_record_again(processes, file, tmp_path):
    settings = {"setup.file": str(file), "processes": processes}
    with BrokerProcess(tmp_path, settings, port=free_run_of_ports(2)) as broker:
        assert is_applied(file, broker.bootstrap)

        broker.kill()
        broker.start()

        assert is_applied(file, broker.bootstrap)
        assert prices(broker.bootstrap) == PRICES
        assert changes_of_last_start(broker) == []


@pytest.mark.exhaustive
def test_first_client_that_can_connect_finds_the_topics(file, tmp_path):
    """Many health checks only try the port, and a client that came earlier would create topics with one partition."""
    file.write_text("topics:\n" + "".join(f"  topic-{number}: {{partitions: 2}}\n" for number in range(30)))
    broker = BrokerProcess(tmp_path, {"setup.file": str(file)})
    process = broker.begin()
    try:
        while True:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", broker.port)) == 0:
                    break
            assert process.poll() is None, broker.log_text()
        assert "the set-up is applied" in broker.log_text()
    finally:
        broker.kill()


def change_by_hand(broker):
    for command in (
        "configs alter topic orders --set retention.ms=-1",
        "topics alter orders --partitions 5",
        "topics delete prices",
        "users delete intern",
    ):
        assert run([*command.split(), "-b", broker.bootstrap]) == 0


def shown(broker, capfd, command):
    capfd.readouterr()
    assert run([*command.split(), "--json", "-b", broker.bootstrap]) == 0
    return capfd.readouterr().out


def test_restart_applies_what_has_changed_in_the_file_and_keeps_manual_changes(file, start_broker, capfd):
    file.write_text(SETUP + INTERN)
    broker = start_broker({"setup.file": str(file)})
    change_by_hand(broker)
    file.write_text(SETUP.replace("60000000}", "60000000, max.message.bytes: 5000}") + INTERN)

    broker.restart()

    assert changes_of_last_start(broker) == ["set-up: alter topic orders: max.message.bytes=5000"]
    assert partition_counts(broker.bootstrap) == {"orders": 5}
    assert "60000000" not in shown(broker, capfd, "configs describe topic orders")
    assert "intern" not in shown(broker, capfd, "users list")
    [warning] = [line for line in broker.log_text().splitlines() if "differs from the set-up file" in line]
    assert "retention.ms=60000000 (was -1)" in warning
    assert "create user intern" in warning


@pytest.mark.exhaustive
def test_upgrade_keeps_manual_changes_and_the_former_release_starts_again(file, tmp_path, capfd):
    file.write_text(SETUP + INTERN)
    broker = BrokerProcess(tmp_path, {"setup.file": str(file)})
    broker.source = former_version(WITHOUT_APPLIED_SETUP, tmp_path / "former")
    with broker:
        change_by_hand(broker)
        broker.source = None
        for _ in range(2):
            broker.restart()
            assert "60000000" not in shown(broker, capfd, "configs describe topic orders")
            assert "intern" not in shown(broker, capfd, "users list")

        broker.source = former_version(last_release(), tmp_path / "previous")
        assert prices(broker.restart().bootstrap) == PRICES


@pytest.mark.exhaustive
def test_recovered_node_gets_the_users_of_the_file_and_keeps_its_records(file, start_broker, capfd):
    file.write_text(SETUP + INTERN)
    broker = start_broker({"setup.file": str(file)})
    broker.stop()
    file.write_text(SETUP.replace("cleanup.policy: compact", "cleanup.policy: delete, retention.ms: 7") + INTERN)
    shutil.rmtree(broker.data_directory / "metadata")
    assert run(["recover", "--data", str(broker.data_directory)]) == 0

    broker.start()

    assert "intern" in shown(broker, capfd, "users list")
    assert '"value": "-1"' in shown(broker, capfd, "configs describe topic prices --key retention.ms")


def test_old_seed_data_stops_a_new_node_unless_it_is_for_tests(file, tmp_path):
    (tmp_path / "old.json").write_text('{"value": "one", "timestamp": 1}')
    file.write_text("topics: {old: {records: {file: old.json, format: json}}}")
    config = BrokerConfig.from_properties({"setup.file": str(file)})
    for_tests = BrokerConfig.from_properties({"setup.file": str(file), "test.control.port": "0"})

    assert checked_setup(for_tests, metadata=EMPTY_IMAGE, brokers_max=1).of_file.topics
    with pytest.raises(SetupError, match="retention"):
        checked_setup(config, metadata=EMPTY_IMAGE, brokers_max=1)


@pytest.mark.exhaustive
def test_variable_creates_topics_but_changes_none(file, tmp_path):
    file.write_text("topics: {both: {partitions: 2}}")
    broker = BrokerProcess(tmp_path)
    broker.environment = {**os.environ, "KAFKA_CREATE_TOPICS": "orders:3:1,state:1:1:compact,both:7:1"}
    broker.environment["KAFKA_SETUP_FILE"] = str(file)
    with broker:
        assert partition_counts(broker.bootstrap) == {"orders": 3, "state": 1, "both": 2}
        assert confluent.delivery_error(confluent.producer(broker.bootstrap), "state", value=b"without a key")

        broker.environment["KAFKA_CREATE_TOPICS"] = "orders:9:1,new:2:3"
        broker.restart()

        assert "KAFKA_CREATE_TOPICS, new:2:3: the topic gets 1 replica" in broker.log_text()
        assert partition_counts(broker.bootstrap) == {"orders": 3, "state": 1, "both": 2, "new": 2}


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("topics:\n  a:\n    partitons: 3", "line 3: .*did you mean partitions"),
        ("topics:\n  a:\n    settings:\n      retention.mss: 1", "line 4: .*did you mean retention.ms"),
        ("topics:\n  a:\n    settings:\n      retention.ms: long", "line 4: .*retention.ms=long"),
        ("topics:\n  a:\n    replicas: 3", "line 3: topic a cannot have 3 replicas on 1 broker"),
        ("topics:\n  a b: {}", "line 2: .*may only use"),
        ("topics:\n  a.b: {}\n  a_b: {}", "line 3: .*collide"),
        ("topics:\n  a: {settings: {cleanup.policy: compact}, records: prices.txt}", "prices.txt, line 1: .*keys"),
        ("groups:\n  g:\n    settings:\n      share.delivery.count.limit: 999", "line 4: .*the broker allows"),
        ("groups:\n  g:\n    settings:\n      share.delivery.count.limti: 3", "line 4: .*did you mean"),
        ("schemas:\n  a-value: order.avsc", "line 2: .*schema.registry.enable=true"),
        ("acls:\n  - {allow: 'User:a', operations: read, topics: a}", "line 2: .*authorizer.class.name="),
        ("users:\n  a: {password: '${NOT_SET_ANYWHERE}'}", "line 2: .*NOT_SET_ANYWHERE is not set"),
        ("quotas:\n  - {ip: 10.0.0.1, producer_byte_rate: 5}", "line 2: "),
    ],
)
def test_mistake_stops_the_start_before_the_data_directory_exists(text, message, file, tmp_path):
    file.write_text(text)

    status, errors = refused_start(tmp_path / "data", setup_file=str(file))

    assert status == 2
    assert re.search(message, errors), errors
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("processes", mostly_exhaustive(["1", "2"]))
def test_mistake_at_a_restart_leaves_the_data_directory_as_it_was(processes, file, tmp_path):
    with BrokerProcess(tmp_path, {"processes": processes}, port=free_run_of_ports(2)) as broker:
        broker.stop()
    before = tree(broker.data_directory)
    file.write_text("topics: {good: {}}\nschemas: {a-value: broken.avsc}")
    settings = {"schema_registry_enable": "true", "schema_registry_port": "0", "processes": processes}

    status, errors = refused_start(broker.data_directory, setup_file=str(file), **settings)

    assert status == 2
    assert "setup.yaml, line 2: schema a-value" in errors
    assert tree(broker.data_directory) == before


@pytest.mark.exhaustive
def test_mistake_in_the_records_of_an_existing_topic_is_found_before_any_change(file, start_broker):
    broker = start_broker({"create.topics": "prices"})
    broker.stop()
    before = tree(broker.data_directory)
    file.write_text("topics:\n  new:\n  prices: {records: {file: prices.txt, format: json}}")

    status, errors = refused_start(broker.data_directory, setup_file=str(file))

    assert status == 2
    assert "prices.txt, line 1: " in errors
    assert tree(broker.data_directory) == before


@pytest.mark.exhaustive
def test_limit_that_was_raised_at_run_time_counts_at_a_restart(file, start_broker):
    broker = start_broker()
    raised = "configs alter broker --set group.share.max.release.backoff.ms=900000"
    assert run([*raised.split(), "-b", broker.bootstrap]) == 0
    file.write_text("groups: {slow: {settings: {share.release.backoff.max.ms: 900000}}}")
    broker.settings["setup.file"] = str(file)

    assert is_applied(file, broker.restart().bootstrap)


@pytest.mark.exhaustive
def test_schemas_are_registered_and_one_that_the_registry_refuses_stops_the_start(file, tmp_path):
    (tmp_path / "orders.jsonl").write_text('{"id": 7}\n')
    file.write_text("topics: {orders: {records: orders.jsonl}}\nschemas: {orders-value: order.avsc}")
    settings = {"schema.registry.enable": True}
    with millstream.Cluster(setup=file, settings=settings, directory=tmp_path / "cluster") as cluster:
        with urlopen(f"{cluster.schema_registry}/subjects/orders-value/versions/1") as response:
            number = json.load(response)["id"]
        assert [record.value for record in cluster.records("orders")] == [b"\0" + number.to_bytes(4) + b"\x0e"]

        cluster.stop()
        (tmp_path / "order.avsc").write_text(SCHEMA.replace('"int"', '"boolean"'))
        (tmp_path / "orders.jsonl").write_text('{"id": true}\n')

        with pytest.raises(millstream.ClusterError, match="line 2: the registry refuses orders-value"):
            cluster.start()


@pytest.mark.exhaustive
def test_file_creates_the_first_user_of_a_node_that_denies_everything(file, tmp_path):
    file.write_text(SETUP + ACCESS)
    broker = SecureBroker(tmp_path / "broker")
    address = broker.addresses["SASL_SSL"]
    broker.settings |= {
        "listeners": f"SASL_SSL://{address}",
        "listener.security.protocol.map": "SASL_SSL:SASL_SSL",
        "inter.broker.listener.name": "SASL_SSL",
        "authorizer.class.name": AUTHORIZER,
        "setup.file": str(file),
    }
    broker.settings = {key: text for key, text in broker.settings.items() if not re.search("mutual|_plaintext", key)}
    login = {"security_protocol": "SASL_SSL", "ssl_ca_location": str(broker.authority)}
    login |= {"sasl_mechanism": "SCRAM-SHA-512", "sasl_username": "carol"}

    broker.environment = {**os.environ, "PASSWORD_OF_CAROL": "first secret"}
    with broker:
        assert prices(address, **login, sasl_password="first secret") == PRICES
        assert changes_of_last_start(broker.restart()) == []

        broker.environment["PASSWORD_OF_CAROL"] = "second secret"
        broker.restart()

        assert prices(address, **login, sasl_password="second secret") == PRICES
        carol = confluent.producer(address, **login, sasl_password="second secret")
        assert list(carol.list_topics(timeout=60).topics) == ["prices"]
    assert " secret" not in broker.log_text()


@pytest.mark.exhaustive
@pytest.mark.parametrize("has_file", [False, True])
def test_nothing_of_the_setup_is_loaded_without_a_file(has_file, file, tmp_path):
    command = [sys.executable, "-X", "importtime", "-m", "millstream", "serve", "--data", str(tmp_path / "data")]
    command += ["--port", str(free_ports(1)[0]), *(["--setup", str(file)] if has_file else [])]
    with (
        (tmp_path / "imports").open("w") as imports,
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=imports, text=True) as process,
    ):
        assert process.stdout.readline() == "Millstream is ready.\n"
        process.terminate()
        message = process.stdout.read()

    imported = set(re.findall(r"\| +(\S+)$", (tmp_path / "imports").read_text(), re.MULTILINE))
    names = ("setup", "extensions.setup", "client.client")
    names += tuple(f"extensions.setup.{name}" for name in ("node_setup", "node_checks", "own_client"))
    of_setup = {"yaml", *(f"millstream.broker.{name}" for name in names)}
    assert imported & of_setup == (of_setup if has_file else set())
    assert (f"applied     {file}" in message) == has_file
