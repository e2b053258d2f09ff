"""Everyday look-ups with commands and in the console: one key, numbers, relative times, schemas and chosen fields."""

import html
import io
import json
import re
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote, urlencode
from urllib.request import urlopen

import pytest
from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import ThreadNode
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.client.registry import RegistryClient
from millstream.broker.tools.cli.app import run

HOUR_MS = 3_600_000
ID = {"name": "id", "type": "long"}
NOTE = {"name": "note", "type": ["null", "string"], "default": None}


def avro(*fields):
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    admin, registry = map(str, free_ports(2))
    settings = {"admin.port": admin, "schema.registry.enable": "true", "schema.registry.port": registry}
    with ThreadNode(tmp_path_factory.mktemp("node"), settings) as running:
        yield running


@pytest.fixture
def registry(node):
    return f"http://127.0.0.1:{node.settings['schema.registry.port']}"


@pytest.fixture
def console(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


@pytest.fixture
def command(node, capfd, tmp_path, monkeypatch):
    """Runs a command line in a directory of its own. Returns stdout and stderr."""
    monkeypatch.chdir(tmp_path)

    def call(line, *more, code=0):
        capfd.readouterr()
        exit_code = run([*line.split(), *more, "-b", node.bootstrap])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        return output

    return call


@pytest.fixture
def schemas(command, registry, tmp_path):
    """Runs `millstream schemas`. `text` is the content of the file that ends the line."""

    def call(line, text=None, code=0):
        if text is not None:
            (tmp_path / line.split()[-1]).write_text(text)
        return command(f"schemas {line}", "-r", registry, code=code)

    return call


def write(node, topic, records, **options):
    """Creates the topic with three partitions, and spreads the (key, value) pairs over them whatever their keys."""
    node.create(topic, partitions=3)
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for place, (key, value) in enumerate(records):
        producer.produce(
            topic, value, key, partition=place % 3, **{name: each[place] for name, each in options.items()}
        )
    assert producer.flush(60) == 0


def messages(console, topic, **parameters):
    found = console.view(f"/topics/{topic}?{urlencode(parameters)}")["messages"]
    return sorted(found, key=lambda each: (each["offset"], each["partition"]))


def values(console, topic, **parameters):
    return [each["value"]["text"] for each in messages(console, topic, **parameters)]


# --- one key ---


def test_key_is_found_in_every_partition_and_similar_keys_are_not(node, command, console):
    others = [(key, "42") for key in ("420", "142", "42 ", '"42"', "", None, "ZOË")]
    write(node, "keys", [("42", "a"), ("42", "b"), ("42", "c"), *others, ("Zoë", "d")])

    assert sorted(command("consume keys --key 42").out.split()) == ["a", "b", "c"]
    assert len(command("consume keys --key 42 -n 2").out.split()) == 2
    assert command("consume keys --key Zoë").out == "d\n"
    assert command("consume keys --key", "").out == "42\n"
    assert command("consume keys --key 4") == ("", command("consume keys --key -4").err)
    assert "No record with this key" in command("consume keys --key 4").err
    assert values(console, "keys", find="42", find_in="exact_key") == ["a", "b", "c"]
    assert values(console, "keys", find="Zoë", find_in="exact_key") == ["d"]


def test_key_search_does_not_move_a_group_past_other_records(command):
    assert "--group" in command("consume keys --key 42 --group billing", code=2).err


def test_avro_key_is_found_with_every_version_of_its_schema(node, registry, command, console):
    client, context = SchemaRegistryClient({"url": registry}), SerializationContext("avro", MessageField.KEY)
    old, new = (AvroSerializer(client, avro(*fields)) for fields in ([ID], [ID, NOTE]))
    keys = [old({"id": 42}, context), new({"id": 42, "note": None}, context), new({"id": 42, "note": "x"}, context)]
    write(node, "avro", zip([*keys, old({"id": 420}, context)], "abcd", strict=True))

    assert sorted(command(f"consume avro -r {registry} --key", '{"id":42}').out.split()) == ["a", "b"]
    assert "cannot be this key" in command(f"consume avro -r {registry} --key 42").err
    assert "--schema-registry" in command("consume avro --key 42").err
    assert values(console, "avro", find='{"id": 42}', find_in="exact_key") == ["a", "b"]
    assert "cannot be this key" in console.page("/topics/avro?find=42&find_in=exact_key")


@pytest.mark.parametrize(
    ("file", "schema", "typed", "payloads"),
    [
        ("text.avsc", '"string"', "42", [b"\x0442", b"\x0443"]),
        pytest.param(
            "a.json",
            '{"$schema": "http://json-schema.org/draft-07/schema#"}',
            '{"a": 1, "b": 2}',
            [b'{"b":2,"a":1}', b"{}"],
            marks=pytest.mark.slow,
        ),
        ("id.proto", 'syntax = "proto3"; message K { int64 id = 1; }', '{"id": 42}', [b"\0\x08\x2a", b"\0\x08\x2b"]),
    ],
    ids=["avro", "json", "protobuf"],
)
def test_key_is_found_with_its_schema_in_a_prefix_or_a_header(
    file, schema, typed, payloads, node, registry, schemas, command
):
    name = b"\0" + json.loads(schemas(f"create --json {file}-key {file}", schema).out)["id"].to_bytes(4)
    records = [(name + payloads[0], "a"), (payloads[0], "b"), (name + payloads[1], "c")]
    write(node, file, records, headers=[[], [("__key_schema_id", name)], []])

    assert sorted(command(f"consume {file} -r {registry} --key", typed).out.split()) == ["a", "b"]


# --- numbers ---


@pytest.fixture(scope="module")
def counts(node):
    write(node, "counts", [(struct.pack(">i", -42), struct.pack(">q", 2**63 - 1)), ("-42", "text"), (None, None)])


@pytest.mark.parametrize(
    "line",
    [
        "consume counts --key-type int32 --value-type int64 -F key-value -K: --key -42",
        "-C -t counts -s key=i -s value=q -K: -p 0",
        "-C -t counts -s >q$ -skey=i -K: -p 0",
        "consume counts --key-deserializer IntegerDeserializer -s value=q -F key-value -K: --key -42",
    ],
)
def test_numbers_have_the_chosen_type(line, counts, command):
    assert command(line) == (f"-42:{2**63 - 1}\n", "")


def test_data_of_another_size_stays_as_it_is_with_a_note(counts, command, console):
    output = command("consume counts --value-type int64 -p 1 -p 2")

    assert sorted(output.out.splitlines()) == ["", "text"] and "not 8 B" in output.err
    assert values(console, "counts", value_type="int64") == [str(2**63 - 1), "text", None]
    assert "not 8 B" in console.page("/topics/counts?value_type=int64")


def test_console_shows_and_finds_numbers_only_with_a_chosen_type(counts, console):
    search = {"find": "-42", "find_in": "exact_key"}

    assert values(console, "counts", **search) == ["text"]
    assert values(console, "counts", **search, key_type="int32") == ["7f ff ff ff ff ff ff ff"]
    assert console.refusal("/topics/counts?find=x&find_in=exact_key&key_type=int32")[0] == 400


@pytest.mark.parametrize("place", ["anywhere", "value", "regex"])
def test_console_finds_a_value_by_the_number_that_it_shows(place, counts, console):
    search = {"find": str(2**63 - 1), "find_in": place}

    assert values(console, "counts", **search, value_type="int64") == [str(2**63 - 1)]
    assert values(console, "counts", **search) == []


def test_console_searches_number_keys_and_keys_of_another_size_as_shown(counts, console):
    assert len(messages(console, "counts", find="42", find_in="key", key_type="int32")) == 2


@pytest.mark.parametrize("options", ["-s <i", "-s key=ii", "--key-type int32 --key 2147483648", "-s d --key x"])
def test_number_that_cannot_be_meant_is_refused(options, command):
    command(f"consume counts {options}", code=2)


def test_numbers_in_json_lines_are_produced_with_their_bytes(node, command, tmp_path):
    numbers = [0.1, 1e300, float("-inf"), float("nan"), -0.0]
    write(node, "doubles", [(struct.pack(">Q", 2**64 - 1), struct.pack(">d", each)) for each in numbers])
    node.create("doubles-copy", partitions=3)

    (tmp_path / "lines").write_text(lines := command("consume doubles -s key=Q -s value=d --json").out)
    command("produce doubles-copy --format json --file lines")

    assert f'"key": {2**64 - 1}, "key_number_type": "uint64", "value": 0.1,' in lines
    original, copy = (command(f"consume {topic} --json").out for topic in ("doubles", "doubles-copy"))
    assert sorted(copy.replace("-copy", "").splitlines()) == sorted(original.splitlines())


# --- times and durations ---


@pytest.fixture(scope="module")
def timed(node):
    now_ms = time.time_ns() // 1_000_000
    times = [now_ms - 48 * HOUR_MS] * 3 + [now_ms - HOUR_MS]
    write(node, "timed", [(None, value) for value in ("old", "old", "old", "new")], timestamp=times)


def test_every_option_for_a_time_accepts_a_relative_one(timed, command):
    assert command("consume timed --from -1d").out == command("-C -t timed -o -1d").out == "new\n"
    assert command("consume timed --from -1").out.count("\n") == 3
    assert command("consume timed --from -9999w --until -1d").out == "old\n" * 3
    assert json.loads(command("offsets timed:0 --at -1d --json").out)[0]["offset"] == 1
    assert command("records delete timed:0 --to-datetime -1d --dry-run").out.split()[-1] == "1"
    for target in ("--to-datetime -1d", "--by-duration 1d"):
        assert command(f"groups reset-offsets late --topic timed:0 {target}").out.split()[-1] == "1"


def test_console_accepts_relative_times_and_keeps_utc_as_its_default(timed, console):
    assert values(console, "timed", time="-1d") == ["new"]
    assert len(console.view("/topics/timed/deletion?before=time&time=-1d")["lost"]) == 3
    assert 'data-ms="1769860800000"' in console.page("/topics/timed?time=2026-01-31T12:00")
    assert "data-ms" not in console.page("/topics/timed?time=-1d")


def test_settings_accept_durations(command, console, tmp_path):
    (tmp_path / "setup.yaml").write_text("topics: {applied: {settings: {retention.ms: 7d}}}")

    command("topics create kept -c retention.ms=7d")
    command("configs alter topic kept --set segment.ms=1h30m")
    command("apply setup.yaml")
    console.change("/topics", name="formed", settings="retention.ms=7d")
    console.change("/topics/formed/settings", name="segment.ms", value="90m")

    for topic in ("kept", "formed"):
        assert "retention.ms=604800000 segment.ms=5400000" in command(f"topics describe {topic}").out
    assert "Nothing to change" in command("apply setup.yaml").err
    assert "retention.ms=604800000" in command("topics describe applied").out


@pytest.mark.parametrize(
    "line",
    [
        "kafka-topics --create --topic strict --config retention.ms=7d",
        "kafka-configs --alter --topic timed --add-config retention.ms=7d",
        "kafka-get-offsets --topic timed --time -1d",
        "kafka-console-consumer --topic timed --partition 0 --offset -1d",
        "kafka-consumer-groups --reset-offsets --group late --topic timed --to-datetime -1d",
        "kafka-consumer-groups --reset-offsets --group late --topic timed --by-duration 1d",
    ],
)
def test_kafkas_tools_refuse_units(line, timed, command):
    output = command(line, code=1)
    assert line[-2:] in output.out + output.err


# --- schemas ---


def test_schemas_are_created_checked_described_and_deleted(schemas):
    assert "no subject a/b yet" in schemas("check a/b --allow-new order.avsc", avro(ID)).err
    assert "Created version 1 of a/b" in schemas("create a/b order.avsc").err
    assert "Nothing was changed" in schemas("create a/b order.avsc").err
    assert "compatible with a/b" in schemas("check a/b order.avsc", avro(ID, NOTE)).err
    assert json.loads(schemas("describe a/b --json").out)["versions"] == [1]
    schemas("create a/b order.avsc")

    assert "a/b" in schemas("list --names").out.split()
    assert "note" in schemas("describe a/b").out
    first = json.loads(schemas("describe a/b --version 1 --json").out)
    assert (json.loads(first["schema"]), first["compatibility"]) == (json.loads(avro(ID)), "BACKWARD")
    assert "Did you mean a/b?" in schemas("describe a/bb", code=1).err

    schemas("delete a/b --version 2")
    assert "has no version 2" in schemas("delete a/b --version 2", code=1).err
    schemas("delete a/b")
    assert "a/b" not in schemas("list").out
    assert json.loads(schemas("delete a/b --permanent --yes --json").out)["versions"] == [1, 2]
    schemas("delete a/b --permanent --yes", code=1)


def test_incompatible_schema_is_refused_until_the_level_allows_it(schemas):
    schemas("create strict order.avsc", avro(ID))

    reason = "The field price is new and has no default. Add a default to it."
    said = schemas("check strict order.avsc", avro(ID, {"name": "price", "type": "int"}), code=1).out
    assert said.splitlines() == ["It is not compatible with version 1 (level BACKWARD).", reason]
    assert reason in schemas("create strict order.avsc", code=1).err
    schemas("alter strict --compatibility none")
    schemas("alter strict --mode readonly")
    assert "read-only" in schemas("create strict order.avsc", code=1).err
    schemas("alter strict --mode readwrite")
    assert "version 2" in schemas("create strict order.avsc").err
    assert "not valid" in schemas("check new --allow-new order.avsc", "{", code=1).err


def test_unknown_subject_is_neither_checked_nor_altered(schemas, registry):
    schemas("create invoices-value order.avsc", avro(ID))
    schemas("create :.staging:invoices-key order.avsc")

    for name in ("invoice-value", "invoices.value", "shop.Order"):
        for line in (f"check {name} --json order.avsc", f"alter {name} --compatibility full"):
            said = schemas(line, code=1)
            assert (said.out, "If it is new, add --allow-new" in said.err) == ("", True)
        assert RegistryClient(registry, timeout_s=60, tls=None).get(f"/config/{name}") is None
    assert "Did you mean invoices-value?" in schemas("check invoice-value order.avsc", code=1).err
    schemas("alter :.stagin: --mode readonly", code=1)
    schemas("alter :.staging: --compatibility full")


def test_new_subject_is_checked_and_gets_its_level_with_allow_new(schemas, registry):
    assert "compared with nothing" in schemas("check bills-value --allow-new order.avsc", avro(ID)).err
    schemas("alter bills-value --compatibility full --allow-new")

    assert RegistryClient(registry, timeout_s=60, tls=None).get("/config/bills-value")["compatibilityLevel"] == "FULL"


def test_schema_in_a_wrapper_is_checked_and_created(schemas):
    def wrapper(kind):
        return json.dumps({"schemaType": "JSON", "schema": json.dumps({"type": kind})})

    schemas("create wrapped request.json", wrapper("integer"))
    described = schemas("describe wrapped --json").out

    assert json.loads(json.loads(described)["schema"]) == {"type": "integer"}
    assert "Nothing was changed" in schemas("create wrapped described.json", described).err
    schemas("check wrapped --type json request.json", wrapper("string"), code=1)


def test_schema_refers_to_another_subject(schemas):
    schemas("create referred order.avsc", avro(ID))
    schemas("create referring --reference Order=referred:1 list.avsc", '{"type": "array", "items": "Order"}')

    assert "Order=referred:1" in schemas("describe referring").out
    schemas("delete referred", code=1)


def test_permanent_deletion_needs_a_confirmation(schemas, monkeypatch):
    schemas("create precious order.avsc", avro(ID))
    monkeypatch.setattr("sys.stdin", io.StringIO("yes\n"))

    assert "nothing was changed" in schemas("delete precious --permanent", code=1).err
    schemas("describe precious")


def test_neither_the_type_nor_the_registry_is_guessed(schemas, command):
    assert "--type" in schemas("create unclear order.json", '{"type": "string"}', code=2).err
    schemas("create unclear --type avro order.json")
    assert "--schema-registry" in command("schemas delete unclear", code=2).err


# --- chosen fields ---


def test_list_shows_the_chosen_fields_behind_a_long_envelope(node, console):
    order = '{"schema": "%s", "payload": {"price": 12.50, "by": "<b>", "items": [{"n": 1}, {"n": null}]}}'
    write(node, "wrapped", [(None, order % ("x" * 10_000)), (None, "no JSON"), (None, None), (None, "{}")])
    fields = {"payload.price": "12.50", "payload.by": "<b>", "payload.items[].n": "1, null", "other": None}

    found = [each["fields"] for each in messages(console, "wrapped", fields=", ".join(fields))]
    page = console.page("/topics/wrapped?fields=payload.by&count=2")

    assert found == [fields, None, None, dict.fromkeys(fields)]
    assert '<span data-name="payload.by">&lt;b&gt;</span>' in console.page("/topics/wrapped?fields=payload.by")
    assert "fields=payload.by" in re.search(r'href="([^"]*)">← Older', page)[1]
    assert console.refusal("/topics/wrapped?fields=a,b,c,d,e,f,g,h,i")[0] == 400


def test_chosen_fields_are_found_in_values_with_a_schema(node, registry, console):
    serialize = AvroSerializer(SchemaRegistryClient({"url": registry}), avro(ID, NOTE))
    write(node, "noted", [(None, serialize({"id": 7, "note": "a"}, SerializationContext("noted", MessageField.VALUE)))])

    assert messages(console, "noted", fields="note,id")[0]["fields"] == {"note": "a", "id": "7"}


def test_range_of_times_is_a_filter_in_commands_pages_and_files(node, command, console):
    now_ms, ages = time.time_ns() // 1_000_000, ["90", "50", "80", "40", "5", "45", "2", "35"]
    node.create("late")
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for batch in (ages[:3], ages[3:4], ages[4:5], ages[5:]):
        for age in batch:
            producer.produce("late", age, timestamp=now_ms - int(age) * 60_000)
        assert producer.flush(60) == 0

    def shown(query):
        return [each["value"]["text"] for each in console.view(f"/topics/late?{query}")["messages"]]

    wanted, file = ["50", "40", "45", "35"], console.page("/topics/late/download?time=-60m&until=-30m")
    assert command("consume late --from -60m --until -30m").out.split() == shown("time=-60m&until=-30m") == wanted
    assert [json.loads(line)["value"] for line in file.splitlines()] == wanted
    assert command("consume late --from -42m").out.split() == shown("time=-42m") == ["40", "5", "2", "35"]
    assert command("consume late --until -60m").out.split() == shown("until=-60m")[::-1] == ["90", "80"]
    as_kcat = f"-C -t late -e -o s@{now_ms - 3_600_000} -o e@{now_ms - 1_800_000}"
    assert (
        command(as_kcat).out.split()
        == command("consume late -g late --from -60m --until -30m").out.split()
        == ages[1:4]
    )


def test_condition_finds_the_same_records_in_the_command_and_the_console(node, command, console, schemas, registry):
    schemas(
        "create paid-value order.avsc", avro({"name": "total", "type": "long"}, {"name": "status", "type": "string"})
    )
    orders = [json.dumps({"total": total, "status": status}) for total in (7, 70) for status in ("paid", "new")]
    Path("orders.jsonl").write_text("\n".join(orders))
    command("produce paid --file orders.jsonl -r", registry)
    command("produce paid --file orders.jsonl -r", "")
    condition = "total>50 && status!=paid"

    found = console.view(f"/topics/paid?find_in=field&find={quote(condition)}")["messages"]
    printed = command("consume paid --json -r", registry, "--where", condition).out
    without_registry = command("consume paid --where", condition)

    assert len(found) == 2
    assert {json.loads(line)["offset"] for line in printed.splitlines()} == {each["offset"] for each in found}
    assert (without_registry.out, "--schema-registry" in without_registry.err) == (orders[3] + "\n", True)
    assert "4 values could not be searched" in without_registry.err
    for note in (
        command("consume paid -r", registry, "--where", "totl>50 || status=new").err,
        *console.view("/topics/paid?find=totl%3E50")["notes"],
    ):
        assert note.strip() == "No searched record has the field totl."
    assert "not understood" in command("consume paid --where", "a=1 & b=2", code=2).err
    assert "would skip" in command("consume paid -g paid --where", condition, code=2).err


def test_page_keeps_a_mistyped_time_and_forgets_the_place_of_a_single_message(node, console):
    node.create("single", "ab")

    assert 'value="21:22"' in (page := console.page("/topics/single?time=21:22")) and "must look like" in page
    assert "Oldest first" in console.page(f"/topics/single?time={quote('2020-01-01 01:30:00.250 GMT+5:30')}")
    form = re.search(
        r"<form><div class=.bar search.*?</form>", console.page("/topics/single?partition=0&offset=1&count=1")
    )
    assert 'value="1"' not in form[0] and re.search(r'value="25" selected', form[0])


def test_file_of_a_page_has_the_messages_that_it_shows(node, console):
    node.create("undone", "abcd")
    node.begin("undone", "ef")
    node.abort("undone")
    link = re.search(r'id="page-files".*?href="([^"]*)"', console.page("/topics/undone?count=3"))[1]
    node.write("undone", "g")

    assert [json.loads(line)["value"] for line in console.page(html.unescape(link)).splitlines()] == ["d", "e", "f"]


def test_start_time_of_a_follower_selects_among_the_stored_records_only(node, command, console):
    node.create("backlog")
    producer, has_ended = Producer({"bootstrap.servers": node.bootstrap}), threading.Event()

    def write(value, age_ms):
        producer.produce("backlog", value, timestamp=time.time_ns() // 1_000_000 - age_ms)
        assert producer.flush(60) == 0

    def write_late_records():
        try:
            wait_until(lambda: write("late", 2 * HOUR_MS) or has_ended.is_set())
        finally:
            write("last", 0)

    for value, age_ms in (("first", 0), ("old", 2 * HOUR_MS), ("second", 0)):
        write(value, age_ms)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(write_late_records)
        try:
            printed = command("consume backlog --from -1h --follow --max-messages 3").out.split()
            with urlopen(f"{console.url}/topics/backlog/events?time=-1h", timeout=DEADLINE_S) as events:
                shown = next(line for line in events if b"<details" in line)
        finally:
            has_ended.set()

    assert printed == ["first", "second", "late"]
    assert b">late<" in shown
