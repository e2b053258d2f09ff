"""Deleted records leave every file of every node in time, and a power cut meanwhile loses nothing else."""

from __future__ import annotations

import errno
from contextlib import nullcontext

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.protocol.records import Record, build_batch
from simulation.faults.stored_files import contents, put, take
from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.world import World
from simulation.remedies.site import DIRECTORY, TOPIC, Site
from simulation.remedies.test_compaction import send

SECRET = b"ada.lovelace@example.org"
INTERVAL = "log.flush.offset.checkpoint.interval.ms"
# The default periods, with a second for each minute.
SHORT = {
    INTERVAL: "1000",
    "log.segment.delete.delay.ms": "1000",
    "log.retention.check.interval.ms": "5000",
    "log.cleaner.backoff.ms": "250",
}
STATED_INTERVALS = 15
DELETIONS = {
    "topic": ({}, "millstream topics delete people --yes"),
    "key": ({"cleanup.policy": "compact"}, "millstream configs alter topic people --set max.compaction.lag.ms=1"),
    "retention": ({}, "millstream configs alter topic people --set retention.ms=1"),
    "records": ({}, "millstream topics empty people --yes"),
}


@pytest.fixture
def site(request):
    world = World(seed=getattr(request, "param", 1))
    with InternalErrors(world):
        yield Site(world)
    world.close()
    assert not world.faults


def start_with_secret(site, settings, topic, nodes=1):
    replicas = ":".join(str(node_id) for node_id in range(1, nodes + 1))
    site.start(settings | {"log.message.timestamp.type": "LogAppendTime"}, nodes=nodes, replicas=replicas)
    configs = "".join(f" --config {name}={value}" for name, value in topic.items())
    site.run(f"millstream topics create people --replica-assignment {replicas}{configs}")
    for value in (SECRET, None):
        send(site, build_batch([Record(0, 0, SECRET, value)]), "people")
    site.until(lambda: len(files_with_secret(site)) == nodes * (1 if settings.get("flush") == "os" else 2))


def files_with_secret(site):
    return [
        f"{node_id}:{path}"
        for node_id, node in site.nodes.items()
        for path, content in contents(node.machine.disk).items()
        if SECRET in content
    ]


@pytest.mark.parametrize(("topic", "command"), DELETIONS.values(), ids=DELETIONS)
@pytest.mark.parametrize(
    ("nodes", "flush"), mostly_exhaustive([(1, "commit"), (3, "commit"), (1, "interval"), (1, "os")])
)
def test_deleted_record_leaves_all_files_of_quiet_nodes(site, nodes, flush, topic, command):
    settings = SHORT | {"flush": flush, "log.cleaner.delete.retention.ms": "1000"}
    settings["log.flush.interval.ms"] = "100" if flush == "interval" else None
    start_with_secret(site, settings, topic, nodes)
    site.run(command)

    site.world.run_for(STATED_INTERVALS)

    assert files_with_secret(site) == []
    assert site.accepts_writes() and not site.findings()


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_written", [True, False])
def test_default_settings_erase_within_fifteen_minutes(site, is_written):
    topic, command = DELETIONS["records"]
    start_with_secret(site, {INTERVAL: None, "replica.high.watermark.checkpoint.interval.ms": None}, topic)
    site.run(command)
    for _ in range(15):
        assert not is_written or site.accepts_writes()
        site.world.run_for(59.9)
    assert files_with_secret(site) == []


@pytest.mark.parametrize("end", ["kill", "power_loss", "ask_to_stop"])
def test_restart_does_not_begin_the_wait_again(site, end):
    start_with_secret(site, SHORT, {})
    site.run(DELETIONS["topic"][1])
    site.world.run_for(0.5)
    getattr(site.nodes[1], end)()
    site.until(lambda: not site.nodes[1].is_running)
    site.restart(1)

    site.world.run_for(3.5)

    assert files_with_secret(site) == []


def test_journal_keeps_its_file_while_nothing_is_deleted(site):
    start_with_secret(site, SHORT, {})
    disk = site.broker.machine.disk
    before = disk.list("data/journal")
    site.world.run_for(STATED_INTERVALS)
    assert disk.list("data/journal") == before


def test_offline_partition_keeps_no_records_of_a_deleted_topic(site):
    start_with_secret(site, SHORT | {INTERVAL: "60000"}, {})
    site.run(DELETIONS["topic"][1])
    site.world.run_for(0.5)
    site.lose(1)
    disk = site.nodes[1].machine.disk
    disk.fail("open", errno.EIO, path_part=DIRECTORY, times=-1)
    site.restart(1, {INTERVAL: "1000"})

    site.world.run_for(3.5)

    assert files_with_secret(site) == []
    assert any(name.endswith(".kept") for name in disk.list("data/journal"))


