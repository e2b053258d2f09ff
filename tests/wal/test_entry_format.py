"""Property tests of the frame format: entries are read back unchanged, and damage is detected."""

from __future__ import annotations

from collections import deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.wal.entry_format import (
    FRAME_HEADER_BYTES,
    SECTOR_BYTES,
    QueuedEntry,
    encode_frame,
    entries_of,
    frame_is_intact,
    parse_frame_header,
    take_entries,
)

payload_parts = st.lists(st.binary(max_size=300), max_size=4)
queued_entries = st.lists(st.tuples(st.integers(0, 255), payload_parts), min_size=1, max_size=20)
sequences = st.integers(1, (1 << 63) - 100)
pytestmark = pytest.mark.parametrize("salt", [b"", b"the salt"])


def frame_of(entries: list[tuple[int, list[bytes]]], salt: bytes, first_sequence: int = 1):
    body = take_entries(queue_of(entries), bytes_max=1 << 30, entries_max=1 << 30)
    return encode_frame(body, first_sequence, salt, first_sequence - 1)


def queue_of(entries: list[tuple[int, list[bytes]]]) -> deque[QueuedEntry]:
    return deque((kind, list(parts)) for kind, parts in entries)


@given(queued_entries, sequences)
def test_entries_are_read_back_from_a_frame(
    salt: bytes, entries: list[tuple[int, list[bytes]]], first_sequence: int
) -> None:
    buffers, size_bytes = frame_of(entries, salt, first_sequence)
    data = b"".join(buffers)

    header = parse_frame_header(data)
    assert header is not None
    assert frame_is_intact(header, data)
    found = [(entry.sequence, entry.kind, bytes(entry.payload)) for entry in entries_of(header, data)]
    assert found == [(first_sequence + index, kind, b"".join(parts)) for index, (kind, parts) in enumerate(entries)]
    assert size_bytes == len(data)
    assert size_bytes % SECTOR_BYTES == 0


@given(queued_entries, st.data())
def test_frame_is_not_intact_when_a_bit_is_flipped(
    salt: bytes, entries: list[tuple[int, list[bytes]]], data: st.DataObject
) -> None:
    written = b"".join(frame_of(entries, salt)[0])
    original = parse_frame_header(written)
    assert original is not None
    bit = data.draw(st.integers(0, original.length * 8 - 1))
    damaged = bytearray(written)
    damaged[bit // 8] ^= 1 << bit % 8

    header = parse_frame_header(damaged)

    assert header is None or not frame_is_intact(header, damaged)


@given(queued_entries, st.data())
def test_frame_is_not_intact_when_it_is_truncated(
    salt: bytes, entries: list[tuple[int, list[bytes]]], data: st.DataObject
) -> None:
    written = b"".join(frame_of(entries, salt)[0])
    original = parse_frame_header(written)
    assert original is not None
    cut = written[: data.draw(st.integers(0, original.length - 1))]

    header = parse_frame_header(cut)

    assert header is None or not frame_is_intact(header, cut)


@given(st.binary(max_size=600))
def test_random_bytes_are_not_an_intact_frame(salt: bytes, data: bytes) -> None:
    data = frame_of([(1, [])], salt)[0][0][:4] + data  # with the right magic
    header = parse_frame_header(data)
    assert header is None or not frame_is_intact(header, data)


@given(queued_entries, st.integers(1, 3000), st.integers(1, 20))
def test_frame_ends_with_the_entry_that_reaches_a_limit(
    salt: bytes, entries: list[tuple[int, list[bytes]]], bytes_max: int, entries_max: int
) -> None:
    queue = queue_of(entries)
    taken = []
    first_sequence = 1
    while queue:
        body = take_entries(queue, bytes_max=bytes_max, entries_max=entries_max)
        buffers, size_bytes = encode_frame(body, first_sequence, salt, first_sequence - 1)
        assert 1 <= body.entry_count <= entries_max
        largest = max(sum(map(len, parts)) for _, parts in entries)
        assert size_bytes < FRAME_HEADER_BYTES + bytes_max + largest + 5 + SECTOR_BYTES
        data = b"".join(buffers)
        header = parse_frame_header(data)
        assert header is not None
        taken += [(entry.kind, bytes(entry.payload)) for entry in entries_of(header, data)]
        first_sequence += body.entry_count
    assert taken == [(kind, b"".join(parts)) for kind, parts in entries]


@pytest.mark.parametrize("part_bytes", [1, 4096, 300_000, 2_000_000])
def test_buffers_are_not_copied_when_they_are_large(salt: bytes, part_bytes: int) -> None:
    parts = [bytes([index]) * part_bytes for index in range(3)]
    buffers, _ = frame_of([(7, parts), (8, [])], salt)

    data = b"".join(buffers)
    header = parse_frame_header(data)
    assert header is not None
    assert frame_is_intact(header, data)
    assert [bytes(entry.payload) for entry in entries_of(header, data)] == [b"".join(parts), b""]
    if part_bytes > 200_000:
        assert any(buffer is parts[0] for buffer in buffers)
