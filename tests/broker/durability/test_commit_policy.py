"""When a commit begins, and from which size it writes records once."""

import pytest

from millstream.broker.durability.commit_policy import (
    DELAYED_ENTRIES_MIN,
    MANY_REQUESTS_MIN,
    SATURATED_COMMITS,
    SATURATED_SEGMENT_ONLY_BYTES_MIN,
    SEGMENT_ONLY_BYTES_MIN,
    CommitPolicy,
)
from millstream.broker.event_loop.loop_iteration import GATHERED_ITERATIONS, GATHERED_ITERATIONS_MAX


def test_commit_of_many_entries_is_delayed_until_many_requests_wait_for_it():
    policy = CommitPolicy()
    assert policy.begins_at_once(DELAYED_ENTRIES_MIN - 1, 1)
    for _ in range(2):
        assert not policy.begins_at_once(DELAYED_ENTRIES_MIN, MANY_REQUESTS_MIN - 1)
        assert policy.begins_at_once(DELAYED_ENTRIES_MIN, 1)


@pytest.mark.parametrize(("waited_s", "iterations"), [(0, GATHERED_ITERATIONS_MAX), (1, GATHERED_ITERATIONS)])
def test_each_delay_ends_although_requests_keep_arriving(waited_s, iterations):
    policy = CommitPolicy()
    for _ in range(2):
        assert [policy.waits_longer(True, waited_s) for _ in range(iterations + 1)] == [True] * iterations + [False]
    assert not policy.waits_longer(False, 0)


@pytest.mark.parametrize(
    ("took_ms", "expected"),
    [
        ([1, 1, 30], SATURATED_SEGMENT_ONLY_BYTES_MIN),
        ([1, *[30] * 1000], SATURATED_SEGMENT_ONLY_BYTES_MIN),
        ([1, 30, 1, 30, 1], SATURATED_SEGMENT_ONLY_BYTES_MIN),
        ([1, 30, *[1] * SATURATED_COMMITS], SEGMENT_ONLY_BYTES_MIN),
        ([10, 11, 22], SEGMENT_ONLY_BYTES_MIN),
        ([0.05, 1.5], SEGMENT_ONLY_BYTES_MIN),
    ],
    ids=["saturated", "for long", "large and small in turn", "no longer", "only far away", "fast but uneven"],
)
def test_fewer_bytes_are_written_once_only_while_the_disk_is_saturated(took_ms, expected):
    policy = CommitPolicy()
    for each in took_ms:
        policy.commit_ended(each / 1000, 4096, True, True, is_disk_fast=False)
    assert policy.segment_only_bytes_min == expected


def test_slow_commits_do_not_saturate_a_disk_whose_steps_are_quick():
    policy = CommitPolicy()
    for took_s in (0.001, 0.03):
        policy.commit_ended(took_s, 4096, True, True, is_disk_fast=True)
    assert policy.segment_only_bytes_min == SEGMENT_ONLY_BYTES_MIN


def test_commit_that_has_written_nothing_does_not_make_the_others_look_slow():
    policy = CommitPolicy()
    policy.commit_ended(0.00001, 0, False, True, is_disk_fast=False)
    policy.commit_ended(0.01, 4096, True, True, is_disk_fast=False)
    assert policy.segment_only_bytes_min == SEGMENT_ONLY_BYTES_MIN
