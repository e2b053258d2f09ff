"""What is wrong with a node: its disk and its certificates."""

import asyncio
import errno
import threading
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from simulation.machines.filesystem import SimulatedFilesystem

from millstream.broker.cluster import Cause, Observation
from millstream.broker.durability.commit_threads import CommitThreads
from millstream.broker.health.disk import Disk, DiskState
from millstream.broker.health.findings import Kind
from millstream.broker.health.node import NodeHealth, NodeState
from millstream.broker.platform.platform import Platform
from millstream.broker.platform.volume import Volume
from millstream.broker.security.tls import UsedCertificate
from millstream.wal import Journal

MIB = 1 << 20
DAY_MS = 24 * 3600 * 1000
NOW_MS = int(datetime(2030, 1, 31, tzinfo=UTC).timestamp() * 1000)


class Node:
    """The health of a node with a simulated disk."""

    def __init__(self, **options):
        self.filesystem = SimulatedFilesystem()
        self.filesystem.make_directory("/data")
        self.monotonic_ms = 100_000
        self.journal = Journal.open(journal_disk := SimulatedFilesystem(), "journal")
        self.journal_disk, clock = journal_disk, Platform(monotonic_s=lambda: self.monotonic_ms / 1000)
        loop = SimpleNamespace(add_reader=print, remove_reader=print, call_soon_threadsafe=print)  # it never runs
        self.threads = CommitThreads(
            self.journal,
            clock,
            Volume(),
            loop=loop,
            before_commit=int,
            on_committed=int,
            on_failure=print,
            on_out_of_space=lambda error: None,
            on_timed=None,
        )
        self.disk = Disk(
            self.filesystem, "/data", monotonic_ms=lambda: self.monotonic_ms, commits=self.threads.activity, **options
        )
        self.state = NodeState()
        self.offline = 0
        self.certificates = []
        self.health = NodeHealth(
            1,
            self.disk,
            self.state,
            offline_count=lambda: self.offline,
            certificates=lambda: self.certificates,
            now_ms=lambda: NOW_MS,
        )

    def tick(self, count, apart_ms=250):
        for _ in range(count):
            self.monotonic_ms += apart_ms
            self.state.status.tick(Observation(self.monotonic_ms / 1000, self.disk.activity(0), has_peers=False))

    def during_a_commit(self, work):
        results = []
        self.journal_disk.on_write = lambda path, size: results.append(work())
        self.journal.enqueue(1, [b"entry"])
        self.threads.start()
        self.threads.wake()
        self.threads.stop()
        return results[0]

    def kinds(self):
        return [finding.kind for finding in asyncio.run(self.health.findings())]

    def why_no_writes(self):
        return asyncio.run(self.health.why_no_writes())

    def why_not_live(self):
        return asyncio.run(self.health.why_not_live())


def test_full_disk_refuses_writes_until_there_is_space_again():
    node = Node()
    assert node.why_no_writes() == ""

    node.filesystem.capacity_bytes = 100_000
    assert node.why_no_writes().startswith("The disk of node 1 is full, so the node refuses writes. Free space")
    assert node.kinds() == [Kind.DISK_FULL]

    node.filesystem.capacity_bytes = 100 * MIB
    assert (node.why_no_writes(), node.kinds()) == ("", [])


def test_restart_is_only_needed_when_the_disk_has_space_again():
    node = Node()
    node.state.failures.failed(Cause.JOURNAL, "the journal failed")
    assert node.why_not_live() == "the journal failed"

    node.filesystem.capacity_bytes = 0
    assert node.why_not_live() == "", "a restart would not help"
    assert node.kinds() == [Kind.DISK_FULL, Kind.STORAGE_FAILED]


