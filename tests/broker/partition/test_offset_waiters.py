"""Callbacks that wait for an offset."""

from __future__ import annotations

from millstream.broker.partition.offset_waiters import OffsetWaiters, Waiter
from millstream.protocol.errors import ErrorCode


def recorder(name: str, resumed: list[tuple[str, ErrorCode]]) -> Waiter:
    return lambda error: resumed.append((name, error))


def test_waiters_resume_in_order_when_progress_reaches_them() -> None:
    resumed: list[tuple[str, ErrorCode]] = []
    waiters = OffsetWaiters(10)
    waiters.wait_for(11, recorder("a", resumed))
    waiters.wait_for(13, recorder("b", resumed))
    assert waiters.advance(12)
    assert resumed == [("a", ErrorCode.NONE)]
    assert waiters.advance(13)
    assert resumed == [("a", ErrorCode.NONE), ("b", ErrorCode.NONE)]


def test_waiter_resumes_immediately_when_its_offset_is_already_reached() -> None:
    resumed: list[tuple[str, ErrorCode]] = []
    OffsetWaiters(10).wait_for(10, recorder("a", resumed))
    assert resumed == [("a", ErrorCode.NONE)]


def test_progress_never_decreases() -> None:
    waiters = OffsetWaiters(10)
    assert not waiters.advance(9)
    assert waiters.progress == 10


def test_waiter_of_a_retried_batch_does_not_wait_for_later_records() -> None:
    resumed: list[tuple[str, ErrorCode]] = []
    waiters = OffsetWaiters(0)
    waiters.wait_for(8, recorder("new", resumed))
    waiters.wait_for(5, recorder("retried", resumed))
    waiters.advance(4)
    assert resumed == []
    waiters.advance(5)
    assert resumed == [("retried", ErrorCode.NONE)]
    waiters.advance(8)
    assert resumed == [("retried", ErrorCode.NONE), ("new", ErrorCode.NONE)]


def test_waiters_get_an_error_once() -> None:
    resumed: list[tuple[str, ErrorCode]] = []
    waiters = OffsetWaiters(0)
    waiters.wait_for(1, recorder("a", resumed))
    waiters.fail(ErrorCode.KAFKA_STORAGE_ERROR)
    waiters.advance(5)
    assert resumed == [("a", ErrorCode.KAFKA_STORAGE_ERROR)]
