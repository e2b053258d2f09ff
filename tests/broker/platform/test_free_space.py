"""A disk is full exactly while a refused write has no room."""

import errno

import pytest
from simulation.machines.filesystem import SimulatedFilesystem
from support.exhaustive import mostly_exhaustive

from millstream.broker.log import Disk
from millstream.broker.platform.disk_reserve import RESERVE_BYTES_MAX, RESERVE_FILE
from millstream.broker.platform.free_space import GIVEN_UP_S, FreeSpace
from millstream.wal import OutOfSpace

MIB = 1 << 20
WRITES = [1000, 10_000, 100_000, 500_000, 990_000, 2_000_000, 5_000_000, 10_000_000, 30_000_000, 50_000_000]
FREE = [*range(0, 4 * MIB, MIB // 8), *range(4 * MIB, 65 * MIB, MIB)]


class LargeDisk(SimulatedFilesystem):
    """Other programs have taken most of it."""

    def total_bytes(self, path):
        return 1 << 30


class Bench:
    def __init__(self):
        self.filesystem, self.now_s, self.pending_bytes = LargeDisk(), 0, 0
        self.filesystem.make_directory("data/orders-0")
        self.disk = Disk(self.filesystem)
        self.space = self.disk.space = FreeSpace(self.filesystem, "data", RESERVE_BYTES_MAX, lambda: self.now_s)
        self.space.check()
        self.space.begin_admission(lambda: self.pending_bytes)

    def leave(self, free_bytes):
        """Beside the whole reserve."""
        self.filesystem.capacity_bytes = RESERVE_BYTES_MAX + free_bytes

    def admits(self, size_bytes, topic="orders"):
        try:
            self.disk.require_room(f"data/{topic}-0/0.log", 2 * size_bytes)
        except OutOfSpace:
            return False
        return True


@pytest.mark.slow
@pytest.mark.parametrize("size_bytes", WRITES)
@pytest.mark.parametrize("order", mostly_exhaustive([-1, 1]))
def test_disk_is_full_exactly_while_the_write_is_refused(size_bytes, order):
    bench = Bench()
    for free_bytes in FREE[::order]:
        bench.leave(free_bytes)

        is_admitted = bench.admits(size_bytes)

        assert is_admitted == (free_bytes >= 2 * size_bytes + MIB // 2), free_bytes
        assert bench.space.check() == bench.space.is_full == (not is_admitted), free_bytes
        assert bench.admits(size_bytes) == is_admitted, "the released reserve is not for clients"
        assert bench.admits(1000, "__consumer_offsets")
    bench.leave(2 * size_bytes + 2 * MIB)
    assert not bench.space.check()
    assert bench.filesystem.size(f"data/{RESERVE_FILE}") == RESERVE_BYTES_MAX


def test_small_writes_pass_and_a_large_one_counts_until_it_is_given_up():
    bench = Bench()
    bench.leave(20 * MIB)
    for _ in range(3):
        assert not bench.admits(30 * MIB)
        bench.now_s += GIVEN_UP_S - 1
        assert bench.admits(1000) and bench.space.check()

    bench.now_s += 1

    assert bench.space.check(), "no write has passed since"
    assert bench.admits(1000) and not bench.space.check()


def test_disk_is_not_full_when_a_write_only_had_to_wait_for_the_pending_copies():
    bench = Bench()
    bench.leave(20 * MIB)
    bench.pending_bytes = 19 * MIB
    assert not bench.admits(MIB)

    bench.pending_bytes = 0

    assert not bench.space.check()


def test_refusals_leave_the_reserve_to_the_logs_when_another_program_takes_what_is_released():
    bench = Bench()
    kept_mib = []
    for use in [lambda: bench.admits(1000, "__consumer_offsets")] * 2 + [bench.space.make_room] * 3:
        bench.filesystem.capacity_bytes = bench.space.reserve.kept_bytes
        use()
        kept_mib.append(bench.space.reserve.kept_bytes / MIB)

    assert kept_mib == [6, 6, 4, 2, 2]


def test_disk_is_full_while_a_quota_refuses_a_write_of_that_size():
    bench = Bench()

    def quota(path, size_bytes):
        if size_bytes > 500_000:
            raise OSError(errno.EDQUOT, "quota")

    unlimited, bench.filesystem.on_write = bench.filesystem.on_write, quota
    with pytest.raises(OutOfSpace):
        bench.disk.append("data/orders-0/0.log", [bytes(MIB)])
    assert bench.space.check()

    bench.filesystem.on_write = unlimited
    assert not bench.space.check()
