"""When a commit begins, and from which size it writes records once."""

import pytest

from millstream.broker.durability.commit_policy import (
    DELAYED_ENTRIES_MIN,
    SATURATED_COMMITS,
    SATURATED_SEGMENT_ONLY_BYTES_MIN,
    SEGMENT_ONLY_BYTES_MIN,
    CommitPolicy,
)
from millstream.broker.event_loop.loop_iteration import GATHERED_ITERATIONS


def test_only_a_commit_for_many_entries_is_delayed():
    policy = CommitPolicy()
    assert (policy.begins_at_once(DELAYED_ENTRIES_MIN - 1), policy.begins_at_once(DELAYED_ENTRIES_MIN)) == (True, False)


def test_each_delay_ends_although_requests_keep_arriving():
    policy, expected = CommitPolicy(), [True] * GATHERED_ITERATIONS + [False]
    for _ in range(2):
        assert [policy.waits_longer(has_requests=True) for _ in expected] == expected
    assert not policy.waits_longer(has_requests=False)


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
        policy.commit_ended(each / 1000, 4096, True, True)
    assert policy.segment_only_bytes_min == expected


def test_commit_that_has_written_nothing_does_not_make_the_others_look_slow():
    policy = CommitPolicy()
    policy.commit_ended(0.00001, 0, False, True)
    policy.commit_ended(0.01, 4096, True, True)
    assert policy.segment_only_bytes_min == SEGMENT_ONLY_BYTES_MIN
