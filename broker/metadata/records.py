"""Records of the metadata log, one struct for each kind, and their encoding.

An entry of the log contains the records of one proposal and is applied as a whole. It is encoded as MessagePack, an
array of two:

    [format_version: int, records: [ {"kind": "topic", "name": ..., ...}, ... ]]

Fields with their default value are omitted. Readers refuse unknown format versions, kinds and fields
(`UnknownMetadata`), because a broker that skipped one would have a different image than the others. Each new kind of
record or field needs a new format version, which nodes write only from a new metadata.version on.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from millstream.broker.metadata.mirrors import MirrorPartition, SentOffsets
from millstream.broker.metadata.remote_logs import RemoteSegment, RemoteState
from millstream.broker.platform.data_directory import UnusableDirectory
from millstream.broker.security import Acl, QuotaEntity
from millstream.protocol.config_numbers import ResourceType

# Each format contains the lower ones, which lack some kinds of records and some fields.
FORMAT_VERSION = 9
# The format of entries without the records of `_NEWEST_KINDS`. The previous release reads it.
BASE_FORMAT_VERSION = 8

# Resource types with configs in the metadata. Plain numbers, as in the records.
RESOURCE_TOPIC = ResourceType.TOPIC.value
RESOURCE_BROKER = ResourceType.BROKER.value
RESOURCE_GROUP = ResourceType.GROUP.value


class UnknownMetadata(UnusableDirectory):
    """The metadata log has records that this version of the program does not know. A newer version can read them."""


class _Record(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True, tag_field="kind"):
    """Common options: immutable, tagged by kind, default values omitted."""


class ClusterIdRecord(_Record, frozen=True, tag="cluster_id"):
    """The first record of every cluster."""

    cluster_id: str


class FeatureLevelRecord(_Record, frozen=True, tag="feature_level"):
    """The finalized level of a feature. Level 0 removes it."""

    name: str
    level: int


class MemberRecord(_Record, frozen=True, tag="member"):
    """The address at which a node of the metadata quorum is reached by the others."""

    node_id: int
    host: str
    port: int


class BrokerEndpoint(msgspec.Struct, frozen=True, array_like=True):
    """The address of a broker for clients of one listener."""

    listener: str
    host: str
    port: int


class BrokerRegistrationRecord(_Record, frozen=True, tag="broker_registration"):
    """A broker has registered. Each incarnation gets its own `broker_epoch`."""

    node_id: int
    broker_epoch: int
    incarnation_id: bytes
    endpoints: list[BrokerEndpoint]
    rack: str | None = None
    fenced: bool = False
    in_controlled_shutdown: bool = False
    # Lowest and highest supported level by feature.
    features: dict[str, tuple[int, int]] = msgspec.field(default_factory=dict)
    # KIP-858: id of the broker's data directory. A new disk has a new id.
    directory_id: bytes = b""
    # For `machine` and `awaits_leaders`, see the fields of `BrokerRegistration` in image.py.
    machine: str | None = None
    awaits_leaders: bool = False


class BrokerChangeRecord(_Record, frozen=True, tag="broker_change"):
    """A registered broker has changed. None means that the value stays."""

    node_id: int
    broker_epoch: int
    fenced: bool | None = None
    in_controlled_shutdown: bool | None = None
    # If true, clears the broker's flag `BrokerRegistration.awaits_leaders`.
    leaders_are_known: bool = False
    # Sets the machine that the broker runs on, if its registration was stored without that field.
    machine: str | None = None


class UnregisterBrokerRecord(_Record, frozen=True, tag="unregister_broker"):
    node_id: int
    broker_epoch: int


class TopicRecord(_Record, frozen=True, tag="topic"):
    """A new topic, without partitions. Their records follow in the same proposal."""

    name: str
    topic_id: bytes


class PartitionRecord(_Record, frozen=True, tag="partition"):
    """A new partition. Partitions of a topic are created in order."""

    topic_id: bytes
    partition: int
    replicas: list[int]
    isr: list[int]
    leader: int
    leader_epoch: int = 0
    partition_epoch: int = 0
    adding_replicas: list[int] = msgspec.field(default_factory=list)
    removing_replicas: list[int] = msgspec.field(default_factory=list)
    last_directory: bytes = b""
    eligible_replicas: list[int] = msgspec.field(default_factory=list)
    unclean_leader_epoch: int = 0


class PartitionChangeRecord(_Record, frozen=True, tag="partition_change"):
    """A partition has changed. None means that the value stays.

    Replay increases the partition epoch by one. If `leader` is given, it also increases the leader epoch by one, even
    if the leader is the same (KIP-101: an epoch has one leader).
    """

    topic_id: bytes
    partition: int
    replicas: list[int] | None = None
    isr: list[int] | None = None
    leader: int | None = None
    # KIP-455: the running reassignment. Empty lists end it.
    adding_replicas: list[int] | None = None
    removing_replicas: list[int] | None = None
    # The id of the former data directory of the last in-sync replica, if its broker came back with another one. It is
    # cleared when the partition gets a leader. See `PartitionImage.last_directory`.
    last_directory: bytes | None = None
    # KIP-966: see `PartitionImage`.
    eligible_replicas: list[int] | None = None
    # True for an unclean election: the new leader may lack committed records, and the other replicas may truncate them.
    is_unclean: bool = False


class RemoveTopicRecord(_Record, frozen=True, tag="remove_topic"):
    """A topic was deleted, with its partitions and configs."""

    topic_id: bytes


class ConfigRecord(_Record, frozen=True, tag="config"):
    """Sets a config key of a resource. None resets it to its default. The resource name "" stands for all brokers."""

    resource_type: int
    resource_name: str
    key: str
    value: str | None = None


class MoveThrottleRecord(_Record, frozen=True, tag="move_throttle"):
    """A setting has `value` only while partitions move, and then returns to `former`.

    Without `value`, the setting belongs to no move any more."""

    resource_type: int
    resource_name: str
    key: str
    value: str | None = None
    former: str | None = None


class ProducerIdsRecord(_Record, frozen=True, tag="producer_ids"):
    """All producer ids below `next_producer_id` are allocated. The latest block of ids went to `broker_id`."""

    broker_id: int
    broker_epoch: int
    next_producer_id: int


class UserScramCredentialRecord(_Record, frozen=True, tag="user_scram_credential"):
    """A user can log in with this mechanism. Replaces an earlier credential. `mechanism` is Kafka's number."""

    name: str
    mechanism: int
    salt: bytes
    stored_key: bytes
    server_key: bytes
    iterations: int

    def __repr__(self) -> str:
        return f"UserScramCredentialRecord(name={self.name!r}, mechanism={self.mechanism})"


