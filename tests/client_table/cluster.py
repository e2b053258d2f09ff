"""The three nodes of the table, with Millstream or Apache Kafka, and what an operator does with them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from pathlib import Path

from support.mirrors import connected
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess
from support.processes.ports import free_ports
from support.waiting import wait_until

from client_table.request_counter import RequestCounter
from millstream.broker.client.reassignments import elect_leaders, reassign
from millstream.protocol import TopicPartition
from millstream.protocol.messages.metadata import MetadataResponsePartition

# The only partitions of these topics. Their leader coordinates all groups.
GROUP_STATE = (("__consumer_offsets", 0), ("__share_group_state", 0))
# The node that the operator asks. Only restarts affect it.
WITNESS = 2
SETTINGS = {
    "admin.port": "0",
    "offsets.topic.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
}


class TableCluster(ClusterProcess):
    """Node N is in `rack-N`. Clients connect through `requests`, and nodes through `links`."""

    def __init__(self, directory: Path, new_node: Callable[..., BrokerProcess] = BrokerProcess) -> None:
        super().__init__(directory, settings=SETTINGS, new_node=new_node)
        self.with_links()
        self.requests = self.enter_context(closing(RequestCounter()))
        self._advertised = dict(enumerate(free_ports(3), 1))
        for node_id, port in self._advertised.items():
            self.nodes[node_id].settings["broker.rack"] = f"rack-{node_id}"
            self.advertise(node_id, "PLAINTEXT", f"127.0.0.1:{port}")
            self.requests.follow(self.client_ports[node_id], port=port)

    @property
    def bootstrap(self) -> str:
        return ",".join(f"127.0.0.1:{port}" for port in self._advertised.values())

    def wait_until_joined(self) -> None:
        """Wait until the running nodes have joined, and the proxy for clients has opened a port for each node."""
        super().wait_until_joined()
        ports = {self._advertised[node_id] for node_id in self._running()}
        wait_until(lambda: ports <= set(self.requests.open_ports), "the ports for clients")

    def kill_node(self, node_id: int) -> None:
        """Returns when the proxy for clients refuses connections, as the node's own port does at once."""
        self.nodes[node_id].kill()
        wait_until(lambda: self._advertised[node_id] not in self.requests.open_ports, "the closed port")

    def operator(self):
        return self._connected(WITNESS)

    def _connected(self, node_id: int):
        return connected(f"127.0.0.1:{self.client_ports[node_id]}")

    def partitions(self, node_id: int = WITNESS) -> dict[TopicPartition, MetadataResponsePartition]:
        """All partitions, according to one node."""
        with self._connected(node_id) as client:
            topics = client.retry(lambda: client.metadata(None)).topics
        return {(topic.name, each.partition_index): each for topic in topics for each in topic.partitions}

    def wait_until_known(self, partitions: Sequence[TopicPartition]) -> None:
        wait_until(
            lambda: all(self.partitions(node).keys() >= set(partitions) for node in self.nodes), "the partitions"
        )

    def wait_until_replaced(self, node_id: int) -> None:
        wait_until(
            lambda: all(each.leader_id not in (node_id, -1) for each in self.partitions().values()),
            f"other leaders than node {node_id}",
        )

    def move(self, replicas: Mapping[TopicPartition, Sequence[int]]) -> None:
        def have_moved() -> bool:
            found = self.partitions()
            return all(list(found[key].replica_nodes) == list(wanted) for key, wanted in replicas.items())

        with self.operator() as operator:
            operator.retry(lambda: reassign(operator, replicas))
        wait_until(have_moved, "the end of the reassignment")

    def restore_leaders(self) -> None:
        """Wait until all replicas are in sync, and elect the preferred leaders, as the controller would in minutes."""

        def are_restored() -> bool:
            found = self.partitions()
            if any(set(each.isr_nodes) != set(each.replica_nodes) for each in found.values()):
                return False
            if displaced := [key for key, each in found.items() if each.leader_id != each.replica_nodes[0]]:
                with self.operator() as operator:
                    operator.retry(lambda: elect_leaders(operator, displaced, unclean=False))
            return not displaced

        wait_until(are_restored, "the preferred leaders, and all replicas in sync")
