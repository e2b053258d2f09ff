"""The pytest plugin, in test runs of a project that uses it."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest
from support.exhaustive import mostly_exhaustive
from support.processes.application_tests import run_application_tests
from support.processes.broker_process import BrokerProcess

pytestmark = pytest.mark.slow

TESTS_OF_AN_APPLICATION = """
import aiokafka
import pytest
from confluent_kafka import Consumer, Producer


def test_topic_and_group(kafka_bootstrap, kafka_topic, kafka_group, millstream):
    producer = Producer({"bootstrap.servers": kafka_bootstrap})
    producer.produce(kafka_topic, b"one")
    assert producer.flush(60) == 0
    assert [record.value for record in millstream.records(kafka_topic)] == [b"one"]
    settings = {"bootstrap.servers": kafka_bootstrap, "group.id": kafka_group, "auto.offset.reset": "earliest"}
    consumer = Consumer(settings)
    consumer.subscribe([kafka_topic])
    assert consumer.poll(60).value() == b"one"
    consumer.close()


@pytest.mark.kafka_topic(partitions=3)
def test_marker_sets_the_partitions(kafka_topic, millstream):
    assert millstream.leader(kafka_topic, 2) == 1


@pytest.mark.asyncio
async def test_coroutine(kafka_bootstrap, kafka_prefix):
    async with aiokafka.AIOKafkaProducer(bootstrap_servers=kafka_bootstrap) as producer:
        await producer.send_and_wait(kafka_prefix + "orders", b"one")


def test_failover(millstream_cluster):
    millstream_cluster.create_topic("orders")
    first = millstream_cluster.leader("orders")
    millstream_cluster.kill(first)
    assert millstream_cluster.leader("orders") != first


def test_that_fails(kafka_topic):
    raise AssertionError("on purpose")
"""

TESTS_WITH_A_RUNNING_CLUSTER = """
import sys
import pytest


@pytest.fixture(scope="session")
def millstream_settings():
    return {"num.partitions": 2}


def test_unused_plugin_imports_nothing():
    assert not [name for name in sys.modules if name.startswith(("millstream.broker", "millstream.protocol"))]


def test_uses_the_given_cluster(kafka_bootstrap, kafka_topic):
    print("address", kafka_bootstrap)
"""


@pytest.mark.exhaustive
def test_fixtures_work_in_parallel_and_in_coroutines_and_a_failure_shows_the_log(tmp_path: Path) -> None:
    pytest.importorskip("pytest_asyncio")
    (tmp_path / "test_application.py").write_text(TESTS_OF_AN_APPLICATION)
    output = run_application_tests(tmp_path, "-n", "2")

    assert "1 failed, 4 passed" in output, output
    shown = re.search(r"- end of the logs of millstream -+\n--- node 1: (.*)\n.*leads the metadata log", output)
    assert shown, output
    assert Path(shown[1]).exists()


def test_running_cluster_is_used_and_an_unused_plugin_imports_nothing(broker: BrokerProcess, tmp_path: Path) -> None:
    pytest.importorskip("pytest_asyncio")
    (tmp_path / "test_application.py").write_text(TESTS_WITH_A_RUNNING_CLUSTER)
    output = run_application_tests(tmp_path, f"--millstream-bootstrap={broker.bootstrap}")

    assert "2 passed" in output, output
    assert "millstream_settings cannot apply" in output
    assert f"address {broker.bootstrap}" in output


TESTS_WITH_A_SETUP = """
import pytest


def test_shared_node(millstream):
    assert "orders" in millstream.topics()


@pytest.mark.millstream_cluster(nodes=1)
def test_own_cluster(millstream_cluster):
    assert millstream_cluster.topics() == ["orders"]
"""


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_running", mostly_exhaustive([False, True]), ids=["own node", "running cluster"])
def test_all_clusters_begin_with_the_setup_file(is_running: bool, broker: BrokerProcess, tmp_path: Path) -> None:
    pytest.importorskip("pytest_asyncio")
    (tmp_path / "test_application.py").write_text(TESTS_WITH_A_SETUP)
    (tmp_path / "setup.yaml").write_text("topics: {orders: {partitions: 2}}")
    running = [f"--millstream-bootstrap={broker.bootstrap}"] if is_running else []

    output = run_application_tests(tmp_path, "--millstream-setup=setup.yaml", *running)

    assert "2 passed" in output, output


TESTS_WITH_SETTINGS = """
import pytest


@pytest.fixture(scope="session")
def millstream_settings():
    return {"schema.registry.enable": True}


@pytest.mark.millstream_cluster(nodes=1, setup="setup.yaml", shared_settings=True)
def test_mark_asks_for_them(millstream_cluster):
    assert millstream_cluster.schema_registry


@pytest.mark.kafka_topic(partitions=3)
@pytest.mark.millstream_cluster(nodes=1)
def test_without_them(millstream_cluster):
    assert not millstream_cluster.schema_registry
"""


@pytest.mark.exhaustive
def test_own_cluster_gets_the_shared_settings_only_if_its_mark_asks(tmp_path):
    (tmp_path / "test_application.py").write_text(TESTS_WITH_SETTINGS)
    (tmp_path / "setup.yaml").write_text("schemas: {orders-value: order.avsc}")
    (tmp_path / "order.avsc").write_text('"string"')

    output = run_application_tests(tmp_path, "-W", "error")

    assert "2 passed, 1 warning" in output, output
    assert "the mark kafka_topic has no effect" in output


TESTS_WITH_RESETS = """
import pytest


@pytest.mark.millstream_reset(False)
def test_first(millstream):
    millstream.produce("left-over", "one")


def test_without_kafka():
    pass


