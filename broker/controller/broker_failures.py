"""Finds brokers that have failed, and fences them: others then lead their partitions.

A broker has failed if its connections were closed, or if it sent no heartbeat for `broker.session.timeout.ms`. Before
the controller elects a successor, it probes the candidates to make sure that they are alive. A new controller first
waits for the heartbeats of all brokers, for FIRST_HEARTBEATS_MAX_S at most.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from itertools import islice

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.alive_brokers import Probe, brokers_without_answer
from millstream.broker.controller.broker_changes import BrokerChanges
from millstream.broker.controller.broker_registry import decide_fence
from millstream.broker.controller.broker_sessions import BrokerSessions
from millstream.broker.controller.leadership import (
    decide_broker_alive,
    decide_broker_gone,
    partitions_in_sync,
    still_in_sync,
)
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.metadata import BrokerChangeRecord, BrokerRegistration, MetadataRecord
from millstream.broker.metadata_log import LeadershipWatch
from millstream.broker.platform.clock import Clock

logger = logging.getLogger(__name__)

SESSION_CHECKS_PER_TIMEOUT = 20
# A new controller waits that long for the first heartbeats of all brokers before it replaces those that have failed.
FIRST_HEARTBEATS_MAX_S = 0.1
# Partitions that one step moves when a broker is fenced. Brokers may have thousands.
FENCED_PER_STEP = 500
# A reason for fencing a broker, as it appears in the log message.
PROCESS_ENDED = "its process ended"


class BrokerFailures:
    """Finds and fences failed brokers from `begin` to `end`, while this node is the active controller."""

    def __init__(
        self,
        changes: BrokerChanges,
        watch: LeadershipWatch,
        *,
        config: Callable[[], BrokerConfig],
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        node_id: int,
        incarnation_id: bytes,
        probe: Probe,
        on_fence: Callable[[int], None],
        avoided: Callable[[], set[int]],
    ) -> None:
        """`node_id` and `incarnation_id` identify this process.

        `on_fence` is called with the id of a broker before that broker is fenced. `avoided` returns the brokers that
        take over only if no other can."""
        self._changes = changes
        self._watch = watch
        self._config = config
        self._clock = clock
        self._loop = loop
        self._slices = slices
        self._node_id = node_id
        self._incarnation_id = incarnation_id
        self._probe = probe
        self._on_fence = on_fence
        self._avoided = avoided
        self._is_active = False
        self._sessions = BrokerSessions()
        # Brokers that have failed and are not fenced yet, with the reason.
        self._failed: dict[int, str] = {}
        # Brokers that registered again while the controller did not know whether the leaders of their partitions are
        # alive. They may lack records, so they leave the in-sync set when its leader turns out to be alive. A new
        # controller rebuilds this set from `BrokerRegistration.awaits_leaders`.
        self._restarted: set[int] = set()
        self._first_heartbeats: asyncio.TimerHandle | None = None
        # The task that probes the brokers that may take over from failed ones.
        self._asking: asyncio.Task[None] | None = None
        # Set unless a new controller is waiting for the first heartbeats.
        self._knows_brokers = asyncio.Event()
        self._checked_ms = 0
        self._check: asyncio.TimerHandle | None = None
        watch.on_lost(self._node_lost)

    def end(self) -> None:
        self._is_active = False
        for timer in (self._check, self._first_heartbeats):
            if timer is not None:
                timer.cancel()
        self._check = self._first_heartbeats = None
        self._failed.clear()
        self._restarted.clear()
        if self._asking is not None:
            self._asking.cancel()
            self._asking = None
        self._knows_brokers.set()

    def begin(self) -> None:
        self._is_active = True
        image = self._changes.image
        self._restarted = {broker.node_id for broker in image.brokers.values() if broker.awaits_leaders}
        self._checked_ms = self._clock.monotonic_ms()
        self._sessions.begin(image.brokers, self._checked_ms)
        if self._watch.deposed is not None:
            # Shorten the broker session of the former controller's node: it has already been silent for an election
            # timeout.
            self._sessions.shorten(self._watch.deposed, self._config().controller_quorum_election_timeout_ms)
        self._failed = dict.fromkeys(self._watch.lost, PROCESS_ENDED)
        self._first_heartbeats = self._loop.call_later(FIRST_HEARTBEATS_MAX_S, self._stop_waiting)
        self._knows_brokers.clear()
        own = image.brokers.get(self._node_id)
        if own is not None and own.incarnation_id == self._incarnation_id:
            self._sessions.renew(self._node_id, self._checked_ms)
            self.first_heartbeat_received(self._node_id)
        else:
            # This node's registration, if any, is that of an earlier process. That process must have ended, because
            # this one uses the same data directory. So drop its session without waiting for the timeout.
            self._sessions.forget(self._node_id)
            self._fence_failed()
        self._check_sessions()

    # --- what the controller knows ---------------------------------------------------------------------------------

    def silent(self) -> set[int]:
        """Brokers that have sent nothing since this node became the controller, or that have failed since."""
        return self._sessions.silent(self._changes.image.brokers)

    def has_valid_session(self, node_id: int) -> bool:
        return self._sessions.is_valid(node_id, self._clock.monotonic_ms(), self._session_timeout_ms)

    async def ask_brokers(self, but: int | None = None) -> None:
        """Probe the brokers that seem alive, except `but`, to find those that failed without closing their connections.

        A broker that does not answer counts as `silent` until its next heartbeat."""
        for node_id in await brokers_without_answer(self._probe, self._to_ask(but)):
            self._sessions.ended(node_id)

    async def until_known(self) -> None:
        """Wait until a new controller has the first heartbeats of all brokers, or has stopped waiting for them."""
        await self._knows_brokers.wait()

    def _to_ask(self, but: int | None = None) -> list[BrokerRegistration]:
        """The brokers to probe: all unfenced ones that seem alive, except this node and `but`."""
        brokers = self._changes.image.brokers
        known = brokers.keys() - self._sessions.silent(brokers) - self._failed.keys() - {self._node_id, but}
        return [brokers[node_id] for node_id in known if not brokers[node_id].fenced]

    def _unconfirmed(self) -> set[int]:
        """Brokers that may be alive, but have sent nothing to this controller yet."""
        unfenced = [broker.node_id for broker in self._changes.image.brokers.values() if not broker.fenced]
        return self._sessions.silent(unfenced).difference(self._failed, self._watch.lost, [self._node_id])

    # --- signs of life ---------------------------------------------------------------------------------------------

    def restarts(self, node_id: int) -> bool:
        """Note that a broker is registering.

        Returns True if some other broker has not contacted this controller yet. It is then unknown whether the leaders
        of the registering broker's partitions are alive."""
        awaits_leaders = bool(self._unconfirmed() - {node_id})
        if awaits_leaders:
            self._restarted.add(node_id)
        return awaits_leaders

    def has_registered(self, node_id: int) -> None:
        self._failed.pop(node_id, None)

    def renew(self, node_id: int) -> None:
        self._sessions.renew(node_id, self._clock.monotonic_ms())

    def heartbeat_received(self, node_id: int) -> None:
        self.renew(node_id)
        if node_id not in self._watch.lost:
            self._failed.pop(node_id, None)

    def first_heartbeat_received(self, node_id: int) -> None:
        """Handle the first heartbeat of a broker that has run since before this node became the controller."""
        image = self._changes.image
        if self._restarted or not all(broker.is_active for broker in image.brokers.values()):
            records = decide_broker_alive(image, node_id, restarted=self._restarted - {node_id})
            if records and not self._changes.submit(
                records, f"could not remove replicas from the in-sync sets of broker {node_id}"
            ):
                # Retry later: after `ended`, the broker's next heartbeat counts as its first one again.
                self._sessions.ended(node_id)
        self._forget_restarted_if_known()
        self._fence_failed()

    def forget(self, node_id: int) -> None:
        """Forget the session of a broker that is not registered any more."""
        self._sessions.forget(node_id)

    def _forget_restarted_if_known(self) -> None:
        if not self._restarted or self._unconfirmed() or not self._changes.has_majority:
            return
        self._restarted.clear()
        records = [
            BrokerChangeRecord(broker.node_id, broker.broker_epoch, leaders_are_known=True)
            for broker in self._changes.image.brokers.values()
            if broker.awaits_leaders
        ]
        if records:
            self._changes.submit(records, "could not record that all brokers are known")

    # --- signs of failure ------------------------------------------------------------------------------------------

    def _node_lost(self, node_id: int) -> None:
        if self._is_active:
            self._sessions.ended(node_id)
            self._failed[node_id] = PROCESS_ENDED
            self._fence_failed()

    def _check_sessions(self) -> None:
        timeout_ms = self._session_timeout_ms
        period_ms = timeout_ms / SESSION_CHECKS_PER_TIMEOUT
        self._check = self._loop.call_later(period_ms / 1000, self._check_sessions)
        now_ms = self._clock.monotonic_ms()
        late_ms = now_ms - self._checked_ms - period_ms
        self._checked_ms = now_ms
        if late_ms > period_ms:
            # This process was paused and could not receive heartbeats. Do not count that time.
            self._sessions.extend_all(int(late_ms))
        expired = self._sessions.expired(now_ms, timeout_ms)
        for node_id in expired:
            self._sessions.forget(node_id)
            self._failed[node_id] = f"it sent no heartbeat for {timeout_ms} ms (broker.session.timeout.ms)"
        self._forget_restarted_if_known()
        if self._failed:
            self._fence_failed()

    @property
    def _session_timeout_ms(self) -> int:
        return self._config().broker_session_timeout_ms

    def _stop_waiting(self) -> None:
        self._first_heartbeats = None
        self._fence_failed()

    # --- fencing ---------------------------------------------------------------------------------------------------

    def _fence_failed(self) -> None:
        """Fence the brokers that have failed, as soon as it is known which others can take over their partitions.

        Without a majority of the voters, this waits until the next check of the sessions."""
        if self._first_heartbeats is not None:
            if self._unconfirmed():
                return
            self._first_heartbeats.cancel()
            self._first_heartbeats = None
        self._knows_brokers.set()
        if not self._failed or not self._changes.has_majority or self._asking is not None:
            return
        if self._to_ask():
            self._asking = self._loop.create_task(self._ask_and_fence(), name="fence-failed-brokers")
        else:
            self._fence_all()

    async def _ask_and_fence(self) -> None:
        await self.ask_brokers()
        self._asking = None
        if self._changes.has_majority:
            self._fence_all()

    def _fence_all(self) -> None:
        failed, self._failed = self._failed, {}
        for node_id, reason in failed.items():
            self._fence(node_id, reason)

    def _fence(self, node_id: int, reason: str) -> None:
        self._on_fence(node_id)
        broker = self._changes.image.brokers.get(node_id)
        if broker is not None:
            steps = self._fence_in_steps(broker, reason)
            if next(steps, True) is None:
                self._slices.start(steps)

    def _fence_in_steps(self, broker: BrokerRegistration, reason: str) -> Steps[None]:
        """Move FENCED_PER_STEP partitions in each step. The last step moves the rest and fences the broker.

        The broker is fenced last, because metadata responses that name a failed leader wait until it is fenced. By
        then, all its partitions must have moved.

        Other changes may be made between two steps. If the broker registers again, the registration handles the
        remaining partitions. If another node becomes the controller, that node starts the fencing again."""
        node_id = broker.node_id
        partitions = partitions_in_sync(self._changes.image, node_id)
        part = list(islice(partitions, FENCED_PER_STEP))
        while len(part) == FENCED_PER_STEP:
            image = self._changes.image
            records = decide_broker_gone(
                image,
                node_id,
                silent=self.silent(),
                avoided=self._avoided(),
                partitions=still_in_sync(image, node_id, part),
            )
            if not self._submit_fence(broker, records, reason):
                return
            yield
            reason = ""
            now = self._changes.image.brokers.get(node_id)
            if now is None or now.broker_epoch != broker.broker_epoch:
                return
            part = list(islice(partitions, FENCED_PER_STEP))
        fence = decide_fence(self._changes.image, node_id, silent=self.silent(), avoided=self._avoided())
        self._submit_fence(broker, fence, reason)

    def _submit_fence(self, broker: BrokerRegistration, records: Sequence[MetadataRecord], reason: str) -> bool:
        """Propose the records that fence a broker.

        Returns False if the records cannot be proposed. The next check of the sessions then tries again.

        `reason` is logged. It is empty if an earlier step of the same fencing has logged it."""
        if not records:
            return True
        if reason:
            log = logger.info if broker.in_controlled_shutdown else logger.warning
            log("fencing broker %d: %s", broker.node_id, reason)
        is_proposed = self._changes.submit(records, f"could not fence broker {broker.node_id}")
        if not is_proposed and self._is_active:
            self._failed.setdefault(broker.node_id, reason)
        return is_proposed
