"""Commands, the console, seed data and `Cluster` write and delete records by the same rules."""

import json
import re
from contextlib import closing
from functools import partial

import pytest
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import NOW_MS, ThreadNode
from support.waiting import wait_until

from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.client.transactional_producer import TransactionalProducer, encode_records
from millstream.broker.operations.imports import Import, Wish
from millstream.broker.operations.partitioners import Partitioner
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.testing.cluster_client import ClusterClient
from millstream.broker.tools.testing.host_process import ClusterError
from millstream.protocol.records import Record

KEYS = [b"customer-%d" % number for number in range(30)]
COMPACTED = {"cleanup.policy": "compact"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node"), {"admin.port": str(free_ports(1)[0])}) as running:
        yield running


class FrontEnds:
    def __init__(self, node, cluster, folder, capfd):
        self.node, self.cluster, self._folder, self._capfd = node, cluster, folder, capfd
        self.console = ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")

    def command(self, *words):
        self._capfd.readouterr()
        code, said = run([*words, "-b", self.node.bootstrap]), self._capfd.readouterr()
        assert code == 0, said.err
        return said

    def file(self, text, name="lines"):
        (self._folder / name).write_text(text)
        return str(self._folder / name)

    def places(self, topic):
        return {(each.key, each.partition) for each in self.cluster.records(topic)}

    def seed(self, topic, lines):
        records = {"file": self.file(lines), "format": "json"}
        return self.command("apply", self.file(json.dumps({"topics": {topic: {"records": records}}}), "setup.yaml"))


@pytest.fixture
def ends(node, tmp_path, capfd):
    with closing(ClusterClient(node.bootstrap)) as cluster:
        yield FrontEnds(node, cluster, tmp_path, capfd)


def fill(node, topic, partitioner, count):
    node.create(topic, partitions=count, configs=COMPACTED)
    records = [NewRecord(1, key, value) for value in (b"old", None, b"new") for key in KEYS]
    Import(node.client, topic, Wish(partitioner)).write(NewRecords.of(records))


WRITE_KEY = {
    "command": lambda ends, topic, key: ends.command("produce", topic, "--key", key, "--file", ends.file("a")),
    "message": lambda ends, topic, key: ends.console.change(f"/topics/{topic}/messages", key=key, value="a"),
    "lines": lambda ends, topic, key: ends.console.change(
        f"/topics/{topic}/lines", lines=f"{key}:a", key_separator=":"
    ),
    "cluster": lambda ends, topic, key: ends.cluster.produce(topic, [(key, "a")]),
}
IMPORT = {
    "command": lambda ends, topic, lines: ends.command("produce", topic, "-F", "json", "--file", ends.file(lines)),
    "console": lambda ends, topic, lines: ends.console.change(f"/topics/{topic}/lines", lines=lines),
    "console with format": lambda ends, to, lines: ends.console.change(
        f"/topics/{to}/lines", lines=lines, format="json"
    ),
    "seed data": FrontEnds.seed,
}


@pytest.mark.parametrize("partitioner", Partitioner)
@pytest.mark.parametrize("front_end", WRITE_KEY)
def test_key_follows_the_partitioner_of_the_topic(node, ends, topic, front_end, partitioner):
    fill(node, topic, partitioner, 6)

    WRITE_KEY[front_end](ends, topic, "customer-7")
    WRITE_KEY[front_end](ends, topic, "new")

    assert ends.places(topic) == {(key, partitioner.partition_of(key, 6)) for key in [*KEYS, b"new"]}


def test_key_of_a_compacted_topic_with_its_own_partitioner_needs_a_choice(node, ends, topic, capfd):
    node.create(topic, partitions=3, configs=COMPACTED)
    Import(node.client, topic, Wish(), partition=2).write(NewRecords.of(NewRecord(1, key, b"a") for key in KEYS * 2))

    assert run(["produce", topic, "--key", "new", "--file", ends.file("a"), "-b", node.bootstrap]) == 1
    assert re.search("records erase.*--partitioner java.*--partition NUMBER", capfd.readouterr().err)
    for what, form in (("messages", {"key": "new"}), ("lines", {"lines": "new:a", "key_separator": ":"})):
        _, reason = ends.console.refusal(f"/topics/{topic}/{what}", form)
        assert re.search('fit neither.*choose the "Partitioner for keys"', reason)
    with pytest.raises(ClusterError, match="fit neither"):
        ends.cluster.produce(topic, [("new", "a")])

    assert ends.places(topic) == {(key, 2) for key in KEYS}

    ends.command("produce", topic, "--key", "new", "--file", ends.file("a"), "--partitioner", "java")
    ends.console.change(f"/topics/{topic}/messages", key="new", value="a", partitioner="java")
    ends.console.change(f"/topics/{topic}/lines", lines="new:a", key_separator=":", partitioner="java")
    ends.cluster.produce(topic, [("new", "a")], partitioner="java")
    written = [record.partition for record in ends.cluster.records(topic) if record.key == b"new"]
    assert written == [Partitioner.JAVA.partition_of(b"new", 3)] * 4


@pytest.mark.parametrize(
    ("partitioner", "before", "after"),
    [
        (Partitioner.JAVA, 2, 3),
        (Partitioner.JAVA, 1, 3),
        (Partitioner.LIBRDKAFKA, 2, 3),
        (Partitioner.LIBRDKAFKA, 5, 2),
    ],
)
@pytest.mark.parametrize("front_end", IMPORT)
def test_export_into_other_partitions_splits_no_key(node, ends, topic, front_end, partitioner, before, after):
    fill(node, topic, partitioner, before)
    node.create(copy := f"{topic}-copy", partitions=after, configs=COMPACTED)

    IMPORT[front_end](ends, copy, ends.command("consume", topic, "--json").out)

    assert ends.places(copy) == {(key, partitioner.partition_of(key, after)) for key in KEYS}
    assert [each.value for each in ends.cluster.records(copy) if each.key == KEYS[7]] == [b"old", None, b"new"]


@pytest.mark.parametrize("front_end", IMPORT)
def test_export_into_as_many_partitions_keeps_chosen_ones(node, ends, topic, front_end):
    for name in (topic, copy := f"{topic}-copy"):
        node.create(name, partitions=3)
    records = [NewRecord(1, key, b"a", (), at % 3) for at, key in enumerate(KEYS)]
    Import(node.client, topic, Wish()).write(NewRecords.of(records))

    IMPORT[front_end](ends, copy, ends.command("consume", topic, "--json").out)

    assert ends.places(copy) == ends.places(topic)


@pytest.mark.parametrize(
    ("policy", "count", "kept"), [("compact", 3, "abcfg"), ("delete", 3, "abcdefg"), ("compact", 2, "abcdefg")]
)
@pytest.mark.parametrize("front_end", IMPORT)
def test_older_record_of_a_split_key_does_not_replace_the_newer_one(node, ends, topic, front_end, policy, count, kept):
    node.create(topic, partitions=count, configs={"cleanup.policy": policy, "retention.ms": "-1"})
    rows = [("k", 0, 9), ("k", 0, 5), ("other", 0, 1), ("k", 1, 2), ("k", 1, 3), ("other", 1, 2), ("other", 1, 1)]
    fields = {"topic": "elsewhere", "partition_count": 2, "offset": 0, "headers": []}
    lines = [
        json.dumps({**fields, "key": key, "partition": at, "timestamp": NOW_MS - 10 + time_ms, "value": value})
        for value, (key, at, time_ms) in zip("abcdefg", rows, strict=True)
    ]

    said = IMPORT[front_end](ends, topic, "\n".join(lines))

    assert b"".join(sorted(each.value for each in ends.cluster.records(topic))) == kept.encode()
    if not front_end.startswith("console"):
        assert ("are left out" in said.err) == (len(kept) < len(rows))


@pytest.mark.parametrize("front_end", ["command", "console"])
def test_export_follows_the_keys_that_the_target_has(node, ends, topic, front_end):
    fill(node, topic, Partitioner.JAVA, 2)
    fill(node, copy := f"{topic}-copy", Partitioner.LIBRDKAFKA, 3)

    IMPORT[front_end](ends, copy, ends.command("consume", topic, "--json").out)

    assert len(ends.places(copy)) == len(KEYS)


def test_deletion_before_a_time_says_where_it_ends(node, ends, topic):
    node.create(topic)
    for letters, age_ms in (("a", 9000), ("b", 0), ("cd", 9000)):
        node.write(topic, letters, timestamp=NOW_MS - age_ms)
    path, end = f"/topics/{topic}/deletion?before=time&time={NOW_MS}", f"offset 1 of {topic}-0. The messages after it"

    assert end in ends.console.preview(path).text
    assert end in ends.command("records", "delete", topic, "--to-datetime", f"@{NOW_MS}", "--yes").err

    assert node.read(topic) == "bcd"
    assert all(each in ends.console.preview(path).text for each in (end, "nothing would be deleted"))


def test_import_and_deletion_say_what_they_did(node, ends, topic):
    node.create(topic)

    assert ends.console.result(f"/topics/{topic}/lines", lines="a\nb\nc\nd") == f"Sent 4 messages to {topic}."
    shown = ends.console.result(f"/topics/{topic}/deletion", offsets='{"0": 2}', confirm=topic)
    assert shown == "Deleted the messages of 2 offsets in 1 partition."
    assert shown in ends.command("topics", "empty", topic, "--yes").err
    assert ends.console.result(f"/topics/{topic}/delete", confirm=topic) == f"Deleted the topic {topic}."


def test_copy_has_the_committed_records_after_an_open_transaction(node, ends, topic):
    node.create(topic, "abc")
    node.begin(topic, "X")
    node.write(topic, "de")
    for letter in "Yf":  # the second producer aborts the transaction of the first
        other = TransactionalProducer(node.client, f"{topic}-other")
        other.write({(topic, 0): partial(encode_records, [Record(0, NOW_MS, None, letter.encode())])})
    other.commit()
    wait_until(lambda: node.end_offset(topic) == 10)
    node.write(topic, "gh")

    path = ends.console.change(f"/topics/{topic}/duplicate", to=f"{topic}-copy", messages="true")
    wait_until(lambda: not ends.console.view(path)["copying"]["is_running"])

    assert node.read(f"{topic}-copy") == "abcdefgh"
    assert "Those of 1 open transaction are left out" in ends.console.page(path)
