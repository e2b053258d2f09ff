"""Writes straight to chosen nodes, to see what they accept. Real clients may wait a minute for a silent node."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from support.processes.raw_client import RawClient

from histories.cluster import Node
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch

TOPIC = "probes"
PARTITIONS = 3
TIMEOUT_MS = 2000


def accepted(node: Node, acks: int) -> set[int]:
    """The partitions for which the node acknowledges a record."""
    batch = build_batch([Record(0, -1, None, b"probe", [])])
    data = [PartitionProduceData(index=index, records=batch) for index in range(PARTITIONS)]
    topic = TopicProduceData(name=TOPIC, partition_data=data)
    response = _ask(node, ProduceRequest(acks=acks, timeout_ms=TIMEOUT_MS, topic_data=[topic]))
    answers = response.responses[0].partition_responses if response else []
    return {each.index for each in answers if not each.error_code}


def states(nodes: Sequence[Node]) -> dict[int, set[tuple[int, frozenset[int]]]]:
    """For each partition, the leader epochs and in-sync sets that these nodes report. Empty if one does not answer."""
    found = {index: set() for index in range(PARTITIONS)}
    for node in nodes:
        response = _ask(node, MetadataRequest(topics=[MetadataRequestTopic(name=TOPIC)]))
        if not response or response.topics[0].error_code:
            return {}
        for each in response.topics[0].partitions:
            found[each.partition_index].add((each.leader_epoch, frozenset(each.isr_nodes)))
    return found


def _ask(node: Node, request):
    with contextlib.suppress(OSError), RawClient(f"127.0.0.1:{node.port}") as client:
        client.socket.settimeout(2 * TIMEOUT_MS / 1000)
        return client.call(request, version=9)
    return None
