"""Follows the pages in docs/operations on real nodes. Only addresses and paths differ from what a reader types."""

from __future__ import annotations

import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from support.manual import PAGES, Page, addresses, matches, sections_of, settings_of
from support.processes import confluent
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.confluent import consumer
from support.processes.former_version import former_version, last_release
from support.processes.ports import free_ports
from support.waiting import wait_until

from millstream.protocol import ErrorCode

DATA = "/var/lib/millstream"
ORDERS = [b"first order", b"second order", b"third order"]
needs_openssl = pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")


def configure(cluster, node_id, page, properties):
    """Give a node the settings of a page, with its own data directory and ports on loopback."""
    settings = settings_of(page.localized(properties))
    settings["listeners"] = page.localized(settings["listeners"].replace("//:", f"//kafka-{node_id}:"))
    cluster.nodes[node_id].settings = settings | {"log.dirs": str(cluster.nodes[node_id].data_directory)}


def create_orders(page, bootstrap):
    page.shell("millstream topics create orders --partitions 2").check_returncode()
    write(bootstrap, ORDERS)


def write(bootstrap, values):
    producer = confluent.producer(bootstrap)
    for value in values:  # a batch for each
        confluent.deliver(producer, "orders", [{"value": value, "partition": 0}])


def orders(bootstrap):
    return [record.value() for record in confluent.read_partition(bootstrap, "orders")]


def segments(node):
    return sorted((node.data_directory / "orders-0").glob("*.log"))


def stores(node, value):
    return any(value in segment.read_bytes() for segment in segments(node))


def wait_until_healthy(page):
    wait_until(lambda: page.shell("millstream cluster health").returncode == 0, "a healthy cluster")


def test_every_page_with_commands_is_followed_here_or_rehearsed():
    here, rehearsals = (Path(__file__), Path(__file__).with_name("test_rehearsals.py"))
    followed = set(re.findall(r'Page\("(.+?\.md)"', here.read_text(encoding="utf-8")))
    rehearsed = set(re.findall(r'\.section\("(.+?\.md)", "(.+?)"', rehearsals.read_text(encoding="utf-8")))
    pages = {page.name for page in PAGES.glob("*.md")} - followed - {"console.md"}
    sections = {
        (page, heading) for page in pages for heading, text in sections_of(page).items() if "```console" in text
    }
    assert sections <= rehearsed


def test_output_may_differ_only_in_numbers_spacing_and_omissions():
    assert matches("Cluster … has  3 nodes.\n", "Cluster abc has 12 nodes.")
    assert not matches("Cluster … is healthy.", "Cluster abc needs attention.")
    assert not matches("", "a warning")


def test_errors_of_the_troubleshooting_page_exist():
    named = set(re.findall(r"`([A-Z]+_[A-Z_]+)`", (PAGES / "troubleshooting.md").read_text(encoding="utf-8")))
    assert named
    assert named <= set(ErrorCode.__members__)


@pytest.mark.exhaustive
def test_printed_configurations_form_a_cluster(tmp_path):
    cluster = ClusterProcess(tmp_path)
    with Page("cluster.md", tmp_path, cluster.bootstrap) as page:
        files = page.run_through("config example").split("\n\n")
        page.places = addresses(cluster)
        for node_id, properties in zip(cluster.nodes, files, strict=True):
            configure(cluster, node_id, page, properties)
        with cluster:
            page.run_through("export")
            page.repeat("cluster health")
            page.run_through("topics create")
            cluster.wait_until_applied()
            assert page.run_through("consume") == "hello\n"
            hosts = page.places | {f"kafka-{node_id}": "127.0.0.1" for node_id in cluster.nodes}
            with Page("troubleshooting.md", tmp_path, cluster.bootstrap, hosts) as troubleshooting:
                troubleshooting.repeat("cluster describe")


@pytest.mark.exhaustive
@needs_openssl
def test_secure_cluster_replicates_and_refuses_a_wrong_password(tmp_path):
    cluster = ClusterProcess(tmp_path)
    places = addresses(cluster) | {"DNS:kafka-1": "IP:127.0.0.1", "/etc/millstream": tmp_path, DATA: tmp_path / "users"}
    with Page("cluster-security.md", tmp_path, cluster.bootstrap, places) as page, ExitStack() as running:
        places["admin.port=9644"] = "admin.port=0"
        admin, *_ = page.blocks("properties")
        page.places = {"DNS:kafka-1": "IP:127.0.0.1"}
        files = page.run_through("config example").split("\n\n")
        page.places = places
        page.run_through("users set admin")
        for (node_id, node), own in zip(cluster.nodes.items(), files, strict=True):
            configure(cluster, node_id, page, own)
            shutil.copytree(tmp_path / "users", node.data_directory)
            running.callback(node.kill)
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(BrokerProcess.start, cluster.nodes.values()))
        (tmp_path / "admin.properties").write_text(admin)
        page.run_through("export")
        page.repeat("cluster health")

        page.shell("millstream topics create orders; echo hello | millstream produce orders").check_returncode()
        wait_until(lambda: all(stores(node, b"hello") for node in cluster.nodes.values()))
        (tmp_path / "admin.properties").write_text(admin.replace("ADMIN_PASSWORD", "wrong"))
        assert page.shell("millstream topics list").returncode == 1


