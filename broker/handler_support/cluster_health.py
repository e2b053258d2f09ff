"""Collects what is wrong with the whole cluster, from the metadata, the active controller and each node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing
from functools import partial

from millstream.broker.config import topic_min_isr
from millstream.broker.event_loop.slices import Slices
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed
from millstream.broker.handler_support.other_nodes import other_nodes, request_of_node
from millstream.broker.health.cluster import PartitionRules, cluster_findings
from millstream.broker.health.findings import (
    HEALTH_TAG,
    NODE,
    Finding,
    Kind,
    Severity,
    findings_in,
    naming_only,
    worst_first,
)
from millstream.broker.health.quorum import QuorumState, quorum_state
from millstream.broker.metadata import MetadataImage
from millstream.broker.network import PeerUnreachable
from millstream.broker.network.request import RequestContext, internal_session
from millstream.broker.security import DESCRIBE_GROUP, DESCRIBE_TOPIC
from millstream.broker.text.topic_names import CLUSTER_METADATA
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.cluster import DescribeClusterRequest, DescribeClusterResponse
from millstream.protocol.messages.quorum import (
    DescribeQuorumRequest,
    DescribeQuorumRequestPartitionData,
    DescribeQuorumRequestTopicData,
    DescribeQuorumResponse,
)

# How long to wait for the answer of the active controller, and of each broker. Longer than an election.
ANSWER_TIMEOUT_MS = 3_000
CLIENT_ID = "health"


async def everything_wrong(services: Services, context: RequestContext, slices: Slices) -> list[Finding]:
    """The findings of the cluster and of all its nodes. Names only the topics that the sender may see."""
    of_cluster, of_nodes = await asyncio.gather(
        findings_of_cluster(services, context, slices), _findings_of_nodes(services)
    )
    return worst_first([*of_cluster, *visible_to(services, context, of_nodes)])


def visible_to(services: Services, context: RequestContext, findings: list[Finding]) -> list[Finding]:
    """Return `findings` without the names of the topics that the sender may not describe."""
    return [naming_only(each, partial(is_allowed, services, context, DESCRIBE_TOPIC)) for each in findings]


async def findings_of_cluster(services: Services, context: RequestContext | None, slices: Slices) -> list[Finding]:
    """The findings from the metadata of this node and from the active controller.

    `context` is None if the node itself asks."""
    quorum = await read_quorum(services)
    rules = PartitionRules(
        min_isr_by_topic(services, services.metadata.image),
        lambda topic: context is None or is_allowed(services, context, DESCRIBE_TOPIC, topic),
        lambda group: context is None or is_allowed(services, context, DESCRIBE_GROUP, group),
    )
    image = services.metadata.image
    findings = await slices.run(cluster_findings(image, quorum, rules))
    if image.mirror_topics:
        from millstream.broker.handler_support.mirror_findings import mirror_findings

        findings += mirror_findings(image, rules.may_name)
    return findings


async def read_quorum(services: Services) -> QuorumState | None:
    """The voters as the active controller sees them. None if there is no active controller."""
    partition = DescribeQuorumRequestPartitionData(partition_index=0)
    topic = DescribeQuorumRequestTopicData(topic_name=CLUSTER_METADATA, partitions=[partition])
    request = DescribeQuorumRequest(topics=[topic])
    version = max(DescribeQuorumRequest.__schema__.versions)
    context = RequestContext(ApiKey.DESCRIBE_QUORUM, version, 0, internal_session(services.node_id))
    try:
        response = await services.forwarder.forward(
            context, request, DescribeQuorumResponse, timeout_ms=ANSWER_TIMEOUT_MS
        )
    except KafkaError:
        return None
    return None if response.error_code != ErrorCode.NONE else quorum_state(response.topics[0].partitions[0])


def min_isr_by_topic(services: Services, image: MetadataImage) -> Callable[[str], int | None]:
    """Returns a function from the name of a topic to its min.insync.replicas, or None if that is not set."""
    config = services.config
    return lambda topic: topic_min_isr(config, image.topic_configs(topic))


async def _findings_of_nodes(services: Services) -> list[Finding]:
    """The findings of this node, and of all others that are in contact with the controller."""
    asking = [_ask(services, node_id) for node_id in other_nodes(services)]
    controllers = {*services.quorum.configuration.voters} - {*services.metadata.image.brokers, services.node_id}
    asking += [_ask_controller(services, node_id) for node_id in sorted(controllers)]
    own, *answers = await asyncio.gather(services.health.findings(), *asking)
    return [*own, *[finding for answer in answers for finding in answer]]


async def _ask_controller(services: Services, node_id: int) -> list[Finding]:
    request = DescribeClusterRequest(unknown_tagged_fields=[(HEALTH_TAG, NODE)])
    try:
        with closing(services.raft_transport.connection_to(node_id, CLIENT_ID)) as peer:
            async with asyncio.timeout(ANSWER_TIMEOUT_MS / 1000):
                response = await peer.send(request, DescribeClusterResponse, version=0, timeout_ms=ANSWER_TIMEOUT_MS)
    except (PeerUnreachable, TimeoutError):
        return []  # the findings about the quorum name a controller that is down
    return findings_in(response.unknown_tagged_fields) or []


async def _ask(services: Services, node_id: int) -> list[Finding]:
    request = DescribeClusterRequest()
    request.unknown_tagged_fields = [(HEALTH_TAG, NODE)]
    try:
        response = await request_of_node(
            services,
            node_id,
            request,
            DescribeClusterResponse,
            client_id=CLIENT_ID,
            version=0,
            timeout_ms=ANSWER_TIMEOUT_MS,
        )
    except PeerUnreachable as error:
        return [
            Finding(
                Kind.NODE_SILENT,
                Severity.WARNING,
                f"Node {node_id} does not answer",
                f"Look at its log, and at its network. Node {services.node_id} saw: {error}.",
                node_id,
            )
        ]
    return findings_in(response.unknown_tagged_fields) or []
