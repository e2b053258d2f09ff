"""Ends real nodes under load again and again, and checks every workload after each restart.

| flush | nodes that fail together | acknowledged data that a power cut may take |
|---|---|---|
| commit | any | none |
| interval, os | one of three | none |
| interval, os | the only one | the end since the last clean stop, except in a topic with `flush.messages=1` |

| syncs | the disk | further producers |
|---|---|---|
| fast | memory | none |
| slow | syncs are delayed, so that they overlap | some with small batches |
| saturated | a model of a cloud volume | enough to saturate it: commits sync segments, and write-back is behind |
"""

from __future__ import annotations

import random
import shutil
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from support.processes.cluster_process import ClusterProcess
from support.waiting import wait_until

from laboratory.cloud_volume import VolumeLimits
from laboratory.loop_disk import LoopDisk, loop_disk
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.log import BOOT_ID
from power import saturation
from power.overlap import signs_of_overlap, slow_down_syncs
from power.workloads import GroupOffsets, Stream, Transactions, Workload

CUT, KILL, STOP_AND_CUT, CUT_OF_START = "power cut", "kill -9", "power cut after a stop", "power cut during a start"
WEIGHTS = {CUT: 7, KILL: 1, STOP_AND_CUT: 1, CUT_OF_START: 2}
# A node makes its first checkpoint after one second.
LOAD_S_MAX = 1.6
EAGER_PRODUCERS = 6
CLIENT_TIMEOUT_S = 60.0
SETTINGS = {
    "journal.profile": "low",
    "log.flush.offset.checkpoint.interval.ms": "500",
    "log.retention.check.interval.ms": "700",
    "log.cleaner.backoff.ms": "500",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
}


class Outages:
    def __init__(self, cluster: ClusterProcess, disks: dict[int, LoopDisk], rng: random.Random) -> None:
        self._cluster, self._disks, self._rng = cluster, disks, rng
        self._syncs_first = cluster.settings["flush"] == "commit"
        self._may_lose = not self._syncs_first and len(disks) == 1
        self._start_s = 0.3
        self.counts: Counter[str] = Counter()
        self.cuts = 0
        self._is_saturating = False
        # What the journals and disks looked like at power cuts under load.
        self.signs: Counter[str] = Counter()
        self.workloads: list[Workload] = []
        self._add(Stream, "small", (10, 200, 900), {})
        self._add(Stream, "large", (50, 5000, 60_000, 270_000), {"internal.segment.bytes": "1000000"})
        self._add(GroupOffsets, "small")
        if self._may_lose:  # partitions lose different ends, so transactions are not atomic
            self._add(Stream, "synced", (10, 900), {"flush.messages": "1"})
        else:
            self._add(Transactions)

    def add_eager_producers(self) -> None:
        for number in range(EAGER_PRODUCERS):
            self._add(Stream, f"eager-{number}", (10, 200, 900, 5000), {"internal.segment.bytes": "1000000"})
            self.workloads[-1].pause_s = 0.002

    def add_saturating_producers(self) -> None:
        self._is_saturating = True
        for number, sizes in enumerate(saturation.RECORD_SIZES):
            self._add(Stream, f"saturating-{number}", sizes, {"internal.segment.bytes": "3000000"})
            self.workloads[-1].pause_s = 0.0

    def _add(self, kind: type[Workload], *arguments: object) -> None:
        client = Client(Bootstrap(parse_addresses(self._cluster.bootstrap), CLIENT_TIMEOUT_S))
        self.workloads.append(kind(client, random.Random(self._rng.random()), *arguments))
        self.workloads[-1].may_undelete = self._cluster.settings["flush"] == "os"

    def close(self) -> None:
        for workload in self.workloads:
            workload.client.close()

    def run_one(self, kind: str = "") -> None:
        """Raises AssertionError if the nodes differ from what they have acknowledged."""
        rng, ending = self._rng, threading.Event()
        kind = kind or rng.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]
        victims = rng.sample(list(self._disks), rng.randint(1, len(self._disks)) if self._syncs_first else 1)
        with ThreadPoolExecutor(len(self.workloads)) as threads:
            running = [threads.submit(_work, workload, ending) for workload in self.workloads]
            try:
                self._let_run(victims, rng.uniform(0, LOAD_S_MAX))
                self._end(kind, victims)
            finally:
                ending.set()
            began_s = time.monotonic()
            self._cluster.start_stopped_nodes()
            self._start_s = min(time.monotonic() - began_s, LOAD_S_MAX)
        for each in running:
            each.result()
        wait_until(self._is_in_sync, "all replicas are in sync")
        for workload in self.workloads:
            workload.check()
            workload.may_lose = False
        self.counts[kind] += 1

    def _let_run(self, victims: list[int], duration_s: float) -> None:
        time.sleep(0.9 * duration_s)  # the load runs
        for node_id in victims:
            if self._rng.random() < 0.7:
                self._disks[node_id].write_back_some(self._rng)
        time.sleep(0.1 * duration_s)  # later syncs make the sizes of these files durable

    def _end(self, kind: str, victims: list[int]) -> None:
        nodes = [self._cluster.nodes[node_id] for node_id in victims]
        assert all(node.is_running for node in self._cluster.nodes.values()), "a node has ended by itself"
        for workload in self.workloads:
            workload.may_lose = self._may_lose and kind in (CUT, CUT_OF_START)
        if kind == STOP_AND_CUT:
            assert nodes[0].stop() == 0, "the stop was not clean"
            for workload in self.workloads:
                workload.synced = workload.acknowledged
        if kind == KILL or (kind == CUT_OF_START and self._rng.random() < 0.5):
            for node in nodes:
                node.kill()
        elif kind == STOP_AND_CUT:
            self._cut(victims)
        else:
            self._cut_under_load(victims)
        if kind == CUT_OF_START:
            for node in nodes:
                node.begin()
            self._let_run(victims, self._rng.uniform(0, self._start_s))
            self._cut(victims)

    def _cut_under_load(self, victims: list[int]) -> None:
        disks = [self._disks[node_id] for node_id in victims]
        if self._is_saturating and saturation.is_saturated(disks):
            self.signs[saturation.SATURATED] += 1
        self._cut(victims)
        self.signs.update(sign for disk in disks for sign in signs_of_overlap(disk.path))
        if self._is_saturating and any(saturation.has_synced_segments(disk.path) for disk in disks):
            self.signs[saturation.SEGMENTS_SYNCED] += 1

    def _cut(self, victims: list[int]) -> None:
        for node_id in victims:
            # The signal comes first, so that the node answers nothing after the cut. Its running syncs are cut.
            if (process := self._cluster.nodes[node_id].process) is not None:
                process.kill()
            self._disks[node_id].cut_power()
        for node_id in victims:
            self._cluster.nodes[node_id].kill()
            reboot(self._disks[node_id])
        self.cuts += 1

    def _is_in_sync(self) -> bool:
        self._cluster.wait_until_applied()
        partitions = [each for topic in self.workloads[0].client.topics(None) for each in topic.partitions]
        return all(each.leader_id >= 0 and len(each.isr_nodes) == len(each.replica_nodes) for each in partitions)


