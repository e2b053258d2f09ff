"""When a commit begins, and from which size it writes records once."""

import pytest

from millstream.broker.durability.commit_policy import (
    BUSY_BYTES_MIN,
    BUSY_ITERATIONS,
    DELAYED_ENTRIES_MIN,
    LARGE_COMMIT_BYTES_MIN,
    MANY_REQUESTS_MIN,
    SATURATED_SEGMENT_ONLY_BYTES_MIN,
    SEGMENT_ONLY_BYTES_MIN,
    CommitPolicy,
)
from millstream.broker.event_loop.loop_iteration import GATHERED_ITERATIONS, GATHERED_ITERATIONS_MAX


@pytest.mark.parametrize(
    ("new_bytes", "entry_count", "request_count", "expected"),
    [
        (300, 1, 1, True),
        (300, DELAYED_ENTRIES_MIN, 1, False),
        (BUSY_BYTES_MIN, 1, 1, False),
        (BUSY_BYTES_MIN, 1, MANY_REQUESTS_MIN, True),
        (LARGE_COMMIT_BYTES_MIN, DELAYED_ENTRIES_MIN, 1, True),
    ],
)
def test_only_a_small_commit_of_a_busy_loop_is_delayed(new_bytes, entry_count, request_count, expected):
    assert CommitPolicy().begins_at_once(new_bytes, entry_count, request_count) is expected


def test_loop_is_no_longer_busy_after_quiet_iterations():
    policy = CommitPolicy()
    policy.begins_at_once(BUSY_BYTES_MIN, 1, 0)
    assert [policy.begins_at_once(1, 1, 0) for _ in range(BUSY_ITERATIONS)] == [False] * (BUSY_ITERATIONS - 1) + [True]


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
        ([1, 30, 1], SEGMENT_ONLY_BYTES_MIN),
        ([10, 11, 22], SEGMENT_ONLY_BYTES_MIN),
        ([0.05, 1.5], SEGMENT_ONLY_BYTES_MIN),
    ],
    ids=["saturated", "for long", "no longer", "only far away", "fast but uneven"],
)
def test_fewer_bytes_are_written_once_only_while_the_disk_is_saturated(took_ms, expected):
    policy = CommitPolicy()
    for each in took_ms:
        policy.commit_ended(each / 1000, 4096, True, True)
    assert policy.segment_only_bytes_min == expected


def test_commit_that_has_written_nothing_does_not_make_the_others_look_slow():
    policy = CommitPolicy()
    policy.commit_ended(0.00001, 0, False, True)
    policy.commit_ended(0.01, 4096, True, True)
    assert policy.segment_only_bytes_min == SEGMENT_ONLY_BYTES_MIN
