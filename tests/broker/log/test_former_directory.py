"""When a new copy has all records of the former directory."""

from __future__ import annotations

import pytest
from simulation import SimulatedFilesystem
from support.log import batch
from support.log.logs import LogOnDisk

from millstream.broker.log import CopyComparison, Disk, LogConfig, LogManager
from millstream.broker.log.cleaning.former_directory import UNPROVEN
from millstream.broker.log.files.partition_directory import encode_metadata
from millstream.wal import CorruptionError

A, B, C = (batch(b"value", base_offset=offset, partition_leader_epoch=0) for offset in range(3))
OTHER_B = batch(b"other", base_offset=1, partition_leader_epoch=0)
LATER_B = batch(b"other", base_offset=1, partition_leader_epoch=1)
LATER_C = batch(b"value", base_offset=2, partition_leader_epoch=2)
CORRUPT_B = B[:-2] + b"??"


def compare(former, copy, *, start=0, end=3, compact=False, unclean=0, has_id=True, is_damaged=False):
    on_disk = LogOnDisk(LogConfig(cleanup_policy=("compact" if compact else "delete",)))
    log, disk = on_disk.log, Disk(on_disk.disk)
    log.truncate_fully_and_start_at(start)
    log.appender.append_as_follower(copy)
    log.write_out()
    if is_damaged:
        on_disk.disk.damage(log.active.log_path, len(copy) - 2, b"??")
    disk.make_directory("former")
    disk.write_new(f"former/{0:020}.log", [former])
    disk.write_new("former/partition.metadata", [encode_metadata(log.topic_id) if has_id else b""])
    return CopyComparison(log, end, unclean).lacking_offset(disk, "former")


CASES = {
    "equal batches need no other proof": (A + B, A + B + C, {"unclean": 5, "has_id": False}, None),
    "gap": (A + B + C, A + C, {}, 1),
    "other records": (A + B, A + OTHER_B, {}, 1),
    "not committed": (A + B, A + B, {"end": 1}, 1),
    "expired": (A + B, C, {"start": 2}, None),
    "expired, but perhaps of another topic": (A + B, C, {"start": 2, "has_id": False}, UNPROVEN),
    "expired, and an equal batch shows the topic": (A + B, B, {"start": 1, "has_id": False}, None),
    "before the start of an unclean leader": (A + B, C, {"start": 2, "unclean": 1}, UNPROVEN),
    "compacted": (A + B + C, A + C, {"compact": True}, None),
    "compacted topic with another history": (A + B, A + LATER_B, {"compact": True}, 1),
    "the first epochs are compacted away": (A + LATER_B, LATER_C, {"compact": True}, None),
    "an epoch in the middle is compacted away": (A + LATER_B, A + LATER_C, {"compact": True}, None),
    "an epoch that the compacted copy never had": (A + LATER_B, A + C, {"compact": True}, 1),
    "compacted after an unclean election": (A + B, LATER_C, {"compact": True, "unclean": 2}, UNPROVEN),
    "corrupt": (A + CORRUPT_B + C, A + B + C, {}, None),
    "corrupt, and the copy has a gap": (A + CORRUPT_B + C, A + C, {}, UNPROVEN),
    "corrupt, and an unclean election": (A + CORRUPT_B + C, A, {"unclean": 1}, UNPROVEN),
}


@pytest.mark.parametrize(("former", "copy", "options", "lacking"), CASES.values(), ids=CASES)
def test_comparison_finds_the_first_offset_that_only_the_former_directory_has(former, copy, options, lacking):
    assert compare(former, copy, **options) == lacking


@pytest.mark.parametrize(("topic_id", "lacking"), [(b"t" * 16, None), (b"n" * 16, UNPROVEN)], ids=["same", "new topic"])
def test_checkpoint_identifies_a_directory_that_has_lost_its_topic_id(topic_id, lacking):
    filesystem = SimulatedFilesystem(seed=1)
    before = started(filesystem)
    log = before.get_or_create("orders", b"t" * 16, 0)
    log.appender.append_as_follower(A)
    log.write_out()
    before.close()
    filesystem.remove("data/orders-0/partition.metadata")
    logs = started(filesystem)

    logs.set_aside_failed("orders", topic_id, 0)

    copy = logs.get_or_create("orders", topic_id, 0, config=LogConfig(cleanup_policy=("compact",)))
    copy.appender.append_as_follower(C)
    copy.write_out()
    [former] = logs.disk.leftovers.paths
    assert CopyComparison(copy, 3, 0).lacking_offset(logs.disk, former) == lacking


def started(filesystem):
    logs = LogManager(filesystem, "data", new_creation_id=lambda: 7)
    logs.load_all()
    logs.replay([])
    return logs


def test_corrupt_batch_of_the_copy_proves_nothing():
    with pytest.raises(CorruptionError):
        compare(A + B, A + B, is_damaged=True)
