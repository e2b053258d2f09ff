"""What is wrong with this node itself: its disk, its partitions and its certificates."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from millstream.broker.cluster import SLOW_MS, NodeStatus, Status, StorageFailures
from millstream.broker.health.disk import Disk, DiskState
from millstream.broker.health.findings import Finding, Kind, Severity

if TYPE_CHECKING:
    from millstream.broker.security.tls import UsedCertificate

logger = logging.getLogger(__name__)

# With a finding of one of these kinds, the node refuses the writes of clients.
REFUSES_WRITES = frozenset({Kind.STORAGE_FAILED, Kind.DISK_FULL, Kind.DISK_HANGS})
# Warn this long before a certificate expires. That leaves the operator time to order a new one.
CERTIFICATE_WARNING_MS = 30 * 24 * 3600 * 1000


@dataclass(slots=True)
class NodeState:
    """The progress of a node's start, and what keeps it from serving clients. The node updates these fields."""

    # The metadata log is open.
    has_started: bool = False
    # When this run began, if the previous one did not shut down cleanly. Otherwise 0.
    unclean_start_ms: int = 0
    # This broker has not registered with a controller yet.
    waits_for_controller: bool = False
    serves_clients: bool = False
    # Why the node has not applied its set-up file yet. Empty if it does not wait for that.
    waits_for_setup: str = ""
    failures: StorageFailures = field(default_factory=StorageFailures)
    # The state machine of failover.
    status: NodeStatus = field(default_factory=NodeStatus)

    @property
    def is_cut_off(self) -> bool:
        return self.status.state is Status.CUT_OFF

    def why_not_serving(self) -> str:
        """Why this node does not answer clients. Empty if it does."""
        if self.waits_for_controller:
            return "the node is starting, or waits for a controller"
        if self.waits_for_setup:
            return self.waits_for_setup
        if not self.serves_clients:
            return "the node is starting or stopping"
        return "the node cannot reach a controller" if self.is_cut_off else ""


