"""Verification of transactions before their first records (KIP-890)."""

from __future__ import annotations

import pytest
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.log import AppendOrigin
from millstream.broker.log.producers.producer_state import Verification
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import ControlType, end_transaction_marker

PRODUCER_ID = 7


def append(on_disk: LogOnDisk, *, epoch: int = 0, sequence: int = 0, origin: AppendOrigin = AppendOrigin.CLIENT) -> str:
    """Append a transactional batch as it arrives. Returns the name of the error, or NONE."""
    data = batch(b"x", producer_id=PRODUCER_ID, producer_epoch=epoch, base_sequence=sequence, transactional=True)
    try:
        on_disk.log.appender.append_as_leader(data, leader_epoch=0, now_ms=NOW_MS, origin=origin)
    except KafkaError as error:
        return error.code.name
    return ErrorCode.NONE.name


def end(on_disk: LogOnDisk, control_type: ControlType, *, epoch: int = 0) -> None:
    marker = end_transaction_marker(
        control_type, producer_id=PRODUCER_ID, producer_epoch=epoch, coordinator_epoch=1, timestamp_ms=NOW_MS
    )
    on_disk.log.appender.append_as_leader(marker, leader_epoch=0, now_ms=NOW_MS, origin=AppendOrigin.COORDINATOR)


def begin(on_disk: LogOnDisk, *, epoch: int = 0, sequence: int = 0, is_v2: bool = False) -> Verification:
    return on_disk.log.producer_states.begin_verification(PRODUCER_ID, epoch, sequence, has_own_epoch=is_v2)


def verify(on_disk: LogOnDisk, *, epoch: int = 0, sequence: int = 0, is_v2: bool = False) -> None:
    begin(on_disk, epoch=epoch, sequence=sequence, is_v2=is_v2).is_confirmed = True


@pytest.mark.parametrize("origin", AppendOrigin)
def test_transaction_begins_only_after_its_verification(origin: AppendOrigin) -> None:
    on_disk = LogOnDisk()
    assert append(on_disk, origin=origin) == "NOT_ENOUGH_REPLICAS"
    verification = begin(on_disk)
    assert append(on_disk, origin=origin) == "NOT_ENOUGH_REPLICAS"
    verification.is_confirmed = True
    assert append(on_disk, origin=origin) == "NONE"


def test_open_transaction_needs_no_further_verification() -> None:
    on_disk = LogOnDisk()
    states = on_disk.log.producer_states
    assert states.needs_verification(PRODUCER_ID, 0)
    verify(on_disk)
    append(on_disk)
    assert not states.needs_verification(PRODUCER_ID, 0)
    assert append(on_disk, sequence=1) == "NONE"


def test_verification_is_void_when_a_marker_arrives_before_the_records() -> None:
    """KAFKA-14884: the coordinator's answer was about the transaction that the marker has ended."""
    on_disk = LogOnDisk()
    verification = begin(on_disk)
    end(on_disk, ControlType.ABORT)
    verification.is_confirmed = True
    assert append(on_disk) == "NOT_ENOUGH_REPLICAS"


def test_fenced_producer_does_not_affect_the_verification_of_its_successor() -> None:
    on_disk = LogOnDisk()
    verification = begin(on_disk, epoch=1)
    late = begin(on_disk, epoch=0)
    verification.is_confirmed = late.is_confirmed = True
    assert append(on_disk, epoch=0) == "NOT_ENOUGH_REPLICAS"
    assert append(on_disk, epoch=1) == "NONE"


@pytest.mark.parametrize("is_v2", [False, True])
def test_late_marker_of_a_fenced_producer_does_not_affect_the_verification_of_its_successor(is_v2: bool) -> None:
    """A coordinator repeats a marker if it did not get the response."""
    on_disk = LogOnDisk()
    verify(on_disk, epoch=2, is_v2=is_v2)
    end(on_disk, ControlType.ABORT, epoch=1)
    assert append(on_disk, epoch=2) == "NONE"


