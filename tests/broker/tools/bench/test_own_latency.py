"""The load generator reports the latencies of the server, and adds none of its own."""

import gc
import io
import itertools
import os
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pytest
from support.bench.delay_server import DelayServer
from support.bench.wire_server import WireServer, options_of
from support.waiting import wait_until

from millstream.broker.client.errors import ClientError
from millstream.broker.tools.bench import consume_loop, messages, produce_loop
from millstream.broker.tools.bench.cluster import new_client
from millstream.broker.tools.bench.dialer import Dialer
from millstream.broker.tools.bench.fetch_frames import BATCHES_AT_ONCE
from millstream.broker.tools.bench.histogram import LatencyHistogram
from millstream.broker.tools.bench.messages import LATENCIES_PER_MESSAGE, MessageWriter, read_messages
from millstream.broker.tools.bench.plans import consumer_specs, plan_consumers
from millstream.broker.tools.bench.results import SilentObserver
from millstream.broker.tools.bench.run import prepare_producers, prepare_topic
from millstream.broker.tools.bench.stalls import short_interpreter_pauses
from millstream.broker.tools.bench.window import PROGRESS_INTERVAL_NS, Ticker, Window
from millstream.broker.tools.bench.worker import make_runner
from millstream.protocol.records import Record, build_batch

MS = 1_000_000


def run_worker(spec, window, directory):
    """Run the load of a worker in this thread. Returns its ticks and its result."""
    with open(directory / "messages", "w+b") as file:
        writer = MessageWriter(file.fileno())
        writer.send_and_wait({"kind": "result", **make_runner(spec, writer).run(window)})
        *ticks, result = read_messages(io.BytesIO((directory / "messages").read_bytes()))
    return ticks, result


def test_percentiles_and_pause_are_exact_when_only_the_server_advances_the_clock(monkeypatch, tmp_path):
    warmup_us, measured_us = [900_000], [100_000, *range(100, 19_900, 100), 456_700]
    delays_us, clock = iter(warmup_us + measured_us), [0]
    monkeypatch.setattr(produce_loop, "now_ns", lambda: clock[-1])

    with WireServer(store=lambda batch, log: clock.append(clock[-1] + next(delays_us) * 1000)) as server:
        options = options_of(server, concurrency=1, partitions=1, message_count=201)
        with closing(new_client(server.bootstrap)) as client:
            prepare_topic(client, options)
            [spec] = prepare_producers(client, options, SilentObserver()).specs
        ticks, result = run_worker(spec, Window(0, 1.0, 60.0), tmp_path)

    latencies = LatencyHistogram()
    for tick in ticks[1:]:
        latencies.merge(tick["latencies"])
    assert [tick["phase"] for tick in ticks] == ["warmup", "run", "run", "run"]
    assert latencies.count == sum(tick["requests"] for tick in ticks[1:]) == 200
    assert list(latencies.percentiles_us().values()) == [10_000, 18_000, 19_000, 19_800, 456_700, 456_700]
    assert max(result["pauses"]) == [456_700_000, clock[-2], 0, True]


def test_writer_neither_waits_nor_drops_samples_when_its_pipe_is_full():
    reading, writing = os.pipe()
    writer = MessageWriter(writing)
    ticker = Ticker(Window(0, 0.0, 1.0), writer)

    for step in range(1, 21):
        ticker.tally.latencies_us.extend([step] * 1000)
        ticker.advance(step * 50 * MS)
        assert len(ticker.tally.latencies_us) < LATENCIES_PER_MESSAGE

    with open(reading, "rb") as pipe, ThreadPoolExecutor() as pool, open(writing, "wb"):
        received = pool.submit(list, read_messages(pipe))
        writer.send_and_wait({"kind": "result"})
    tick, _ = received.result()
    assert tick["latencies"].distribution() == [(step, step / 20) for step in range(1, 21)]


def test_writer_waits_for_the_reader_when_too_much_is_unsent(monkeypatch):
    monkeypatch.setattr(messages, "UNSENT_BYTES_MAX", 100_000)
    reading, writing = os.pipe()

    with open(reading, "rb") as pipe, ThreadPoolExecutor() as pool, open(writing, "wb"):
        received = pool.submit(pipe.read)
        MessageWriter(writing).send_batch([memoryview(bytes(200_000))])

    assert received.result().count(0) == 200_000


