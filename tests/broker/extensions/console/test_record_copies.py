"""A download and its import give the same records. An import that would lose or misplace records is refused."""

from __future__ import annotations

import json
import time
from http.client import IncompleteRead
from urllib.request import urlopen

import pytest
from confluent_kafka import Producer
from support.processes.console_client import ConsoleClient
from support.processes.console_cluster import SecuredCluster
from support.processes.ports import free_ports
from support.thread_node import ThreadNode

from millstream.broker.client.comparing import Log
from millstream.broker.client.topics import delete_topic
from millstream.broker.extensions.console.gateway import gateway
from millstream.broker.extensions.console.messages import downloads
from millstream.broker.extensions.console.messages.found_records import (
    PART_BYTES_MAX,
    Fetched,
    Selection,
    find_records,
)
from millstream.broker.tools.cli.app import run
from millstream.protocol.records import Compression, Record, build_batch

TIMEOUT_S = 60.0
AMOUNT = {"name": "amt", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}}
STATE = {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}}
FIELDS = [{"name": "id", "type": "long"}, AMOUNT, STATE]
KEYS = [f"customer-{number}" for number in range(30)]


def node_with_registry(directory):
    admin, registry = map(str, free_ports(2))
    settings = {"admin.port": admin, "schema.registry.enable": "true", "schema.registry.port": registry}
    return ThreadNode(directory, settings)


