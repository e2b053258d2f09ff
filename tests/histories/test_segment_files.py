"""The checker's own reader of replicas."""

from __future__ import annotations

import struct

from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.util import calc_crc32c

from histories.segment_files import read_replica

CONTROL_BIT = 0x20
ABORT, COMMIT = 0, 1


def batch(offset, producer_id=-1, marker=None):
    builder = DefaultRecordBatchBuilder(2, 0, producer_id >= 0, producer_id, 0, 0, 1000)
    key = b"key" if marker is None else struct.pack(">hh", 0, marker)
    builder.append(0, 0, key, b"value", [("id", b"record-%d" % offset)])
    data = builder.build()
    data[22] |= 0 if marker is None else CONTROL_BIT
    struct.pack_into(">q", data, 0, offset)
    struct.pack_into(">I", data, 17, calc_crc32c(data[21:]))
    return data


def test_markers_decide_which_records_are_committed(tmp_path):
    (tmp_path / f"{5:020}.log").write_bytes(batch(5, 1) + batch(6, 2) + batch(7))
    (tmp_path / f"{8:020}.log").write_bytes(batch(8, 2, ABORT) + batch(9, 1, COMMIT) + batch(10, 2))
    replica = read_replica(tmp_path, ("orders", 0))
    kinds = (replica.committed, replica.aborted, replica.undecided)
    assert [[record.offset for record in records] for records in kinds] == [[5, 7], [6], [10]]
    assert (replica.start, replica.end, replica.damage) == (5, 11, [])


def test_every_flipped_bit_that_the_checksum_covers_is_damage(tmp_path):
    for position in range(17, len(batch(0))):
        data = batch(0)
        data[position] ^= 1
        (tmp_path / f"{0:020}.log").write_bytes(data)
        assert read_replica(tmp_path, ("orders", 0)).damage
