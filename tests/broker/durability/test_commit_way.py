"""From which size a commit writes records once."""

import pytest

from millstream.broker.durability.commit_way import (
    SATURATED_COMMITS,
    SATURATED_SEGMENT_ONLY_BYTES_MIN,
    SEGMENT_ONLY_BYTES_MIN,
    CommitWay,
)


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
    way = CommitWay()
    for each in took_ms:
        way.commit_ended(each / 1000, 4096, True, True, is_disk_fast=False)
    assert way.segment_only_bytes_min == expected


def test_slow_commits_do_not_saturate_a_disk_whose_steps_are_quick():
    way = CommitWay()
    for took_s in (0.001, 0.03):
        way.commit_ended(took_s, 4096, True, True, is_disk_fast=True)
    assert way.segment_only_bytes_min == SEGMENT_ONLY_BYTES_MIN


def test_commit_that_has_written_nothing_does_not_make_the_others_look_slow():
    way = CommitWay()
    way.commit_ended(0.00001, 0, False, True, is_disk_fast=False)
    way.commit_ended(0.01, 4096, True, True, is_disk_fast=False)
    assert way.segment_only_bytes_min == SEGMENT_ONLY_BYTES_MIN
