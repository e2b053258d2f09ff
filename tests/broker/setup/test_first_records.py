"""First records are written once: also if a run is killed, if several runs race, and if the topic was emptied."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition
from support.processes.confluent import deliver, producer
from support.waiting import wait_until

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.connection import CLIENT_ID
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.quotas import alter_quotas
from millstream.broker.client.resumable_producer import counts_of_leaders, write_once
from millstream.broker.setup import Target, apply_setup, read_setup
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.testing import ClusterClient
from millstream.protocol.records import Record

pytestmark = pytest.mark.slow

WAIT_S = 60
LINES = [f"key{number}:value{number}" for number in range(300)]


def setup_text(topic, partitions=2):
    """Each partition needs about ten batches."""
    Path("r.txt").write_text("\n".join(LINES))
    return (
        f"topics:\n  {topic}:\n    partitions: {partitions}\n    settings: {{max.message.bytes: 1000}}\n"
        "    records: {file: r.txt, key_separator: ':'}\n"
    )


def bootstrap_of(broker):
    return Bootstrap(parse_addresses(broker.bootstrap), WAIT_S)


def messages(broker, topic):
    """All records of each partition, as a consumer gets them that also reads aborted transactions."""
    settings = {"group.id": "reader", "enable.partition.eof": True, "isolation.level": "read_uncommitted"}
    with closing(Consumer({"bootstrap.servers": broker.bootstrap, "fetch.wait.max.ms": 10, **settings})) as consumer:
        unfinished = set(consumer.list_topics(topic, WAIT_S).topics[topic].partitions)
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in unfinished])
        found = []
        while unfinished:
            message = consumer.poll(WAIT_S)
            if message.error():
                unfinished.discard(message.partition())
            else:
                found.append(message)
    return sorted(found, key=lambda message: (message.partition(), message.offset()))


def lines(broker, topic):
    return sorted((message.key() + b":" + message.value()).decode() for message in messages(broker, topic))


def test_records_are_those_that_produce_would_write(apply, broker, topic):
    records = [
        {"key": f"Zoë{n}", "value": None if n else "x", "headers": [{"key": "h", "value": "1"}]} for n in range(9)
    ]
    Path("r.json").write_text("\r\n".join(map(json.dumps, records)), encoding="utf-16")
    text = (
        f"topics:\n  {topic}: {{partitions: 3, records: {{file: r.json, format: json}}}}\n  b{topic}: {{partitions: 3}}"
    )

    assert f"write records {topic}: 9 records of r.json\n" in apply(broker, text).out

    assert run(["produce", f"b{topic}", "-f", "r.json", "-F", "json", "-b", broker.bootstrap]) == 0
    applied, produced = (
        [(each.partition(), each.offset(), each.key(), each.value(), each.headers()) for each in messages(broker, name)]
        for name in (topic, f"b{topic}")
    )
    assert len(applied) == 9
    assert applied == produced


def test_records_are_not_written_again_after_the_topic_was_emptied_or_changed(apply, broker, topic):
    apply(broker, setup_text(topic))
    assert apply(broker, setup_text(topic)) == ("", "Nothing to change.\n")
    assert lines(broker, topic) == sorted(LINES)
    assert run(["topics", "empty", topic, "--yes", "-b", broker.bootstrap]) == 0

    assert apply(broker, setup_text(topic)).out == ""
    assert apply(broker, setup_text(topic, 3)).out == f"alter topic {topic}: 3 partitions (was 2)\n"
    assert lines(broker, topic) == []


@pytest.mark.exhaustive
def test_only_a_topic_that_never_had_a_record_gets_them(apply, broker, topic):
    apply(broker, f"topics: {{{topic}: {{}}, used-{topic}: {{partitions: 2}}}}")
    Path("own.txt").write_text("own:record\n")
    assert run(["produce", f"used-{topic}", "-f", "own.txt", "-K", ":", "-b", broker.bootstrap]) == 0

    apply(broker, setup_text(topic))
    output = apply(broker, setup_text(f"used-{topic}"))

    assert lines(broker, topic) == sorted(LINES)
    assert lines(broker, f"used-{topic}") == ["own:record"]
    assert "those of r.txt are not written" in output.err


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("settings", "last", "advice"),
    [
        ("", {"valeu": "x"}, '"value"'),
        ("", {"value": "x", "partition": 1}, "no partition 1"),
        ("", {"value": "x" * 1_100_000}, "max.message.bytes"),
        ("", {"value": "x", "timestamp": 4_000_000_000_000}, "timestamp"),
        ("cleanup.policy: compact", {"value": "x"}, "needs keys"),
    ],
)
def test_record_that_the_topic_would_refuse_is_found_before_any_change(apply, broker, topic, settings, last, advice):
    Path("r.json").write_text(f'{{"key": "a", "value": "b"}}\n\n{json.dumps(last)}\n')
    text = f"topics:\n  {topic}:\n    settings: {{{settings}}}\n    records: {{file: r.json, format: json}}"

    output = apply(broker, text, code=2)

    assert output.out == ""
    assert output.err.startswith("millstream: r.json, line 3: ")
    assert advice in output.err


@pytest.mark.exhaustive
def test_file_with_the_wrong_format_is_refused_only_while_the_topic_is_empty(apply, broker, topic):
    Path("r.json").write_text("{broken")
    text = f"topics:\n  {topic}:\n    records: r.json\n"

    assert "r.json, line 1: the JSON is not valid" in apply(broker, text, code=2).err
    assert "1 record" in apply(broker, text.replace("r.json", "!as-written r.json")).out
    assert "has had records before" in "".join(apply(broker, text))


@pytest.mark.parametrize(("option", "hash_of_producer"), [("", "murmur2"), (", partitioner: librdkafka", "consistent")])
def test_keys_are_where_the_chosen_client_writes_them(apply, broker, topic, option, hash_of_producer):
    apply(broker, setup_text(topic, 3).replace("':'", f"':'{option}"))
    writer = producer(broker.bootstrap, partitioner=hash_of_producer, batch_size=900)
    deliver(writer, topic, [{"key": line.partition(":")[0], "value": "later"} for line in LINES])

    with closing(ClusterClient(broker.bootstrap)) as reader:
        assert len({(each.key, each.partition) for each in reader.records(topic)}) == len(LINES)


@pytest.mark.exhaustive
def test_records_are_complete_when_partitions_wait_for_a_later_request(apply, broker, topic):
    large = [f"key{number}:{'x' * 10_000}" for number in range(800)]
    Path("r.txt").write_text("\n".join(large))

    apply(broker, f"topics:\n  {topic}: {{partitions: 8, records: {{file: r.txt, key_separator: ':'}}}}")

    assert lines(broker, topic) == sorted(large)


def race(broker, topic, count):
    """Returns the changes of all runs."""

    def run():
        with closing(Client(bootstrap_of(broker))) as client:
            return apply_setup(setup := read_setup("s.yaml"), Target.of(client, setup, None))

    Path("s.yaml").write_text(setup_text(topic, 4))
    with ThreadPoolExecutor(count) as pool:
        runs = [pool.submit(run) for _ in range(count)]
        return [change for each in runs for change in each.result().changes]


@pytest.mark.exhaustive
def test_runs_at_the_same_time_write_each_record_once(apply, broker, topic):
    changes = race(broker, topic, 5)

    assert [change.action for change in changes].count("create") == 1
    assert lines(broker, topic) == sorted(LINES)


@pytest.mark.exhaustive
def test_runs_at_the_same_time_write_each_record_once_on_three_nodes(apply):
    with millstream.Cluster(nodes=3) as cluster:
        for topic in "abcde":
            race(cluster, topic, 3)
            assert lines(cluster, topic) == sorted(LINES)


# --- runs that stop ------------------------------------------------------------------------------------------------


@contextmanager
def run_in_the_middle(broker, topic):
    """A process that has written its first batches. A quota makes the broker stop reading its connection then."""
    Path("s.yaml").write_text(setup_text(topic))
    command = [sys.executable, "-m", "millstream", "apply", "s.yaml", "-b", broker.bootstrap, "--timeout", str(WAIT_S)]
    set_quota(broker, 1)
    before = record_count(broker, topic)
    with subprocess.Popen(command) as process:
        try:
            wait_until(lambda: record_count(broker, topic) > before)
            yield process
        finally:
            process.kill()


def record_count(broker, topic):
    with closing(Client(bootstrap_of(broker))) as client:
        [found] = client.metadata([topic]).topics
        return sum(end_offsets(client, [(topic, each.partition_index) for each in found.partitions]).values())


def set_quota(broker, rate):
    with closing(Client(bootstrap_of(broker))) as client:
        alter_quotas(client, frozenset([("client-id", CLIENT_ID)]), {"producer_byte_rate": rate})


def kill_a_run(broker, topic):
    with run_in_the_middle(broker, topic) as process:
        assert process.poll() is None
    set_quota(broker, None)
    assert not set(LINES) <= set(lines(broker, topic))


def forget_producers(broker, topic):
    command = ["configs", "alter", "broker", "-b", broker.bootstrap]
    assert run([*command, "--set", "producer.id.expiration.ms=1"]) == 0
    with closing(Client(bootstrap_of(broker))) as client:
        wait_until(lambda: not any(counts_of_leaders(client, topic, [0, 1]).values()))
    assert run([*command, "--delete", "producer.id.expiration.ms"]) == 0


def write_others(broker, topic, *options):
    others = [f"other{number}:x" for number in range(400)]
    Path("others.txt").write_text("\n".join(others))
    assert run(["produce", topic, "-f", "others.txt", "-K", ":", "-b", broker.bootstrap, *options]) == 0
    return others


@pytest.mark.exhaustive
def test_killed_run_is_completed_after_records_of_others(apply, broker, topic):
    kill_a_run(broker, topic)
    others = write_others(broker, topic)

    assert "the last" in apply(broker, setup_text(topic), "--dry-run", code=3).out
    apply(broker, setup_text(topic))

    assert lines(broker, topic) == sorted(LINES + others)


@pytest.mark.exhaustive
def test_partition_that_a_killed_run_did_not_reach_is_completed_after_others_filled_it(apply, broker, topic):
    """In a cluster, a run can end between the requests to two leaders."""
    apply(broker, setup_text(f"whole-{topic}") + f"  {topic}: {{partitions: 2}}")
    first = [
        Record(0, each.timestamp()[1], each.key(), each.value(), [])
        for each in messages(broker, f"whole-{topic}")
        if each.partition() == 0
    ]
    with closing(Client(bootstrap_of(broker))) as client:
        [producer_id] = counts_of_leaders(client, f"whole-{topic}", [0])[0]
        write_once(client, topic, producer_id, {0: first}, {}, 1000)
    others = [f"other{number}:x" for number in range(400)]
    Path("others.txt").write_text("\n".join(others))
    assert run(["produce", topic, "-f", "others.txt", "-K", ":", "-b", broker.bootstrap]) == 0

    apply(broker, setup_text(topic))

    assert lines(broker, topic) == sorted(LINES + others)


@pytest.mark.exhaustive
def test_killed_run_is_completed_after_the_broker_has_forgotten_it(apply, start_broker, topic):
    broker = start_broker({"log.retention.check.interval.ms": "100"})
    kill_a_run(broker, topic)
    others = write_others(broker, topic, "--partition", "0")
    kill_a_run(broker, topic)

    forget_producers(broker, topic)
    apply(broker, setup_text(topic))
    forget_producers(broker, topic)

    assert apply(broker, setup_text(topic)).out == ""
    assert lines(broker, topic) == sorted(LINES + others)


@pytest.mark.exhaustive
def test_killed_run_is_named_if_the_file_has_changed_since(apply, broker, topic):
    kill_a_run(broker, topic)
    text = setup_text(topic)
    Path("r.txt").write_text("new:record\n")

    output = apply(broker, text, code=3)

    assert f"line 5: topic {topic} has only a part of 300 other first records" in output.err
    assert "new:record" not in lines(broker, topic)


@pytest.mark.exhaustive
def test_run_continues_when_its_broker_is_killed(apply, start_broker, topic):
    broker = start_broker()

    with run_in_the_middle(broker, topic) as process:
        process.send_signal(signal.SIGSTOP)
        set_quota(broker, None)
        broker.kill()
        broker.start()
        assert len(lines(broker, topic)) < len(LINES)
        process.send_signal(signal.SIGCONT)
        assert process.wait(WAIT_S) == 0

    assert lines(broker, topic) == sorted(LINES)
