"""Five small sites forward their records to one centre, through outages, power cuts and the loss of a disk.

    scripts/soak sites                      to three Millstream nodes, and then to Apache Kafka
    scripts/soak sites --centre kafka       only one of them
    scripts/soak sites --disks 10 --seed 7  each site writes ten times its disk, with the faults of this seed

Each site has 256 MiB of ext4, a control group with 128 MiB of memory, and a merging mirror. Afterwards:

- the centre has every acknowledged record once, and in the order of its key. Only a lost disk's unsent ones may lack
- no site was killed for its memory, and no node has logged a traceback
- the sites are healthy, and their disks are mostly free again

Needs Linux, root and mkfs.ext4, and Java with Maven for Kafka. A difference ends the run with exit code 1, and keeps
the logs of the nodes.
"""

from __future__ import annotations

import argparse
import logging
import random
import shutil
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from pathlib import Path

from power.site import DISK_MIB, MIB, NUMBER, TOPIC, Link, Site, key_of, value_of
from support.mirrors import connected, end_offsets
from support.processes.cluster_process import ClusterProcess
from support.processes.health import warning_kinds
from support.processes.node_logs import node_logs
from support.toolchains.plain_kafka import OF_ONE_NODE, KafkaProcess

from laboratory.loop_disk import missing_for
from millstream.broker.client.comparing import Log
from millstream.broker.client.sites import SITE_HEADER
from millstream.broker.health.findings import Kind
from millstream.broker.tools.cli.app import run
from soaks._mounts import continue_with_own_mounts

SITES = 5
CENTRES = ("millstream", "kafka")
CENTRE_PARTITIONS = 4
# How long a link is down, unless it stays so until the disk is full.
OUTAGE_S = (1.0, 10.0)
# A site without records may use this much of its disk, for its WAL and its reserve.
IDLE_SHARE_MAX = 0.4
# Only a failing run reaches this. Records that a producer has delayed can wait five minutes for a retention check.
DEADLINE_S = 400.0
POLL_S = 0.5


