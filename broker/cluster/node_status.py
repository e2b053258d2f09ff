"""A node's view of itself: a state machine without a clock or an event loop. `node/failover.py` drives it.

Ticks and the controller's answers go in. One state comes out, with what to report and what to do.

| state | entered when | leads | acks=1 waits for |
|---|---|---|---|
| STARTING | | what its metadata says | its disk |
| SERVING | it has joined, or has applied all committed metadata again | what its metadata says | its disk |
| DEMOTED | as SERVING, after others took over because of its disk | what its metadata says | its disk |
| HANDING_OVER | the controller wants to move a leadership | what its metadata says | the ISR |
| STOPPING | it was asked to stop. It never returns to a state above | what its metadata says | the ISR |
| UNCONFIRMED | it is fenced, or by the clock, its session ends in a tick | with a lease if alone in the ISR | the ISR |
| ISOLATED | it had no answer for a session of ticks, and one tick more | with a lease | the ISR |
| CUT_OFF | as ISOLATED, and a lease has ended or no follower fetches | with a lease | the ISR |
| FAILED | it stops because of its storage. This is final | until it stops | an error |

Safety goes by the clock, because the controller does not wait for a paused node. Blame goes by ticks: a busy node gives
nothing up, and accuses neither its disk nor other nodes. But a pause of half a session counts in full towards the
node's own session and leases. It counts only `GRACE_TICKS` later, because all nodes may have paused. Nor does it count
while a follower is receiving a long response: that follower can renew its lease only when the response is complete.

A node whose disk hangs or is full cannot store changes to the metadata:

- It keeps about 500 changes in memory (`UNACKNOWLEDGED_APPENDS_MAX` in `metadata_log/quorum.py`). If more arrive, it
  `has_old_metadata`, and closes the connection of each client that requests metadata.
- If it is the active controller, it steps down, provided that a majority of the controllers can still write. It need
  not be a broker for that.

A demoted broker still leads the partitions of which it has the last in-sync replica, and consumers can read them. While
a commit hangs, their producers get KAFKA_STORAGE_ERROR.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import pairwise

from millstream.broker.cluster.disk_watch import SLOW_MS, DiskActivity, DiskReport, DiskWatch
from millstream.broker.event_loop.ticker import tick_ms_of

# With a disk that hangs, the active controller hands over when the others have been ahead of it for this long.
OVERTAKEN_MS = 1000
# The time that a node has after a pause to reach the controller or its followers. It withholds offsets meanwhile.
GRACE_TICKS = 2


class Status(Enum):
    STARTING = auto()
    SERVING = auto()
    DEMOTED = auto()
    HANDING_OVER = auto()
    STOPPING = auto()
    UNCONFIRMED = auto()
    ISOLATED = auto()
    CUT_OFF = auto()
    FAILED = auto()


_CONFIRMED = (Status.SERVING, Status.DEMOTED)
_LEAVING = (Status.HANDING_OVER, Status.STOPPING)
_ISOLATED = (Status.ISOLATED, Status.CUT_OFF)
_IN_DOUBT = (*_LEAVING, Status.UNCONFIRMED, *_ISOLATED)


@dataclass(frozen=True, slots=True)
class Observation:
    """What a node sees at a tick. `now_s` is the time of the event loop."""

    now_s: float
    disk: DiskActivity = field(default_factory=DiskActivity)
    metadata_offset: int = 0
    # Whether the cluster has other nodes, and other active brokers.
    has_peers: bool = True
    has_successors: bool = True
    # Whether this node leads the metadata log, and the others have committed entries that it has not stored.
    is_overtaken: bool = False
    # Whether the metadata log waits for disk space.
    lacks_space: bool = False
    # The time of the oldest lease among the followers that are receiving records.
    receiving_since_s: float = math.inf


@dataclass(frozen=True, slots=True)
class Answer:
    """The controller's response to a heartbeat. The session counts from `sent_s`."""

    sent_s: float
    is_fenced: bool = False
    wants_handover: bool = False
    # The controller's metadata offset while it asks for probes of the disk.
    probes_at_offset: int | None = None
    # The answer to `DiskReport.asks_to_stop`.
    may_stop: bool = False
    # The partitions that the handover moves as planned. None stands for all.
    to_drain: frozenset[tuple[bytes, int]] | None = frozenset()


