"""Mirrors between two clusters of processes: equal batches, restarts, promotion and failover."""

from __future__ import annotations

import re
import socket
import urllib.request
from collections.abc import Iterator

import pytest
from confluent_kafka import Consumer
from support.mirrors import NAME, Mirrored, end_offsets, stored_batches
from support.processes.confluent import consumer, create_topic, deliver, delivery_error, producer, take
from support.waiting import wait_until

import millstream
from millstream.broker.tools.cli.app import run
from millstream.broker.wire.mirror_commands import AlterMirror

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")


@pytest.fixture
def source() -> Iterator[millstream.Cluster]:
    with millstream.Cluster() as cluster:
        yield cluster


@pytest.fixture
def target() -> Iterator[millstream.Cluster]:
    with millstream.Cluster(settings={"admin.port": 0}) as cluster:
        yield cluster


@pytest.fixture
def mirrored(source: millstream.Cluster, target: millstream.Cluster) -> Mirrored:
    return Mirrored(source.bootstrap, target.bootstrap)


def test_copy_has_equal_batches_of_all_codecs(mirrored: Mirrored) -> None:
    create_topic(mirrored.source, "orders", partitions=3)
    for codec in CODECS:
        records = [
            {
                "value": b"%d " % number * 9,
                "key": b"%d" % number,
                "headers": [("h", None), ("e", b"")],
                "partition": number % 3,
            }
            for number in range(600)
        ]
        deliver(producer(mirrored.source, compression_type=codec, linger_ms=20), "orders", records)
    mirrored.copy("orders")
    for partition in range(3):
        copy = stored_batches(mirrored.target, "orders", partition)
        assert copy == stored_batches(mirrored.source, "orders", partition)


@pytest.mark.exhaustive
def test_copy_continues_after_restarts_of_both_sides(
    source: millstream.Cluster, target: millstream.Cluster, mirrored: Mirrored
) -> None:
    client = producer(source.bootstrap)
    deliver(client, "orders", [{"value": b"first"}])
    mirrored.copy("orders")
    for end in (target.kill, target.stop):
        end()
        deliver(client, "orders", [{"value": b"while the target is away"}])
        target.start()
    for end in (source.kill, source.stop):
        end()
        source.start()
        deliver(client, "orders", [{"value": b"after a restart of the source"}])
    mirrored.wait_until_copied("orders")
    assert stored_batches(target.bootstrap, "orders") == stored_batches(source.bootstrap, "orders")


@pytest.mark.exhaustive
def test_clients_cannot_write_to_a_copy_until_it_is_promoted(mirrored: Mirrored) -> None:
    deliver(producer(mirrored.source), "orders", [{"value": b"1"}, {"value": b"2"}])
    mirrored.copy("orders")
    error = delivery_error(producer(mirrored.target), "orders", value=b"3")
    assert error.name() == "POLICY_VIOLATION"
    assert end_offsets(mirrored.target, "orders") == [2]
    mirrored.stop("promote", "orders")
    deliver(producer(mirrored.target), "orders", [{"value": b"3"}])
    assert [record.value() for record in take(_reader(mirrored.target), 3)] == [b"1", b"2", b"3"]


@pytest.mark.exhaustive
def test_promote_also_takes_topics_that_are_newer_than_the_last_refresh(
    mirrored: Mirrored, capfd: pytest.CaptureFixture[str]
) -> None:
    copy_orders_and_never_refresh(mirrored)
    for topic in ("orders-new", "orders-later"):
        deliver(producer(mirrored.source), topic, [{"value": b"%d" % number} for number in range(100)])
    promote = ["mirrors", "promote", NAME, "--topics", "orders,orders-new", "-b", mirrored.target]

    assert not run([*promote, "--dry-run"])
    assert "The source also has orders-new, which is not copied yet." in "".join(capfd.readouterr())
    assert [topic.name for topic in mirrored.status().topics] == ["orders"]

    assert not run(promote)
    assert {topic.name: topic.state for topic in mirrored.status().topics} == {
        "orders": "STOPPED",
        "orders-new": "STOPPED",
    }
    assert stored_batches(mirrored.target, "orders-new").startswith(stored_batches(mirrored.source, "orders-new"))


@pytest.mark.exhaustive
def test_promote_names_a_new_topic_that_cannot_be_copied(mirrored: Mirrored) -> None:
    copy_orders_and_never_refresh(mirrored)
    for cluster in (mirrored.source, mirrored.target):
        create_topic(cluster, "orders-twice")

    [message] = mirrored.change("promote").messages

    assert message.startswith("Not copied: topic orders-twice: a topic with this name exists here")


