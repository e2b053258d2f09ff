"""Idempotent producers: each row of the table in producer_state.py, and the state after a restart."""

from __future__ import annotations

import pytest
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.event_loop.slices import finish
from millstream.broker.log import NOT_PLAIN, AppendOrigin, LogConfig
from millstream.broker.log.producers.producer_state import RESTORED_KEPT_MS
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import ControlType, end_transaction_marker

SEQUENCE_MAX = 2**31 - 1


def produced(
    sequence: int, count: int = 1, *, producer_id: int = 7, epoch: int = 0, transactional: bool = False
) -> bytes:
    return batch(
        *[b"%d" % (sequence + index) for index in range(count)],
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
        transactional=transactional,
    )


def marker(control_type: ControlType, *, epoch: int = 0, coordinator_epoch: int = 1) -> bytes:
    return end_transaction_marker(
        control_type, producer_id=7, producer_epoch=epoch, coordinator_epoch=coordinator_epoch, timestamp_ms=NOW_MS
    )


def refused(on_disk: LogOnDisk, data: bytes, **arguments: AppendOrigin) -> ErrorCode:
    before = on_disk.log.log_end_offset
    with pytest.raises(KafkaError) as error:
        on_disk.append(data, **arguments)
    assert on_disk.log.log_end_offset == before
    return error.value.code


def expire(on_disk, now_ms, expiration_ms):
    """Expire producers by a clock that has never jumped."""
    return finish(on_disk.log.expire_producers(now_ms, expiration_ms, uptime_ms=now_ms - NOW_MS))


def test_duplicate_of_the_last_five_batches_returns_the_old_offsets() -> None:
    on_disk = LogOnDisk()
    for sequence in range(0, 12, 2):
        on_disk.append(produced(sequence, 2))
    for sequence in range(2, 12, 2):
        result = on_disk.append(produced(sequence, 2))
        assert result.is_duplicate
        assert (result.base_offset, result.last_offset) == (sequence, sequence + 1)
    assert refused(on_disk, produced(0, 2)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert on_disk.log.log_end_offset == 12


def test_batch_is_out_of_order_when_sequences_are_missing() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0))
    assert refused(on_disk, produced(2)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def test_batch_is_out_of_order_when_it_overlaps_an_earlier_one() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0, 3))
    assert refused(on_disk, produced(0, 2)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def test_transactional_producer_gets_on_when_only_its_marker_is_known() -> None:
    on_disk = LogOnDisk()
    on_disk.append(marker(ControlType.COMMIT), origin=AppendOrigin.COORDINATOR)
    assert on_disk.append(produced(41, transactional=True)).base_offset == 1


def test_sequence_continues_at_zero_after_the_maximum() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(SEQUENCE_MAX - 1, 3))
    assert on_disk.append(produced(1)).base_offset == 3
    on_disk = LogOnDisk()
    on_disk.append(produced(SEQUENCE_MAX))
    assert on_disk.append(produced(0)).base_offset == 1


@pytest.mark.parametrize("restart", [False, True])
def test_duplicate_is_detected_when_its_sequences_wrap_to_zero(restart: bool) -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(SEQUENCE_MAX - 1, 3))
    if restart:
        on_disk.restart()
    assert on_disk.append(produced(SEQUENCE_MAX - 1, 3)).is_duplicate
    assert refused(on_disk, produced(SEQUENCE_MAX)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert on_disk.append(produced(1)).base_offset == 3


def test_fast_path_continues_at_sequence_zero_after_the_maximum() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(SEQUENCE_MAX - 1))
    for offset, sequence in enumerate((SEQUENCE_MAX, 0, 1), start=1):
        data = produced(sequence)
        assert on_disk.log.appender.pending.append_plain(data, 0, len(data), 1, NOW_MS) == offset
    data = produced(1)
    assert on_disk.log.appender.pending.append_plain(data, 0, len(data), 1, NOW_MS) == NOT_PLAIN
    assert on_disk.append(data).is_duplicate


def test_batch_is_rejected_when_its_producer_epoch_is_old() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0, epoch=3))
    assert refused(on_disk, produced(1, epoch=2)) is ErrorCode.INVALID_PRODUCER_EPOCH


