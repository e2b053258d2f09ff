"""`millstream clients` and the console's page, on several nodes."""

import json
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import Consumer, Producer
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import LONG_SESSION, ClusterProcess
from support.processes.console_client import text_of
from support.processes.console_cluster import PASSWORD, SecuredCluster
from support.processes.ports import free_run_of_ports
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.tools.cli.app import run

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]


def listed(capsys, *options):
    """The rows by client id, without those of the test's helpers."""
    capsys.readouterr()
    assert run(["clients", "--json", *options]) == 0
    output = capsys.readouterr()
    return {row["client_id"]: row for row in json.loads(output.out) if row["client_id"] not in ("rdkafka", "raw")}


def test_one_command_finds_the_noisy_the_throttled_and_the_denied_among_50_clients(tmp_path, capsys):
    def settings(user, client_id):
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.password": PASSWORD}
        return login | {
            "bootstrap.servers": cluster.addresses[0],
            "sasl.username": user,
            "client.id": client_id,
            "log_level": 0,
        }

    def write(user, client_id, sizes):
        producers.append(Producer(settings(user, client_id)))
        for topic, size in sizes.items():
            producers[-1].produce(topic, bytes(size))

    def options(user):
        path = tmp_path / f"{user}.properties"
        path.write_text(
            "".join(f"{key}={value}\n" for key, value in settings(user, "asking").items() if key != "log_level")
        )
        return "--command-config", str(path), "-b", cluster.addresses[0]

    with SecuredCluster(tmp_path / "cluster") as cluster, ExitStack() as consumers:
        producers, topics = [], [cluster.create(f"topic-{node}", node) for node in (1, 2, 3)]
        for user in ("alice", "bob"):
            cluster.allow(user, "write", "topic", "*")
        cluster.allow("carol", "describe", "topic", "*")
        assert run(["quotas", "set", "producer_byte_rate=1000", "--user", "bob", "-b", cluster.bootstrap]) == 0
        cluster.wait_until_applied()
        for number in range(45):
            write("alice", f"app-{number}", {topics[number % 3]: 100})
        write("alice", "<b>noisy", dict.fromkeys(topics, 900_000))
        write("bob", "throttled", {"topic-2": 500_000})
        write("carol", "denied", {"topic-3": 100})
        assert not any(each.flush(DEADLINE_S) for each in producers)
        for user, client_id in (("admin", "reader"), ("carol", "outsider")):
            consumer = Consumer(settings(user, client_id) | {"group.id": "billing", "auto.offset.reset": "earliest"})
            consumers.enter_context(closing(consumer)).subscribe(["topic-2"])
            assert (consumer.poll(DEADLINE_S).error() is None) == (user == "admin")

        rows = listed(capsys, *options("admin"))
        noisy = next(iter(rows.values()))
        assert (noisy["client_id"], noisy["nodes"], noisy["writes"]) == ("<b>noisy", [1, 2, 3], topics)
        assert [key for key, row in rows.items() if row["throttled_ms"]] == ["throttled"]
        assert {key: row["last_error"] for key, row in rows.items() if row["user"] == "carol"} == {
            "denied": "TOPIC_AUTHORIZATION_FAILED in Produce: no WRITE permission for topic topic-3",
            "outsider": "GROUP_AUTHORIZATION_FAILED in FindCoordinator: no DESCRIBE permission for group billing",
        }
        assert {f"app-{number}" for number in range(45)} <= {key for key, row in rows.items() if not row["last_error"]}
        assert (rows["reader"]["reads"], rows["reader"]["groups"]) == (["topic-2"], ["billing"])
        assert not any(row["is_node"] for row in rows.values())
        assert any(row["is_node"] for row in listed(capsys, "--nodes", *options("admin")).values())
        assert set(listed(capsys, "--user", "carol", "--topic", "topic-3", *options("admin"))) == {"denied"}

        # The page has the same rows, and others link to it.
        admin = cluster.console("admin")
        assert "&lt;b&gt;noisy" in admin.page("/clients?topic=topic-1")
        assert "no WRITE permission for topic topic-3" in text_of(admin.page("/clients?user=carol"))
        assert 'href="/clients?topic=topic-1"' in admin.page("/topics/topic-1")
        assert 'href="/clients?user=bob"' in admin.page("/access")

        # Hidden names appear in no column and no error, and a filter does not betray them.
        assert run(["clients", *options("dave")]) == 1
        cluster.allow("dave", "describe", "cluster", "kafka-cluster")
        cluster.allow("dave", "describe", "topic", "topic-1")
        dave = cluster.console("dave")
        for shown in (json.dumps(listed(capsys, *options("dave"))), dave.page("/clients")):
            assert [name for name in (*topics, "billing") if name in shown] == ["topic-1"]
            assert "no WRITE permission for a topic that you may not see" in shown
        assert listed(capsys, "--topic", "topic-3", *options("dave")) == {}
        assert dave.view("/clients?topic=topic-3")["clients"] == []


def test_node_that_hangs_or_has_stopped_is_named(tmp_path, capsys):
    def says(text):
        status = run(["clients", "-b", cluster.nodes[1].bootstrap, "--timeout", "2"])
        output = capsys.readouterr()
        return status == 1 and "CLIENT ID" in output.out and f"node 3 are unknown: it {text}" in output.err

    with ClusterProcess(tmp_path, settings=LONG_SESSION) as cluster:
        with cluster.paused(3):
            wait_until(lambda: says("does not answer"))
        cluster.nodes[3].stop()
        wait_until(lambda: says("is stopped"))


def test_clients_of_all_processes_of_a_node_are_added_up(tmp_path, capsys):
    with BrokerProcess(tmp_path, {"processes": "2", "num.partitions": "4"}, port=free_run_of_ports(2)) as cluster:
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "client.id": "app"})
        for partition in range(4):
            producer.produce("orders", bytes(10_000), partition=partition)
        assert producer.flush(DEADLINE_S) == 0

        rows = listed(capsys, "--topic", "orders", "-b", cluster.bootstrap)
        assert (list(rows), len(rows["app"]["nodes"])) == (["app"], 2)
        assert rows["app"]["bytes_in"] > 40_000  # a batch is sent again if its new leader was not ready
