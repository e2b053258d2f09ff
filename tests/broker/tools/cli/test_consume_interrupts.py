"""Signals that arrive while `millstream consume` prints a batch."""

from __future__ import annotations

import signal
from collections.abc import Iterator

import pytest

from millstream.broker.tools.cli.records.interrupts import Interrupts


@pytest.fixture
def interrupts() -> Iterator[Interrupts]:
    previous = signal.getsignal(signal.SIGTERM)
    interrupts = Interrupts()
    interrupts.install(signal.SIGTERM)
    yield interrupts
    signal.signal(signal.SIGTERM, previous)


def test_signal_raises_immediately_when_nothing_is_deferred(interrupts: Interrupts) -> None:
    with pytest.raises(KeyboardInterrupt):
        signal.raise_signal(signal.SIGTERM)


def test_deferred_signal_raises_after_the_batch_is_counted(interrupts: Interrupts) -> None:
    counted = []
    with pytest.raises(KeyboardInterrupt), interrupts.deferred():
        signal.raise_signal(signal.SIGTERM)
        counted.append("batch")
    assert counted == ["batch"]


def test_second_signal_is_not_deferred(interrupts: Interrupts) -> None:
    counted = []
    with pytest.raises(KeyboardInterrupt), interrupts.deferred():
        signal.raise_signal(signal.SIGTERM)
        signal.raise_signal(signal.SIGTERM)
        counted.append("batch")
    assert not counted