class RemoveUserScramCredentialRecord(_Record, frozen=True, tag="remove_user_scram_credential"):
    name: str
    mechanism: int


class AclRecord(_Record, frozen=True, tag="acl"):
    """A new access control entry."""

    acl: Acl


class RemoveAclRecord(_Record, frozen=True, tag="remove_acl"):
    acl: Acl


class ClientQuotaRecord(_Record, frozen=True, tag="client_quota"):
    """One quota of an entity. None removes it."""

    entity: QuotaEntity
    key: str
    value: float | None = None


class DelegationTokenRecord(_Record, frozen=True, tag="delegation_token"):
    """A delegation token. Replaces the one with the same id. Its password is not stored."""

    token_id: str
    owner: str
    requester: str
    renewers: list[str]
    issued_ms: int
    expires_ms: int
    max_ms: int


class RemoveDelegationTokenRecord(_Record, frozen=True, tag="remove_delegation_token"):
    token_id: str


class RemoteSegmentRecord(_Record, frozen=True, tag="remote_segment"):
    """A remote segment is new, or has another state (KIP-405)."""

    topic_id: bytes
    partition: int
    segment: RemoteSegment
    state: RemoteState


class RemoveRemoteSegmentsRecord(_Record, frozen=True, tag="remove_remote_segments"):
    """Remote segments were deleted from object storage."""

    topic_id: bytes
    partition: int
    segment_ids: list[bytes]


class RemoteLogRecord(_Record, frozen=True, tag="remote_log"):
    """The offsets of a partition in object storage have changed, see `RemoteLog`."""

    topic_id: bytes
    partition: int
    log_start_offset: int
    end_offset: int


class MirrorRecord(_Record, frozen=True, tag="mirror"):
    """A mirror is new, or has other settings. Replaces what was known before."""

    name: str
    source_cluster_id: str
    settings: dict[str, str]
    deleted_topics: list[str] = []
    deleted_copies: list[bytes] = []

    def __repr__(self) -> str:
        return f"MirrorRecord(name={self.name!r})"


class RemoveMirrorRecord(_Record, frozen=True, tag="remove_mirror"):
    """A mirror was deleted. Its topics are ordinary ones."""

    name: str


