"""Cases in which a mirror of Apache Kafka could lose, repeat or mix up records."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from support.mirrors import Mirrored, connected, stored_batches
from support.mirrors.disks import exchange_disk, save_disk
from support.processes.confluent import consumer, create_topic, deliver, producer, read_partition
from support.processes.ports import free_ports
from support.toolchains.old_kafka import release
from support.toolchains.plain_kafka import PlainKafka
from support.waiting import wait_until

import millstream
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.records import delete_records
from millstream.broker.client.topics import delete_topic
from millstream.broker.tools.cli.app import run

TIMEOUT_S = 60.0
pytestmark = pytest.mark.toolchain


def produce(bootstrap: str, topic: str, count: int = 10) -> None:
    deliver(producer(bootstrap), topic, [{"value": b"%d" % number} for number in range(count)])


def values(bootstrap: str, topic: str) -> list[tuple[int, bytes | None]]:
    return [(record.offset(), record.value()) for record in read_partition(bootstrap, topic)]


def test_producers_and_consumers_go_on_after_a_failover(mirrored: Mirrored) -> None:
    create_topic(mirrored.source, "moved")
    deliver(producer(mirrored.source, enable_idempotence=True), "moved", [{"value": b"%d" % n} for n in range(20)])
    unfinished = producer(mirrored.source, transactional_id="t", transaction_timeout_ms=600_000)
    unfinished.init_transactions()
    unfinished.begin_transaction()
    deliver(unfinished, "moved", [{"value": b"never committed"}])
    mirrored.copy("moved")
    mirrored.stop("failover", "moved")
    # Their ids are those of the producers in Kafka.
    for _ in range(3):
        deliver(producer(mirrored.target, enable_idempotence=True), "moved", [{"value": b"local"}])
    client = producer(mirrored.target, transactional_id="t")
    client.init_transactions()
    client.begin_transaction()
    deliver(client, "moved", [{"value": b"committed"}])
    client.commit_transaction()
    found = [value for _, value in values(mirrored.target, "moved")]
    assert found == [*(b"%d" % n for n in range(20)), *[b"local"] * 3, b"committed"]


def test_compaction_leaves_the_same_holes(mirrored: Mirrored) -> None:
    configs = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}
    create_topic(mirrored.source, "compacted", configs=configs)
    client = producer(mirrored.source)
    for number in range(30):  # each in a batch of its own
        record = {"key": b"%d" % (number % 3), "value": b"%d" % number}
        deliver(client, "compacted", [record if number else {**record, "key": b"stays"}])

    def is_compacted() -> bool:
        deliver(client, "compacted", [{"key": b"next", "value": b"begins a segment"}])
        return len(values(mirrored.source, "compacted")) < 20

    wait_until(is_compacted)
    mirrored.copy("compacted")
    offsets = [offset for offset, _ in values(mirrored.target, "compacted")]
    assert len(offsets) < offsets[-1] - offsets[0]
    mirrored.stop("failover", "compacted")
    deliver(producer(mirrored.target), "compacted", [{"key": b"k", "value": b"after the holes"}])
    assert values(mirrored.target, "compacted")[-1][0] > offsets[-1]


def test_expired_records_are_counted(mirrored: Mirrored) -> None:
    create_topic(mirrored.source, "expired")
    produce(mirrored.source, "expired")
    mirrored.copy("expired")
    mirrored.pause("expired")
    produce(mirrored.source, "expired", 30)
    with connected(mirrored.source) as client:
        delete_records(client, {("expired", 0): 25})
    mirrored.change("resume")
    mirrored.wait_until_copied("expired")
    assert mirrored.wait_for_events("expired") == [("expired", 10, 25)]
    assert mirrored.partitions("expired")[0].lost_records == 15
    wait_until(lambda: values(mirrored.target, "expired") == values(mirrored.source, "expired"))


def test_copy_is_kept_when_its_topic_is_created_again(mirrored: Mirrored) -> None:
    create_topic(mirrored.source, "again")
    produce(mirrored.source, "again")
    mirrored.copy("again")
    expected = stored_batches(mirrored.target, "again")
    mirrored.pause("again")
    with connected(mirrored.source) as client:
        delete_topic(client, "again")
    create_topic(mirrored.source, "again")
    produce(mirrored.source, "again", 40)
    mirrored.change("resume")
    mirrored.wait(lambda found: "created again" in found.topics[0].reason, "the topic has failed")
    assert stored_batches(mirrored.target, "again") == expected


def test_both_clusters_copy_topics_of_each_other(mirrored: Mirrored) -> None:
    here, there = mirrored.target, mirrored.source
    for bootstrap in (here, there):
        create_topic(bootstrap, "both")
        produce(bootstrap, "both")
        with connected(bootstrap) as client:
            commit_offsets(client, "readers", {("both", 0): 4})
    mirrored.create(".*both", mirror_topic_prefix="kafka.")
    back = ["mirrors", "create", "back", "--to", there, "--topics", ".*both", "--prefix", "here.", "-b", here]
    assert not run([*back, "--set", "mirror.metadata.refresh.interval.ms=300"])
    mirrored.wait_until_copied("both", prefix="kafka.")
    mirrored.wait(lambda found: "here.both" in {each.name for each in found.skipped}, "the copy at the source")
    for bootstrap, copy in ((here, "kafka.both"), (there, "here.both")):
        wait_until(lambda bootstrap=bootstrap, copy=copy: len(values(bootstrap, copy)) == 10)
        with connected(bootstrap) as client:
            wanted = {("both", 0): 4, (copy, 0): 4}
            wait_until(lambda client=client, wanted=wanted: committed_offsets(client, "readers") == wanted)
        topics = consumer(bootstrap).list_topics(timeout=TIMEOUT_S).topics
        assert {name for name in topics if "both" in name} == {"both", copy}


def three_nodes(directory: Path) -> list[PlainKafka]:
    """The first one is also the controller. It must be started first."""
    controller, *ports = free_ports(4)
    nodes = []
    for node_id, port in enumerate(ports, 1):
        address = f"127.0.0.1:{port}"
        settings = {
            "node.id": str(node_id),
            "process.roles": "broker,controller" if node_id == 1 else "broker",
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "listeners": f"PLAINTEXT://{address}" + (f",CONTROLLER://127.0.0.1:{controller}" if node_id == 1 else ""),
        }
        nodes.append(PlainKafka(directory / str(node_id), settings, release=release("4.4.0", "2.13"), port=port))
    return nodes


def test_copy_fails_after_an_unclean_election(tmp_path: Path) -> None:
    with millstream.Cluster() as target, ExitStack() as stack:
        nodes = three_nodes(tmp_path)
        for node in nodes:
            stack.enter_context(node)
        _, longer, shorter = nodes
        bootstrap = ",".join(node.bootstrap for node in nodes)
        admin, mirrored = AdminClient({"bootstrap.servers": bootstrap}), Mirrored(bootstrap, target.bootstrap)
        config = {"unclean.leader.election.enable": "true"}
        [created] = admin.create_topics([NewTopic("orders", 1, replica_assignment=[[2, 3]], config=config)]).values()
        created.result(TIMEOUT_S)
        produce(bootstrap, "orders")
        shorter.kill()
        produce(bootstrap, "orders")
        mirrored.copy("orders")
        # Now the other replica leads, which lacks half of the records.
        longer.kill()
        shorter.start()
        produce(bootstrap, "orders", 5)
        [status] = mirrored.wait_for_partitions("orders", "FAILED")
        assert "has lost the 10 records from offset 10 on" in status.reason
        assert len(values(target.bootstrap, "orders")) == 20
        mirrored.change("recover")
        mirrored.wait_until_copied("orders")
        assert stored_batches(target.bootstrap, "orders") == stored_batches(bootstrap, "orders")


def test_copies_go_on_by_themselves_when_kafka_has_its_disk_again(tmp_path: Path) -> None:
    """Meanwhile, it runs with an older disk. That lacks some records of one topic, and the other topics."""
    settings, wanted = {"log.cleaner.backoff.ms": "100"}, release("4.4.0", "2.13")
    plain, compacted = ["older", "newer"], "compacted"
    with PlainKafka(tmp_path / "kafka", settings, release=wanted) as kafka, millstream.Cluster() as target:
        mirrored, disk = Mirrored(kafka.bootstrap, target.bootstrap), kafka.data_directory
        produce(kafka.bootstrap, "older")
        save_disk(kafka, disk, tmp_path / "older")
        for topic in plain:
            produce(kafka.bootstrap, topic)
        configs = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.01"}
        create_topic(kafka.bootstrap, compacted, configs=configs)
        client = producer(kafka.bootstrap, linger_ms=100)
        deliver(client, compacted, [{"key": b"%d" % key, "value": b"old"} for key in range(10)])
        mirrored.create()
        for topic in [*plain, compacted]:
            mirrored.wait_until_copied(topic)
        let_kafka_rewrite_the_last_copied_batch(mirrored, client, compacted)

        exchange_disk(kafka, disk, tmp_path / "older", former=tmp_path / "newest")
        mirrored.change("resume", compacted)
        for topic in [*plain, compacted]:
            mirrored.wait_for_partitions(topic, "FAILED")
        exchange_disk(kafka, disk, tmp_path / "newest")

        for topic in plain:
            mirrored.wait_for_partitions(topic)
            produce(kafka.bootstrap, topic)
            mirrored.wait_until_copied(topic)
            assert stored_batches(target.bootstrap, topic) == stored_batches(kafka.bootstrap, topic), topic
        mirrored.wait_until_copied(compacted)
        assert newest_values(target.bootstrap, compacted) == newest_values(kafka.bootstrap, compacted)


def let_kafka_rewrite_the_last_copied_batch(mirrored: Mirrored, client: Producer, topic: str) -> None:
    """The copy is paused afterwards."""
    mirrored.wait(lambda found: found.refreshed_ms is not None, "the settings")
    mirrored.change("pause", topic)
    mirrored.wait_for_partitions(topic, "PAUSED")
    copied = stored_batches(mirrored.target, topic)

    def is_rewritten() -> bool:
        deliver(client, topic, [{"key": b"%d" % key, "value": b"new"} for key in range(5)])
        return not stored_batches(mirrored.source, topic).startswith(copied)

    wait_until(is_rewritten)


def newest_values(bootstrap: str, topic: str) -> dict[bytes | None, bytes | None]:
    return {record.key(): record.value() for record in read_partition(bootstrap, topic)}
