"""Formats of the metadata log: which kinds of records and which fields each format has.

While a cluster is upgraded, some nodes do not know the newest format. A node that reads an unknown record must stop. So
records are only written in formats that the finalized metadata.version allows (`features.Formats`). Fields of newer
formats are left out. A decision that needs a newer field checks the level first.

To add a kind of record or a field: enter it in SINCE, with a new FORMAT_VERSION and a new level in `features`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from operator import attrgetter

import msgspec

from millstream.broker.metadata import records as kinds
from millstream.broker.metadata.records import FORMAT_VERSION, MetadataRecord, encode_entry

# By kind of record: fields that are newer than format 1, and the format that added them. "" is the kind itself.
SINCE: Mapping[type, Mapping[str, int]] = {
    kinds.MemberRecord: {"": 2},
    kinds.PartitionRecord: {
        "adding_replicas": 2,
        "removing_replicas": 2,
        "last_directory": 4,
        "eligible_replicas": 7,
        "unclean_leader_epoch": 7,
    },
    kinds.PartitionChangeRecord: {
        "adding_replicas": 2,
        "removing_replicas": 2,
        "last_directory": 4,
        "eligible_replicas": 7,
        "is_unclean": 7,
    },
    kinds.BrokerRegistrationRecord: {"features": 3, "directory_id": 4, "machine": 8, "awaits_leaders": 8},
    kinds.BrokerChangeRecord: {"leaders_are_known": 8, "machine": 8},
    kinds.UserScramCredentialRecord: {"": 5},
    kinds.RemoveUserScramCredentialRecord: {"": 5},
    kinds.DelegationTokenRecord: {"": 5},
    kinds.RemoveDelegationTokenRecord: {"": 5},
    kinds.AclRecord: {"": 5},
    kinds.RemoveAclRecord: {"": 5},
    kinds.ClientQuotaRecord: {"": 5},
    kinds.RemoteSegmentRecord: {"": 6},
    kinds.RemoveRemoteSegmentsRecord: {"": 6},
    kinds.RemoteLogRecord: {"": 6},
    kinds.MirrorRecord: {"": 8},
    kinds.RemoveMirrorRecord: {"": 8},
    kinds.MirrorTopicRecord: {"": 8},
    kinds.MirrorPartitionRecord: {"": 8},
    kinds.LeaderEpochRecord: {"": 8},
}


def omit_newer_fields(records: Sequence[MetadataRecord], format_max: int) -> Sequence[MetadataRecord]:
    """Returns `records` without the fields that were added after format version `format_max`.

    The caller must not pass a kind of record that was added after that version."""
    if format_max >= FORMAT_VERSION or format_of(records) <= format_max:
        return records
    newer = {kind: _newer_fields(kind, format_max) for kind in {type(record) for record in records}}
    return [_omit_newer_fields(record, newer[type(record)]) for record in records]


def _newer_fields(kind: type, format_max: int) -> dict[str, object]:
    """The defaults of the fields that are newer than `format_max`, by name."""
    since = SINCE.get(kind, {})
    assert since.get("", 1) <= format_max, f"{kind.__name__} needs a newer metadata.version"
    return {
        field.name: field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        for field in msgspec.structs.fields(kind)
        if since.get(field.name, 1) > format_max
    }


def _omit_newer_fields(record: MetadataRecord, newer: Mapping[str, object]) -> MetadataRecord:
    for name, default in newer.items():
        if getattr(record, name) != default:
            return msgspec.structs.replace(record, **newer)
    return record


def encode_records(records: Sequence[MetadataRecord]) -> bytes:
    """The payload of one log entry, in the oldest format that can represent these records."""
    return encode_entry(records, format_of(records))


def format_of(records: Sequence[MetadataRecord]) -> int:
    """The oldest format that can represent these records."""
    format_version = 1
    for kind in set(map(type, records)) & SINCE.keys():
        of_kind = [record for record in records if type(record) is kind]
        for name, its_format in SINCE[kind].items():
            # The default of every newer field is None, empty or False.
            if its_format > format_version and (not name or any(map(attrgetter(name), of_kind))):
                format_version = its_format
    return format_version
