"""Records are admitted only if the disk has room for their copies in the WAL."""

from __future__ import annotations

from contextlib import closing, suppress

import pytest
from support.faults.small_disk import mounted

from millstream.broker.log import Disk
from millstream.broker.platform.disk_reserve import RESERVE_BYTES_MAX
from millstream.broker.platform.free_space import FreeSpace
from millstream.wal import Journal, OsFilesystem, OutOfSpace

pytestmark = pytest.mark.slow

MIB = 1 << 20


@pytest.mark.parametrize("topic", ["orders", "__consumer_offsets"])
@pytest.mark.parametrize("write_bytes", [10_000, MIB, 5 * MIB])
def test_burst_is_admitted_as_far_as_its_copies_fit(tmp_path, write_bytes, topic):
    with (
        mounted(tmp_path, megabytes=32),
        closing(Disk(OsFilesystem())) as disk,
        closing(Journal.open(OsFilesystem(), f"{tmp_path}/journal")) as journal,
    ):
        space = disk.space = FreeSpace(OsFilesystem(), str(tmp_path), RESERVE_BYTES_MAX)
        space.check()
        space.begin_admission(journal.pending_bytes)
        journal.make_room = space.make_room
        disk.make_directory(f"{tmp_path}/{topic}-0")
        records, count = [bytes(write_bytes)], 0

        with suppress(OutOfSpace):
            while True:
                disk.append(f"{tmp_path}/{topic}-0/0.log", records)
                count = journal.enqueue(1, records)

        while journal.has_queued:
            journal.commit()
        assert journal.durable_sequence == count
        assert count * write_bytes >= 15 * MIB
