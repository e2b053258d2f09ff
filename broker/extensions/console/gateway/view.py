"""What this node has in memory, as far as one user may see it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from http import HTTPStatus

from millstream.broker.config import BrokerConfig, parse_super_users, topic_value
from millstream.broker.config.definition import Value
from millstream.broker.config.describe import DescribedConfig, describe_topic, with_default_min_isr
from millstream.broker.event_loop.slices import Steps
from millstream.broker.extensions.console.gateway.permissions import (
    ALTER_CLUSTER_SETTINGS,
    DESCRIBE_GROUP_SETTINGS,
    DESCRIBE_TOPIC_SETTINGS,
    Permissions,
)
from millstream.broker.handler_support import Services
from millstream.broker.metadata import NO_LEADER, BrokerRegistration, MetadataImage, TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.security import (
    ALTER_CLUSTER,
    DESCRIBE_CLUSTER,
    DESCRIBE_TOPIC,
    AuditLog,
    Authorizer,
    Permission,
    Resource,
)
from millstream.protocol.config_numbers import ResourceType


@dataclass(frozen=True, slots=True)
class TopicSettings:
    """The settings of one topic. `own` are those that it does not inherit from the broker."""

    _name: str
    _image: MetadataImage
    _inherited: BrokerConfig

    @property
    def own(self) -> Mapping[str, str]:
        return self._image.topic_configs(self._name)

    def value(self, name: str) -> Value:
        return topic_value(self._inherited, self.own, name)

    def with_defaults(self) -> list[tuple[DescribedConfig, DescribedConfig]]:
        """A pair for each setting: as it is for this topic, and as it would be if the topic overrode nothing."""
        topic = self._image.topic(self._name)
        config = with_default_min_isr(self._inherited, 0 if topic is None else self._image.most_machines(topic))
        return list(zip(describe_topic(config, self.own), describe_topic(config, {}), strict=True))


class ClusterView:
    """The metadata on this node, restricted to what one user may see.

    Lists leave out the resources that the user may not see. Other methods raise HttpError for such a resource, whether
    it exists or not."""

    def __init__(self, services: Services, permissions: Permissions) -> None:
        self._services = services
        self._permissions = permissions
        self.node_id = services.node_id
        self.has_authorizer = services.authorizer is not None

    def now_ms(self) -> int:
        return self._services.clock.now_ms()

    @property
    def brokers(self) -> Mapping[int, BrokerRegistration]:
        return self._services.metadata.image.brokers

    def active_nodes(self) -> list[int]:
        """The brokers that can answer."""
        return [node_id for node_id, broker in sorted(self.brokers.items()) if not broker.fenced]

    def doubts(self) -> list[str]:
        """Why the metadata may be out of date."""
        reason = "This node knows no active controller, so the leaders and in-sync replicas may be out of date."
        return [reason] if self._services.controller.leader_id is None else []

    def lacks_coordinators(self, internal_topic: str) -> bool:
        """Whether a partition of this topic has no leader, so that nobody knows its groups or transactions."""
        topic = self._services.metadata.image.topic(internal_topic)
        return topic is not None and any(each.leader == NO_LEADER for each in topic.partitions)

    def topics(self) -> Steps[list[TopicImage]]:
        topics = list(self._services.metadata.image.topics_by_name.values())
        return self._permissions.visible(topics, DESCRIBE_TOPIC, "name")

    def topic(self, name: str, permission: Permission = DESCRIBE_TOPIC) -> TopicImage | None:
        """The topic, or None if it does not exist. `permission` is what the user wants to do with it."""
        assert permission.resource is Resource.TOPIC
        self._permissions.require(permission, name)
        return self._services.metadata.image.topic(name)

    def existing_topic(self, name: str) -> TopicImage:
        topic = self.topic(name)
        if topic is None:
            raise HttpError(HTTPStatus.NOT_FOUND, f"there is no topic {name}")
        return topic

    def topic_with_id(self, topic_id: bytes, permission: Permission = DESCRIBE_TOPIC) -> TopicImage | None:
        topic = self._services.metadata.image.topics_by_id.get(topic_id)
        return None if topic is None else self.topic(topic.name, permission)

    def topic_settings(self, name: str) -> TopicSettings | None:
        """The settings of a topic. None if the user may not see them."""
        settings = TopicSettings(name, self._services.metadata.image, self._services.config)
        return settings if self._permissions.may(DESCRIBE_TOPIC_SETTINGS, name) else None

    def group_settings(self, group: str) -> Mapping[str, str]:
        self._permissions.require(DESCRIBE_GROUP_SETTINGS, group)
        return self._services.metadata.image.resource_configs(ResourceType.GROUP, group)

    def whole(self, permission: Permission) -> MetadataImage:
        """The unfiltered metadata, for a user who has `permission` on the cluster. Raises HttpError for other users.

        As in Kafka, such a user sees the names of all topics in ACLs and partition moves."""
        assert permission in (DESCRIBE_CLUSTER, ALTER_CLUSTER)
        self._permissions.require(permission)
        return self._services.metadata.image

    def node_settings(self, node_id: int | None) -> Mapping[str, str]:
        """The dynamic settings of a node, or those for all nodes."""
        self._permissions.require(ALTER_CLUSTER_SETTINGS)
        image = self._services.metadata.image
        return image.default_broker_configs() if node_id is None else image.broker_configs(node_id)

    def new_authorizer(self) -> Authorizer:
        """An authorizer with the settings of this node and without ACLs, to try out a change."""
        config = self._services.config
        return Authorizer(
            AuditLog(self._services.clock),
            super_users=parse_super_users(config.super_users),
            allow_if_no_acl=config.allow_everyone_if_no_acl_found,
        )

    def is_stable_here(self, topic: str, index: int) -> bool:
        """Whether this node leads the partition, and knows without a read that no transaction holds it back."""
        replica = self._services.partitions.find(topic, index)
        if replica is None or not replica.is_leader:
            return False
        is_loaded = replica.log.producer_snapshots.states is not None
        return replica.high_watermark == (replica.last_stable_offset if is_loaded else replica.log_start_offset)

    def replicas_here(self) -> tuple[str, Iterator[tuple[str, int, int]]]:
        """This node's data directory, and the topic, partition and size of each replica, as in DescribeLogDirs."""
        self._permissions.require(DESCRIBE_CLUSTER)
        replicas = ((each.topic, each.index, each.log.size_bytes) for each in tuple(self._services.partitions))
        return self._services.logs.data_directory, replicas
