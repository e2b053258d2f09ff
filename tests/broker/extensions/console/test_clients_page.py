"""The page "Clients" and `millstream clients`: quotas, errors, filters and orders."""

import json
from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer
from support.processes.console_client import ConsoleClient, text_of
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.waiting import DEADLINE_S, wait_until

import millstream
from millstream.broker.client.connected_clients import _sum, throttled_clients
from millstream.broker.client.quotas import alter_quotas
from millstream.broker.client.users import Credential, alter_user
from millstream.broker.network.activity import Failure
from millstream.broker.network.client_table import WINDOW_MS, Row, RowKey
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.internal import DescribedClient, ThrottlingQuota


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    [port] = free_ports(1)
    settings = {"admin.port": str(port), "group.initial.rebalance.delay.ms": "0"}
    with ThreadNode(tmp_path_factory.mktemp("node"), settings) as node:
        node.console = ConsoleClient(f"http://127.0.0.1:{port}")
        yield node


@pytest.fixture
def output(node, capfd):
    def call(*words):
        capfd.readouterr()
        assert run([*words, "-b", node.bootstrap]) == 0
        return " ".join("".join(capfd.readouterr()).split())

    return call


def write(node, client_id, topic, sizes):
    producer = Producer({"bootstrap.servers": node.bootstrap, "client.id": client_id, "batch.num.messages": 1})
    for size in sizes:
        producer.produce(topic, bytes(size))
    assert producer.flush(DEADLINE_S) == 0


def limit(node, client_id, key, rate):
    alter_quotas(node.client, frozenset({("client-id", client_id)}), {key: rate})


def test_group_that_a_quota_holds_back_has_that_cause_and_another_group_has_not(node, output):
    def member(name):
        settings = {"group.id": name, "client.id": name, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer = Consumer({"bootstrap.servers": node.bootstrap, **settings})
        consumer.subscribe(["clicks"])
        consumer.commit(consumer.poll(DEADLINE_S), asynchronous=False)
        return closing(consumer)

    node.create("clicks")
    write(node, "filler", "clicks", [15_000] * 3)
    limit(node, "limited", "consumer_byte_rate", 1000)
    limit(node, "free", "consumer_byte_rate", 10**9)
    with member("limited"), member("free"):
        cause = 'A quota throttles members: "limited" by consumer_byte_rate=1000.'
        wait_until(lambda: cause in output("groups", "describe", "limited"))

        assert cause in text_of(node.console.page("/groups/limited")).replace("&quot;", '"')
        assert "by consumer_byte_rate=1000" in text_of(node.console.page("/clients?client-id=limited"))
        assert "quota" not in output("groups", "describe", "free")
        limit(node, "limited", "consumer_byte_rate", None)


def test_page_refreshes_filters_by_parts_of_names_and_sorts(node):
    node.create("Orders-v2")
    write(node, "shop-a", "Orders-v2", [10])
    write(node, "shop-b", "Orders-v2", [50_000])

    def listed(query):
        return [row["client_id"] for row in node.console.view(f"/clients?{query}")["clients"]]

    assert listed("client-id=SHOP") == listed("topic=orders") == ["shop-b", "shop-a"]
    assert listed("client-id=shop&sort=client-id") == ["shop-a", "shop-b"]
    assert "shop-a" in node.console.page("/clients").partition('id="live"')[2]
    assert "In is what a client has sent" in text_of(node.console.page("/clients"))


def test_unknown_order_is_refused(node):
    assert node.console.refusal("/clients?sort=colour")[0] == 400


def test_user_who_may_not_list_clients_learns_only_of_its_own_throttled_ones(tmp_path):
    def throttled_users():
        return {row.user for row in throttled_clients(node.client, [1])}

    node, with_login = ThreadNode(tmp_path), f"127.0.0.1:{free_ports(1)[0]}"
    node.settings |= {
        "listeners": f"PLAINTEXT://{node.bootstrap},SASL_PLAINTEXT://{with_login}",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
    }
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256"}
    login |= {"sasl.username": "ann", "sasl.password": "secret", "bootstrap.servers": with_login}
    with node:
        node.create("clicks")
        alter_user(node.client, "ann", set=[Credential("SCRAM-SHA-256", 4096, "secret")])
        limit(node, "noisy", "producer_byte_rate", 1000)
        for settings in (login, {"bootstrap.servers": node.bootstrap}):
            producer = Producer({**settings, "client.id": "noisy"})
            producer.produce("clicks", bytes(20_000))
            assert producer.flush(DEADLINE_S) == 0
        wait_until(lambda: throttled_users() == {"ann", "ANONYMOUS"})

        acl = ["--allow", "User:ann", "--operation", "all", "--cluster", "--yes", "-b", node.bootstrap]
        assert not run(["acls", "create", *acl])

        wait_until(lambda: throttled_users() == {"ANONYMOUS"})


def test_successful_commands_leave_no_error_and_have_the_version_of_their_release(node, output, tmp_path):
    (tmp_path / "setup.yaml").write_text("topics: {declared: }")
    output("apply", str(tmp_path / "setup.yaml"))
    node.create("jobs", "A")
    output("groups", "reset-offsets", "workers", "--share", "--topic", "jobs", "--to-earliest", "--execute")
    output("groups", "describe", "workers")
    output("export")

    [row] = [row for row in json.loads(output("clients", "--json")) if row["client_id"] == "millstream-cli"]

    assert (row["last_error"], row["software"]) == (None, f"millstream {millstream.__version__}")


def test_throttle_time_is_not_added_up_and_a_paused_client_ranks_with_its_quota():
    quotas = [ThrottlingQuota(key="producer_byte_rate", rate=1000)]

    row = _sum({node: DescribedClient(throttled_ms=node * 10_000, quotas=quotas) for node in (1, 2, 3)})

    assert (row.throttled_text, row.load) == ("30 s by producer_byte_rate=1000", 30_000)


@pytest.mark.parametrize(("later_ms", "shown"), [(1000, "password"), (WINDOW_MS + 1, "other")])
def test_wrong_password_outranks_other_errors_for_a_minute(later_ms, shown):
    on_one_node = Row(RowKey("alice", "app", "host", is_node=False))
    on_one_node.add_failure(Failure(0, reason="password", is_wrong_password=True))
    on_one_node.add_failure(Failure(later_ms, reason="other"))
    password = DescribedClient(failure="password", failed_ms_ago=later_ms, is_wrong_password=True)

    on_two_nodes = _sum({1: password, 2: DescribedClient(failure="other")})

    assert on_one_node.failure.reason == on_two_nodes.last_error == shown
