"""How commits and background work share a disk."""

import random
import threading

import pytest
from support.waiting import wait_until

from millstream.broker.platform import volume as volume_module
from millstream.broker.platform.volume import Volume
from millstream.broker.platform.volume_budget import (
    SHARED_S,
    SHARED_STEP_BYTES_MAX,
    STEP_BYTES_MAX,
    STEP_BYTES_MIN,
    VolumeBudget,
    Work,
)

BACKGROUND = [work for work in Work if work is not Work.COMMIT]


def shared_budget():
    budget = VolumeBudget()
    budget.commit_began()
    return budget


def take_steps(budget, count, *, bytes_per_s, latency_s):
    for _ in range(count):
        size = budget.step_bytes(0)
        budget.step_began(Work.READ, size)
        budget.step_ended(Work.READ, size, latency_s + size / bytes_per_s)


def test_steps_are_small_only_while_there_are_commits():
    budget = VolumeBudget()
    assert budget.step_bytes(5) == STEP_BYTES_MAX
    budget.commit_began()
    assert budget.step_bytes(500) == STEP_BYTES_MIN
    budget.commit_ended(500)
    assert (budget.step_bytes(500 + SHARED_S / 2), budget.step_bytes(500 + SHARED_S)) == (
        STEP_BYTES_MIN,
        STEP_BYTES_MAX,
    )


def test_steps_grow_on_a_fast_disk_and_shrink_when_it_becomes_slow():
    budget = shared_budget()
    take_steps(budget, 10, bytes_per_s=3e9, latency_s=0.0001)
    assert budget.step_bytes(0) == SHARED_STEP_BYTES_MAX
    take_steps(budget, 3, bytes_per_s=125e6, latency_s=0.001)
    assert budget.step_bytes(0) == STEP_BYTES_MIN


def test_quick_small_reads_do_not_make_a_disk_look_fast():
    budget = shared_budget()
    budget.step_began(Work.READ, 4096)
    budget.step_ended(Work.READ, 4096, 0.0001)
    assert budget.step_bytes(0) == STEP_BYTES_MIN


def test_fast_disk_gets_large_steps_of_write_back_although_the_processor_delays_most_steps():
    budget, rng, sizes = shared_budget(), random.Random(0), []
    for _ in range(200):
        take_steps(budget, 1, bytes_per_s=1.5e9, latency_s=rng.choice((0.0001, 0.001, 0.003)))
        budget.step_began(Work.CHECKPOINT, 100)
        budget.step_ended(Work.CHECKPOINT, 100, 0.01)  # the sync of an index
        sizes.append(budget.write_back_bytes_min(0))
    assert budget.is_fast
    assert set(sizes[50:]) == {SHARED_STEP_BYTES_MAX}


def test_network_volume_does_not_look_fast_during_a_burst():
    budget = shared_budget()
    take_steps(budget, 100, bytes_per_s=3e9, latency_s=0.0007)
    assert (budget.is_fast, budget.write_back_bytes_min(0)) == (False, STEP_BYTES_MIN)


def test_many_small_reads_run_at_once():
    budget = shared_budget()
    for _ in range(8):
        assert budget.may_begin(Work.READ, 32 * 1024, 0)
        budget.step_began(Work.READ, 32 * 1024)


@pytest.mark.parametrize("seed", range(5))
def test_few_bytes_are_ahead_of_a_commit_and_no_class_starves(seed):
    rng, budget, running = random.Random(seed), shared_budget(), []
    for _ in range(2000):
        work, size = rng.choice(BACKGROUND), rng.randint(1, STEP_BYTES_MIN)
        if budget.may_begin(work, size, 0):
            budget.step_began(work, size)
            running.append((work, size))
        else:
            assert work in dict(running), "a class waits only for its own steps"
        assert sum(size for each, size in running if each is work) <= 2 * STEP_BYTES_MIN
        if running and rng.random() < 0.3:
            budget.step_ended(*running.pop(rng.randrange(len(running))), 0.002)


def test_steps_of_a_class_begin_in_the_order_of_their_arrival(monkeypatch):
    monkeypatch.setattr(volume_module, "STEP_WAIT_S_MAX", 60)
    volume, began, threads = Volume(), [], []

    def step(number):
        with volume.step(Work.COMPACTION, STEP_BYTES_MAX):
            began.append(number)

    with volume.step(Work.COMPACTION, STEP_BYTES_MAX):
        for number in range(3):
            threads.append(threading.Thread(target=step, args=[number]))
            threads[-1].start()
            wait_until(lambda: len(volume._waiting[Work.COMPACTION]) == len(threads), "the step waits")
        with volume.step(Work.READ, STEP_BYTES_MAX):
            assert began == []
    for thread in threads:
        thread.join()
    assert began == [0, 1, 2]


def test_step_begins_although_another_one_never_ends(monkeypatch):
    monkeypatch.setattr(volume_module, "STEP_WAIT_S_MAX", 0.001)
    volume = Volume()
    with volume.step(Work.CHECK, STEP_BYTES_MAX):
        assert volume.read(Work.CHECK, lambda length, position: bytes(length), 5, 0) == bytes(5)


def test_usage_counts_a_step_that_fails():
    volume = Volume(iter([1, 3, 7, 7]).__next__)
    with pytest.raises(OSError), volume.step(Work.UPLOAD, 10):
        raise OSError
    assert volume.usage[Work.UPLOAD].size_bytes == 10
    assert volume.usage[Work.UPLOAD].waited_s == 6