class NodeHealth:
    """Finds what is wrong with this node.

    `offline_count` returns how many partitions of the node could not be opened. `of_replicas` returns the findings
    about the replicas that are open."""

    def __init__(
        self,
        node_id: int,
        disk: Disk,
        state: NodeState,
        *,
        offline_count: Callable[[], int],
        certificates: Callable[[], Sequence[UsedCertificate]],
        now_ms: Callable[[], int],
        of_clocks: Callable[[], Iterable[Finding]] = tuple,
        of_replicas: Callable[[], Iterable[Finding]] = tuple,
    ) -> None:
        self._node_id = node_id
        self._disk = disk
        self._state = state
        self._offline_count = offline_count
        self.certificates = certificates
        self._now_ms = now_ms
        self._of_clocks = of_clocks
        self._of_replicas = of_replicas
        self._logged: frozenset[Finding] = frozenset()

    async def findings(self) -> list[Finding]:
        disk = await self.disk_state()
        return [
            *self._of_disk(disk),
            *self._of_disk_speed(disk),
            *self._of_partitions(),
            *self._of_replicas(),
            *self._of_clocks(),
            *certificate_findings(self._node_id, self.certificates(), self._now_ms()),
        ]

    async def why_not_live(self) -> str:
        """Why a restart is needed. Empty if none is, or while the disk is full: a restart would not help then."""
        failure = self._state.failures.final_reason
        return "" if not failure or (await self._disk.state()).is_full else failure

    async def why_no_writes(self) -> str:
        """Why this node refuses the writes of clients. Empty if it accepts them."""
        found = self._of_disk(await self.disk_state())
        return " ".join(finding.text for finding in found if finding.kind in REFUSES_WRITES)

    async def why_no_reads(self) -> str:
        """Why this node cannot read stored records. Empty if it can, also from a full disk."""
        found = self._of_disk(await self.disk_state())
        return " ".join(finding.text for finding in found if finding.kind is Kind.DISK_HANGS)

    async def log_changes(self) -> None:
        """Log the findings that have appeared or disappeared since the last call."""
        found = frozenset(await self.findings())
        for finding in found - self._logged:
            logger.warning("%s", finding.text)
        for finding in self._logged - found:
            logger.warning("no longer: %s", finding.sentence)
        self._logged = found

    async def disk_state(self) -> DiskState:
        return DiskState(hangs=True) if self._state.status.disk.hangs else await self._disk.state()

    def _of_disk(self, disk: DiskState) -> Iterator[Finding]:
        node_id, where = self._node_id, f"the disk of node {self._node_id}"
        failure = self._state.failures.final_reason
        if disk.hangs:
            yield Finding(
                Kind.DISK_HANGS,
                Severity.CRITICAL,
                f"{where.capitalize()} does not answer",
                "Check the disk, and the log of the system.",
                node_id,
            )
        elif disk.is_full:
            yield Finding(
                Kind.DISK_FULL,
                Severity.CRITICAL,
                f"{where.capitalize()} is full, so the node refuses writes",
                "Free space, shorten the retention of large topics, or enlarge the disk.",
                node_id,
            )
        elif disk.refusal and not failure:
            yield Finding(
                Kind.STORAGE_FAILED,
                Severity.CRITICAL,
                f"Node {node_id} cannot write to its disk: {disk.refusal}",
                "Check the disk, and the log of the system.",
                node_id,
            )
        elif disk.is_nearly_full:
            yield Finding(
                Kind.DISK_NEARLY_FULL,
                Severity.WARNING,
                f"{where.capitalize()} is nearly full",
                "Shorten the retention of large topics, or enlarge the disk.",
                node_id,
            )
        if failure:
            yield Finding(
                Kind.STORAGE_FAILED,
                Severity.CRITICAL,
                f"Node {node_id} cannot write to its disk: {failure}",
                "Restart the node when the disk is in order.",
                node_id,
            )

    def _of_disk_speed(self, disk: DiskState) -> Iterator[Finding]:
        status = self._state.status
        if status.disk.delay_ms and not disk.hangs and (status.is_demoted or not status.disk.is_loaded):
            yield Finding(
                Kind.DISK_SLOW,
                Severity.WARNING,
                f"The disk of node {self._node_id} takes {SLOW_MS} ms or more for every sync",
                "Check the disk, and what else uses it.",
                self._node_id,
            )
        if status.is_demoted:
            yield Finding(
                Kind.NODE_DEMOTED,
                Severity.WARNING,
                f"Node {self._node_id} has handed its partitions over, because its disk hung or was far slower than "
                "the others",
                "It returns by itself when the disk has worked for a while.",
                self._node_id,
            )

    def _of_partitions(self) -> Iterator[Finding]:
        if self._state.status.is_isolated:
            yield Finding(
                Kind.ISOLATED,
                Severity.CRITICAL,
                f"Node {self._node_id} cannot reach a controller, so it leads only where its followers still fetch",
                "Check its network, and that a majority of the controllers runs.",
                self._node_id,
            )
        if count := self._offline_count():
            yield Finding(
                Kind.REPLICAS_OFFLINE,
                Severity.CRITICAL,
                f"Node {self._node_id} could not open its files of some partitions",
                "Its log names them, and says what to do.",
                self._node_id,
                count=count,
            )


def certificate_findings(node_id: int, certificates: Iterable[UsedCertificate], now_ms: int) -> Iterator[Finding]:
    for certificate in certificates:
        kind, severity = Kind.CERTIFICATE_INVALID, Severity.CRITICAL if certificate.is_presented else Severity.WARNING
        if now_ms >= certificate.not_after_ms:
            state = f"expired on {_date(certificate.not_after_ms)}"
        elif now_ms < certificate.not_before_ms:
            state = f"is not valid before {_date(certificate.not_before_ms)}"
        elif now_ms >= certificate.not_after_ms - CERTIFICATE_WARNING_MS:
            kind, severity = Kind.CERTIFICATE_EXPIRES, Severity.WARNING
            state = f"expires on {_date(certificate.not_after_ms)}"
        else:
            continue
        yield Finding(
            kind,
            severity,
            f"The certificate {certificate.subject} in {certificate.location} of node {node_id} {state}",
            "Replace it. The node uses the new one without a restart.",
            node_id,
        )


def _date(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(time_ms / 1000, UTC):%Y-%m-%d}"
