"""Latency histograms in microseconds.

Latencies below 10 ms are kept exactly. Larger ones are rounded down to four significant digits.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection
from itertools import accumulate
from operator import add

PERCENTILES = (50.0, 90.0, 95.0, 99.0, 99.9)

_EXACT_BELOW = 10_000
_BUCKETS_PER_DECADE = 9000
# One call of a builtin holds the GIL to its end, so it gets at most this many buckets.
_BUCKETS_AT_ONCE = 1000


class LatencyHistogram:
    """Counts latencies, for one second or for the whole run."""

    def __init__(self, values_us: Collection[int] = ()) -> None:
        self.count = 0
        self._counts: list[int] = []  # by bucket, up to the last one that has a sample
        self.add(values_us)

    def add(self, values_us: Collection[int]) -> None:
        counts = self._counts
        for value in values_us:
            bucket = value if 0 <= value < _EXACT_BELOW else _bucket_of(value)
            try:
                counts[bucket] += 1
            except IndexError:
                counts += [0] * (bucket - len(counts))
                counts.append(1)
        self.count += len(values_us)

    def merge(self, other: LatencyHistogram) -> None:
        shared = min(len(self._counts), len(other._counts))
        for start in range(0, shared, _BUCKETS_AT_ONCE):
            part = slice(start, min(start + _BUCKETS_AT_ONCE, shared))
            if any(added := other._counts[part]):
                self._counts[part] = map(add, self._counts[part], added)
        self._counts += other._counts[shared:]
        self.count += other.count

    @property
    def max_us(self) -> int:
        return _latency_of(len(self._counts) - 1) if self.count else 0

    def percentile_us(self, percentile: float) -> int:
        """The shortest latency that is not exceeded by this share of the samples. Returns 0 if there are none."""
        wanted = max(round(self.count * percentile / 100), 1)
        for start in range(0, len(self._counts), _BUCKETS_AT_ONCE):
            part = self._counts[start : start + _BUCKETS_AT_ONCE]
            if (samples := sum(part)) >= wanted:
                return _latency_of(start + bisect_left(list(accumulate(part)), wanted))
            wanted -= samples
        return 0

    def percentiles_us(self) -> dict[str, int]:
        """Percentiles by their names in the CSV columns: p50, p90, p95, p99, p999 and max."""
        found = {f"p{percentile:g}".replace(".", ""): self.percentile_us(percentile) for percentile in PERCENTILES}
        return {**found, "max": self.max_us}

    def distribution(self) -> list[tuple[float, float]]:
        """The cumulative distribution: ascending pairs of a latency in µs and the share of samples up to it."""
        return [
            (float(_latency_of(bucket)), seen / self.count)
            for bucket, seen in enumerate(accumulate(self._counts))
            if self._counts[bucket]
        ]


def _bucket_of(value_us: int) -> int:
    skipped = 0
    while value_us >= _EXACT_BELOW:
        value_us //= 10
        skipped += _BUCKETS_PER_DECADE
    return skipped + value_us if value_us > 0 else 0


def _latency_of(bucket: int) -> int:
    unit_us = 1
    while bucket >= _EXACT_BELOW:
        bucket -= _BUCKETS_PER_DECADE
        unit_us *= 10
    return bucket * unit_us
