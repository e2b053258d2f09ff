"""An outgoing mirror: copies topics of this cluster to a Kafka cluster, as a producer.

    partitions ──Fetch, read_committed──> committed_batches ──one transaction──> topics of the target, table of offsets

One node runs it, on a thread with a blocking client for each side. After a failure on either side, a new producer ends
the open transaction, reads the table of offsets, and goes on where the last committed transaction ended. If two nodes
run the mirror for a moment, the transactional id fences the former one.

| module | contents |
|---|---|
| `session.py` | one connection: which partitions it copies, and when it refreshes the rest |
| `rounds.py` | the transactions with records |
| `topics.py` | topics at the target, their settings, and where a copy begins |
| `groups.py` | settings and translated offsets of groups, on a second thread |
| `records.py` | committed records as batches of a producer |
| `offsets.py` | the table of offsets |
| `merging.py`, `site_table.py` | what differs if many sites write the same topics |
"""

from __future__ import annotations

import asyncio
import logging
import threading
import time
from contextlib import suppress
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import STALLED, MirrorStatus, PartitionStatus, Skipped, TopicStatus
from millstream.broker.client.offsets import list_offsets
from millstream.broker.client.transactional_producer import BatchRefused
from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.extensions.mirrors.daemon_thread import in_daemon_thread
from millstream.broker.extensions.mirrors.outgoing.groups import GroupRefresher, copy_all_but_topics
from millstream.broker.extensions.mirrors.outgoing.merging import MergingSession
from millstream.broker.extensions.mirrors.outgoing.offsets import read_current_table
from millstream.broker.extensions.mirrors.outgoing.rounds import Lasting, MustReconnect, SentPartition
from millstream.broker.extensions.mirrors.outgoing.session import OutgoingSession
from millstream.broker.extensions.mirrors.outgoing.site_table import SiteTable
from millstream.broker.extensions.mirrors.outgoing.topics import copy_topic_settings, sent_topics
from millstream.broker.extensions.mirrors.own_client import own_client
from millstream.broker.extensions.mirrors.settings import CLIENT_ID, STALLED_AFTER_ERROR_S, MirrorSettings
from millstream.broker.extensions.mirrors.sync.registries import send_schemas
from millstream.broker.extensions.mirrors.transfer_sizes import MirrorMemory
from millstream.broker.handler_support import Services
from millstream.broker.metadata import Mirror, MirrorState
from millstream.broker.platform.cores import run_on_any_core
from millstream.broker.platform.outside_threads import OutsideThreads
from millstream.protocol import KafkaError, ProtocolError, TopicPartition
from millstream.protocol.messages.list_offsets import LATEST

logger = logging.getLogger(__name__)

FIRST_RETRY_S = 0.5
STOP_TIMEOUT_S = 5.0
# A partition that was complete less than this long ago does not count as behind, because a fetch may wait that long for
# new records.
PROMPT_S = 2.0


