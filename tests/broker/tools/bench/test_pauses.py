"""What counts as a pause of a partition."""

from __future__ import annotations

import pytest

from millstream.broker.tools.bench.pauses import LONG_PAUSE_NS, LONG_PAUSES_MAX, Pause, Pauses


@pytest.mark.parametrize(
    ("events", "longest"),
    [
        pytest.param("requested 10, acknowledged 13, requested 80, acknowledged 82", (3, 10, True), id="low rate"),
        pytest.param("requested 10, requested 40, acknowledged 50, acknowledged 51", (40, 10, True), id="hangs"),
        pytest.param("requested 10, failed, requested 60, acknowledged 61", (51, 10, True), id="fails"),
        pytest.param("disconnected 20, requested 60, acknowledged 61", (41, 20, True), id="idle connection is lost"),
        pytest.param("requested 10, acknowledged 30, requested 11, acknowledged 45", (20, 10, True), id="overdue"),
        pytest.param("requested 10, acknowledged 11, requested 30, failed", (70, 30, False), id="never returns"),
        pytest.param("requested 1, acknowledged 9, requested 20, acknowledged 21", (1, 20, True), id="warm-up"),
        pytest.param("requested 1, acknowledged 15", (5, 10, True), id="begins in the warm-up"),
    ],
)
def test_longest_pause_is_the_longest_wait_for_one_partition(events, longest):
    pauses = Pauses()
    pauses.begin(10)

    for name, *times in map(str.split, events.split(", ")):
        getattr(pauses.wait_for(7), name)(*map(int, times))
        for now in map(int, times):
            pauses.wait_for(8).requested(now)
            pauses.wait_for(8).acknowledged(now)

    duration, start, has_ended = longest
    assert pauses.end(100) == [Pause(duration, start, 7, has_ended)]


def test_longest_pause_is_kept_when_too_many_are_long():
    pauses, now = Pauses(), 0
    for duration in [LONG_PAUSE_NS] + [2 * LONG_PAUSE_NS] * (LONG_PAUSES_MAX + 5) + [3 * LONG_PAUSE_NS]:
        pauses.wait_for(0).requested(now)
        now += duration
        pauses.wait_for(0).acknowledged(now)

    assert [each.duration_ns // LONG_PAUSE_NS for each in pauses.end(now)] == [2] * LONG_PAUSES_MAX + [3]
