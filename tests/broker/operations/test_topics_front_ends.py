"""The rules of topics and settings, through commands, the console and set-up files."""

import io
import sys

import pytest
from support.processes.console_client import CHANGED, ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import NOW_MS, ThreadNode

from millstream.broker.client.offsets import commit_offsets
from millstream.broker.wire.requests import delete_records_request
from millstream.protocol.messages.topics import DeleteRecordsResponse

DAY_MS = 86_400_000
SUSPENDED = {"log.retention.check.interval.ms": str(DAY_MS)}
COMPACTED = {"cleanup.policy": "compact"}
# The settings before, the change, and what each front end says about a topic with three records of three days ago.
DELETING = [
    ({}, "retention.ms", "7", "loses 3 of its 3 offsets now"),
    ({}, "retention.bytes", "0", "loses 3 of its 3 offsets now"),
    ({}, "retention.bytes", "50", "above the limit, and loses more when producers go on"),
    ({}, "cleanup.policy", "compact", "unknown: 0 to 3 of its 3 offsets"),
    (COMPACTED | {"retention.ms": "1000"}, "cleanup.policy", "compact,delete", "loses 3 of its 3 offsets now"),
    (COMPACTED | {"min.compaction.lag.ms": str(9 * DAY_MS)}, "min.compaction.lag.ms", "0", "unknown: 0 to 3"),
    (COMPACTED, "delete.retention.ms", "1", "unknown: 0 to 3"),
]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node"), {"admin.port": str(free_ports(1)[0]), **SUSPENDED}) as node:
        yield node


