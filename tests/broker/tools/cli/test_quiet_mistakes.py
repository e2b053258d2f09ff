"""Commands, seed data and the console say when input is stored as something else than it seems to mean."""

import json
import shlex
from urllib.request import urlopen
from uuid import uuid4

import pytest
from support.mirrors import connected
from support.processes.broker_process import BrokerProcess
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import ThreadNode

from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.registry import RegistryClient
from millstream.broker.record_files.parsing import Encoders
from millstream.broker.setup import read_setup
from millstream.broker.setup.record_files import read_records
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.records.produce import produce

pytestmark = pytest.mark.slow

MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 18, "scale": 2}
AT = {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}, "default": 0}
ORDER = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "total", "type": MONEY}, AT]})
WRONG, DOUBTFUL = '{"total": "9,99"}\n', '{"total": 1, "at": 1700000000}\n'


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    admin, registry = map(str, free_ports(2))
    settings = {"admin.port": admin, "schema.registry.enable": "true", "schema.registry.port": registry}
    with ThreadNode(tmp_path_factory.mktemp("node"), settings) as running:
        yield running


@pytest.fixture
def console(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


@pytest.fixture
def url(node):
    return f"http://127.0.0.1:{node.settings['schema.registry.port']}"


@pytest.fixture
def topic(node, url):
    name = f"t{uuid4().hex}"
    node.create(name)
    RegistryClient(url, timeout_s=60, tls=None).ask("POST", f"/subjects/{name}-value/versions", {"schema": ORDER})
    return name


@pytest.fixture
def command(node, tmp_path, capfd):
    def call(*words, lines=None, code=0):
        if lines is not None:
            (tmp_path / "lines").write_bytes(lines if isinstance(lines, bytes) else lines.encode())
            words = (*words, "--file", tmp_path / "lines")
        capfd.readouterr()
        exit_code = run([*map(str, words), "-b", node.bootstrap])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        return output

    return call


def set_up(folder, topic, lines, subject=None):
    (folder / "order.avsc").write_text(ORDER)
    (folder / "seed").write_text(lines)
    file = folder / "setup.yaml"
    file.write_text(f"topics:\n  {topic}: {{records: seed}}\nschemas:\n  {subject or topic + '-value'}: order.avsc")
    return file


def test_wrong_value_is_refused_everywhere(node, command, console, url, topic, tmp_path):
    chosen = {"value_format": f"schema:{topic}-value"}

    for said in (
        command("apply", set_up(tmp_path, topic, DOUBTFUL + WRONG), "-r", url, code=2).err,
        command("produce", topic, "-r", url, lines=WRONG, code=1).err,
        command("produce", topic, "-r", url, "-F", "json", lines=f'{{"value": {WRONG.strip()}}}', code=1).err,
        console.refusal(f"/topics/{topic}/messages", {"value": WRONG, **chosen})[1],
        console.refusal(f"/topics/{topic}/lines", {"lines": WRONG, **chosen})[1],
    ):
        assert "field 'total' of the value is no decimal number" in said
    assert node.end_offset(topic) == 0


def test_doubtful_value_gets_one_warning_everywhere(node, command, console, url, topic, tmp_path):
    chosen = {"value_format": f"schema:{topic}-value"}

    for said in (
        command("apply", set_up(tmp_path, topic, DOUBTFUL * 2), "-r", url).err,
        command("produce", topic, "-r", url, lines=DOUBTFUL * 2).err,
        console.warnings(f"/topics/{topic}/messages", value=DOUBTFUL, **chosen),
        console.warnings(f"/topics/{topic}/lines", lines=DOUBTFUL * 2, **chosen),
    ):
        assert said.count("field 'at' of the value is stored as a time before 1974") == 1
    assert node.end_offset(topic) == 7


def test_warning_of_produce_names_the_first_line(command, url, topic):
    assert "(first in line 3)" in command("produce", topic, "-r", url, lines='{"total": 1}\n\n' + DOUBTFUL * 2).err


@pytest.mark.parametrize("lines", [WRONG, "140\n"])
def test_wrong_seed_data_does_not_stop_a_node_whose_topic_is_filled(tmp_path, lines):
    file = set_up(tmp_path, "orders", DOUBTFUL)
    settings = {"schema.registry.enable": "true", "schema.registry.port": "0", "setup.file": str(file)}
    with BrokerProcess(tmp_path, settings) as broker:
        set_up(tmp_path, "orders", lines)
    assert "line 1: the field 'at' of the value is stored" in broker.log_path.read_text()

    with BrokerProcess(tmp_path, settings) as broker, connected(broker.bootstrap) as client:
        assert end_offsets(client, [("orders", 0)]) == {("orders", 0): 1}


@pytest.mark.parametrize(
    ("subject", "is_misspelled"),
    [
        *[(each, True) for each in ("orders", "order-value", "Orders_Value", "orders-keys")],
        *[(each, False) for each in ("orders-value", "users-value", "shop.Order", "!as-written orders")],
    ],
)
def test_subject_that_nearly_belongs_to_seed_data_is_refused_with_it(tmp_path, subject, is_misspelled):
    records = read_setup(set_up(tmp_path, "orders", "{}", subject)).topics["orders"].records

    refusal = read_records(records, Encoders(None, None), 1, {}).refusal

    assert ("did you mean orders-" in str(refusal)) == is_misspelled


def test_apply_names_only_the_missing_option(command, tmp_path):
    said = command("apply", set_up(tmp_path, "orders", ""), code=2).err

    assert "add --schema-registry URL" in said
    assert "schema.registry.enable" not in said


@pytest.mark.parametrize(("side", "option"), [("key", "--key-schema-id"), ("value", "--schema-id")])
def test_decoded_export_without_a_schema_names_the_option(node, command, console, topic, side, option):
    text, number = [json.dumps({"value": "a", side: each, f"{side}_schema": 7}) + "\n" for each in ("a", 1)]

    for lines in (text, number):
        assert f"--schema-registry, with {option}" in command("produce", topic, "-F", "json", lines=lines, code=1).err
    assert f"{side}_format" in console.refusal(f"/topics/{topic}/lines", {"lines": text, "format": "json"})[1]
    command("produce", topic, "-F", "json", "--as-written", lines=text)

    assert node.read(topic) == "a"


def test_copy_example_leaves_out_aborted_records(node, command):
    [example] = [line for line in produce.__doc__.splitlines() if line.count("millstream ") == 2]
    reading, writing = [shlex.split(part)[1:] for part in example.split("|")]
    node.create(reading[1], "A")
    node.begin(reading[1], "B")
    node.abort(reading[1])

    command(*writing, lines=command(*reading).out)

    assert node.read(writing[1]) == "A"


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ('{"id":1}\n' * 2, "no key separator"),
        ("{id:1}:a", "choose another separator"),
        ('{"id":1}:a\n"a:b":c', None),
        ('{id}:a\n"b":c\n:d', None),
        ("a:\ud800b".encode("utf-16", "surrogatepass"), "damaged characters"),
        ("a:bc".encode("utf-16")[:-1], "damaged characters"),
        ("a:😀".encode("utf-16"), None),
    ],
)
def test_line_that_would_lose_its_form_is_refused(node, command, topic, lines, reason):
    said = command("produce", topic, "-K", ":", lines=lines, code=int(bool(reason))).err

    assert (reason in said and not node.end_offset(topic)) if reason else "Warning" not in said


