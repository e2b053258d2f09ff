"""Every job of a queue is in one state that a person can see:

    produced = finished + waiting + delayed + in work + dead letters + reported as lost

A killed worker cannot say whether its last jobs are finished, so the sum has a lower and an upper bound.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from histories.history import Anomaly


@dataclass
class Ledger:
    """What is known about the jobs of one partition. The sets have offsets."""

    produced: set[int] = field(default_factory=set)
    # Those that are not due before the end of the run.
    far_ahead: set[int] = field(default_factory=set)
    # A worker has run them. The broker has confirmed that for those in `finished`.
    ran: set[int] = field(default_factory=set)
    finished: set[int] = field(default_factory=set)
    dead_letters: set[int] = field(default_factory=set)
    log_start: int = 0
    # The sum of the numbers in the warnings of the nodes.
    reported_lost: int = 0

    @property
    def deleted(self) -> set[int]:
        """Those that the topic has deleted before anything became of them."""
        return {offset for offset in self.produced - self.ran - self.dead_letters if offset < self.log_start}


@dataclass(frozen=True)
class Shown:
    """What `groups describe` and the console show."""

    waiting: int
    delayed: int
    in_work: int


def sum_anomalies(ledger: Ledger, shown: Shown, *, is_drained: bool) -> Iterator[Anomaly]:
    """All jobs are due, except those in `far_ahead`. `is_drained` says that a worker has had time for all others.

    A deleted job is reported, unless a worker still has it."""
    open_jobs = ledger.produced - ledger.ran - ledger.dead_letters - ledger.deleted
    delayed = len(open_jobs & ledger.far_ahead)
    held = min(shown.in_work, len(ledger.deleted))
    unfinished = shown.waiting + shown.delayed + shown.in_work
    unfinished_max = len(ledger.produced - ledger.finished - ledger.dead_letters - ledger.deleted) + held
    if early := ledger.ran & ledger.far_ahead:
        yield Anomaly("early job", f"{sorted(early)} have run")
    if unfinished < len(open_jobs):
        yield Anomaly("job vanished", f"{shown}, but {sorted(open_jobs)} have neither run nor a dead letter")
    elif unfinished > unfinished_max or shown.waiting < 0:
        yield Anomaly("job in two states", f"{shown}, but at most {unfinished_max} are unfinished")
    elif shown.delayed != delayed:
        yield Anomaly("job in a wrong state", f"{shown}, but {delayed} are delayed")
    elif is_drained and unfinished != delayed:
        yield Anomaly("job stalls", f"{shown}; {sorted(open_jobs - ledger.far_ahead)} have not run")
    if len(ledger.deleted) > ledger.reported_lost + held:
        yield Anomaly("job vanished", f"{sorted(ledger.deleted)} are deleted, and {ledger.reported_lost} are reported")
