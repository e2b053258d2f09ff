"""The pieces that a copy appends have each record of the source's answer once."""

from __future__ import annotations

import struct
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.broker.extensions.mirrors.incoming.batches import PIECE_BATCHES_MAX, pieces_of
from millstream.broker.extensions.mirrors.transfer_sizes import BYTES_MIN, GOAL_S, MirrorMemory, Portion
from millstream.broker.platform.memory import MemoryShares
from millstream.protocol import KafkaError
from millstream.protocol.records import Record, build_batch, iterate_batches, read_batch_header, read_records


def batch(first, count, **arguments):
    records = [Record(offset, 1000, None, b"%d" % offset) for offset in range(first, first + count)]
    return build_batch(records, base_offset=first, **arguments)


def old_message(offset):
    """In the format of Kafka 0.10."""
    value = b"%d" % offset
    body = struct.pack(">bbqii", 1, 0, 1000, -1, len(value)) + value
    return struct.pack(">qiI", offset, len(body) + 4, zlib.crc32(body)) + body


def records_of(pieces):
    return [
        (record.offset, record.value)
        for _, piece in pieces
        for position, header in iterate_batches(piece)
        for record in read_records(piece, position, header, decompressed_bytes_max=1 << 20)
    ]


@given(st.lists(st.integers(0, 3), max_size=12), st.integers(0, 20))
def test_each_record_is_copied_once_in_any_order_of_formats(counts, copied_end):
    """A count of 0 stands for an old message."""
    data, end = b"", 0
    for count in counts:
        data += batch(end, count) if count else old_message(end)
        end += count or 1

    found = pieces_of(memoryview(data), copied_end, copied_end)

    assert records_of(found.pieces) == [(offset, b"%d" % offset) for offset in range(copied_end, end)]
    assert found.next_offset == max(end, copied_end)
    assert [first for first, _ in found.pieces] == [read_batch_header(piece).base_offset for _, piece in found.pieces]


def test_many_batches_stay_as_they_are_in_several_pieces():
    data = b"".join(batch(offset, 1) for offset in range(2 * PIECE_BATCHES_MAX + 1))
    pieces = pieces_of(memoryview(data), 0, 0).pieces
    assert (len(pieces), b"".join(piece for _, piece in pieces)) == (3, data)


def test_batch_that_is_cut_keeps_its_producer_and_sequence_numbers():
    data = batch(10, 5, producer_id=7, producer_epoch=1, base_sequence=100, transactional=True)
    found = pieces_of(memoryview(data), 12, 12)
    header = read_batch_header(found.pieces[0][1])
    assert found.overlaps
    assert (header.producer_id, header.base_sequence, header.last_sequence) == (7, 102, 104)
    assert header.is_transactional


def test_batches_before_a_damaged_one_are_copied():
    damaged = batch(2, 1)[:-1] + b"\xff"
    assert pieces_of(memoryview(batch(0, 2) + damaged), 0, 0).next_offset == 2
    with pytest.raises(KafkaError):
        pieces_of(memoryview(damaged), 2, 2)


@pytest.mark.parametrize("bytes_per_s", [2_000, 100_000, 3_000_000])
def test_no_transfer_outlasts_a_transaction_on_a_slow_line(bytes_per_s):
    portion, seconds = Portion(64 * 1024, 50_000_000), []
    for _ in range(30):
        seconds.append(portion.size_bytes / bytes_per_s)
        portion.took(portion.size_bytes, seconds[-1])
    assert max(seconds) < 40
    assert all(GOAL_S / 2 < each <= 2 * GOAL_S for each in seconds[-10:])


@pytest.mark.parametrize("timeout_s", [1, 30])
def test_portion_shrinks_below_a_transfer_that_has_timed_out(timeout_s):
    portion = Portion(50_000_000, 50_000_000)
    portion.was_too_slow(1_000_000, timeout_s)
    assert portion.size_bytes <= 500_000


def test_portion_recovers_when_the_line_is_fast_again():
    portion = Portion(1_000_000, 10_000_000)
    for _ in range(20):
        portion.was_throttled()
    assert portion.size_bytes == BYTES_MIN
    for _ in range(20):
        portion.took(portion.size_bytes, 0.01)
    assert portion.size_bytes == 10_000_000


def test_threads_of_all_mirrors_divide_one_share_of_the_memory():
    memory, limits = MirrorMemory(MemoryShares(256 << 20)), []

    def copy():
        limits.append(memory.limit(50 << 20, 1 / 4))

    memory.run(lambda: memory.run(copy))
    memory.run(copy)
    assert limits == [4 << 20, 8 << 20]
    assert MirrorMemory().limit(50 << 20, 1 / 4) == 50 << 20