class NodeStatus:
    def __init__(self, *, session_timeout_ms: int = 4000, fetch_wait_ms: int = 500) -> None:
        self._tick_ms = tick_ms = tick_ms_of(session_timeout_ms)
        # The node notices the end of its session at a tick, and must do so before the controller does.
        session_ticks = session_timeout_ms // tick_ms - 1
        self._session_s = session_ticks * tick_ms / 1000
        self._session_ticks = session_ticks
        # The node needs leases for all partitions only when the controller has had time to replace it. If it refused
        # clients earlier, other nodes would send them back, and sarama would use up its retries.
        self._isolation_ticks = session_timeout_ms // tick_ms + 1
        # A lease must outlast the wait of an idle fetch.
        self._lease_ticks = max(session_ticks, 2 * fetch_wait_ms // tick_ms)
        # The times of the last ticks.
        kept_ticks = max(self._isolation_ticks, self._lease_ticks) + 1
        self._ticks_s = deque([-math.inf] * kept_ticks, maxlen=kept_ticks)
        # The controller fences a leader that is down before its followers report it.
        self._silence_ms_max = session_timeout_ms + fetch_wait_ms
        # By leader whose response is due: the bytes received from it, and for how long that number has not changed.
        self._leaders: dict[int, tuple[int, int]] = {}
        self._disk = DiskWatch(session_timeout_ms=session_timeout_ms, tick_ms=tick_ms)
        self._seen = Observation(math.inf)
        self._answer = Answer(-math.inf)
        # When the last heartbeat that counts for the session was sent.
        self.answered_s = -math.inf
        self._due_offset = self._overtaken_ms = 0
        self.state = Status.STARTING
        # Grows with every reason to believe that leadership may move.
        self.doubts = 0
        self.is_demoted = self.is_stopping = False
        # The disk hangs, and this node receives no more changes of the metadata.
        self.has_old_metadata = False

    # --- observations ----------------------------------------------------------------------------------------------

    def joined(self, sent_s: float) -> None:
        """The broker is unfenced, so the heartbeat of `sent_s` counts even if its response is still on its way."""
        self.answered_s = max(self.answered_s, sent_s)
        self._enter(self._confirmed, Status.STARTING)

    def tick(self, seen: Observation) -> None:
        # Slow writes of the event loop show only in that it comes late.
        is_late = 1000 * (seen.now_s - self._seen.now_s) >= self._tick_ms + SLOW_MS
        self._seen = seen
        self._ticks_s.append(seen.now_s)
        self._count_missed_ticks()
        asked_at = self._answer.probes_at_offset
        self._disk.tick(seen.disk, is_suspect=is_late or asked_at is not None, may_probe=seen.has_peers)
        stores_nothing = self.disk.hangs or seen.lacks_space
        self.has_old_metadata = stores_nothing and seen.metadata_offset < self._due_offset
        self._due_offset = asked_at or 0
        self._overtaken_ms = self._overtaken_ms + self._tick_ms if seen.is_overtaken and stores_nothing else 0
        self._leaders = {node_id: (count, ms + self._tick_ms) for node_id, (count, ms) in self._leaders.items()}
        if seen.has_successors and self._has_expired:
            self.doubts += 1
            self._enter(Status.UNCONFIRMED, *_CONFIRMED, *_LEAVING)
            if self.answered_s <= self._ticks_s[-1 - self._isolation_ticks]:
                self._enter(Status.ISOLATED, Status.UNCONFIRMED)

    def _count_missed_ticks(self) -> None:
        ticks_s = self._ticks_s
        for woke in range(1, len(ticks_s) - GRACE_TICKS):
            if self._is_pause(ticks_s[woke - 1], ticks_s[woke]) and ticks_s[woke] <= self._seen.receiving_since_s:
                for index in range(woke):
                    ticks_s[index] = ticks_s[woke] - (woke - index) * self._tick_ms / 1000

    def _is_pause(self, from_s: float, to_s: float) -> bool:
        return self._session_s / 2 <= to_s - from_s < math.inf

    def controller_answered(self, answer: Answer) -> None:
        self._answer, self.answered_s = answer, max(self.answered_s, answer.sent_s)
        self.doubts += answer.is_fenced or answer.wants_handover
        if answer.is_fenced:
            self._enter(Status.UNCONFIRMED, *_CONFIRMED, *_LEAVING)
        elif answer.wants_handover:
            self._enter(Status.HANDING_OVER, *_CONFIRMED)

    def caught_up(self, doubts: int) -> None:
        """The node has applied all metadata that was committed when `self.doubts` had this value."""
        if doubts == self.doubts and self.must_catch_up:
            self._enter(self._confirmed, *_IN_DOUBT)
            if self._answer.wants_handover:
                self._enter(Status.HANDING_OVER, *_CONFIRMED)

    def leases_checked(self, are_held: bool) -> None:
        self._enter(Status.ISOLATED if are_held else Status.CUT_OFF, *_ISOLATED)

    def demotion_changed(self, is_demoted: bool) -> None:
        self.is_demoted = is_demoted
        self._enter(self._confirmed, *_CONFIRMED)

    def received(self, by_leader: Mapping[int, int]) -> None:
        """The bytes so far from each leader whose response is due. Any byte is progress, however long the response."""
        self._leaders = {
            node_id: former if (former := self._leaders.get(node_id)) and former[0] == count else (count, 0)
            for node_id, count in by_leader.items()
        }

    def stop_requested(self) -> None:
        self.is_stopping = True
        self._enter(Status.STOPPING, *_CONFIRMED, Status.HANDING_OVER)

    def storage_failed(self) -> None:
        self.state = Status.FAILED

    # --- what to report, and what to do ----------------------------------------------------------------------------

    @property
    def disk(self) -> DiskReport:
        return self._disk.report

    @property
    def silent_ms(self) -> dict[int, int]:
        """For how long each leader that owes a response has sent nothing."""
        return {node_id: ms for node_id, (_, ms) in self._leaders.items()}

    @property
    def unreachable_leaders(self) -> frozenset[int]:
        return frozenset(node_id for node_id, ms in self.silent_ms.items() if ms > self._silence_ms_max)

    @property
    def must_probe(self) -> bool:
        return self._disk.is_probing

    @property
    def is_provisional(self) -> bool:
        """Whether other brokers may lead in this one's place at any moment."""
        return self.state in _IN_DOUBT

    @property
    def is_isolated(self) -> bool:
        return self.state in _ISOLATED

    @property
    def must_hand_over(self) -> bool:
        return self._answer.wants_handover and self.is_provisional

    @property
    def to_drain(self) -> frozenset[tuple[bytes, int]] | None:
        """None stands for all partitions."""
        if self.is_stopping:
            return None
        return self._answer.to_drain if self._answer.wants_handover else frozenset()

    @property
    def may_stop(self) -> bool:
        """The controller's answer, which counts when the demotion is committed."""
        return self._answer.may_stop and self.is_demoted

    @property
    def must_catch_up(self) -> bool:
        """Whether only the metadata that was committed meanwhile keeps this node in its state."""
        if self.state in _LEAVING:
            return not (self.is_stopping or self._answer.wants_handover)
        return self.is_provisional and not self._answer.is_fenced and not self._has_expired

    @property
    def leases_since_s(self) -> float:
        """A fetch after this time is a lease. In UNCONFIRMED, only leases protect acks=1, so they go by the clock."""
        by_clock_s = self._seen.now_s - self._lease_ticks * self._tick_ms / 1000
        return self._ticks_s[-1 - self._lease_ticks] if self.is_isolated else by_clock_s

    def is_waking(self, now_s: float) -> bool:
        """Whether this node may have been replaced during a recent pause. Requests can precede its next tick."""
        is_unconfirmed = self.state is Status.UNCONFIRMED or now_s - self.answered_s >= self._session_s
        if not (is_unconfirmed and self._seen.has_successors):
            return False
        # A pause that has been counted leaves no gap between the ticks.
        return any(self._is_pause(*gap) for gap in pairwise([*self._ticks_s, now_s]))

    @property
    def must_refuse_writes(self) -> bool:
        """Whether others have taken over while a commit hangs. A write that waits for it would hold up the later
        responses of its connection, which name the new leaders."""
        return self.disk.hangs and (self.is_demoted or self.has_old_metadata) and self._seen.disk.commit_ms >= SLOW_MS

    @property
    def must_leave_controller_role(self) -> bool:
        """True once in a session, because each attempt refuses proposals for up to an election timeout."""
        ticks = (self._overtaken_ms - OVERTAKEN_MS) // self._tick_ms
        return ticks >= 0 and ticks % self._session_ticks == 0

    @property
    def _has_expired(self) -> bool:
        return self._ticks_s[-1] - self.answered_s >= self._session_s

    @property
    def _confirmed(self) -> Status:
        if self.is_stopping:
            return Status.STOPPING
        return Status.DEMOTED if self.is_demoted else Status.SERVING

    def _enter(self, state: Status, *sources: Status) -> None:
        if self.state in sources:
            self.state = state
