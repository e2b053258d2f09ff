"""Messages that people write in the console: as text, bytes or with a schema, and from an existing message."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Producer
from support.exhaustive import mostly_exhaustive
from support.processes.console_client import ConsoleClient, console_url

import millstream

pytestmark = pytest.mark.slow

TIMEOUT_S = 60.0
OPTIONAL = {"name": "note", "type": ["null", "string"], "default": None}
ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}, OPTIONAL]}
ITEM = {"type": "object", "properties": {"id": {"type": "integer"}}, "required": ["id"]}
PARCEL = 'syntax = "proto3"; message Parcel { int32 id = 1; string to = 2; }'


@pytest.fixture(scope="module")
def cluster() -> Iterator[millstream.Cluster]:
    settings = {"admin.port": 0, "schema.registry.enable": "true", "schema.registry.port": 0}
    with millstream.Cluster(nodes=1, settings=settings) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def console(cluster: millstream.Cluster) -> ConsoleClient:
    console = ConsoleClient(console_url(Path(cluster.directory) / "node-1" / "node.log"))
    console.change("/schemas", subject="orders-value", type="AVRO", schema=json.dumps(ORDER))
    console.change("/schemas", subject="items", type="JSON", schema=json.dumps(ITEM))
    console.change("/schemas", subject="parcels", type="PROTOBUF", schema=PARCEL)
    cluster.create_topic("orders")
    return console


@pytest.mark.parametrize(
    ("subject", "value", "shown"),
    mostly_exhaustive(
        [
            ("orders-value", '{"id": 7,\r\n "note": "ü"}', {"id": 7, "note": "ü"}),
            ("items", '{"id": 7}', {"id": 7}),
            ("parcels", '{"id": 7, "to": "x"}', {"id": 7, "to": "x"}),
        ]
    ),
)
def test_value_is_written_with_a_schema_and_sent_again_after_a_change(
    console: ConsoleClient, subject: str, value: str, shown: object
) -> None:
    sent = console.change(
        "/topics/orders/messages", key="a", value=value, value_format=f"schema:{subject}", headers="trace: 1"
    )
    message = console.view(sent)["messages"][0]
    assert json.loads(message["value"]["text"]) == shown

    copied = console.view(f"/topics/orders/send?partition=0&offset={message['offset']}")
    assert (copied["key"], copied["key_format"], copied["headers"]) == ("a", "text", [["trace", "1"]])
    changed = copied["value"].replace("7", "8")
    again = console.change("/topics/orders/messages", value=changed, value_format=copied["value_format"])
    message = console.view(again)["messages"][0]
    assert json.loads(message["value"]["text"]) == {**shown, "id": 8}
    assert message["value"]["schema"] == int(copied["value_format"].removeprefix("id:"))


@pytest.mark.parametrize(
    ("form", "reason"),
    [
        ({"value": '{"id": "x"}', "value_format": "schema:orders-value"}, "'x' in the field 'id' is not of the type"),
        ({"value": '{"id": 1', "value_format": "schema:orders-value"}, "it is not valid JSON"),
        ({"value": b'{"id": 1, "note": "\xff"}', "value_format": "schema:orders-value"}, "the value was not sent"),
        ({"value": "{}", "value_format": "schema:missing"}, "there is no subject missing"),
        ({"value": "{}", "value_format": "id:999"}, "there is no schema 999"),
        ({"value": "{}", "value_format": "xml"}, "Use text, hex, schema:SUBJECT or id:NUMBER"),
        ({"value": "0", "value_format": "hex"}, "Type two digits for each byte"),
        ({"value": "a", "value_format": "text", "is_null": "true"}, "Remove one of them"),
        ({"value": "a", "is_null": "true"}, "Remove one of them"),
        ({"value": "", "headers": "trace"}, "Write it like name: value"),
    ],
)
def test_refused_message_says_what_to_type(console: ConsoleClient, form: dict[str, object], reason: str) -> None:
    assert reason in console.refusal("/topics/orders/messages", form)[1]


def test_page_offers_the_schemas_of_the_topic_first(console: ConsoleClient) -> None:
    view = console.view("/topics/orders/send")

    assert view["value_format"] == "schema:orders-value"
    assert view["subjects"] == ["orders-value", "items", "parcels"]
    assert json.loads(view["schemas"]["orders-value"]) == ORDER


def test_copy_names_the_headers_that_cannot_be_typed(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("raw", partitions=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce("raw", key=b"\0\xff", value=None, headers=[("a:b", b"1"), ("line", b"1\n2"), ("kept", b"x: y")])
    assert producer.flush(TIMEOUT_S) == 0

    view = console.view("/topics/raw/send?partition=0&offset=0")

    assert (view["key"], view["key_format"], view["value"]) == ("00 ff", "hex", None)
    assert view["headers"] == [["kept", "x: y"]]
    assert len(view["notes"]) == 2


def test_copy_of_a_message_has_the_same_key(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("keys", partitions=1)
    keys = ['{"id":7}', " [1,2]", "\nשלום\u200f", "a\r\nb", "7"]
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for key in keys:
        producer.produce("keys", key=key, value="1")
    assert producer.flush(TIMEOUT_S) == 0

    for offset in range(len(keys)):
        copied = console.view(f"/topics/keys/send?partition=0&offset={offset}")
        console.change("/topics/keys/messages", key=copied["key"], key_format=copied["key_format"], is_null="true")

    messages = console.view("/topics/keys?partition=0&offset=0&as=hex")["messages"]
    by_offset = {message["offset"]: message["key"]["text"] for message in messages}
    assert [by_offset[number] for number in range(10)] == [key.encode().hex(" ") for key in keys] * 2


def test_message_that_only_fits_with_compression_is_sent_again(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("large", partitions=1, configs={"max.message.bytes": 10_000})
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "compression.type": "lz4"})
    producer.produce("large", key="report", value="a line\n" * 10_000)
    assert producer.flush(TIMEOUT_S) == 0

    console.change("/topics/large/copies", partition="0", offset="0")

    assert [each.value for each in cluster.records("large")] == [b"a line\n" * 10_000] * 2


@pytest.mark.parametrize("word", ["false", "False", "0", "no", "off", ""])
def test_key_and_value_are_sent_as_usual_when_their_switches_are_off(
    cluster: millstream.Cluster, console: ConsoleClient, word: str
) -> None:
    topic = f"switches-off-{word.encode().hex()}"
    cluster.create_topic(topic, partitions=1)

    console.change(f"/topics/{topic}/messages", key="k", value="kept", is_null=word)
    console.change(f"/topics/{topic}/messages", value="too", value_format="text", is_null=word, keeps_empty_key=word)

    assert [(each.key, each.value) for each in cluster.records(topic)] == [(b"k", b"kept"), (None, b"too")]


@pytest.mark.parametrize("word", ["true", "True", "1", "on", "yes"])
def test_each_word_for_true_turns_a_switch_on(cluster: millstream.Cluster, console: ConsoleClient, word: str) -> None:
    topic = f"switches-on-{word.encode().hex()}"
    cluster.create_topic(topic, partitions=1)

    console.change(f"/topics/{topic}/messages", key="", is_null=word, keeps_empty_key=word)

    assert [(each.key, each.value) for each in cluster.records(topic)] == [(b"", None)]


def test_copy_of_a_message_keeps_an_empty_key(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("blank", partitions=4)
    console.change("/topics/blank/lines", lines='{"key": "", "value": "a"}', format="json")
    [original] = console.view("/topics/blank")["messages"]
    place = {"partition": original["partition"], "offset": 0}

    page = console.page(f"/topics/blank/send?partition={original['partition']}&offset=0")
    changed = console.change("/topics/blank/messages", key="", value="b", keeps_empty_key="true")
    unchanged = console.change("/topics/blank/copies", **place)
    without = console.change("/topics/blank/messages", key="", value="c")

    assert 'name="keeps_empty_key" value="true" checked' in page
    for sent in (changed, unchanged):
        [message] = console.view(sent)["messages"]
        assert (message["key"]["text"], message["partition"]) == ("", original["partition"])
    assert console.view(without)["messages"][0]["key"]["text"] is None


def test_each_line_becomes_a_message(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("imported", partitions=2)
    record = {"key": "c", "value": "3", "headers": [{"key": "source", "value": "shop"}], "partition": 1}

    path = "/topics/imported/lines"
    assert console.change(path, lines="1\r\n\r\n2\r\n") == "/topics/imported#messages"
    console.change(path, lines="a:x:y\nb:", key_separator=":")
    console.change(path, lines=json.dumps(record), format="json")
    console.change(path, lines='{"id": 7}\n{"id": 8}', value_format="schema:orders-value")

    messages = console.view("/topics/imported")["messages"]
    found = sorted((each["key"]["text"] or "", each["value"]["text"]) for each in messages)
    assert [(key, value) for key, value in found if "id" not in value] == [
        ("", "1"),
        ("", "2"),
        ("a", "x:y"),
        ("b", ""),
        ("c", "3"),
    ]
    assert sorted(json.loads(value)["id"] for _, value in found if "id" in value) == [7, 8]


@pytest.mark.exhaustive
def test_lines_of_a_file_with_a_million_bytes_are_sent(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    """A form has several bytes for each quotation mark, brace and line break."""
    cluster.create_topic("many", partitions=1)
    line = json.dumps({"key": "7", "value": json.dumps({"id": 7, "name": "x"})}) + "\r\n"
    count = 1_000_000 // len(line)

    console.change("/topics/many/lines", lines=line * count, format="json")

    assert console.view("/topics/many")["summary"]["records"] == count


@pytest.mark.parametrize(
    ("form", "reason"),
    [
        ({"lines": "a:1\nb", "key_separator": ":"}, "nothing was sent. Line 2: it has no key separator"),
        ({"lines": '{"value": "a"}\n{"value": 1}', "format": "json"}, "nothing was sent. Line 2: it is not a record"),
        ({"lines": '{"value": "a", "partition": 9}', "format": "json"}, "the topic has no partition 9"),
        ({"lines": '{"id": 1}\n{"id": "x"}', "value_format": "schema:orders-value"}, "Line 2: it does not match"),
        ({"lines": "\n \n"}, "type a message in each line"),
        ({"lines": "a\n" * 500_001}, "nothing was sent, because the lines have more than 1,000,000 bytes"),
        ({"lines": '{"value": "a"}', "format": "json", "key_separator": ":"}, "leave the text between key and value"),
        ({"lines": "a", "format": "xml"}, "format must be one of value, json"),
        ({"lines": "a", "value_format": "schema:missing"}, "there is no subject missing"),
    ],
)
def test_wrong_line_is_named_and_nothing_is_sent(
    cluster: millstream.Cluster, console: ConsoleClient, form: dict[str, object], reason: str
) -> None:
    end = console.view("/topics/orders")["end"]
    assert reason in console.refusal("/topics/orders/lines", form)[1]
    assert console.view("/topics/orders")["end"] == end


def test_other_lines_are_sent_when_the_broker_refuses_some(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("tight", partitions=1, configs={"max.message.bytes": 1000})

    refused = console.refusal("/topics/tight/lines", {"lines": f"1\n{'x' * 3000}\n3"})[1]

    assert refused.startswith("1 of 3 messages were refused, and all others were sent. Line 2: ")
    assert sorted(each["value"]["text"] for each in console.view("/topics/tight")["messages"]) == ["1", "3"]


def test_download_with_a_schema_is_imported_as_json_or_as_bytes(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("typed", partitions=1)
    console.change("/topics/typed/messages", value='{"id": 700}', value_format="schema:orders-value")
    decoded, raw = [console.page(f"/topics/typed/download?as={shown}") for shown in ("auto", "hex")]

    line = json.loads(decoded)
    console.change("/topics/typed/lines", lines=decoded, format="json", value_format=f"id:{line['value_schema']}")
    console.change("/topics/typed/lines", lines=raw, format="json")

    assert line["value"] == {"id": 700, "note": None}
    values = [each["value"]["text"] for each in console.view("/topics/typed?as=hex")["messages"]]
    assert values == [values[0]] * 3


def test_spaces_stay_in_keys_values_and_headers(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("spaces")

    console.change("/topics/spaces/messages", key=" k ", value=" v\t", headers="a:  b \r\n c :\td\r\n \r\ne:  ")
    console.change("/topics/spaces/lines", lines=" one \r\n  \r\n\r\n")

    first, *lines = cluster.records("spaces")
    assert (first.key, first.value) == (b" k ", b" v\t")
    assert list(first.headers) == [("a", b" b "), (" c ", b"\td"), ("e", b" ")]
    assert [record.value for record in lines] == [b" one ", b"  "]
    assert console.view("/topics/spaces/send?partition=0&offset=0")["headers"] == [["a", " b "], ["e", " "]]
    assert [each["offset"] for each in console.view("/topics/spaces?find=++")["messages"]] == [2]
