"""Kills programs with exactly-once delivery more often than the tests, and checks that every record arrives once.

    scripts/soak exactly-once                          all programs, 10 kills each
    scripts/soak exactly-once streams flink --kills 50
    scripts/soak exactly-once franz-go                 all of its tests with transactions, with 500,000 records

The first failure ends the run with exit code 1. The directory of the broker and the program is then kept.
"""

from __future__ import annotations

import argparse
import shutil
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.toolchains import exactly_once
from support.toolchains.programs import StartProgram, killed_at_the_end

RECORDS_PER_KILL = 1000


def streams(directory: Path, start: StartProgram, kills: int) -> None:
    with ClusterProcess(directory, settings=exactly_once.SMOKE_TEST_SETTINGS) as cluster:
        records = max(100, RECORDS_PER_KILL * kills // exactly_once.SMOKE_TEST_KEYS)
        exactly_once.streams_smoke_test(cluster, directory, start, partitions=4, records=records, kills=kills)


def franz_go(directory: Path, start: StartProgram, kills: int) -> None:
    """The test ends its own clients, so `kills` has no effect."""
    with BrokerProcess(directory) as broker:
        exactly_once.franz_go_passes_its_own_test(broker.bootstrap, "Txn", start, records=500_000)


def copier(copy: Callable[..., None]) -> Callable[[Path, StartProgram, int], None]:
    def run(directory: Path, start: StartProgram, kills: int) -> None:
        with BrokerProcess(directory) as broker:
            copy(broker.bootstrap, "numbers", directory, start, records=RECORDS_PER_KILL * (kills + 1), kills=kills)

    return run


PROGRAMS = {
    "streams": streams,
    "connect": copier(exactly_once.connect_copies_a_file),
    "flink": copier(exactly_once.flink_copies_a_topic),
    "quixstreams": copier(exactly_once.quixstreams_copies_a_topic),
    "franz-go": franz_go,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="*", metavar="program", help=f"{', '.join(PROGRAMS)} (default: all)")
    parser.add_argument("--kills", type=int, default=10, help="kills of each program (default 10)")
    arguments = parser.parse_args()
    unknown = sorted(set(arguments.programs) - set(PROGRAMS))
    if unknown:
        parser.error(f"unknown program {unknown[0]!r}; choose from {', '.join(PROGRAMS)}")
    for name in arguments.programs or PROGRAMS:
        directory = Path(tempfile.mkdtemp(prefix="millstream-soak-"))
        print(f"{name} in {directory}", flush=True)
        began = time.monotonic()
        with killed_at_the_end() as start:
            PROGRAMS[name](directory, start, arguments.kills)
        shutil.rmtree(directory)
        print(f"{name}: every record arrived once, {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
