"""Producer snapshots: what this broker reads back, and what Kafka reads."""

from __future__ import annotations

from struct import unpack_from

import pytest
from crc32c import crc32c
from hypothesis import given
from hypothesis import strategies as st

from millstream.broker.log.producers.producer_entry import SEQUENCE_MAX, ProducedBatch, ProducerEntry
from millstream.broker.log.producers.producer_state import ProducerStates
from millstream.wal import CorruptionError

INT16 = st.integers(-(2**15), 2**15 - 1)
INT32 = st.integers(-(2**31), 2**31 - 1)
INT64 = st.integers(-(2**63), 2**63 - 1)
OFFSET = st.integers(0, 2**62)
BATCHES = st.lists(
    st.builds(ProducedBatch, st.integers(0, SEQUENCE_MAX), st.integers(0, SEQUENCE_MAX), OFFSET, INT64), max_size=7
)


@st.composite
def producers(draw: st.DrawFn) -> ProducerEntry:
    entry = ProducerEntry(draw(INT16))
    for batch in draw(BATCHES):
        entry.add(*batch)
    entry.last_timestamp = draw(INT64)
    entry.coordinator_epoch = draw(INT32)
    entry.transaction_first_offset = draw(OFFSET | st.just(-1))
    return entry


def state(states: ProducerStates) -> object:
    of_producers = {
        producer_id: (
            entry.producer_epoch,
            entry.next_sequence,
            entry.batches,
            entry.last_timestamp,
            entry.coordinator_epoch,
            entry.transaction_first_offset,
        )
        for block in states.encoded()
        for producer_id, entry in block.entries()
    }
    return of_producers, states.first_ongoing_offset


@given(entries=st.dictionaries(INT64, producers(), max_size=120))
def test_decoded_snapshot_equals_the_encoded_producer_state(entries: dict[int, ProducerEntry]) -> None:
    states = ProducerStates(entries)
    assert state(ProducerStates.decode(states.encode(), "x.snapshot")) == state(states)


def test_snapshot_has_the_last_batch_of_each_producer_in_kafkas_format() -> None:
    """Reads Kafka's ProducerSnapshot version 1 field by field. toolchains/test_kafka_records.py uses Kafka's own
    reader."""
    entry = ProducerEntry(3)
    entry.add(SEQUENCE_MAX - 1, 1, 40, 1000)
    entry.add(0, 4, 42, 2000)
    entry.transaction_first_offset = 40
    entry.coordinator_epoch = 9
    data = ProducerStates({7: entry, 8: ProducerEntry(0)}).encode()
    version, crc, count = unpack_from(">hIi", data)
    assert (version, crc, count) == (1, crc32c(data[6:]), 2)
    producer, nothing_yet = unpack_from(">qhiqiqiq", data, 10), unpack_from(">qhiqiqiq", data, 10 + 46)
    assert producer == (7, 3, 4, 46, 4, 2000, 9, 40)
    assert nothing_yet == (8, 0, -1, -1, 0, -1, -1, -1)


# Written by the first released version: producer 7 with an open transaction, 8 without a batch, 9 with five batches.
RELEASED = bytes.fromhex(
    "0001a551d1a4000000030000000000000007000300000004000000000000002e0000000400000000000007d000000009000000000000"
    "002800000000000000080000ffffffffffffffffffffffff00000000ffffffffffffffffffffffffffffffffffffffff000000000000"
    "00090001000000050000000000000037000000000000000000000bbdffffffffffffffffffffffff027ffffffe000000010000000000"
    "00002800000000000003e80000000000000004000000000000002a00000000000007d000050000000100000000000000000000003300"
    "00000000000bb9000000020000000000000000000000340000000000000bba000000030000000000000000000000350000000000000b"
    "bb000000040000000000000000000000360000000000000bbc000000050000000000000000000000370000000000000bbd"
)


def test_snapshot_of_the_released_version_is_read_completely():
    states = ProducerStates.decode(RELEASED, "x.snapshot")
    assert states.encode() == RELEASED
    first, second, third = (states.find(producer_id) for producer_id in (7, 8, 9))
    assert (first.producer_epoch, first.next_sequence, first.coordinator_epoch) == (3, 5, 9)
    assert states.first_ongoing_offset == first.transaction_first_offset == 40
    assert second.batches == []
    assert third.batches == [ProducedBatch(number, 0, 50 + number, 3000 + number) for number in range(1, 6)]


def test_damaged_snapshot_is_rejected() -> None:
    states = ProducerStates()
    data = states.encode()
    with pytest.raises(CorruptionError):
        ProducerStates.decode(data[:-1] + b"\x01", "x.snapshot")
    with pytest.raises(CorruptionError):
        ProducerStates.decode(b"", "x.snapshot")
