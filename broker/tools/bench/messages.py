"""Messages from a worker process to the benchmark. Each is a line of JSON, which `size` further bytes may follow.

| kind | is sent | further bytes |
|---|---|---|
| ready | when the requests are prepared | |
| latencies | when LATENCIES_PER_MESSAGE have gathered, and before each tick | a uint64 for each latency in µs |
| batch | when a consumer samples a batch | the batch |
| tick | at the end of the warm-up, and then every second | |
| result | at the end | |

The worker only copies bytes. The reader counts them as they arrive, so that it never occupies a core for long.
"""

from __future__ import annotations

import json
import os
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import IO, Any

from millstream.broker.tools.bench.histogram import LatencyHistogram
from millstream.broker.tools.bench.value_sizes import ValueShare
from millstream.broker.tools.bench.window import LATENCY_TYPE, Tally

LATENCIES_PER_MESSAGE = 2048
# If the reader is further behind, the worker waits for it. No message is dropped.
UNSENT_BYTES_MAX = 128 << 20
_PARTS_PER_WRITE = 64

Message = dict[str, Any]


class MessageWriter:
    """A `Reporter` that writes to a pipe. It keeps what does not fit, and tries again at the next call."""

    def __init__(self, descriptor: int) -> None:
        os.set_blocking(descriptor, False)
        self._descriptor = descriptor
        self._unsent: deque[memoryview] = deque()
        self._unsent_bytes = 0
        self.begin()

    def begin(self) -> None:
        """Count the CPU time of the first tick from now."""
        self._cpu_before = _cpu_usage()

    def send_and_wait(self, message: Message) -> None:
        self._add(message)
        self._write_all()

    def send_batch(self, parts: Sequence[memoryview]) -> None:
        self._add({"kind": "batch"}, parts)

    def on_progress(self, tally: Tally) -> None:
        if len(tally.latencies_us) >= LATENCIES_PER_MESSAGE:
            self._add_latencies(tally)
        if self._unsent:
            self._write()

    def on_tick(self, tally: Tally) -> None:
        before, self._cpu_before = self._cpu_before, _cpu_usage()
        if tally.latencies_us:
            self._add_latencies(tally)
        self._add(
            {
                "kind": "tick",
                "phase": tally.phase,
                "from_ns": tally.from_ns,
                "to_ns": tally.to_ns,
                "requests": tally.done,
                "failed": tally.failed,
                "records": tally.records,
                "bytes": tally.bytes,
                **{name: seconds - before[name] for name, seconds in self._cpu_before.items()},
            }
        )
        self._write()

    def _add_latencies(self, tally: Tally) -> None:
        self._add({"kind": "latencies"}, [memoryview(tally.take_latencies()).cast("B")])

    def _add(self, message: Message, parts: Sequence[memoryview] = ()) -> None:
        size = sum(map(len, parts))
        line = json.dumps({**message, "size": size}).encode() + b"\n"
        self._unsent += (memoryview(line), *parts)
        self._unsent_bytes += len(line) + size
        if self._unsent_bytes > UNSENT_BYTES_MAX:
            self._write_all()

    def _write_all(self) -> None:
        os.set_blocking(self._descriptor, True)
        while self._unsent:
            self._write()
        os.set_blocking(self._descriptor, False)

    def _write(self) -> None:
        unsent = self._unsent
        with suppress(BlockingIOError):
            written = os.writev(self._descriptor, list(islice(unsent, _PARTS_PER_WRITE)))
            self._unsent_bytes -= written
            while unsent and written >= len(unsent[0]):
                written -= len(unsent.popleft())
            if written:
                unsent[0] = unsent[0][written:]


def read_messages(stream: IO[bytes]) -> Iterator[Message]:
    """The messages "ready", "tick" and "result", until the worker exits.

    A tick gets the histogram `latencies`. If the worker samples batches, its `bytes` become those of the values."""
    latencies, values = LatencyHistogram(), ValueShare()
    while (line := stream.readline()).endswith(b"\n"):
        message = json.loads(line)
        size = message.pop("size")
        data = stream.read(size)
        if len(data) < size:
            return
        match message["kind"]:
            case "latencies":
                latencies.add(memoryview(data).cast(LATENCY_TYPE))
            case "batch":
                values.add_sample(data)
            case "tick":
                yield {**message, "latencies": latencies, "bytes": values.value_bytes(message["bytes"])}
                latencies = LatencyHistogram()
            case _:
                yield message


def _cpu_usage() -> dict[str, float]:
    """CPU seconds of this process and of the calling thread (the I/O loop), and seconds of waiting for a free CPU."""
    return {"cpu_s": time.process_time(), "loop_s": time.thread_time(), "starved_s": _run_queue_wait_s()}


def _run_queue_wait_s() -> float:
    """How long the main thread was runnable while no CPU was free. Returns 0 if the kernel does not report it."""
    try:
        with open(f"/proc/{os.getpid()}/schedstat", "rb", buffering=0) as file:
            return int(file.read().split()[1]) / 1e9
    except (OSError, IndexError):
        return 0.0