def test_new_producer_epoch_must_start_at_sequence_zero() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0))
    assert refused(on_disk, produced(1, epoch=1)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert on_disk.append(produced(0, epoch=1)).base_offset == 1


@pytest.mark.parametrize("restart", [False, True])
def test_batch_is_no_duplicate_when_an_old_producer_epoch_had_its_sequence(restart: bool) -> None:
    """KIP-360: sequence 0 of a new epoch is not a duplicate of sequence 0 in the old epoch."""
    on_disk = LogOnDisk()
    for sequence in range(3):
        on_disk.append(produced(sequence))
    assert not on_disk.append(produced(0, epoch=1)).is_duplicate
    if restart:
        on_disk.restart()
    assert on_disk.append(produced(0, epoch=1)).is_duplicate
    assert refused(on_disk, produced(2, epoch=1)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert refused(on_disk, produced(3)) is ErrorCode.INVALID_PRODUCER_EPOCH
    assert on_disk.append(produced(1, epoch=1)).base_offset == 4


@pytest.mark.parametrize("restart", [False, True])
def test_marker_with_a_new_producer_epoch_fences_the_old_one(restart: bool) -> None:
    """KIP-890: the marker that ends a transaction also raises the producer epoch."""
    on_disk = LogOnDisk()
    on_disk.append(produced(0, transactional=True))
    on_disk.append(marker(ControlType.COMMIT, epoch=1), origin=AppendOrigin.COORDINATOR)
    if restart:
        on_disk.restart()
    assert refused(on_disk, produced(1, transactional=True)) is ErrorCode.INVALID_PRODUCER_EPOCH
    assert refused(on_disk, produced(1, epoch=1)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert on_disk.append(produced(0, epoch=1)).base_offset == 2


def test_plain_batch_is_rejected_when_its_producer_has_an_open_transaction() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0, transactional=True))
    assert refused(on_disk, produced(1)) is ErrorCode.INVALID_TXN_STATE


@pytest.mark.parametrize("way", ["clean", "kill", "power loss"])
def test_last_five_batches_of_a_producer_are_known_after_a_restart(way: str) -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=400))
    for sequence in range(8):
        on_disk.append(produced(sequence))
    if way == "clean":
        on_disk.restart()
    else:
        on_disk.logs.checkpoint(0)
        on_disk.append(produced(8))
        on_disk.kill(power_loss=way == "power loss")
    last = on_disk.log.log_end_offset - 1
    for sequence in range(last - 4, last + 1):
        result = on_disk.append(produced(sequence))
        assert result.is_duplicate
        assert result.base_offset == sequence
    assert on_disk.append(produced(last + 1)).base_offset == last + 1


def test_truncation_restores_the_earlier_producer_state() -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=300))
    for sequence in range(6):
        on_disk.append(produced(sequence))
    on_disk.log.truncate_to(4)
    assert refused(on_disk, produced(5)) is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
    assert on_disk.append(produced(4)).base_offset == 4


def test_idle_producers_expire_unless_they_have_an_open_transaction() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0))
    on_disk.append(batch(b"t", producer_id=8, producer_epoch=0, base_sequence=0, transactional=True))
    assert expire(on_disk, NOW_MS, 1000) == 0
    assert expire(on_disk, NOW_MS + 999, 1000) == 0
    assert expire(on_disk, NOW_MS + 1000, 1000) == 1
    assert [producer.producer_id for producer in on_disk.log.producers()] == [8]


def test_silence_of_a_producer_is_counted_in_uptime() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0))
    assert finish(on_disk.log.expire_producers(NOW_MS, 1000, uptime_ms=0)) == 0
    assert finish(on_disk.log.expire_producers(NOW_MS + 1_000_000, 1000, uptime_ms=999)) == 0
    assert finish(on_disk.log.expire_producers(NOW_MS + 1000, 1000, uptime_ms=1000)) == 1


def test_producer_that_still_writes_stays_when_the_clock_is_set_forward() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0))
    assert expire(on_disk, NOW_MS, 1000) == 0
    on_disk.append(produced(1))
    assert expire(on_disk, NOW_MS + 1_000_000, 1000) == 0
    assert on_disk.append(produced(1)).is_duplicate


@pytest.mark.parametrize("restart", [False, True])
def test_producer_of_old_records_expires_when_it_has_stopped_writing(restart: bool) -> None:
    """Programs that copy records keep their timestamps."""
    on_disk = LogOnDisk()
    on_disk.append(produced(0))
    if restart:
        on_disk.restart()
        on_disk.append(produced(1))
    later = NOW_MS + 1_000_000
    assert expire(on_disk, later, 1000) == 0
    assert on_disk.append(produced(0)).is_duplicate
    assert expire(on_disk, later + 1000, 1000) == 1


