"""Latency histograms."""

from __future__ import annotations

from millstream.broker.tools.bench.histogram import LatencyHistogram, count_latencies, quantise

AN_HOUR_US = 3_600_000_000


def histogram_of(*values: int) -> LatencyHistogram:
    histogram = LatencyHistogram()
    histogram.add_counts(count_latencies(values))
    return histogram


def test_very_short_and_very_long_samples_are_counted() -> None:
    histogram = histogram_of(0, 1, 5, AN_HOUR_US)

    assert histogram.count == 4
    assert histogram.max_us >= AN_HOUR_US * 0.999


def test_percentiles_have_three_significant_digits() -> None:
    histogram = histogram_of(*range(1, 100_001))

    for percentile in (50.0, 90.0, 99.0, 99.9):
        assert abs(histogram.percentile_us(percentile) / (percentile * 1000) - 1) < 0.002


def test_short_latencies_are_not_rounded() -> None:
    assert [quantise(value) for value in (0, 7, 1999)] == [0, 7, 1999]


def test_long_latencies_are_rounded_down_by_less_than_a_thousandth() -> None:
    for value in (2001, 12_345, 9_999_999):
        assert 0 <= value - quantise(value) < value / 1000


def test_merged_histogram_equals_one_with_all_samples() -> None:
    one, other = histogram_of(*range(0, 5000, 3)), histogram_of(*range(5000, 9000, 7))
    one.merge(other)

    together = histogram_of(*range(0, 5000, 3), *range(5000, 9000, 7))
    assert one.count == together.count
    assert one.percentiles_us() == together.percentiles_us()


def test_counts_may_have_string_keys() -> None:
    histogram = LatencyHistogram()
    histogram.add_counts({"100": 3, "200": 1})

    assert histogram.count == 4
    assert histogram.percentile_us(50) == 100


def test_distribution_ascends_to_one() -> None:
    points = histogram_of(*range(1, 3000)).distribution()

    assert points == sorted(points)
    assert points[-1][1] == 1.0


def test_percentiles_are_0_when_the_histogram_is_empty() -> None:
    assert set(LatencyHistogram().percentiles_us().values()) == {0}
