"""What differs between two clusters is copied or named, in both directions."""

from __future__ import annotations

import time

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from support.mirrors import connected
from support.mirrors.commands import Commands, alter, setting, values
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver, producer
from support.waiting import wait_until

from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.share_groups import share_offsets
from millstream.broker.tools.cli.app import run
from millstream.protocol.config_numbers import ResourceType

pytestmark = pytest.mark.exhaustive
OF_BROKERS = {
    "log.retention.ms": "-1",
    "log.cleaner.min.compaction.lag.ms": "604800000",
    "message.max.bytes": "3000000",
    "log.message.timestamp.type": "LogAppendTime",
    "group.share.delivery.count.limit": "9",
    "offsets.retention.minutes": "99999",
    "share.coordinator.state.topic.num.partitions": "1",
}


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    with BrokerProcess(tmp_path_factory.mktemp("source"), OF_BROKERS) as node:
        yield node.bootstrap


@pytest.fixture(scope="module")
def target(tmp_path_factory):
    with BrokerProcess(
        tmp_path_factory.mktemp("target"), {"share.coordinator.state.topic.num.partitions": "1"}
    ) as node:
        yield node.bootstrap


@pytest.fixture(params=["in", "out"])
def mirror(request, source, target, capfd):
    """Its name is that of the test's topic. `begin` creates it. It ends with the test, to stop its refreshes."""
    name = f"{request.param}-{request.node.originalname.removeprefix('test_')[:24]}"
    is_incoming = request.param == "in"
    commands = Commands(name, target if is_incoming else source, capfd)
    options = ["--from", source] if is_incoming else ["--to", target]
    commands.begin = lambda: commands.create(*options, f"--set=groups.include={name}.*")
    yield commands
    commands.run("failover")
    assert not commands.run("delete")[0]


def finish_jobs(bootstrap, group, topic, answers):
    """`answers` has the values of all jobs, each with its answer."""
    worker = ShareConsumer(
        {"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"}
    )
    worker.subscribe([topic])
    seen, deadline = set(), time.monotonic() + 60
    while seen != answers.keys():
        assert time.monotonic() < deadline
        for message in worker.poll(0.2):
            worker.acknowledge(message, answers[message.value()])
            seen.add(message.value())
    worker.commit_sync()
    worker.close()


def test_settings_of_brokers_are_copied_or_named(mirror, source, target):
    create_topic(source, mirror.name, configs={"cleanup.policy": "compact"})
    alter(source, "client-metrics", "latencies", "interval.ms=60000")
    assert not run(["quotas", "set", "producer_byte_rate=1000000", "--client", "billing", "-b", source])
    mirror.begin()

    said = mirror.wait_until_synced()

    keys = ("retention.ms", "min.compaction.lag.ms", "max.message.bytes", "cleanup.policy")
    assert [setting(target, mirror.name, key) for key in keys] == ["-1", "604800000", "3000000", "compact"]
    for text in (
        f"message.timestamp.type of {mirror.name}: it is LogAppendTime at the source, and CreateTime at the copy",
        "broker setting offsets.retention.minutes: it is 99999 at the source",
        "quota producer_byte_rate=1000000 of client-id billing",
        "client metrics latencies: subscriptions are not copied",
    ):
        assert text in said
        mirror.wait_for_remark(text)
    alter(source, "topic", mirror.name, "segment.ms=3600000")
    wait_until(lambda: setting(target, mirror.name, "segment.ms") == "3600000")


def test_queue_keeps_its_settings_and_does_not_repeat_finished_jobs(mirror, source, target):
    name, waiting = mirror.name, f"{mirror.name}-waiting"
    create_topic(source, name)
    create_topic(source, f"dlq.{name}", configs={"errors.deadletterqueue.group.enable": "true"})
    alter(source, "group", name, "share.auto.offset.reset=earliest", f"errors.deadletterqueue.topic.name=dlq.{name}")
    alter(source, "group", waiting, "share.delivery.delay.enable=true")
    deliver(producer(source, linger_ms=200), name, [{"value": b"%d" % number} for number in range(5)])
    finish_jobs(source, name, name, {b"%d" % number: AcknowledgeType.ACCEPT for number in range(5)})
    mirror.begin()

    assert f"the cluster of the copy has no topic dlq.{name}" in mirror.wait_until_synced()

    assert setting(target, name, "errors.deadletterqueue.topic.name", ResourceType.GROUP) == f"dlq.{name}"
    assert setting(target, name, "share.delivery.count.limit", ResourceType.GROUP) == "9"
    assert setting(target, waiting, "share.delivery.delay.enable", ResourceType.GROUP) == "true"
    mirror.wait_until_synced()
    with connected(target) as client:
        assert share_offsets(client, name)[name, 0].start == 5
    code, said = mirror.run("verify")
    assert code == 3
    assert f"the cluster of the copy has no topic dlq.{name}" in said


def test_finished_jobs_after_an_unfinished_one_are_named(mirror, source):
    name = mirror.name
    create_topic(source, name)
    alter(source, "group", name, "share.auto.offset.reset=earliest")
    deliver(producer(source, linger_ms=200), name, [{"value": b"%d" % number} for number in range(3)])
    answers = {b"0": AcknowledgeType.RELEASE, b"1": AcknowledgeType.ACCEPT, b"2": AcknowledgeType.ACCEPT}
    finish_jobs(source, name, name, answers)
    mirror.begin()
    remark = f"finished jobs of {name} in {name}-0: the group has finished 2 records after offset 0"
    mirror.wait_for_remark(remark)
    mirror.wait_until_synced()
    assert f"Differs: {remark}" in mirror.run("verify")[1]


def test_topic_that_exists_at_the_target_never_gets_a_shorter_retention(source, target, capfd):
    create_topic(source, "archive", configs={"retention.ms": "99999999"})
    create_topic(target, "archive", configs={"retention.ms": "-1"})
    mirror = Commands("archive", source, capfd)
    mirror.create("--to", target, "--set=groups.include=none")
    mirror.wait_for_remark("retention.ms of archive: it is 99999999 at the source, and -1 at the copy")
    assert setting(target, "archive", "retention.ms") == "-1"
    assert setting(target, "archive", "max.message.bytes") == "3000000"


def test_paused_copy_gets_the_last_offsets_when_it_is_promoted(source, target, capfd):
    deliver(producer(source), "paused", [{"value": b"1"}, {"value": b"2"}])
    mirror = Commands("paused", target, capfd)
    mirror.create("--from", source, "--set=groups.include=paused")
    wait_until(lambda: len(values(target, "paused")) == 2)
    assert not mirror.run("pause")[0]
    with connected(source) as there, connected(target) as here:
        commit_offsets(there, "paused", {("paused", 0): 2})
        assert not mirror.run("promote")[0]
        assert committed_offsets(here, "paused") == {("paused", 0): 2}
