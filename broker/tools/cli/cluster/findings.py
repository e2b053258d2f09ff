"""What `millstream cluster health` shows: the problems ("findings") of a cluster.

Millstream's brokers send their findings in the DescribeCluster response. For other brokers, this module derives
the findings from standard Kafka requests.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import TimedOut
from millstream.broker.client.quorum import describe_quorum
from millstream.broker.client.reassignments import FENCED_BROKERS_MIN_VERSION, running_moves
from millstream.broker.client.releases import known_features, known_releases
from millstream.broker.config import MIN_ISR
from millstream.broker.event_loop.slices import finish
from millstream.broker.health.cluster import PartitionRules, cluster_findings
from millstream.broker.health.findings import ALL, HEALTH_TAG, Finding, Kind, findings_in, worst_first
from millstream.broker.health.quorum import QuorumState, quorum_state
from millstream.broker.health.upgrade import upgrade_note
from millstream.broker.metadata import METADATA_VERSION, BrokerRegistration, MetadataImage, PartitionImage, TopicImage
from millstream.protocol import ApiKey, KafkaError
from millstream.protocol.messages.cluster import DescribeClusterRequest, DescribeClusterResponse
from millstream.protocol.messages.metadata import MetadataResponse


@dataclass(frozen=True, slots=True)
class Health:
    cluster_id: str | None
    nodes: list[int]
    partition_count: int
    controller_id: int | None
    findings: list[Finding]
    # What an operator should know, although it does not make the cluster unhealthy.
    notes: list[str]

    @property
    def is_healthy(self) -> bool:
        return all(each.is_advisory for each in self.findings)

    def as_json(self) -> dict[str, object]:
        return {
            "healthy": self.is_healthy,
            "cluster_id": self.cluster_id,
            "nodes": self.nodes,
            "partition_count": self.partition_count,
            "controller_id": self.controller_id,
            "findings": [_as_json(each) for each in self.findings],
            "notes": self.notes,
        }


def _as_json(finding: Finding) -> dict[str, object]:
    return {
        "kind": finding.kind,
        "severity": finding.severity,
        "text": finding.text,
        "node": None if finding.node_id < 0 else finding.node_id,
        "partitions": finding.partitions,
    }


def check_health(client: Client) -> Health:
    """Collect the findings of a cluster.

    Raises KafkaError, for example without the permission to describe the cluster."""
    metadata = client.retry(lambda: client.metadata(None))
    described = _describe_cluster(client)
    fenced = _fenced(described)
    findings = None if described is None else findings_in(described.unknown_tagged_fields)
    has_controller = findings is None or all(finding.kind != Kind.NO_CONTROLLER for finding in findings)
    quorum = _quorum(client, metadata) if has_controller else None
    notes = [] if findings is None else _upgrade_notes(client, metadata, findings)
    if findings is None:
        findings = worst_first(_findings_of_others(client, metadata, fenced, quorum))
    unavailable = fenced | {each.node_id for each in findings if each.kind == Kind.NODE_UNAVAILABLE}
    return Health(
        cluster_id=metadata.cluster_id,
        # For a moment, metadata still list a broker that has failed. The findings are newer.
        nodes=sorted({broker.node_id for broker in metadata.brokers} - unavailable),
        partition_count=sum(len(topic.partitions) for topic in metadata.topics),
        controller_id=None if quorum is None else quorum.leader_id,
        findings=findings,
        notes=notes,
    )


def _upgrade_notes(client: Client, metadata: MetadataResponse, findings: Sequence[Finding]) -> list[str]:
    """The note about an unfinished upgrade, if there is one. Each broker is asked, because older ones cannot tell."""
    silent = {each.node_id for each in findings if each.kind in (Kind.NODE_UNAVAILABLE, Kind.NODE_SILENT)}
    brokers = [broker for broker in metadata.brokers if broker.node_id not in silent]
    levels, newest = [], {}
    for node_id, response in known_features(client.bootstrap, brokers).items():
        levels += [each.max_version_level for each in response.finalized_features if each.name == METADATA_VERSION]
        for each in response.supported_features:
            if each.name == METADATA_VERSION:
                newest[node_id] = each.max_version
    reachable = [each for each in brokers if each.node_id in newest]
    note = upgrade_note(max(levels), newest, known_releases(client.bootstrap, reachable)) if levels else ""
    return [note] if note else []


def _describe_cluster(client: Client) -> DescribeClusterResponse | None:
    """Describe the cluster, including its fenced brokers.

    Returns None if the broker is older than Kafka 4.0, which does not list fenced brokers."""
    low, high = client.any().api_versions.get(ApiKey.DESCRIBE_CLUSTER, (0, 0))
    if not low <= FENCED_BROKERS_MIN_VERSION <= high:
        return None
    request = DescribeClusterRequest(include_fenced_brokers=True, unknown_tagged_fields=[(HEALTH_TAG, ALL)])
    return client.send_to_any(request, DescribeClusterResponse)


def _fenced(described: DescribeClusterResponse | None) -> set[int]:
    return set() if described is None else {broker.broker_id for broker in described.brokers if broker.is_fenced}


def _findings_of_others(
    client: Client, metadata: MetadataResponse, fenced: set[int], quorum: QuorumState | None
) -> Sequence[Finding]:
    """Derive the problems of a cluster from its metadata, for brokers that do not report them."""
    names = sorted(topic.name or "" for topic in metadata.topics)
    configs = describe_topics_configs(client, names, keys=[MIN_ISR])
    minimums = {topic: found[MIN_ISR].value for topic, found in configs.items() if MIN_ISR in found}
    image = _image(client, metadata, fenced, has_controller=quorum is not None)
    return finish(cluster_findings(image, quorum, PartitionRules(lambda topic: int(minimums.get(topic) or 1))))


def _image(client: Client, metadata: MetadataResponse, fenced: set[int], *, has_controller: bool) -> MetadataImage:
    adding = running_moves(client) if has_controller else {}
    topics = {}
    for topic in sorted(metadata.topics, key=lambda topic: topic.name or ""):
        name = topic.name or ""
        partitions = [
            PartitionImage(
                partition=each.partition_index,
                replicas=tuple(each.replica_nodes),
                isr=tuple(each.isr_nodes),
                leader=each.leader_id,
                adding_replicas=tuple(adding.get((name, each.partition_index), ())),
            )
            for each in sorted(topic.partitions, key=lambda each: each.partition_index)
        ]
        topics[name] = TopicImage(name, topic.topic_id, tuple(partitions))
    nodes = {broker.node_id for broker in metadata.brokers} | fenced
    brokers = {node_id: BrokerRegistration(node_id, {}, fenced=node_id in fenced) for node_id in nodes}
    return MetadataImage(brokers=brokers, topics_by_name=topics)


def _quorum(client: Client, metadata: MetadataResponse) -> QuorumState | None:
    """The state of the controller quorum. None if no controller is active."""
    if metadata.controller_id < 0:
        return None
    if ApiKey.DESCRIBE_QUORUM not in client.any().api_versions:
        # A cluster with ZooKeeper: any broker can become the controller, and ZooKeeper's own state is unknown.
        brokers = frozenset(broker.node_id for broker in metadata.brokers)
        return QuorumState(metadata.controller_id, frozenset(), brokers)
    try:
        return quorum_state(describe_quorum(client).state)
    except TimedOut:
        client.disconnect()
    except KafkaError as error:
        if not error.code.retriable:
            raise
        # A retriable error means that the broker found no active controller.
    return None