def test_next_transaction_is_verified_again() -> None:
    on_disk = LogOnDisk()
    verify(on_disk)
    append(on_disk)
    end(on_disk, ControlType.COMMIT)
    assert append(on_disk, sequence=1) == "NOT_ENOUGH_REPLICAS"
    verify(on_disk)
    assert append(on_disk, sequence=1) == "NONE"


def test_verification_is_valid_for_one_epoch() -> None:
    on_disk = LogOnDisk()
    verify(on_disk, epoch=0)
    assert append(on_disk, epoch=1) == "NOT_ENOUGH_REPLICAS"


def test_fenced_producer_needs_no_verification() -> None:
    """The log itself refuses its records."""
    on_disk = LogOnDisk()
    end(on_disk, ControlType.ABORT, epoch=5)
    assert not on_disk.log.producer_states.needs_verification(PRODUCER_ID, 4)
    assert append(on_disk, epoch=4) == "INVALID_PRODUCER_EPOCH"


def test_first_batch_of_a_transaction_is_appended_first() -> None:
    """KAFKA-14904: if the second one got in first, the first one would be refused for ever."""
    on_disk = LogOnDisk()
    verify(on_disk, sequence=7)
    verify(on_disk, sequence=8)
    assert append(on_disk, sequence=8) == "NOT_ENOUGH_REPLICAS"
    assert append(on_disk, sequence=7) == "NONE"
    assert append(on_disk, sequence=8) == "NONE"


# --- V2 clients, with an epoch for each transaction ----------------------------------------------------------------


def test_transaction_of_a_v2_client_starts_at_sequence_0() -> None:
    on_disk = LogOnDisk()
    verify(on_disk, sequence=5, is_v2=True)
    assert append(on_disk, sequence=5) == "OUT_OF_ORDER_SEQUENCE_NUMBER"
    assert append(on_disk) == "NONE"


def test_verification_of_the_next_transaction_survives_the_marker_of_the_one_before() -> None:
    """KAFKA-18654: the marker has the epoch that the next transaction uses."""
    on_disk = LogOnDisk()
    verify(on_disk, is_v2=True)
    append(on_disk)
    verify(on_disk, epoch=1, is_v2=True)
    end(on_disk, ControlType.COMMIT, epoch=1)
    assert append(on_disk, epoch=1) == "NONE"


def test_next_transaction_is_verified_while_the_one_before_is_open() -> None:
    on_disk = LogOnDisk()
    verify(on_disk, is_v2=True)
    append(on_disk)
    assert on_disk.log.producer_states.needs_verification(PRODUCER_ID, 1)
    assert append(on_disk, epoch=1) == "NOT_ENOUGH_REPLICAS"


def test_repeated_marker_does_not_end_the_next_transaction() -> None:
    """KIP-1228"""
    on_disk = LogOnDisk()
    states = on_disk.log.producer_states
    verify(on_disk, is_v2=True)
    append(on_disk)
    end(on_disk, ControlType.COMMIT, epoch=1)
    states.check_marker_with_own_epoch(PRODUCER_ID, 1)  # written again while nothing is open
    verify(on_disk, epoch=1, is_v2=True)
    append(on_disk, epoch=1)
    with pytest.raises(KafkaError) as error:
        states.check_marker_with_own_epoch(PRODUCER_ID, 1)
    assert error.value.code is ErrorCode.INVALID_PRODUCER_EPOCH
    states.check_marker_with_own_epoch(PRODUCER_ID, 2)


def test_first_batch_of_a_transaction_is_appended_first_although_it_arrived_second():
    on_disk = LogOnDisk()
    begin(on_disk, sequence=6)
    verify(on_disk, sequence=5)
    assert [append(on_disk, sequence=each) for each in (6, 5, 6)] == ["NOT_ENOUGH_REPLICAS", "NONE", "NONE"]
