"""Jobs of monitoring tools and operators. They are judged by the CPU time of the brokers."""

from __future__ import annotations

import time
from contextlib import closing

from confluent_kafka import Producer

from laboratory.cluster_servers import ClusterServers
from laboratory.loads import COUNTED_LIMIT_S, create_topic, fill
from laboratory.turn import Figures, Turn
from millstream.broker.client.offsets import list_offsets
from millstream.broker.client.reassignments import reassign, running_moves
from millstream.broker.tools.bench.cluster import BenchError, new_client

ASKED_PARTITIONS = 2000
COPIED_RECORDS = 300_000
_POLL_INTERVAL_S = 0.05


def ask_for_offsets(turn: Turn, *, timestamp: int, expected_offset: int) -> Figures:
    """Repeat one ListOffsets request for many partitions, each of which has one record."""
    create_topic(turn.options(partitions=ASKED_PARTITIONS))
    partitions = [(turn.topic, index) for index in range(ASKED_PARTITIONS)]
    producer = Producer({"bootstrap.servers": turn.server.bootstrap, "enable.idempotence": True, "log_level": 3})
    for topic, index in partitions:
        producer.produce(topic, b"record", partition=index)
    producer.flush(COUNTED_LIMIT_S)
    with closing(new_client(turn.server.bootstrap)) as client:
        count, ends_s, before_s = 0, time.monotonic() + turn.duration_s, turn.server.cpu_s()
        while not count or time.monotonic() < ends_s:
            offsets = [found.offset for found in list_offsets(client, partitions, timestamp).values()]
            if offsets != [expected_offset] * len(partitions):
                raise BenchError(f"the offsets should be {expected_offset}, but are {sorted(set(offsets))}")
            count += 1
        return {"cpu_us": 1e6 * (turn.server.cpu_s() - before_s) / count}


def add_replicas(turn: Turn) -> Figures:
    """Copy the only replica of a partition to the other nodes. Each batch has one record of an idempotent producer."""
    cluster = turn.server
    assert isinstance(cluster, ClusterServers), "replicas need a cluster"
    fill(turn, COPIED_RECORDS, replication_factor=1, concurrency=16, in_flight=5, message_size=256, idempotent=True)
    nodes = sorted(cluster.nodes, key=lambda node: not node.topic_bytes(turn.topic))  # the leader stays the first
    with closing(new_client(cluster.bootstrap)) as client:
        before_s = cluster.cpu_s()
        reassign(client, {(turn.topic, 0): [node.place.node_id for node in nodes]})
        while not all(node.topic_bytes(turn.topic) for node in nodes) or running_moves(client):
            time.sleep(_POLL_INTERVAL_S)
        cpu_s = cluster.cpu_s() - before_s
    cluster.require_equal_replicas(turn.topic)
    return {"records_per_cpu_s": COPIED_RECORDS / cpu_s}
