"""Latency histograms in microseconds, with at least three significant digits.

The workers only append latencies to a list. `count_latencies` rounds and counts them, and `LatencyHistogram` merges
the counts of all workers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping

SIGNIFICANT_DIGITS = 3

# Latencies below this many µs are kept exactly. Larger ones are rounded down to four significant digits.
_EXACT_BELOW = 10_000

PERCENTILES = (50.0, 90.0, 95.0, 99.0, 99.9)


def quantise(value_us: int) -> int:
    """Round a latency down, so that there are few distinct values to transfer and to keep."""
    if value_us < _EXACT_BELOW:
        return max(value_us, 0)
    unit = int(10 ** (len(str(value_us)) - SIGNIFICANT_DIGITS - 1))
    return value_us - value_us % unit


def count_latencies(values_us: Iterable[int]) -> dict[int, int]:
    """The number of samples for each rounded latency."""
    counts = dict(Counter(values_us))
    for value in [value for value in counts if not 0 <= value < _EXACT_BELOW]:
        key, count = quantise(value), counts.pop(value)
        counts[key] = counts.get(key, 0) + count
    return counts


class LatencyHistogram:
    """Latencies of all workers, for one second or for the whole run."""

    def __init__(self) -> None:
        self._counts: Counter[int] = Counter()

    def add_counts(self, counts: Mapping[int, int] | Mapping[str, int]) -> None:
        """Add counts by rounded latency in µs. The keys may be strings, because JSON object keys are."""
        for key, count in counts.items():
            self._counts[int(key)] += count

    def merge(self, other: LatencyHistogram) -> None:
        self._counts.update(other._counts)

    @property
    def count(self) -> int:
        return self._counts.total()

    @property
    def max_us(self) -> int:
        return max(self._counts, default=0)

    def percentile_us(self, percentile: float) -> int:
        """The shortest latency that is not exceeded by this share of the samples. Returns 0 if there are none."""
        wanted = round(self.count * percentile / 100)
        seen = 0
        for value in sorted(self._counts):
            seen += self._counts[value]
            if seen >= wanted:
                return value
        return 0

    def percentiles_us(self) -> dict[str, int]:
        """Percentiles by their names in the CSV columns: p50, p90, p95, p99, p999 and max."""
        found = {f"p{percentile:g}".replace(".", ""): self.percentile_us(percentile) for percentile in PERCENTILES}
        return {**found, "max": self.max_us}

    def distribution(self) -> list[tuple[float, float]]:
        """The cumulative distribution: ascending pairs of a latency in µs and the share of samples up to it."""
        points: list[tuple[float, float]] = []
        total, seen = self.count, 0
        for value in sorted(self._counts):
            seen += self._counts[value]
            points.append((float(value), seen / total))
        return points
