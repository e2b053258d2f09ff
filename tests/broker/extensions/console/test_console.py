"""The console of a running cluster: what its pages show, and what they refuse."""

from __future__ import annotations

import asyncio
import json
import re
import time
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote, urlsplit

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.groups.streams import send_when_loaded, subtopology, topology
from support.network.http_exchange import exchange
from support.processes.console_client import ConsoleClient, console_url
from support.processes.raw_client import RawClient
from support.waiting import pause, wait_until

import millstream
from millstream.broker.extensions.console.messages.condition import Condition, Place
from millstream.broker.extensions.console.messages.messages import (
    BYTES_MAX,
    SEARCH_BYTES_MAX,
    MessageQuery,
    read_messages,
)
from millstream.broker.metadata import PartitionImage, TopicImage
from millstream.broker.network import PeerConnection, PeerConnector
from millstream.broker.schemas.values.decoding import SchemaCache
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.streams_groups import StreamsGroupHeartbeatRequest

pytestmark = pytest.mark.slow

TIMEOUT_S = 60.0
SCRIPT = "<script>alert('x')</script>"


def produce(cluster: millstream.Cluster, topic: str, *records: dict[str, Any]) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "compression.type": "zstd"})
    for record in records:
        producer.produce(topic, **record)
    assert producer.flush(TIMEOUT_S) == 0


def values(console: ConsoleClient, path: str) -> list[str]:
    return [message["value"]["text"] for message in console.view(path)["messages"]]


def test_messages_are_found_from_the_end_an_offset_and_a_time(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("moments")
    produce(cluster, "moments", *[{"value": b"%d" % number, "timestamp": 1000 * (number + 1)} for number in range(9)])

    topic = "/topics/moments"
    assert values(console, f"{topic}?count=3") == ["8", "7", "6"]
    assert values(console, f"{topic}?partition=0&offset=4&count=2") == ["4", "5"]
    assert values(console, f"{topic}?time=1970-01-01T00:00:08") == ["7", "8"]
    assert values(console, f"{topic}?time=2020-01-01T00:00") == []
    assert values(console, f"{topic}?offset=100") == []


def test_client_that_sends_no_more_still_gets_all_messages(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("halfway")
    produce(cluster, "halfway", *[{"value": b"%d" % number} for number in range(3)])

    request = b"GET /topics/halfway HTTP/1.1\r\nHost: localhost\r\nAccept: application/json\r\n\r\n"
    status, body = asyncio.run(exchange(urlsplit(console.url).port or 0, request))

    assert status == 200
    assert len(json.loads(body)["messages"]) == 3


def test_messages_and_groups_come_from_all_nodes(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("spread", partitions=3, replication_factor=1)
    produce(cluster, "spread", *[{"value": b"%d" % index, "partition": index} for index in range(3)])
    groups = {f"spread-{number}" for number in range(6)}
    for group in groups:
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group})
        consumer.commit(offsets=[TopicPartition("spread", index, 0) for index in range(3)], asynchronous=False)
        consumer.close()

    topic = console.view("/topics/spread")
    assert {partition["leader"] for partition in topic["partitions"]} == {1, 2, 3}
    assert {message["value"]["text"] for message in topic["messages"]} == {"0", "1", "2"}
    assert topic["summary"]["records"] == 3
    assert [partition["end_offset"] for partition in topic["partitions"]] == [1, 1, 1]
    [row] = console.view("/topics?filter=spread&sort=records")["topics"]
    assert (row["records"], row["size_bytes"]) == (3, topic["summary"]["size_bytes"])
    found = console.view("/groups?filter=spread-")["groups"]
    assert {group["group"]: group["lag"] for group in found} == dict.fromkeys(groups, 3)
    assert len({group["coordinator"] for group in found}) > 1


def test_group_of_the_newer_protocol_has_members_with_partitions(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("newer", partitions=2)
    settings = {"group.id": "newer", "group.protocol": "consumer", "client.id": "reader"}
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, **settings})
    consumer.subscribe(["newer"])
    while len(consumer.assignment()) < 2:
        consumer.poll(0.1)
    consumer.commit(offsets=[TopicPartition("newer", 0, 0)], asynchronous=False)

    cluster.wait_for_group("newer", members=1)
    group = console.view("/groups/newer")
    cluster.expire_session("newer")
    cluster.wait_for_group("newer", members=0)
    consumer.close()

    assert (group["state"], [member["client_id"] for member in group["members"]]) == ("Stable", ["reader"])
    assert group["partitions"][0]["member"]["client_id"] == "reader"


