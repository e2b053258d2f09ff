"""The nodes, and sums over all topics. They name no topic, so every visitor may see them."""

from __future__ import annotations

import asyncio
import dataclasses
from dataclasses import dataclass

from millstream.broker.config.node_settings import BETWEEN_PROCESSES
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.console.gateway.nodes import disks
from millstream.broker.extensions.console.gateway.partition_logs import LogReader, PartitionLogs
from millstream.broker.extensions.console.gateway.permissions import DESCRIBE_SIZES
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.end_offsets import Connect
from millstream.broker.health.findings import Finding
from millstream.broker.metadata import NO_LEADER, BrokerRegistration
from millstream.broker.text.hosts import host_and_port

# With more topics than this, the overview does not measure write rates, because that would slow it down. It shows no
# rates itself, and only measures them so that the list of topics has rates when it is first opened.
RATES_MAX = 1_000
NOT_REACHABLE = "not reachable"


@dataclass(frozen=True, slots=True)
class NodeView:
    """One node in the list of nodes.

    The sizes of its disk are None if the node did not answer, or if the visitor may not see them."""

    node_id: int
    address: str
    state: str
    is_controller: bool
    partitions_led: int
    disk_total_bytes: int | None = None
    disk_usable_bytes: int | None = None


@dataclass(slots=True)
class Overview:
    """The numbers on the console's start page.

    `problems` are sentences. `results` repeats those that only follow from the unavailable nodes listed before them.
    `topics` and `records` leave out internal topics, and the other numbers include them. `records`
    counts offsets. It and `size_bytes` lack the `unread_partitions`."""

    cluster_id: str
    node_id: int
    nodes: list[NodeView]
    problems: list[str]
    results: list[str]
    topics: int = 0
    partitions: int = 0
    internal_partitions: int = 0
    records: int = 0
    size_bytes: int = 0
    unread_partitions: int = 0
    offline_partitions: int = 0
    under_replicated_partitions: int = 0


class Totals:
    def __init__(self, services: Services, connect: Connect, reader: LogReader, slices: Slices) -> None:
        self._services = services
        self._connect = connect
        self._reader = reader
        self._slices = slices

    async def nodes(self) -> list[NodeView]:
        """The nodes of the cluster, without the sizes of their disks."""
        return await self._slices.run(_node_views(self._services))

    async def overview(self, visitor: Visitor) -> Overview:
        topics = list(self._services.metadata.image.topics_by_name.values())
        # Measure write rates although the overview shows none. A rate needs an earlier reading, and most people open
        # the list of topics next.
        read = self._reader.read_with_rates if len(topics) <= RATES_MAX else self._reader.read
        # Ask concurrently, so that a node that does not answer delays the page by only one timeout.
        asked = visitor.view.active_nodes()
        logs, found, sizes = await asyncio.gather(
            read(topics), visitor.findings(self._slices), disks(asked, self._connect)
        )
        nodes = []
        for node in await self.nodes():
            if node.node_id in asked and node.node_id not in sizes:
                # Without a controller, the metadata calls a node active for ever.
                nodes.append(dataclasses.replace(node, state=NOT_REACHABLE))
            else:
                is_shown = node.node_id in sizes and visitor.may(DESCRIBE_SIZES)
                nodes.append(with_disk(node, *sizes[node.node_id]) if is_shown else node)
        return await self._slices.run(_overview(self._services, logs, found, nodes))


def _node_views(services: Services) -> Steps[list[NodeView]]:
    image = services.metadata.image
    led = dict.fromkeys(image.brokers, 0)
    for topic in image.topics_by_name.values():
        for partition in topic.partitions:
            if partition.leader in led:
                led[partition.leader] += 1
        yield
    return [
        NodeView(node_id, _address(broker), _state(broker), services.controller.leader_id == node_id, led[node_id])
        for node_id, broker in sorted(image.brokers.items())
    ]


def with_disk(node: NodeView, total_bytes: int | None, usable_bytes: int | None) -> NodeView:
    return dataclasses.replace(node, disk_total_bytes=total_bytes, disk_usable_bytes=usable_bytes)


def _overview(services: Services, logs: PartitionLogs, found: list[Finding], nodes: list[NodeView]) -> Steps[Overview]:
    """Sum up the partitions of all topics. It builds no object per topic, so that it is fast in a large cluster."""
    texts = [(finding.text, finding.is_result) for finding in found]
    problems, results = [text for text, _ in texts], [text for text, is_result in texts if is_result]
    view = Overview(services.cluster_id, services.node_id, nodes, [*problems, *logs.notes], results)
    for topic in services.metadata.image.topics_by_name.values():
        view.topics += not topic.internal
        view.partitions += len(topic.partitions)
        view.internal_partitions += len(topic.partitions) if topic.internal else 0
        for assigned in topic.partitions:
            view.offline_partitions += assigned.leader == NO_LEADER
            view.under_replicated_partitions += len(assigned.isr) < len(assigned.replicas)
            log = logs.found.get((topic.name, assigned.partition))
            view.unread_partitions += log is None
            if log is not None:
                view.size_bytes += log.size_bytes
                view.records += 0 if topic.internal else max(0, log.end_offset - log.start_offset)
        yield
    return view


def _address(broker: BrokerRegistration) -> str:
    return ", ".join(
        host_and_port(host, port)
        for listener, (host, port) in broker.endpoints.items()
        if listener != BETWEEN_PROCESSES
    )


def _state(broker: BrokerRegistration) -> str:
    if broker.fenced:
        return NOT_REACHABLE
    return "handing over" if broker.in_controlled_shutdown else "active"
