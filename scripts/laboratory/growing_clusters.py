"""A load that shows what a node costs as its cluster grows: while it is idle, and for a single record."""

from __future__ import annotations

import os
import statistics
import time

from laboratory.cluster_servers import NODES, ClusterServers
from laboratory.consumer_loads import flush, new_producer
from laboratory.loads import create_topic, read_all
from laboratory.turn import Figures, Turn
from millstream.broker.tools.bench.cluster import BenchError

PARTITIONS_PER_NODE = 10
TIMED_PARTITIONS = RECORDS_PER_PARTITION = 30
# After the first records, nodes still sync new directories and report high watermarks.
_SETTLING_S = 3.0


def idle_then_write(turn: Turn) -> Figures:
    """Write once to each partition, stay idle, and then send one record at a time with acks=all.

    `cpu_us` is the CPU time of a record's three replicas, without what they use while they are idle."""
    assert isinstance(turn.server, ClusterServers), "this load needs a cluster"
    nodes, partitions = turn.server.nodes, PARTITIONS_PER_NODE * turn.server.size
    create_topic(turn.options(partitions=partitions, replication_factor=NODES))
    producer = new_producer(turn)
    values: list[bytes] = []

    def send(index: int) -> None:
        values.append(os.urandom(256))
        producer.produce(turn.topic, values[-1], partition=index)

    for index in range(partitions):
        send(index)
    flush(producer)
    time.sleep(_SETTLING_S)

    before_s = [node.cpu_s() for node in nodes]
    time.sleep(turn.duration_s)
    idle_cores = [(node.cpu_s() - each) / turn.duration_s for node, each in zip(nodes, before_s, strict=True)]

    # Count only the replicas: many idle nodes together use far more CPU time than the records, and not steadily.
    known, cpu_s = producer.list_topics(turn.topic).topics[turn.topic].partitions, 0.0
    for index in range(TIMED_PARTITIONS):
        replicas = [node_id - 1 for node_id in known[index].replicas]
        began_s, before_s = time.monotonic(), [nodes[each].cpu_s() for each in replicas]
        for _ in range(RECORDS_PER_PARTITION):
            send(index)
            flush(producer)
        idle_s = sum(idle_cores[each] for each in replicas) * (time.monotonic() - began_s)
        cpu_s += sum(nodes[each].cpu_s() for each in replicas) - sum(before_s) - idle_s

    if sorted(record.value or b"" for record in read_all(turn)) != sorted(values):
        raise BenchError("the records that were read back are not the ones that were sent")
    return {
        "cpu_us": 1e6 * cpu_s / (TIMED_PARTITIONS * RECORDS_PER_PARTITION),
        "idle_cores": statistics.median(idle_cores),
        "idle_cores_max": max(idle_cores),
        "resident_mb": max(node.resident_mb() for node in nodes),
    }