@pytest.mark.exhaustive
def test_group_page_shows_the_protocol_of_each_member_while_the_group_changes_it(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("mixed", partitions=2)
    consumers = [
        Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "mixed", "group.protocol": protocol})
        for protocol in ("consumer", "classic")
    ]
    for consumer in consumers:
        consumer.subscribe(["mixed"])
    while not all(consumer.assignment() for consumer in consumers):
        for consumer in consumers:
            consumer.poll(0.1)

    page = console.page("/groups/mixed")

    assert ">consumer</td>" in page
    assert ">classic</td>" in page
    for consumer in consumers:
        consumer.close()


def test_group_of_a_kafka_streams_application_has_members(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    finding = FindCoordinatorRequest(key_type=0, coordinator_keys=["application"])
    with RawClient(cluster.bootstrap.partition(",")[0]) as client:
        while (found := client.call(finding, version=4).coordinators[0]).error_code:
            pause()  # until __consumer_offsets exists
    joining = StreamsGroupHeartbeatRequest(
        group_id="application",
        member_id="instance",
        rebalance_timeout_ms=60_000,
        topology=topology(subtopology("0", "missing")),
        process_id="p",
        active_tasks=[],
        standby_tasks=[],
        warmup_tasks=[],
    )
    with RawClient(f"{found.host}:{found.port}") as client:
        assert send_when_loaded(client, joining).error_code == ErrorCode.NONE

    group = console.view("/groups/application")
    assert (group["state"], [member["member_id"] for member in group["members"]]) == ("NotReady", ["instance"])


def is_ready(console: ConsoleClient) -> bool:
    try:
        console.page("/health/ready")
    except HTTPError as error:
        error.close()
        return False
    return True


@pytest.mark.exhaustive
def test_first_visitor_learns_which_node_did_not_answer_when_there_is_no_controller() -> None:
    # Without a majority of the controllers, the partitions of the silent node keep their leader.
    with millstream.Cluster(nodes=2, settings={"admin.port": 0}) as cluster:
        console = ConsoleClient(console_url(cluster.directory / "node-1" / "node.log"))
        cluster.create_topic("silent", partitions=2, replication_factor=1)
        cluster.pause(2)
        while is_ready(console):
            time.sleep(0.05)  # polls another process until the test's timeout

        topics = console.view("/topics")

    assert topics["topics"][0]["records"] is None
    assert "node 2" in " ".join(topics["notes"])


@pytest.mark.exhaustive
def test_newest_messages_are_found_behind_the_gaps_of_compaction(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("users", configs={"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0})
    produce(cluster, "users", *[{"key": b"%d" % number, "value": b"first"} for number in range(5)])
    produce(cluster, "users", *[{"key": b"last", "value": b"%d" % number} for number in range(200)])
    cluster.compact()

    assert len(values(console, "/topics/users?count=5")) == 5


def test_newest_messages_are_complete_when_the_page_reaches_its_limit(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("large")
    size = 900_000
    produce(cluster, "large", *[{"value": b"x" * size}] * (BYTES_MAX // size + 2))

    found = console.view("/topics/large")
    offsets = [message["offset"] for message in found["messages"]]
    assert offsets == list(range(BYTES_MAX // size + 1, min(offsets) - 1, -1))
    assert min(offsets) > 0
    assert "fewer" in found["notes"][0]
    assert found["messages"][0]["value"]["is_truncated"]
    [message, *_] = console.view(f"/topics/large?before={found['older']}")["messages"]
    assert message["offset"] == min(offsets) - 1


@pytest.mark.exhaustive
def test_pages_follow_each_other_without_gaps_over_all_partitions(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("pages", partitions=3)
    written = list(range(50))
    for number in written:
        record = {"value": b"%d" % number, "partition": number % 3 if number < 40 else 0, "timestamp": 1000 + number}
        produce(cluster, "pages", record)

    def follow(parameter: str, link: str) -> list[int]:
        """All messages from one end to the other."""
        read: list[int] = []
        position = ""
        while True:
            page = console.view(f"/topics/pages?count=7&{parameter}{position}")
            read += [int(message["value"]["text"]) for message in page["messages"]]
            position = page[link]
            if not position:
                return read
            parameter = "before=" if link == "older" else "since="

    assert follow("", "older") == written[::-1]
    assert follow("offset=0", "newer") == written


@pytest.mark.exhaustive
def test_messages_in_a_late_one_of_many_partitions_are_found(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("wide", partitions=120)
    produce(cluster, "wide", *[{"partition": 110, "value": str(number)} for number in range(20)])

    newest = console.view("/topics/wide?count=10")
    assert [message["value"]["text"] for message in newest["messages"]] == [str(19 - each) for each in range(10)]
    assert newest["notes"] == []
    assert values(console, f"/topics/wide?count=10&before={newest['older']}") == [str(9 - each) for each in range(10)]
    page = console.page("/topics/wide")
    assert "All 120 partitions</summary>" in page
    assert re.findall(r'href="([^"]*)#messages" title="Show its (?:first|newest)', page) == [
        "/topics/wide?partition=110&amp;offset=0",
        "/topics/wide?partition=110",
    ]

    produce(cluster, "wide", *[{"partition": number, "value": "more"} for number in range(51)])
    assert "Only the first 50 partitions with messages were read" in console.view("/topics/wide")["notes"][0]


@pytest.mark.exhaustive
def test_search_goes_on_where_it_stopped(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("haystack", partitions=2)
    size = 900_000
    needle = {"value": b"A Needle", "partition": 0, "timestamp": 1}
    straw = [{"value": b"x" * size, "partition": number % 2} for number in range(SEARCH_BYTES_MAX // size + 10)]
    produce(cluster, "haystack", needle, *straw)

    first = console.view("/topics/haystack?find=needle")
    assert first["messages"] == []
    assert first["examined"] > 0
    page = first
    # One more page is enough, unless the machine is slow.
    while not page["messages"]:
        page = console.view(f"/topics/haystack?find=needle&before={page['older']}")
    assert [message["offset"] for message in page["messages"]] == [0]
    assert page["older"] == ""


def test_wrong_regular_expression_is_explained_beside_the_search(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("expressed")
    produce(cluster, "expressed", {"value": b"order-17"}, {"value": b"order-x"}, {"key": b"order-18"})

    assert values(console, "/topics/expressed?find_in=regex&find=order-%5B0-9%5D") == [None, "order-17"]
    page = console.page("/topics/expressed?find_in=regex&find=%28")
    assert '<p class="problem">Invalid regular expression' in page
    assert 'name="find" value="("' in page
    for path in ("/topics/expressed", "/topics/expressed/download"):
        assert console.refusal(f"{path}?find_in=regex&find=%28")[0] == 400


def test_search_reads_each_large_batch_only_once(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("batches")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 1000, "batch.num.messages": 4000})
    for number in range(20_000):
        producer.produce("batches", value=b"%d " % number + b"x" * 200)
    assert producer.flush(TIMEOUT_S) == 0

    page = console.view("/topics/batches?find=nothing")
    examined = page["examined"]
    # There are more pages only if the machine is slow.
    while page["older"]:
        page = console.view(f"/topics/batches?find=nothing&before={page['older']}")
        examined += page["examined"]
    assert 20_000 <= examined < 40_000
    newest = console.view("/topics/batches?count=3")["messages"]
    assert [message["offset"] for message in newest] == [19_999, 19_998, 19_997]


def test_search_with_the_field_names_of_another_console_says_how_they_begin_here(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("fields", partitions=1)
    produce(cluster, "fields", {"value": '{"id": 7, "value": {"id": 8}}'})

    assert "named without record.value.<" in console.page("/topics/fields?find=record.value.id%3D7&find_in=field")
    assert values(console, "/topics/fields?find=value.id%3D8&find_in=field")


def test_search_stops_when_the_browser_has_left(cluster: millstream.Cluster) -> None:
    cluster.create_topic("left")
    produce(cluster, "left", {"value": b"x"})
    host, _, port = cluster.bootstrap.split(",")[cluster.leader("left") - 1].rpartition(":")
    topic = TopicImage("left", bytes(16), (PartitionImage(0, replicas=(1,), isr=(1,), leader=1),))

    async def read(*, has_left: bool) -> int:
        connector = PeerConnector(asyncio.get_running_loop())

        def connect(_: int, client_id: str) -> PeerConnection:
            return connector.connection(lambda: (host, int(port)), client_id=client_id)

        query = MessageQuery(condition=Condition("x", Place.VALUE))
        found = await read_messages(topic, query, connect, lambda: has_left, SchemaCache(None))
        return len(found.messages)

    assert asyncio.run(read(has_left=False)) == 1
    assert asyncio.run(read(has_left=True)) == 0


def test_search_ends_early_when_its_results_fill_its_memory(cluster):
    cluster.create_topic("bulky")
    produce(cluster, "bulky", *[{"value": b"x" * 600_000}] * 3)
    host, _, port = cluster.bootstrap.split(",")[cluster.leader("bulky") - 1].rpartition(":")
    topic = TopicImage("bulky", bytes(16), (PartitionImage(0, replicas=(1,), isr=(1,), leader=1),))

    def connect(_, client_id):
        return PeerConnector(asyncio.get_running_loop()).connection(lambda: (host, int(port)), client_id=client_id)

    def search(text):
        query = MessageQuery(condition=Condition(text, Place.VALUE))
        found = asyncio.run(read_messages(topic, query, connect, lambda: False, SchemaCache(None), 1_000_000))
        return len(found.messages), found.examined, found.older

    assert search("x") == (2, 2, "0:1")
    assert search("y") == (0, 3, "")


def test_values_are_shown_as_requested_or_as_what_they_are(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("formats")
    produce(
        cluster, "formats", {"value": b'{"a":1.0,"a":[]}'}, {"value": b"text"}, {"value": b"\x00\xff"}, {"key": "k"}
    )

    def shown(wanted: str) -> list[tuple[str, str]]:
        found = console.view(f"/topics/formats?offset=0&as={wanted}")["messages"]
        return [(message["value"]["format"], message["value"]["text"]) for message in found]

    document = '{\n  "a": 1.0,\n  "a": []\n}'
    assert shown("auto") == [("json", document), ("text", "text"), ("hex", "00 ff"), ("null", None)]
    assert shown("json") == shown("auto")
    assert shown("text")[0] == ("text", '{"a":1.0,"a":[]}')
    assert shown("hex")[1] == ("hex", "74 65 78 74")


def test_scripts_in_records_groups_and_addresses_are_escaped(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("attacks")
    produce(
        cluster,
        "attacks",
        {"key": SCRIPT, "value": SCRIPT, "headers": [(SCRIPT, SCRIPT.encode())]},
        {"value": json.dumps({SCRIPT: SCRIPT})},
    )
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": SCRIPT, "client.id": SCRIPT})
    consumer.commit(offsets=[TopicPartition("attacks", 0, 1)], asynchronous=False)
    consumer.close()

    parameter = quote(f'">{SCRIPT}')
    for path in (
        "/topics/attacks",
        "/topics/attacks?as=text&offset=0&count=1",
        f"/topics/attacks?time={quote('2020-01-01')}",
        "/groups",
        f"/groups/{quote(SCRIPT, safe='')}",
        f"/groups?filter={quote(SCRIPT)}",
        f"/topics?filter={parameter}",
    ):
        page = console.page(path)
        assert "<script>" not in page, path
        assert "&lt;script&gt;" in page or "time=" in path, path


def test_lag_is_shown_by_partition_with_its_reader(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("visits", partitions=2)
    an_hour_ago_ms = int(time.time() - 3601) * 1000
    produce(cluster, "visits", *[{"value": b"x", "partition": 1, "timestamp": an_hour_ago_ms}] * 10)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "analysis", "client.id": "reader"})
    consumer.subscribe(["visits"])
    while not consumer.assignment():
        consumer.poll(0.05)
    consumer.commit(offsets=[TopicPartition("visits", 1, 4)], asynchronous=False)

    group = console.view("/groups/analysis")
    consumer.close()
    empty, partition = group["partitions"]
    assert (empty["committed_offset"], empty["lag"]) == (None, 0)
    assert (partition["partition"], partition["end_offset"], partition["lag"], group["lag"]) == (1, 10, 6, 6)
    assert partition["lag_seconds"] == group["lag_seconds"] > 3600
    assert partition["member"]["client_id"] == "reader"
    assert "analysis" in {each["group"] for each in console.view("/groups?filter=ANA")["groups"]}
    # The committed offsets are in partitions that belong to none of the topics on the overview.
    assert 3 <= console.view("/")["internal_partitions"] < console.view("/")["partitions"]


def test_groups_of_a_topic_are_shown_with_their_lag_there(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("read", partitions=2)
    cluster.create_topic("read-too")
    an_hour_ago_ms = int(time.time() - 3601) * 1000
    produce(cluster, "read", *[{"value": b"x", "partition": 1, "timestamp": an_hour_ago_ms}] * 10)
    produce(cluster, "read-too", *[{"value": b"x"}] * 10)
    for group, offsets in (
        ("read-slow", [TopicPartition("read", 1, 4), TopicPartition("read-too", 0, 0)]),
        ("read-up", [TopicPartition("read", 1, 10)]),
        ("read-other", [TopicPartition("read-too", 0, 0)]),
    ):
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group})
        consumer.commit(offsets=offsets, asynchronous=False)
        consumer.close()

    slow, up_to_date = console.view("/topics/read/groups")["groups"]

    assert (slow["group"], slow["members"], slow["lag"]) == ("read-slow", 0, 6)
    assert slow["lag_seconds"] > 3600
    assert up_to_date == {"group": "read-up", "members": 0, "lag": 0, "known_lag": 0, "lag_seconds": 0}
    assert 'href="/groups/read-slow"' in console.page("/topics/read/groups")


def test_topics_are_filtered_and_sorted(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    for name, partitions in (("list-b", 3), ("list-a", 2), ("list-c", 1)):
        cluster.create_topic(name, partitions=partitions)

    def names(query: str) -> list[str]:
        return [topic["name"] for topic in console.view(f"/topics?filter=LIST-&{query}")["topics"]]

    assert names("") == ["list-a", "list-b", "list-c"]
    assert names("sort=partitions&order=desc") == ["list-b", "list-a", "list-c"]
    assert console.view("/")["problems"] == []
    changed = {each["name"] for each in console.view("/topics/list-a")["settings"] if each["is_changed"]}
    assert "retention.ms" not in changed


def test_topic_list_has_the_retention_in_effect(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("kept-default")
    cluster.create_topic("kept-short", configs={"retention.ms": 3_600_000, "retention.bytes": 10**9})
    cluster.create_topic("kept-last", configs={"cleanup.policy": "compact"})

    topics = console.view("/topics?filter=kept-&sort=retention")["topics"]
    assert [(topic["name"], topic["retention"]) for topic in topics] == [
        ("kept-short", {"cleanup_policy": "delete", "retention_ms": 3_600_000, "retention_bytes": 10**9}),
        ("kept-default", {"cleanup_policy": "delete", "retention_ms": 604_800_000, "retention_bytes": -1}),
        ("kept-last", {"cleanup_policy": "compact", "retention_ms": 604_800_000, "retention_bytes": -1}),
    ]
    descending = console.view("/topics?filter=kept-&sort=retention&order=desc")["topics"]
    assert [topic["name"] for topic in descending] == ["kept-last", "kept-default", "kept-short"]
    assert "60 min or 1.0 GB" in console.page("/topics?filter=kept-")


@pytest.mark.exhaustive
def test_topic_list_has_the_rate_of_the_whole_cluster_from_the_second_visit_on(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("rate-busy", partitions=3, replication_factor=1)
    cluster.create_topic("rate-idle")

    path = "/topics?filter=rate-&sort=rate&order=desc"
    assert [topic["records_per_second"] for topic in console.view(path)["topics"]] == [None, None]
    rates: dict[str, float | None] = {}
    while not rates.get("rate-busy") or rates["rate-idle"] is None:
        produce(cluster, "rate-busy", *[{"value": b"x", "partition": number} for number in range(3)])
        rates = {topic["name"]: topic["records_per_second"] for topic in console.view(path)["topics"]}

    assert list(rates) == ["rate-busy", "rate-idle"]
    assert rates["rate-idle"] == 0


def test_names_of_other_sites_and_unknown_pages_are_refused(console: ConsoleClient) -> None:
    assert console.refusal("/", Host="attacker.example")[0] == 403
    assert console.refusal("/topics", Host="127.0.0.1.attacker.example:80")[0] == 403
    assert console.page("/", Host="localhost:1234")
    assert console.refusal("/topics/missing")[0] == 404
    assert console.refusal("/topics/..%2F..%2Fetc")[0] == 404
    assert console.refusal("/assets/console.py")[0] == 404
    assert console.refusal("/topics?sort=color")[0] == 400


def test_schemas_page_says_how_to_start_a_registry(console: ConsoleClient) -> None:
    assert "schema.registry.enable=true" in console.page("/schemas")


def test_pages_load_nothing_from_elsewhere(console: ConsoleClient) -> None:
    page = console.page("/")
    for address in re.findall(r'(?:src|href)="([^"]*)"', page):
        assert address[0] in "/#"
        if address.startswith("/assets/"):
            assert "http:" not in console.page(address).replace("http://www.w3.org/2000/svg", "")


def test_committed_message_is_not_marked_when_the_page_begins_at_an_abort_marker(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("retried", partitions=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "retried"})
    producer.init_transactions(TIMEOUT_S)
    for value, end in (("aborted", producer.abort_transaction), ("committed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce("retried", value=value)
        assert producer.flush(TIMEOUT_S) == 0
        end(TIMEOUT_S)
    # It begins when the markers of the former transaction are written.
    producer.begin_transaction()
    producer.produce("retried", value="open")
    assert producer.flush(TIMEOUT_S) == 0

    [message] = console.view("/topics/retried?partition=0&offset=1&count=1")["messages"]

    producer.abort_transaction(TIMEOUT_S)
    assert (message["value"]["text"], message["transaction"]) == ("committed", None)


@pytest.mark.exhaustive
def test_messages_of_open_and_aborted_transactions_are_marked(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("payments")

    def write(value: str) -> Producer:
        """In a transaction that stays open."""
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": f"payments-{value}"})
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
        producer.produce("payments", value=value)
        assert producer.flush(TIMEOUT_S) == 0
        return producer

    write("aborted").abort_transaction(TIMEOUT_S)
    write("committed").commit_transaction(TIMEOUT_S)
    open_one = write("open")
    produce(cluster, "payments", {"value": "plain"})

    def states(query: str) -> dict[str, str | None]:
        found = console.view(f"/topics/payments?{query}")["messages"]
        return {message["value"]["text"]: message["transaction"] for message in found}

    every_state = {"aborted": "aborted", "committed": None, "open": "open", "plain": None}
    assert states("") == states("offset=0") == every_state
    assert states("committed=true") == states("committed=true&offset=0") == {"committed": None}
    assert "not committed yet" in console.page("/topics/payments?partition=0&offset=4&count=1")

    open_one.commit_transaction(TIMEOUT_S)
    wait_until(lambda: states("") == {**every_state, "open": None}, "the commit marker is written")
    assert states("committed=true") == {"committed": None, "open": None, "plain": None}
