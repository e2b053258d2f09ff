"""Reading of the log of an internal topic that contains transactions."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st
from support.log.batches import NOW_MS, keyed_batch

from millstream.broker.coordination import TransactionalProducer, batches
from millstream.broker.coordination.records import READ_AT_ONCE, replay_batches
from millstream.broker.event_loop.slices import finish
from millstream.protocol.records import (
    ControlType,
    Record,
    build_batch,
    empty_batch,
    end_transaction_marker,
    read_batch_header,
    stamp,
)

PRODUCER = TransactionalProducer(7, 2)


class Replayed:
    def __init__(self) -> None:
        self.records: list[tuple[bytes, int, TransactionalProducer]] = []
        self.markers: list[tuple[TransactionalProducer, ControlType]] = []

    def replay_record(self, key: bytes, value: bytes | None, offset: int, producer: TransactionalProducer) -> None:
        self.records.append((key, offset, producer))

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        self.markers.append((producer, control_type))


def marker(offset: int) -> bytes:
    unplaced = end_transaction_marker(
        ControlType.COMMIT,
        producer_id=PRODUCER.producer_id,
        producer_epoch=PRODUCER.producer_epoch,
        coordinator_epoch=1,
        timestamp_ms=NOW_MS,
    )
    return stamp(unplaced, offset, 0)


def test_records_of_a_transaction_have_its_producer() -> None:
    data = keyed_batch([(b"k", b"v")], producer_id=7, producer_epoch=2, base_sequence=0, transactional=True)
    replayed = Replayed()
    assert finish(replay_batches(data + marker(1), 0, replayed, set())) == (2, 1)
    assert replayed.records == [(b"k", 0, PRODUCER)]
    assert replayed.markers == [(PRODUCER, ControlType.COMMIT)]


def test_marker_without_record_is_skipped() -> None:
    """Compaction removes the record, but keeps the last batch of a producer for its epoch."""
    emptied = empty_batch(read_batch_header(marker(0)))
    replayed = Replayed()
    assert finish(replay_batches(emptied, 0, replayed, {PRODUCER.producer_id})) == (1, 0)
    assert not replayed.markers


def test_markers_without_records_are_skipped_in_short_steps() -> None:
    """Compaction leaves thousands of them in a row. Other clients are served in between."""
    data, replayed = b"".join(marker(offset) for offset in range(10 * READ_AT_ONCE)), Replayed()
    assert sum(1 for _ in replay_batches(data, 0, replayed, set())) >= 10
    assert not replayed.markers


FIELD = st.builds(bytes.__mul__, st.binary(max_size=2), st.sampled_from([1, 32, 600]))


@given(st.lists(st.tuples(FIELD, st.none() | FIELD), min_size=1, max_size=3), st.sampled_from([1, 40]), st.booleans())
def test_batch_has_the_bytes_of_the_general_codec(pairs, repeats, is_transactional):
    pairs, producer = pairs * repeats, TransactionalProducer(7, 3) if is_transactional else None
    options = {**producer._asdict(), "base_sequence": 0, "transactional": True} if producer else {}
    expected = build_batch([Record(offset, 1000, *pair) for offset, pair in enumerate(pairs)], **options)

    assert list(batches(pairs, tuple, 1000, producer=producer, may_be_split=False)) == [(expected, pairs)]