@pytest.mark.parametrize("rest", [b'{"kind": "ti', b'{"kind": "latencies", "size": 16}\n123'])
def test_reader_ends_when_the_worker_is_killed_within_a_message(rest):
    assert list(read_messages(io.BytesIO(b'{"kind": "ready", "size": 0}\n' + rest))) == [{"kind": "ready"}]


def test_consumer_counts_a_large_response_in_slices(monkeypatch, tmp_path):
    # With this clock, each iteration of the loop is a tick.
    monkeypatch.setattr(consume_loop, "now_ns", partial(next, itertools.count(0, 1000 * MS)))
    count = 2 * BATCHES_AT_ONCE + 1

    with WireServer() as server:
        server.topics["bench"] = [[build_batch([Record(0, 1, b"key", bytes(2000))])] * count]
        options = options_of(server, mode="consume", message_count=count)
        [plan] = plan_consumers(options, {0: server.server_address}, {0: 0})
        plan.record_limit = count
        ticks, _ = run_worker(consumer_specs(options, [plan])[0], Window(0, 0.0, 1e6), tmp_path)

    assert [tick["records"] for tick in ticks if tick["records"]] == [BATCHES_AT_ONCE, BATCHES_AT_ONCE, 1]
    assert sum(tick["bytes"] for tick in ticks) == count * 2000
    assert sum(tick["latencies"].count for tick in ticks) == 1


def test_hanging_broker_delays_neither_the_caller_nor_other_connections():
    hanging, working, timed_out, tried = ("hanging", 1), ("working", 1), threading.Event(), []

    def connect(address, timeout_s):
        tried.append(address)
        if address == working:
            return connected
        timed_out.wait()
        raise ClientError("timed out")

    with socket.socket() as connected, closing(Dialer(connect)) as dialer:
        for owner, address in (("a", hanging), ("b", hanging), ("c", working)):
            dialer.dial(owner, address)
        try:
            attempts = [wait_until(dialer.take, "the connection")]
        finally:
            timed_out.set()
        attempts += [wait_until(dialer.take, "a failure") for _ in range(2)]

    assert attempts == [("c", working, connected), ("a", hanging, None), ("b", hanging, None)]
    assert tried.count(hanging) == 1


def test_interpreter_has_short_pauses_only_during_the_run():
    before = gc.get_threshold(), sys.getswitchinterval()

    with short_interpreter_pauses(0.001):
        assert sys.getswitchinterval() == pytest.approx(0.001)
        assert gc.get_threshold()[1] > 10**9

    assert (gc.get_threshold(), sys.getswitchinterval()) == before


@pytest.mark.timing
@pytest.mark.parametrize("rate", [250, 30_000, 1_000_000])
def test_reporting_takes_less_than_a_millisecond_also_after_the_warm_up(rate, tmp_path):
    longest_ns = 0
    with open(tmp_path / "messages", "wb") as file, short_interpreter_pauses(0.001):
        ticker = Ticker(Window(0, 3.0, 2.0), MessageWriter(file.fileno()))
        for now in range(0, 5001 * MS, PROGRESS_INTERVAL_NS):
            ticker.tally.latencies_us.extend(range(now, now + rate * PROGRESS_INTERVAL_NS // (1000 * MS)))
            began_ns = time.thread_time_ns()
            ticker.advance(now)
            longest_ns = max(longest_ns, time.thread_time_ns() - began_ns)

    assert longest_ns < MS


@pytest.mark.timing
@pytest.mark.slow
def test_percentiles_and_pause_are_those_of_a_server_with_known_delays(tmp_path):
    excess_ms = []
    # The machine can stall one side during a run. A stall of the generator would be in every run.
    for _ in range(3):
        with DelayServer() as server:
            reported, served = server.compare([sys.executable, "-m", "millstream"], tmp_path)
        excess_ms.append({name: abs(reported[name] - served[name]) for name in served})

    assert all(min(run[name] for run in excess_ms) < 1.5 for name in served), excess_ms