def test_journal_keeps_no_records_of_an_offline_replica_that_has_moved_away(site):
    start_with_secret(site, SHORT | {INTERVAL: "60000"}, {}, nodes=3)
    site.lose(3)
    disk = site.nodes[3].machine.disk
    disk.fail("open", errno.EIO, path_part="data/people-0/0", times=-1)
    site.restart(3, {INTERVAL: "1000"})
    site.until(lambda: any(name.endswith(".kept") for name in disk.list("data/journal")))

    site.run("millstream partitions move people --replicas 2 --to 1,2 --execute")

    site.world.run_for(STATED_INTERVALS)
    assert [path for path in files_with_secret(site) if path.startswith("3:data/journal")] == []


def test_erasure_waits_for_a_running_backup(site, monkeypatch):
    has_backup = False
    monkeypatch.setattr("simulation.machines.broker._NoLock.changing_files", lambda lock: nullcontext(not has_backup))
    start_with_secret(site, SHORT, {})
    disk, has_backup = site.broker.machine.disk, True
    before = disk.list("data/journal")
    site.run(DELETIONS["topic"][1])
    site.world.run_for(STATED_INTERVALS)
    assert disk.list("data/journal") == before

    has_backup = False
    site.world.run_for(3.5)

    assert files_with_secret(site) == []


def test_records_of_a_missing_directory_outlast_the_erasure(site):
    """Only the journal has the record, which the power failure has taken from the segment."""
    site.start(SHORT | {INTERVAL: "60000"}, nodes=1, replicas="1")
    written, node = site.broker.records(TOPIC, 0), site.nodes[1]
    node.power_loss()
    node.machine.disk.names.content(f"{DIRECTORY}/{0:020}.log").truncate(0)
    taken = take(node.machine.disk, DIRECTORY)
    site.restart(1, {INTERVAL: "1000"})
    site.world.run_for(STATED_INTERVALS)
    site.stop(1)

    put(node.machine.disk, DIRECTORY, taken)
    site.restart(1)

    site.until(site.accepts_writes)
    assert site.broker.records(TOPIC, 0)[:-1] == written != []


@pytest.mark.parametrize("site", mostly_exhaustive(range(6)), indirect=True)
def test_power_cuts_during_compactions_and_erasures_lose_no_acknowledged_value(site):
    """Each start erases, and each record causes a compaction. The power fails at a random operation of the disk."""
    site.start(SHORT, nodes=1, replicas="1", topic={"cleanup.policy": "compact", "max.compaction.lag.ms": "1"})
    node, rng, latest = site.nodes[1], site.world.rng, {b"key": bytes(100)}
    node.power_loss_share, cut_count = 1.0, 0
    for number in range(12):
        pairs = {b"%d" % rng.randrange(5): b"%d" % number for _ in range(3)}
        now_ms = node.machine.clock.now_ms() - 2
        send(site, build_batch([Record(offset, now_ms, *pair) for offset, pair in enumerate(pairs.items())]))
        latest |= pairs
        node.machine.disk.crash_at = node.machine.disk.operations + rng.randrange(1, 120)
        site.world.run_for(2.5)
        node.machine.disk.crash_at = None
        cut_count += not node.is_running
        if node.is_running:
            node.power_loss()
        site.restart(1)
        site.until(lambda: site.partition.leader == 1 and node.leads(TOPIC, 0))
        assert {record.key: record.value for record in node.records(TOPIC, 0)} == latest
    assert cut_count >= 6 and len(node.records(TOPIC, 0)) < 15


@pytest.mark.exhaustive
@pytest.mark.parametrize("site", range(4), indirect=True)
def test_power_cuts_of_all_replicas_during_erasures_lose_no_acknowledged_value(site):
    """Each node must have every value by itself, whether it leads or follows."""
    site.start(SHORT, topic={"cleanup.policy": "compact", "max.compaction.lag.ms": "1", "min.insync.replicas": "3"})
    nodes, rng, cut_count = site.nodes.values(), site.world.rng, 0
    for size in range(1, 7):
        site.until(lambda size=size: not site.write(size).error_code)
        for node in nodes:
            node.power_loss_share = 1.0
            node.machine.disk.crash_at = node.machine.disk.operations + rng.randrange(1, 120)
        site.world.run_for(2.5)
        for node in nodes:
            node.machine.disk.crash_at = None
            cut_count += not node.is_running
            if node.is_running:
                node.power_loss()
        for node in nodes:
            node.start()
        site.until(site.cluster.is_ready)
        assert [node.records(TOPIC, 0)[-1].value for node in nodes] == [bytes(size)] * 3
    assert cut_count >= 9
