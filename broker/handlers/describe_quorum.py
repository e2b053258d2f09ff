"""DescribeQuorum (API key 55): the voters and observers of the metadata log, as seen by its leader (KIP-595).

v1 adds the times when each replica last fetched and was last caught up (KIP-836), v2 directory ids and addresses
(KIP-853). Both times are the current time, or -1 (unknown) for a replica that does not answer. The second one is also
-1 for a replica that lacks committed records.
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.health.quorum import (
    may_run_field,
    other_clusters_field,
    second_processes_field,
    unreadable_field,
)
from millstream.broker.network.request import RequestContext
from millstream.broker.security import DESCRIBE_CLUSTER
from millstream.broker.text.topic_names import CLUSTER_METADATA
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.quorum import (
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    DescribeQuorumResponsePartitionData,
    DescribeQuorumResponseTopicData,
    Listener,
    Node,
    ReplicaState,
)

CONTROLLER_LISTENER = "CONTROLLER"


async def handle(services: Services, context: RequestContext, request: DescribeQuorumRequest) -> DescribeQuorumResponse:
    require(services, context, DESCRIBE_CLUSTER)
    if not services.controller.is_active:
        return DescribeQuorumResponse(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER, error_message=None)
    topics = await services.slices.run(_topics(services, request))
    return DescribeQuorumResponse(topics=topics, nodes=_nodes(services), error_message=None)


def _topics(services: Services, request: DescribeQuorumRequest) -> Steps[list[DescribeQuorumResponseTopicData]]:
    topics = []
    for requested in request.topics:
        topic = DescribeQuorumResponseTopicData(topic_name=requested.topic_name)
        for partition in requested.partitions:
            yield
            if requested.topic_name == CLUSTER_METADATA and partition.partition_index == 0:
                topic.partitions.append(_metadata_partition(services))
            else:
                topic.partitions.append(
                    DescribeQuorumResponsePartitionData(
                        partition_index=partition.partition_index,
                        error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
                        error_message=None,
                    )
                )
        topics.append(topic)
    return topics


def _metadata_partition(services: Services) -> DescribeQuorumResponsePartitionData:
    status = services.quorum.status()
    partition = DescribeQuorumResponsePartitionData(
        partition_index=0,
        error_message=None,
        leader_id=status.leader,
        leader_epoch=status.term,
        # An exclusive end offset. Raft's indexes are inclusive.
        high_watermark=status.committed + 1,
    )
    partition.unknown_tagged_fields = [
        *unreadable_field(services.brokers.unreadable_partitions()),
        *second_processes_field(services.voters.second_processes()),
        *may_run_field(status.peers.keys() - services.quorum.watch.lost - {services.node_id}),
        *other_clusters_field(services.voters.refused_clusters() | services.raft_transport.other_clusters()),
    ] or None
    now_ms = services.clock.now_ms()
    for node_id, peer in sorted(status.peers.items()):
        answers = peer.is_active and node_id not in services.quorum.watch.lost
        replica = ReplicaState(
            replica_id=node_id,
            replica_directory_id=status.configuration.directory_of(node_id),
            log_end_offset=peer.match + 1,
            last_fetch_timestamp=now_ms if answers else -1,
            last_caught_up_timestamp=now_ms if answers and peer.match >= status.committed else -1,
        )
        (partition.current_voters if peer.is_voter else partition.observers).append(replica)
    return partition


def _nodes(services: Services) -> list[Node]:
    names = services.config.controller_listener_names
    name = names[0].upper() if names else CONTROLLER_LISTENER
    nodes = []
    for node_id in services.quorum.configuration.voters:
        address = services.members.address_of(node_id)
        if address is not None:
            listener = Listener(name=name, host=address[0], port=address[1])
            nodes.append(Node(node_id=node_id, listeners=[listener]))
    return nodes
