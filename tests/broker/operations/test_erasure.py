"""An erasure ends when no replica has a value of the key. It fails before it writes if it cannot compare a key."""

import json
import re
import struct
from contextlib import closing
from dataclasses import replace
from io import BytesIO
from itertools import count

import pytest
from fastavro import schemaless_writer
from hypothesis import example, given, settings
from hypothesis import strategies as st
from support.processes.console_client import CHANGED, ConsoleClient, text_of
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.toolchains.browser import Tab
from support.waiting import wait_until

from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.topics import create_topic
from millstream.broker.operations.erasure import plan_erasure
from millstream.broker.schemas.values.key_comparison import TypedKeys
from millstream.broker.tools.cli.app import run
from millstream.protocol import KafkaError

COMPACTED = {"cleanup.policy": "compact"}
ADA = TypedKeys(["ada"], None, lambda name: None)
ID, REGION = {"name": "id", "type": "long"}, {"name": "region", "type": "string", "default": "eu"}
FIRST, SECOND = ({"type": "record", "name": "Key", "fields": fields} for fields in ([ID], [ID, REGION]))


def write(node, topic, *records):
    producer = Producer(node.client, topic)
    for partition, key, value in records:
        producer.add(key, value, [("trace", b"secret")], partition=partition)
    producer.flush()


def stored(node, topic, replica=None):
    ends = end_offsets(node.client, [(topic, index) for index in node.client.partitions(topic)])
    blocks = consume(node.client, Progress(dict.fromkeys(ends, 0), ends, replica=replica))
    return {(one[1], each.key, each.value, len(each.headers)) for one, records in blocks for each in records}


def ends(node, topic):
    return end_offsets(node.client, [(topic, index) for index in node.client.partitions(topic)])


def register(node, subject, schema):
    """Returns the prefix of the keys that have this schema."""
    registered = node.registry.ask("POST", f"/subjects/{subject}/versions", {"schema": json.dumps(schema)})
    return b"\0" + registered["id"].to_bytes(4)


