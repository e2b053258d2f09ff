"""What the lag of a consumer group is, for commands, plans, metrics, the console and `Cluster`.

As in Kafka's tools, it is the number of offsets from the committed one to the end, even if some are deleted already.
In a partition without a committed offset, all stored offsets count. Otherwise a consumer that is stuck on its first
record would have no lag.
"""

from __future__ import annotations


def lag_between(position: int, end: int) -> int:
    """After a truncation, a log may end below the position. The lag is then 0."""
    return max(0, end - position)


def lag_in(log: range, committed: int | None) -> int:
    """`log` has the offsets that the partition stores."""
    return lag_between(log.start if committed is None else committed, log.stop)


def readable_lag(log: range, committed: int | None) -> range:
    """The offsets of the lag that are not deleted."""
    return log[max(0, len(log) - lag_in(log, committed)) :]
