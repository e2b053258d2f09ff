"""Commits and steps on many disks, in the queue model of `support/queued_disk.py`."""

import math
import random
from dataclasses import replace

import pytest
from support.exhaustive import mostly_exhaustive
from support.queued_disk import Disk, Load, Node, always_copy, always_sync

from millstream.broker.platform.disk_estimate import (
    REMEMBERED_WINDOWS,
    REQUEST_BYTES,
    REQUEST_BYTES_MIN,
    SHORT_DELAY_S,
    WINDOW_S,
)
from millstream.broker.platform.volume_budget import SLOW_LOG_S_MIN, SLOW_LOG_STEPS, STEP_BYTES_MAX, Work

USUAL, FEW_IOPS, DISTANT = Disk(125, 3000, 0.7), Disk(100, 500, 2), Disk(125, 3000, 8)
LOCAL = Disk(1500, 100_000, 0.1, burst_s=0)
NEAR_BUT_NARROW = Disk(400, 100_000, 0.2, burst_s=0)
MEMORY_S = (REMEMBERED_WINDOWS + 3) * WINDOW_S


def between(rng, low, high):
    return math.exp(rng.uniform(math.log(low), math.log(high)))


def any_disk(rng):
    limits = between(rng, 30, 300), between(rng, 300, 10_000), between(rng, 0.3, 12)
    return Disk(*limits, rng.choice((0, 0.1, 0.1, 0.3)), rng.choice(("write", "write", "nothing", "sync")))


def any_load(rng, mb_s):
    shape = rng.choice(((8, 64), (24, 16), (64, 32), (200, 32), (200, 100), (1000, 16)))
    return Load(mb_s, *shape, delay_ms=rng.choice((0, 0, 2)))


def settled(node, disk, load, after_s=0):
    """Write-back comes in waves, so a run needs enough bytes and time for several."""
    wave_s = min(load.partitions * REQUEST_BYTES / 1e6 / load.mb_s, SLOW_LOG_S_MIN)
    seconds = 4 if load.readers else max(200 / load.mb_s, 3, 3 * wave_s)
    node.run(disk, load, after_s or seconds)
    return node.run(disk, load, seconds)


@pytest.mark.parametrize("seed", mostly_exhaustive(range(100)))
def test_node_carries_what_either_way_alone_carries_with_ease(seed, request):
    if seed in (13, 49):
        reason = "above half of the bandwidth, commits just too small to sync leave a backlog that stalls later ones"
        request.applymarker(pytest.mark.xfail(reason=reason, strict=True))
    rng, node = random.Random(seed), Node(seed)
    disk = any_disk(rng)
    load = any_load(rng, disk.mb_s * rng.choice((0.15, 0.35, 0.6)))
    found, more = settled(node, disk, load), replace(load, mb_s=1.25 * load.mb_s)
    copied = settled(Node(seed, always_copy), disk, more)
    if copied.carries(more):
        assert found.carries(load)
        assert found.wait_ms(0.99) < 2 * copied.wait_ms(0.99) + 50
    elif found.mb_s < 0.95 * load.mb_s:
        assert found.stored_mb_s > 0.85 * min(copied.stored_mb_s, load.mb_s), "an overload must cause no collapse"
        if settled(Node(seed, always_sync), disk, more).carries(more):
            assert found.unwritten_mb_s < 0, "only the backlog of write-back may hold the producers up"
            assert settled(node, disk, load).carries(load)


@pytest.mark.parametrize("seed", mostly_exhaustive(range(1000, 1040)))
def test_node_returns_to_what_it_did_before_a_burst_or_a_slow_time(seed):
    rng, node = random.Random(seed), Node(seed)
    disk = any_disk(rng)
    load = any_load(rng, disk.mb_s * 0.15)
    before = settled(node, disk, load)
    slow = replace(disk, **rng.choice(({}, {"mb_s": disk.mb_s / 5}, {"iops": 100}, {"latency_ms": 100})))
    node.run(slow, replace(load, mb_s=slow.mb_s, readers=rng.choice((0, 4))), 2)
    after = settled(node, disk, load, MEMORY_S)
    assert after.mb_s > 0.95 * before.mb_s
    assert after.synced_mb_s <= before.synced_mb_s + 0.05 * load.mb_s
    assert after.wait_ms(0.5) < 2 * before.wait_ms(0.5) + 5


@pytest.mark.parametrize("seed", mostly_exhaustive(range(2000, 2060)))
def test_readers_get_most_of_a_disk_and_add_little_to_its_latency(seed):
    disk = replace(any_disk(random.Random(seed)), iops=3000, step="write")
    found = settled(Node(seed), disk, Load(2, readers=4))
    assert found.read_mb_s > 0.7 * disk.mb_s
    assert found.wait_ms(0.5) < 5 * disk.latency_ms + 12 + 6 * REQUEST_BYTES / disk.mb_s / 1000


