"""Where a log and the copies of its partition part, after an unclean election."""

from __future__ import annotations

import pytest

from millstream.broker.log import LeaderEpochs
from millstream.broker.metadata import RemoteLog, RemoteSegment
from millstream.broker.partition.whole_log import shared_end_offset


def segment(start: int, end: int, *epochs: tuple[int, int]) -> RemoteSegment:
    return RemoteSegment(b"%016d" % start, 0, start, start, end, 100, 5, 5, epochs)


# Epoch 1 began at 0, and epoch 3 at 15.
COPIES = RemoteLog(end_offset=30, segments=(segment(0, 10, (1, 0)), segment(10, 30, (1, 10), (3, 15))))


def shared(*epochs: tuple[int, int], start: int = 0, end: int, copies: RemoteLog = COPIES) -> int:
    leader_epochs = LeaderEpochs()
    for epoch, first_offset in epochs:
        leader_epochs.assign(epoch, first_offset)
    return shared_end_offset(copies, leader_epochs, log_start_offset=start, log_end_offset=end)


@pytest.mark.parametrize(
    ("epochs", "start", "end", "expected"),
    [
        (((1, 0), (3, 15)), 0, 40, 30),
        (((1, 0), (3, 15), (4, 35)), 0, 40, 30),
        (((3, 20),), 20, 40, 30),  # the older records were deleted
        (((1, 0), (3, 15)), 0, 20, 20),  # this log lacks copied records
        (((1, 0), (4, 12)), 0, 40, 12),  # it has others from offset 12 on
        (((1, 0), (3, 15), (5, 18)), 0, 40, 18),
        (((1, 0), (2, 5), (4, 12)), 0, 40, 5),
        (((6, 40),), 40, 50, 30),  # nothing to compare
    ],
)
def test_copies_are_shared_up_to_the_first_difference(
    epochs: tuple[tuple[int, int], ...], start: int, end: int, expected: int
) -> None:
    assert shared(*epochs, start=start, end=end) == expected


def test_expired_copies_are_shared() -> None:
    assert shared((1, 30), start=30, end=50, copies=RemoteLog(log_start_offset=30, end_offset=30)) == 30
