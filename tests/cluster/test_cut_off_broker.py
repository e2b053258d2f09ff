"""A broker that is isolated from the controller gives up its leadership and sends clients to other brokers."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
from support.processes.cluster_process import ClusterProcess
from support.waiting import wait_until

from millstream.broker.client.connection import Connection
from millstream.protocol import ErrorCode
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest, CreateTopicsResponse

pytestmark = pytest.mark.exhaustive

PATIENCE_S = 60.0


def metadata_from(connection: Connection) -> tuple[set[int], set[int]]:
    """(brokers, leaders) according to this broker."""
    answer = connection.send(MetadataRequest(topics=[MetadataRequestTopic(name="orders")]), MetadataResponse)
    return {broker.node_id for broker in answer.brokers}, {p.leader_id for p in answer.topics[0].partitions}


def test_isolated_broker_leads_no_partition_until_it_is_connected_again(tmp_path: Path) -> None:
    with ClusterProcess(tmp_path).with_links() as cluster:
        controller = (
            Connection("127.0.0.1", cluster.client_ports[1], timeout_s=PATIENCE_S)
            .send(MetadataRequest(topics=[]), MetadataResponse)
            .controller_id
        )
        victim = next(node_id for node_id in cluster.nodes if node_id != controller)
        others = [node_id for node_id in cluster.nodes if node_id != victim]
        alone = Connection("127.0.0.1", cluster.client_ports[victim], timeout_s=PATIENCE_S)
        elsewhere = Connection("127.0.0.1", cluster.client_ports[controller], timeout_s=PATIENCE_S)
        topic = CreatableTopic(name="orders", num_partitions=6, replication_factor=3)
        created = alone.send(CreateTopicsRequest(topics=[topic], timeout_ms=30_000), CreateTopicsResponse)
        assert created.topics[0].error_code == ErrorCode.NONE
        assert victim in metadata_from(alone)[1]

        def own_view():
            """On a new connection, because a node that is cut off closes those on which a client keeps asking."""
            with closing(Connection("127.0.0.1", cluster.client_ports[victim], timeout_s=PATIENCE_S)) as connection:
                return metadata_from(connection)

        with cluster.links.cut(victim, *others):
            # The isolated broker and the controller detect it independently.
            wait_until(lambda: victim not in set.union(*metadata_from(elsewhere)), "the metadata omits it")
            wait_until(lambda: victim not in own_view()[1], "it has stopped leading")
            assert victim in own_view()[0]

        wait_until(lambda: victim in metadata_from(elsewhere)[0], "the broker is no longer fenced")
        wait_until(lambda: own_view()[1] <= set(others), "the others lead, also according to this one")
