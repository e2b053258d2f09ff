"""The ratio of two builds, with its 95 % confidence interval.

Two processes of one build can differ for as long as they run, by their memory layout, hash seed, files or leaders.
More turns do not average that out. So each start of the nodes gives one sample, and the interval is Student's for the
logarithms of these samples. A few starts can agree by accident, so it is never narrower than the turns' scatter allows.
"""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass

STARTS_MIN = 2
# At each end of a start's ratios, this share is left out: the machine has stalled in one of the two turns.
_TRIMMED_SHARE = 0.2
_DIGITS = 3
# The 97.5 % quantile of Student's t, by degrees of freedom.
_T = {
    1: 12.71, 2: 4.30, 3: 3.18, 4: 2.78, 5: 2.57, 6: 2.45, 7: 2.36, 8: 2.31, 9: 2.26, 11: 2.20, 14: 2.14, 19: 2.09,
    29: 2.05, 59: 2.00,
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Ratio:
    """Above 1 is better."""

    value: float
    low: float
    high: float

    @property
    def verdict(self) -> str:
        if self.low <= 1 <= self.high:
            return "includes 1"
        return "better" if self.low > 1 else "worse"

    def __str__(self) -> str:
        return f"{self.value:.{_DIGITS}f} ({self.low:.{_DIGITS}f}–{self.high:.{_DIGITS}f}) {self.verdict}"


def estimate(starts: Sequence[Sequence[float]]) -> Ratio:
    """`starts` has the ratios of neighbouring turns, for each of at least STARTS_MIN starts."""
    logarithms = [[math.log(ratio) for ratio in ratios] for ratios in starts]
    samples = [_trimmed_mean(each) for each in logarithms]
    mean = statistics.fmean(samples)
    margin = max(_margin_of_starts(samples), _margin_of_turns([one - mean for each in logarithms for one in each]))
    return Ratio(*(round(math.exp(each), _DIGITS) for each in (mean, mean - margin, mean + margin)))


def _trimmed_mean(values: list[float]) -> float:
    cut = int(len(values) * _TRIMMED_SHARE)
    return statistics.fmean(sorted(values)[cut : len(values) - cut])


def _margin_of_starts(samples: list[float]) -> float:
    t = _T[max(degrees for degrees in _T if degrees < len(samples))]
    return t * statistics.stdev(samples) / math.sqrt(len(samples))


def _margin_of_turns(deviations: list[float]) -> float:
    """From the median deviation, which stalls do not change. Each turn is in two ratios, so half of them count."""
    quantile = statistics.NormalDist().inv_cdf
    standard_deviation = statistics.median(map(abs, deviations)) / quantile(0.75)
    return quantile(0.975) * standard_deviation / math.sqrt(len(deviations) / 2)