@pytest.fixture
def console(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


@pytest.fixture
def command(node, message, monkeypatch):
    """With `typed`, the command runs at a terminal."""

    def call(*words, typed=None, code=0):
        with monkeypatch.context() as patch:
            patch.setattr("sys.stdin", io.StringIO(typed or ""))
            for stream in (sys.stdin, sys.stderr):
                patch.setattr(stream, "isatty", lambda: typed is not None)
            return message(*words, "-b", node.bootstrap, code=code)

    return call


@pytest.fixture
def apply(command, topic, tmp_path):
    def call(entry, *options, code=0):
        (tmp_path / "setup.yaml").write_text(f"topics:\n  {topic}: {entry}")
        return command("apply", tmp_path / "setup.yaml", *options, code=code)

    return call


def filled(node, topic, settings=None):
    node.create(topic, configs=settings)
    node.write(topic, "aab", timestamp=NOW_MS - 3 * DAY_MS)


def own(node, topic):
    return dict(node.services.metadata.image.topic_configs(topic))


@pytest.mark.parametrize(("before", "name", "value", "loss"), DELETING)
def test_people_are_asked_and_a_file_needs_consent(node, topic, console, command, apply, before, name, value, loss):
    filled(node, topic, before)
    entry = f"{{settings: {{{name}: '{value}'}}}}"

    assert loss in console.submit(f"/topics/{topic}/settings", name=name, value=value).text
    assert loss in command("configs", "alter", "topic", topic, "--set", f"{name}={value}", typed="no\n", code=1)
    assert loss in apply(entry, code=3) and "--accept-loss" in apply(entry, "--dry-run", code=3)
    assert own(node, topic) == before

    assert loss in apply(entry, "--accept-loss")
    assert own(node, topic) == before | {name: value}


@pytest.mark.parametrize(("options", "typed"), [((), None), ((), "yes\n"), (("--yes",), "")])
def test_script_or_person_who_agrees_gets_the_setting_and_the_loss(node, topic, command, options, typed):
    filled(node, topic)

    said = command("configs", "alter", "topic", topic, "--set", "retention.ms=1d", *options, typed=typed)

    assert "loses 3 of its 3 offsets" in said and own(node, topic) == {"retention.ms": str(DAY_MS)}


@pytest.mark.parametrize(
    ("change", "loss"),
    [(("--delete", "retention.ms"), "older than 7 days"), (("--append", "cleanup.policy=compact"), "newest message")],
)
def test_loss_of_a_removed_setting_or_a_longer_list_is_shown(node, topic, command, change, loss):
    filled(node, topic, {"retention.ms": "-1"})

    assert loss in command("configs", "alter", "topic", topic, *change, "--validate-only", typed="")
    assert own(node, topic) == {"retention.ms": "-1"}


def test_setting_of_all_nodes_names_the_topics_that_lose_records(tmp_path, message):
    with ThreadNode(tmp_path, SUSPENDED) as node:
        filled(node, "inheriting")
        filled(node, "own", {"retention.ms": "-1"})

        said = message("configs", "alter", "broker", "--set", "log.retention.ms=1d", "-b", node.bootstrap)

    assert "own: inheriting." in said and "inheriting loses 3 of its 3 offsets" in said


@pytest.mark.parametrize(
    ("before", "settings", "records"),
    [
        ({}, "retention.ms: 4d, retention.bytes: 100000", "abc"),
        ({}, "retention.ms: 7, cleanup.policy: 'compact,delete'", ""),
        (COMPACTED, "retention.ms: 7", "abc"),
        (COMPACTED, "cleanup.policy: 'compact,delete'", "abc"),
        (COMPACTED | {"delete.retention.ms": str(9 * DAY_MS)}, "delete.retention.ms: 4d", "abc"),
        ({"retention.ms": str(2 * DAY_MS)}, "retention.ms: 1d", "abc"),
    ],
    ids=["young", "empty", "no effect", "young compacted", "young tombstones", "expired anyway"],
)
def test_file_changes_a_setting_that_deletes_nothing(node, topic, apply, before, settings, records):
    node.create(topic, configs=before)
    node.write(topic, records, timestamp=NOW_MS - 3 * DAY_MS)

    assert "Made 1 change" in apply(f"{{settings: {{{settings}}}}}")


@pytest.mark.parametrize(("retention", "code"), [("1d", 3), ("4d", 0)])
def test_file_counts_old_records_that_share_a_segment_with_new_ones(node, topic, apply, retention, code):
    filled(node, topic)
    node.write(topic, "new")

    apply(f"{{settings: {{retention.ms: {retention}}}}}", code=code)

    assert bool(own(node, topic)) == (code == 0)


def test_file_shows_the_risks_that_need_no_acceptance(node, topic, apply):
    filled(node, topic)
    entry = "{partitions: 2, settings: {unclean.leader.election.enable: true}}"

    for said in (apply(entry, "--dry-run", code=3), apply(entry)):
        assert "not in sync can become leader" in said and "Most keys get another partition" in said
    assert "Warning" not in apply(entry)


@pytest.mark.parametrize(("policy", "is_noted"), [("compact", True), ("compact,delete", False)])
def test_retention_without_effect_gets_a_note(node, topic, console, command, apply, policy, is_noted):
    node.create(topic, configs={"cleanup.policy": policy})
    page = {"name": "retention.ms", "value": "10d", "shown": ""}

    for said in (
        command("configs", "alter", "topic", topic, "--set", "retention.ms=8d", typed=""),
        apply("{settings: {retention.ms: 9d}}"),
        console.warnings(f"/topics/{topic}/settings", **page),
    ):
        assert ("retention.ms deletes nothing" in said) == is_noted


def test_file_changes_the_harmless_settings_beside_a_deleting_one(node, topic, apply):
    filled(node, topic)

    apply("{settings: {retention.ms: 7, max.message.bytes: 5000}}", code=3)

    assert own(node, topic) == {"max.message.bytes": "5000"}


@pytest.mark.parametrize(("value", "expected"), [("7", {}), ("4d", {"retention.ms": str(4 * DAY_MS)})])
def test_start_of_a_node_shortens_a_retention_only_if_that_deletes_nothing(tmp_path, value, expected):
    (file := tmp_path / "setup.yaml").write_text("topics: {orders: {}}")
    node = ThreadNode(tmp_path, {"setup.file": str(file)})
    with node:
        node.set_up()
        node.write("orders", "abc", timestamp=NOW_MS - 3 * DAY_MS)
    file.write_text(f"topics: {{orders: {{settings: {{retention.ms: {value}}}}}}}")

    with node:
        node.set_up()
        node.apply_retention()

        assert (own(node, "orders"), node.read("orders")) == (expected, "abc")


def test_nobody_strands_the_values_of_a_compacted_topic_by_accident(node, topic, console, command, apply):
    filled(node, topic, COMPACTED)

    assert "even after a tombstone" in command("topics", "alter", topic, "-p", 2, code=1)
    assert "even after a tombstone" in console.submit(f"/topics/{topic}/partitions", partitions=2).text
    assert "would move to other partitions" in console.refusal(f"/topics/{topic}/partitions", {"partitions": 2})[1]
    assert "would move its keys" in apply("{partitions: 2}", code=3)
    assert node.client.partitions(topic) == [0]


@pytest.mark.parametrize(("settings", "records"), [({}, "abc"), (COMPACTED, "")])
def test_programs_add_partitions_where_no_value_is_stranded(node, topic, console, command, apply, settings, records):
    node.create(topic, records, configs=settings)

    command("topics", "alter", topic, "-p", 2, typed="", code=1 if records else 0)
    command("topics", "alter", topic, "-p", 3)
    console.change(f"/topics/{topic}/partitions", partitions=4)
    apply("{partitions: 5}")

    assert len(node.client.partitions(topic)) == 5


def test_deletion_counts_only_the_records_that_the_topic_still_has(node, topic, console, command):
    node.create(topic, "abcdefgh")
    commit_offsets(node.client, topic, {(topic, 0): 1})
    node.client.send_to_any(delete_records_request({(topic, 0): 6}, timeout_ms=9999), DeleteRecordsResponse)
    expected = f"Offsets in its 1 partition: 2. Offsets that {topic} has not finished: 7, including 5 of deleted"

    assert expected in command("topics", "delete", topic, typed="no\n", code=1).replace("\n", " ")
    shown = console.submit(f"/topics/{topic}/delete")

    assert expected in shown.text
    assert shown.confirm(confirm=topic) == CHANGED


@pytest.mark.parametrize(("records", "typed"), [("abc", None), ("", "")], ids=["script", "empty"])
def test_topic_is_deleted_without_a_question(node, topic, command, records, typed):
    node.create(topic, records)

    said = command("topics", "delete", topic, typed=typed)

    assert f"Deleted: {topic}" in said and ("partition: 3." in said) == bool(records)


@pytest.mark.parametrize("words", [("topics", "delete"), ("topics", "empty")])
@pytest.mark.parametrize("unsent_offset", [1, None])
def test_deletion_names_the_records_that_a_mirror_has_not_sent(node, topic, command, words, unsent_offset):
    node.create(topic, "abc")
    node.services.partitions.find_unsent_with(lambda log: unsent_offset if log.topic == topic else None)

    said = command(*words, topic, "--yes")

    assert ("not known to be sent: 2." in said) == ("mirror sends" in said) == (unsent_offset is not None)
