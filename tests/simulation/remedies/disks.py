"""Rows about disks and files."""

from __future__ import annotations

import errno
import re

from millstream.broker.health.findings import Kind
from simulation.faults.stored_files import copy_of_directory, cut_end, put, take
from simulation.machines.blocking import SYNCS
from simulation.remedies.site import DIRECTORY, TOPIC
from simulation.storage.test_repair import fetch, flip

MIB = 1024 * 1024
FIRST_SEGMENT = f"{DIRECTORY}/{0:020}.log"
CHECKPOINTED_S = 5


def single_node(site):
    """Starts a node whose topic has several segments. Returns its machine."""
    site.start(nodes=1, replicas="1", topic={"internal.segment.bytes": "4000"})
    for _ in range(4):
        assert not site.write(3000).error_code
    site.world.run_for(CHECKPOINTED_S)
    return site.broker.machine


def full_disk_is_enlarged(site):
    machine = single_node(site)
    machine.capacity_bytes = machine.disk.names.used_bytes()
    assert not site.accepts_writes()
    finding = yield set()
    assert "enlarge the disk" in finding.advice
    machine.capacity_bytes += 1024 * MIB


def hanging_disk_answers_again(site):
    site.start(nodes=4, voting_brokers=(1, 2, 3), replicas="1:2:4")
    site.nodes[4].machine.disk_delays.hang(SYNCS)
    site.write()
    finding = yield {Kind.DISK_HANGS, Kind.NODE_DEMOTED, Kind.PARTITIONS_UNDER_REPLICATED}
    assert finding.node_id == 4
    site.nodes[4].machine.disk_delays.release()


def slow_disk_is_relieved(site):
    site.start()
    site.nodes[3].machine.disk_delays.slow_down(SYNCS, 0.6)
    for _ in range(20):
        site.write()
    finding = yield {Kind.NODE_DEMOTED, Kind.PARTITIONS_UNDER_REPLICATED}
    assert finding.node_id == 3
    site.nodes[3].machine.disk_delays.release()


def node_is_restarted_after_a_failed_sync(site):
    single_node(site).disk.fail("datasync", errno.EIO, path_part="journal")
    assert not site.accepts_writes()
    finding = yield set()
    assert "Restart the node" in finding.advice
    site.restart(1)


def node_is_restarted_after_a_failed_checkpoint(site):
    single_node(site).disk.fail("datasync", errno.EIO, path_part=DIRECTORY)
    site.write()
    finding = yield set()
    assert "A sync has failed: restart the node" in finding.advice
    site.restart(1)


def replica_can_be_written_again(site):
    site.start()
    disk = site.nodes[3].machine.disk
    disk.fail("write", errno.EIO, path_part=DIRECTORY, times=-1)
    site.write()
    finding = yield {Kind.PARTITIONS_UNDER_REPLICATED}
    assert "by themselves" in finding.advice
    disk.forget_faults()


def checkpoints_can_be_written_again(site):
    disk = single_node(site).disk
    disk.fail("open", errno.EACCES, path_part="checkpoint", times=-1)
    site.write()
    finding = yield set()
    assert "checkpoints fail" in finding.problem
    disk.forget_faults()


def segment_is_put_back(site):
    disk = single_node(site).disk
    taken = take(disk, FIRST_SEGMENT)
    finding = yield set()
    assert "Put them back" in finding.advice
    put(disk, FIRST_SEGMENT, taken)


def directory_is_put_back(site):
    disk = single_node(site).disk
    taken = take(disk, DIRECTORY)
    site.world.run_for(CHECKPOINTED_S)
    finding = yield {Kind.JOURNAL_NOT_TRIMMED, Kind.LEFTOVER_FILES}
    assert "put them back" in finding.advice and "restart the node" in finding.advice
    put(disk, DIRECTORY, taken)
    [saved] = [name for name in disk.list("data") if name.endswith("-stray")]
    disk.remove_directory(f"data/{saved}")
    site.restart(1)
    assert len(site.broker.records(TOPIC, 0)) == 5


def directory_is_restored(site):
    machine = single_node(site)
    site.stop(1)
    backup = copy_of_directory(machine.disk.names.directory(DIRECTORY))
    last = max(name for name in machine.disk.list(DIRECTORY) if name.endswith(".log"))
    cut_end(machine.disk, f"{DIRECTORY}/{last}", 100)
    site.restart(1)
    yield {Kind.REPLICAS_OFFLINE, Kind.PARTITIONS_OFFLINE, Kind.JOURNAL_NOT_TRIMMED}
    site.stop(1)
    put(machine.disk, DIRECTORY, backup)
    site.restart(1)
    assert len(site.broker.records(TOPIC, 0)) == 5


def damaged_records_are_given_up(site):
    machine = single_node(site)
    path = flip(site.broker, 2)
    site.restart(1, {"log.check.interval.ms": "1000"})
    site.world.run_for(CHECKPOINTED_S)
    finding = yield set()
    site.run(re.search("`(.*)`", finding.advice)[1].replace("TOPIC:PARTITION", f"{TOPIC}:0"))
    assert fetch(site.cluster, site.broker, 2).records
    for _ in ("before a restart", "after it"):
        site.until(lambda: [each.kind for each in site.findings()] == [Kind.LEFTOVER_FILES])
        site.restart(1)
    machine.disk.remove(f"{path}.damaged")


def damaged_file_is_restored(site):
    machine = single_node(site)
    backup = copy_of_directory(machine.disk.names.directory(DIRECTORY))
    path = flip(site.broker, 2)
    site.restart(1, {"log.check.interval.ms": "1000"})
    site.world.run_for(CHECKPOINTED_S)
    finding = yield set()
    assert "restore the file" in finding.advice
    site.stop(1)
    put(machine.disk, path, backup.visible[path.rpartition("/")[2]])
    site.restart(1)
    assert len(site.broker.records(TOPIC, 0)) == 5
