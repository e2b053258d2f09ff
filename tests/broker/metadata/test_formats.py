"""Formats of metadata records, and the levels that a node supports."""

from __future__ import annotations

import typing
import zlib

import msgspec
import pytest

from millstream.broker.metadata import (
    EMPTY_IMAGE,
    METADATA_VERSION,
    NEWEST_LEVEL,
    SUPPORTED,
    BrokerEndpoint,
    BrokerRegistrationRecord,
    FeatureLevelRecord,
    MetadataRecord,
    PartitionRecord,
    SentOffsetsRecord,
    UnknownMetadata,
    decode_records,
    encode_records,
    finalized,
    require_supported,
)
from millstream.broker.metadata.features import FIRST_LEVEL
from millstream.broker.metadata.records import FORMAT_VERSION

ID = b"i" * 16
REGISTRATION = BrokerRegistrationRecord(1, 7, ID, [BrokerEndpoint("PLAINTEXT", "h", 9092)], features={"f": (1, 2)})


def test_entry_that_level_30_wrote_is_read_without_a_machine() -> None:
    written = (
        b"\x92\x07\x92\x88\xa4kind\xb3broker_registration\xa7node_id\x01\xacbroker_epoch\x07\xaeincarnation_id\xc4\x10"
        b"iiiiiiiiiiiiiiii\xa9endpoints\x91\x93\xa9PLAINTEXT\xa1h\xcd#\x84\xa4rack\xa1r\xa8features\x81\xa1f\x92\x01\x02"
        b"\xacdirectory_id\xc4\x10dddddddddddddddd\x87\xa4kind\xa9partition\xa8topic_id\xc4\x10iiiiiiiiiiiiiiii\xa9partition"
        b"\x00\xa8replicas\x92\x01\x02\xa3isr\x91\x01\xa6leader\x01\xb1eligible_replicas\x91\x02"
    )
    registration = msgspec.structs.replace(REGISTRATION, rack="r", directory_id=b"d" * 16)
    assert decode_records(written) == [registration, PartitionRecord(ID, 0, [1, 2], [1], 1, eligible_replicas=[2])]


def test_new_kind_of_record_or_field_comes_with_a_new_format_and_level():
    """The previous release stops at a field that it does not know, so nodes may write one only from a new level on."""
    fields = sorted((kind.__name__, kind.__struct_fields__) for kind in typing.get_args(MetadataRecord))
    assert (zlib.crc32(repr(fields).encode()), FORMAT_VERSION, NEWEST_LEVEL) == (3323410594, 9, 37)


def test_only_entries_with_new_records_have_a_format_that_the_previous_release_refuses():
    entries = [REGISTRATION], [REGISTRATION, SentOffsetsRecord("up", ID, 0, None)]
    assert [msgspec.msgpack.decode(encode_records(each))[0] for each in entries] == [8, 9]


def test_cluster_is_at_the_first_level_when_none_was_finalized() -> None:
    unused = {"transaction.version": 0, "group.version": 0, "share.version": 0, "streams.version": 0}
    assert finalized(EMPTY_IMAGE) == {METADATA_VERSION: FIRST_LEVEL, "kraft.version": 1, **unused}


@pytest.mark.parametrize(("name", "level"), [(METADATA_VERSION, NEWEST_LEVEL + 1), ("teleport.version", 1)])
def test_level_is_refused_when_this_version_does_not_support_it(name: str, level: int) -> None:
    with pytest.raises(UnknownMetadata, match=f"{name} {level}"):
        require_supported([FeatureLevelRecord(name, level)])
    require_supported([FeatureLevelRecord(METADATA_VERSION, low) for low in SUPPORTED[METADATA_VERSION]])
