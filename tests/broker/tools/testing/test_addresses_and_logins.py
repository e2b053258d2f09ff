"""Test clusters with a fixed port, with `listeners`, and with TLS and a login."""

import socket
import subprocess
import sys
from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer
from support.exhaustive import mostly_exhaustive
from support.processes.application_tests import run_application_tests
from support.processes.confluent import deliver, poll_until, take
from support.processes.ports import free_ports, free_run_of_ports

import millstream
from millstream.broker.client.errors import ClientError
from millstream.broker.config import ConfigError
from millstream.broker.tools.cli.cluster.local_cluster import LocalCluster
from millstream.broker.tools.testing import ClusterClient

CLUSTER_RUN = [sys.executable, "-m", "millstream", "cluster", "run"]


@pytest.fixture
def used_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


def bootstrap_of(directory, *, nodes=1, port=0, **settings):
    texts = {key.replace("_", "."): value for key, value in settings.items()}
    with closing(LocalCluster(directory, node_count=nodes, first_port=port, settings=texts, is_for_tests=True)) as it:
        return it.bootstrap


def test_brokers_count_from_the_port_and_need_no_further_one(tmp_path):
    port = free_run_of_ports(4)
    with socket.create_server(("127.0.0.1", port + 3)):
        assert bootstrap_of(tmp_path, nodes=3, port=port) == ",".join(f"127.0.0.1:{port + n}" for n in range(3))
    with pytest.raises(ClientError, match=f"keeps its port {port}"):
        bootstrap_of(tmp_path, nodes=3, port=port + 1)


@pytest.mark.parametrize(
    ("listeners", "advertised"),
    [
        ("IN://:{0}", ""),
        ("LOGIN://127.0.0.1:{1},IN://0.0.0.0:{0}", ""),
        ("OUT://:{1},IN://:{0}", "OUT://kafka.invalid:{1},IN://localhost:{0}"),
    ],
)
def test_bootstrap_names_the_listener_that_a_plain_local_client_can_use(listeners, advertised, tmp_path):
    ports = free_ports(2)
    found = bootstrap_of(
        tmp_path,
        listeners=listeners.format(*ports),
        advertised_listeners=advertised.format(*ports) or f"IN://localhost:{ports[0]}",
        listener_security_protocol_map="IN:PLAINTEXT,OUT:PLAINTEXT,LOGIN:SASL_PLAINTEXT",
        inter_broker_listener_name="IN",
        sasl_enabled_mechanisms="SCRAM-SHA-256",
    )
    assert found == f"127.0.0.1:{ports[0]}"


def test_listeners_are_refused_with_several_nodes_or_another_port(tmp_path):
    one, other = free_ports(2)
    with pytest.raises(ConfigError, match="listeners would give all nodes the same port"):
        bootstrap_of(tmp_path, nodes=3, listeners=f"PLAINTEXT://127.0.0.1:{one},CONTROLLER://127.0.0.1:{other}")
    with pytest.raises(ConfigError, match=f"listeners has no listener for clients with the chosen port {other}"):
        bootstrap_of(tmp_path, port=other, listeners=f"PLAINTEXT://127.0.0.1:{one}")


@pytest.mark.slow
@pytest.mark.parametrize("way", mostly_exhaustive(["port", "listeners", "listeners with port 0"], by_default=2))
def test_address_works_also_after_a_restart(way):
    [port] = free_ports(1)
    listeners = f"PLAINTEXT://127.0.0.1:{port if way == 'listeners' else 0}"
    with millstream.Cluster(**{"port": port} if way == "port" else {"settings": {"listeners": listeners}}) as cluster:
        assert (cluster.bootstrap == f"127.0.0.1:{port}") == (way != "listeners with port 0")
        cluster.kill()
        cluster.reset()
        deliver(Producer(cluster.client_settings), "orders", [{"value": b"one"}])
        assert [each.value for each in cluster.records("orders")] == [b"one"]


@pytest.mark.exhaustive
def test_methods_name_the_remedy_when_all_listeners_need_an_unknown_login():
    module = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b" user_a="b";'
    settings = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": module,
    }
    login = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "a",
        "sasl.password": "b",
    }
    with millstream.Cluster(settings=settings) as cluster:
        assert deliver(Producer(cluster.client_settings | login), "orders", [{"value": b"one"}])
        with pytest.raises(millstream.ClusterError, match="add a PLAINTEXT listener"):
            cluster.topics()


@pytest.mark.slow
def test_port_in_use_is_named(used_port):
    with pytest.raises(millstream.ClusterError, match=f"port {used_port} is in use"):
        millstream.Cluster(port=used_port).start()
    with pytest.raises(millstream.ClusterError, match=f"{used_port}.* (in use|uses this port)"):
        millstream.Cluster(settings={"listeners": f"PLAINTEXT://127.0.0.1:{used_port}"}).start()
    outcome = subprocess.run([*CLUSTER_RUN, f"--port={used_port}", "--", "true"], capture_output=True, text=True)
    assert (outcome.returncode, f"port {used_port} is in use" in outcome.stderr) == (1, True)


@pytest.mark.parametrize(
    ("options", "advice"),
    [({"settings": {"port": 1}}, r"use Cluster\(port="), ({"secure": True, "restore": "old"}, "with restore")],
)
def test_options_that_cannot_work_are_refused(options, advice):
    with pytest.raises(millstream.ClusterError, match=advice):
        millstream.Cluster(**options).start()


