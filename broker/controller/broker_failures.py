"""Fences the brokers that `broker_health.py` has found to have failed: others then lead their partitions.

Before the controller elects a successor, it probes the candidates to make sure that they are alive. A new controller
first waits for the heartbeats of all brokers, for FIRST_HEARTBEATS_MAX_S at most.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Sequence
from itertools import islice

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.alive_brokers import ANSWER_MAX_S, Probe, brokers_without_answer
from millstream.broker.controller.broker_changes import BrokerChanges
from millstream.broker.controller.broker_health import PROCESS_ENDED, BrokerHealth, Occasion, State
from millstream.broker.controller.broker_registry import decide_fence
from millstream.broker.controller.leadership import (
    decide_broker_alive,
    decide_broker_gone,
    partitions_in_sync,
    still_in_sync,
)
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import BrokerChangeRecord, BrokerRegistration, MetadataRecord
from millstream.broker.metadata_log import LeadershipWatch

logger = logging.getLogger(__name__)

# A new controller waits that long for the first heartbeats of all brokers before it replaces those that have failed.
FIRST_HEARTBEATS_MAX_S = 0.1
# Partitions that one step moves when a broker is fenced. Brokers may have thousands.
FENCED_PER_STEP = 500


class BrokerFailures:
    """Fences failed brokers from `begin` to `end`, while this node is the active controller."""

    def __init__(
        self,
        changes: BrokerChanges,
        watch: LeadershipWatch,
        health: BrokerHealth,
        *,
        config: Callable[[], BrokerConfig],
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        node_id: int,
        incarnation_id: bytes,
        probe: Probe,
        on_fence: Callable[[int], None],
    ) -> None:
        """`node_id` and `incarnation_id` identify this process.

        `on_fence` is called with the id of a broker before that broker is fenced."""
        self._changes = changes
        self._watch = watch
        self._config = config
        self._health = health
        self._loop = loop
        self._slices = slices
        self._node_id = node_id
        self._incarnation_id = incarnation_id
        self._probe = probe
        self._on_fence = on_fence
        self._is_active = False
        # Brokers that registered again while the controller did not know whether the leaders of their partitions are
        # alive. They may lack records, so they leave the in-sync set when its leader turns out to be alive. A new
        # controller rebuilds this set from `BrokerRegistration.awaits_leaders`.
        self._restarted: set[int] = set()
        self._first_heartbeats: asyncio.TimerHandle | None = None
        # The task that probes the brokers that may take over from failed ones.
        self._asking: asyncio.Task[None] | None = None
        # Set unless a new controller is waiting for the first heartbeats.
        self._knows_brokers = asyncio.Event()
        watch.on_lost(self._node_lost)

    def end(self) -> None:
        self._is_active = False
        if self._first_heartbeats is not None:
            self._first_heartbeats.cancel()
            self._first_heartbeats = None
        self._health.reset({})
        self._restarted.clear()
        if self._asking is not None:
            self._asking.cancel()
            self._asking = None
        self._knows_brokers.set()

    def begin(self) -> None:
        self._is_active = True
        image = self._changes.image
        self._restarted = {broker.node_id for broker in image.brokers.values() if broker.awaits_leaders}
        silent_ms = dict.fromkeys(image.brokers, 0)
        if (deposed := self._watch.deposed) in silent_ms:
            silent_ms[deposed] = self._config().controller_quorum_election_timeout_ms
        # The registration of an earlier process of this node gets no session. That process must have ended, because
        # this one uses the same data directory.
        silent_ms.pop(self._node_id, None)
        self._health.reset(silent_ms)
        for node_id in self._watch.lost:
            self._health.failed(node_id, PROCESS_ENDED)
        self._first_heartbeats = self._loop.call_later(FIRST_HEARTBEATS_MAX_S, self._stop_waiting)
        self._knows_brokers.clear()
        own = image.brokers.get(self._node_id)
        if own is not None and own.incarnation_id == self._incarnation_id:
            self._health.alive(self._node_id)
            self.first_heartbeat_received(self._node_id)
        else:
            self.check()

    def check(self) -> None:
        """Act on the states of the brokers. Call it after each tick."""
        self._forget_restarted_if_known()
        self._fence_failed()

    # --- what the controller knows ---------------------------------------------------------------------------------

    async def ask_brokers(self, but: int | None = None, wait_s: float = ANSWER_MAX_S) -> None:
        """Probe the brokers that seem alive, except `but`, to find those that failed without closing their connections.

        A broker that does not answer is SILENT until its next heartbeat."""
        for node_id in await brokers_without_answer(self._probe, self._to_ask(but), wait_s):
            self._health.missed_probe(node_id)

    async def until_known(self) -> None:
        """Wait until a new controller has the first heartbeats of all brokers, or has stopped waiting for them."""
        await self._knows_brokers.wait()

    def _to_ask(self, but: int | None = None) -> list[BrokerRegistration]:
        """The brokers to probe: all unfenced ones that seem alive, except this node and `but`."""
        brokers = self._changes.image.brokers
        others = [each for node_id, each in brokers.items() if node_id not in (self._node_id, but)]
        return [each for each in others if not each.fenced and self._health.is_alive(each.node_id)]

    def _unconfirmed(self) -> set[int]:
        """Brokers that may be alive, but have sent nothing to this controller yet."""
        unfenced = [broker.node_id for broker in self._changes.image.brokers.values() if not broker.fenced]
        silent = {node_id for node_id in unfenced if self._health.state(node_id) is State.SILENT}
        return silent.difference(self._watch.lost, [self._node_id])

    # --- signs of life ---------------------------------------------------------------------------------------------

    def restarts(self, node_id: int) -> bool:
        """Note that a broker is registering.

        Returns True if some other broker has not contacted this controller yet. It is then unknown whether the leaders
        of the registering broker's partitions are alive."""
        awaits_leaders = bool(self._unconfirmed() - {node_id})
        if awaits_leaders:
            self._restarted.add(node_id)
        return awaits_leaders

    def first_heartbeat_received(self, node_id: int) -> None:
        """Handle the first heartbeat of a broker that has run since before this node became the controller."""
        image = self._changes.image
        if self._restarted or not all(broker.is_active for broker in image.brokers.values()):
            records = decide_broker_alive(image, node_id, restarted=self._restarted - {node_id})
            if records and not self._changes.submit(
                records, f"could not remove replicas from the in-sync sets of broker {node_id}"
            ):
                # Retry later: the broker's next heartbeat counts as its first one again.
                self._health.missed_probe(node_id)
        self.check()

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
            self._health.failed(node_id, PROCESS_ENDED)
            self._fence_failed()

    def _stop_waiting(self) -> None:
        self._first_heartbeats = None
        self._fence_failed()

    # --- fencing ---------------------------------------------------------------------------------------------------

    def _fence_failed(self) -> None:
        """Fence the brokers that have failed, as soon as it is known which others can take over their partitions.

        Without a majority of the voters, this waits until the next tick."""
        if self._first_heartbeats is not None:
            if self._unconfirmed():
                return
            self._first_heartbeats.cancel()
            self._first_heartbeats = None
        self._knows_brokers.set()
        if not self._health.to_fence() or not self._changes.has_majority or self._asking is not None:
            return
        if self._to_ask():
            self._asking = start_task(
                self._ask_and_fence(), TaskKind.VITAL, name="fence-failed-brokers", loop=self._loop
            )
        else:
            self._fence_all()

    async def _ask_and_fence(self) -> None:
        await self.ask_brokers()
        self._asking = None
        if self._changes.has_majority:
            self._fence_all()

    def _fence_all(self) -> None:
        for node_id, reason in self._health.to_fence().items():
            self._health.fenced(node_id)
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
                successors=self._health.successors(Occasion.GONE, image, node_id),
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
        image = self._changes.image
        fence = decide_fence(image, node_id, successors=self._health.successors(Occasion.GONE, image, node_id))
        self._submit_fence(broker, fence, reason)

    def _submit_fence(self, broker: BrokerRegistration, records: Sequence[MetadataRecord], reason: str) -> bool:
        """Propose the records that fence a broker.

        Returns False if the records cannot be proposed. The next tick then tries again.

        `reason` is logged. It is empty if an earlier step of the same fencing has logged it."""
        if not records:
            return True
        is_proposed = self._changes.submit(records, f"could not fence broker {broker.node_id}")
        if reason and is_proposed:
            log = logger.info if broker.in_controlled_shutdown else logger.warning
            log("fencing broker %d: %s", broker.node_id, reason)
        if not is_proposed and self._is_active:
            self._health.failed(broker.node_id, reason)
        return is_proposed
