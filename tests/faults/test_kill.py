"""kill -9 under load: acknowledged records keep their offsets and order. Idempotent producers store no duplicates."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest
from support.exhaustive import mostly_exhaustive
from support.faults.kill_scenario import BUSY_DISK, kill_in_a_loop
from support.processes.broker_process import BrokerProcess

StartBroker = Callable[..., BrokerProcess]


def test_no_acknowledged_record_is_lost_after_kill_9(start_broker: StartBroker) -> None:
    broker = start_broker({"flush": "commit"})

    outcome = kill_in_a_loop(broker, kills=5, rng=random.Random(1))

    assert outcome.acknowledged > 5 * 6


@pytest.mark.exhaustive
def test_no_acknowledged_record_is_lost_when_segments_roll_and_the_journal_is_trimmed(
    start_broker: StartBroker,
) -> None:
    broker = start_broker({"flush": "commit", **BUSY_DISK})

    kill_in_a_loop(broker, kills=4, rng=random.Random(2), padding_bytes=20_000)

    assert len(list(broker.data_directory.glob("killed.*/*.log"))) > 8, "no segment rolled"
    # A trimmed file may remain as a spare for the next segment, with its old name.
    journal = sorted(path.name for path in (broker.data_directory / "journal").glob("*.wal"))
    assert journal
    assert "00000000000000000001.wal" not in journal, f"the journal was never trimmed: {journal}"


@pytest.mark.exhaustive
@pytest.mark.parametrize("flush", mostly_exhaustive(["os", "interval"]))
def test_no_acknowledged_record_is_lost_after_kill_9_when_flush_is_not_commit(
    start_broker: StartBroker, flush: str
) -> None:
    """These modes may lose records at a power failure, but not when only the process ends."""
    broker = start_broker({"flush": flush, "log.flush.interval.ms": "50"})

    kill_in_a_loop(broker, kills=2, rng=random.Random(3))


@pytest.mark.exhaustive
def test_sigterm_under_load_stops_the_broker_cleanly(start_broker: StartBroker) -> None:
    """The exit status is 0, and a marker file lets the next start skip the recovery of segments."""
    broker = start_broker()

    def stop(running: BrokerProcess) -> None:
        assert running.stop() == 0
        assert (running.data_directory / ".kafka_cleanshutdown").exists()

    kill_in_a_loop(broker, kills=2, rng=random.Random(4), end=stop)

    assert " cut " not in broker.log_text()
    assert "Traceback" not in broker.log_text()
