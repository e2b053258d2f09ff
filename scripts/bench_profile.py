"""Measures the CPU time that Millstream needs per request, divided by package.

Run it as `scripts/bench profile`. It needs py-spy (pip install py-spy).

The total comes from the CPU clocks of the broker's threads. The time of the event loop's thread is divided in
proportion to py-spy's samples. A sample counts for the innermost package on the stack, so a system call counts for the
package that makes it. So does a compiled parser. The time of uvloop itself is in the last stage.
"""

from __future__ import annotations

import dataclasses
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Annotated, Any

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

import typer  # noqa: E402

from laboratory.servers import Millstream  # noqa: E402
from millstream.broker.tools.bench.cluster import BenchError  # noqa: E402
from millstream.broker.tools.bench.load import Second  # noqa: E402
from millstream.broker.tools.bench.options import BenchOptions  # noqa: E402
from millstream.broker.tools.bench.results import SilentObserver  # noqa: E402
from millstream.broker.tools.bench.run import run_benchmark  # noqa: E402

SAMPLES_PER_S = 250
_TOPIC = "bench"
_PRODUCE: dict[str, Any] = {"concurrency": 128, "payload_pattern": "events", "acks": 1, "warmup_s": 3.0}
_WIDE: dict[str, Any] = {"partitions": 16, "partitions_per_request": 16}
_FILL: dict[str, Any] = {"concurrency": 4, "records_per_request": 100, "message_count": 1_000_000, "duration_s": 300.0}
# Enough records to read during the whole sampling.
_FETCH: dict[str, Any] = {"mode": "consume", "consumers": 16, "fan_out": True, "fetch_bytes_max": 65_536}
# Consume mode does not accept other values.
_FETCH |= {"concurrency": BenchOptions.concurrency, "payload_pattern": BenchOptions.payload_pattern}
# The measured loads, and their titles.
WORK = {
    "produce": "produce with one event, 128 connections, acks=1",
    "wide": "produce with 16 partitions per request, 128 connections, acks=1",
    "fetch": "fetch of 64 KB, 16 consumers",
}
# Path prefix -> stage. The first match counts, so longer prefixes come first.
STAGES = (
    ("wal/", "durability: enqueue entries, resume waiters"),
    ("broker/durability", "durability: enqueue entries, resume waiters"),
    ("protocol/records", "batch: checksum and structure"),
    ("broker/log/segments/validation", "batch: checksum and structure"),
    ("broker/log", "log: append, index, read"),
    ("broker/partition", "partition: offsets, waiters"),
    ("broker/fetching", "fetch: sessions, collect records"),
    ("broker/handlers", "handler: authorise, process, build response"),
    ("protocol/", "protocol: decode request, encode response"),
    ("broker/network", "connection: receive and send frames"),
)
REST = "event loop and everything else"
COMMITTER = "other threads: journal writes and syncs, workers"


class Sampling(SilentObserver):
    """Runs py-spy and reads the broker's CPU clocks during the measured part."""

    def __init__(self, server: Millstream, seconds: float, output: Path) -> None:
        self._server = server
        self._seconds = seconds
        self._output = output
        self._thread: threading.Thread | None = None
        self.loop_s = self.others_s = 0.0
        self.requests = 0
        self._before = (0.0, 0.0)

    def on_second(self, second: Second) -> None:
        """Starts py-spy in the first second, and counts requests and CPU time from the second one on."""
        if self._thread is None:
            self._before = self._clocks()
            self._thread = threading.Thread(target=self._sample)
            self._thread.start()
        else:
            self.requests += second.requests
            self.loop_s, self.others_s = (now - then for now, then in zip(self._clocks(), self._before, strict=True))

    def _clocks(self) -> tuple[float, float]:
        """CPU seconds of the main thread, which runs the event loop, and of all other threads."""
        loop_s = cpu_of(Path(f"/proc/{self._pid}/task/{self._pid}"))
        return loop_s, cpu_of(Path(f"/proc/{self._pid}")) - loop_s

    @property
    def _pid(self) -> int:
        assert self._server.process is not None, "the broker is not running"
        return self._server.process.pid

    def _sample(self) -> None:
        command = ["py-spy", "record", "--pid", str(self._pid), "--gil", "--format", "raw", "--full-filenames"]
        command += ["--rate", str(SAMPLES_PER_S), "--duration", str(int(self._seconds)), "--output", str(self._output)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)

    def stages(self) -> dict[str, float]:
        """CPU time per request in µs, by stage, largest first."""
        assert self._thread is not None, "the run was shorter than a second"
        self._thread.join()
        counts: Counter[str] = Counter()
        for line in self._output.read_text().splitlines():
            stack, _, count = line.rpartition(" ")
            if f"({ROOT}/millstream/__main__.py" in stack:
                counts[stage_of(stack)] += int(count)
        us = self.loop_s / self.requests * 1e6
        stages = {stage: us * count / counts.total() for stage, count in counts.most_common()}
        return {**stages, COMMITTER: self.others_s / self.requests * 1e6}


def cpu_of(directory: Path) -> float:
    """CPU seconds of a process or thread, given its directory in /proc."""
    fields = (directory / "stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def stage_of(stack: str) -> str:
    """The stage of the innermost frame that belongs to this project."""
    for frame in reversed(stack.split(";")):
        _, found, path = frame.partition(f"({ROOT}/")
        if found and not path.startswith(".venv"):
            path = path.removeprefix("millstream/")
            return next((name for prefix, name in STAGES if path.startswith(prefix)), REST)
    return REST


def profile(work: str, seconds: float) -> dict[str, Any]:
    directory = Path(tempfile.mkdtemp(prefix="millstream-profile-"))
    server = Millstream(directory, {"flush": "commit"})
    server.prepare()
    try:
        server.start()
        options = BenchOptions(bootstrap_servers=server.bootstrap, topic=_TOPIC, duration_s=seconds + 1, **_PRODUCE)
        if work == "wide":
            options = dataclasses.replace(options, **_WIDE)
        if work == "fetch":
            run_benchmark(dataclasses.replace(options, **_FILL), SilentObserver())
            options = dataclasses.replace(options, **_FETCH, warmup_s=0.0)
        sampling = Sampling(server, seconds, directory / "samples")
        run_benchmark(options, sampling)
        stages = {name: round(us, 2) for name, us in sampling.stages().items()}
        return {"us": round(sum(stages.values()), 1), "stages": stages}
    finally:
        server.kill()
        shutil.rmtree(directory, ignore_errors=True)


def main(seconds: Annotated[float, typer.Option(min=2, help="Duration of each measurement.")] = 10.0) -> None:
    """Measure the CPU time per request, and print it by stage."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if shutil.which("py-spy") is None:
        sys.exit("py-spy is not installed: run `pip install py-spy`")
    for work, title in WORK.items():
        began = time.monotonic()
        try:
            found = profile(work, seconds)
        except BenchError as error:
            sys.exit(f"{title}: {error}")
        print(f"{title}: {found['us']:.1f} µs of CPU per request ({time.monotonic() - began:.0f} s)")
        for stage, us in found["stages"].items():
            print(f"  {us:6.2f} µs  {stage}")


if __name__ == "__main__":
    typer.run(main)
