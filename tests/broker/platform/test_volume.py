"""How commits and background work share a disk."""

import random
import threading

import pytest
from support.waiting import wait_until

from millstream.broker.platform import volume as volume_module
from millstream.broker.platform.disk_estimate import REQUEST_BYTES, WINDOW_S, DiskEstimate
from millstream.broker.platform.volume import Volume
from millstream.broker.platform.volume_budget import STEP_BYTES_MAX, VolumeBudget, Work

BACKGROUND = [work for work in Work if work is not Work.COMMIT]


def shared_budget():
    budget = VolumeBudget(DiskEstimate())
    budget.commit_began()
    return budget


def test_steps_are_small_only_while_there_are_commits():
    budget = VolumeBudget(DiskEstimate())
    assert budget.step_bytes(5) == STEP_BYTES_MAX
    budget.commit_began()
    assert budget.step_bytes(500) == REQUEST_BYTES
    budget.commit_ended(500)
    assert budget.step_bytes(500 + WINDOW_S) == REQUEST_BYTES
    assert budget.step_bytes(500 + 2 * WINDOW_S) == STEP_BYTES_MAX


def test_many_small_reads_run_at_once():
    budget = shared_budget()
    for _ in range(8):
        assert budget.may_begin(Work.READ, 32 * 1024, 0)
        budget.step_began(Work.READ, 32 * 1024)


@pytest.mark.parametrize("seed", range(5))
def test_few_bytes_are_ahead_of_a_commit_and_no_class_starves(seed):
    rng, budget, running = random.Random(seed), shared_budget(), []
    for _ in range(2000):
        work, size = rng.choice(BACKGROUND), rng.randint(1, REQUEST_BYTES)
        if budget.may_begin(work, size, 0):
            budget.step_began(work, size)
            running.append((work, size))
        else:
            assert work in dict(running), "a class waits only for its own steps"
        assert sum(size for each, size in running if each is work) <= 2 * REQUEST_BYTES
        if running and rng.random() < 0.3:
            budget.step_ended(*running.pop(rng.randrange(len(running))))


def test_steps_of_a_class_begin_in_the_order_of_their_arrival(monkeypatch):
    monkeypatch.setattr(volume_module, "STEP_WAIT_S_MAX", 60)
    volume, began, threads = Volume(), [], []
    volume.commit_began()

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
    volume.commit_began()
    with volume.step(Work.CHECK, STEP_BYTES_MAX):
        assert volume.read(Work.CHECK, lambda length, position: bytes(length), 5, 0) == bytes(5)


def test_usage_counts_a_step_that_fails():
    volume = Volume(iter([1, 3, 7]).__next__)
    with pytest.raises(OSError), volume.step(Work.UPLOAD, 10):
        raise OSError
    assert volume.usage[Work.UPLOAD].size_bytes == 10
    assert volume.usage[Work.UPLOAD].waited_s == 6
