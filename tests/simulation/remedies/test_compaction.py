"""Logs take turns in their compaction, and health says when it falls behind."""

from __future__ import annotations

import errno
from functools import cache
from itertools import count

import pytest

from millstream.broker.health.findings import Kind
from millstream.broker.log.cleaning.log_cleaner import RETRY_MS
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.remedies.site import DIRECTORY, TOPIC

BUFFER = "log.cleaner.dedupe.buffer.size"
SETTINGS = {"log.cleaner.backoff.ms": "200", BUFFER: str(1024 * 1024), "log.message.timestamp.type": "LogAppendTime"}
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "50", "min.cleanable.dirty.ratio": "0.01"}
# Two such batches do not fit into the buffer.
KEYS_PER_BATCH = 20_000


@cache
def batch_of(first_key, key_count, value_bytes=0):
    keys = (key.to_bytes(3) for key in range(first_key, first_key + key_count))
    return build_batch([Record(offset, 0, key, bytes(value_bytes)) for offset, key in enumerate(keys)])


def send(site, records, topic=TOPIC):
    data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=0, records=records)])
    response = site.call(site.broker, ProduceRequest(acks=1, timeout_ms=5000, topic_data=[data]), 9)
    assert not response.responses[0].partition_responses[0].error_code


def log_of(site, topic=TOPIC):
    return site.broker.node._partitions.find(topic, 0).log


def start_slow_cleaner(site):
    """Each compaction takes about a second."""
    site.start(SETTINGS, nodes=1, replicas="1", topic=COMPACTED)
    site.broker.machine.disk_delays.slow_down(frozenset({"datasync"}), 0.3, path_part=".cleaned")


def warnings_during(site, batches, duration_s):
    """Sends a batch every 0.4 s. Returns the findings after each."""
    found, end_s = [], site.world.now_s + duration_s
    while site.world.now_s < end_s:
        send(site, next(batches))
        site.world.run_for(0.4)
        found.append(site.findings())
    return found


@pytest.mark.exhaustive
def test_log_with_too_many_keys_is_behind_until_the_buffer_is_raised(site):
    start_slow_cleaner(site)
    batches = (batch_of(number % 3 * KEYS_PER_BATCH, KEYS_PER_BATCH) for number in count())

    assert not any(warnings_during(site, batches, 3))
    warnings_during(site, batches, 10)
    for [finding] in warnings_during(site, batches, 3):
        assert (finding.kind, finding.partitions) == (Kind.COMPACTION_BEHIND, ("orders-0",))
        assert f"Raise {BUFFER} to 27 bytes for each key" in finding.advice

    site.run(f"millstream configs alter broker 1 --set {BUFFER}={27 * 4 * KEYS_PER_BATCH}")
    warnings_during(site, batches, 3)
    assert not any(warnings_during(site, batches, 5))


def test_node_stays_healthy_while_its_cleaner_never_rests(site):
    start_slow_cleaner(site)
    batches = (batch_of(number % 7 * 10, 10 + number % 5) for number in count())

    assert not any(warnings_during(site, batches, 12))
    assert log_of(site).compaction_count >= 10


def fail_a_compaction(site):
    periods = {"log.cleaner.backoff.ms": "5000", "log.retention.check.interval.ms": "5000"}
    site.start(SETTINGS | periods, nodes=1, replicas="1", topic=COMPACTED)
    site.broker.machine.disk.fail("write", errno.EIO, path_part=".cleaned")
    for _ in range(2):
        site.world.run_for(0.1)
        site.write()
    site.until(site.findings)


def test_failed_compaction_is_reported_until_it_succeeds(site):
    fail_a_compaction(site)

    [finding] = site.findings()
    assert (finding.kind, finding.partitions) == (Kind.COMPACTION_BEHIND, ("orders-0",))
    assert "compaction has failed" in finding.problem
    site.world.run_for(RETRY_MS / 1000 + 6)
    assert not site.findings() and log_of(site).compaction_count


def test_failed_compaction_is_not_reported_once_retention_has_deleted_the_records(site):
    fail_a_compaction(site)

    site.run(f"millstream configs alter topic {TOPIC} --set cleanup.policy=compact,delete --set retention.ms=1")
    site.until(lambda: not log_of(site).size_bytes)

    site.until(lambda: not site.findings())
    assert not log_of(site).compaction_count


@pytest.fixture
def long_compaction(site):
    """One compaction of the topic has begun, and takes half a minute."""
    site.start(SETTINGS | {"offsets.topic.num.partitions": "1"}, nodes=1, replicas="1")
    for number in range(30):
        send(site, batch_of(number % 20, 1, 900_000))
    site.run(f"millstream configs alter topic {TOPIC} --set segment.ms=50")
    site.world.run_for(0.1)
    site.write()
    site.broker.machine.disk_delays.slow_down(frozenset({"read"}), 0.4, path_part=f"{DIRECTORY}/{0:020}.log")
    site.run(f"millstream configs alter topic {TOPIC} --set cleanup.policy=compact")
    site.world.run_for(2)
    assert log_of(site) in site.broker.node._housekeeping.compactions.cleaner.running


@pytest.mark.usefixtures("long_compaction")
def test_small_log_is_compacted_during_the_compaction_of_a_large_one(site):
    site.run("millstream topics create small -p 1 -r 1 -c cleanup.policy=compact -c max.compaction.lag.ms=100")
    for _ in range(2):
        send(site, batch_of(0, 1), "small")

    site.until(lambda: len(site.broker.records("small", 0)) == 1)
    assert not log_of(site).compaction_count

    site.until(lambda: log_of(site).compaction_count or site.findings())
    assert not site.findings(), "a large log is not behind"
    assert len(site.broker.records(TOPIC, 0)) == 22


@pytest.mark.exhaustive
@pytest.mark.usefixtures("long_compaction")
def test_stop_during_a_pause_leaves_no_files_of_the_paused_compaction(site):
    machine = site.broker.machine
    site.until(lambda: any(name.endswith(".cleaned") for name in machine.disk.list(DIRECTORY)))
    site.run("millstream topics create small -p 1 -r 1 -c cleanup.policy=compact -c max.compaction.lag.ms=100")
    send(site, batch_of(0, 1), "small")
    machine.disk_delays.slow_down(frozenset({"datasync"}), 3, path_part=f"small-0/{0:020}.log")
    site.world.run_for(1.5)
    assert any(name.endswith(".cleaned") for name in machine.disk.list(DIRECTORY))

    site.stop(1)

    assert not [name for name in machine.disk.list(DIRECTORY) if name.endswith(".cleaned")]
