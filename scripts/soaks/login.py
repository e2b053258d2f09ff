"""Sends millions of damaged requests to a node before login.

    scripts/soak login --frames 10000000 --connections 200000
    scripts/soak login --frames 100000 --connections 0 --seed 7     repeat the frames of a seed

`--connections` are real ones to a node in its own process. Half of them are encrypted, some with a damaged handshake.
Each sends all its frames at once, although the node may close the connection before it has read them.

`--frames` go to a node in this process without sockets, which is much faster. Only frames that were read count here.

The first failure ends the run with exit code 1: an exception or an error in the log, a frame that takes more than 50 ms
of CPU time, memory that grows by more than 48 MB after the first tenth, or a valid login that is refused at the end.
"""

from __future__ import annotations

import argparse
import gc
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from support.network.login_soak import Soaked, soak_in_memory, soak_sockets

FRAME_MS_MAX = 50.0
GROWN_BYTES_MAX = 48 << 20
REPORT_EVERY_S = 30.0


def main() -> None:
    arguments = parse_arguments()
    # Garbage is collected between frames, because a collection takes longer than any frame.
    gc.disable()
    with tempfile.TemporaryDirectory(prefix="millstream-logins-", dir=arguments.directory) as directory:
        if arguments.connections:
            soaked = soak_sockets(
                Path(directory) / "sockets", arguments.connections, arguments.seed, checked("sockets")
            )
            print(describe("sockets", soaked), flush=True)
        if arguments.frames:
            soaked = soak_in_memory(Path(directory) / "memory", arguments.frames, arguments.seed, checked("in memory"))
            print(describe("in memory", soaked), flush=True)


def checked(share: str) -> Callable[[Soaked], None]:
    """Checks the limits, and prints the progress now and then."""
    next_report = time.monotonic() + REPORT_EVERY_S

    def check(soaked: Soaked) -> None:
        nonlocal next_report
        gc.collect()
        if not gc.get_freeze_count():
            gc.freeze()  # the node itself, so that later collections are short
        if soaked.slowest_ms > FRAME_MS_MAX:
            sys.exit(f"a frame took {soaked.slowest_ms:.1f} ms; it begins with {soaked.slowest_frame!r}")
        if soaked.grown_bytes > GROWN_BYTES_MAX:
            sys.exit(f"the memory of the node has grown: {describe(share, soaked)}")
        if time.monotonic() >= next_report:
            next_report += REPORT_EVERY_S
            print(describe(share, soaked), flush=True)

    return check


def describe(share: str, soaked: Soaked) -> str:
    slowest = f", the slowest took {soaked.slowest_ms:.1f} ms of CPU time ({soaked.slowest_frame[:24].hex()}...)"
    slowest = slowest if soaked.slowest_ms else ""
    grown = soaked.grown_bytes / 1e6
    return f"{share}: {soaked.frames} frames in {soaked.conversations} connections, {grown:+.1f} MB{slowest}"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--frames", type=int, default=100_000, help="frames in memory (default 100000)")
    parser.add_argument("--connections", type=int, default=2_000, help="connections over sockets (default 2000)")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--directory", type=Path, default=None, help="parent of the nodes' data directories")
    return parser.parse_args()


if __name__ == "__main__":
    main()