def reboot(disk: LoopDisk) -> None:
    """Let a node that starts on this disk find a machine that has restarted."""
    disk.reboot()
    # The kernel's boot id cannot change, so the one that the node has stored does.
    if (stored := disk.path / BOOT_ID).exists():
        with stored.open("r+") as file:
            file.write("earlier")


def _work(workload: Workload, ending: threading.Event) -> None:
    while not ending.wait(workload.rng.uniform(0, 2 * workload.pause_s)):
        workload.step()


def limits_for(syncs: str) -> VolumeLimits | None:
    return saturation.VOLUME_LIMITS if syncs == "saturated" else None


@contextmanager
def outages(
    directory: Path, *, filesystem: str, nodes: int, flush: str, seed: int, syncs: str = "fast"
) -> Iterator[Outages]:
    """After a failure, `directory` has the logs of the nodes and a copy of their files."""
    settings = {**SETTINGS, "flush": flush, "min.insync.replicas": str(min(nodes, 2))}
    if flush == "interval":
        settings["log.flush.interval.ms"] = "200"
    cluster = ClusterProcess(directory, nodes, settings)
    limits = limits_for(syncs)
    with ExitStack() as stack:
        disks = {
            key: stack.enter_context(loop_disk(node.data_directory, filesystem, limits))
            for key, node in cluster.nodes.items()
        }
        if syncs == "slow":
            slow_down_syncs(cluster.nodes.values(), directory)
        try:
            with cluster, closing(Outages(cluster, disks, random.Random(seed))) as running:
                if syncs == "slow":
                    running.add_eager_producers()
                elif syncs == "saturated":
                    running.add_saturating_producers()
                yield running
        except Exception:
            for disk in disks.values():
                shutil.copytree(disk.path, disk.path.with_name("files"))
            raise
