"""Findings about clocks that are wrong."""

from __future__ import annotations

from collections.abc import Iterator

from millstream.broker.cluster import ClockComparison
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.platform.clock import Agreement, ExpiryClock

_PROBLEMS = {
    Agreement.AHEAD: "is more than a minute ahead of the other nodes",
    Agreement.BEHIND: "is more than a minute behind the other nodes",
    Agreement.NO_MAJORITY: "differs from that of another node by more than a minute, and neither has a majority",
    Agreement.NOT_SET: "is not set",
}


def clock_findings(node_id: int, clock: ExpiryClock, others: ClockComparison) -> Iterator[Finding]:
    """The findings about this node's clock, and about those of controllers, which are not asked for their findings."""
    for each_id, agreement in {node_id: clock.agreement(), **others.of_controllers()}.items():
        if agreement is not Agreement.AGREES:
            yield Finding(
                Kind.CLOCK_WRONG,
                Severity.WARNING,
                f"The clock of node {each_id} {_PROBLEMS[agreement]}",
                "Check the time service of its machine. Until then, old records and offsets do not expire there.",
                each_id,
            )
    if clock.has_jumped:
        yield Finding(
            Kind.CLOCK_JUMPED,
            Severity.WARNING,
            f"The clock of node {node_id} was set forward by more than a day",
            "Correct it if it is wrong. Otherwise, records and offsets expire by the new time in a day.",
            node_id,
        )
