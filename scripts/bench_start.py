"""Measures how long a test waits for its `Cluster`. Run it as `scripts/bench start`.

Each round is a new Python process, because the first cluster of a process also loads Millstream. A start ends when a
topic has acknowledged a record.
"""

from __future__ import annotations

import statistics
import time
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from typing import Annotated

import typer

CLUSTERS = ("first cluster", "second cluster")


def main(nodes: Annotated[int, typer.Option(min=1)] = 1, rounds: Annotated[int, typer.Option(min=1)] = 9) -> None:
    """Start two clusters in each of several processes, and print how long that takes."""
    with ProcessPoolExecutor(1, get_context("spawn"), max_tasks_per_child=1) as processes:
        times_of_rounds = list(processes.map(start_clusters, [nodes] * rounds))
    for name, times in zip(CLUSTERS, zip(*times_of_rounds, strict=True), strict=True):
        print(f"{name}: median {statistics.median(times):.3f} s, from {min(times):.3f} s to {max(times):.3f} s")


def start_clusters(nodes: int) -> list[float]:
    """Returns the seconds of each start. Those of the first include the import."""
    times = []
    for _ in CLUSTERS:
        began = time.perf_counter()
        import millstream

        with millstream.Cluster(nodes) as cluster:
            cluster.create_topic("orders")
            cluster.produce("orders", "first")
            times.append(time.perf_counter() - began)
            assert len(cluster.records("orders")) == 1, "the cluster has stored the record"
    return times


if __name__ == "__main__":
    typer.run(main)