def test_records_are_written_once_only_while_the_bandwidth_requires_it():
    node = Node()
    busy = settled(node, USUAL, Load(90))
    assert busy.carries(Load(90))
    assert busy.wait_ms(0.99) < 150
    assert settled(node, USUAL, Load(30), after_s=1).synced_mb_s == 0


def test_slow_commits_sync_no_segments_on_a_disk_with_few_iops():
    node, load = Node(), Load(15, 200, 32)
    node.run(FEW_IOPS, load, 3)
    node.run(replace(FEW_IOPS, latency_ms=300), load, 1)
    found = settled(node, FEW_IOPS, load, after_s=1)
    assert (found.carries(load), found.synced_mb_s) == (True, 0)


def test_node_writes_once_when_its_credit_of_bandwidth_ends():
    node, load = Node(), Load(40, 24, 64)
    node.run(replace(USUAL, mb_s=250), replace(load, readers=2), 2)
    assert settled(node, replace(USUAL, mb_s=60), load, MEMORY_S + 3).carries(load)
    assert node.budget.step_bytes(node.now_s) == REQUEST_BYTES


def test_node_copies_again_when_its_credit_of_requests_ends():
    node, load = Node(), Load(80, 100, 64)
    assert settled(node, USUAL, load).synced_mb_s > 20
    spent = replace(USUAL, iops=300)
    assert settled(node, spent, load).stored_mb_s > 0.85 * settled(Node(way=always_copy), spent, load).stored_mb_s


def test_busy_processor_does_not_make_a_local_disk_look_slow():
    node, load = Node(), Load(150, 24, 32, delay_ms=5)
    assert settled(node, LOCAL, load, after_s=1).synced_mb_s < 0.05 * load.mb_s
    assert node.estimate.latency_s < 0.001
    assert node.budget.write_back_threads() == 1


@pytest.mark.parametrize("disk", [LOCAL, NEAR_BUT_NARROW, USUAL])
def test_light_load_is_written_back_in_small_steps_whatever_the_latency(disk):
    node = Node()
    node.run(disk, Load(10), 2)
    assert node.budget.write_back_bytes_min(0) == node.budget.step_bytes(node.now_s) == REQUEST_BYTES


def test_commits_hardly_wait_for_steps_on_a_disk_with_little_latency_and_bandwidth():
    found = settled(Node(), NEAR_BUT_NARROW, Load(8, partitions=1, batch_kb=1), after_s=1)
    assert found.wait_ms(0.99) < 1000 * SHORT_DELAY_S


def test_steps_grow_until_readers_fill_a_fast_disk():
    node = Node()
    assert settled(node, LOCAL, Load(2, readers=4), after_s=1).read_mb_s > 0.9 * LOCAL.mb_s
    assert node.budget.step_bytes(node.now_s) == STEP_BYTES_MAX


def test_distant_disk_is_written_back_by_several_threads_unless_it_is_read():
    node, load = Node(), Load(30, 1000, 16)
    assert settled(node, DISTANT, load).carries(load)
    assert node.budget.sync_threads_min() > node.budget.write_back_threads() > 1
    node.budget.step_began(Work.READ, REQUEST_BYTES)
    assert node.budget.sync_threads_min() == node.budget.write_back_threads() == 1


@pytest.mark.parametrize(
    ("disk", "mb_s", "expected"),
    [(USUAL, 10, REQUEST_BYTES_MIN), (DISTANT, 10, REQUEST_BYTES), (USUAL, 30, REQUEST_BYTES)],
)
def test_slow_logs_get_fewer_small_steps_on_a_distant_disk_or_a_busy_node(disk, mb_s, expected):
    node = Node()
    node.run(disk, Load(mb_s), 2)
    assert node.budget.write_back_bytes_min(SLOW_LOG_STEPS * REQUEST_BYTES) == expected
    assert node.budget.write_back_bytes_min(SLOW_LOG_STEPS * STEP_BYTES_MAX) == REQUEST_BYTES_MIN


def test_estimate_follows_a_disk_that_becomes_distant():
    node = Node()
    node.run(USUAL, Load(2), 1)
    node.run(DISTANT, Load(2), 2 * MEMORY_S)
    assert node.estimate.latency_s == pytest.approx(0.008)


def test_waits_behind_a_checkpoint_do_not_count_as_latency():
    node = Node()
    node.run(Disk(70, 330, 0.6, burst_s=0.3, step="sync"), Load(10, 1000, 16), 4 * MEMORY_S)
    assert node.budget.sync_threads_min() == 1


def test_steps_that_the_system_had_already_written_do_not_hide_a_lack_of_bandwidth():
    node = Node()
    node.run(USUAL, Load(50), 2)
    node.estimate.transferred(200_000_000)
    assert settled(node, USUAL, Load(90), after_s=1).carries(Load(90))
    assert node.estimate.bytes_per_s < 1.25e6 * USUAL.mb_s
