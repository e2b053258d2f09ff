"""Latency histograms."""

from __future__ import annotations

from millstream.broker.tools.bench.histogram import LatencyHistogram

AN_HOUR_US = 3_600_000_000


def histogram_of(*values: int) -> LatencyHistogram:
    return LatencyHistogram(values)


def test_very_short_and_very_long_samples_are_counted() -> None:
    histogram = histogram_of(0, 1, 5, AN_HOUR_US)

    assert histogram.count == 4
    assert histogram.max_us >= AN_HOUR_US * 0.999


def test_percentiles_have_three_significant_digits() -> None:
    histogram = histogram_of(*range(1, 100_001))

    for percentile in (50.0, 90.0, 99.0, 99.9):
        assert abs(histogram.percentile_us(percentile) / (percentile * 1000) - 1) < 0.002


def test_short_latencies_are_not_rounded() -> None:
    assert [histogram_of(value).max_us for value in (-3, 0, 7, 9999)] == [0, 0, 7, 9999]


def test_long_latencies_are_rounded_down_by_less_than_a_thousandth() -> None:
    for value in (10_000, 10_009, 12_345, 99_999, 100_000, 9_999_999):
        assert 0 <= value - histogram_of(value).max_us < value / 1000


def test_merged_histogram_equals_one_with_all_samples() -> None:
    one, other = histogram_of(*range(0, 5000, 3)), histogram_of(*range(5000, 9000, 7))
    one.merge(other)

    together = histogram_of(*range(0, 5000, 3), *range(5000, 9000, 7))
    assert one.count == together.count
    assert one.percentiles_us() == together.percentiles_us()


def test_merge_adds_the_samples_of_shared_buckets() -> None:
    one = histogram_of(5, 1500, 70_000)
    one.merge(histogram_of(1500))

    assert one.distribution() == [(5, 0.25), (1500, 0.75), (70_000, 1)]


def test_distribution_ascends_to_one() -> None:
    points = histogram_of(*range(1, 3000)).distribution()

    assert points == sorted(points)
    assert points[-1][1] == 1.0


def test_percentiles_are_0_when_the_histogram_is_empty() -> None:
    assert set(LatencyHistogram().percentiles_us().values()) == {0}
