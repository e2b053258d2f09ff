"""The immutable metadata of the cluster at one offset of the metadata log.

Images share what did not change: a delta copies only the mappings that it changes. Plain dicts are used instead of
persistent trees, because every request reads them. Copying a dict of 10,000 topics takes less time than the disk sync
that each change waits for.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from types import MappingProxyType

import msgspec

from millstream.broker.config.move_throttles import Claim, Setting
from millstream.broker.metadata.applied_setups import AppliedSetups
from millstream.broker.metadata.mirrors import Mirror, MirrorTopic, SentPartitions
from millstream.broker.metadata.records import RESOURCE_BROKER, RESOURCE_TOPIC
from millstream.broker.metadata.remote_logs import RemoteLog
from millstream.broker.platform.stored_marks import APART_SUFFIX
from millstream.broker.security import Acl, DelegationToken, Quotas, ScramCredential
from millstream.broker.text.topic_names import SCHEMAS

# The leader of a partition that has none, because no in-sync replica is active.
NO_LEADER = -1

FeatureRange = tuple[int, int]

NO_CONFIGS: Mapping[str, str] = MappingProxyType({})
# Configs that override those of a mirrored topic, so that it deletes only what its source has deleted.
CONFIGS_OF_MIRRORED_TOPICS = {"retention.ms": "-1", "retention.bytes": "-1", "remote.log.copy.disable": "true"}


@dataclass(frozen=True, slots=True)
class BrokerRegistration:
    """A broker as it last registered. `endpoints`: (host, port) by listener name."""

    node_id: int
    endpoints: Mapping[str, tuple[str, int]]
    rack: str | None = None
    broker_epoch: int = 0
    incarnation_id: bytes = bytes(16)
    fenced: bool = False
    # The broker is stopping, or is demoted because of its disk.
    in_controlled_shutdown: bool = False
    # Lowest and highest supported level by feature. Empty if the broker's version did not report it.
    features: Mapping[str, FeatureRange] = field(default_factory=dict)
    # Id of the broker's data directory. b"" if the broker's version did not report it.
    directory_id: bytes = b""
    # Brokers with the same machine fail together. A broker without one has a machine of its own.
    machine: str | None = None
    # True if the broker registered while the controller did not know whether the leaders of its partitions are alive.
    # The broker then stays in their in-sync sets, although it may lack records that those leaders have committed.
    awaits_leaders: bool = False

    @property
    def is_active(self) -> bool:
        """Whether the broker can get new partitions and leadership."""
        return not self.fenced and not self.in_controlled_shutdown

    @property
    def machine_key(self) -> str | int:
        """A key that is equal for all brokers of one machine."""
        return self.machine or self.node_id


class PartitionImage(msgspec.Struct, frozen=True):
    """The replicas and the leader of one partition.

    This is a msgspec Struct because one request may create thousands, and frozen dataclasses are slower to create."""

    partition: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    leader: int
    leader_epoch: int = 0
    partition_epoch: int = 0
    # KIP-455: the running reassignment. The added and the removed replicas are both included in `replicas`.
    adding_replicas: tuple[int, ...] = ()
    removing_replicas: tuple[int, ...] = ()
    # Set if the broker of the last in-sync replica came back with another data directory: the id of its former one. The
    # partition then needs a leader with that directory, an eligible replica, or an unclean election.
    last_directory: bytes = b""
    # KIP-966: replicas that are not in sync, but have all committed records. Nothing was committed since they left,
    # because the in-sync set is smaller than min.insync.replicas.
    eligible_replicas: tuple[int, ...] = ()
    # Leader epoch of the last unclean election. The loss of committed records of earlier epochs was accepted.
    unclean_leader_epoch: int = 0


@dataclass(frozen=True, slots=True)
class TopicImage:
    """A topic; `partitions[i].partition == i`."""

    name: str
    topic_id: bytes
    partitions: tuple[PartitionImage, ...]
    internal: bool = False


@dataclass(frozen=True, slots=True)
class MetadataImage:
    """The state after all records up to `metadata_offset`."""

    cluster_id: str = ""
    brokers: Mapping[int, BrokerRegistration] = field(default_factory=dict)
    topics_by_name: Mapping[str, TopicImage] = field(default_factory=dict)
    topics_by_id: Mapping[bytes, TopicImage] = field(default_factory=dict)
    # By (resource type, resource name). A resource without configs is absent.
    configs: Mapping[tuple[int, str], Mapping[str, str]] = field(default_factory=dict)
    # The configs that throttle running reassignments, and end with them.
    move_throttles: Mapping[Setting, Claim] = field(default_factory=dict)
    # Topic names by collision key (see topic_names.collision_key).
    names_by_collision_key: Mapping[str, str] = field(default_factory=dict)
    # The names of the topics that were deleted last and not created again, as an ordered set, oldest first.
    deleted_topic_names: Mapping[str, None] = field(default_factory=dict)
    # The names of the topics that were deleted last, by their ids, oldest first. It proves that their files may go.
    deleted_topic_ids: Mapping[bytes, str] = field(default_factory=dict)
    features: Mapping[str, int] = field(default_factory=dict)
    # Addresses of the nodes of the metadata quorum, by node id.
    members: Mapping[int, tuple[str, int]] = field(default_factory=dict)
    next_producer_id: int = 0
    # SCRAM credentials by (Kafka's number for the SCRAM mechanism, user name).
    scram_credentials: Mapping[tuple[int, str], ScramCredential] = field(default_factory=dict)
    # By token id.
    delegation_tokens: Mapping[str, DelegationToken] = field(default_factory=dict)
    acls: frozenset[Acl] = frozenset()
    client_quotas: Quotas = field(default_factory=dict)
    applied_setups: AppliedSetups = field(default_factory=AppliedSetups)
    # What object storage has, by (topic id, partition). Deleted topics stay here until their objects are removed.
    remote_logs: Mapping[tuple[bytes, int], RemoteLog] = field(default_factory=dict)
    mirrors: Mapping[str, Mirror] = field(default_factory=dict)
    # Mirrored topics, by their topic id in this cluster.
    mirror_topics: Mapping[bytes, MirrorTopic] = field(default_factory=dict)
    # How far each outgoing mirror has sent, by its name. The mirror removes the entries of deleted topics.
    sent_offsets: Mapping[str, SentPartitions] = field(default_factory=dict)
    # Offset of the last applied entry of the metadata log. The first entry has offset 1.
    metadata_offset: int = 0

    def topic_configs(self, name: str) -> Mapping[str, str]:
        """Configs that were set on the topic, without defaults."""
        return self.configs.get((RESOURCE_TOPIC, name), NO_CONFIGS)

    def log_configs(self, name: str) -> Mapping[str, str]:
        """The configs that the topic's log applies: `topic_configs`, with overrides for schemas and mirrors."""
        configs = self.topic_configs(name)
        if name == SCHEMAS:
            # A schema id that a power failure takes is assigned again, although surviving records may contain it.
            configs = {**configs, "flush.messages": "1"}
        if not self.mirror_topics:
            return configs
        topic = self.topics_by_name.get(name)
        mirrored = None if topic is None else self.mirror_topics.get(topic.topic_id)
        return configs if mirrored is None or mirrored.is_writable else {**configs, **CONFIGS_OF_MIRRORED_TOPICS}

    def mirror_of(self, topic_id: bytes, partition: int) -> str:
        """The mirror that writes to this partition, so that clients cannot. Empty for an ordinary partition."""
        mirrored = self.mirror_topics.get(topic_id)
        return mirrored.mirror if mirrored is not None and mirrored.is_read_only(partition) else ""

    def broker_configs(self, node_id: int) -> Mapping[str, str]:
        """Dynamic configs of this broker."""
        return self.resource_configs(RESOURCE_BROKER, str(node_id))

    def default_broker_configs(self) -> Mapping[str, str]:
        """Dynamic configs of all brokers."""
        return self.resource_configs(RESOURCE_BROKER, "")

    def resource_configs(self, resource_type: int, name: str) -> Mapping[str, str]:
        stored = self.configs.get((resource_type, name), NO_CONFIGS)
        if resource_type == RESOURCE_BROKER and (apart := self.configs.get((resource_type, name + APART_SUFFIX))):
            return {**stored, **apart}
        return stored

    def topic(self, name: str) -> TopicImage | None:
        return self.topics_by_name.get(name)

    def partition(self, topic_name: str, index: int) -> PartitionImage | None:
        topic = self.topics_by_name.get(topic_name)
        if topic is None or not 0 <= index < len(topic.partitions):
            return None
        return topic.partitions[index]

    def machines_of(self, node_ids: Iterable[int]) -> set[str | int]:
        """The machines that these brokers run on. A broker that is not registered counts as a machine of its own."""
        return {node_id if (it := self.brokers.get(node_id)) is None else it.machine_key for node_id in node_ids}

    def machine_count(self, partition: PartitionImage) -> int:
        """How many machines have a replica of the partition. Replicas that a reassignment adds do not count yet."""
        return len(self.machines_of(each for each in partition.replicas if each not in partition.adding_replicas))

    def most_machines(self, topic: TopicImage) -> int:
        """The highest `machine_count` of the topic's partitions."""
        different = {(each.replicas, each.adding_replicas): each for each in topic.partitions}
        return max(map(self.machine_count, different.values()), default=0)

    def endpoint(self, node_id: int, listener_name: str) -> tuple[str, int] | None:
        """The broker's address on this listener. None if it is fenced, not registered, or has no such listener."""
        broker = self.brokers.get(node_id)
        if broker is None or broker.fenced:
            return None
        return broker.endpoints.get(listener_name)


EMPTY_IMAGE = MetadataImage()
