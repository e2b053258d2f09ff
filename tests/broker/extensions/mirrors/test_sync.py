"""What a mirror copies besides records: groups, partitions, settings and access control lists."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import TopicPartition
from support.mirrors.commands import delete_mirrors
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import consumer, create_topic, deliver, producer, read_partition, take
from support.processes.ports import free_ports
from support.processes.secure_broker import PLAIN_USERS
from support.waiting import wait_until

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.groups import list_groups
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.tools.cli.app import run
from millstream.protocol.config_numbers import ConfigSource

pytestmark = pytest.mark.slow
TIMEOUT_S = 60.0
# A default of the source's brokers.
RETENTION = {"retention.bytes": "1000000000000"}
WITH_ACLS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}

Status = dict[str, Any]


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    with BrokerProcess(
        tmp_path_factory.mktemp("source"), WITH_ACLS | {"log.retention.bytes": RETENTION["retention.bytes"]}
    ) as node:
        yield node


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    with BrokerProcess(tmp_path_factory.mktemp("target"), WITH_ACLS) as node:
        yield node


@pytest.fixture(autouse=True)
def without_earlier_mirrors(target: BrokerProcess) -> Iterator[None]:
    yield
    delete_mirrors(target.bootstrap)


class Mirror:
    """A mirror of the topics that begin with its name. It looks for changes all the time."""

    def __init__(self, name: str, source: BrokerProcess, target: BrokerProcess) -> None:
        self.name, self._target = name, target
        often = ["--set", "mirror.metadata.refresh.interval.ms=200", "--set", "fetch.wait.max.ms=200"]
        create = ["mirrors", "create", name, "--from", source.bootstrap, "--topics", f"{name}.*", *often]
        assert not run([*create, "-b", target.bootstrap])

    def status(self, capfd: pytest.CaptureFixture[str]) -> Status:
        capfd.readouterr()
        assert not run(["mirrors", "status", self.name, "--json", "-b", self._target.bootstrap])
        status: Status = json.loads(capfd.readouterr().out)
        return status


def committed(node: BrokerProcess, group: str, *partitions: tuple[str, int]) -> list[int]:
    client = consumer(node.bootstrap, group_id=group)
    found = client.committed([TopicPartition(*one) for one in partitions], TIMEOUT_S)
    client.close()
    return [each.offset for each in found]


def commit(node: BrokerProcess, group: str, topic: str, offset: int) -> None:
    client = consumer(node.bootstrap, group_id=group)
    client.commit(offsets=[TopicPartition(topic, 0, offset, metadata="note")], asynchronous=False)
    client.close()


def test_group_continues_at_the_copy(source: BrokerProcess, target: BrokerProcess) -> None:
    topic = "continue"
    create_topic(source.bootstrap, topic)
    deliver(producer(source.bootstrap), topic, [{"value": b"%d" % number} for number in range(1000)])
    reader = consumer(source.bootstrap, group_id="continue", enable_auto_commit=False)
    reader.subscribe([topic])
    take(reader, 500)
    reader.commit(offsets=[TopicPartition(topic, 0, 500)], asynchronous=False)
    reader.close()

    Mirror("continue", source, target)
    wait_until(lambda: committed(target, "continue", (topic, 0)) == [500])
    wait_until(lambda: len(read_partition(target.bootstrap, topic)) == 1000)

    reader = consumer(target.bootstrap, group_id="continue")
    reader.subscribe([topic])
    assert [record.value() for record in take(reader, 500)] == [b"%d" % number for number in range(500, 1000)]
    reader.close()


@pytest.mark.exhaustive
def test_group_with_members_here_keeps_its_offsets(
    source: BrokerProcess, target: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    topic = "active"
    create_topic(source.bootstrap, topic)
    deliver(producer(source.bootstrap), topic, [{"value": b"%d" % number} for number in range(100)])
    mirror = Mirror("active", source, target)
    wait_until(lambda: len(read_partition(target.bootstrap, topic)) == 100)
    reader = consumer(target.bootstrap, group_id="active", enable_auto_commit=False)
    reader.subscribe([topic])
    take(reader, 10)
    reader.commit(offsets=[TopicPartition(topic, 0, 10)], asynchronous=False)

    commit(source, "active", topic, 50)
    wait_until(lambda: "active" in {each["name"] for each in mirror.status(capfd).get("skipped", ())})
    assert committed(target, "active", (topic, 0)) == [10]
    reader.close()
    wait_until(lambda: committed(target, "active", (topic, 0)) == [50])

    commit(target, "active", topic, 70)
    wait_until(lambda: any("up to 70 at the copy" in each["why"] for each in mirror.status(capfd).get("skipped", ())))
    assert committed(target, "active", (topic, 0)) == [70]


@pytest.mark.exhaustive
def test_share_group_begins_where_it_was(source: BrokerProcess, target: BrokerProcess) -> None:
    topic = "shared"
    create_topic(source.bootstrap, topic)
    deliver(producer(source.bootstrap), topic, [{"value": b"%d" % number} for number in range(10)])
    at_source, at_target = (Client(Bootstrap(parse_addresses(each.bootstrap), TIMEOUT_S)) for each in (source, target))
    set_start_offsets(at_source, "workers", {(topic, 0): 6})
    Mirror("shared", source, target)

    wait_until(lambda: "workers" in {group.group_id for group in list_groups(at_target)})
    wait_until(lambda: [each.start for each in share_offsets(at_target, "workers").values()] == [6])
    at_source.close()
    at_target.close()


@pytest.mark.exhaustive
def test_offset_beyond_the_end_of_the_copy_is_reported(
    source: BrokerProcess, target: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    topic = "beyond"
    create_topic(source.bootstrap, topic)
    deliver(producer(source.bootstrap), topic, [{"value": b"%d" % number} for number in range(10)])
    commit(source, "beyond", topic, 15)
    mirror = Mirror("beyond", source, target)

    wait_until(lambda: committed(target, "beyond", (topic, 0)) == [10])
    wait_until(
        lambda: any(
            "it is 15, and records are only copied up to 10" in each["why"]
            for each in mirror.status(capfd).get("skipped", ())
        )
    )


@pytest.mark.exhaustive
def test_added_partitions_are_copied_from_their_first_record(source: BrokerProcess, target: BrokerProcess) -> None:
    topic = "grows"
    create_topic(source.bootstrap, topic, 3)
    Mirror("grows", source, target)
    assert not run(["topics", "alter", topic, "--partitions", "6", "-b", source.bootstrap])
    deliver(producer(source.bootstrap), topic, [{"value": b"%d" % index, "partition": index} for index in range(6)])

    wait_until(lambda: topic_partitions(target, topic) == 6)
    for index in range(6):
        wait_until(lambda index=index: len(read_partition(target.bootstrap, topic, index)) == 1)
        [record] = read_partition(target.bootstrap, topic, index)
        assert (record.value(), record.offset()) == (b"%d" % index, 0)


def topic_partitions(node: BrokerProcess, topic: str) -> int:
    client = consumer(node.bootstrap)
    count = len(client.list_topics(topic, TIMEOUT_S).topics[topic].partitions)
    client.close()
    return count


@pytest.mark.exhaustive
def test_settings_and_acls_follow_the_source(
    source: BrokerProcess, target: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    topic = "settings"
    create_topic(source.bootstrap, topic, configs={"retention.ms": "111111", "min.insync.replicas": "1"})
    mirror = Mirror("settings", source, target)

    def settings() -> dict[str, str]:
        capfd.readouterr()
        assert not run(["configs", "describe", "topic", topic, "--json", "-b", target.bootstrap])
        return {each["name"]: each["value"] for each in json.loads(capfd.readouterr().out) if each["source"] == "topic"}

    wait_until(lambda: settings() == {"retention.ms": "111111", **RETENTION})
    changes = ["--set", "retention.ms=222222", "--set", "message.timestamp.after.max.ms=5"]
    assert not run(["configs", "alter", "topic", topic, *changes, "-b", source.bootstrap])
    wait_until(lambda: settings() == {"retention.ms": "222222", **RETENTION})
    segment = ["configs", "alter", "topic", topic, "-b", source.bootstrap]
    assert not run([*segment, "--set", "segment.ms=3600000"])
    wait_until(lambda: "segment.ms" in settings())
    assert not run([*segment, "--delete", "segment.ms"])
    wait_until(lambda: settings() == {"retention.ms": "222222", **RETENTION})

    for effect in ("--allow", "--deny"):
        command = ["acls", "create", effect, f"User:{effect}", "--operation", "read", "--topic", topic]
        assert not run([*command, "-b", source.bootstrap])
    of_cluster = ["acls", "create", "--allow", "User:admin", "--operation", "alter", "--cluster"]
    assert not run([*of_cluster, "-b", source.bootstrap])

    def acls() -> str:
        capfd.readouterr()
        assert not run(["acls", "list", "--json", "-b", target.bootstrap])
        return capfd.readouterr().out

    wait_until(lambda: "User:--allow" in acls() and "User:--deny" in acls())
    assert "User:admin" not in acls()

    of_topic = ["--operation", "read", "--topic", topic]
    assert not run(["acls", "create", "--allow", "User:local", *of_topic, "-b", target.bootstrap])
    assert not run(["acls", "delete", "--allow", "User:--allow", *of_topic, "-b", source.bootstrap])
    wait_until(lambda: "User:--allow" not in acls())
    assert "User:local" in acls() and "User:--deny" in acls()
    wait_until(lambda: "revocation" in {each["kind"] for each in mirror.status(capfd)["skipped"]})


@pytest.mark.exhaustive
def test_permission_is_revoked_when_the_source_lacks_it_for_some_time(
    source: BrokerProcess, start_broker: StartBroker, capfd: pytest.CaptureFixture[str]
) -> None:
    """A broker of the source that has just started may describe older entries, or none."""
    target = start_broker(WITH_ACLS)  # mirrors of other tests would revoke it sooner
    create_topic(source.bootstrap, "revoked")
    entry = ["--allow", "User:carol", "--operation", "read", "--topic", "revoked"]
    assert not run(["acls", "create", *entry, "-b", source.bootstrap])
    create = ["mirrors", "create", "revoked", "--from", source.bootstrap, "--topics", "revoked"]
    assert not run([*create, "-b", target.bootstrap])

    def status() -> Status:
        capfd.readouterr()
        assert not run(["mirrors", "status", "revoked", "--json", "-b", target.bootstrap])
        found: Status = json.loads(capfd.readouterr().out)
        return found

    wait_until(lambda: status().get("refreshed_ms") is not None)  # the next periodic refresh is in a minute

    def is_allowed_after_sync() -> bool:
        assert not run(["mirrors", "sync", "revoked", "-b", target.bootstrap])
        capfd.readouterr()
        assert not run(["acls", "list", "--json", "-b", target.bootstrap])
        return "User:carol" in capfd.readouterr().out

    assert is_allowed_after_sync()
    assert not run(["acls", "delete", *entry, "-b", source.bootstrap])
    assert is_allowed_after_sync()
    wait_until(lambda: not is_allowed_after_sync())


@pytest.mark.exhaustive
def test_retention_is_kept_when_it_becomes_the_default_of_the_source(
    source: BrokerProcess, target: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    """Until the next refresh, the default of this cluster could delete records of a promoted copy."""
    create_topic(source.bootstrap, "kept", configs=RETENTION)
    create = ["mirrors", "create", "kept", "--from", source.bootstrap, "--topics", "kept"]
    assert not run([*create, "-b", target.bootstrap])
    assert not run(["mirrors", "sync", "kept", "-b", target.bootstrap])
    assert not run(["configs", "alter", "topic", "kept", "--delete", "retention.bytes", "-b", source.bootstrap])
    assert not run(["mirrors", "sync", "kept", "-b", target.bootstrap])
    capfd.readouterr()
    assert not run(["configs", "describe", "topic", "kept", "--json", "-b", target.bootstrap])
    found = {each["name"]: each for each in json.loads(capfd.readouterr().out)}
    assert (found["retention.bytes"]["value"], found["retention.bytes"]["source"]) == (*RETENTION.values(), "topic")


def test_last_offsets_are_copied_before_a_copy_is_promoted(source: BrokerProcess, target: BrokerProcess) -> None:
    topic = "promoted"
    create_topic(source.bootstrap, topic)
    deliver(producer(source.bootstrap), topic, [{"value": b"%d" % number} for number in range(10)])
    create = ["mirrors", "create", "promoted", "--from", source.bootstrap, "--topics", topic, "-b", target.bootstrap]
    assert not run(create)  # the next periodic refresh is in a minute
    wait_until(lambda: len(read_partition(target.bootstrap, topic)) == 10)
    commit(source, "promoted", topic, 7)

    for _ in range(2):  # the client repeats the command if it has lost the answer
        assert not run(["mirrors", "promote", "promoted", "-b", target.bootstrap])
    assert committed(target, "promoted", (topic, 0)) == [7]


@pytest.mark.exhaustive
def test_promotion_is_refused_when_this_node_cannot_log_in_to_copy_groups(
    source: BrokerProcess, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    create_topic(source.bootstrap, "login")
    plain, internal = (f"127.0.0.1:{port}" for port in free_ports(2))
    settings = {
        "listeners": f"PLAINTEXT://{plain},SASL_PLAINTEXT://{internal}",
        "inter.broker.listener.name": "SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": PLAIN_USERS,
    }
    with BrokerProcess(tmp_path, settings):
        assert not run(["mirrors", "create", "login", "--from", source.bootstrap, "--topics", "login", "-b", plain])
        assert run(["mirrors", "promote", "login", "--wait", "1", "-b", plain]) == 1
        error = capfd.readouterr().err
        assert "set sasl.mechanism.inter.broker.protocol=PLAIN, and username and password in" in error
        assert "listener.name.sasl_plaintext.plain.sasl.jaas.config" in error
        assert not run(["mirrors", "failover", "login", "-b", plain])


@pytest.mark.exhaustive
def test_copy_is_not_copied_back_to_its_source(
    source: BrokerProcess, target: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    create_topic(source.bootstrap, "circle")
    Mirror("circle", source, target)
    back = ["mirrors", "create", "back", "--from", target.bootstrap, "--topics", "circle", "-b", source.bootstrap]
    for options in (["--existing"], []):
        assert run([*back, *options]) == 1
        assert "copies circle from this cluster" in capfd.readouterr().err


@pytest.mark.exhaustive
def test_clusters_copy_topics_of_each_other_when_the_copies_have_prefixes(
    source: BrokerProcess, target: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    sides = {"west": source, "east": target}
    for name, node in sides.items():
        create_topic(node.bootstrap, "both")
        deliver(producer(node.bootstrap), "both", [{"value": name.encode()}] * 10)
        commit(node, "both", "both", 4)
    entry = ["acls", "create", "--allow", "User:west", "--operation", "read", "--topic", "both"]
    assert not run([*entry, "-b", source.bootstrap])
    often = ["--topics", ".*both", "--set", "mirror.metadata.refresh.interval.ms=200"]
    for name, other in (("west", "east"), ("east", "west")):
        create = ["mirrors", "create", f"{name}-link", "--from", sides[name].bootstrap, "--prefix", f"{name}."]
        assert not run([*create, *often, "-b", sides[other].bootstrap])
    for name, other in (("west", "east"), ("east", "west")):
        copy = f"{name}.both"
        wait_until(lambda name=name, other=other: len(read_partition(sides[other].bootstrap, f"{name}.both")) == 10)
        wait_until(lambda copy=copy, other=other: committed(sides[other], "both", (copy, 0), ("both", 0)) == [4, 4])
    assert not run(["configs", "alter", "topic", "both", "--set", "segment.ms=3600000", "-b", source.bootstrap])

    def listed(kind: str, *arguments: str) -> str:
        capfd.readouterr()
        assert not run([kind, *arguments, "--json", "-b", target.bootstrap])
        return capfd.readouterr().out

    wait_until(lambda: "3600000" in listed("configs", "describe", "topic", "west.both"))
    wait_until(lambda: '"west.both"' in listed("acls", "list"))

    def skipped_topics() -> list[str]:
        status = json.loads(listed("mirrors", "status", "west-link"))
        assert [each["name"] for each in status["topics"]] == ["west.both"]
        return [each["name"] for each in status.get("skipped", ()) if each["kind"] == "topic"]

    wait_until(lambda: skipped_topics() == ["east.both"])
    for node in sides.values():
        names = [name for name in consumer(node.bootstrap).list_topics(timeout=TIMEOUT_S).topics if "both" in name]
        assert len(names) == 2, names
    assert not run(["mirrors", "promote", "west-link", "--topics", r"west\.both", "-b", target.bootstrap])
    deliver(producer(target.bootstrap), "west.both", [{"value": b"written here"}])


@pytest.mark.exhaustive
def test_setting_is_removed_when_the_source_lacks_it_for_some_time(
    source: BrokerProcess, target: BrokerProcess
) -> None:
    """A broker of the source that has just started may describe the topic without its settings."""
    create_topic(source.bootstrap, "removed", configs={"segment.ms": "3600000"})
    create = ["mirrors", "create", "removed", "--from", source.bootstrap, "--topics", "removed"]
    assert not run([*create, "-b", target.bootstrap])  # the next periodic refresh is in a minute
    client = Client(Bootstrap(parse_addresses(target.bootstrap), TIMEOUT_S))

    def is_set_after_sync() -> bool:
        assert not run(["mirrors", "sync", "removed", "-b", target.bootstrap])
        found = describe_topics_configs(client, ["removed"])["removed"]["segment.ms"]
        return found.config_source == ConfigSource.TOPIC

    wait_until(is_set_after_sync)
    assert not run(["configs", "alter", "topic", "removed", "--delete", "segment.ms", "-b", source.bootstrap])
    assert is_set_after_sync()
    wait_until(lambda: not is_set_after_sync())
    client.close()
