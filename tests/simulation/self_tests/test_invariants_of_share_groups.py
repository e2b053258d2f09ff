"""Tests for the invariants of share groups: a valid run passes, and each violation is detected."""

from __future__ import annotations

from itertools import count

from simulation.invariants.history import History, Moment, Outcome, returned
from simulation.invariants.run_result import RunResult
from simulation.invariants.share_groups import (
    LOCK_S,
    a_dead_letter_is_given_back,
    a_delayed_record_is_never_delivered_early,
    a_record_is_accepted_once,
    a_rejected_record_becomes_a_dead_letter,
    an_accepted_record_is_never_delivered_again,
)


def run_of(*deliveries: tuple[bool, Outcome | None]) -> RunResult:
    """Deliveries of one record to different members. Each says whether its request began after the previous response,
    and what became of the record."""
    clock = count(step=0.1)
    history = History(lambda: next(clock))
    early = history.moment()
    for member, (is_later, outcome) in enumerate(deliveries):
        began = history.moment() if is_later else early
        record = history.shared_record(f"member-{member}", "workers", ("jobs", 0), b"job", began)
        record.accepted, record.ended = outcome, history.moment()
    return RunResult(history)


def test_accepted_record_must_not_be_delivered_again() -> None:
    rule = an_accepted_record_is_never_delivered_again

    assert rule(run_of((True, None), (True, Outcome.UNKNOWN), (True, Outcome.ACKNOWLEDGED), (False, None))) is None
    assert rule(run_of((True, Outcome.ACKNOWLEDGED), (True, None))) is not None


def test_delayed_record_must_not_be_early() -> None:
    run_result = run_of((True, None))
    [record] = run_result.history.shared_records
    for due_s, is_valid in ((record.received_s, True), (record.received_s + 1, False)):
        run_result.history.due_s[record.value] = due_s
        assert (a_delayed_record_is_never_delivered_early(run_result) is None) is is_valid


def test_rejected_record_must_become_a_dead_letter() -> None:
    run_result = run_of((True, Outcome.ACKNOWLEDGED))
    assert a_rejected_record_becomes_a_dead_letter(run_result) is None

    run_result.history.shared_records[0].is_rejected = True
    assert a_rejected_record_becomes_a_dead_letter(run_result) is not None

    run_result.history.dead_letters.add(b"job")
    assert a_rejected_record_becomes_a_dead_letter(run_result) is None


def test_dead_letter_must_be_given_back() -> None:
    run_result = run_of((True, Outcome.ACKNOWLEDGED))
    history = run_result.history
    history.dead_letters.add(b"job")
    assert a_dead_letter_is_given_back(run_result) is None, "nobody gives letters back in this run"

    history.has_redrives = True
    assert a_dead_letter_is_given_back(run_result) is not None

    history.end_send(history.begin_send("redriver", ("jobs", 0), (returned(b"job"),)), Outcome.ACKNOWLEDGED)
    assert a_dead_letter_is_given_back(run_result) is None


def test_record_must_be_accepted_once() -> None:
    rule = a_record_is_accepted_once

    assert rule(run_of((True, Outcome.FAILED), (True, Outcome.UNKNOWN), (True, Outcome.ACKNOWLEDGED))) is None
    run_result = run_of((True, Outcome.ACKNOWLEDGED), (False, Outcome.ACKNOWLEDGED))
    assert rule(run_result) is not None

    late = run_result.history.shared_records[1]
    late.ended = Moment(late.began.number + 1, late.began.at_s + LOCK_S + 0.1)
    assert rule(run_result) is None
