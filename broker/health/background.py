"""What is wrong with a node's background tasks, and with the outside services that they use."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

from millstream.broker.event_loop.task_failures import failures_of
from millstream.broker.health.findings import Finding, Kind, Severity


def task_findings(node_id: int, loop: asyncio.AbstractEventLoop) -> Iterator[Finding]:
    failures = failures_of(loop)
    for name, cause in sorted(failures.crashed.items()):
        yield Finding(
            Kind.BACKGROUND_TASK_FAILS,
            Severity.WARNING,
            f"The background task '{name}' of node {node_id} has crashed",
            f"Cause: {cause}. The node's log has the traceback. Restart the node to run the task again.",
            node_id,
        )
    for name, cause in sorted(failures.recurring(loop.time()).items()):
        yield Finding(
            Kind.BACKGROUND_TASK_FAILS,
            Severity.WARNING,
            f"The background task '{name}' of node {node_id} keeps failing",
            f"Cause: {cause}. The node's log has the error.",
            node_id,
        )


def service_finding(node_id: int, problem: str, advice: str, command: str = "") -> Finding:
    """`problem` continues a sentence that begins with the node."""
    return Finding(
        Kind.OUTSIDE_SERVICE_FAILS, Severity.WARNING, f"Node {node_id} {problem}", advice, node_id, command=command
    )
