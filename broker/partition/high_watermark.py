"""The high watermark: the offset up to which records are committed, and consumers may read.

It is the lowest log end offset in the maximal isr (see isr.py), and never decreases. It does not move while too few
replicas are in sync (min_isr.py).

It also waits for a follower outside the isr that keeps up. Otherwise, under load, it would always be ahead of that
follower's fetches, and the follower could never join.
"""

from __future__ import annotations

from collections.abc import Iterable

from millstream.broker.partition.isr import FollowerProgress


def committed_end(durable_end_offset: int, counted: Iterable[FollowerProgress]) -> int:
    """Return the end offset of the records that the leader has on disk and that every counted follower has."""
    end_offset = durable_end_offset
    for follower in counted:
        if follower.end_offset < end_offset:
            end_offset = follower.end_offset
    return end_offset