def avro(schema, value):
    schemaless_writer(stream := BytesIO(), schema, value)
    return stream.getvalue()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Node 1 has the console. Neither node would compact by itself during a test."""
    folder, (admin_port, registry_port, port) = tmp_path_factory.mktemp("nodes"), free_ports(3)
    shared = {
        "controller.quorum.voters": f"1@127.0.0.1:{port}",
        "controller.listener.names": "CONTROLLER",
        "log.cleaner.backoff.ms": "3600000",
        "schema.registry.enable": "true",
        "schema.registry.port": "0",
    }
    own = {"admin.port": str(admin_port), "schema.registry.port": str(registry_port)}
    first = ThreadNode(folder / "1", shared | own)
    first.settings["listeners"] += f",CONTROLLER://127.0.0.1:{port}"
    with first, ThreadNode(folder / "2", shared | {"node.id": "2", "process.roles": "broker"}):
        wait_until(lambda: first.client.brokers() == [1, 2])
        first.folder, first.console = folder, ConsoleClient(f"http://127.0.0.1:{admin_port}")
        first.registry_url = f"http://127.0.0.1:{registry_port}"
        first.registry = RegistryClient(first.registry_url, timeout_s=30, tls=None)
        yield first


def create(node, topic, partitions=1, **settings):
    """Node 2 leads every other partition."""
    assignment = [[1, 2] if index % 2 else [2, 1] for index in range(partitions)]
    create_topic(node.client, topic, assignment=assignment, configs=COMPACTED | settings)


def test_keys_are_erased_in_every_partition_without_a_change_of_settings(node, message, topic):
    create(node, topic, 3)
    write(node, topic, (0, b"ada", b"1"), (0, b"bob", b"2"), (0, b"ada", b"3"), (2, b"ada", b"4"), (1, b"cy", b"5"))
    line = "records", "erase", topic, "-b", node.bootstrap, "--key", "ada", "--key", "cy"
    configs = node.services.metadata.image.configs

    assert "4 values in 3 partitions" in message(*line, "--dry-run") and len(stored(node, topic)) == 5
    assert "The values are erased" in message(*line, "--yes")

    left = {(0, b"ada", None, 0), (2, b"ada", None, 0), (1, b"cy", None, 0), (0, b"bob", b"2", 1)}
    assert stored(node, topic, replica=1) == stored(node, topic, replica=2) == left
    assert node.services.metadata.image.configs is configs
    assert "The values are erased" in message(*line) and stored(node, topic) == left
    assert "No record with this key" in message(*line[:5], "--key", "zoe")


def test_values_behind_a_tombstone_of_the_application_are_erased(node, topic):
    create(node, topic)
    write(node, topic, (0, b"ada", b"1"), (0, b"ada", None))

    plan_erasure(node.client, topic, ADA).apply(node.client)

    assert stored(node, topic, replica=1) == stored(node, topic, replica=2) == {(0, b"ada", None, 0)}


def test_topic_without_compaction_is_refused_before_anything_is_written(node):
    node.create("events")
    write(node, "events", (0, b"ada", b"1"))

    with pytest.raises(ClientError, match=r"not compacted.*records delete"):
        plan_erasure(node.client, "events", ADA)


def test_node_without_a_cleaner_is_refused_before_anything_is_written(tmp_path):
    with ThreadNode(tmp_path, {"log.cleaner.enable": "false"}) as node:
        node.create("kept", configs=COMPACTED)
        write(node, "kept", (0, b"ada", b"1"))

        with pytest.raises(KafkaError, match=r"log\.cleaner\.enable"):
            plan_erasure(node.client, "kept", ADA)


def test_erasure_fails_while_values_remain(node, topic):
    create(node, topic, **{"min.compaction.lag.ms": "3600000"})
    write(node, topic, (0, b"ada", b"1"))
    plan = plan_erasure(node.client, topic, ADA)

    with pytest.raises(ClientError, match=f"may have values in {topic}-0"):
        replace(plan, wait_s=0.4).apply(node.client)

    assert "60 min" in plan.notes[0]


def test_topic_that_cannot_be_read_in_time_gets_no_plan(node, topic):
    create(node, topic)
    write(node, topic, (0, b"ada", b"1"))

    with pytest.raises(ClientError, match="nothing was erased"):
        plan_erasure(node.client, topic, ADA, read_s_max=0)


def test_unclear_key_stops_the_erasure_unless_it_is_skipped(node, message, topic, capfd):
    create(node, topic)
    write(node, topic, (0, b"ada", b"1"), (0, b"\0\0\0\0\1binary", b"2"))
    line, path = ["records", "erase", topic, "-b", node.bootstrap, "--key", "ada", "--yes"], f"/topics/{topic}/erasure"

    assert run(line) == 1
    assert re.search("offset 1 of.*--schema-registry.*--skip-unclear", capfd.readouterr().err)
    assert "skip_unclear" in node.console.refusal(path, {"key": "ada", "confirm": topic})[1]
    assert ends(node, topic) == {(topic, 0): 2}

    assert "except in 1 record with unclear keys" in message(*line, "--skip-unclear")
    assert {value for _, _, value, _ in stored(node, topic)} == {None, b"2"}


def test_tombstone_of_the_console_links_to_an_erasure_of_both_versions(node, topic):
    create(node, topic, 2)
    first, second = (register(node, f"{topic}-key", schema) for schema in (FIRST, SECOND))
    keys = [first + avro(FIRST, {"id": 7}), *(second + avro(SECOND, {"id": each, "region": "eu"}) for each in (7, 8))]
    write(node, topic, *zip((1, 0, 0), keys, (b"old", b"new", b"other"), strict=True))
    tombstone = {"key": '{"id": 7}', "key_format": f"schema:{topic}-key", "is_null": "true", "partition": 0}

    result = node.console.page(node.console.change(f"/topics/{topic}/messages", **tombstone).partition("#")[0])
    link = f"/topics/{topic}/erasure?partition=0&offset=2"
    preview = node.console.preview(link)

    assert link.replace("&", "&amp;") in result and "Erase a key" in text_of(result)
    assert "Erase this key" not in node.console.page(f"/topics/{topic}?partition=0&offset=1&count=1")
    assert "2 values in 2 partitions" in preview.text
    assert preview.confirm(confirm=topic) == CHANGED
    assert {value for replica in (1, 2) for _, _, value, _ in stored(node, topic, replica)} == {None, b"other"}


@pytest.mark.toolchain
def test_browser_sends_a_tombstone_and_follows_its_link(node, topic):
    create(node, topic, 2)
    write(node, topic, (0, b"ada", b"1"), (1, b"ada", b"2"))
    with closing(Tab()) as tab:
        tab.open(f"{node.console.url}/topics/{topic}/send")
        tab.fill("[name=key]", "ada")
        tab.click("No value (null), which deletes the key in a compacted topic")
        tab.choose("[name=partitioner] >> nth=0", "java")
        tab.go("Send")
        tab.go("Erase this key")
        tab.see("2 values in 2 partitions")
        tab.fill("[name=confirm]", topic)
        tab.go("Erase the key")
        tab.see("The values are erased", within="body")

    assert {value for _, _, value, _ in stored(node, topic)} == {None}


def test_console_erases_only_with_the_name_of_the_topic(node, topic):
    create(node, topic)
    write(node, topic, (0, b"ada", b"1"))
    path = f"/topics/{topic}/erasure"

    assert node.console.view(f"{path}?key=ada")["values"] == {"0": 1}
    assert f"confirm={topic}" in node.console.refusal(path, {"key": "ada"})[1]
    assert node.console.result(path, key="ada", confirm=topic) == "The values are erased."


@pytest.mark.parametrize(
    ("query", "refusal"),
    [
        ("key=", "type the key"),
        ("key=ada&partition=0&offset=0", "name either"),
        ("partition=0&offset=5", "does not exist any more"),
    ],
)
def test_console_plans_no_erasure_without_one_clear_key(node, topic, query, refusal):
    create(node, topic)
    write(node, topic, (0, b"ada", b"1"))

    status, reason = node.console.refusal(f"/topics/{topic}/erasure?{query}")

    assert status == 400 and refusal in reason


def test_console_without_a_registry_erases_nothing_if_a_key_names_a_schema(tmp_path):
    with ThreadNode(tmp_path, {"admin.port": str(port := free_ports(1)[0])}) as node:
        node.create("people", configs=COMPACTED)
        write(node, "people", (0, b"ada", b"1"), (0, b"\0\0\0\0\1\6ada", b"2"))

        _, reason = ConsoleClient(f"http://127.0.0.1:{port}").refusal(
            "/topics/people/erasure", {"key": "ada", "confirm": "people"}
        )

        assert "this cluster has no registry" in reason and node.end_offset("people") == 2


# Each form is the name of a schema, or None, and a function that writes the key of a customer's number.
FORMS = {
    "text": (None, lambda number: b"%d" % number),
    "int32": (None, lambda number: struct.pack(">i", number)),
    "int64": (None, lambda number: struct.pack(">q", number)),
    "Avro long": ("long", lambda number: avro("long", number)),
    "Avro string": ("string", lambda number: avro("string", str(number))),
    "first version": (FIRST, lambda number: avro(FIRST, {"id": number})),
    "second version": (SECOND, lambda number: avro(SECOND, {"id": number, "region": "eu"})),
}
VERSIONS = {"first version", "second version"}
# The form, the customer, the partition, and whether a header names the schema.
WRITES = st.tuples(st.sampled_from(list(FORMS)), st.sampled_from([17, 18]), st.integers(0, 2), st.booleans())
TYPED = ["17", '{"id": 17}', '{"id": 17, "region": "eu"}']
TOPIC_NUMBERS = count()


def in_segments(node, topic):
    """The bytes of the segments on node 1, and on node 2."""
    while True:
        try:
            return [
                b"".join(path.read_bytes() for path in (node.folder / name).rglob(f"{topic}-*/*.log")) for name in "12"
            ]
        except FileNotFoundError:
            continue  # a compaction has renamed it


def each_form(forms):
    return [(form, number, index % 3, index % 2 == 0) for index, form in enumerate(forms) for number in (17, 18)]


@pytest.mark.exhaustive
@settings(max_examples=12, deadline=None)
@given(
    st.lists(WRITES, min_size=1, max_size=8), st.sets(st.sampled_from(TYPED), min_size=1), st.booleans(), st.booleans()
)
@example(each_form(FORMS), set(TYPED[:2]), True, True)
@example(each_form(sorted(VERSIONS)), {TYPED[2]}, True, False)
@example(each_form(["text", "Avro string"]), {"17"}, False, False)
def test_erased_key_is_in_no_segment_or_else_nothing_is_written(node, writes, typed, has_registry, has_type):
    create(node, topic := f"forms{next(TOPIC_NUMBERS)}", 3)
    subjects = dict.fromkeys(VERSIONS, f"{topic}-key") | {"Avro long": "long", "Avro string": "string"}
    prefixes = {form: register(node, subjects[form], schema) for form, (schema, _) in FORMS.items() if schema}
    producer = Producer(node.client, topic)
    for form, number, partition, is_in_header in writes:
        prefix, data = prefixes.get(form, b""), FORMS[form][1](number)
        key, headers = (data, [("__key_schema_id", prefix)]) if prefix and is_in_header else (prefix + data, [])
        producer.add(key, b"address of %d" % number, headers, partition=partition)
    producer.flush()
    before, forms = ends(node, topic), {form for form, number, *_ in writes}
    options = [f"--key={text}" for text in sorted(typed)] + ["-r", node.registry_url] * has_registry
    has_type = has_type and "17" in typed

    code = run(["records", "erase", topic, "--yes", "-b", node.bootstrap, *options, *["--key-type=int64"] * has_type])

    if code:
        assert ends(node, topic) == before
        is_binary = not forms.isdisjoint({"int32", "int64"})
        are_all_typed = ("17" in typed or forms <= VERSIONS) and (typed != {"17"} or forms.isdisjoint(VERSIONS))
        assert not (has_registry and are_all_typed and (has_type or not is_binary))
    else:
        has_other = any(number == 18 for _, number, *_ in writes)
        assert [(b"address of 17" in data, b"address of 18" in data) for data in in_segments(node, topic)] == [
            (False, has_other)
        ] * 2


@pytest.mark.parametrize("own", [{}, {"max.compaction.lag.ms": "86400000"}], ids=["default", "own"])
def test_lag_is_lowered_and_restored_where_a_broker_takes_no_request(tmp_path, topic, own):
    with ThreadNode(tmp_path, {"log.cleaner.backoff.ms": "20"}) as node:
        node.create(topic, configs=COMPACTED | own)
        write(node, topic, (0, b"ada", b"1"))

        replace(plan_erasure(node.client, topic, ADA), needs_short_lag=True).apply(node.client)

        assert stored(node, topic) == {(0, b"ada", None, 0)}
        assert node.services.metadata.image.topic_configs(topic) == COMPACTED | own


def test_tombstones_are_repeated_only_where_the_key_has_no_later_value(node):
    node.create("again", partitions=2, configs=COMPACTED)
    write(node, "again", (0, b"ada", b"1"), (1, b"ada", b"2"))
    plan = plan_erasure(node.client, "again", ADA)
    write(node, "again", (0, b"ada", None), (0, b"bob", b"3"), (1, b"ada", None), (1, b"ada", b"4"))

    plan.repeat_tombstones(node.client, {0: 1, 1: 1})

    assert ends(node, "again") == {("again", 0): 4, ("again", 1): 3}
