"""Waits for states of a cluster that clients can see."""

from __future__ import annotations

import time

from confluent_kafka.admin import AdminClient

from millstream.broker.client.offsets import end_offsets
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from support.mirrors import connected
from support.processes.cluster_process import ClusterProcess
from support.processes.raw_client import RawClient
from support.waiting import pause, wait_until

TIMEOUT_S = 60.0


def wait_for_coordinators(bootstrap: str) -> None:
    """Create the topics of groups and transactions, so that the first client that needs them does not have to wait."""
    with RawClient(bootstrap) as client:
        for key_type in (0, 1):
            request = FindCoordinatorRequest(key_type=key_type, coordinator_keys=["any"])
            while client.call(request, version=4).coordinators[0].error_code:
                pause()  # the test's timeout ends it


def wait_for_markers(bootstrap: str, topic: str) -> None:
    """Wait until no transaction is open in the topic. A coordinator answers EndTxn before it writes the markers."""
    with connected(bootstrap) as client:
        partitions = [(topic, index) for index in client.partitions(topic)]
        wait_until(
            lambda: end_offsets(client, partitions, read_committed=True) == end_offsets(client, partitions),
            f"the markers in {topic}",
        )


def leaders(cluster: ClusterProcess, topic: str) -> dict[int, tuple[int, set[int]]]:
    """Leader and in-sync replicas of each partition, according to any node that is up to date."""
    cluster.wait_until_applied()
    client = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    found = client.list_topics(topic, timeout=TIMEOUT_S).topics[topic]
    assert found.partitions, found.error
    return {index: (partition.leader, set(partition.isrs)) for index, partition in found.partitions.items()}


def wait_until_all_in_sync(cluster: ClusterProcess, topic: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while any(isr != set(cluster.nodes) for _, isr in leaders(cluster, topic).values()):
        assert time.monotonic() < deadline, f"not all in sync: {leaders(cluster, topic)}\n{cluster.log_text()[-4000:]}"
        pause()