@pytest.mark.exhaustive
@pytest.mark.parametrize("nodes", [1, 3])
def test_methods_and_clients_work_with_a_secure_cluster(nodes, tmp_path):
    (tmp_path / "setup.yaml").write_text("{topics: {orders: {records: orders.txt}}, schemas: {sums-value: sum.avsc}}")
    (tmp_path / "orders.txt").write_text("seed\n")
    (tmp_path / "sum.avsc").write_text('"long"')
    settings = {
        "schema.registry.enable": True,
        "schema.registry.ssl.enable": nodes > 1,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    }
    with millstream.Cluster(nodes, secure=True, settings=settings, setup=tmp_path / "setup.yaml") as cluster:
        with closing(ClusterClient(cluster.bootstrap)) as plain, pytest.raises(ClientError):
            plain.topics()
        for keep_topics in (False, True):
            cluster.kill(cluster.leader("orders"))
            cluster.reset(keep_topics=keep_topics)
            cluster.wait_until_in_sync("orders")
            assert [each.value for each in cluster.records("orders")] == [b"seed"]

        cluster.create_topic("sums")
        cluster.produce("sums", [7], encode=True)
        assert cluster.wait_for_records("sums", decode=True)[0].value == 7
        with closing(Consumer({**cluster.client_settings, "group.id": "billing"})) as reader:
            reader.subscribe(["orders"])
            poll_until(reader, reader.assignment)
            cluster.wait_for_group("billing")
            fault = cluster.fail("Produce", error="NOT_ENOUGH_REPLICAS", times=1)
            deliver(Producer(cluster.client_settings), "orders", [{"value": b"one"}])
            reader.commit(take(reader, 1)[0], asynchronous=False)
            cluster.wait_until_consumed("billing")
            cluster.expire_session("billing")
        cluster.compact()
        cluster.delete_topic("sums")
        command = ["topics", "list", "-b", cluster.bootstrap, "--command-config", cluster.command_config]
        assert "orders" in subprocess.check_output([sys.executable, "-m", "millstream", *command], text=True)
        assert fault.applied == 1


TESTS_WITH_A_FIXED_ADDRESS = """
import os, pytest
from confluent_kafka import Producer


@pytest.fixture(scope="session")
def millstream_settings():
    return {"listeners": os.environ["LISTENERS"]} if "LISTENERS" in os.environ else {}


@pytest.mark.parametrize("turn", range(2))
def test_address(millstream, kafka_topic, turn):
    print("protocol:", millstream.client_settings.get("security.protocol"))
    producer = Producer({**millstream.client_settings, "bootstrap.servers": f"localhost:{os.environ['PORT']}"})
    producer.produce(kafka_topic, b"one")
    assert producer.flush(60) == 0
    assert len(millstream.records(kafka_topic)) == 1
"""


@pytest.mark.exhaustive
@pytest.mark.parametrize("way", ["secure", "cluster run", "listeners in cluster run", "workers"])
def test_pytest_uses_a_fixed_port(way, used_port, tmp_path, monkeypatch):
    [port] = free_ports(1)
    (tmp_path / "test_application.py").write_text(TESTS_WITH_A_FIXED_ADDRESS)
    monkeypatch.setenv("PORT", str(port))
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    if way == "listeners in cluster run":
        monkeypatch.setenv("LISTENERS", f"PLAINTEXT://127.0.0.1:{port}")
    around, options = {
        "secure": ([], [f"--millstream-port={port}", "--millstream-secure"]),
        "cluster run": ([*CLUSTER_RUN, f"--port={port}", "--"], ["-o", f"millstream_port={port}"]),
        "listeners in cluster run": ([*CLUSTER_RUN, "--"], []),
        "workers": ([], [f"--millstream-port={used_port}", "-n2"]),
    }[way]

    output = run_application_tests(tmp_path, "--millstream-reset", *options, around=around)

    if way == "workers":
        assert "2 errors" in output, output
        assert "only one can have the port" in output
    else:
        assert "2 passed in" in output, output
        assert ("protocol: SASL_SSL" in output) == (way == "secure")


TESTS_WITHOUT_OUR_FIXTURES = """
import os, pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

ADDRESS = {"bootstrap.servers": f"localhost:{os.environ['PORT']}"}


@pytest.fixture(scope="session", autouse=True)
def orders():
    admin = AdminClient(ADDRESS)
    admin.create_topics([NewTopic("orders", 6)], request_timeout=20)["orders"].result()


@pytest.mark.parametrize("turn", range(2))
def test_only_this_order_exists(turn):
    producer = Producer(ADDRESS)
    producer.produce("orders", b"one", partition=5)
    assert producer.flush(20) == 0
    consumer = Consumer({**ADDRESS, "group.id": "billing"})
    assert consumer.get_watermark_offsets(TopicPartition("orders", 5), 20) == (turn, turn + 1)
    consumer.close()
"""


@pytest.mark.exhaustive
def test_fixed_port_starts_and_resets_the_node_when_no_test_uses_a_fixture(tmp_path, monkeypatch):
    [port] = free_ports(1)
    (tmp_path / "test_application.py").write_text(TESTS_WITHOUT_OUR_FIXTURES)
    monkeypatch.setenv("PORT", str(port))

    output = run_application_tests(tmp_path, f"--millstream-port={port}", "--millstream-keep-topics")

    assert "2 passed in" in output, output
