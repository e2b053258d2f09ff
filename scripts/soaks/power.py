"""Cuts the power of real nodes on loop devices, and compares what clients read with what was acknowledged.

    scripts/soak power --cuts 500                             half of them on ext4, and half on XFS
    scripts/soak power --nodes 1 3 --flush commit interval os  the cuts are divided among all combinations
    scripts/soak power --syncs slow                           only with syncs that overlap; otherwise a third
    scripts/soak power --syncs saturated                      only on a saturated cloud volume; otherwise a third

Needs Linux, root, mkfs and cc, and libfuse3-dev for `saturated`. It has its own mount namespace, so nothing stays
mounted. A difference ends the run with exit code 1, and keeps the logs and files of the nodes. tests/power/outages.py
says what must survive.
"""

from __future__ import annotations

import argparse
import itertools
import random
import shutil
import sys
import tempfile
from pathlib import Path

from power.outages import limits_for, outages

from laboratory.loop_disk import missing_for
from soaks._mounts import continue_with_own_mounts

REPORT_EVERY = 25
SYNCS = ("fast", "slow", "saturated")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--cuts", type=int, default=100)
    parser.add_argument("--filesystem", nargs="+", choices=("ext4", "xfs"), default=["ext4", "xfs"])
    parser.add_argument("--nodes", nargs="+", type=int, choices=(1, 3), default=[1])
    parser.add_argument("--flush", nargs="+", choices=("commit", "interval", "os"), default=["commit"])
    parser.add_argument("--syncs", nargs="+", choices=SYNCS, default=SYNCS)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 30))
    options = parser.parse_args()
    for filesystem, syncs in itertools.product(options.filesystem, options.syncs):
        if missing := missing_for(filesystem, limits_for(syncs)):
            sys.exit(f"power cuts with --filesystem {filesystem} --syncs {syncs} need {missing}")
    continue_with_own_mounts()
    combinations = list(itertools.product(options.filesystem, options.nodes, options.flush, options.syncs))
    for seed, (filesystem, nodes, flush, syncs) in enumerate(combinations, options.seed):
        _soak(filesystem, nodes, flush, syncs, seed, cuts=-(-options.cuts // len(combinations)))


def _soak(filesystem: str, nodes: int, flush: str, syncs: str, seed: int, *, cuts: int) -> None:
    directory = Path(tempfile.mkdtemp(prefix="millstream-power-"))
    options = f"--filesystem {filesystem} --nodes {nodes} --flush {flush} --syncs {syncs} --seed {seed}"
    print(f"{options}, in {directory}", flush=True)
    with outages(directory, filesystem=filesystem, nodes=nodes, flush=flush, seed=seed, syncs=syncs) as running:
        while running.cuts < cuts:
            running.run_one()
            if running.cuts >= cuts or running.counts.total() % REPORT_EVERY == 0:
                writes = sum(workload.acknowledged for workload in running.workloads)
                print(f"  no difference after {running.cuts} cuts, {writes} writes: {dict(running.counts)}", flush=True)
        print(f"  the state at cuts under load: {dict(running.signs)}", flush=True)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
