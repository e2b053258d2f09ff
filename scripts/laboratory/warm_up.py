"""Warms up a broker until its rate no longer increases.

A fixed warm-up would be too short for a JVM, which compiles its code for many seconds, and too long for Python.

A JVM gets faster in steps, so a steady rate is not enough: it must also have finished compiling. It compiles again
when new clients connect and read their records back. So its warm-up ends with rehearsals: short benchmark runs that
do both.
"""

from __future__ import annotations

import dataclasses
import os
import statistics
import time
from collections.abc import Callable

from millstream.broker.bench.cluster import new_client
from millstream.broker.bench.load import Second
from millstream.broker.bench.options import BenchOptions
from millstream.broker.bench.results import SilentObserver
from millstream.broker.bench.run import prepare_topic, run_benchmark, run_produce

# The rate is steady if the last PLATEAU_S seconds were less than GAIN faster than the same number of seconds before.
PLATEAU_S = {"jvm": 4, "interpreter": 2}
GAIN = 0.05
# A JVM can stay at half of its speed for seconds before it gets faster again.
LEAST_S = {"jvm": 15, "interpreter": 0}
# Rates are compared only after the connections have sent this many requests each, on average.
TIMES_EACH = 5
# The longest warm-up of Millstream in benchmark modes that warm up for a fixed time.
INTERPRETER_WARMUP_S = 5.0
# A JVM has finished compiling if that took less than this part of a core in the last PLATEAU_S seconds.
COMPILING_CORES_MAX = 0.03
# The wait for a steady rate ends after this time, or after this many bytes, so that it does not fill the disk.
LIMIT_S = 180.0
WRITTEN_BYTES_MAX = 10 << 30
# Duration and maximum number of the rehearsals.
REHEARSAL_S = 2.0
REHEARSALS_MAX = 8
# No further rehearsal is needed if the JVM's compiler used at most this part of a core during the last one. This is
# more than COMPILING_CORES_MAX, because the time also covers new connections and the reading back.
REHEARSAL_COMPILING_CORES_MAX = 0.1
# Other loads are repeated until the best of the last REPEATS_COMPARED runs is less than REPEATED_GAIN faster than the
# best one before.
REPEATS_COMPARED = 3
REPEATED_GAIN = 0.1
REPEATS_MAX = 15
REPEATS_LIMIT_S = 60.0


class Plateau(SilentObserver):
    """Detects a steady rate: compares the last `plateau_s` seconds with the same number of seconds before.

    The comparison starts after `least_records`, because the first writes to many partitions may be slow. The rate is
    not steady before `least_s` seconds, or while `compiler_cpu_s` grows.
    """

    def __init__(
        self,
        plateau_s: int,
        least_records: int = 0,
        least_s: int = 0,
        compiler_cpu_s: Callable[[], float] = lambda: 0.0,
    ) -> None:
        self._plateau_s = plateau_s
        self._seconds_left = least_s
        self._records_left = least_records
        self._rates: list[float] = []
        self._compiler_cpu_s = compiler_cpu_s
        self._compiled_s = [compiler_cpu_s()]
        self.written_bytes = 0

    def on_second(self, second: Second) -> None:
        self._records_left -= second.records
        self._seconds_left -= 1
        self.written_bytes += second.bytes
        self._compiled_s.append(self._compiler_cpu_s())
        if self._records_left <= 0:
            self._rates.append(second.records / second.elapsed_s if second.elapsed_s else 0.0)

    def is_reached(self) -> bool:
        count = self._plateau_s
        if len(self._rates) < 2 * count or self._seconds_left > 0:
            return False
        if self._compiled_s[-1] - self._compiled_s[-1 - count] > COMPILING_CORES_MAX * count:
            return False
        before, now = self._rates[-2 * count : -count], self._rates[-count:]
        return statistics.fmean(now) < statistics.fmean(before) * (1 + GAIN)


def warm_up_by_time(options: BenchOptions, *, kind: str, compiler_cpu_s: Callable[[], float]) -> None:
    """Run the load until its rate is steady, on the topic of the measurement. Lost records are not reported."""
    _run_until_steady(options, kind, compiler_cpu_s)
    if kind == "jvm":
        rehearsal = dataclasses.replace(options, warmup_s=0.0, duration_s=REHEARSAL_S)
        repeat_while_compiling(lambda: run_benchmark(rehearsal, SilentObserver()).duration_secs, compiler_cpu_s)
    os.sync()  # otherwise, the system may write the records of the whole warm-up during the measurement


def repeat_while_compiling(run: Callable[[], float], compiler_cpu_s: Callable[[], float]) -> None:
    """`run` returns its duration in seconds."""
    for _ in range(REHEARSALS_MAX):
        before_s = compiler_cpu_s()
        duration_s = run()
        if compiler_cpu_s() - before_s <= REHEARSAL_COMPILING_CORES_MAX * duration_s:
            return


def _run_until_steady(options: BenchOptions, kind: str, compiler_cpu_s: Callable[[], float]) -> None:
    options = dataclasses.replace(options, warmup_s=0.0, duration_s=LIMIT_S, verify=False)
    records = TIMES_EACH * options.concurrency * options.records_per_frame
    plateau = Plateau(PLATEAU_S[kind], records, LEAST_S[kind], compiler_cpu_s)
    client = new_client(options.bootstrap_servers, options.command_config)
    try:
        prepare_topic(client, options)
        run_produce(
            client,
            options,
            plateau,
            should_stop=lambda: plateau.is_reached() or plateau.written_bytes >= WRITTEN_BYTES_MAX,
        )
    finally:
        client.close()


def warm_up_by_count(options: BenchOptions) -> None:
    """Repeat a load with a message count until it gets no faster. The records are not verified."""
    options = dataclasses.replace(options, verify=False)
    repeat_until_steady(lambda: run_benchmark(options, SilentObserver()).duration_secs)


def repeat_until_steady(run: Callable[[], float]) -> None:
    """`run` returns its duration in seconds."""
    ends_at = time.monotonic() + REPEATS_LIMIT_S
    durations_s: list[float] = []
    while len(durations_s) < REPEATS_MAX and time.monotonic() < ends_at:
        durations_s.append(run())
        before, last = durations_s[:-REPEATS_COMPARED], durations_s[-REPEATS_COMPARED:]
        if before and min(last) > min(before) * (1 - REPEATED_GAIN):
            return