def test_misspelled_value_of_parse_key_is_named(command):
    assert "true or false, not 'ture'" in command("produce", "t", "--property", "parse.key=ture", code=2).err


@pytest.mark.parametrize("is_terminal", [True, False])
def test_consume_hints_at_the_registry_once_on_a_terminal(node, command, url, topic, monkeypatch, is_terminal):
    node.write(topic, "A")
    command("produce", topic, "-r", url, lines='{"total": 1}\n' * 2)
    monkeypatch.setattr("sys.stdout.isatty", lambda: is_terminal)

    options = [(), ("--json",), ("-r", url), ("-r", ""), ("-n", 1)]
    hints = [command("consume", topic, *each).err.count("--schema-registry") for each in options]

    assert hints == [is_terminal, is_terminal, 0, 0, 0]


@pytest.mark.parametrize(
    ("what", "form"),
    [
        ("messages", {"value": "a", "is_null": "False", "key": "", "partition": "", "headers": ""}),
        ("lines", {"lines": "[\n 1\n]", "as_written": "on"}),
    ],
)
def test_console_does_not_warn_of_fields_that_it_can_use(node, console, topic, what, form):
    node.write(topic, "A")

    assert not console.warnings(f"/topics/{topic}/{what}", **form)


@pytest.mark.parametrize(
    ("path", "warning"),
    [
        ("/topics?order=down", "neither asc nor desc"),
        ("/topics/NAME/deletion?partiton=1", "ignored: partiton"),
        ("/?<b>=1", "has no fields"),
        ("/topics?order=desc&internal=No&filter=", None),
    ],
)
def test_console_warns_of_parameters_that_it_cannot_use(console, topic, path, warning):
    path = path.replace("NAME", topic)

    said, page = console.view(path).get("warnings"), console.page(path)

    assert warning in said[0] and warning in page if warning else said is None
    assert "<b>" not in page


@pytest.mark.parametrize(
    "path", ["/topics?internal=ture", "/topics/NAME?committed=2", "/topics/NAME/download?committed=n"]
)
def test_console_refuses_a_word_that_is_neither_true_nor_false(console, topic, path):
    with pytest.raises(OSError, match="HTTP Error 400"):
        urlopen(console.url + path.replace("NAME", topic))


def test_download_has_its_warnings_in_a_header(console, topic):
    with urlopen(f"{console.url}/topics/{topic}/download?comitted=true") as response:
        assert "ignored: comitted" in json.loads(response.headers["Millstream-Warnings"])[0]


def test_console_understands_other_words_for_true(node, console, topic):
    node.begin(topic, "A")
    node.abort(topic)

    counts = [console.page(f"/topics/{topic}/download?committed={each}").count("\n") for each in ("True", "1", "0")]

    assert counts == [0, 0, 1]


def test_csv_download_escapes_the_names_of_headers(command, console, topic):
    command("produce", topic, "-H", "a\x1b[2J\nü=1", lines="a")

    assert r'"a\x1b[2J\nü: 1"' in console.page(f"/topics/{topic}/download?type=csv")
