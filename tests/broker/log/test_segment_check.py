"""The check of a segment finds every flipped bit, and names few offsets besides the damaged ones."""

from __future__ import annotations

import pytest
from simulation import SimulatedFilesystem
from support.exhaustive import mostly_exhaustive

from millstream.broker.log.files.disk import Disk
from millstream.broker.log.segments.batch_files import proven_size
from millstream.broker.log.segments.indexes import OffsetIndex
from millstream.broker.log.segments.segment_check import STEP_BYTES, ExpectedSegment, SegmentCheck
from millstream.checksum import crc32c
from millstream.protocol.records import Record, build_batch

PATH = "00000000000000000100.log"
EPOCHS = [(2, 0), (3, 106), (7, 112)]


def batch(base_offset, epoch, value=b"value"):
    records = [Record(base_offset + index, 0, b"key", value, [("header", b"1")]) for index in range(3)]
    return build_batch(records, base_offset=base_offset, partition_leader_epoch=epoch)


BATCHES = [batch(100, 2), batch(103, 2), batch(106, 3), batch(109, 3), batch(112, 7)]


def check(data, *, size_bytes=None, end_offset=115, epochs=EPOCHS, is_closed=True, is_compacted=False, indexed=()):
    disk = Disk(SimulatedFilesystem())
    disk.append(PATH, [data])
    index = OffsetIndex(disk, "index", 100)
    for entry in indexed:
        index.append(*entry)
    expected = ExpectedSegment(PATH, size_bytes or len(data), 100, end_offset, is_closed, is_compacted, epochs, index)
    return [(each.start_offset, each.end_offset) for each in SegmentCheck(expected).run(disk)]


@pytest.mark.parametrize("is_closed", [True, False])
@pytest.mark.parametrize("index", mostly_exhaustive(range(len(BATCHES))))
def test_every_flipped_bit_is_found_in_its_batch_and_in_no_other(index, is_closed):
    start = sum(map(len, BATCHES[:index]))
    for position in range(start, start + len(BATCHES[index])):
        for bit in range(8) if position < start + 27 else [position % 8]:
            data = bytearray(b"".join(BATCHES))
            data[position] ^= 1 << bit
            assert check(data, is_closed=is_closed) == [(100 + 3 * index, 103 + 3 * index)], (position - start, bit)


def test_gaps_of_a_compacted_segment_are_no_damage():
    assert check(BATCHES[1] + BATCHES[4], is_compacted=True) == []


def test_wrong_leader_epochs_of_the_log_are_no_damage_of_the_batches():
    assert check(b"".join(BATCHES), epochs=[(1, 0), (3, 106), (7, 112)]) == []


def test_lost_end_of_a_file_is_a_damage():
    data = b"".join(BATCHES)
    assert check(data[: -len(BATCHES[-1]) - 5], size_bytes=len(data)) == [(109, 115)]
    assert check(data[: -len(BATCHES[-1])]) == [(112, 115)]


def test_batch_in_the_value_of_a_record_is_not_taken_for_the_next_one():
    data = bytearray(BATCHES[0] + batch(103, 2, value=BATCHES[2]) + b"".join(BATCHES[2:]))
    data[len(BATCHES[0]) + 8] ^= 1
    assert check(data) == [(103, 106)]


@pytest.mark.parametrize("position", [8, 16, 2 * STEP_BYTES])
def test_damage_is_found_in_a_batch_that_is_larger_than_a_step(position):
    data = bytearray(batch(100, 2, value=b"\x02" * 1000 + bytes(STEP_BYTES)) + b"".join(BATCHES[1:]))
    assert check(data) == []
    data[position] ^= 1
    assert check(data) == [(100, 103)]


def carrier():
    """The batch with the offsets 103 to 105. Its last bytes are a valid batch with the same offsets."""
    records = [Record(103 + index, 0, b"key", b"value", [("header", BATCHES[1] * 2)]) for index in range(3)]
    return build_batch(records, base_offset=103, partition_leader_epoch=2)


@pytest.mark.parametrize("is_indexed", [True, False])
def test_check_continues_at_the_next_index_entry_when_a_header_is_lost(is_indexed):
    start = BATCHES[0] + bytes(61) + carrier()[61:]
    indexed = [(108, len(start))] if is_indexed else []
    assert check(start + b"".join(BATCHES[2:]), indexed=indexed) == [(103, 106 if is_indexed else 115)]


def test_damaged_length_is_not_followed_when_it_leads_to_a_batch_in_a_record():
    damaged = bytearray(carrier())
    for value in range(256):
        if value != carrier()[11]:
            damaged[11] = value
            assert check(BATCHES[0] + damaged + b"".join(BATCHES[2:])) == [(103, 106)]


def test_part_of_a_torn_batch_is_no_batch_when_it_has_the_checksum_of_the_whole():
    torn = bytearray(carrier()[:-100])
    torn[17:21] = crc32c(torn[21 : len(carrier()) - 256]).to_bytes(4)
    assert proven_size(lambda length, position: torn[position : position + length], 0, len(torn)) == 0
