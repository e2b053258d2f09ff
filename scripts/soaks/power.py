"""Cuts the power of real nodes on loop devices, and compares what clients read with what was acknowledged.

    scripts/soak power --cuts 500                             half of them on ext4, and half on XFS
    scripts/soak power --nodes 1 3 --flush commit interval os  the cuts are divided among all combinations

Needs Linux, root and mkfs. It runs in its own mount namespace, so nothing stays mounted. A difference ends the run with
exit code 1, and keeps the logs and files of the nodes. tests/power/outages.py says what must survive.
"""

from __future__ import annotations

import argparse
import itertools
import os
import random
import shutil
import sys
import tempfile
from pathlib import Path

from power.loop_disk import missing_for
from power.outages import outages

IN_NAMESPACE = "MILLSTREAM_SOAK_HAS_OWN_MOUNTS"
REPORT_EVERY = 25


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cuts", type=int, default=100)
    parser.add_argument("--filesystem", nargs="+", choices=("ext4", "xfs"), default=["ext4", "xfs"])
    parser.add_argument("--nodes", nargs="+", type=int, choices=(1, 3), default=[1])
    parser.add_argument("--flush", nargs="+", choices=("commit", "interval", "os"), default=["commit"])
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options = parser.parse_args()
    for missing in filter(None, map(missing_for, options.filesystem)):
        sys.exit(f"power cuts need {missing}")
    if IN_NAMESPACE not in os.environ:
        command = ["unshare", "--mount", sys.executable, *sys.orig_argv[1:]]
        os.execvpe(command[0], command, {**os.environ, IN_NAMESPACE: "1"})
    combinations = list(itertools.product(options.filesystem, options.nodes, options.flush))
    for seed, (filesystem, nodes, flush) in enumerate(combinations, options.seed):
        _soak(filesystem, nodes, flush, seed, cuts=-(-options.cuts // len(combinations)))


def _soak(filesystem: str, nodes: int, flush: str, seed: int, *, cuts: int) -> None:
    directory = Path(tempfile.mkdtemp(prefix="millstream-power-"))
    print(f"--filesystem {filesystem} --nodes {nodes} --flush {flush} --seed {seed}, in {directory}", flush=True)
    with outages(directory, filesystem=filesystem, nodes=nodes, flush=flush, seed=seed) as running:
        while running.cuts < cuts:
            running.run_one()
            if running.cuts >= cuts or running.counts.total() % REPORT_EVERY == 0:
                writes = sum(workload.acknowledged for workload in running.workloads)
                print(f"  no difference after {running.cuts} cuts, {writes} writes: {dict(running.counts)}", flush=True)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