@pytest.mark.exhaustive
def test_sync_finds_new_topics_and_says_which_records_are_missing(
    mirrored: Mirrored, capfd: pytest.CaptureFixture[str]
) -> None:
    def said_by_sync() -> list[str]:
        assert not run(["mirrors", "sync", NAME, "-b", mirrored.target])
        return "".join(capfd.readouterr()).splitlines()

    copy_orders_and_never_refresh(mirrored)
    deliver(producer(mirrored.source), "orders-new", [{"value": b"1"}])
    said_by_sync()
    mirrored.wait_until_copied("orders-new")
    assert said_by_sync() == ["Everything is copied."]

    mirrored.pause("orders")
    deliver(producer(mirrored.source), "orders", [{"value": b"2"}, {"value": b"3"}])
    assert said_by_sync() == ["orders-0: 2 records are not copied yet", "Everything else is copied."]


def copy_orders_and_never_refresh(mirrored: Mirrored) -> None:
    deliver(producer(mirrored.source), "orders", [{"value": b"1"}])
    mirrored.create("orders.*", mirror_metadata_refresh_interval_ms="3600000")
    mirrored.wait_until_copied("orders")
    mirrored.wait(lambda status: status.refreshed_ms is not None, "the first refresh")


@pytest.mark.exhaustive
def test_failover_during_a_copy_names_the_first_offset_that_is_missing(mirrored: Mirrored) -> None:
    """The copy has records that are not durable yet, and it grows until its leader stops it."""
    count = 400
    deliver(producer(mirrored.source), "orders", [{"value": bytes(100_000)}] * count)
    mirrored.create("orders", mirror_replication_throttled_rate="2000000", fetch_max_bytes="100000")
    mirrored.wait(lambda status: status.topics[0].partitions[0].end_offset > 0, "the first records")

    [message] = mirrored.change("failover").messages

    mirrored.wait_for_partitions("orders", "STOPPED")
    copied = end_offsets(mirrored.target, "orders")[0] - 1  # without the marker of the promotion
    assert message == f"orders-0: {count - copied} records of the source are missing, from offset {copied} on"


@pytest.mark.exhaustive
def test_failover_works_when_the_source_is_gone(source: millstream.Cluster, mirrored: Mirrored) -> None:
    deliver(producer(source.bootstrap), "orders", [{"value": b"1"}])
    mirrored.copy("orders")
    source.kill()
    mirrored.stop("failover", "orders")
    deliver(producer(mirrored.target), "orders", [{"value": b"2"}])
    [status] = mirrored.partitions("orders")
    assert status.end_offset == 1


@pytest.mark.exhaustive
def test_metrics_have_the_lag_of_each_copy(target: millstream.Cluster, mirrored: Mirrored) -> None:
    deliver(producer(mirrored.source), "orders", [{"value": b"1"}])
    mirrored.copy("orders")
    [address] = re.findall(r"health and metrics are at (http://\S+)", target.log_tail(lines=1000))
    of_topic = '{mirror="main",topic="orders"}'
    expected = {f"kafka_mirror_lag_records{of_topic} 0", f"kafka_mirror_behind_seconds{of_topic} 0.0"}

    def has_both() -> bool:
        with urllib.request.urlopen(f"{address}/metrics") as response:
            return expected <= set(response.read().decode().splitlines())

    wait_until(has_both)


def _reader(bootstrap: str) -> Consumer:
    reader = consumer(bootstrap)
    reader.subscribe(["orders"])
    return reader


@pytest.mark.exhaustive
def test_failover_does_not_wait_for_the_next_attempt_to_reach_the_source(
    source: millstream.Cluster, mirrored: Mirrored
) -> None:
    deliver(producer(mirrored.source), "orders", [{"value": b"one"}])
    mirrored.copy("orders")
    pauses = dict.fromkeys(["fetch.backoff.ms", "mirror.failed.retry.max.backoff.ms"], "3600000")
    mirrored.send(AlterMirror(NAME, {**pauses, "request.timeout.ms": "3000"}))
    source.kill()
    mirrored.wait(
        lambda status: any((each.retry_in_ms or 0) > 60_000 for topic in status.topics for each in topic.partitions),
        "the next attempt is far away",
    )
    mirrored.stop("failover", "orders")
    deliver(producer(mirrored.target), "orders", [{"value": b"two"}])


@pytest.mark.exhaustive
def test_failover_does_not_wait_for_a_source_that_does_not_respond(
    source: millstream.Cluster, mirrored: Mirrored
) -> None:
    deliver(producer(mirrored.source), "orders", [{"value": b"one"}])
    hour_ms = "3600000"
    mirrored.copy("orders", request_timeout_ms=hour_ms, mirror_metadata_refresh_interval_ms=hour_ms)
    source.kill()
    host, port = mirrored.source.split(":")
    with socket.create_server((host, int(port))) as silent, silent.accept()[0]:
        mirrored.stop("failover", "orders")