def test_nearly_full_disk_is_a_warning_and_accepts_writes():
    node = Node()
    node.filesystem.capacity_bytes = 20 * MIB
    file = node.filesystem.open("/data/segment", create=True)
    file.append([bytes(MIB)] * 18 + [bytes(MIB // 2)])

    assert (node.kinds(), node.why_no_writes()) == ([Kind.DISK_NEARLY_FULL], "")


@pytest.mark.parametrize(("free_mib", "size_mib"), [(20, 100), (50_000, 1_000_000)])
def test_disk_is_not_nearly_full_when_only_its_free_bytes_or_only_their_share_are_low(free_mib, size_mib):
    assert not DiskState(free_mib * 2**20, size_mib * 2**20).is_nearly_full


@pytest.mark.parametrize(("error", "kind"), [(errno.EDQUOT, Kind.DISK_FULL), (errno.EROFS, Kind.STORAGE_FAILED)])
def test_disk_that_refuses_writes_in_spite_of_free_space_is_tried_again(error, kind):
    node = Node()
    node.filesystem.fail("create", error, times=2)
    assert node.kinds() == [], "nothing is written without a reason"

    node.disk.write_failed()
    assert [node.kinds(), node.kinds(), node.kinds()] == [[kind], [kind], []]
    assert node.filesystem.list("/data") == []


def test_disk_that_hangs_is_found_and_occupies_one_thread():
    node = Node(answer_timeout_s=0.0)
    has_begun, answers = threading.Event(), threading.Event()
    measured = []

    def free_bytes(path):
        measured.append(threading.get_ident())
        has_begun.set()
        answers.wait()
        return MIB

    node.filesystem.free_bytes = free_bytes

    async def run():
        found = [await node.health.findings() for _ in range(3)]
        has_begun.wait(60)  # the end of the event loop would cancel a check that has not begun
        for count, apart_ms in ((1, 60_000), (30, 250)):  # a pause of the process, then a wait for the disk
            node.tick(count, apart_ms)
            found.append(await node.health.findings())
        answers.set()
        return found

    assert [[finding.kind for finding in each] for each in asyncio.run(run())] == [[]] * 4 + [[Kind.DISK_HANGS]]
    assert len(set(measured)) == 1


def test_node_serves_reads_from_a_full_disk_but_not_from_one_that_hangs():
    node = Node()
    node.filesystem.capacity_bytes = 100_000
    assert node.why_no_writes()
    assert asyncio.run(node.health.why_no_reads()) == ""

    def commit():
        node.tick(24)
        return asyncio.run(node.health.why_no_reads())

    assert "does not answer" in node.during_a_commit(commit)


def test_commit_that_does_not_end_is_found():
    node = Node()
    found = []

    def commit():
        for count in (23, 1):
            node.tick(count)
            found.append(node.kinds())

    node.during_a_commit(commit)
    node.tick(1)
    assert [*found, node.kinds()] == [[], [Kind.DISK_HANGS], []]


def certificate(days, *, from_days=-100, is_presented=True):
    return UsedCertificate(
        "CN=kafka", "the key store /kafka.pem", is_presented, NOW_MS + from_days * DAY_MS, NOW_MS + days * DAY_MS
    )


@pytest.mark.parametrize(
    ("used", "state"),
    [
        (certificate(0), "expired on 2030-01-31"),
        (certificate(30), "expires on 2030-03-02"),
        (certificate(90, from_days=1), "is not valid before 2030-02-01"),
    ],
)
def test_certificate_that_is_invalid_or_expires_within_30_days_is_found(used, state):
    node = Node()
    node.certificates = [used, certificate(31)]

    (finding,) = asyncio.run(node.health.findings())

    assert finding.sentence == f"The certificate CN=kafka in the key store /kafka.pem of node 1 {state}."


def test_certificate_that_was_just_issued_is_valid():
    node = Node()
    node.certificates = [certificate(90, from_days=0)]

    assert node.kinds() == []


def test_log_says_when_a_problem_begins_and_ends(caplog):
    node = Node()
    for offline in (1, 1, 0):
        node.offline = offline
        asyncio.run(node.health.log_changes())

    began, ended = caplog.messages
    assert began.startswith("Node 1 could not open its files of some partitions (1 partition). Its log")
    assert ended.startswith("no longer: Node 1 could not open")
