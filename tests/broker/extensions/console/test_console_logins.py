"""If clients have to log in, so do visitors of the console. They may do the same as with other clients."""

from __future__ import annotations

import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlencode

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.processes.broker_process import BrokerProcess
from support.processes.console_client import ConsoleClient, console_url
from support.processes.secure_broker import ALICE as PLAIN_USER
from support.processes.secure_broker import PASSWORD, SecureBroker
from support.processes.share_consumers import configure_group

from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.cluster import write_first_users
from millstream.broker.tools.cli.options import connected
from millstream.wal import OsFilesystem

pytestmark = pytest.mark.slow

ADMIN, ALICE = ("admin", "s3cret:ü"), ("alice", "password")


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """A node where users have to log in to the console, and may do nothing but what ACLs allow."""
    directory: Path = tmp_path_factory.mktemp("secured")
    settings = {
        "admin.port": "0",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "security.inter.broker.protocol": "PLAINTEXT",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
    }
    broker = BrokerProcess(directory, settings)
    write_first_users(OsFilesystem(), str(broker.data_directory), dict([ADMIN]), ["SCRAM-SHA-256"])
    with broker:
        yield broker


@pytest.fixture(scope="module")
def url(broker: BrokerProcess) -> str:
    return console_url(broker.log_path)


def test_visitor_sees_and_changes_only_what_acls_allow(url: str) -> None:
    admin, alice = ConsoleClient(url, ADMIN), ConsoleClient(url, ALICE)
    for name in ("open", "secret"):
        admin.change("/topics", name=name)
        admin.change(f"/topics/{name}/messages", value=name)
    admin.change("/access/users", name=ALICE[0], password=ALICE[1])
    acl = {"principal": "User:alice", "host": "*", "permission": "allow", "resource": "topic", "pattern": "literal"}
    admin.change("/access/acls", **acl, operation="describe", name="open")

    assert [topic["name"] for topic in alice.view("/topics")["topics"]] == ["open"]
    assert alice.view("/topics/open")["messages"] == []
    assert "may not read" in alice.view("/topics/open")["notes"][0]
    assert alice.refusal("/topics/secret")[0] == 403
    assert alice.refusal("/topics/open/events")[0] == 403
    assert alice.refusal("/topics", {"name": "mine"})[0] == 403
    assert alice.refusal("/topics/open/messages", {"value": "x"})[0] == 403
    assert alice.refusal("/topics/open/delete", {"confirm": "open"})[0] == 403
    assert alice.refusal("/access/users", {"name": "admin", "password": "x"})[0] == 403
    assert alice.view("/access")["acls"] == []
    assert "You may not see them" in alice.page("/access")
    assert "There are no users" not in alice.page("/access")

    admin.change("/access/acls", **acl, operation="read", name="open")
    assert [message["value"]["text"] for message in alice.view("/topics/open")["messages"]] == ["open"]
    admin.change("/access/acls/delete", **acl, operation="read", name="open")
    assert alice.view("/topics/open")["messages"] == []


def test_console_needs_a_right_password(url: str) -> None:
    for login in (None, ("admin", "wrong"), ("nobody", ""), ("nobody", "x")):
        status, reason = ConsoleClient(url, login).refusal("/")
        assert status == 401
        assert "log in" in reason or "wrong" in reason
    assert ConsoleClient(url).refusal("/", Authorization="Basic %%%")[0] == 401
    # The page that says so has the style of the others.
    assert "--page" in ConsoleClient(url).page("/assets/console.css")
    assert ConsoleClient(url, ADMIN).view("/")["nodes"]


