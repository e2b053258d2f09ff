"""Tests for the invariants of users: a valid run passes, and each violation is detected."""

from __future__ import annotations

from math import inf

import pytest

from simulation.invariants.history import History, Outcome, Restriction, UserWrite
from simulation.invariants.run_result import RunResult
from simulation.invariants.users import a_revoked_user_writes_nothing
from simulation.self_tests.test_invariants_of_transactions import LogRecord

PARTITION = ("payments", 0)


@pytest.mark.parametrize(
    ("began_s", "ended_s", "outcome", "is_violated"),
    [
        (1.0, 5.0, Outcome.ACKNOWLEDGED, True),
        (1.0, inf, Outcome.UNKNOWN, True),
        (1.0, 5.0, Outcome.UNKNOWN, False),  # it may be stored after the permission was restored
        (2.5, 5.0, Outcome.ACKNOWLEDGED, False),
        (1.0, 2.5, Outcome.ACKNOWLEDGED, False),
    ],
)
def test_record_of_a_revoked_user_is_detected(
    began_s: float, ended_s: float, outcome: Outcome, is_violated: bool
) -> None:
    """The record is sent at 2 s, and the response arrives at 3 s."""
    times = iter((2.0, 3.0))
    history = History(lambda: next(times))
    send = history.begin_send("alice", PARTITION, (b"a",), is_idempotent=False)
    history.end_send(send, outcome, 0)
    history.user_writes.append(UserWrite("alice", 1, send))
    history.restrictions += [Restriction(2, "alice", 0.0), Restriction(1, "bob", 0.0)]
    history.restrictions.append(Restriction(1, "alice", began_s, ended_s))

    found = a_revoked_user_writes_nothing(RunResult(history, {PARTITION: {1: [LogRecord(0, b"a")]}}))

    assert (found is not None) is is_violated
    assert a_revoked_user_writes_nothing(RunResult(history, {PARTITION: {1: []}})) is None