class MirrorTopicRecord(_Record, frozen=True, tag="mirror_topic"):
    """A topic is mirrored now, or a mirrored topic has another state. Its partitions then have that state, too."""

    topic_id: bytes
    mirror: str
    source_topic_id: bytes
    state: int
    reason: str = ""


class MirrorPartitionRecord(_Record, frozen=True, tag="mirror_partition"):
    """What is known of one mirrored partition. Replaces what was known before."""

    topic_id: bytes
    partition: int
    status: MirrorPartition


class SentOffsetsRecord(_Record, frozen=True, tag="sent_offsets"):
    """How far an outgoing mirror has sent a partition. None: the mirror does not send it any more."""

    mirror: str
    topic_id: bytes
    partition: int
    offsets: SentOffsets | None


class LeaderEpochRecord(_Record, frozen=True, tag="leader_epoch"):
    """Raises the leader epoch of a partition to `leader_epoch`, skipping the epochs in between. The leader stays.

    The leader epoch of a mirrored partition is never below that of its source. Consumers that move to this cluster
    would otherwise wait for the epoch that they know."""

    topic_id: bytes
    partition: int
    leader_epoch: int
    # The leader deletes committed records, because the source does not have them. The other replicas do the same.
    is_unclean: bool = False


class SetupSaltRecord(_Record, frozen=True, tag="setup_salt"):
    """The salt of the digests in `AppliedEntriesRecord`. It is set once."""

    salt: bytes


class AppliedEntriesRecord(_Record, frozen=True, tag="applied_entries"):
    """Changes the entries of a node's set-up file, or with None those that were applied last."""

    node_id: int | None
    entries: dict[bytes, bytes]
    removed: list[bytes] = []
    # The principal that has applied `entries`.
    sender: str = ""

    def __repr__(self) -> str:
        return f"AppliedEntriesRecord(node_id={self.node_id})"


MetadataRecord = (
    ClusterIdRecord
    | FeatureLevelRecord
    | MemberRecord
    | BrokerRegistrationRecord
    | BrokerChangeRecord
    | UnregisterBrokerRecord
    | TopicRecord
    | PartitionRecord
    | PartitionChangeRecord
    | RemoveTopicRecord
    | ConfigRecord
    | MoveThrottleRecord
    | ProducerIdsRecord
    | UserScramCredentialRecord
    | RemoveUserScramCredentialRecord
    | DelegationTokenRecord
    | RemoveDelegationTokenRecord
    | AclRecord
    | RemoveAclRecord
    | ClientQuotaRecord
    | RemoteSegmentRecord
    | RemoveRemoteSegmentsRecord
    | RemoteLogRecord
    | MirrorRecord
    | RemoveMirrorRecord
    | MirrorTopicRecord
    | MirrorPartitionRecord
    | SentOffsetsRecord
    | LeaderEpochRecord
    | SetupSaltRecord
    | AppliedEntriesRecord
)
# The kinds of records that only FORMAT_VERSION has.
_NEWEST_KINDS = frozenset({MoveThrottleRecord, SentOffsetsRecord, SetupSaltRecord, AppliedEntriesRecord})


class _Envelope(msgspec.Struct, frozen=True, array_like=True):
    """A log entry whose records are not decoded yet: the format version shows first whether they can be."""

    format_version: int
    records: msgspec.Raw


_encoder = msgspec.msgpack.Encoder()
_envelope_decoder = msgspec.msgpack.Decoder(_Envelope)
_records_decoder = msgspec.msgpack.Decoder(list[MetadataRecord])


def encode_records(records: Sequence[MetadataRecord]) -> bytes:
    """The payload of one log entry."""
    version = BASE_FORMAT_VERSION if _NEWEST_KINDS.isdisjoint(map(type, records)) else FORMAT_VERSION
    return _encoder.encode((version, records))


def decode_records(payload: bytes | bytearray | memoryview) -> list[MetadataRecord]:
    """The records of one log entry. Raises UnknownMetadata for an unknown format, kind or field."""
    try:
        envelope = _envelope_decoder.decode(payload)
        if envelope.format_version > FORMAT_VERSION:
            raise UnknownMetadata(
                f"the metadata log has entries of format {envelope.format_version}, but this version of the program "
                f"reads up to {FORMAT_VERSION}: start the version that wrote them, or a newer one"
            )
        return _records_decoder.decode(envelope.records)
    except msgspec.DecodeError as problem:
        raise UnknownMetadata(
            f"the metadata log has a record that this version of the program does not know ({problem}): "
            "start the version that wrote it, or a newer one"
        ) from problem
