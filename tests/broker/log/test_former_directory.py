"""When a new copy has all records of the former directory."""

from __future__ import annotations

import pytest
from support.log import batch
from support.log.logs import LogOnDisk

from millstream.broker.log import CopyComparison, Disk, LogConfig
from millstream.broker.log.cleaning.former_directory import UNPROVEN
from millstream.broker.log.files.partition_directory import encode_metadata
from millstream.wal import CorruptionError

A, B, C = (batch(b"value", base_offset=offset, partition_leader_epoch=0) for offset in range(3))
OTHER_B = batch(b"other", base_offset=1, partition_leader_epoch=0)
LATER_B = batch(b"other", base_offset=1, partition_leader_epoch=1)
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
    "corrupt": (A + CORRUPT_B + C, A + B + C, {}, None),
    "corrupt, and the copy has a gap": (A + CORRUPT_B + C, A + C, {}, UNPROVEN),
    "corrupt, and an unclean election": (A + CORRUPT_B + C, A, {"unclean": 1}, UNPROVEN),
}


@pytest.mark.parametrize(("former", "copy", "options", "lacking"), CASES.values(), ids=CASES)
def test_comparison_finds_the_first_offset_that_only_the_former_directory_has(former, copy, options, lacking):
    assert compare(former, copy, **options) == lacking


def test_corrupt_batch_of_the_copy_proves_nothing():
    with pytest.raises(CorruptionError):
        compare(A + B, A + B, is_damaged=True)