@pytest.mark.parametrize("is_truncated", [False, True])
def test_producer_of_old_records_can_repeat_its_batch_after_a_restart_or_truncation(is_truncated: bool) -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0))
    if is_truncated:
        on_disk.append(produced(1))
        on_disk.log.truncate_to(1)
    else:
        on_disk.restart()
    day_ms = 86_400_000
    later = NOW_MS + 30 * day_ms
    for now_ms in (later, later + RESTORED_KEPT_MS - 1):
        expire(on_disk, now_ms, day_ms)
        assert on_disk.append(produced(0)).is_duplicate
    assert expire(on_disk, later + RESTORED_KEPT_MS, day_ms) == 1


def test_producers_returns_the_fields_of_describe_producers() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0, 3, transactional=True))
    (producer,) = on_disk.log.producers()
    assert (producer.producer_id, producer.producer_epoch, producer.last_sequence) == (7, 0, 2)
    assert (producer.last_timestamp_ms, producer.current_transaction_first_offset) == (NOW_MS, 0)


def test_last_stable_offset_advances_when_the_marker_is_below_the_high_watermark() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"plain"))
    on_disk.append(produced(0, 2, transactional=True))
    on_disk.append(batch(b"plain"))
    assert on_disk.log.producer_states.first_ongoing_offset == 1
    assert on_disk.log.last_stable_offset(4) == 1
    on_disk.append(marker(ControlType.COMMIT), origin=AppendOrigin.COORDINATOR)
    assert on_disk.log.producer_states.first_ongoing_offset is None
    # The marker is at offset 4. It could still be lost until the high watermark passes it.
    assert on_disk.log.last_stable_offset(4) == 1
    assert on_disk.log.last_stable_offset(5) == 5


@pytest.mark.parametrize("kill", [False, True])
def test_aborted_transactions_are_returned_for_overlapping_offsets(kill: bool) -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=350))
    on_disk.append(batch(b"plain"))
    on_disk.append(produced(0, 2, transactional=True))
    on_disk.append(marker(ControlType.ABORT), origin=AppendOrigin.COORDINATOR)
    on_disk.append(produced(2, 2, transactional=True))
    on_disk.append(marker(ControlType.COMMIT), origin=AppendOrigin.COORDINATOR)
    on_disk.append(batch(bytes(200)))
    if kill:
        on_disk.kill(power_loss=True)
    found = on_disk.log.aborted_transactions(0, 8)
    assert [(entry.producer_id, entry.first_offset, entry.last_offset) for entry in found] == [(7, 1, 3)]
    assert on_disk.log.aborted_transactions(4, 8) == []
    assert on_disk.log.aborted_transactions(0, 1) == []


def test_marker_is_rejected_when_its_coordinator_epoch_is_old() -> None:
    on_disk = LogOnDisk()
    on_disk.append(produced(0, transactional=True))
    on_disk.append(marker(ControlType.ABORT, coordinator_epoch=5), origin=AppendOrigin.COORDINATOR)
    on_disk.append(produced(1, transactional=True))
    late = marker(ControlType.COMMIT, coordinator_epoch=4)
    assert refused(on_disk, late, origin=AppendOrigin.COORDINATOR) is ErrorCode.TRANSACTION_COORDINATOR_FENCED


@pytest.mark.parametrize("restart", [False, True])
def test_batches_of_a_coordinator_always_have_sequence_0(restart: bool) -> None:
    """They contain offsets that a producer commits in its transaction."""
    on_disk = LogOnDisk()
    on_disk.append(produced(0, transactional=True), origin=AppendOrigin.COORDINATOR)
    if restart:
        on_disk.kill()
    assert not on_disk.append(produced(0, transactional=True), origin=AppendOrigin.COORDINATOR).is_duplicate
    assert on_disk.log.last_stable_offset(2) == 0


def test_batch_of_a_coordinator_is_rejected_when_its_producer_was_fenced() -> None:
    on_disk = LogOnDisk()
    on_disk.append(marker(ControlType.ABORT, epoch=3), origin=AppendOrigin.COORDINATOR)
    late = produced(0, epoch=2, transactional=True)
    assert refused(on_disk, late, origin=AppendOrigin.COORDINATOR) is ErrorCode.INVALID_PRODUCER_EPOCH