@pytest.mark.exhaustive
def test_node_reads_and_writes_its_own_partitions_without_a_login_between_nodes(tmp_path: Path) -> None:
    """As with the settings in docs/operations/security.md."""
    settings = {
        "admin.port": "0",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    }
    broker = BrokerProcess(tmp_path, settings)
    broker.settings["listeners"] = f"SASL_PLAINTEXT://{broker.bootstrap}"
    write_first_users(OsFilesystem(), str(broker.data_directory), dict([ADMIN]), ["SCRAM-SHA-256"])
    with broker:
        admin = ConsoleClient(console_url(broker.log_path), ADMIN)
        admin.change("/topics", name="orders")
        # A long batch is otherwise sent from its file.
        for value in ("x" * 900_000, "small"):
            admin.change("/topics/orders/messages", value=value)
        login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256"}
        consumer = Consumer(
            {
                "bootstrap.servers": broker.bootstrap,
                "group.id": "billing",
                "sasl.username": ADMIN[0],
                "sasl.password": ADMIN[1],
                **login,
            }
        )
        consumer.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
        consumer.close()

        shown = admin.view("/topics/orders")
        assert [(each["offset"], each["value"]["size"]) for each in shown["messages"]] == [(1, 5), (0, 900_000)]
        assert shown["notes"] == []
        assert admin.view("/groups/billing")["partitions"][0]["lag"] == 1
        admin.change("/topics/orders/deletion", offsets='{"0": 2}', confirm="orders")
        assert admin.view("/topics/orders")["messages"] == []
        admin.change("/topics/orders/lines", lines="a\nb")
        assert [each["value"]["text"] for each in admin.view("/topics/orders?offset=2")["messages"]] == ["a", "b"]


def test_hidden_topics_are_not_named_anywhere(broker: BrokerProcess, url: str) -> None:
    admin, bob = ConsoleClient(url, ADMIN), ConsoleClient(url, ("bob", "password"))
    admin.change("/access/users", name="bob", password="password")
    for name in ("seen", "hidden"):
        admin.change("/topics", name=name)
    acl = {"principal": "User:bob", "host": "*", "permission": "allow", "pattern": "literal"}
    admin.change("/access/acls", **acl, resource="topic", operation="read", name="seen")
    for resource in ("group", "transactional-id"):
        admin.change("/access/acls", **acl, resource=resource, operation="describe", name="both")
    for group in ("both", "hidden"):
        consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": group})
        consumer.commit(offsets=[TopicPartition(name, 0, 0) for name in ("seen", "hidden")], asynchronous=False)
        consumer.close()
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "both"})
    producer.init_transactions()
    producer.begin_transaction()
    for name in ("seen", "hidden"):
        producer.produce(name, b"value")
    producer.flush()

    for client, topics in ((admin, ["hidden", "seen"]), (bob, ["seen"])):
        assert [each["topic"] for each in client.view("/groups/both")["partitions"]] == topics
        [transaction] = client.view("/transactions")["transactions"]
        assert transaction["partitions"] == [f"{name}-0" for name in topics]
    producer.abort_transaction()
    assert bob.view("/topics/seen")["settings"] == []
    assert "You may not see them" in bob.page("/topics/seen")
    assert [topic["retention"] for topic in bob.view("/topics")["topics"]] == [None]
    assert [group["group"] for group in admin.view("/topics/seen/groups")["groups"]] == ["both", "hidden"]
    assert [group["group"] for group in bob.view("/topics/seen/groups")["groups"]] == ["both"]
    for name in ("hidden", "missing"):
        status, reason = bob.refusal("/topics/seen/copies", {"to": name})
        assert status == 403
        assert reason.startswith(f"User:bob has no WRITE permission for the topic '{name}'")
        assert bob.refusal(f"/groups/both/reset?to=latest&topic={name}")[0] == 403