def console_of(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with node_with_registry(tmp_path_factory.mktemp("node")) as running:
        yield running


@pytest.fixture
def console(node):
    return console_of(node)


def register(console, topic, *more_fields):
    schema = {"type": "record", "name": "Order", "fields": [*FIELDS, *more_fields]}
    console.change("/schemas", subject=f"{topic}-value", schema=json.dumps(schema))


def send_order(console, topic, number, amount, state, **form):
    value = json.dumps({"id": number, "amt": amount, "state": state})
    console.change(f"/topics/{topic}/messages", value=value, value_format=f"schema:{topic}-value", **form)


def produce(node, topic, records, **settings):
    producer = Producer({"bootstrap.servers": node.bootstrap, **settings})
    for record in records:
        producer.produce(topic, **record)
    assert producer.flush(TIMEOUT_S) == 0


def stored(node, topic):
    logs = [Log(node.client, (topic, index)) for index in node.client.partitions(topic)]
    return [[(r.key, r.value, r.headers, r.timestamp) for r in log.records(log.start(), log.end())] for log in logs]


def values(console, path):
    return [json.loads(line)["value"] for line in console.page(path).splitlines()]


def import_file(node, topic, lines, tmp_path, *options):
    file = tmp_path / "download.jsonl"
    file.write_bytes(lines.encode())
    return run(["produce", topic, "--format", "json", "--file", str(file), "-b", node.bootstrap, *options])


def test_import_of_a_download_has_the_same_bytes_and_no_aborted_record(node, console, topic, tmp_path):
    for name in (topic, f"{topic}.console", f"{topic}.command"):
        node.create(name, partitions=4)
    register(console, topic)
    send_order(console, topic, 1, "12.50", "PAID", key="a", partition=1)
    for name in (topic, f"{topic}.console"):
        register(console, name, {"name": "note", "type": "string", "default": ""})
    send_order(console, topic, 2, "1.00", "NEW", key="a", partition=1)
    console.change("/schemas", subject=f"{topic}-key", type="JSON", schema="{}")
    prefix = b"\0" + console.view(f"/schemas/{topic}-key")["right"]["id"].to_bytes(4, "big")
    odd = [b"text", b"\xff\0", None, b"", b"\0\0\0\0\1", prefix + b'{ "a" :1.10 }', "\ufeff\r\n\u2028\x85".encode()]
    produce(node, topic, [{"key": each, "value": each, "headers": [("h", each)] * 2, "partition": 2} for each in odd])
    produce(node, topic, [{"key": "a", "value": str(number), "partition": 0} for number in range(300)])
    node.begin(topic, "X")
    node.abort(topic)

    lines = console.page(f"/topics/{topic}/download")
    console.change(f"/topics/{topic}.console/lines", lines=lines, format="", value_format="auto")
    assert import_file(node, f"{topic}.command", lines, tmp_path) == 0

    assert json.loads(lines.split("\n")[300])["value"] == {"id": 1, "amt": "12.50", "state": "PAID"}
    assert [len(each) for each in stored(node, topic)] == [300, 2, 7, 0]
    assert stored(node, f"{topic}.console") == stored(node, f"{topic}.command") == stored(node, topic)


def test_import_with_a_registry_keeps_old_versions_and_writes_edits(node, console, topic, tmp_path):
    node.create(topic)
    register(console, topic)
    send_order(console, topic, 1, "12.50", "NEW")
    register(console, topic, {"name": "note", "type": "string", "default": ""})
    line = console.page(f"/topics/{topic}/download")
    edited = line.replace("NEW", "PAID")
    registry = f"http://127.0.0.1:{node.settings['schema.registry.port']}"

    assert "needs a schema again" in console.refusal(f"/topics/{topic}/lines", {"lines": edited})[1]
    assert import_file(node, topic, line + edited, tmp_path, "--schema-registry", registry) == 0

    [[original, copy, _]] = stored(node, topic)
    assert copy == original
    assert values(console, f"/topics/{topic}/download")[2] == {"id": 1, "amt": "12.50", "state": "PAID", "note": ""}


@pytest.mark.exhaustive
def test_download_whose_schema_id_means_another_schema_here_needs_a_schema(tmp_path):
    with node_with_registry(tmp_path / "source") as source, node_with_registry(tmp_path / "target") as target:
        console = console_of(target)
        console.change("/schemas", subject="other", schema='"string"')
        for each in (source, target):
            each.create("orders")
            register(console_of(each), "orders")
        send_order(console_of(source), "orders", 1, "12.50", "NEW")
        lines = console_of(source).page("/topics/orders/download")

        assert "is not that of the download" in console.refusal("/topics/orders/lines", {"lines": lines})[1]
        for value_format in ("schema:orders-value", "auto"):
            console.change("/topics/orders/lines", lines=lines, value_format=value_format)
        assert values(console, "/topics/orders/download") == [{"id": 1, "amt": "12.50", "state": "NEW"}] * 2

        # In the other direction, the id is unknown.
        lines, console = console.page("/topics/orders/download"), console_of(source)
        assert "lacks the schema 2" in console.refusal("/topics/orders/lines", {"lines": lines})[1]
        console.change("/topics/orders/lines", lines=lines, value_format="auto")
        assert values(console, "/topics/orders/download") == [{"id": 1, "amt": "12.50", "state": "NEW"}] * 3


def test_download_with_a_schema_is_not_sent_while_the_registry_is_silent(node, console, topic, tmp_path, monkeypatch):
    node.create(topic, "A")
    register(console, topic)
    send_order(console, topic, 1, "12.50", "NEW")
    lines, path = console.page(f"/topics/{topic}/download"), f"/topics/{topic}/lines"
    monkeypatch.setattr(gateway, "REGISTRY_TIMEOUT_S", 0)  # a new registry must first create its topic

    with node_with_registry(tmp_path) as target:
        target.create(topic)

        refusal = console_of(target).refusal(path, {"lines": lines, "format": "json", "as_written": "true"})
        console_of(target).change(path, lines=lines.splitlines()[0])

        assert refusal == (503, "nothing was sent: the schema registry does not answer")
        assert target.read(topic) == "A"


def test_search_and_its_download_use_decoded_values_and_one_key(node, console, topic):
    node.create(topic)
    register(console, topic)
    for key, *order in (("a", 987654, "12.50", "PAID"), ("a", 2, "3.00", "NEW"), ("b", 3, "100.00", "PAID")):
        send_order(console, topic, *order, key=key)

    def found(query):
        listed = [json.loads(each["value"]["text"]) for each in console.view(f"/topics/{topic}?{query}")["messages"]]
        assert values(console, f"/topics/{topic}/download?{query}") == listed[::-1]
        return [each["id"] for each in listed]

    assert found("find=987654") == found("find=amt%3D12.5") == found("find=98.6&find_in=regex") == [987654]
    assert found("find=PAID") == found("find=amt%3E9") == [3, 987654]
    assert found("find=amt%3C9") == found("key=a&find=state%3DNEW&find_in=field") == [2]
    assert found("key=a&find=PAID") == [987654]
    assert found("key=a") == found("find=a&find_in=exact_key") == [2, 987654]


@pytest.mark.parametrize("page", ["", "/download"])
def test_wrong_condition_is_refused_also_in_an_empty_topic(node, console, topic, page):
    node.create(topic)

    status, reason = console.refusal(f"/topics/{topic}{page}?find_in=field&find=a%3D1+%26+b%3D2")

    assert (status, "not understood at: a=1 & b=2" in reason) == (400, True)


def test_download_begins_at_an_offset_or_a_time_and_is_a_page_only_with_a_count(node, console, topic):
    node.create(topic, configs={"retention.ms": "-1"})
    produce(node, topic, [{"value": str(number), "timestamp": 1000 + number} for number in range(300)])
    path = f"/topics/{topic}/download"

    assert values(console, f"{path}?offset=10") == values(console, f"{path}?time=1010") == [*map(str, range(10, 300))]
    assert values(console, f"{path}?time=2000") == values(console, f"{path}?offset=300") == []
    assert values(console, f"{path}?count=2") == ["298", "299"]
    assert len(values(console, f"{path}?before=0:100")) == 25
    assert "count can be up to 200" in console.refusal(f"{path}?count=1000")[1]
    assert len(values(console, f"{path}?count=1000&offset=200")) == 100
    assert console.page(f"{path}?offset=300&type=csv").count("\n") == 1


def test_mistyped_relative_time_is_explained(node, console, topic):
    node.create(topic)

    for time_text in ("-5", "-5M", "-5m+ago", "-1mo"):
        assert "must look like 2026-01-31T12:00 or -5m" in console.page(f"/topics/{topic}?time={time_text}")


def test_text_of_protobuf_is_shown_without_escapes(node, console, topic):
    node.create(topic)
    schema = 'syntax = "proto3"; message Town { string name = 1; }'
    console.change("/schemas", subject=f"{topic}-value", type="PROTOBUF", schema=schema)
    console.change(f"/topics/{topic}/messages", value='{"name": "東京"}', value_format=f"schema:{topic}-value")

    assert "東京" in console.view(f"/topics/{topic}")["messages"][0]["value"]["text"]
    assert "東京" in console.page(f"/topics/{topic}/download?type=csv")


def test_search_counts_messages_without_the_markers_of_transactions(node, console, topic):
    node.create(topic)
    producer = None
    for letter in "ABC":
        producer = node.begin(topic, letter, producer)
        node.commit(topic, producer)

    assert "Searched 3 messages" in console.page(f"/topics/{topic}?find=nothing")


def test_download_leaves_out_the_named_offsets_and_refuses_other_forms(node, console, topic):
    node.create(topic, "ABC")

    lines = console.page(f"/topics/{topic}/download?without=0:1-1").splitlines()

    assert [json.loads(line)["value"] for line in lines] == ["A", "C"]
    assert "must look like" in console.refusal(f"/topics/{topic}/download?without=1")[1]


def download(console, topic, query=""):
    """The name of the file, its values, and the warnings."""
    with urlopen(f"{console.url}/topics/{topic}/download?{query}", timeout=TIMEOUT_S) as response:
        warnings = json.loads(response.headers.get("Millstream-Warnings", "[]"))
        return response.headers.get_filename(), "".join(json.loads(line)["value"] for line in response), warnings


@pytest.fixture
def one_check_for_transactions(monkeypatch):
    for name in ("TRANSACTION_WAIT_S", "TRANSACTION_POLL_S"):
        monkeypatch.setattr(downloads, name, 0.001)


@pytest.mark.usefixtures("one_check_for_transactions")
def test_download_has_the_committed_messages_behind_an_open_transaction(node, console, topic):
    node.create(topic, "A")
    node.begin(topic, "x")
    node.abort(topic)
    producer = node.begin(topic, "B")
    node.write(topic, "C")

    assert download(console, topic) == (f"{topic}.jsonl", "AC", ["The messages of open transactions are left out."])
    node.commit(topic, producer)
    assert download(console, topic) == (f"{topic}.jsonl", "ABC", [])


@pytest.mark.usefixtures("one_check_for_transactions")
def test_download_of_a_page_is_partial_while_a_transaction_hides_its_end(node, console, topic):
    node.create(topic, "A")
    producer = node.begin(topic, "B")
    node.write(topic, "C")

    name, letters, warnings = download(console, topic, "count=5")

    assert (name, letters) == (f"{topic}.partial.jsonl", "A")
    assert "An open transaction hides the newest messages from a page." in warnings
    assert download(console, topic, "count=5&committed=true") == (f"{topic}.jsonl", "A", [])
    node.commit(topic, producer)
    assert download(console, topic, "count=5") == (f"{topic}.jsonl", "ABC", [])


@pytest.mark.exhaustive
@pytest.mark.parametrize("loss", ["topic", "records"])
def test_download_waits_for_its_client_and_shows_that_it_has_failed(node, console, topic, loss):
    node.create(topic)
    produce(node, topic, [{"value": b"x" * 500_000}] * 100, **{"compression.type": "zstd"})

    with urlopen(f"{console.url}/topics/{topic}/download", timeout=TIMEOUT_S) as response:
        if loss == "topic":
            delete_topic(node.client, topic)
        else:
            node.delete_before(topic, 99)
        with pytest.raises(IncompleteRead) as cut:
            response.read()

    assert 0 < cut.value.partial.count(b"x" * 500_000) < 99
    last = cut.value.partial.splitlines()[-1]
    assert last.startswith(b"This download is incomplete.") or not last.endswith(b"}")


def test_clients_that_leave_free_their_downloads(node, console, topic):
    node.create(topic)
    produce(node, topic, [{"value": b"x" * 500_000}] * 40, **{"compression.type": "zstd"})
    for _ in range(6):
        urlopen(f"{console.url}/topics/{topic}/download", timeout=TIMEOUT_S).close()

    assert len(values(console, f"/topics/{topic}/download?offset=39")) == 1


def test_small_response_is_unpacked_in_parts():
    batches = [build_batch([Record(0, 0, None, bytes(2**20))], compression=Compression.ZSTD)] * 50
    data = b"".join(offset.to_bytes(8, "big") + each[8:] for offset, each in enumerate(batches))

    part = find_records(Fetched(data), 0, 0, 50, Selection())

    assert part.next_offset == len(part.found) == PART_BYTES_MAX // 2**20


@pytest.mark.parametrize("end", [-3, None], ids=["cut", "with the reason"])
def test_incomplete_download_is_not_imported(node, console, topic, end):
    node.create(topic, "AB")
    lines = console.page(f"/topics/{topic}/download")[:end] + ("" if end else "This download is incomplete.\n")

    assert console.refusal(f"/topics/{topic}/lines", {"lines": lines})[1].startswith("nothing was sent. Line ")
    assert node.read(topic) == "AB"


def test_fragments_of_json_are_refused(node, console, topic):
    node.create(topic)

    assert "As written" in console.refusal(f"/topics/{topic}/lines", {"lines": "{\n  a\n}"})[1]
    assert node.read(topic) == ""


@pytest.mark.parametrize(("retention_ms", "count"), [("86400000", 0), ("864000000", 2), ("-1", 2)])
def test_import_is_refused_only_if_retention_would_delete_a_record(node, console, topic, retention_ms, count):
    node.create(topic, configs={"retention.ms": retention_ms})
    old = json.dumps({"value": "B", "timestamp": int(time.time() - 2 * 86_400) * 1000})
    form = {"lines": f"{old}\n{old}", "format": "json"}

    if count:
        console.change(f"/topics/{topic}/lines", **form)
    else:
        assert "Line 1: the timestamp is older than retention.ms" in console.refusal(f"/topics/{topic}/lines", form)[1]
    assert len(node.read(topic)) == count


@pytest.mark.parametrize("partitioner", ["consistent_random", "murmur2_random"])
@pytest.mark.parametrize("what", ["messages", "lines", "copies"])
def test_key_goes_to_the_partition_of_the_topics_producers(node, console, topic, what, partitioner):
    node.create(topic, partitions=5)
    produce(node, topic, [{"key": key, "value": "old"} for key in KEYS], partitioner=partitioner)
    key = stored(node, topic)[1][0][0]
    forms = {
        "messages": {"key": key, "is_null": "true"},
        "lines": {"lines": key + b":new", "key_separator": ":"},
        "copies": {"partition": 1, "offset": 0},
    }
    form, path = forms[what], f"/topics/{topic}/{what}"

    console.change(path, **form)

    assert [sum(each[0] == key for each in records) for records in stored(node, topic)] == [0, 2, 0, 0, 0]


@pytest.mark.exhaustive
def test_user_who_may_only_write_needs_a_partitioner_only_for_a_tombstone(tmp_path):
    with SecuredCluster(tmp_path, count=1) as cluster:
        cluster.console("admin").change("/topics", name="orders", partitions=3)
        cluster.allow("alice", "write", "topic", "orders")
        alice, path = cluster.console("alice"), "/topics/orders/messages"

        for _ in range(2):
            alice.change(path, key="a", value="1")
        assert "could miss its key" in alice.refusal(path, {"key": "a", "is_null": "true"})[1]
        alice.change(path, key="a", is_null="true", partitioner="java")


@pytest.mark.parametrize(("positions", "mark"), [("_0:5", "lost its newest messages"), ("", "too many partitions")])
def test_following_marks_a_bookmark_that_it_cannot_continue(node, console, topic, positions, mark):
    node.create(topic, "AB")
    bookmark = console.view(f"/topics/{topic}")["bookmark"].removesuffix("_0:2") + positions

    with urlopen(f"{console.url}/topics/{topic}/events?bookmark={bookmark}", timeout=TIMEOUT_S) as events:
        assert events.readline().endswith(b"_0:2\n")
        assert mark in events.readline().decode()


def test_message_that_the_form_would_cut_cannot_be_changed(node, console, topic):
    node.create(topic)
    produce(node, topic, [{"value": b"\xff" * size} for size in (300_000, 400_000)])

    assert len(console.view(f"/topics/{topic}/send?partition=0&offset=0")["value"]) == 3 * 300_000 - 1
    assert "too long to be changed" in console.refusal(f"/topics/{topic}/send?partition=0&offset=1")[1]
