"""Snapshots of a metadata image, so that a broker does not need to replay the whole log.

metadata_offset (8 bytes, big-endian) | one log entry whose records describe the whole image (see records.py)
"""

from __future__ import annotations

from collections.abc import Iterator

from millstream.broker.metadata import records as kinds
from millstream.broker.metadata.image import BrokerRegistration, MetadataImage, TopicImage
from millstream.broker.metadata.records import MetadataRecord, decode_records, encode_records
from millstream.broker.metadata.remote_logs import RemoteLog, RemoteState
from millstream.broker.security import DelegationToken, ScramCredential
from millstream.protocol import ZERO_UUID

_OFFSET_BYTES = 8

# The broker id for the last block of producer ids: snapshots do not record which broker got it.
_NO_BROKER = -1


def image_records(image: MetadataImage) -> Iterator[MetadataRecord]:
    """Records that create this image when replayed on the empty one, except for its metadata offset."""
    if image.cluster_id:
        yield kinds.ClusterIdRecord(image.cluster_id)
    for name, level in image.features.items():
        yield kinds.FeatureLevelRecord(name, level)
    for node_id, (host, port) in image.members.items():
        yield kinds.MemberRecord(node_id, host, port)
    for broker in image.brokers.values():
        yield _registration_record(broker)
    # Created and removed again, so deleted topics need no record of their own. The names have their own order.
    for topic_id, name in (
        *image.deleted_topic_ids.items(),
        *((ZERO_UUID, name) for name in image.deleted_topic_names),
    ):
        yield kinds.TopicRecord(name, topic_id)
        yield kinds.RemoveTopicRecord(topic_id)
    for topic in image.topics_by_id.values():
        yield from _topic_records(topic)
    for (resource_type, resource_name), values in image.configs.items():
        for key, value in values.items():
            yield kinds.ConfigRecord(resource_type, resource_name, key, value)
    for setting, claim in image.move_throttles.items():
        yield kinds.MoveThrottleRecord(*setting, *claim)
    if image.next_producer_id:
        yield kinds.ProducerIdsRecord(_NO_BROKER, _NO_BROKER, image.next_producer_id)
    for (mechanism, user), credential in image.scram_credentials.items():
        yield scram_record(user, mechanism, credential)
    for token in image.delegation_tokens.values():
        yield token_record(token)
    for acl in sorted(image.acls):
        yield kinds.AclRecord(acl)
    for entity, quotas in image.client_quotas.items():
        for key, quota in quotas.items():
            yield kinds.ClientQuotaRecord(entity, key, quota)
    yield from image.applied_setups.records()
    for (topic_id, partition), log in image.remote_logs.items():
        yield from _remote_log_records(topic_id, partition, log)
    for mirror in image.mirrors.values():
        deleted = sorted(mirror.deleted_topics), sorted(mirror.deleted_copies)
        yield kinds.MirrorRecord(mirror.name, mirror.source_cluster_id, dict(mirror.settings), *deleted)
    for mirrored in image.mirror_topics.values():
        yield kinds.MirrorTopicRecord(
            mirrored.topic_id, mirrored.mirror, mirrored.source_topic_id, mirrored.state, mirrored.reason
        )
        for index, status in mirrored.partitions.items():
            yield kinds.MirrorPartitionRecord(mirrored.topic_id, index, status)
    for name, partitions in image.sent_offsets.items():
        for (topic_id, index), offsets in partitions.items():
            yield kinds.SentOffsetsRecord(name, topic_id, index, offsets)


def _remote_log_records(topic_id: bytes, partition: int, log: RemoteLog) -> Iterator[MetadataRecord]:
    for state, segments in (
        (RemoteState.COPYING, log.copying),
        (RemoteState.COPIED, log.segments),
        (RemoteState.DELETING, log.deleting),
    ):
        for segment in segments:
            yield kinds.RemoteSegmentRecord(topic_id, partition, segment, state)
    yield kinds.RemoteLogRecord(topic_id, partition, log.log_start_offset, log.end_offset)


def scram_record(user: str, mechanism: int, credential: ScramCredential) -> kinds.UserScramCredentialRecord:
    return kinds.UserScramCredentialRecord(
        name=user,
        mechanism=mechanism,
        salt=credential.salt,
        stored_key=credential.stored_key,
        server_key=credential.server_key,
        iterations=credential.iterations,
    )


def token_record(token: DelegationToken) -> kinds.DelegationTokenRecord:
    return kinds.DelegationTokenRecord(
        token_id=token.token_id,
        owner=token.owner,
        requester=token.requester,
        renewers=list(token.renewers),
        issued_ms=token.issued_ms,
        expires_ms=token.expires_ms,
        max_ms=token.max_ms,
    )


def _registration_record(broker: BrokerRegistration) -> kinds.BrokerRegistrationRecord:
    endpoints = [kinds.BrokerEndpoint(listener, host, port) for listener, (host, port) in broker.endpoints.items()]
    return kinds.BrokerRegistrationRecord(
        node_id=broker.node_id,
        broker_epoch=broker.broker_epoch,
        incarnation_id=broker.incarnation_id,
        endpoints=endpoints,
        rack=broker.rack,
        fenced=broker.fenced,
        in_controlled_shutdown=broker.in_controlled_shutdown,
        features=dict(broker.features),
        directory_id=broker.directory_id,
        machine=broker.machine,
        awaits_leaders=broker.awaits_leaders,
    )


def _topic_records(topic: TopicImage) -> Iterator[MetadataRecord]:
    yield kinds.TopicRecord(topic.name, topic.topic_id)
    for partition in topic.partitions:
        yield kinds.PartitionRecord(
            topic_id=topic.topic_id,
            partition=partition.partition,
            replicas=list(partition.replicas),
            isr=list(partition.isr),
            leader=partition.leader,
            leader_epoch=partition.leader_epoch,
            partition_epoch=partition.partition_epoch,
            adding_replicas=list(partition.adding_replicas),
            removing_replicas=list(partition.removing_replicas),
            last_directory=partition.last_directory,
            eligible_replicas=list(partition.eligible_replicas),
            unclean_leader_epoch=partition.unclean_leader_epoch,
        )


def encode_snapshot(image: MetadataImage) -> bytes:
    return image.metadata_offset.to_bytes(_OFFSET_BYTES, "big") + encode_records(list(image_records(image)))


def decode_snapshot(data: bytes) -> tuple[int, list[MetadataRecord]]:
    """Returns the metadata offset and the records. Raises UnknownMetadata for a newer format."""
    offset = int.from_bytes(data[:_OFFSET_BYTES], "big")
    return offset, decode_records(memoryview(data)[_OFFSET_BYTES:])
