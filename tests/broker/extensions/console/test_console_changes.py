"""What people change in the console happens in the cluster, and other changes are refused."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from http.client import HTTPResponse

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.processes.console_client import ConsoleClient, console_url
from support.waiting import pause

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages.share_groups import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse

pytestmark = pytest.mark.slow

TIMEOUT_S = 60.0


def produce(cluster: millstream.Cluster, topic: str, count: int) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for number in range(count):
        producer.produce(topic, value=b"%d" % number, partition=0)
    assert producer.flush(TIMEOUT_S) == 0


def commit(cluster: millstream.Cluster, group: str, topic: str, offset: int) -> None:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group})
    consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
    consumer.close()


def test_topic_is_created_changed_and_deleted(console: ConsoleClient) -> None:
    settings = "cleanup.policy=compact\r\nretention.ms = 1000"
    assert console.change("/topics", name="made", partitions=2, replicas="", settings=settings) == "/topics/made"
    console.change("/topics/made/partitions", partitions=5)
    console.change("/topics/made/settings", name="retention.ms")

    topic = console.view("/topics/made")
    changed = {each["name"]: each["value"] for each in topic["settings"] if each["is_changed"]}
    assert (topic["summary"]["partitions"], topic["summary"]["replicas"]) == (5, 3)
    assert changed["cleanup.policy"] == "compact"
    assert "retention.ms" not in changed
    assert "type its name" in console.refusal("/topics/made/delete", {"confirm": "mad"})[1]
    assert console.change("/topics/made/delete", confirm="made") == "/topics"
    assert console.refusal("/topics/made")[0] == 404


@pytest.mark.parametrize(
    ("path", "form", "reason"),
    [
        ("/topics", {"name": "a b"}, "name"),
        ("/topics", {"name": "new", "partitions": "two"}, "whole number"),
        ("/topics", {"name": "new", "settings": "retention"}, "'='"),
        ("/topics", {"name": "new", "settings": "no.such=1"}, "no.such"),
        ("/topics", {"name": "many", "partitions": 2**31}, "partitions must be a whole number up to"),
        ("/topics", {"name": "many", "replicas": 2**15}, "replicas must be a whole number up to"),
        ("/topics/missing/partitions", {"partitions": 2}, "there is no topic"),
        ("/groups/missing/delete", {"confirm": "missing"}, "there is no group"),
        ("/access/quotas", {"quota": "producer_byte_rate", "value": "much"}, "number"),
        ("/access/users", {"name": b"\xff", "password": "secret"}, "UTF-8"),
        ("/elsewhere", {}, "use GET"),
    ],
)
def test_wrong_changes_are_refused_with_the_reason(
    console: ConsoleClient, path: str, form: dict[str, object], reason: str
) -> None:
    assert reason in console.refusal(path, form)[1]


def test_refusal_links_to_the_page_of_the_form(console: ConsoleClient) -> None:
    with pytest.raises(urllib.error.HTTPError) as refused:
        urllib.request.urlopen(f"{console.url}/topics/missing/settings", b"name=a", timeout=TIMEOUT_S)
    with refused.value as response:
        page = response.read().decode()
    assert "There is no topic missing." in page
    assert '<a href="/topics/missing">Back</a>' in page


def test_refusal_ends_with_the_question_of_the_broker(console: ConsoleClient) -> None:
    with pytest.raises(urllib.error.HTTPError) as refused:
        urllib.request.urlopen(f"{console.url}/topics", b"name=a&settings=retention.mss=1", timeout=TIMEOUT_S)
    with refused.value as response:
        assert "did you mean retention.ms?</p>" in response.read().decode()


def test_change_is_refused_if_another_site_sends_it(console: ConsoleClient) -> None:
    form: dict[str, object] = {"name": "forged"}
    assert console.refusal("/topics", form, Origin="http://attacker.example")[0] == 403
    assert console.refusal("/topics", form, Origin="null")[0] == 403
    assert console.refusal("/topics/forged")[0] == 404


def test_message_is_sent_and_copied_to_another_topic(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("sent", partitions=3)
    cluster.create_topic("failed")
    value = '{"b": 1,\r\n "a": "ü"}'
    sent = console.change("/topics/failed/messages", key="k", value=value, headers="trace: 1\r\nempty:", partition="")
    message = console.view(sent)["messages"][0]
    copy = console.change("/topics/failed/copies", partition=message["partition"], offset=message["offset"], to="sent")

    copied = console.view(f"{copy}&as=hex".replace("#messages", ""))["messages"][0]
    assert bytes.fromhex(copied["value"]["text"]).decode() == value.replace("\r\n", "\n")
    assert copied["headers"] == message["headers"]
    # The partition is that of other clients for this key.
    delivered: list[int | None] = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "partitioner": "murmur2_random"})
    producer.produce("sent", key="k", on_delivery=lambda _, message: delivered.append(message.partition()))
    producer.flush(TIMEOUT_S)
    assert delivered == [copied["partition"]]


def test_text_without_percent_encoding_is_utf_8_as_curl_sends_it(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("raw")
    body = "key=1&value=Käse".encode()
    urllib.request.urlopen(f"{console.url}/topics/raw/messages", body, timeout=TIMEOUT_S).close()

    assert [message["value"]["text"] for message in console.view("/topics/raw")["messages"]] == ["Käse"]


def test_new_message_is_shown_when_it_is_the_first_one_of_partition_0(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("first", partitions=2)
    sent = console.change("/topics/first/messages", value="hello", partition=0)
    console.change("/topics/first/messages", value="another", partition=1)

    assert [message["value"]["text"] for message in console.view(sent)["messages"]] == ["hello"]


def test_offsets_are_reset_after_a_preview(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("replayed")
    cluster.create_topic("news-of-replay")
    produce(cluster, "replayed", 10)
    commit(cluster, "replay", "replayed", 7)

    plan = console.view("/groups/replay/reset?to=offset&offset=3")["offsets"]
    assert plan == [{"topic": "replayed", "partition": 0, "before": 7, "after": 3, "first": 0}]
    assert "4 offsets read again" in console.page("/groups/replay/reset?to=offset&offset=3")
    assert console.view("/groups/replay")["lag"] == 3
    console.change("/groups/replay/offsets", offsets=json.dumps({"replayed": {"0": 3}}))
    assert console.view("/groups/replay")["lag"] == 7
    assert console.view("/groups/replay/reset?to=latest")["offsets"][0]["after"] == 10
    commit(cluster, "replay", "news-of-replay", 0)
    assert "has no offsets" in console.refusal("/groups/replay/forget", {"topic": "replay"})[1]
    console.change("/groups/replay/forget", topic="replayed")
    assert [each["topic"] for each in console.view("/groups/replay")["partitions"]] == ["news-of-replay"]
    console.change("/groups/replay/delete", confirm="replay")
    assert console.refusal("/groups/replay")[0] == 404


def test_group_is_deleted_after_typing_its_name_as_it_is_shown(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("odd")
    produce(cluster, "odd", 1)
    commit(cluster, "odd\u202ename", "odd", 1)

    assert r'placeholder="odd\u202ename"' in console.submit("/groups/odd%E2%80%AEname/delete").html
    console.change("/groups/odd%E2%80%AEname/delete", confirm=r"odd\u202ename")
    assert console.refusal("/groups/odd%E2%80%AEname")[0] == 404


@pytest.mark.exhaustive
def test_start_offset_of_a_share_group_is_changed(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("jobs", partitions=1)
    produce(cluster, "jobs", 3)
    begin = ["groups", "reset-offsets", "-b", cluster.bootstrap, "queue", "--share", "-t", "jobs", "--to-latest"]
    assert run([*begin, "--execute"]) == 0

    console.change("/groups/queue/offsets", offsets=json.dumps({"jobs": {"0": 1}}))

    group = console.view("/groups/queue")
    assert (group["group_type"], group["lag"]) == ("share", 2)
    assert "its members share partitions" in console.page("/groups/queue")
    client = Client(Bootstrap(parse_addresses(cluster.bootstrap), TIMEOUT_S))
    joining = ShareGroupHeartbeatRequest(group_id="queue", member_id="a", subscribed_topic_names=["jobs"])
    assert client.coordinator("queue").send(joining, ShareGroupHeartbeatResponse).error_code == 0
    assert "stop them first" in console.refusal("/groups/queue/forget", {"topic": "jobs"})[1]
    leaving = ShareGroupHeartbeatRequest(group_id="queue", member_id="a", member_epoch=-1)
    assert client.coordinator("queue").send(leaving, ShareGroupHeartbeatResponse).error_code == 0
    client.close()
    console.change("/groups/queue/forget", topic="jobs")
    assert console.view("/groups/queue")["partitions"] == []


def test_offsets_of_a_group_with_members_are_not_changed(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("busy")
    commit(cluster, "workers", "busy", 0)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "workers"})
    consumer.subscribe(["busy"])
    while not consumer.assignment():
        consumer.poll(0.05)

    assert console.refusal("/groups/workers/offsets", {"offsets": '{"busy": {"0": 0}}'})[0] == 409
    assert console.refusal("/groups/workers/offsets", {"offsets": '{"busy": {"4294967296": 0}}'})[0] == 400
    assert "Stop its consumers first" in console.refusal("/groups/workers/forget", {"topic": "busy"})[1]
    consumer.close()


def next_event(events: HTTPResponse) -> str:
    """The HTML of the next messages that arrive."""
    while line := events.readline():
        if line.startswith(b"data: ") and (html := json.loads(line.removeprefix(b"data: "))["html"]):
            return html
    raise AssertionError("the node has ended the connection")


def test_new_messages_are_followed(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("news")
    with urllib.request.urlopen(f"{console.url}/topics/news/events?find=9", timeout=TIMEOUT_S) as events:
        # From this line on, messages are new.
        assert events.readline() == b": waiting\n"
        produce(cluster, "news", 10)
        found = next_event(events)
    assert ">9<" in found
    assert ">8<" not in found
    assert 'class="messages"' not in found


def test_messages_since_the_page_was_loaded_are_followed(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("seen", partitions=2)
    produce(cluster, "seen", 2)
    end = console.view("/topics/seen")["end"]
    produce(cluster, "seen", 3)
    address = f"{console.url}/topics/seen/events?since={end}"

    with urllib.request.urlopen(address, timeout=TIMEOUT_S) as events:
        reached = events.readline().decode().removeprefix("id: ").strip()
        assert next_event(events).count("<details") == 3
    produce(cluster, "seen", 1)
    again = urllib.request.Request(address, headers={"Last-Event-ID": reached})
    with urllib.request.urlopen(again, timeout=TIMEOUT_S) as events:
        assert next_event(events).count("<details") == 1
    assert console.view(f"/topics/seen?since={end}")["end"] != end


@pytest.mark.exhaustive
def test_new_messages_are_followed_after_a_node_did_not_answer(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("interrupted", partitions=3, replication_factor=1)
    with urllib.request.urlopen(f"{console.url}/topics/interrupted/events", timeout=TIMEOUT_S) as events:
        assert events.readline() == b": waiting\n"
        cluster.pause(3)
        # This takes as long as the console waits for the node.
        console.view("/topics/interrupted")
        cluster.resume(3)
        cluster.wait_until_in_sync("interrupted")
        produce(cluster, "interrupted", 1)
        assert ">0<" in next_event(events)


def test_users_and_quotas_are_changed(console: ConsoleClient) -> None:
    console.change("/access/users", name="eve", password="secret")
    console.change("/access/quotas", user="eve", quota="producer_byte_rate", value=1000)
    console.change("/access/quotas", **{"client-id": "*"}, quota="consumer_byte_rate", value=2000)

    access = console.view("/access")
    assert access["users"] == [{"name": "eve", "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"]}]
    assert {json.dumps(quota["entity"]): quota["value"] for quota in access["quotas"]} == {
        '{"user": "eve"}': 1000,
        '{"client-id": null}': 2000,
    }
    console.change("/access/quotas", user="eve", quota="producer_byte_rate")
    console.change("/access/quotas", **{"client-id": "*"}, quota="consumer_byte_rate")
    assert "type its name" in console.refusal("/access/users/delete", {"name": "eve", "confirm": "adam"})[1]
    console.change("/access/users/delete", name="eve")
    access = console.view("/access")
    assert (access["users"], access["quotas"]) == ([], [])


def test_reading_counts_towards_the_quota_of_the_visitor(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("metered", partitions=3)
    produce(cluster, "metered", 30)
    assert console.view("/topics/metered")["notes"] == []

    console.change("/access/quotas", user="ANONYMOUS", quota="consumer_byte_rate", value=1)
    # This node receives the quota a moment later. One response is allowed then, whatever its size is.
    while not (notes := console.view("/topics/metered")["notes"]):
        pause()
    console.change("/access/quotas", user="ANONYMOUS", quota="consumer_byte_rate")

    assert "quota" in notes[0]


def test_transactions_are_listed(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("ledger")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "bookkeeping"})
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    producer.produce("ledger", value=b"x")
    assert producer.flush(TIMEOUT_S) == 0

    transactions = {each["transactional_id"]: each for each in console.view("/transactions")["transactions"]}
    assert transactions["bookkeeping"]["state"] == "Ongoing"
    assert transactions["bookkeeping"]["partitions"] == ["ledger-0"]
    assert transactions["bookkeeping"]["started_ms"]
    producer.commit_transaction(TIMEOUT_S)
    while (ended := console.view("/transactions?filter=KEEP")["transactions"][0])["state"] != "CompleteCommit":
        pause()
    assert ended["started_ms"] is None
    assert console.view("/transactions?filter=other")["transactions"] == []


def test_reset_is_not_offered_when_a_filled_field_would_be_ignored(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("undecided")
    produce(cluster, "undecided", 10)
    commit(cluster, "undecided", "undecided", 7)
    path = "/groups/undecided/reset?to=earliest&time=&offset=3"

    page, plan = console.page(path), console.view(path)

    assert "The offset is filled in" in page
    assert "/groups/undecided/offsets" not in page
    assert plan["offsets"][0]["after"] == 0
    assert "The offset is filled in" in plan["notes"][0]


def test_search_says_that_the_time_counts_when_an_offset_is_filled_too(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("twice-begun")

    assert "The offset is not used" in console.page("/topics/twice-begun?offset=3&time=2020-01-01")


@pytest.mark.exhaustive
def test_console_only_shows_the_cluster_when_changes_are_off() -> None:
    with millstream.Cluster(settings={"admin.port": 0, "admin.console.changes.enable": False}) as running:
        console = ConsoleClient(console_url(running.directory / "node-1" / "node.log"))
        status, reason = console.refusal("/topics", {"name": "made"})

    assert (status, "only shows the cluster" in reason) == (403, True)
