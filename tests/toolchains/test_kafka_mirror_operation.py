"""What operators and programs see of a mirror of Apache Kafka: refusals, groups, a new password, and restarts."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion
from support.mirrors import QUICK, Mirrored, connected, end_offsets, stored_batches
from support.processes.cluster_waits import wait_for_markers
from support.processes.confluent import (
    consumer,
    create_topic,
    deliver,
    delivery_error,
    producer,
    read_partition,
    take,
)
from support.processes.secure_broker import ALICE, SCRAM_PASSWORD
from support.toolchains.plain_kafka import PlainKafka
from support.toolchains.secure_kafka import SecureKafka
from support.waiting import wait_until

import millstream
from millstream.broker.client.mirrors import MirrorStatus, describe_mirrors
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.topics import delete_topic
from millstream.broker.tools.cli.app import run

TIMEOUT_S = 60.0
OFTEN = [argument for name, value in QUICK.items() for argument in ("--set", f"{name}={value}")]
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
pytestmark = pytest.mark.toolchain


def produce(bootstrap: str, topic: str, count: int = 10) -> None:
    deliver(producer(bootstrap), topic, [{"value": b"%d" % number} for number in range(count)])


def committed_values(bootstrap: str, topic: str) -> list[tuple[int, bytes | None]]:
    records = read_partition(bootstrap, topic, isolation_level="read_committed")
    return [(record.offset(), record.value()) for record in records]


def reasons(status: MirrorStatus) -> str:
    return "\n".join(f"{each.name}: {each.why}" for each in status.skipped)


def test_copy_accepts_writes_when_it_is_complete(mirrored: Mirrored) -> None:
    create_topic(mirrored.source, "complete")
    produce(mirrored.source, "complete")
    mirrored.copy("complete")
    assert delivery_error(producer(mirrored.target), "complete", value=b"refused").name() == "POLICY_VIOLATION"
    assert end_offsets(mirrored.target, "complete") == [10]
    mirrored.pause("complete")
    produce(mirrored.source, "complete", 5)
    assert mirrored.change("promote").refusals == ["complete-0: 5 records are not copied yet"]
    mirrored.change("resume")
    mirrored.wait_until_copied("complete")
    mirrored.stop("promote", "complete")
    produce(mirrored.target, "complete", 3)
    numbers = [*range(10), *range(5), *range(3)]
    assert [value for _, value in committed_values(mirrored.target, "complete")] == [b"%d" % n for n in numbers]


def test_committed_records_are_equal_when_others_were_aborted(mirrored: Mirrored) -> None:
    create_topic(mirrored.source, "aborted")
    client = producer(mirrored.source, transactional_id="aborts")
    client.init_transactions(TIMEOUT_S)
    for number in range(9):
        client.begin_transaction()
        deliver(client, "aborted", [{"value": b"%d-%d" % (number, each)} for each in range(5)])
        client.abort_transaction(TIMEOUT_S) if number % 3 == 0 else client.commit_transaction(TIMEOUT_S)
    wait_for_markers(mirrored.source, "aborted")
    mirrored.copy("aborted")
    found = committed_values(mirrored.target, "aborted")
    assert found == committed_values(mirrored.source, "aborted")
    assert len(found) == 30


def test_group_keeps_its_offsets_while_it_has_members_at_the_copy(mirrored: Mirrored) -> None:
    partition = ("used", 0)
    create_topic(mirrored.source, "used")
    produce(mirrored.source, "used", 100)
    mirrored.copy("used")
    reader = consumer(mirrored.target, group_id="active")
    reader.subscribe(["used"])
    reader.commit(take(reader, 10)[-1], asynchronous=False)
    with connected(mirrored.source) as there, connected(mirrored.target) as here:
        commit_offsets(there, "active", {partition: 90})
        mirrored.wait(lambda status: "active: it has members at the copy" in reasons(status), "the group")
        assert committed_offsets(here, "active") == {partition: 10}
        reader.close()
        mirrored.wait(lambda _: committed_offsets(here, "active") == {partition: 90}, "the offset")


def test_offset_beyond_the_end_of_the_copy_is_reported(mirrored: Mirrored) -> None:
    create_topic(mirrored.source, "beyond")
    produce(mirrored.source, "beyond")
    with connected(mirrored.source) as there, connected(mirrored.target) as here:
        commit_offsets(there, "beyond", {("beyond", 0): 15})
        mirrored.create("beyond")
        why = "it is 15, and records are only copied up to 10"
        mirrored.wait(lambda status: why in reasons(status), "the offset")
        assert committed_offsets(here, "beyond") == {("beyond", 0): 10}


def test_nothing_is_overwritten_when_only_kafka_has_some_records(kafka: PlainKafka, mirrored: Mirrored) -> None:
    create_topic(kafka.bootstrap, "split")
    produce(kafka.bootstrap, "split")
    mirrored.copy("split")
    mirrored.pause("split")
    produce(kafka.bootstrap, "split", 50)
    kafka.kill()
    try:
        mirrored.stop("failover", "split")
        assert [each.end_offset for each in mirrored.partitions("split")] == [10]
        produce(mirrored.target, "split", 5)
    finally:
        kafka.start()

    back = ["mirrors", "create", "back", "--to", kafka.bootstrap, "--topics", "split", "-b", mirrored.target]
    assert not run([*back, *OFTEN])
    with connected(mirrored.target) as here, connected(kafka.bootstrap) as there:
        why = "it has other records at the target, up to offset 60"
        mirrored.wait(lambda _: why in reasons(describe_mirrors(here, "back")[0]), "the other records")
        assert end_offsets(kafka.bootstrap, "split") == [60]
        delete_topic(there, "split")
        expected = [value for _, value in committed_values(mirrored.target, "split")]
        mirrored.wait(lambda _: values_if_any(kafka.bootstrap, "split") == expected, "all records")


def values_if_any(bootstrap: str, topic: str) -> Sequence[bytes | None]:
    """Empty while the topic does not exist."""
    if topic not in consumer(bootstrap).list_topics(timeout=TIMEOUT_S).topics:
        return []
    return [value for _, value in committed_values(bootstrap, topic)]


def test_copy_is_readable_and_warns_of_missed_deletions_after_kafka_was_away(
    kafka: PlainKafka, mirrored: Mirrored
) -> None:
    # Kafka may forget at once which keys were deleted. By default, it keeps this for a day.
    create_topic(kafka.bootstrap, "away", configs={"cleanup.policy": "compact", "delete.retention.ms": "1"})
    deliver(producer(kafka.bootstrap), "away", [{"key": b"k", "value": b"v"}])
    mirrored.copy("away")
    mirrored.wait(lambda status: status.refreshed_ms is not None, "the settings")
    kafka.kill()
    try:
        mirrored.wait(lambda status: bool(status.topics[0].partitions[0].reason), "the source does not answer")
        assert committed_values(mirrored.target, "away") == [(0, b"v")]
        mirrored.pause("away")  # a mirror that returns before the new records misses nothing
    finally:
        kafka.start()
    deliver(producer(kafka.bootstrap), "away", [{"key": b"k"}, {"key": b"l", "value": b"v"}])
    mirrored.change("resume")
    mirrored.wait_until_copied("away")
    assert {kind for kind, _, _ in mirrored.wait_for_events("away")} == {"tombstones"}


def test_large_record_passes_a_slow_mirror(mirrored: Mirrored) -> None:
    create_topic(mirrored.source, "large", configs={"max.message.bytes": "10000000"})
    large = os.urandom(5_000_000)
    deliver(producer(mirrored.source, message_max_bytes=10_000_000), "large", [{"value": large}, {"value": b"next"}])
    began = time.monotonic()
    mirrored.copy("large", mirror_replication_throttled_rate="1000000")
    assert time.monotonic() - began >= 4
    assert [value for _, value in committed_values(mirrored.target, "large")] == [large, b"next"]


def test_copy_is_not_sent_back_to_kafka(mirrored: Mirrored) -> None:
    create_topic(mirrored.source, "circle")
    mirrored.copy("circle")
    back = ["mirrors", "create", "back", "--to", mirrored.source, "--topics", "circle", "-b", mirrored.target]
    assert not run([*back, *OFTEN])
    with connected(mirrored.target) as here:
        why = "circle: it is itself a copy, of the mirror main"
        mirrored.wait(lambda _: why in reasons(describe_mirrors(here, "back")[0]), "the copy")
    assert end_offsets(mirrored.source, "circle") == [0]


def test_copy_has_no_gap_while_its_leaders_move(kafka: PlainKafka) -> None:
    partitions = 3
    create_topic(kafka.bootstrap, "leaders", partitions)
    with millstream.Cluster(nodes=3) as target:
        mirrored = Mirrored(kafka.bootstrap, target.bootstrap)
        mirrored.create("leaders")
        for node in target.nodes:
            records = [{"value": b"%d" % number, "partition": number % partitions} for number in range(300)]
            deliver(producer(kafka.bootstrap), "leaders", records)
            target.kill(node)
            deliver(producer(kafka.bootstrap), "leaders", records)
            mirrored.wait_until_copied("leaders")
            target.start(node)
        mirrored.wait_until_readable("leaders")
        for partition in range(partitions):
            copy = stored_batches(target.bootstrap, "leaders", partition)
            assert copy == stored_batches(kafka.bootstrap, "leaders", partition)


def login(path: Path, source: SecureKafka, password: str) -> list[str]:
    path.write_text(
        "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
        f'sasl.jaas.config={SCRAM_MODULE} required username="{ALICE}" password="{password}";\n'
        f"ssl.truststore.location={source.authority}\nssl.truststore.type=PEM\n"
    )
    return ["--command-config", str(path)]


def test_new_password_copies_nothing_again(tmp_path: Path) -> None:
    with SecureKafka(tmp_path / "kafka") as source, millstream.Cluster() as target:
        plain, there, here = source.addresses["PLAINTEXT"], source.addresses["SASL_SSL"], ["-b", target.bootstrap]
        old, new = login(tmp_path / "old", source, SCRAM_PASSWORD), login(tmp_path / "new", source, "renewed")
        produce(plain, "orders")
        assert not run(["mirrors", "create", "main", "--from", there, *old, *OFTEN, *here])
        mirrored = Mirrored(plain, target.bootstrap)
        mirrored.wait_until_copied("orders")

        credential = ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096)
        change = UserScramCredentialUpsertion(ALICE, credential, b"renewed")
        admin = AdminClient({"bootstrap.servers": plain})
        [done] = admin.alter_user_scram_credentials([change]).values()
        done.result(TIMEOUT_S)
        assert not run(["mirrors", "alter", "main", *new, *here])
        produce(plain, "orders")
        mirrored.wait_until_copied("orders")
        assert stored_batches(target.bootstrap, "orders") == stored_batches(plain, "orders")


def test_sites_merge_into_kafka_and_one_continues_with_a_new_disk(kafka: PlainKafka) -> None:
    create_topic(kafka.bootstrap, "merged")
    for name in ("north", "south", "north"):
        with millstream.Cluster() as site:
            site.produce("merged", [name.encode()])
            options = ["--to", kafka.bootstrap, "--merge", "--topics", "merged"]
            assert not run(["mirrors", "create", name, *options, "-b", site.bootstrap])
            wait_until(lambda name=name: not run(["mirrors", "sync", name, "-b", site.bootstrap]))
    wait_until(lambda: len(committed_values(kafka.bootstrap, "merged")) >= 3)
    records = read_partition(kafka.bootstrap, "merged", isolation_level="read_committed")
    assert [(each.value(), each.headers()) for each in records] == [
        (name, [("mirror.site", name)]) for name in (b"north", b"south", b"north")
    ]