@pytest.mark.millstream_reset(False)
def test_second(millstream):
    assert "left-over" in millstream.topics()


@pytest.mark.millstream_reset
def test_mark(millstream, kafka_topic):
    assert millstream.topics() == [kafka_topic]
    millstream.produce("left-over", "one")


def test_option(millstream):
    assert millstream.topics() == []
"""


@pytest.mark.exhaustive
def test_mark_and_option_reset_the_shared_node_before_other_fixtures(tmp_path):
    (tmp_path / "test_application.py").write_text(TESTS_WITH_RESETS)
    output = run_application_tests(tmp_path, "--millstream-reset")
    assert "5 passed in" in output, output


TESTS_WITH_WIDE_FIXTURES = """
import pytest


@pytest.fixture(scope="session")
def parcels(millstream):
    millstream.create_topic("parcels", partitions=6)


@pytest.fixture(scope="class")
def letters(millstream):
    millstream.produce("letters", "one")


@pytest.mark.millstream_reset(keep_topics=True)
class TestOfAFixtureThatEnds:
    def test_mark(self, parcels, letters, millstream):
        assert millstream.records("letters") == []
        millstream.produce("parcels", "one")
        millstream.produce("of-a-test", "one")


def test_option(parcels, millstream):
    print("kept:", [millstream.records(each) for each in millstream.topics()])
"""


@pytest.mark.exhaustive
def test_reset_refuses_only_to_delete_unasked_the_topics_that_a_test_still_needs(tmp_path):
    more = """
@pytest.mark.millstream_reset(keep_topics=False)
def test_that_asks(parcels, millstream):
    assert millstream.topics() == []

@pytest.fixture(scope="session")
def cards(millstream):
    millstream.create_topic("cards")

@pytest.mark.millstream_reset(False)
def test_last_user_of_the_fixture(cards): ...

def test_after_the_last_user(millstream):
    assert millstream.topics() == []

@pytest.mark.kafka_topic("orders")
def test_mark_with_a_wrong_argument(kafka_topic): ...
"""
    (tmp_path / "test_application.py").write_text(TESTS_WITH_WIDE_FIXTURES + more)
    output = run_application_tests(tmp_path, "--millstream-reset")
    assert "4 passed, 2 errors" in output, output
    assert "the reset would delete parcels, which the fixture parcels has created" in output
    assert "an argument of the mark kafka_topic does not fit" in output


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("name", "value"), [("millstream_port", 1), ("millstream_secure", True), ("millstream_backup", "orders.backup")]
)
def test_no_test_runs_inside_cluster_run_without_the_cluster_that_it_asks_for(name, value, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    fixture = f"import pytest\n@pytest.fixture(scope='session')\ndef {name}(): return {value!r}\n"
    (tmp_path / "test_application.py").write_text(f"{fixture}def test(millstream): ...")
    output = run_application_tests(tmp_path, around=[sys.executable, "-m", "millstream", "cluster", "run", "--"])
    assert "1 error" in output, output
    assert f"{name} cannot apply" in output


@pytest.mark.exhaustive
def test_option_keeps_the_topics_of_fixtures(tmp_path):
    (tmp_path / "test_application.py").write_text(TESTS_WITH_WIDE_FIXTURES)
    output = run_application_tests(tmp_path, "--millstream-keep-topics")
    assert "2 passed in" in output, output
    assert "kept: [[], [], []]" in output


@pytest.mark.exhaustive
@pytest.mark.parametrize("way", ["option", "fixture", "workers"])
def test_cluster_that_others_use_is_not_reset(way, broker, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    own = f"@pytest.fixture(scope='session')\ndef kafka_bootstrap(): return {broker.bootstrap!r}"
    (tmp_path / "test_application.py").write_text(TESTS_WITH_RESETS + (own if way == "fixture" else ""))
    options = {"option": [f"--millstream-bootstrap={broker.bootstrap}"], "workers": ["-n2", "--dist=loadfile"]}.get(
        way, []
    )
    around = [sys.executable, "-m", "millstream", "cluster", "run", "--nodes=1", "--"] if way == "workers" else []

    output = run_application_tests(tmp_path, "--millstream-reset", *options, around=around)

    assert "3 passed, 2 errors" in output, output
    assert "ClusterError: the cluster at 127.0.0.1" in output


TESTS_WITH_A_FAILURE = """
from confluent_kafka import Consumer, ShareConsumer


def first_values(millstream):
    settings = {**millstream.client_settings, "group.id": "billing", "auto.offset.reset": "earliest"}
    reader, worker = Consumer(settings), ShareConsumer({**millstream.client_settings, "group.id": "jobs"})
    millstream.produce("orders", "tea")
    reader.subscribe(["orders"])
    worker.subscribe(["orders"])
    while not (jobs := worker.poll(0.1)):
        pass
    worker.poll(0.1)  # it goes on fetching in the background
    return reader, worker, [reader.poll(60).value(), jobs[0].value()]


def test_wrong(millstream):
    reader, worker, values = first_values(millstream)
    assert values == [b"coffee", b"coffee"]


def test_innocent(millstream):
    reader, worker, values = first_values(millstream)
    assert values == [b"tea", b"tea"]
"""


@pytest.mark.exhaustive
def test_consumers_of_a_failed_test_take_no_records_from_the_next_test(tmp_path):
    (tmp_path / "test_application.py").write_text(TESTS_WITH_A_FAILURE)
    (tmp_path / "setup.yaml").write_text("groups: {jobs: {settings: {share.auto.offset.reset: earliest}}}")
    output = run_application_tests(tmp_path, "--millstream-reset", "--millstream-setup=setup.yaml")
    assert "1 failed, 1 passed in" in output, output
