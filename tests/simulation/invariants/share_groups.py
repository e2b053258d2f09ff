"""Invariants of share groups, checked after a run.

The name of each function is the rule. It returns a description of the first violation, or None. Accepted also means
rejected: both finish a record. That every record is finished in the end is not a rule here: the members wait for it.
"""

from __future__ import annotations

from millstream.protocol import TopicPartition
from simulation.invariants.history import Outcome, SharedRecord
from simulation.invariants.run_result import RunResult, short

# How long the members in a scenario have a record.
LOCK_S = 2.0


def an_accepted_record_is_never_delivered_again(run_result: RunResult) -> str | None:
    """A delivery counts if its request began after the response to the acknowledgement."""
    accepted: dict[tuple[str, TopicPartition, bytes], SharedRecord] = {}
    for record in run_result.history.shared_records:
        if record.accepted is Outcome.ACKNOWLEDGED:
            accepted.setdefault((record.group, record.partition, record.value), record)
    for record in run_result.history.shared_records:
        first = accepted.get((record.group, record.partition, record.value))
        if first is not None and first.ended is not None and record.began > first.ended:
            return (
                f"{first.client} accepted {short(record.value)!r} at {first.ended}, and {record.client} got it with a "
                f"request of {record.began}"
            )
    return None


def a_record_is_accepted_once(run_result: RunResult) -> str | None:
    """A member that answers after its lock has expired may not notice it: like Kafka, the broker ignores this if the
    group has finished all records up to there."""
    accepted: dict[tuple[str, TopicPartition, bytes], SharedRecord] = {}
    for record in run_result.history.shared_records:
        if record.accepted is not Outcome.ACKNOWLEDGED or record.ended is None:
            continue
        if record.ended.at_s - record.began.at_s > LOCK_S:
            continue
        before = accepted.setdefault((record.group, record.partition, record.value), record)
        if before is not record:
            return f"{before.client} accepted {short(record.value)!r} at {before.ended}, and {record.client} did, too"
    return None


def a_delayed_record_is_never_delivered_early(run_result: RunResult) -> str | None:
    """The leader compares the due time with its own clock."""
    for record in run_result.history.shared_records:
        due_s = run_result.history.due_s.get(record.value, 0.0)
        if record.received_s < due_s - run_result.clocks_differ_s:
            return f"{record.client} got {short(record.value)!r} at {record.received_s:.3f} s, due at {due_s:.3f} s"
    return None


def a_rejected_record_becomes_a_dead_letter(run_result: RunResult) -> str | None:
    missing = run_result.history.missing_dead_letters()
    return f"{len(missing)} are missing, such as {short(min(missing))!r}" if missing else None


def a_dead_letter_is_given_back(run_result: RunResult) -> str | None:
    """In runs with a `Redriver`. That it is not written twice is a rule for all records."""
    history = run_result.history
    missing = history.missing_returns() if history.has_redrives else ()
    return f"{len(missing)} are missing, such as {short(min(missing))!r}" if missing else None


INVARIANTS = (
    an_accepted_record_is_never_delivered_again,
    a_record_is_accepted_once,
    a_delayed_record_is_never_delivered_early,
    a_rejected_record_becomes_a_dead_letter,
    a_dead_letter_is_given_back,
)
