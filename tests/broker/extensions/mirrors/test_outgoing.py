"""A mirror that copies topics of this cluster to another one, as a producer."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Message, TopicPartition
from support.mirrors.commands import delete_mirrors
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import consumer, create_topic, deliver, producer, read_partition, take
from support.waiting import wait_until

import millstream
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow
TIMEOUT_S = 60.0


@pytest.fixture(scope="module")
def here(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    with BrokerProcess(tmp_path_factory.mktemp("here")) as node:
        yield node


@pytest.fixture(scope="module")
def there(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    with BrokerProcess(tmp_path_factory.mktemp("there")) as node:
        yield node


@pytest.fixture(autouse=True)
def without_earlier_mirrors(here: BrokerProcess) -> Iterator[None]:
    yield
    delete_mirrors(here.bootstrap)


def send(name: str, here: BrokerProcess, there: BrokerProcess) -> None:
    """Copy the topics that begin with `name`."""
    create = ["mirrors", "create", name, "--to", there.bootstrap, "--topics", f"{name}.*", "-b", here.bootstrap]
    assert not run([*create, "--set", "mirror.metadata.refresh.interval.ms=200", "--set", "fetch.wait.max.ms=200"])


def committed_records(node: BrokerProcess, topic: str, partition: int = 0) -> list[Message]:
    return read_partition(node.bootstrap, topic, partition, isolation_level="read_committed")


def content(records: list[Message]) -> list[Any]:
    return [(each.key(), each.value(), each.headers(), each.timestamp()) for each in records]


def committed_offset(node: BrokerProcess, group: str, topic: str) -> int:
    client = consumer(node.bootstrap, group_id=group)
    [found] = client.committed([TopicPartition(topic, 0)], TIMEOUT_S)
    client.close()
    offset: int = found.offset
    return offset


def test_committed_records_arrive_as_they_were_written(here: BrokerProcess, there: BrokerProcess) -> None:
    topic = "records"
    create_topic(here.bootstrap, topic, 2, configs={"retention.ms": "99999999"})
    writer = producer(here.bootstrap, transactional_id="writer")
    writer.init_transactions(TIMEOUT_S)
    for number in range(9):
        writer.begin_transaction()
        records = [{"key": b"%d" % each, "value": b"%d" % number, "partition": 1} for each in range(10)]
        deliver(writer, topic, records)
        if number % 3 == 2:
            writer.abort_transaction(TIMEOUT_S)
        else:
            writer.commit_transaction(TIMEOUT_S)
    special = [
        {"key": None, "value": None, "timestamp": 1_600_000_000_000},
        {"key": b"", "value": b"", "headers": [("one", b"1"), ("one", None), ("two", b"")]},
        {"key": b"large", "value": bytes(300_000)},
    ]
    deliver(producer(here.bootstrap), topic, [{**each, "partition": 0} for each in special])

    send(topic, here, there)

    for partition, count in ((0, 3), (1, 60)):
        wait_until(lambda partition=partition, count=count: len(committed_records(there, topic, partition)) == count)
        expected = content(committed_records(here, topic, partition))
        assert content(committed_records(there, topic, partition)) == expected


def test_groups_go_on_at_the_same_record(here: BrokerProcess, there: BrokerProcess) -> None:
    topic = "groups"
    create_topic(here.bootstrap, topic)
    writer = producer(here.bootstrap, transactional_id="writer of groups")
    writer.init_transactions(TIMEOUT_S)
    for number in range(20):
        writer.begin_transaction()
        deliver(writer, topic, [{"value": b"%d" % (number * 10 + each)} for each in range(10)])
        writer.commit_transaction(TIMEOUT_S)
    reader = consumer(here.bootstrap, group_id="groups", enable_auto_commit=False)
    reader.subscribe([topic])
    take(reader, 125)
    reader.commit(asynchronous=False)
    reader.close()

    send(topic, here, there)

    wait_until(lambda: committed_offset(there, "groups", topic) >= 0)
    reader = consumer(there.bootstrap, group_id="groups")
    reader.subscribe([topic])
    assert [record.value() for record in take(reader, 75)] == [b"%d" % number for number in range(125, 200)]
    reader.close()


@pytest.mark.exhaustive
def test_nothing_is_lost_or_repeated_when_either_side_is_killed(here: BrokerProcess, there: BrokerProcess) -> None:
    topic = "killed"
    create_topic(here.bootstrap, topic)
    client = producer(here.bootstrap, linger_ms=0)
    send(topic, here, there)
    batches = [[b"%d" % (first + each) for each in range(500)] for first in range(0, 2000, 500)]
    for node, values in zip((here, there, here, there), batches, strict=True):
        deliver(client, topic, [{"value": value} for value in values])
        wait_until(lambda first=values[0]: first in {record.value() for record in committed_records(there, topic)})
        node.kill()
        node.start()

    expected = [value for values in batches for value in values]
    wait_until(lambda: len(committed_records(there, topic)) >= len(expected))
    assert [record.value() for record in committed_records(there, topic)] == expected


@pytest.mark.exhaustive
def test_copy_begins_when_its_first_transaction_was_aborted(here: BrokerProcess, there: BrokerProcess) -> None:
    """As after a failure, the target has nothing but these records, and the table of offsets is empty."""
    topic = "first"
    for node in (here, there):
        create_topic(node.bootstrap, topic)
    client = producer(there.bootstrap, transactional_id=topic)
    client.init_transactions()
    client.begin_transaction()
    deliver(client, topic, [{"value": b"aborted"}] * 10)
    client.abort_transaction()

    deliver(producer(here.bootstrap), topic, [{"value": b"%d" % number} for number in range(10)])
    send(topic, here, there)
    wait_until(lambda: len(committed_records(there, topic)) >= 10)
    assert [record.value() for record in committed_records(there, topic)] == [b"%d" % number for number in range(10)]


@pytest.mark.exhaustive
def test_status_says_for_how_long_the_target_has_lacked_records(
    here: BrokerProcess, there: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    topic = "behind"
    create_topic(here.bootstrap, topic)
    deliver(producer(here.bootstrap), topic, [{"value": b"1"}])
    send(topic, here, there)

    def behind_ms() -> int | None:
        capfd.readouterr()
        assert not run(["mirrors", "status", topic, "--json", "-b", here.bootstrap])
        found = json.loads(capfd.readouterr().out).get("topics")
        return found[0]["partitions"][0].get("behind_ms") if found else None

    wait_until(lambda: behind_ms() == 0)
    there.kill()
    deliver(producer(here.bootstrap), topic, [{"value": b"2"}])
    wait_until(lambda: (behind_ms() or 0) > 0)
    before = behind_ms()
    wait_until(lambda: (behind_ms() or 0) > (before or 0))
    there.start()
    wait_until(lambda: [record.value() for record in committed_records(there, topic)] == [b"1", b"2"])
    wait_until(lambda: behind_ms() == 0)


@pytest.mark.exhaustive
def test_topic_that_was_deleted_at_the_target_is_copied_again(here: BrokerProcess, there: BrokerProcess) -> None:
    topic = "again"
    create_topic(here.bootstrap, topic)
    deliver(producer(here.bootstrap), topic, [{"value": b"%d" % number} for number in range(10)])
    send(topic, here, there)
    wait_until(lambda: len(committed_records(there, topic)) == 10)

    assert not run(["topics", "delete", topic, "-b", there.bootstrap])
    deliver(producer(here.bootstrap), topic, [{"value": b"10"}])

    wait_until(lambda: len(committed_records(there, topic)) == 11)
    assert [record.value() for record in committed_records(there, topic)] == [b"%d" % number for number in range(11)]


@pytest.mark.exhaustive
def test_topic_with_other_records_at_the_target_is_reported(
    here: BrokerProcess, there: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    topic = "other"
    for node in (here, there):
        create_topic(node.bootstrap, topic)
        deliver(producer(node.bootstrap), topic, [{"value": node.bootstrap.encode()}])
    send(topic, here, there)

    def skipped() -> str:
        capfd.readouterr()
        assert not run(["mirrors", "status", topic, "--json", "-b", here.bootstrap])
        return str(json.loads(capfd.readouterr().out).get("skipped"))

    wait_until(lambda: "it has other records at the target, up to offset 1" in skipped())
    assert len(committed_records(there, topic)) == 1

    deliver(producer(here.bootstrap), f"{topic}-good", [{"value": b"1"}])

    def said_by_sync() -> str:
        assert run(["mirrors", "sync", topic, "-b", here.bootstrap])
        return "".join(capfd.readouterr())

    wait_until(
        lambda: "other-0 is not copied yet" in (said := said_by_sync()) and "other records at the target" in said
    )


@pytest.mark.exhaustive
def test_sync_succeeds_only_when_the_newest_topic_is_copied(here: BrokerProcess, there: BrokerProcess) -> None:
    deliver(producer(here.bootstrap), "newest-1", [{"value": b"1"}])
    create = ["mirrors", "create", "newest", "--to", there.bootstrap, "--topics", "newest.*", "-b", here.bootstrap]
    assert not run([*create, "--set", "mirror.metadata.refresh.interval.ms=3600000"])
    sync = ["mirrors", "sync", "newest", "-b", here.bootstrap]
    wait_until(lambda: not run(sync))

    deliver(producer(here.bootstrap), "newest-2", [{"value": b"%d" % number} for number in range(100)])
    wait_until(lambda: not run(sync))

    assert content(committed_records(there, "newest-2")) == content(committed_records(here, "newest-2"))


@pytest.mark.exhaustive
def test_topic_that_was_created_again_at_the_target_gets_all_records(here: BrokerProcess, there: BrokerProcess) -> None:
    """Consumers create it as soon as it was deleted (auto.create.topics.enable)."""
    topic = "replaced"
    create_topic(here.bootstrap, topic)
    deliver(producer(here.bootstrap), topic, [{"value": b"%d" % number} for number in range(3)])
    create = ["mirrors", "create", topic, "--to", there.bootstrap, "--topics", topic, "-b", here.bootstrap]
    assert not run([*create, "--set", "fetch.wait.max.ms=200"])  # the next look at the topics is in a minute
    wait_until(lambda: len(committed_records(there, topic)) == 3)

    assert not run(["topics", "delete", topic, "-b", there.bootstrap])
    create_topic(there.bootstrap, topic)
    deliver(producer(here.bootstrap), topic, [{"value": b"%d" % number} for number in range(3, 10)])

    wait_until(lambda: len(committed_records(there, topic)) >= 10)
    assert [record.value() for record in committed_records(there, topic)] == [b"%d" % number for number in range(10)]


@pytest.mark.exhaustive
def test_mistakes_of_an_operator_are_explained(
    here: BrokerProcess, there: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    create_topic(here.bootstrap, "mistakes")

    def error(*command: str) -> str:
        capfd.readouterr()
        assert run(["mirrors", *command, "-b", here.bootstrap]) != 0
        found = capfd.readouterr().err
        assert "INVALID_REQUEST" not in found
        return found

    assert "the name of a mirror has up to" in error("create", "my mirror", "--to", there.bootstrap)
    assert "no topic of this cluster matches 'mistake'" in error(
        "create", "mistakes", "--to", there.bootstrap, "--topics", "mistake"
    )
    send("mistakes", here, there)
    assert "did you mean fetch.max.bytes?" in error("alter", "mistakes", "--reset", "fetch.max.byte")
    assert "is this cluster itself" in error("create", "itself", "--from", here.bootstrap)
    wait_until(lambda: "mistakes" in topics_of(there))
    assert "gets it from a mirror here" in error("create", "circle", "--from", there.bootstrap, "--topics", "mistakes")
    for node in (here, there):
        create_topic(node.bootstrap, "independent")
    nothing = ["--from", there.bootstrap, "--topics", "independent", "--once"]
    assert "there is nothing to copy" in error("create", "once", *nothing)
    assert "there is nothing to copy" in error("create", "once", *nothing)


def topics_of(node: BrokerProcess) -> set[str]:
    return set(consumer(node.bootstrap).list_topics(timeout=TIMEOUT_S).topics)


@pytest.mark.exhaustive
def test_nothing_follows_a_gap_when_this_cluster_has_lost_records(
    there: BrokerProcess, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """Also if the topic is longer again when the node starts."""
    topic = "lost"
    node = tmp_path / "here" / "node-1"
    with millstream.Cluster(directory=tmp_path / "here") as here:
        here.produce(topic, [b"%d" % number for number in range(10)])
        here.stop()
        shutil.copytree(node, tmp_path / "older")
        here.start()
        here.produce(topic, [b"%d" % number for number in range(10, 20)])
        create = ["mirrors", "create", topic, "--to", there.bootstrap, "--topics", topic, "-b", here.bootstrap]
        assert not run([*create, "--set", "fetch.wait.max.ms=200"])
        wait_until(lambda: len(committed_records(there, topic)) == 20)
        here.stop()
        shutil.rmtree(node)
        (tmp_path / "older").rename(node)
        here.start()
        here.produce(topic, [b"another %d" % number for number in range(30)])

        assert not run([*create, "--set", "fetch.wait.max.ms=200"])

        def status() -> str:
            capfd.readouterr()
            assert not run(["mirrors", "status", topic, "-b", here.bootstrap])
            return capfd.readouterr().out

        wait_until(lambda: "this cluster has lost some of the records before offset 20" in status())
        assert len(committed_records(there, topic)) == 20


@pytest.mark.exhaustive
def test_another_node_goes_on_when_the_one_that_sends_dies(
    there: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    topic = "runner"
    values = [b"%d" % number for number in range(3000)]
    with millstream.Cluster(nodes=3) as cluster:
        cluster.create_topic(topic)
        create = ["mirrors", "create", topic, "--to", there.bootstrap, "--topics", topic, "-b", cluster.bootstrap]
        assert not run([*create, "--set", "mirror.metadata.refresh.interval.ms=200"])
        for first in range(0, 3000, 1000):
            cluster.produce(topic, values[first : first + 1000])
            wait_until(lambda first=first: len(committed_records(there, topic)) > first)
            capfd.readouterr()
            assert not run(["mirrors", "status", topic, "--json", "-b", cluster.bootstrap])
            runner = json.loads(capfd.readouterr().out)["node_id"]
            cluster.kill(runner)
            wait_until(lambda first=first: len(committed_records(there, topic)) == first + 1000)
            cluster.start(runner)
    assert [record.value() for record in committed_records(there, topic)] == values
