"""Cases in which a mirror could lose, repeat or mix up records."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition
from support.mirrors import Mirrored, connected, stored_batches
from support.mirrors.disks import exchange_disk, save_disk
from support.processes.cluster_waits import wait_for_markers
from support.processes.confluent import consumer, create_topic, deliver, delivery_error, producer, take
from support.processes.health import warning_kinds
from support.waiting import wait_until

import millstream
from millstream.broker.client.client import Client
from millstream.broker.client.configs import Alterations, alter_configs, describe_topics_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.mirrors import Outcome, send_command
from millstream.broker.client.offsets import CommittedOffset, commit_each, committed_offsets, list_offsets
from millstream.broker.client.records import delete_records
from millstream.broker.client.topics import add_partitions
from millstream.broker.extensions.mirrors.sync.group_offsets import GroupCopier
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.broker.wire.mirror_commands import AlterMirror, ChangeTopics, DeleteMirror, SyncMirror
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST

pytestmark = pytest.mark.exhaustive

PARTITION = ("orders", 0)


@pytest.fixture(scope="module")
def source() -> Iterator[millstream.Cluster]:
    with millstream.Cluster() as cluster:
        yield cluster


@pytest.fixture
def target() -> Iterator[millstream.Cluster]:
    with millstream.Cluster() as cluster:
        yield cluster


@pytest.fixture
def mirrored(source: millstream.Cluster, target: millstream.Cluster) -> Iterator[Mirrored]:
    """The source has no topics."""
    yield Mirrored(source.bootstrap, target.bootstrap)
    source.delete_topic("orders")


def produce(bootstrap: str, count: int, size: int = 10) -> None:
    deliver(producer(bootstrap), "orders", [{"value": b"%0*d" % (size, number)} for number in range(count)])


def values(bootstrap: str) -> list[tuple[int, bytes | None]]:
    """The offset and value of each record that a consumer with read_committed gets."""
    with connected(bootstrap) as client:
        start = list_offsets(client, [PARTITION], EARLIEST)[PARTITION].offset
        end = list_offsets(client, [PARTITION], LATEST, read_committed=True)[PARTITION].offset
        progress = Progress({PARTITION: start}, {PARTITION: end}, read_committed=True)
        return [(record.offset, record.value) for _, records in consume(client, progress) for record in records]


def commit(bootstrap: str, offset: int) -> None:
    with connected(bootstrap) as client:
        commit_each(client, "readers", {PARTITION: CommittedOffset(offset)})


def wait_for_ends(bootstrap: str, start_offset: int, end_offset: int) -> None:
    client, ends = consumer(bootstrap), (start_offset, end_offset)
    wait_until(lambda: client.get_watermark_offsets(TopicPartition(*PARTITION)) == ends, f"the ends are {ends}")


def write_transactions(bootstrap: str) -> None:
    client = producer(bootstrap, transactional_id="t")
    client.init_transactions()
    for number in range(9):
        client.begin_transaction()
        for record in range(5):
            client.produce("orders", b"%d-%d" % (number, record))
        client.abort_transaction() if number % 3 == 0 else client.commit_transaction()
    wait_for_markers(bootstrap, "orders")


def test_committed_records_are_equal_when_others_were_aborted(mirrored: Mirrored) -> None:
    write_transactions(mirrored.source)
    mirrored.copy("orders")
    expected = values(mirrored.source)
    assert len(expected) == 6 * 5
    assert values(mirrored.target) == expected


def test_failover_ends_open_transactions_and_forgets_producers_of_the_source(mirrored: Mirrored) -> None:
    open_one = producer(mirrored.source, transactional_id="open", transaction_timeout_ms=600_000)
    open_one.init_transactions()
    open_one.begin_transaction()
    deliver(open_one, "orders", [{"value": b"never committed"}])
    idempotent = producer(mirrored.source, enable_idempotence=True)
    deliver(idempotent, "orders", [{"value": b"%d" % number} for number in range(20)])
    mirrored.copy("orders")
    assert values(mirrored.target) == []
    mirrored.stop("failover", "orders")
    # The first producer ids of this cluster are those of the source, too.
    for _ in range(3):
        deliver(producer(mirrored.target, enable_idempotence=True), "orders", [{"value": b"local"}])
    write_transactions(mirrored.target)
    found = [value for _, value in values(mirrored.target)]
    assert found == [*(b"%d" % n for n in range(20)), *([b"local"] * 3), *(value for value in found[23:])]
    assert len(found) == 23 + 6 * 5


def test_transaction_cannot_write_to_a_copy_and_ends_without_a_marker_there(mirrored: Mirrored) -> None:
    produce(mirrored.source, 10)
    mirrored.copy("orders")
    client = producer(mirrored.target, transactional_id="t")
    client.init_transactions()
    client.begin_transaction()
    assert delivery_error(client, "orders", value=b"refused").name() == "POLICY_VIOLATION"
    client.abort_transaction()
    assert stored_batches(mirrored.target, "orders") == stored_batches(mirrored.source, "orders")


def test_compaction_leaves_the_same_holes(source: millstream.Cluster, mirrored: Mirrored) -> None:
    create_topic(source.bootstrap, "orders", configs={"cleanup.policy": "compact"})
    for _ in range(2):
        deliver(producer(source.bootstrap), "orders", [{"key": b"%d" % (n % 7), "value": b"%d" % n} for n in range(50)])
    source.compact()
    mirrored.copy("orders")
    assert values(mirrored.target) == values(mirrored.source)
    mirrored.stop("promote", "orders")
    [report] = deliver(producer(mirrored.target), "orders", [{"key": b"k", "value": b"v"}])
    assert report.offset() >= 100


def test_promotion_waits_until_everything_is_copied(mirrored: Mirrored) -> None:
    produce(mirrored.source, 10)
    mirrored.copy("orders")
    mirrored.pause("orders")
    produce(mirrored.source, 5)
    assert mirrored.change("promote").refusals == ["orders-0: 5 records are not copied yet"]
    mirrored.change("resume")
    mirrored.wait_until_copied("orders")
    mirrored.stop("promote", "orders")


def test_promotion_waits_for_partitions_that_the_source_has_got(mirrored: Mirrored) -> None:
    produce(mirrored.source, 10)
    mirrored.copy("orders", mirror_metadata_refresh_interval_ms="3600000")
    mirrored.wait(lambda found: found.refreshed_ms is not None, "the only periodic refresh")
    with connected(mirrored.source) as client:
        add_partitions(client, "orders", 2)
    deliver(producer(mirrored.source), "orders", [{"value": b"1", "partition": 1}])
    assert mirrored.change("promote").refusals == ["orders-1: 1 records are not copied yet"]
    mirrored.wait_until_copied("orders")
    mirrored.stop("promote", "orders")


@pytest.mark.parametrize("start", [15, 25], ids=["next-batch", "later-batch"])
def test_expired_records_are_counted_when_retention_overtakes_the_copy(mirrored: Mirrored, start: int) -> None:
    produce(mirrored.source, 10)
    mirrored.copy("orders")
    mirrored.pause("orders")
    for _ in range(3):
        produce(mirrored.source, 10)
    with connected(mirrored.source) as client:
        delete_records(client, {PARTITION: start})
    mirrored.change("resume")
    mirrored.wait_until_copied("orders")
    assert mirrored.wait_for_events("orders") == [("expired", 10, start)]
    assert mirrored.partitions("orders")[0].lost_records == start - 10
    wait_for_ends(mirrored.target, start, 40)
    assert values(mirrored.target) == values(mirrored.source)


def test_missed_tombstones_are_reported_after_a_long_absence(source: millstream.Cluster, mirrored: Mirrored) -> None:
    # The source may forget at once which keys were deleted. By default, it keeps this for a day.
    create_topic(source.bootstrap, "orders", configs={"cleanup.policy": "compact", "delete.retention.ms": "1"})
    deliver(producer(source.bootstrap), "orders", [{"key": b"k", "value": b"v"}])
    mirrored.copy("orders")
    mirrored.wait(lambda found: found.refreshed_ms is not None, "the settings")
    mirrored.pause("orders")
    deliver(producer(source.bootstrap), "orders", [{"key": b"k"}, {"key": b"l", "value": b"v"}])
    mirrored.change("resume")
    mirrored.wait_until_copied("orders")
    assert mirrored.wait_for_events("orders") == [("tombstones", 1, 3)]


def test_copy_follows_the_log_start_of_its_source(mirrored: Mirrored) -> None:
    produce(mirrored.source, 10)
    mirrored.copy("orders")
    with connected(mirrored.source) as client:
        delete_records(client, {PARTITION: 4})
    wait_for_ends(mirrored.target, 4, 10)


@pytest.mark.parametrize("is_noticed", [False, True])
def test_copy_is_kept_when_its_topic_is_created_again(
    is_noticed: bool, source: millstream.Cluster, mirrored: Mirrored
) -> None:
    """`is_noticed`: the mirror has found out that the topic was deleted before there is another one."""
    produce(mirrored.source, 10)
    mirrored.copy("orders")
    expected = stored_batches(mirrored.target, "orders")
    source.delete_topic("orders")
    if is_noticed:
        mirrored.wait_for_partitions("orders", "FAILED")
    produce(mirrored.source, 40)
    mirrored.wait(lambda found: "created again" in found.topics[0].reason, "the topic has failed")
    mirrored.wait_for_partitions("orders", "FAILED")
    assert stored_batches(mirrored.target, "orders") == expected


def test_new_password_of_a_mirror_copies_nothing_again(mirrored: Mirrored) -> None:
    produce(mirrored.source, 10)
    mirrored.copy("orders")
    with connected(mirrored.target) as client:
        send_command(client, AlterMirror("main", {"fetch.max.bytes": "1000"}), Outcome)
    produce(mirrored.source, 10)
    mirrored.wait_until_copied("orders")
    assert stored_batches(mirrored.target, "orders") == stored_batches(mirrored.source, "orders")


def test_setting_that_was_set_here_stays_whichever_node_copies_settings(source: millstream.Cluster) -> None:
    name, value = "segment.ms", "3600000"
    create_topic(source.bootstrap, "orders", configs={name: value})
    with (
        millstream.Cluster(nodes=2) as target,
        connected(source.bootstrap) as there,
        connected(target.bootstrap) as here,
    ):
        mirrored = Mirrored(source.bootstrap, target.bootstrap)
        mirrored.create("orders")
        runner = mirrored.wait(lambda status: status.refreshed_ms is not None, "the first refresh").node_id
        [address] = [f"{node.host}:{node.port}" for node in here.metadata([]).brokers if node.node_id != runner]

        def is_set() -> bool:
            return describe_topics_configs(here, ["orders"])["orders"][name].config_source == ConfigSource.TOPIC

        with connected(address) as other:
            send_command(other, SyncMirror("main"), Outcome)
            mirrored.wait(lambda _: is_set(), "the setting")
            alter_configs(there, ResourceType.TOPIC, "orders", Alterations(delete=[name]), validate_only=False)
            mirrored.wait(lambda _: not is_set(), "the setting is removed")
            alter_configs(here, ResourceType.TOPIC, "orders", Alterations(set={name: value}), validate_only=False)
            send_command(other, SyncMirror("main"), Outcome)
        mirrored.wait(lambda _: is_set(), "the setting of this cluster")
    source.delete_topic("orders")


def test_offsets_are_copied_although_one_partition_of_the_copy_has_no_leader(source: millstream.Cluster) -> None:
    partitions = [("orders", index) for index in range(3)]
    create_topic(source.bootstrap, "orders", 3)
    with millstream.Cluster(nodes=3) as target, connected(source.bootstrap) as there:
        commit_each(there, "readers", {one: CommittedOffset(1) for one in partitions})
        target.create_topic("orders", partitions=3, replication_factor=1)
        deliver(producer(target.bootstrap), "orders", [{"value": b"1", "partition": index} for _, index in partitions])

        def leaders(client: Client) -> list[int]:
            [topic] = client.metadata(["orders"]).topics
            return [each.leader_id for each in sorted(topic.partitions, key=lambda each: each.partition_index)]

        with connected(target.bootstrap) as client:
            target.kill(leaders(client)[0])
        skipped = list[tuple[str, str, str]]()
        copier = GroupCopier(
            parse_settings({"bootstrap.servers": source.bootstrap}), lambda *what: skipped.append(what), {"orders"}
        )
        with connected(target.bootstrap) as here:
            wait_until(lambda: leaders(here)[0] < 0)
            copier.copy_groups(there, here)
            assert committed_offsets(here, "readers") == dict.fromkeys(partitions[1:], 1)
        assert skipped == [
            ("offset", "readers in orders-0", "the partition has no leader at the copy. It is copied later")
        ]
    source.delete_topic("orders")


def test_record_larger_than_the_limits_passes_a_slow_mirror(source: millstream.Cluster, mirrored: Mirrored) -> None:
    create_topic(source.bootstrap, "orders", configs={"max.message.bytes": "10000000"})
    large = os.urandom(3_000_000)
    deliver(producer(source.bootstrap, message_max_bytes=10_000_000), "orders", [{"value": large}, {"value": b"next"}])
    began = time.monotonic()
    mirrored.copy("orders", mirror_replication_throttled_rate="1000000")
    assert time.monotonic() - began >= 2
    assert [record.value() for record in take(_assigned(mirrored.target), 2)] == [large, b"next"]


def _assigned(bootstrap: str) -> Consumer:
    client = consumer(bootstrap)
    client.assign([TopicPartition(*PARTITION, 0)])
    return client


def test_copy_fails_when_the_source_has_lost_records_until_it_is_recovered(
    tmp_path: Path, target: millstream.Cluster
) -> None:
    with millstream.Cluster(directory=tmp_path / "source") as source:
        mirrored = Mirrored(source.bootstrap, target.bootstrap)
        produce(source.bootstrap, 10)
        save_disk(source, tmp_path / "source" / "node-1", tmp_path / "older")
        produce(source.bootstrap, 10)
        mirrored.copy("orders")
        source.kill()
        shutil.rmtree(tmp_path / "source" / "node-1")
        (tmp_path / "older").rename(tmp_path / "source" / "node-1")
        source.start()
        deliver(producer(source.bootstrap), "orders", [{"value": b"another history"}])

        [status] = mirrored.wait_for_partitions("orders", "FAILED")
        assert "has lost the 10 records from offset 10 on" in status.reason
        [planned] = mirrored.send(ChangeTopics("main", "recover", dry_run=True)).messages
        assert "orders-0 loses the offsets 10 to 19" in planned
        assert len(values(target.bootstrap)) == 20
        wait_until(lambda: warning_kinds(target.bootstrap) == {"mirror_failed"})
        assert "mirrors recover" in status.reason

        mirrored.change("recover")
        mirrored.wait_for_partitions("orders")
        wait_until(lambda: not warning_kinds(target.bootstrap))
        [status] = mirrored.wait_until_copied("orders")
        assert [(event.kind, event.offset, event.end_offset) for event in status.events] == [("cut", 10, 20)]
        assert stored_batches(target.bootstrap, "orders") == stored_batches(source.bootstrap, "orders")


@pytest.mark.parametrize("had_topic", [True, False])
def test_copy_goes_on_by_itself_when_the_source_has_its_disk_again(
    had_topic: bool, tmp_path: Path, target: millstream.Cluster
) -> None:
    """Meanwhile, the source runs with an older disk, which lacks some of the records or the whole topic."""
    with millstream.Cluster(directory=tmp_path / "source") as source:
        mirrored, disk = Mirrored(source.bootstrap, target.bootstrap), tmp_path / "source" / "node-1"
        if had_topic:
            produce(source.bootstrap, 10)
        save_disk(source, disk, tmp_path / "older")
        produce(source.bootstrap, 10)
        mirrored.create(".*")
        mirrored.wait_until_copied("orders")
        exchange_disk(source, disk, tmp_path / "older", former=tmp_path / "newest")
        mirrored.wait_for_partitions("orders", "FAILED")

        exchange_disk(source, disk, tmp_path / "newest")
        mirrored.wait_for_partitions("orders")
        produce(source.bootstrap, 10)
        [status] = mirrored.wait_until_copied("orders")
        assert not status.events and not status.reason
        assert stored_batches(target.bootstrap, "orders") == stored_batches(source.bootstrap, "orders")


def test_copy_goes_on_by_itself_when_the_topic_is_back_without_the_records_that_were_copied(
    tmp_path: Path, target: millstream.Cluster
) -> None:
    with millstream.Cluster(directory=tmp_path / "source") as source:
        mirrored, disk = Mirrored(source.bootstrap, target.bootstrap), tmp_path / "source" / "node-1"
        save_disk(source, disk, tmp_path / "older")  # without the topic
        produce(source.bootstrap, 10)
        mirrored.create(".*")
        mirrored.wait_until_copied("orders")
        mirrored.pause("orders")
        produce(source.bootstrap, 5)
        with connected(source.bootstrap) as client:
            delete_records(client, {PARTITION: 12})
        exchange_disk(source, disk, tmp_path / "older", former=tmp_path / "newest")
        mirrored.change("resume")
        mirrored.wait_for_partitions("orders", "FAILED")

        exchange_disk(source, disk, tmp_path / "newest")
        mirrored.wait_for_partitions("orders")
        mirrored.wait_until_copied("orders")
        assert mirrored.wait_for_events("orders") == [("expired", 10, 12)]


def newest_values(bootstrap: str) -> dict[bytes | None, bytes | None]:
    with connected(bootstrap) as client:
        end = list_offsets(client, [PARTITION], LATEST)[PARTITION].offset
        progress = Progress({PARTITION: 0}, {PARTITION: end})
        return {record.key: record.value for _, records in consume(client, progress) for record in records}


@pytest.mark.parametrize(
    ("changed", "is_proven"),
    [
        ([[{"key": b"%d" % key, "value": b"new"} for key in range(5)]], True),
        ([[{"key": b"%d" % key, "value": b"new"} for key in range(10)]], True),
        # The last compaction removes the tombstone. So nothing shows that the source has ever had this key.
        ([[{"key": b"9"}], *[[{"key": b"%d" % key, "value": b"new"} for key in range(9)]] * 2], False),
    ],
    ids=["some keys", "all keys", "a deleted key"],
)
def test_compacted_copy_goes_on_when_the_source_has_rewritten_its_last_batch(
    changed: list[list[dict[str, bytes]]], is_proven: bool, tmp_path: Path, target: millstream.Cluster
) -> None:
    with millstream.Cluster(directory=tmp_path / "source") as source:
        mirrored, disk = Mirrored(source.bootstrap, target.bootstrap), tmp_path / "source" / "node-1"
        save_disk(source, disk, tmp_path / "older")  # without the topic
        create_topic(source.bootstrap, "orders", configs={"cleanup.policy": "compact", "delete.retention.ms": "1"})
        client = producer(source.bootstrap, linger_ms=100)
        deliver(client, "orders", [{"key": b"%d" % key, "value": b"old"} for key in range(10)])
        mirrored.create(".*")
        mirrored.wait_until_copied("orders")
        mirrored.wait(lambda found: found.refreshed_ms is not None, "the settings")
        mirrored.pause("orders")
        copied = stored_batches(target.bootstrap, "orders")
        for records in changed:
            deliver(client, "orders", records)
            source.compact()
        assert not stored_batches(source.bootstrap, "orders").startswith(copied)
        exchange_disk(source, disk, tmp_path / "older", former=tmp_path / "newest")
        mirrored.change("resume")
        mirrored.wait_for_partitions("orders", "FAILED")

        exchange_disk(source, disk, tmp_path / "newest")
        if not is_proven:
            mirrored.wait(lambda found: "mirrors recover main" in str(found.skipped), "what to do")
            mirrored.wait_for_partitions("orders", "FAILED")
            mirrored.change("recover")
        mirrored.wait_for_partitions("orders")
        deliver(producer(source.bootstrap), "orders", [{"key": b"last", "value": b"new"}])
        mirrored.wait_until_copied("orders")
        left_here = {} if is_proven else {b"9": b"old"}
        assert newest_values(target.bootstrap) == newest_values(source.bootstrap) | left_here


@pytest.mark.parametrize("is_paused", [True, False])
def test_copy_fails_when_a_restored_source_has_other_records_in_the_same_leader_epoch(
    tmp_path: Path, target: millstream.Cluster, is_paused: bool
) -> None:
    """A batch of the other records begins where the copy ends, and the restore takes less time than one fetch."""
    with millstream.Cluster(directory=tmp_path / "source") as source:
        mirrored, disk = Mirrored(source.bootstrap, target.bootstrap), tmp_path / "source" / "node-1"
        produce(source.bootstrap, 10)
        save_disk(source, disk, tmp_path / "older")
        produce(source.bootstrap, 10, size=20)
        produce(source.bootstrap, 20, size=20)
        exchange_disk(source, disk, tmp_path / "older", former=tmp_path / "other")
        produce(source.bootstrap, 10)
        mirrored.copy("orders", fetch_wait_max_ms="10000")

        if is_paused:
            mirrored.pause("orders")
        exchange_disk(source, disk, tmp_path / "other")
        if is_paused:
            mirrored.change("resume")

        mirrored.wait_for_partitions("orders", "FAILED")
        [topic] = mirrored.status().topics
        assert "the source has other records at the same offsets" in topic.reason
        assert len(values(target.bootstrap)) == 20


def test_compacted_topic_has_all_keys_of_the_new_source_after_a_failover(
    source: millstream.Cluster, mirrored: Mirrored
) -> None:
    create_topic(source.bootstrap, "orders", configs={"cleanup.policy": "compact"})
    deliver(producer(source.bootstrap), "orders", [{"key": b"k", "value": b"shared"}, {"key": b"l", "value": b"1"}])
    mirrored.copy("orders")
    mirrored.stop("failover", "orders")
    deliver(producer(source.bootstrap), "orders", [{"key": b"k", "value": b"only at the old source"}])
    source.compact()

    back = Mirrored(mirrored.target, mirrored.source)
    back.create("orders", existing=True)
    back.wait_for_partitions("orders")
    back.wait_until_copied("orders")
    assert values(back.target) == values(back.source)
    back.stop("promote", "orders")
    with connected(back.target) as client:
        send_command(client, DeleteMirror("main"), Outcome)


def test_old_source_follows_the_new_one_after_a_failover(mirrored: Mirrored) -> None:
    produce(mirrored.source, 10)
    mirrored.copy("orders")
    mirrored.pause("orders")
    produce(mirrored.source, 50)
    commit(mirrored.source, 55)
    mirrored.stop("failover", "orders")
    produce(mirrored.target, 5)
    commit(mirrored.target, 12)

    back = Mirrored(mirrored.target, mirrored.source)
    back.create("orders", existing=True)
    back.wait_for_partitions("orders")
    [status] = back.wait_until_copied("orders")
    assert [(event.kind, event.offset, event.end_offset) for event in status.events] == [("cut", 10, 60)]
    assert stored_batches(back.target, "orders") == stored_batches(back.source, "orders")
    back.stop("promote", "orders")
    # At 55, it would skip records of the new source.
    with connected(back.target) as client:
        assert committed_offsets(client, "readers") == {PARTITION: 12}
    with connected(back.target) as client:
        send_command(client, DeleteMirror("main"), Outcome)