class Story:
    """What happens to one site. Its faults come in random order, evenly spread over the records that it writes."""

    def __init__(self, site: Site, rng: random.Random, has_failed: threading.Event, *, loses_disk: bool) -> None:
        self._site, self._rng, self._has_failed = site, rng, has_failed
        self._faults = [self._power_cut, self._silent_link, self._broken_link, self._lost_connections, self._full_disk]
        self._faults += [self._power_cut, self._power_cut_in_outage, *[self._new_disk] * loses_disk]
        rng.shuffle(self._faults)

    def run(self, size_bytes: int) -> None:
        site = self._site
        for number, fault in enumerate(self._faults, 1):
            self._write(size_bytes * number // (len(self._faults) + 1))
            self._report(fault.__name__.replace("_", " ").strip())
            fault()
        self._write(size_bytes)
        site.finish_writing()
        self._wait(site.has_all_answers, "acknowledges the last records")
        self._wait(lambda: {each.lag for each in site.progress()} == {0}, "sends everything")
        assert not any(each.lost_records for each in site.progress()), f"{site.name} reports lost records"
        self._wait(lambda: site.used_share < IDLE_SHARE_MAX, "frees its disk")
        self._wait(lambda: not warning_kinds(site.node.bootstrap), "is healthy")
        self._report(f"everything is sent, with at most {site.resident_bytes_max // MIB} MiB of resident memory")

    def _power_cut(self) -> None:
        self._site.cut_power(self._rng)

    def _silent_link(self) -> None:
        with self._site.link.silent():
            self._let_outage_last()

    def _broken_link(self) -> None:
        with self._site.link.broken():
            self._let_outage_last()

    def _lost_connections(self) -> None:
        self._site.link.forget_connections()

    def _power_cut_in_outage(self) -> None:
        with self._site.link.silent():
            self._let_outage_last()
            self._power_cut()

    def _full_disk(self) -> None:
        """The link is down until the site refuses records. It then loses power, and must start on the full disk."""
        with self._site.link.broken():
            self._wait(lambda: Kind.DISK_FULL in warning_kinds(self._site.node.bootstrap), "reports its full disk")
            self._power_cut()

    def _new_disk(self) -> None:
        with self._site.link.silent():
            self._let_outage_last()
            self._site.replace_disk()

    def _let_outage_last(self) -> None:
        self._has_failed.wait(self._rng.uniform(*OUTAGE_S))

    def _write(self, size_bytes: int) -> None:
        self._wait(lambda: self._site.written_bytes >= size_bytes, f"accepts {size_bytes // MIB} MiB")

    def _wait(self, condition: Callable[[], bool], what: str) -> None:
        site, deadline_s = self._site, time.monotonic() + DEADLINE_S
        site.check_node()
        while not condition():
            assert not self._has_failed.wait(POLL_S), "another site has failed"
            site.check_node()
            assert time.monotonic() < deadline_s, (
                f"not within {DEADLINE_S:.0f} s: {site.name} {what}. Its disk is {site.used_share:.0%} full, its "
                f"warnings are {warning_kinds(site.node.bootstrap)}, and its mirror has {site.progress()}"
            )

    def _report(self, what: str) -> None:
        site = self._site
        state = f"{site.written_bytes // MIB} MiB written, disk {site.used_share:.0%} full"
        print(f"  {time.strftime('%X')} {site.name}, {state}: {what}\n", end="", flush=True)  # one write


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--centre", nargs="+", choices=CENTRES, default=CENTRES)
    parser.add_argument("--disks", type=float, default=3, help="how many times its disk a site writes (default 3)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options = parser.parse_args()
    if missing := missing_for("ext4"):
        sys.exit(f"the sites need {missing}")
    continue_with_own_mounts()
    logging.disable(logging.CRITICAL)  # the clients log every refused connection
    for centre in options.centre:
        directory = Path(tempfile.mkdtemp(prefix="millstream-sites-"))
        print(f"--centre {centre} --disks {options.disks:g} --seed {options.seed}, in {directory}", flush=True)
        soak(directory, centre, round(options.disks * DISK_MIB * MIB), random.Random(options.seed))
        shutil.rmtree(directory)


def soak(directory: Path, kind: str, size_bytes: int, rng: random.Random) -> None:
    if kind == "kafka":
        centre = ClusterProcess(directory, 1, OF_ONE_NODE, new_node=KafkaProcess)
    else:
        centre = ClusterProcess(directory, 3)
    with ExitStack() as stack:
        sites = [_new_site(number, centre, stack) for number in range(1, SITES + 1)]
        stack.enter_context(centre)
        assert not run(["topics", "create", TOPIC, "--partitions", str(CENTRE_PARTITIONS), "-b", centre.bootstrap])
        for site in sites:
            stack.enter_context(site).start()
        _run_stories(sites, size_bytes, rng)
        arrived = _read_centre(centre.bootstrap)
        assert arrived.keys() == {site.name for site in sites}
        for site in sites:
            _compare(site, arrived[site.name])
    tracebacks = node_logs.take_unexpected()
    assert not tracebacks, "\n".join(tracebacks)


def _new_site(number: int, centre: ClusterProcess, stack: ExitStack) -> Site:
    """Each site has its own listener at the centre, because the centre must advertise the site's proxy."""
    link, listener, addresses = stack.enter_context(closing(Link())), f"LINK{number}", []
    for node_id, port in centre.add_listener(listener).items():
        addresses.append(f"127.0.0.1:{link.listen(port)}")
        centre.advertise(node_id, listener, addresses[-1])
    name = f"site-{number}"
    return Site(name, centre.directory / name, link, ",".join(addresses), partitions=1 + number % 3)


def _run_stories(sites: list[Site], size_bytes: int, rng: random.Random) -> None:
    has_failed, unlucky = threading.Event(), rng.choice(sites)
    stories = [Story(site, random.Random(rng.random()), has_failed, loses_disk=site is unlucky) for site in sites]
    with ThreadPoolExecutor(len(stories)) as threads:
        try:
            done, _ = wait([threads.submit(each.run, size_bytes) for each in stories], return_when=FIRST_EXCEPTION)
            for each in done:
                each.result()
        finally:
            has_failed.set()


def _read_centre(bootstrap: str) -> dict[str, list[int]]:
    """The numbers of each site's committed records. Those of one key are in the order of the centre."""
    arrived: dict[str, list[int]] = defaultdict(list)
    partitions: dict[bytes, int] = {}
    deadline_s = time.monotonic() + DEADLINE_S
    with connected(bootstrap) as client:
        for partition, end in enumerate(end_offsets(bootstrap, TOPIC)):
            log = Log(client, (TOPIC, partition))
            while log.end() < end:
                assert time.monotonic() < deadline_s, f"a transaction stays open in {log}"
                time.sleep(POLL_S)
            for record in log.records(0, end):
                [(header, name)] = record.headers
                site, (number,) = name.decode(), NUMBER.unpack_from(record.value)
                is_intact = (header, record.key, record.value) == (SITE_HEADER, key_of(number), value_of(site, number))
                assert is_intact, f"offset {record.offset} of {log} has changed"
                assert partitions.setdefault(record.key, partition) == partition, f"{record.key} has two partitions"
                arrived[site].append(number)
    return arrived


def _compare(site: Site, arrived: list[int]) -> None:
    newest: dict[bytes, int] = {}
    for number in arrived:
        former = newest.get(key_of(number), -1)
        assert former < number < site.produced, f"{site.name}: the centre has record {number} after {former}"
        newest[key_of(number)] = number
    missing = sorted(site.acknowledged.keys() - set(arrived))
    for number in missing:
        disk, partition, offset = stored = site.acknowledged[number]
        is_on_lost_disk = disk < len(site.sent_of_lost_disks) and offset >= site.sent_of_lost_disks[disk][partition]
        assert is_on_lost_disk, f"{site.name}: the centre lacks record {number}, which was acknowledged as {stored}"
    counts = f"{len(site.acknowledged)} of {site.produced} records acknowledged, {len(arrived)} at the centre"
    print(f"  {site.name}: {counts}, {len(missing)} lost with a disk", flush=True)


if __name__ == "__main__":
    main()
