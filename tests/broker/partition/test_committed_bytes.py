"""Counting committed bytes."""

from __future__ import annotations

from millstream.broker.partition.committed_bytes import CommittedBytes


def test_write_counts_when_the_high_watermark_reaches_its_end() -> None:
    counted = CommittedBytes()
    counted.written(0, 10, 1000)
    counted.written(10, 12, 300)
    counted.committed(10)
    assert counted.count == 1000
    counted.committed(12)
    assert counted.count == 1300


def test_write_counts_in_proportion_when_the_high_watermark_is_inside_it() -> None:
    """A consumer that waits for one byte must resume when a follower has half of a write."""
    counted = CommittedBytes()
    counted.written(0, 10, 7)
    seen = []
    for end_offset in (1, 4, 4, 9, 10):
        counted.committed(end_offset)
        seen.append(counted.count)
    assert seen[0] >= 1
    assert seen == sorted(seen)
    assert seen[-1] == 7


def test_discarded_write_is_never_counted() -> None:
    counted = CommittedBytes()
    counted.written(0, 10, 1000)
    counted.forget()
    counted.committed(10)
    assert counted.count == 0