class Outgoing:
    """An outgoing mirror with its thread. It runs from its creation until `stop`."""

    def __init__(self, mirror: Mirror, settings: MirrorSettings, services: Services, memory: MirrorMemory) -> None:
        self._mirror = mirror
        self._settings = settings
        self._services = services
        self._problem = ""
        self._refreshed_ms: int | None = None
        # The topics, partitions and settings that could not be copied at the last check of the topics, with reasons.
        self._skipped: list[Skipped] = []
        self._left_out: frozenset[TopicPartition] = frozenset()
        self._groups = GroupRefresher(mirror.name, settings, services)
        self._lasting = Lasting(memory)
        self._site = SiteTable(mirror.name, services.cluster_id, services.node_id) if settings.mirror_merge else None
        self._session: OutgoingSession | None = None
        # The progress of the partitions in the last session that had any. The status shows it until a new session
        # begins.
        self._former: dict[TopicPartition, SentPartition] = {}
        self._clients: list[Client] = []
        self._is_stopped = threading.Event()
        self._thread = threading.Thread(target=memory.run, args=[self._run], name=f"mirror-{mirror.name}", daemon=True)
        self._thread.start()

    async def stop(self) -> None:
        self._is_stopped.set()
        if self._clients:
            own, target = self._clients
            own.abandon()
            target.interrupt()  # it may complete its transaction, which would otherwise hold up the target's consumers
        self._groups.stop()
        threads = (self._thread, self._groups.thread)
        joining = OutsideThreads("mirror-stop", threads_max=len(threads), call_s_max=None)
        await asyncio.gather(*(joining.run(thread.join, STOP_TIMEOUT_S) for thread in threads))

    @property
    def problem(self) -> str:
        """Why the mirror does not copy, or ""."""
        return self._problem or self._lasting_error()

    def status(self) -> MirrorStatus:
        """The mirror's progress and problems. Partitions whose copying could not start are listed as stalled."""
        session = self._session  # the thread can replace it at any time
        partitions = self._former if session is None or not session.has_begun else dict(session.partitions)
        problem = self.problem
        stalled_s = self._settings.stalled_s(problem)
        found = {one: self._partition_status(one, sent, problem) for one, sent in partitions.items()}
        is_stuck = bool(problem) or time.monotonic() - self._lasting.round_ended_s > stalled_s
        # The mirror's topic pattern can take too long to match. The mirror's thread reports that, so ignore it here.
        with suppress(KafkaError):
            for topic in sent_topics(self._settings, self._services.metadata.image):
                for one in [(topic.name, each.partition) for each in topic.partitions]:
                    if one not in found and (is_stuck or one in self._left_out):
                        found[one] = PartitionStatus(one[1], STALLED, node_id=self._services.node_id)
        topics: dict[str, TopicStatus] = {}
        for one in sorted(found):
            topics.setdefault(one[0], TopicStatus(one[0], MirrorState.MIRRORING.name)).partitions.append(found[one])
        return MirrorStatus(
            self._mirror.name,
            node_id=self._services.node_id,
            refreshed_ms=self._refreshed_ms,
            problem=problem,
            warning=self._site.warning if self._site else "",
            skipped=[*self._skipped, *self._groups.skipped],
            topics=list(topics.values()),
        )

    def _lasting_error(self) -> str:
        """The text of an error that a client has been retrying for some seconds, or "".

        The status shows it early, because the client only raises it after its timeout."""
        for client in self._clients:
            if (failure := client.retrying) and time.monotonic() - failure.at_s > STALLED_AFTER_ERROR_S:
                return self._problem_text(failure.why)
        return ""

    def _partition_status(self, one: TopicPartition, sent: SentPartition, problem: str) -> PartitionStatus:
        state, refusal = MirrorState.MIRRORING.name, self._lasting.refusals.get(one)
        has_failed = bool(problem) and sent.position < sent.end
        if refusal is not None and not refusal.is_passing:
            state = MirrorState.FAILED.name
        elif refusal or has_failed or time.monotonic() - sent.advanced_s > self._settings.stalled_s(problem):
            state = STALLED
        reason = "" if refusal is None else refusal.why
        if not reason and sent.end <= sent.position < sent.high_watermark:
            reason = f"a transaction is open here. The records from offset {sent.end} on follow when it has ended"
        return PartitionStatus(
            one[1],
            state,
            node_id=self._services.node_id,
            end_offset=sent.position,
            source_end_offset=sent.high_watermark,
            lag=None if sent.end < 0 else max(0, sent.high_watermark - sent.position),
            behind_ms=self._behind_ms(sent, is_healthy=state == MirrorState.MIRRORING.name and not problem),
            lost_records=sent.offsets.lost_records + sent.lost,
            reason=reason,
        )

    def _behind_ms(self, sent: SentPartition, *, is_healthy: bool) -> int | None:
        """For how long the target has lacked records, or has not answered."""
        if sent.complete_s is None:
            return None if is_healthy else round((time.monotonic() - sent.advanced_s) * 1000)
        behind_s = time.monotonic() - sent.complete_s
        return 0 if behind_s < PROMPT_S and is_healthy else round(behind_s * 1000)

    def _run(self) -> None:
        run_on_any_core()
        failures = 0
        while not self._is_stopped.is_set():
            self._session = None
            try:
                self._copy_until_error()
            except (BatchRefused, MustReconnect):
                # Reset the backoff (1 is added below). Only the affected partition waits longer, and its status says
                # why.
                failures = -1
            except (ClientError, KafkaError, ProtocolError, OSError) as error:
                self._failed(str(error))
            except BaseException:
                logger.exception("the mirror %s has failed", self._mirror.name)
                self._failed("an internal error, see the log of the node")
            failures = 0 if self._session is not None and self._session.has_copied else failures + 1
            if self._session is not None and self._session.partitions:
                self._former = self._session.partitions
            longest_s = self._settings.mirror_failed_retry_max_backoff_ms / 1000
            self._is_stopped.wait(growing_pause_s(failures + 1, FIRST_RETRY_S, longest_s))

    def _copy_until_error(self) -> None:
        own, target = own_client(self._services, CLIENT_ID), Client(self._settings.bootstrap)
        self._clients = [own, target]
        begin = partial(MergingSession, self._site) if self._site else partial(OutgoingSession, self._mirror.name)
        self._session = begin(
            self._settings,
            own=own,
            target=target,
            image=lambda: self._services.metadata.image,
            is_stopped=self._is_stopped,
            lasting=self._lasting,
            former=self._former,
        )
        try:
            self._session.run(self._refreshed, self._groups.offer)
        finally:
            own.close()
            target.close()

    def _refreshed(self, skipped: list[Skipped]) -> None:
        assert self._session is not None
        self._skipped, self._left_out = skipped, self._session.left_out
        self._problem, self._refreshed_ms = "", self._services.clock.now_ms()

    def _failed(self, why: str) -> None:
        problem = self._problem_text(why)
        if problem != self._problem and not self._is_stopped.is_set():
            logger.warning("the mirror %s: %s. It tries again", self._mirror.name, problem)
            self._problem = problem

    def _problem_text(self, why: str) -> str:
        return f"copying to {','.join(self._settings.bootstrap_servers)} failed: {why}"


async def sync_now(
    name: str, settings: MirrorSettings, services: Services
) -> tuple[list[Skipped], dict[TopicPartition, int]]:
    """Copy everything but records once more, from any node. Returns what was skipped, and the ends of the topics.

    Raises ClientError or KafkaError."""
    skipped: list[Skipped] = []
    image = services.metadata.image
    partitions = [(topic.name, each.partition) for topic in sent_topics(settings, image) for each in topic.partitions]

    def skip(kind: str, what: str, why: str) -> None:
        skipped.append(Skipped(kind, what, why))

    def sync() -> dict[TopicPartition, int]:
        own, target = own_client(services, CLIENT_ID), Client(settings.bootstrap)
        try:
            table = {} if settings.mirror_merge else read_current_table(target, name, image)
            # Use the high watermarks, because acknowledged records behind an open transaction must be copied, too.
            ends = list_offsets(own, partitions, LATEST)
            if not settings.mirror_merge:
                send_schemas(name, settings, image, own, skip)
                topics = sorted({one[0] for one in partitions})
                copy_topic_settings(settings, describe_topics_configs(own, topics), skip, target)
                copy_all_but_topics(settings, topics, table, skip, own, target)
            return {one: found.offset for one, found in ends.items()}
        finally:
            own.close()
            target.close()

    ends = await in_daemon_thread(sync)
    return skipped, ends