def test_redrive_names_the_topic_that_the_visitor_may_not_write(broker: BrokerProcess, url: str) -> None:
    admin, grace = ConsoleClient(url, ADMIN), ConsoleClient(url, ("grace", "password"))
    admin.change("/access/users", name="grace", password="password")
    admin.change("/topics", name="jobs")
    admin.change("/topics", name="dlq.jobs")
    about = {"topic": "jobs", "partition": "0", "offset": "0", "group": "workers", "delivery.count": "5", "message": ""}
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce("dlq.jobs", b"job", headers={f"__dlq.errors.{name}": text for name, text in about.items()})
    assert producer.flush(60) == 0
    with connected(broker.bootstrap) as client:
        set_start_offsets(client, "workers", {("jobs", 0): 0})
    configure_group(broker.bootstrap, "workers", errors_deadletterqueue_topic_name="dlq.jobs")
    for allowed in ("read jobs", "read dlq.jobs", "do everything with group workers*"):
        admin.change("/access/permissions", sentence=f"grace may {allowed}")

    # A user who may write to no topic is refused a producer id. With WRITE on another topic, the records are refused.
    for topic in ("other", "jobs"):
        status, reason = grace.refusal("/groups/workers/redrive", {})
        assert "no WRITE permission for the topic 'jobs'" in reason
        assert (status, "CLUSTER" in reason) == (403, False)
        admin.change("/access/permissions", sentence=f"grace may write to {topic}")

    grace.change("/groups/workers/redrive")
    assert [each["value"]["text"] for each in admin.view("/topics/jobs")["messages"]] == ["job"]


@pytest.mark.exhaustive
def test_deleted_user_can_no_longer_follow_a_topic(url: str) -> None:
    admin, carol = ConsoleClient(url, ADMIN), ConsoleClient(url, ("carol", "password"))
    admin.change("/access/users", name="carol", password="password")
    admin.change("/topics", name="followed")
    acl = {"principal": "User:carol", "host": "*", "permission": "allow", "resource": "topic", "pattern": "literal"}
    admin.change("/access/acls", **acl, operation="read", name="followed")
    request = urllib.request.Request(f"{url}/topics/followed/events", headers=carol.headers)
    with urllib.request.urlopen(request, timeout=60) as events:
        assert events.readline() == b": waiting\n"
        admin.change("/access/users/delete", name="carol")
        # The response ends here.
        events.read()


@pytest.mark.own_network
def test_console_with_tls_has_the_certificate_of_the_listener(tmp_path: Path) -> None:
    broker = SecureBroker(tmp_path)
    broker.settings |= {"admin.port": "0", "admin.ssl.enable": "true", "admin.host": "0.0.0.0"}
    with broker:
        url = console_url(broker.log_path).replace("0.0.0.0", "127.0.0.1")
        assert url.startswith("https://")
        console = ConsoleClient(url, (PLAIN_USER, PASSWORD), broker.authority)
        # Names are allowed, because a page that abuses DNS has no password.
        assert console.page("/", Host="node-1.example")
        assert console.refusal("/", Authorization="")[0] == 401
        command = [sys.executable, "-m", "millstream", "health", "--port", url.rpartition(":")[2]]
        assert subprocess.check_output([*command, "--tls"], text=True).endswith(" serves clients.\n")
        assert subprocess.run(command, check=False, capture_output=True).returncode == 1


def test_permissions_are_written_as_sentences(url: str) -> None:
    admin = ConsoleClient(url, ADMIN)
    admin.change("/topics", name="orders.eu")
    admin.change("/access/permissions", sentence="dave may read and write to orders*")
    entries = {acl["sentence"]: acl for acl in admin.view("/access")["acls"]}
    entry = entries["dave may read orders*"]
    assert "dave may write to orders*" in entries
    assert admin.view("/topics/orders.eu")["permissions"] == ["dave may read orders*", "dave may write to orders*"]
    assert "dave may write to orders*" in admin.page("/topics/orders.eu")

    details = "/access/acl?" + urlencode(entry)
    assert admin.view(details)["changes"] == ["dave can no longer read orders.eu"]
    assert "dave can no longer read" in admin.page(details)
    admin.change("/access/permissions", **{**entry, "sentence": "dave may read every topic from 10.0.0.7"})
    sentences = [acl["sentence"] for acl in admin.view("/access?filter=dave")["acls"]]
    assert "dave may read orders*" not in sentences
    assert "dave may read every topic from 10.0.0.7" in sentences
    assert admin.refusal(details)[0] == 404
    status, reason = admin.refusal("/access/permissions", {"sentence": "dave reads orders"})
    assert (status, "alice may read orders*" in reason) == (400, True)
    assert "dave may" in admin.page("/access?filter=DAVE")
    assert "dave may" not in admin.page("/access?filter=nobody")


