"""Tells from the timestamps of the last records whether a slow producer may still write to a topic.

No API lists the producers that are connected. But if a topic got a record every five seconds, three quiet seconds prove
nothing.

The timestamps are sampled with ListOffsets, which returns the first record after a given time. So no record is fetched,
and a burst of records between two sampled times counts as one.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator
from itertools import pairwise
from statistics import median_low
from typing import NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.offsets import list_offsets
from millstream.protocol import TopicPartition

# To find the last records, ListOffsets is asked for earlier and earlier times. Each step goes back by STEP_S, or by
# STEP_SHARE of the distance from now if that is more. It goes back at most AGE_S_MAX, and takes at most ASKING_S_MAX.
STEP_S = 1.0
STEP_SHARE = 0.25
AGE_S_MAX = 24 * 3600.0
ASKING_S_MAX = 5.0
# How many pauses between a topic's last records are enough to estimate its producer's usual pause.
PAUSES_MAX = 4
# A producer is taken to have stopped after this multiple of its usual pause.
QUIET_PAUSES = 2
# A promotion waits for a slow producer only if its usual pause is at most this time multiplied by the number of
# observed pauses. So a longer wait needs more evidence.
PATIENCE_S = 5.0


class Rhythm(NamedTuple):
    """The usual time between the last records of a topic, how many pauses show it, and the age of the last record."""

    pause_s: float
    pauses: int
    age_s: float

    @property
    def undecided_s(self) -> float:
        """The seconds for which the topic must still stay quiet before its producers count as stopped."""
        return max(0.0, QUIET_PAUSES * self.pause_s - self.age_s)

    @property
    def is_worth_waiting(self) -> bool:
        """Whether enough pauses were observed to justify waiting for this producer.

        A wait is costly, because the applications are stopped during a promotion."""
        return self.pause_s <= PATIENCE_S * self.pauses


def read_rhythms(client: Client, partitions: Collection[TopicPartition]) -> dict[str, Rhythm]:
    """The usual pause between records, for each topic whose producer may still be running.

    Raises ClientError or KafkaError."""
    now_s, until_s = time.time(), time.monotonic() + ASKING_S_MAX

    def first_times(wanted: Collection[TopicPartition], age_s: float) -> dict[TopicPartition, float]:
        found = list_offsets(client, wanted, round((now_s - age_s) * 1000)).items()
        return {one: each.timestamp / 1000 for one, each in found if each.offset >= 0}

    oldest = first_times(partitions, AGE_S_MAX)
    times: dict[str, set[float]] = {topic: set() for topic, _ in oldest}
    for age_s in _ages():
        if not oldest or time.monotonic() > until_s:
            break
        found, firsts = first_times(oldest, age_s), dict[str, float]()
        for (topic, _), time_s in found.items():
            firsts[topic] = min(time_s, firsts.get(topic, time_s))
        for topic, time_s in firsts.items():
            times[topic].add(time_s)
        has_older = [one for one, time_s in oldest.items() if found.get(one) != time_s]
        oldest = {one: oldest[one] for one in has_older if len(times[one[0]]) <= PAUSES_MAX}
    rhythms = {topic: rhythm_of(sorted(seen), now_s) for topic, seen in times.items() if len(seen) > 1}
    return {topic: rhythm for topic, rhythm in rhythms.items() if rhythm.undecided_s}


def _ages() -> Iterator[float]:
    age_s = STEP_S
    while age_s < AGE_S_MAX:
        yield age_s
        age_s += max(STEP_S, STEP_SHARE * age_s)
    yield AGE_S_MAX


def rhythm_of(times: list[float], now_s: float) -> Rhythm:
    """Estimate a producer's usual pause from at least two sorted record timestamps, which may be later than `now_s`."""
    pauses = [later - earlier for earlier, later in pairwise(times)]
    usual = Rhythm(median_low(pauses), len(pauses), max(0.0, now_s - times[-1]))
    # Prefer the last pause if it is longer than the median: a slow producer may remain after a fast one has stopped.
    last = usual._replace(pause_s=pauses[-1])
    return last if last.pause_s > usual.pause_s and last.is_worth_waiting else usual
