"""The difference between two metadata images. Only `MetadataDelta`, and its parts for topics and mirrors, interpret
metadata records.

A delta starts from an image, replays any number of records and returns the next image. It lists the net changes for
subscribers: created and deleted topics, changed partitions, brokers and configs. A topic that is created and removed
within one delta is not listed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from typing import Any

import msgspec

from millstream.broker.config.definition import LONG_MAX
from millstream.broker.config.move_throttles import Claim, Setting
from millstream.broker.metadata import records as kinds
from millstream.broker.metadata.image import (
    BrokerRegistration,
    MetadataImage,
)
from millstream.broker.metadata.mirrors_delta import MirrorsDelta
from millstream.broker.metadata.records import RESOURCE_TOPIC, MetadataRecord
from millstream.broker.metadata.remote_logs import EMPTY_REMOTE_LOG, RemoteLog
from millstream.broker.metadata.topics_delta import TopicsDelta
from millstream.broker.security import Acl, DelegationToken, QuotaEntity, Quotas, ScramCredential


class MetadataDelta:
    """Replays records and returns the next image. Not used again after `complete`."""

    def __init__(self, base: MetadataImage) -> None:
        self.base = base
        self.changed_broker_ids: set[int] = set()
        # The (resource type, resource name) of changed configs. Includes those of created and deleted topics.
        self.changed_configs: set[tuple[int, str]] = set()
        self.changed_features: set[str] = set()
        # The new state of each changed partition in object storage, by (topic id, partition).
        self.changed_remote_logs: dict[tuple[bytes, int], RemoteLog] = {}
        self._mirrors = MirrorsDelta(base)
        self.changed_mirrors = self._mirrors.changed
        self.changed_mirror_topics = self._mirrors.changed_topics
        self.changed_mirror_partitions = self._mirrors.changed_partitions
        self._topics = TopicsDelta(base)
        self.created_topics = self._topics.created
        self.deleted_topics = self._topics.deleted
        self.partition_changes = self._topics.partition_changes

        self._cluster_id = base.cluster_id
        self._next_producer_id = base.next_producer_id
        self._brokers = base.brokers
        self._features = base.features
        self._members = base.members
        self._scram_credentials = base.scram_credentials
        self._delegation_tokens = base.delegation_tokens
        self._applied_setups = base.applied_setups
        self._configs: dict[tuple[int, str], dict[str, str]] = {}
        self._move_throttles: dict[Setting, Claim] | None = None
        # The changed access control entries. None while they are those of the base image.
        self._acls: set[Acl] | None = None
        # The new quotas of each entity whose quotas this delta changes.
        self._client_quotas: dict[QuotaEntity, dict[str, float]] = {}

    @property
    def has_changed_sent_offsets(self) -> bool:
        return self._mirrors.has_changed_sent_offsets

    def replay(self, record: MetadataRecord) -> None:
        _REPLAY[type(record)](self, record)

    def replay_all(self, records: Iterable[MetadataRecord]) -> None:
        for record in records:
            _REPLAY[type(record)](self, record)

    def complete(self, metadata_offset: int) -> MetadataImage:
        """Returns the image after all replayed records, and fills the lists of changes."""
        base = self.base
        by_name, by_id, by_collision_key = self._topics.complete()
        return MetadataImage(
            cluster_id=self._cluster_id,
            brokers=self._brokers,
            topics_by_name=by_name,
            topics_by_id=by_id,
            configs=self._complete_configs(),
            move_throttles=base.move_throttles if self._move_throttles is None else self._move_throttles,
            names_by_collision_key=by_collision_key,
            deleted_topic_names=self._topics.deleted_names,
            deleted_topic_ids=self._topics.deleted_ids,
            features=self._features,
            members=self._members,
            next_producer_id=self._next_producer_id,
            scram_credentials=self._scram_credentials,
            delegation_tokens=self._delegation_tokens,
            acls=base.acls if self._acls is None else frozenset(self._acls),
            client_quotas=self._complete_client_quotas(),
            applied_setups=self._applied_setups,
            remote_logs=self._complete_remote_logs(),
            mirrors=self._mirrors.mirrors,
            mirror_topics=self._mirrors.topics,
            sent_offsets=self._mirrors.sent_offsets(),
            metadata_offset=max(metadata_offset, base.metadata_offset),
        )

    @classmethod
    def between(cls, base: MetadataImage, image: MetadataImage) -> MetadataDelta:
        """The difference between two images, already complete. Do not replay records on it."""
        delta = cls(base)
        brokers = base.brokers.keys() | image.brokers.keys()
        delta.changed_broker_ids = {i for i in brokers if base.brokers.get(i) != image.brokers.get(i)}
        resources = base.configs.keys() | image.configs.keys()
        delta.changed_configs = {r for r in resources if base.configs.get(r) != image.configs.get(r)}
        features = base.features.keys() | image.features.keys()
        delta.changed_features = {f for f in features if base.features.get(f) != image.features.get(f)}
        logs = base.remote_logs.keys() | image.remote_logs.keys()
        delta.changed_remote_logs = {
            key: image.remote_logs.get(key, EMPTY_REMOTE_LOG)
            for key in logs
            if base.remote_logs.get(key) != image.remote_logs.get(key)
        }
        delta._mirrors.compare(image)
        delta._topics.compare(image)
        return delta

    def _complete_configs(self) -> Mapping[tuple[int, str], Mapping[str, str]]:
        if not self._configs:
            return self.base.configs
        configs = dict(self.base.configs)
        for resource, values in self._configs.items():
            if values:
                configs[resource] = values
            else:
                configs.pop(resource, None)
        return configs

    def _complete_client_quotas(self) -> Quotas:
        if not self._client_quotas:
            return self.base.client_quotas
        quotas = {**self.base.client_quotas, **self._client_quotas}
        return {entity: values for entity, values in quotas.items() if values}

    def _complete_remote_logs(self) -> Mapping[tuple[bytes, int], RemoteLog]:
        if not self.changed_remote_logs:
            return self.base.remote_logs
        logs = {**self.base.remote_logs, **self.changed_remote_logs}
        return {key: log for key, log in logs.items() if log != EMPTY_REMOTE_LOG}

    # One method for each kind of record. A failed assertion means that a decision proposed an invalid record. The
    # cluster must not continue from such a state.

    def _cluster_id_record(self, record: kinds.ClusterIdRecord) -> None:
        assert not self._cluster_id or self._cluster_id == record.cluster_id, "a cluster keeps its id"
        self._cluster_id = record.cluster_id

    def _feature_level(self, record: kinds.FeatureLevelRecord) -> None:
        features = dict(self._features)
        if record.level:
            features[record.name] = record.level
        else:
            features.pop(record.name, None)
        self._features = features
        self.changed_features.add(record.name)

    def _member(self, record: kinds.MemberRecord) -> None:
        self._members = {**self._members, record.node_id: (record.host, record.port)}

    def _broker_registration(self, record: kinds.BrokerRegistrationRecord) -> None:
        registration = BrokerRegistration(
            node_id=record.node_id,
            endpoints={e.listener: (e.host, e.port) for e in record.endpoints},
            rack=record.rack,
            broker_epoch=record.broker_epoch,
            incarnation_id=record.incarnation_id,
            fenced=record.fenced,
            in_controlled_shutdown=record.in_controlled_shutdown,
            features=record.features,
            directory_id=record.directory_id,
            machine=record.machine,
            awaits_leaders=record.awaits_leaders,
        )
        self._set_broker(registration)

    def _broker_change(self, record: kinds.BrokerChangeRecord) -> None:
        registration = self._brokers[record.node_id]
        assert registration.broker_epoch == record.broker_epoch, "a change is for one incarnation of a broker"
        if record.fenced is not None:
            registration = replace(registration, fenced=record.fenced)
        if record.in_controlled_shutdown is not None:
            registration = replace(registration, in_controlled_shutdown=record.in_controlled_shutdown)
        if record.leaders_are_known:
            registration = replace(registration, awaits_leaders=False)
        if record.machine is not None:
            registration = replace(registration, machine=record.machine)
        self._set_broker(registration)

    def _set_broker(self, registration: BrokerRegistration) -> None:
        self._brokers = {**self._brokers, registration.node_id: registration}
        self.changed_broker_ids.add(registration.node_id)

    def _unregister_broker(self, record: kinds.UnregisterBrokerRecord) -> None:
        assert self._brokers[record.node_id].broker_epoch == record.broker_epoch
        self._brokers = {node_id: b for node_id, b in self._brokers.items() if node_id != record.node_id}
        self.changed_broker_ids.add(record.node_id)
        self._applied_setups = self._applied_setups.without_node(record.node_id)

    def _remove_topic(self, record: kinds.RemoveTopicRecord) -> None:
        name = self._topics.remove(record.topic_id)
        resource = (RESOURCE_TOPIC, name)
        if resource in self._configs or resource in self.base.configs:
            self._configs[resource] = {}
            self.changed_configs.add(resource)
        self._mirrors.topic_removed(record.topic_id, name)

    def _config(self, record: kinds.ConfigRecord) -> None:
        resource = (record.resource_type, record.resource_name)
        values = self._configs.get(resource)
        if values is None:
            values = self._configs[resource] = dict(self.base.configs.get(resource, {}))
        if record.value is None:
            values.pop(record.key, None)
        else:
            values[record.key] = record.value
        self.changed_configs.add(resource)

    def _move_throttle(self, record: kinds.MoveThrottleRecord) -> None:
        if self._move_throttles is None:
            self._move_throttles = dict(self.base.move_throttles)
        setting = record.resource_type, record.resource_name, record.key
        if record.value is None:
            del self._move_throttles[setting]
        else:
            self._move_throttles[setting] = Claim(record.value, record.former)

    def _producer_ids(self, record: kinds.ProducerIdsRecord) -> None:
        assert record.next_producer_id > self._next_producer_id, "producer ids are allocated once"
        self._next_producer_id = record.next_producer_id

    def _user_scram_credential(self, record: kinds.UserScramCredentialRecord) -> None:
        credential = ScramCredential(record.salt, record.stored_key, record.server_key, record.iterations)
        self._scram_credentials = {**self._scram_credentials, (record.mechanism, record.name): credential}

    def _remove_user_scram_credential(self, record: kinds.RemoveUserScramCredentialRecord) -> None:
        removed = (record.mechanism, record.name)
        assert removed in self._scram_credentials, "only a credential that exists can be removed"
        self._scram_credentials = {key: each for key, each in self._scram_credentials.items() if key != removed}

    def _delegation_token(self, record: kinds.DelegationTokenRecord) -> None:
        token = DelegationToken(
            token_id=record.token_id,
            owner=record.owner,
            requester=record.requester,
            renewers=tuple(record.renewers),
            issued_ms=record.issued_ms,
            # Limit the times to 64 bits. Stored ones may be larger, and would not fit into a response.
            expires_ms=min(record.expires_ms, LONG_MAX),
            max_ms=min(record.max_ms, LONG_MAX),
        )
        self._delegation_tokens = {**self._delegation_tokens, record.token_id: token}

    def _remove_delegation_token(self, record: kinds.RemoveDelegationTokenRecord) -> None:
        assert record.token_id in self._delegation_tokens, "only a token that exists can be removed"
        self._delegation_tokens = {
            token_id: token for token_id, token in self._delegation_tokens.items() if token_id != record.token_id
        }

    def _changing_acls(self) -> set[Acl]:
        if self._acls is None:
            self._acls = set(self.base.acls)
        return self._acls

    def _acl(self, record: kinds.AclRecord) -> None:
        self._changing_acls().add(record.acl)

    def _remove_acl(self, record: kinds.RemoveAclRecord) -> None:
        self._changing_acls().remove(record.acl)

    def _client_quota(self, record: kinds.ClientQuotaRecord) -> None:
        values = self._client_quotas.get(record.entity)
        if values is None:
            values = self._client_quotas[record.entity] = dict(self.base.client_quotas.get(record.entity, {}))
        if record.value is None:
            values.pop(record.key, None)
        else:
            values[record.key] = record.value

    def _applied_setup(self, record: kinds.SetupSaltRecord | kinds.AppliedEntriesRecord) -> None:
        self._applied_setups = self._applied_setups.after(record)

    def _remote_log_of(self, topic_id: bytes, partition: int) -> RemoteLog:
        key = (topic_id, partition)
        return self.changed_remote_logs.get(key) or self.base.remote_logs.get(key, EMPTY_REMOTE_LOG)

    def _remote_segment(self, record: kinds.RemoteSegmentRecord) -> None:
        log = self._remote_log_of(record.topic_id, record.partition)
        self.changed_remote_logs[record.topic_id, record.partition] = log.with_segment(record.segment, record.state)

    def _remove_remote_segments(self, record: kinds.RemoveRemoteSegmentsRecord) -> None:
        log = self._remote_log_of(record.topic_id, record.partition)
        self.changed_remote_logs[record.topic_id, record.partition] = log.without(record.segment_ids)

    def _remote_log(self, record: kinds.RemoteLogRecord) -> None:
        log = self._remote_log_of(record.topic_id, record.partition)
        self.changed_remote_logs[record.topic_id, record.partition] = msgspec.structs.replace(
            log, log_start_offset=record.log_start_offset, end_offset=record.end_offset
        )


_REPLAY: dict[type, Callable[[MetadataDelta, Any], None]] = {
    kinds.ClusterIdRecord: MetadataDelta._cluster_id_record,
    kinds.FeatureLevelRecord: MetadataDelta._feature_level,
    kinds.MemberRecord: MetadataDelta._member,
    kinds.BrokerRegistrationRecord: MetadataDelta._broker_registration,
    kinds.BrokerChangeRecord: MetadataDelta._broker_change,
    kinds.UnregisterBrokerRecord: MetadataDelta._unregister_broker,
    kinds.TopicRecord: lambda delta, record: delta._topics.create(record),
    kinds.PartitionRecord: lambda delta, record: delta._topics.add_partition(record),
    kinds.PartitionChangeRecord: lambda delta, record: delta._topics.change_partition(record),
    kinds.RemoveTopicRecord: MetadataDelta._remove_topic,
    kinds.ConfigRecord: MetadataDelta._config,
    kinds.MoveThrottleRecord: MetadataDelta._move_throttle,
    kinds.ProducerIdsRecord: MetadataDelta._producer_ids,
    kinds.UserScramCredentialRecord: MetadataDelta._user_scram_credential,
    kinds.RemoveUserScramCredentialRecord: MetadataDelta._remove_user_scram_credential,
    kinds.DelegationTokenRecord: MetadataDelta._delegation_token,
    kinds.RemoveDelegationTokenRecord: MetadataDelta._remove_delegation_token,
    kinds.AclRecord: MetadataDelta._acl,
    kinds.RemoveAclRecord: MetadataDelta._remove_acl,
    kinds.ClientQuotaRecord: MetadataDelta._client_quota,
    kinds.SetupSaltRecord: MetadataDelta._applied_setup,
    kinds.AppliedEntriesRecord: MetadataDelta._applied_setup,
    kinds.RemoteSegmentRecord: MetadataDelta._remote_segment,
    kinds.RemoveRemoteSegmentsRecord: MetadataDelta._remove_remote_segments,
    kinds.RemoteLogRecord: MetadataDelta._remote_log,
    kinds.MirrorRecord: lambda delta, record: delta._mirrors.set_mirror(record),
    kinds.RemoveMirrorRecord: lambda delta, record: delta._mirrors.remove_mirror(record),
    kinds.MirrorTopicRecord: lambda delta, record: delta._mirrors.set_topic(record),
    kinds.MirrorPartitionRecord: lambda delta, record: delta._mirrors.set_partition(record),
    kinds.SentOffsetsRecord: lambda delta, record: delta._mirrors.set_sent_offsets(record),
    kinds.LeaderEpochRecord: lambda delta, record: delta._topics.raise_leader_epoch(record),
}