def test_permission_is_deleted_and_not_that_of_a_similar_name(url: str) -> None:
    admin = ConsoleClient(url, ADMIN)
    for name in ("blank", '"blank "'):
        admin.change("/access/permissions", sentence=f"erin may read group {name}")

    def entries() -> dict[str, dict[str, str]]:
        return {acl["name"]: acl for acl in admin.view("/access")["acls"] if acl["principal"] == "User:erin"}

    admin.change("/access/acls/delete", **{key: text for key, text in entries()["blank "].items() if key != "sentence"})
    assert list(entries()) == ["blank"]


@pytest.mark.parametrize("password", [" top secret ", "  "])
def test_spaces_are_part_of_a_password(url: str, password: str) -> None:
    ConsoleClient(url, ADMIN).change("/access/users", name="spacious", password=password)

    assert ConsoleClient(url, ("spacious", password)).view("/topics")["topics"] == []
    assert ConsoleClient(url, ("spacious", password.strip())).refusal("/topics")[0] == 401


def test_names_that_differ_by_a_space_are_different_users_and_groups(url: str) -> None:
    admin = ConsoleClient(url, ADMIN)
    for name in ("twin", "twin "):
        admin.change("/access/users", name=name, password="password", as_written="true")
    acl = {"principal": "User:twin ", "host": " * ", "permission": "allow", "operation": "read", "pattern": "literal"}
    admin.change("/access/acls", **acl, resource="group", name=" twins ")
    admin.change("/access/acls", **acl, resource="topic", name=" twins ")
    admin.change("/access/quotas", user="twin ", quota="producer_byte_rate", value=" 5 ", **{"client-id": " app"})
    assert "<td>&quot;twin &quot;</td>" in admin.page("/access")
    assert [each["name"] for each in admin.view("/search?q=twin+")["matches"]] == ["twin ", "twin"]

    admin.change("/access/users/delete", name="twin ", confirm="twin")

    access = admin.view("/access")
    assert [each["name"] for each in access["users"] if "twin" in each["name"]] == ["twin"]
    named = {(each["resource"], each["name"]) for each in access["acls"] if each["principal"] == "User:twin "}
    assert named == {("group", " twins "), ("topic", "twins")}
    assert {"user": "twin ", "client-id": " app"} in [each["entity"] for each in access["quotas"]]


def test_entry_that_seems_to_match_nothing_is_created_only_when_it_is_meant_as_written(url):
    admin = ConsoleClient(url, ADMIN)
    acl = {"principal": "User:meant", "permission": "deny", "operation": "read"}
    acl |= {"resource": "group", "pattern": "literal", "name": "jobs-*"}
    assert "as_written=true" in admin.refusal("/access/acls", acl)[1]

    admin.change("/access/acls", **acl, as_written="true")

    assert "jobs-*" in [each["name"] for each in admin.view("/access")["acls"]]
    admin.change("/access/acls/delete", **acl)


def test_site_whose_topic_the_visitor_may_not_read_does_not_hide_the_mirrors_page(url: str) -> None:
    admin, carol = ConsoleClient(url, ADMIN), ConsoleClient(url, ("carol", "password"))
    for site in ("north", "south"):
        admin.change("/topics", name=f"mirror-site.{site}.internal")
    admin.change("/topics/mirror-site.north.internal/messages", value="{}")
    admin.change("/access/users", name="carol", password="password")
    acl = {"principal": "User:carol", "host": "*", "permission": "allow", "pattern": "literal", "operation": "describe"}
    admin.change("/access/acls", **acl, resource="cluster", name="kafka-cluster")
    admin.change("/access/acls", **acl, resource="topic", name="mirror-site.north.internal")

    [site] = carol.view("/mirrors")["sites"]

    assert (site["name"], "has no READ permission" in site["problem"]) == ("north", True)
