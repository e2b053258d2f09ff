"""Who owns an object, and which lost segments a partition takes back."""

from __future__ import annotations

import shutil

import msgspec
import pytest

from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.extensions.tiering.lost_segments import chain_of
from millstream.broker.extensions.tiering.object_store import (
    LOG,
    object_key,
    segment_of_key,
)
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    MetadataDelta,
    Place,
    RemoteLog,
    RemoteSegment,
    is_own,
    new_owner_records,
    writer_of,
)
from millstream.broker.metadata.remote_logs import OWNER_MAX
from millstream.broker.platform.platform import locate


def segment(start, end, writer=1):
    return RemoteSegment(b"%016d" % start, writer, start, start, end, 100, 5, 5, ((1, start),))


@pytest.mark.parametrize("owner", [1, OWNER_MAX])
@pytest.mark.parametrize("epoch", [0, 2**31 - 1])
def test_name_has_the_owner(owner, epoch):
    stored = msgspec.msgpack.encode(segment(0, 5, writer_of(owner, epoch)))
    key = object_key(bytes(16), 0, msgspec.msgpack.decode(stored, type=RemoteSegment), LOG)

    assert (segment_of_key(key).owner, segment_of_key(key).leader_epoch) == (owner, epoch)


def test_object_of_an_earlier_release_keeps_its_name_and_belongs_only_to_the_original():
    released, delta = segment(0, 5, writer=7), MetadataDelta(EMPTY_IMAGE)
    delta.replay_all(new_owner_records(EMPTY_IMAGE, b"random"))

    assert is_own(EMPTY_IMAGE, released.owner)
    assert not is_own(delta.complete(1), released.owner)


@pytest.mark.parametrize(
    ("changed", "is_copy"),
    [
        ("inode", True),
        ("location address", True),
        ("address", True),
        ("directory_id inode", False),
    ],
)
def test_copies_and_snapshots_differ_from_moves_and_new_disks(changed, is_copy):
    former = Place("id", "inode", "host:/data", "host:9092")
    assert msgspec.structs.replace(former, **dict.fromkeys(changed.split(), "other")).is_copy_of(former) is is_copy


@pytest.mark.parametrize(
    ("former", "now", "is_copy"),
    [
        ("kafka-1:/data", "staging:/data", True),
        ("kafka-1:/data", "kafka-1:/renamed", False),
        ("0123456789ab:/data", "ba9876543210:/data", False),
    ],
)
def test_volume_at_the_same_address_is_a_clone_on_another_host_but_not_in_a_new_container(former, now, is_copy):
    before, after = (Place("id", "inode", ascii(each), "kafka-1:9092") for each in (former, now))
    assert after.is_copy_of(before) is is_copy


def test_directory_keeps_its_inode_when_renamed_but_not_when_copied(tmp_path):
    (original := tmp_path / "original").mkdir()
    inode, _ = locate(str(original))

    assert locate(str(shutil.copytree(original, tmp_path / "copy")))[0] != inode
    assert locate(str(original.rename(tmp_path / "renamed")))[0] == inode


def test_hand_over_is_refused_in_a_configuration_file():
    with pytest.raises(ConfigError, match="configs alter broker"):
        BrokerConfig.from_properties({"remote.log.delete.inherited": "true"})


@pytest.mark.parametrize(
    ("known", "found", "expected"),
    [
        ([], [(10, 30), (0, 15), (5, 12)], [(0, 15), (15, 30)]),
        ([], [(0, 10), (20, 30)], [(20, 30)]),
        ([], [(0, 10)], []),
        ([(0, 10)], [(0, 10), (20, 30)], [(10, 30)]),
    ],
)
def test_lost_segments_are_joined_up_to_the_local_log(known, found, expected):
    log = RemoteLog(end_offset=10 if known else 0, segments=tuple(segment(*each) for each in known))
    chain = chain_of([segment(*each) for each in found], log, local_start=30)
    assert [(each.start_offset, each.end_offset) for each in chain] == expected


@pytest.mark.parametrize(
    ("address", "is_copy"),
    [
        ("a:1", False),
        ("localhost:2,a:1", False),
        ("a:1,127.0.0.1:2", False),
        ("a:1,localhost:2,a:3", False),
        ("b:1,localhost:2", True),
        ("a:1,b.localhost:2", True),
    ],
)
def test_added_or_removed_listener_is_no_move(address, is_copy):
    assert Place("id", "inode", "/", address).is_copy_of(Place("id", "inode", "/", "a:1,localhost:2")) is is_copy
