"""A commit begins while records still arrive if waiting would not save their copy."""

import asyncio

import pytest
from simulation import SimulatedFilesystem

from millstream.broker.durability import Committer
from millstream.broker.durability.copy_or_sync import USELESS_WAITS_MIN, EarlyCommits
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.platform.disk_estimate import DiskEstimate
from millstream.broker.platform.platform import Platform
from millstream.wal import Journal

LOCAL_DISK = {"latency_s": 0.0002, "bytes_per_s": 400e6}
NETWORK_VOLUME = {"latency_s": 0.0007, "bytes_per_s": 125e6}
REQUEST_BYTES = 130_000


def disk_with(values, *, is_saturated=False):
    disk = DiskEstimate()
    for took_s in (0.0007, 0.1, 0.1, 0.1, 0.1) if is_saturated else ():
        disk.commit_ended(10**7, 10**7, True, took_s, now_s=0)
    vars(disk).update(values)
    return disk


def decisions(early, in_flight, log_count, *, rounds=USELESS_WAITS_MIN):
    """In each round, one request arrives first, and then all others."""
    return [early.should_begin(count * REQUEST_BYTES, log_count) for _ in range(rounds) for count in (1, in_flight)]


@pytest.mark.parametrize(("in_flight", "log_count"), [(5, 8), (32, 32), (32, 100), (125, 1000)])
@pytest.mark.parametrize("disk", [LOCAL_DISK, NETWORK_VOLUME, {}], ids=["local", "network", "not measured"])
def test_commits_begin_early_when_half_of_the_requests_cannot_fill_one(disk, in_flight, log_count):
    assert all(decisions(EarlyCommits(disk_with(disk)), in_flight, log_count)[USELESS_WAITS_MIN:])


@pytest.mark.parametrize(
    ("disk", "in_flight", "log_count"),
    [
        pytest.param(disk_with(LOCAL_DISK), 16, 8, id="half of the requests fill a commit"),
        pytest.param(disk_with(LOCAL_DISK), 320, 100, id="ten times as many"),
        pytest.param(disk_with(LOCAL_DISK), 5, 2, id="few large logs"),
        pytest.param(disk_with(NETWORK_VOLUME), 32, 8, id="large logs on a network volume"),
        pytest.param(disk_with(NETWORK_VOLUME, is_saturated=True), 16, 24, id="small logs on a saturated volume"),
    ],
)
def test_commits_wait_when_that_saves_their_copy(disk, in_flight, log_count):
    assert not any(decisions(EarlyCommits(disk), in_flight, log_count))


class Log:
    def reference(self):
        return None

    def unwritten_bytes(self):
        return 0


class LoopWithoutTime(asyncio.SelectorEventLoop):
    """A commit never reaches its time limit here, even if the test is paused."""

    def time(self):
        return 0.0


class BusyNode:
    """Further records always seem to be on their way, so a commit waits unless it has a reason to begin."""

    def __init__(self):
        loop = asyncio.get_running_loop()
        self.journal, self.iteration = Journal.open(SimulatedFilesystem(seed=1), "journal"), EndOfIteration(loop)
        platform = Platform(monotonic_s=lambda: 0.0)  # the disk never seems to lack bandwidth
        self.committer = Committer(
            self.journal, loop=loop, end_of_iteration=self.iteration, on_failure=print, platform=platform
        )
        self.logs = [Log() for _ in range(8)]
        self.committer.start()

    def receive(self, size_bytes):
        for log in self.logs:
            self.committer.append(1, [bytes(size_bytes // len(self.logs))], lambda: None, source=log)
        self.iteration.mark_busy()
        self.committer.wake()

    async def serve(self, in_flight, size_bytes=REQUEST_BYTES):
        """One round of requests. Returns whether a commit began with the first of them."""
        before = self.journal.begun_sequence
        self.receive(size_bytes)
        is_early = self.journal.begun_sequence > before
        self.receive((in_flight - 1) * size_bytes)
        await self.committer.catch_up()
        return is_early


def test_committer_follows_a_load_that_changes_its_shape():
    async def scenario():
        node = BusyNode()
        few = [await node.serve(2) for _ in range(USELESS_WAITS_MIN)]
        assert not few[0] and few[-1]
        assert not await node.serve(2, size_bytes=1000), "a small commit still waits"

        assert [await node.serve(32) for _ in range(3)] == [True, False, False]

        assert [await node.serve(2) for _ in range(USELESS_WAITS_MIN)] == few
        node.committer.stop()

    with asyncio.Runner(loop_factory=LoopWithoutTime) as runner:
        runner.run(scenario())