@pytest.mark.exhaustive
def test_team_is_onboarded_found_in_the_log_and_removed(tmp_path):
    def write_settings(user, mechanism, password):
        login = f"sasl.mechanism={mechanism}\nsasl.username={user}\nsasl.password={password}\n"
        (tmp_path / f"{user}.properties").write_text(f"security.protocol=SASL_PLAINTEXT\n{login}")

    settings = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule"
        ' required username="admin" password="a" user_admin="a";',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    }
    write_settings("admin", "PLAIN", "a")
    write_settings("billing", "SCRAM-SHA-512", "change-me")
    with BrokerProcess(tmp_path / "node", settings) as node, Page("teams.md", tmp_path, node.bootstrap) as page:
        page.use_settings("admin.properties")
        (tmp_path / "billing.yaml").write_text(*page.blocks("yaml"))
        page.run_through("configs alter")
        (tmp_path / "node.log").write_text(node.log_text())

        page.run_through("--dry-run")
        page.run_through("topics delete")
        assert page.shell("millstream export").stdout == "topics: {}\n"


@pytest.mark.exhaustive
@needs_openssl
def test_user_of_a_secure_broker_writes_only_where_acls_allow_it(tmp_path):
    node = BrokerProcess(tmp_path)
    places = {"127.0.0.1:9093": node.bootstrap, "secure-data": node.data_directory, "broker.pem": tmp_path / "b.pem"}
    with Page("security.md", tmp_path, node.bootstrap, places) as page:
        broker, admin, _ = page.blocks("properties")
        node.settings = settings_of(page.localized(broker))
        (tmp_path / "admin.properties").write_text(admin)
        (tmp_path / "alice.properties").write_text(admin.replace("admin", "alice").replace("ADMIN", "ALICE"))
        page.run_through("users set admin")
        as_admin = {"acls create": "acls create --command-config admin.properties"}
        with node, Page("acls.md", tmp_path, node.bootstrap, as_admin) as acls:
            page.run_through("users set alice")
            acls.run_through("User:bob")

            assert page.shell("echo 1 | millstream produce orders --command-config alice.properties").returncode == 0
            assert page.shell("echo 1 | millstream produce other --command-config alice.properties").returncode == 1


@pytest.mark.exhaustive
@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
def test_admin_port_answers_and_metrics_of_clients_are_subscribed(tmp_path):
    [port] = free_ports(1)
    node = BrokerProcess(tmp_path, {"admin.port": str(port)})
    with node, Page("monitoring.md", tmp_path, node.bootstrap, {"9644": port}) as page:
        page.repeat("/health/ready")
        page.run_through("client-metrics")

        assert "60000" in page.shell("millstream configs describe client-metrics latency").stdout


@pytest.mark.exhaustive
def test_quotas_are_set_and_deleted(tmp_path):
    with BrokerProcess(tmp_path) as node, Page("quotas.md", tmp_path, node.bootstrap) as page:
        page.run_through("quotas delete")

        assert "alice" not in page.shell("millstream quotas list").stdout


@pytest.mark.exhaustive
def test_rolling_upgrade_keeps_the_records(tmp_path):
    cluster, former = ClusterProcess(tmp_path), former_version(last_release(), tmp_path / "former")
    for node in cluster.nodes.values():
        node.source = former
    with cluster, Page("upgrading.md", tmp_path, cluster.bootstrap) as page:
        create_orders(page, cluster.bootstrap)
        for node in cluster.nodes.values():
            wait_until_healthy(page)
            if node is cluster.nodes[3]:
                page.repeat("cluster health")
                held_back = page.shell("millstream features upgrade --execute")
                assert held_back.returncode == 1
                assert "node 3 runs an older release" in held_back.stdout
                assert "node 3 runs an older release" in page.shell("millstream cluster health").stdout
            node.source = None
            node.restart()
        wait_until_healthy(page)
        page.run_through("features upgrade")
        wait_until(lambda: "upgrade" not in page.shell("millstream cluster health").stdout)

        assert orders(cluster.bootstrap) == ORDERS


def test_lag_of_a_group_whose_member_keeps_leaving_is_explained(tmp_path):
    settings = {"group.initial.rebalance.delay.ms": "0"}
    with BrokerProcess(tmp_path, settings) as node, Page("group-lag.md", tmp_path, node.bootstrap) as page:
        page.shell("seq 2 | millstream produce orders").check_returncode()
        for is_last in (False, False, True):
            with closing(
                consumer(node.bootstrap, group_id="billing", client_id="billing", enable_auto_commit=False)
            ) as member:
                member.subscribe(["orders"])
                wait_until(lambda member=member: member.poll(0.01) or member.assignment())
                if is_last:
                    member.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
                    page.repeat("groups describe")
