"""Data of every release opens whole."""

from __future__ import annotations

import re
import shutil
from contextlib import closing

import pytest
from confluent_kafka import TopicPartition
from support.faults.wire import Wire
from support.log import keyed_batch, records_of
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import wait_for_markers
from support.processes.confluent import DEADLINE_S, consumer, deliver, producer, read_partition
from support.processes.former_version import commit_of, former_version, releases, run_former
from support.waiting import wait_until

from millstream.broker.network.releases import BASE_LEVEL
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.exhaustive

# The first release has no transactions, ACLs, tiered storage and backups, and the second no mirrors.
FIRST, SECOND = (commit for _, commit in releases()[:2])
ACL = ["--allow", "User:alice", "--operation", "Read", "--topic", "orders"]
VALUES = [b"small", bytes(300_000), b"in the journal"]


def succeeds(*words):
    return run(list(words)) == 0


def create_topic(bootstrap, topic, *configs):
    assert succeeds("topics", "create", topic, *(f"--config={each}" for each in configs), "-b", bootstrap)


def values_of(bootstrap, topic):
    return [each.value() for each in read_partition(bootstrap, topic, isolation_level="read_committed")]


def fill(bootstrap, commit, former, source):
    """Store data of each kind that the release has. Returns the committed values by topic."""
    create_topic(bootstrap, "orders")
    deliver(producer(bootstrap), "orders", [{"value": value} for value in VALUES])
    with closing(consumer(bootstrap, group_id="billing")) as member:
        member.commit(offsets=[TopicPartition("orders", 0, 2)], asynchronous=False)
    if commit == FIRST:
        return {"orders": VALUES}
    assert succeeds("acls", "create", *ACL, "-b", bootstrap)
    create_topic(bootstrap, "payments")
    writer = producer(bootstrap, transactional_id="payer")
    writer.init_transactions(DEADLINE_S)
    for value, end in ((b"aborted", writer.abort_transaction), (b"paid", writer.commit_transaction)):
        writer.begin_transaction()
        deliver(writer, "payments", [{"value": value}])
        end(DEADLINE_S)
    wait_for_markers(bootstrap, "payments")
    create_topic(bootstrap, "archive", "remote.storage.enable=true", "local.retention.ms=1", "segment.bytes=1048576")
    for value in (archived := [letter * 600_000 for letter in (b"a", b"b", b"c")]):
        deliver(producer(bootstrap), "archive", [{"value": value}])
    wait_until(lambda: not any(source.directory.parent.glob("node-*/data/archive-0/00000000000000000000.log")))
    stored = {"orders": VALUES, "payments": [b"paid"], "archive": archived}
    if commit == SECOND:
        return stored
    create_topic(source.bootstrap, "far")
    deliver(producer(source.bootstrap), "far", [{"value": b"copied"}])
    # Today's command sends private requests only to a node that names its release, which the first releases do not.
    mirror = ["main", "--from", source.bootstrap, "--topics", "far", "-b", bootstrap]
    created = run_former(former, "mirrors", "create", *mirror)
    assert created.returncode == 0, created.stderr
    wait_until(lambda: values_of(bootstrap, "far") == [b"copied"])
    return stored | {"far": [b"copied"]}


def check(bootstrap, stored, capsys):
    assert {topic: values_of(bootstrap, topic) for topic in stored} == stored
    with closing(consumer(bootstrap, group_id="billing")) as member:
        assert member.committed([TopicPartition("orders", 0)], DEADLINE_S)[0].offset == 2
    capsys.readouterr()
    assert succeeds("features", "list", "-b", bootstrap) and succeeds("acls", "list", "-b", bootstrap)
    shown = capsys.readouterr().out
    assert re.search(rf"metadata.version +{BASE_LEVEL} ", shown) and ("User:alice" in shown) == ("payments" in stored)


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("commit", [commit for _, commit in releases()])
def test_data_opens_whole_after_all_nodes_were_killed_and_upgraded(tmp_path, start_broker, capsys, commit, count):
    (tmp_path / "store").mkdir()
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "remote.log.storage.system.enable": "true",
        "rsm.config.url": f"file://{tmp_path}/store",
        "remote.log.manager.task.interval.ms": "100",
        "log.retention.check.interval.ms": "100",
    }
    former, source = former_version(commit, tmp_path / "former"), start_broker(name="source")
    cluster = ClusterProcess(tmp_path, count, None if commit == FIRST else settings)
    for node in cluster.nodes.values():
        node.source = former
    with cluster:  # ends with kill -9
        stored = fill(cluster.bootstrap, commit, former, source)
        if has_backup := count == 1 and commit != FIRST:
            data = cluster.nodes[1].data_directory
            run_former(former, "backup", str(tmp_path / "backup"), "--data", str(data)).check_returncode()

    for node in cluster.nodes.values():
        node.source, node.settings = None, node.settings | settings
    for _ in range(2):
        with cluster:
            if "far" in stored:
                stored["far"].append(b"later")
                deliver(producer(source.bootstrap), "far", [{"value": b"later"}])
                wait_until(lambda: values_of(cluster.bootstrap, "far") == stored["far"], "the mirror copies again")
            check(cluster.bootstrap, stored, capsys)

    if has_backup:
        shutil.rmtree(data)
        assert succeeds("restore", str(tmp_path / "backup"), "--data", str(data))
        stored.pop("far", None)
        with cluster:
            check(cluster.bootstrap, stored, capsys)


def test_every_fetch_finds_the_next_record_in_a_log_that_the_release_compacted(tmp_path):
    settings = {"log.cleaner.backoff.ms": "200", "log.flush.offset.checkpoint.interval.ms": "300"}
    node, large = BrokerProcess(tmp_path / "node", settings), bytes(600_000)
    # Each large record begins a segment. Compaction empties the last batch of the first, and cuts that of the second.
    replaced = (b"replaced", b"x")
    batches = [[(b"a", large)], [replaced], [(b"b", large), replaced], [(b"c", large), replaced], [(b"d", large)]]

    def next_offsets(wire):
        fetched = [records_of(wire.fetch("state", at, partition_max_bytes=1).records) for at in range(7)]
        return [next((each.offset for each in got if each.offset >= at), None) for at, got in enumerate(fetched)]

    node.source = former_version(commit_of("0.5.0"), tmp_path / "release")
    with node, Wire(node.bootstrap) as wire:
        wire.create_topic("state", cleanup_policy="compact", segment_bytes="1048576", min_cleanable_dirty_ratio="0.01")
        assert not any(wire.produce("state", keyed_batch(pairs)).error_code for pairs in batches)
        wait_until(lambda: next_offsets(wire) == [0, None, 2, None, 4, 5, 6], "the log is compacted")
    node.source = None
    with node, Wire(node.bootstrap) as wire:
        assert next_offsets(wire) == [0, 2, 2, 4, 4, 5, 6]
