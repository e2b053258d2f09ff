"""A test's cluster accepts a set-up file that was written for production, and enforces its ACLs."""

import os
import subprocess
import sys
from contextlib import closing

import pytest
from confluent_kafka import KafkaError, Producer
from support.processes.application_tests import run_application_tests
from support.processes.confluent import deliver, delivery_error

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.mirrors import describe_mirrors
from millstream.broker.config import BrokerConfig
from millstream.broker.extensions.setup.node_checks import checked_setup
from millstream.broker.tools.cli.cluster.setup_needs import AUTHORIZER, setup_needs
from millstream.broker.tools.testing.running_setup import apply_to_running

CLUSTER_RUN = [sys.executable, "-m", "millstream", "cluster", "run"]
SETUP = r"""
topics:
  orders: {replicas: 3, settings: {min.insync.replicas: 2}, records: orders.txt}
  invoices: {replicas: 3}
schemas:
  invoices-value: invoice.avsc
users:
  shop: {password: '${SHOP_PASSWORD}'}
  admin: {password: 'a "quoted" \ word', mechanisms: SCRAM-SHA-256}
  node: {password: '${NODE_PASSWORD}'}
acls:
  - {allow: ["User:shop", "User:admin", "User:CN=till/7,O=shop"], operations: producer, topics: orders}
"""


@pytest.fixture
def setup_file(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.delenv("SHOP_PASSWORD", raising=False)
    monkeypatch.setenv("NODE_PASSWORD", "chosen")
    (tmp_path / "orders.txt").write_text("seed\n")
    (tmp_path / "invoice.avsc").write_text('"long"')
    (tmp_path / "setup.yaml").write_text(SETUP)
    return tmp_path / "setup.yaml"


def test_only_missing_passwords_are_random(setup_file):
    needs = setup_needs({"setup.file": str(setup_file)})
    assert needs.variables == {"SHOP_PASSWORD": needs.users["shop"][0]}
    assert needs.users["node"] == ("chosen", "SCRAM-SHA-512")


@pytest.mark.parametrize("key", [AUTHORIZER, "listeners"])
def test_acls_add_no_logins_when_the_settings_choose_the_security(setup_file, key):
    assert setup_needs({"setup.file": str(setup_file)}).has_logins
    assert not setup_needs({"setup.file": str(setup_file), key: ""}).has_logins


def test_file_without_acls_and_schemas_turns_nothing_on(setup_file):
    setup_file.write_text("{topics: {orders: }, users: {shop: {password: secret}}}")
    assert setup_needs({"setup.file": str(setup_file)}).settings == {}


def test_only_replicas_above_the_limit_are_lowered(setup_file):
    setup_file.write_text("topics: {a: {replicas: 3}, b: {replicas: 1}, c: }")
    config = BrokerConfig.from_properties({"setup.file": str(setup_file), "test.replicas.max": "2"})
    topics = checked_setup(config, metadata=None, brokers_max=2).of_file.topics.values()
    assert [each.replicas and each.replicas.number for each in topics] == [2, 1, None]


def test_settings_of_a_user_need_logins():
    with pytest.raises(millstream.ClusterError, match="has no logins: start it with secure=True"):
        millstream.Cluster().client_settings_of("shop")


@pytest.mark.exhaustive
@pytest.mark.parametrize("nodes", [1, 3])
def test_each_user_has_only_its_permissions_also_after_a_reset(setup_file, nodes):
    users = ["shop", "admin", "CN=till/7,O=shop"]
    with millstream.Cluster(nodes, setup=setup_file) as cluster:
        cluster.reset()
        for user in users:
            writer = Producer(cluster.client_settings_of(user))
            deliver(writer, "orders", [{"value": user}])
            assert delivery_error(writer, "invoices", value=b"").code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
        assert [each.value.decode() for each in cluster.records("orders")] == ["seed", *users]
        with pytest.raises(millstream.ClusterError, match=r"no user shops: the users are .*shop"):
            cluster.client_settings_of("shops")
    assert "SHOP_PASSWORD" not in os.environ


TESTS = """
import os, subprocess, sys, pytest
from confluent_kafka import Producer


def run(*words):
    return subprocess.check_output([sys.executable, "-m", "millstream", *words], text=True)


@pytest.mark.millstream_reset
def test_shop(millstream, kafka_topic):
    settings = millstream.client_settings_of("shop")
    assert settings["sasl.password"] == os.environ["SHOP_PASSWORD"]
    assert list(Producer(settings).list_topics(timeout=60).topics) == ["orders"]
    millstream.produce("invoices", [7], encode=True)
    assert "invoices-value" in run("schemas", "list")
    listed = run("topics", "list", "--command-config", os.environ["MILLSTREAM_USERS"] + "/admin.properties")
    assert "orders" in listed and "invoices" not in listed
"""


@pytest.mark.exhaustive
@pytest.mark.parametrize("around", [[*CLUSTER_RUN, "--setup=setup.yaml", "--"], []], ids=["cluster run", "alone"])
def test_pytest_gets_the_users_of_the_file(setup_file, around):
    (setup_file.parent / "test_application.py").write_text(TESTS)
    options = ["--millstream-setup=setup.yaml", *(["--millstream-secure"] if around else [])]
    output = run_application_tests(setup_file.parent, *options, around=around)
    assert "1 passed in" in output, output


@pytest.mark.exhaustive
def test_cluster_run_is_secure_without_a_file(tmp_path):
    script = 'millstream cluster reset && millstream topics list && cat "$MILLSTREAM_USERS/admin.properties"'
    command = [*CLUSTER_RUN, "--secure", "--", "sh", "-c", script]
    output = subprocess.check_output(command, text=True, env={**os.environ, "TMPDIR": str(tmp_path)})
    assert "security.protocol=SASL_SSL" in output


@pytest.mark.slow
def test_mirrors_of_production_are_left_out(tmp_path):
    mirror = "{to: '127.0.0.1:1', merge: true, command_config: only-in-production.properties}"
    (file := tmp_path / "site.yaml").write_text(f"topics:\n  readings:\nmirrors:\n  up: {mirror}\n")

    with millstream.Cluster(setup=file) as cluster:
        apply_to_running(file, cluster)
        cluster.reset()

        with closing(Client(Bootstrap(parse_addresses(cluster.bootstrap), 30))) as client:
            assert (client.partitions("readings"), describe_mirrors(client)) == ([0], [])
