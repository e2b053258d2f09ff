"""A site of `scripts/soak sites`: a node with a small disk, a memory limit, a link to the centre, and a producer."""

from __future__ import annotations

import logging
import random
import re
import shutil
import struct
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from support.deployments.control_groups import memory_limit
from support.mirrors import connected
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import producer
from support.processes.proxy import Flow, Proxy

from laboratory.loop_disk import loop_disk
from millstream.broker.client.mirrors import PartitionStatus, describe_mirror
from power.outages import reboot

MIB = 1024 * 1024
DISK_MIB, MEMORY_MIB = 256, 128
TOPIC = "readings"
KEYS = 8
RETENTION_MS = 5000
VALUE_BYTES = 128 * 1024
# The rest of a value is zeros. So it fills the site's disk, but costs little on the link and at the centre.
RANDOM_BYTES = 4096
NUMBER = struct.Struct(">Q")
WRITTEN_BYTES_PER_S = 6 * MIB
# How many records the producer holds while the site accepts none.
UNACKNOWLEDGED_MAX = 64
SETUP = """
topics:
  {topic}:
    partitions: {partitions}
    settings:
      retention.ms: {retention_ms}
mirrors:
  {name}:
    to: {centre}
    merge: true
    topics: {topic}
"""


def key_of(number: int) -> bytes:
    return b"sensor-%d" % (number % KEYS)


def value_of(site: str, number: int) -> bytes:
    return (NUMBER.pack(number) + random.Random(f"{site} {number}").randbytes(RANDOM_BYTES)).ljust(VALUE_BYTES, b"\0")


class Stored(NamedTuple):
    """Where a site has acknowledged a record. `disk` counts its disks, from 0."""

    disk: int
    partition: int
    offset: int


class Link(Proxy):
    """The way from one site to the nodes of the centre."""

    def wait_until_open(self, flow: Flow) -> None:
        super().wait_until_open(flow._replace(sender=-1))  # a proxy holds back nothing between equal node ids

    def silent(self):
        """Data waits until the block ends, and arrives then, also that of a site which has restarted meanwhile."""
        return self.holding(lambda flow: True)

    @contextmanager
    def broken(self) -> Iterator[None]:
        """Connections end, and new ones are refused."""
        with self.refusing(0):
            self.close_connections()
            yield


class Site(ExitStack):
    """It is set up as docs/guides/sites.md says, but without `retention.bytes`, so that it may lose no record."""

    def __init__(self, name: str, directory: Path, link: Link, centre: str, partitions: int) -> None:
        super().__init__()
        self.name, self.link = name, link
        # By the number of the record.
        self.acknowledged: dict[int, Stored] = {}
        self.produced = 0
        # For each lost disk: the offsets before which its mirror had reported the records as sent, by partition.
        self.sent_of_lost_disks: list[dict[int, int]] = []
        self.resident_bytes_max = 0
        self.node = BrokerProcess(directory)
        self.node.settings = {"setup.file": str(directory / "site.yaml")}
        directory.mkdir()
        setup = SETUP.format(topic=TOPIC, partitions=partitions, retention_ms=RETENTION_MS, name=name, centre=centre)
        (directory / "site.yaml").write_text(setup)
        self._mounts = self.enter_context(ExitStack())
        self._writing = ExitStack()

    def start(self) -> None:
        self.memory = self.enter_context(memory_limit(MEMORY_MIB * MIB))
        self.node.launcher = self.memory.launcher
        self.callback(self.node.kill)
        self.push(self._writing)
        self._start_on_new_disk()

    def _start_on_new_disk(self) -> None:
        self._disk = self._mounts.enter_context(loop_disk(self.node.data_directory, "ext4", size_mib=DISK_MIB))
        # The image is in memory. Otherwise its pages could count for the site that writes them.
        subprocess.run(["fallocate", "-l", f"{DISK_MIB}M", self._disk.image], check=True)
        self.node.start()
        self._writing.enter_context(self._producing(len(self.sent_of_lost_disks)))

    # --- faults ---

    def cut_power(self, rng: random.Random) -> None:
        """Lose what was not synced, except for random parts, and start again."""
        self.check_node()
        self._disk.write_back_some(rng)
        self.node.process.kill()  # first, so that the node acknowledges nothing after the cut
        self._disk.cut_power()
        self.node.kill()
        reboot(self._disk)
        self.node.start()

    def replace_disk(self) -> None:
        """The producer is on the same device, so it loses its waiting records."""
        self.check_node()
        self.sent_of_lost_disks.append({each.partition: each.end_offset for each in self.progress()})
        self.node.kill()
        self._writing.close()
        self._mounts.close()
        for directory in (self._disk.path, self._disk.image.parent):
            directory.rmdir()
        self._start_on_new_disk()

    # --- the producer ---

    @contextmanager
    def _producing(self, disk: int) -> Iterator[None]:
        self._client = producer(self.node.bootstrap, enable_idempotence=True, logger=logging.getLogger("clients"))
        self._is_finished = threading.Event()
        self._thread = threading.Thread(target=self._produce, args=[disk], daemon=True)
        self._thread.start()
        try:
            yield
        finally:
            self.finish_writing()
            self._client.poll(0)
            del self._client

    def _produce(self, disk: int) -> None:
        def note(number: int, error, message) -> None:
            if error is None:
                self.acknowledged[number] = Stored(disk, message.partition(), message.offset())

        while not self._is_finished.wait(VALUE_BYTES / WRITTEN_BYTES_PER_S):
            self._client.poll(0)
            if len(self._client) < UNACKNOWLEDGED_MAX:
                number, self.produced = self.produced, self.produced + 1
                value = value_of(self.name, number)
                self._client.produce(TOPIC, value, key_of(number), on_delivery=partial(note, number))

    def finish_writing(self) -> None:
        self._is_finished.set()
        self._thread.join()

    def has_all_answers(self) -> bool:
        return not self._client.flush(0)

    # --- its state ---

    @property
    def written_bytes(self) -> int:
        return len(self.acknowledged) * VALUE_BYTES

    @property
    def used_share(self) -> float:
        """Of the disk."""
        usage = shutil.disk_usage(self._disk.path)
        return usage.used / (usage.used + usage.free)

    def progress(self) -> list[PartitionStatus]:
        with connected(self.node.bootstrap) as client:
            return [each for topic in describe_mirror(client, self.name).topics for each in topic.partitions]

    def check_node(self) -> None:
        assert not self.memory.kills(), f"{self.name} was killed for its memory"
        assert self.node.is_running, f"{self.name} has ended by itself"
        status = Path(f"/proc/{self.node.process.pid}/status").read_text()
        if found := re.search(r"VmHWM:\s*(\d+) kB", status):
            self.resident_bytes_max = max(self.resident_bytes_max, int(found[1]) * 1024)
