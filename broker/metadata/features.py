"""Feature levels (KIP-584, KIP-778), and the formats that each level allows.

| feature | level | meaning |
|---|---|---|
| metadata.version | 25, Kafka's 4.0-IV3 | metadata records of formats 1 and 2; metadata snapshots without a header |
| | 26, Kafka's 4.1-IV0 | records of format 3 (features of brokers); snapshot files with a version |
| | 27, Kafka's 4.1-IV1 | records of format 4 (directory ids of replicas) |
| | 28, Kafka's 4.2-IV0 | records of format 5 (access control lists, SCRAM credentials, delegation tokens, quotas) |
| | 29, Kafka's 4.2-IV1 | records of format 6 (tiered storage) |
| | 30, Kafka's 4.3-IV0 | records of format 7 (eligible replicas, unclean elections) |
| | 31, Kafka's 4.4-IV0 | records of format 8 (machines of brokers, mirrors), snapshots of format 2 |
| | 32 | mirrors copy schemas from another registry; the formats of 31 |
| | 33 | mirrored topics can have a prefix, and access control lists can name networks; the formats of 31 |
| | 34 | salted checksums in the journal and the metadata log, checksums in checkpoint files; the formats of 31 |
| | 35 | the journal keeps the entries of failed partitions in separate files; the formats of 31 |
| kraft.version | 1 | voters can be added and removed while the cluster runs; always 1 |
| transaction.version | 0 | first generation of transactions (KIP-98) |
| | 1 | `__transaction_state` has records of version 1 |
| | 2 | clients may use the second generation (KIP-890): a new producer epoch for each transaction |

The numbers up to 31 are Kafka's, and its tools show them by name. Their meaning is that of this project: which formats
its nodes may write for each other. A new format uses the next number. A cluster that never finalized a level is at the
first one. Features that are not supported are not listed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from millstream.broker.metadata.image import FeatureRange, MetadataImage
from millstream.broker.metadata.records import FeatureLevelRecord, MetadataRecord, UnknownMetadata

METADATA_VERSION = "metadata.version"
KRAFT_VERSION = "kraft.version"
TRANSACTION_VERSION = "transaction.version"
# Level 1 allows the consumer group protocol of KIP-848.
GROUP_VERSION = "group.version"
# Level 1 allows share groups (KIP-932), and level 2 their dead letter queues (KIP-1191).
SHARE_VERSION = "share.version"
DEAD_LETTERS_MIN_LEVEL = 2
# Level 1 allows the group protocol of Kafka Streams (KIP-1071).
STREAMS_VERSION = "streams.version"


@dataclass(frozen=True, slots=True)
class Formats:
    """The formats that nodes may write at one level of metadata.version."""

    record_format: int
    snapshot_format: int


LEVELS: Mapping[int, Formats] = {
    25: Formats(record_format=2, snapshot_format=0),
    26: Formats(record_format=3, snapshot_format=1),
    27: Formats(record_format=4, snapshot_format=1),
    28: Formats(record_format=5, snapshot_format=1),
    29: Formats(record_format=6, snapshot_format=1),
    30: Formats(record_format=7, snapshot_format=1),
    31: Formats(record_format=8, snapshot_format=2),
    32: Formats(record_format=8, snapshot_format=2),
    33: Formats(record_format=8, snapshot_format=2),
    34: Formats(record_format=8, snapshot_format=2),
    35: Formats(record_format=8, snapshot_format=2),
}
FIRST_LEVEL, NEWEST_LEVEL = min(LEVELS), max(LEVELS)
ACLS_MIN_LEVEL = 28
TIERED_STORAGE_MIN_LEVEL = 29
# From this level on, partitions have eligible replicas, and remember unclean elections.
ELIGIBLE_REPLICAS_MIN_LEVEL = 30
MACHINES_MIN_LEVEL = 31
MIRRORS_MIN_LEVEL = 31
# From this level on, mirrors can also copy schemas through the API of a schema registry. Earlier releases do not know
# the settings for that.
MIRRORED_SCHEMAS_MIN_LEVEL = 32
# From this level on, the names of mirrored topics can have a prefix. Earlier releases do not know the setting.
TOPIC_PREFIXES_MIN_LEVEL = 33
# From this level on, ACLs can name networks. Earlier releases ignore these entries, also those that deny.
NETWORK_ACLS_MIN_LEVEL = 33
# From this level on, large appends are not written to the journal.
SEGMENT_ONLY_MIN_LEVEL = 31
# From this level on, the checksums of journals are salted, and checkpoint files have checksums.
CHECKED_STORAGE_MIN_LEVEL = 34
# From this level on, the journal is trimmed although a partition has failed, and all nodes can copy it again.
FAILED_REPLICAS_MIN_LEVEL = 35
# From this level on, a dynamic max.connections.per.ip.overrides can have host names and brackets.
HOST_OVERRIDES_MIN_LEVEL = 35

# The lowest and highest level by feature that this version of the program supports.
SUPPORTED: Mapping[str, FeatureRange] = {
    KRAFT_VERSION: (1, 1),
    METADATA_VERSION: (FIRST_LEVEL, NEWEST_LEVEL),
    TRANSACTION_VERSION: (0, 2),
    GROUP_VERSION: (0, 1),
    SHARE_VERSION: (0, 2),
    STREAMS_VERSION: (0, 1),
}
# The levels of a node whose version does not report them.
SUPPORTED_WITHOUT_FEATURES: Mapping[str, FeatureRange] = {
    KRAFT_VERSION: (1, 1),
    METADATA_VERSION: (FIRST_LEVEL, FIRST_LEVEL),
}


def finalized(image: MetadataImage) -> dict[str, int]:
    """The current levels by feature."""
    first = dict.fromkeys((TRANSACTION_VERSION, GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION), 0)
    return {KRAFT_VERSION: 1, METADATA_VERSION: FIRST_LEVEL} | first | dict(image.features)


def allowed_formats(image: MetadataImage, records: Iterable[MetadataRecord] = ()) -> Formats:
    """The formats that the finalized metadata.version allows, or a higher level that one of `records` sets."""
    raised = [each.level for each in records if type(each) is FeatureLevelRecord and each.name == METADATA_VERSION]
    return LEVELS[max([finalized(image)[METADATA_VERSION], *raised])]


def is_supported(name: str, level: int, supported: Mapping[str, FeatureRange] = SUPPORTED) -> bool:
    low, high = supported.get(name, (0, 0))
    return low <= level <= high


def require_supported(records: Iterable[MetadataRecord]) -> None:
    """Raises UnknownMetadata if the cluster has finalized a level that this version of the program does not support."""
    for record in records:
        if isinstance(record, FeatureLevelRecord) and not is_supported(record.name, record.level):
            low, high = SUPPORTED.get(record.name, (0, 0))
            raise UnknownMetadata(
                f"the cluster is at {record.name} {record.level}, but this version of the program supports "
                f"{f'{low} to {high}' if high else 'no such feature'}: start the version that the other nodes run"
            )
