"""A mirror between two clusters of three nodes while nodes on both sides are killed."""

from __future__ import annotations

import os
import random
import threading

import pytest
from support.mirrors import Mirrored, stored_batches
from support.processes.confluent import producer

import millstream

PARTITIONS = 3
# Each one kills and restarts a node.
ROUNDS = int(os.environ.get("MIRROR_ROUNDS", "6"))


class Writer:
    """Produces until it is stopped. Idempotent, so it neither loses nor repeats records."""

    def __init__(self, bootstrap: str) -> None:
        self._client = producer(bootstrap, enable_idempotence=True, linger_ms=5, message_timeout_ms=120_000)
        self._is_stopped = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self.count = 0
        self._thread.start()

    def _run(self) -> None:
        while not self._is_stopped.wait(0.01):
            for partition in range(PARTITIONS):
                self._client.produce("orders", b"%d" % self.count, partition=partition)
            self.count += 1
            self._client.poll(0)

    def stop(self) -> None:
        self._is_stopped.set()
        self._thread.join()
        assert self._client.flush(120) == 0


@pytest.mark.exhaustive
def test_nothing_is_lost_or_repeated_while_nodes_of_both_sides_are_killed() -> None:
    choose = random.Random(1)
    with millstream.Cluster(nodes=3) as source, millstream.Cluster(nodes=3) as target:
        source.create_topic("orders", partitions=PARTITIONS)
        mirrored = Mirrored(source.bootstrap, target.bootstrap)
        mirrored.create("orders")
        writer = Writer(source.bootstrap)
        for _ in range(ROUNDS):
            cluster, node = choose.choice((source, target)), choose.randint(1, 3)
            choose.choice((cluster.kill, cluster.stop))(node)
            cluster.start(node)
        writer.stop()
        mirrored.wait_until_readable("orders")
        for partition in range(PARTITIONS):
            copy = stored_batches(target.bootstrap, "orders", partition)
            assert copy == stored_batches(source.bootstrap, "orders", partition)
        mirrored.stop("promote", "orders")
