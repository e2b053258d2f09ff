"""An outgoing mirror: copies topics of this cluster to a Kafka cluster, as a producer.

    partitions ──Fetch, read_committed──> committed_batches ──one transaction──> topics of the target, table of offsets

One node runs it, on a thread with a blocking client for each side. After a failure on either side, a new producer ends
the open transaction, reads the table of offsets, and goes on where the last committed transaction ended. If two nodes
run the mirror for a moment, the transactional id fences the former one.

| module | contents |
|---|---|
| `session.py` | one connection: which partitions it copies, and when it refreshes the rest |
| `target.py` | the client of the target, which refuses other clusters |
| `rounds.py` | the transactions with records |
| `sent_topics.py` | which topics it sends |
| `topics.py` | topics at the target, their settings, and where a copy begins |
| `groups.py` | settings and translated offsets of groups, on a second thread |
| `records.py` | committed records as batches of a producer |
| `offsets.py`, `table_topic.py` | the table of offsets, and the checks that its topic lasts |
| `merging.py`, `site_table.py` | what differs if many sites write the same topics |
| `former_names.py` | what a renamed site has sent before |
| `reporting.py` | what a site tells its centre about itself |
| `progress.py`, `backlog.py` | how far it has sent, what waits and what is lost, also without the target |
| `holds.py`, `disk_use.py` | on every node: unsent records do not expire, and health warns before they fill the disk |
"""

from __future__ import annotations

import asyncio
import logging
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, suppress
from functools import partial

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError, Unreachable
from millstream.broker.client.mirrors import STALLED, MirrorStatus, PartitionStatus, SentEnds, Skipped, TopicStatus
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.sites import SITE_TOPICS
from millstream.broker.client.transactional_producer import BatchRefused
from millstream.broker.config import MIN_ISR
from millstream.broker.controller.mirrors import Change, settings_checksum
from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.event_loop.slices import Steps
from millstream.broker.extensions.mirrors.daemon_thread import in_daemon_thread
from millstream.broker.extensions.mirrors.faults import fault_finding, is_fault, unmatched_patterns
from millstream.broker.extensions.mirrors.first_contact import adopt_cluster, require_other_cluster
from millstream.broker.extensions.mirrors.outgoing.backlog import Backlog, Waiting
from millstream.broker.extensions.mirrors.outgoing.groups import GroupRefresher, copy_all_but_topics
from millstream.broker.extensions.mirrors.outgoing.merging import MergingSession
from millstream.broker.extensions.mirrors.outgoing.offsets import read_current_table
from millstream.broker.extensions.mirrors.outgoing.reporting import Reporter
from millstream.broker.extensions.mirrors.outgoing.rounds import Lasting, MustReconnect, SentPartition
from millstream.broker.extensions.mirrors.outgoing.sent_topics import sent_topics
from millstream.broker.extensions.mirrors.outgoing.session import LEFT_ALONE, OutgoingSession
from millstream.broker.extensions.mirrors.outgoing.site_table import SiteTable
from millstream.broker.extensions.mirrors.outgoing.target import Target
from millstream.broker.extensions.mirrors.outgoing.topics import copy_topic_settings, partition_counts
from millstream.broker.extensions.mirrors.own_client import own_client
from millstream.broker.extensions.mirrors.sync.registries import require_no_own_schemas, send_schemas
from millstream.broker.extensions.mirrors.sync.remarks import adding_to, name_first
from millstream.broker.extensions.mirrors.sync.setting_rules import EXCLUDED
from millstream.broker.extensions.mirrors.transfer_sizes import MirrorMemory
from millstream.broker.handler_support import Services
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.metadata import MetadataImage, Mirror, MirrorState
from millstream.broker.metadata_log import uuid_text
from millstream.broker.operations.mirror_settings import (
    CLIENT_ID,
    PROMPT_S,
    STALLED_AFTER_ERROR_S,
    MirrorSettings,
    topic_matcher,
)
from millstream.broker.platform.cores import run_on_any_core
from millstream.broker.platform.outside_threads import OutsideThreads
from millstream.protocol import KafkaError, ProtocolError, TopicPartition

logger = logging.getLogger(__name__)

FIRST_RETRY_S = 0.5
STOP_TIMEOUT_S = 5.0
# How long the checks at the target's first answer may take.
ADOPTION_S_MAX = 120.0
# How long a mirror waits for the listeners of its starting node before that is a problem, and how often it tries.
START_S_MAX = 30.0
START_RETRY_S = 0.1


class Outgoing:
    """An outgoing mirror with its thread. It runs from its creation until `stop`."""

    def __init__(
        self,
        mirror: Mirror,
        settings: MirrorSettings,
        services: Services,
        memory: MirrorMemory,
        change: Callable[[Change], Awaitable[object]],
    ) -> None:
        self._change, self._loop = change, asyncio.get_running_loop()
        self._mirror = mirror
        self._settings = settings
        self._services = services
        self._problem = ""
        # Whether `_problem` lasts until an operator acts.
        self._has_fault = False
        # The patterns that seem to be misspelled at the last check of the topics, with reasons.
        self._misspelled: list[Skipped] = []
        self._refreshed_ms: int | None = None
        # The topics, partitions and settings that could not be copied at the last check of the topics, with reasons.
        self._skipped: list[Skipped] = []
        self._left_out: frozenset[TopicPartition] = frozenset()
        self._blocked: frozenset[TopicPartition] = frozenset()
        self._groups = GroupRefresher(mirror.name, settings, services)
        self._site = SiteTable(mirror.name, services.cluster_id, services.node_id) if settings.mirror_merge else None
        self._backlog = Backlog(mirror, settings, services, change, self._complete_s)
        self._reporter = None if self._site is None else Reporter(self._site, settings, services)
        self._lasting = Lasting(memory)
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
        await self._backlog.stop()
        if self._reporter is not None:
            await self._reporter.stop()
        threads = (self._thread, self._groups.thread)
        joining = OutsideThreads("mirror-stop", threads_max=len(threads), call_s_max=None)
        await asyncio.gather(*(joining.run(thread.join, STOP_TIMEOUT_S) for thread in threads))

    @property
    def problem(self) -> str:
        """Why the mirror does not copy, or ""."""
        return self._problem or self._lasting_error()

    @property
    def is_stalled(self) -> bool:
        """Whether the mirror cannot reach its target, or cannot yet begin to copy records that wait."""
        return bool(self.problem) or any(map(self._has_lag, self._left_out - self._blocked))

    def findings(self) -> Iterator[Finding]:
        name = self._mirror.name
        if self._has_fault or self._misspelled:
            yield fault_finding(name)
        if failed := self._failed_partitions():
            yield Finding(
                Kind.MIRROR_FAILED,
                Severity.WARNING,
                f"Mirror {name} cannot send some records to its target",
                "This says why, and what to do:",
                partitions=tuple(f"{topic}-{index}" for topic, index in failed),
                count=len(failed),
                command=f"millstream mirrors status {name}",
            )
        if self._site is not None and self._site.twin:
            yield Finding(
                Kind.MIRROR_NAME_USED_TWICE,
                Severity.WARNING,
                f"Another site also sends under the name of mirror {name}",
                "The records of both arrive, but the centre cannot tell them apart. This says what to do:",
                command=f"millstream mirrors status {name}",
            )
        yield from self._backlog.findings()

    def status(self) -> Steps[MirrorStatus]:
        """The mirror's progress and problems. It lists every partition that should be sent."""
        session = self._session  # the thread can replace it at any time
        table_end_offset = -1 if session is None else session.table_end_offset
        yield from self._backlog.measure()
        problem = self.problem
        topics: dict[str, TopicStatus] = {}
        for one, waiting in sorted(self._backlog.partitions.items()):
            yield
            topic = topics.setdefault(one[0], TopicStatus(one[0], MirrorState.MIRRORING.name))
            topic.partitions.append(self._partition_status(one, waiting, problem))
        return MirrorStatus(
            self._mirror.name,
            node_id=self._services.node_id,
            refreshed_ms=self._refreshed_ms,
            problem=problem,
            fault=self._fault(),
            warning=self._site.warning if self._site else "",
            skipped=[*self._misspelled, *self._skipped, *self._groups.skipped],
            topics=list(topics.values()),
            sent=self.sent_ends(),
            table_end_offset=table_end_offset,
        )

    async def store_progress(self) -> None:
        await self._backlog.store()

    def sent_ends(self) -> SentEnds:
        found = SentEnds(settings_checksum(self._mirror))
        for (topic_id, index), progress, *_ in self._backlog.partitions.values():
            if progress is not None:
                found.ends.setdefault(uuid_text(topic_id), {})[index] = progress.offset, progress.leader_epoch
        return found

    def _failed_partitions(self) -> list[TopicPartition]:
        refused = filter(self._has_failed, list(self._lasting.refusals))
        return sorted({*refused, *filter(self._has_lag, self._blocked)})

    def _fault(self) -> str:
        """The reason for the first finding that fails the health check, or ""."""
        if self._has_fault:
            return self._problem
        for topic, index in self._failed_partitions():
            reasons = (remark.why for remark in self._skipped if remark.name in (topic, f"{topic}-{index}"))
            why = self._reason((topic, index), None) or next(reasons, "the target refuses it")
            return f"{topic}-{index}: {why}"
        for remark in self._misspelled:
            return f"{remark.name}: {remark.why}"
        return "records were deleted before they were sent" if any(self._backlog.findings()) else ""

    def _sent(self, one: TopicPartition) -> SentPartition | None:
        session = self._session  # the thread can replace it at any time
        return (self._former if session is None or not session.has_begun else session.partitions).get(one)

    def _complete_s(self, one: TopicPartition) -> float | None:
        return None if (sent := self._sent(one)) is None else sent.complete_s

    def _has_lag(self, one: TopicPartition) -> bool:
        return (waiting := self._backlog.partitions.get(one)) is not None and bool(waiting.lag)

    def _has_failed(self, one: TopicPartition) -> bool:
        """Whether a partition needs an operator."""
        refusal, waiting = self._lasting.refusals.get(one), self._backlog.partitions.get(one)
        if refusal is None or refusal.is_passing or waiting is None:
            return False
        stored = self._backlog.progress.stored(waiting.key)
        passed_offset = max(waiting.start_offset, 0 if stored is None else stored.skipped_end_offset)
        return not 0 <= refusal.record_offset < passed_offset

    def _lasting_error(self) -> str:
        """The text of an error that a client has been retrying for some seconds, or "".

        The status shows it early, because the client only raises it after its timeout."""
        for client in self._clients:
            if (failure := client.retrying) and time.monotonic() - failure.at_s > STALLED_AFTER_ERROR_S:
                return self._problem_text(failure.why)
        return ""

    def _partition_status(self, one: TopicPartition, waiting: Waiting, problem: str) -> PartitionStatus:
        sent = self._sent(one)
        state = self._state(one, waiting, sent, problem)
        has_begun = self._backlog.progress.has_begun(waiting.key) and one not in self._left_out
        return PartitionStatus(
            one[1],
            state,
            node_id=self._services.node_id,
            end_offset=waiting.next_offset if has_begun else -1,
            source_end_offset=waiting.end_offset,
            lag=waiting.lag,
            behind_ms=self._behind_ms(waiting, is_healthy=state == MirrorState.MIRRORING.name and not problem),
            bytes_copied=self._lasting.bytes_copied[waiting.key],
            lost_records=waiting.lost_records,
            unaccepted_records=self._backlog.unaccepted_records(waiting),
            reason=self._reason(one, sent),
        )

    def _state(self, one: TopicPartition, waiting: Waiting, sent: SentPartition | None, problem: str) -> str:
        if self._has_failed(one):
            return MirrorState.FAILED.name
        advanced_s = self._lasting.round_ended_s if sent is None else sent.advanced_s
        is_idle = time.monotonic() - advanced_s > self._settings.stalled_s(problem)
        may_wait = waiting.lag != 0
        # A partition without lag or problem is not stalled, even if no round has served it lately.
        if (problem and (may_wait or is_idle)) or (may_wait and is_idle):
            return STALLED
        return STALLED if one in self._lasting.refusals or one in self._left_out else MirrorState.MIRRORING.name

    def _reason(self, one: TopicPartition, sent: SentPartition | None) -> str:
        if (refusal := self._lasting.refusals.get(one)) is None:
            if sent is not None and sent.end <= sent.position < sent.high_watermark:
                return f"a transaction is open here. The records from offset {sent.end} on follow when it has ended"
            return ""
        if refusal.record_offset < 0:
            return refusal.why
        skip = f"millstream mirrors skip {self._mirror.name} {one[0]}:{one[1]} {refusal.record_offset}"
        return (
            f"the target refuses the record at offset {refusal.record_offset}: {refusal.why.rstrip('.')}. Change the "
            f"target's topic so that it accepts the record, or go on without it: `{skip}`"
        )

    def _behind_ms(self, waiting: Waiting, *, is_healthy: bool) -> int | None:
        """For how long the target has lacked records."""
        if waiting.progress is None or waiting.progress.behind_since_ms is None:
            return None if waiting.lag is None else 0
        behind_ms = max(0, self._services.clock.now_ms() - waiting.progress.behind_since_ms)
        return 0 if behind_ms < PROMPT_S * 1000 and is_healthy else behind_ms

    def _run(self) -> None:
        run_on_any_core()
        self._wait_for_own_node()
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
                self._failed(str(error), has_fault=is_fault(error))
                if isinstance(error, Unreachable) and self._session is not None and not self._session.has_begun:
                    self._lasting.note_outage()
            except BaseException:
                logger.exception("the mirror %s has failed", self._mirror.name)
                self._failed("an internal error, see the log of the node")
            failures = 0 if self._session is not None and self._session.has_copied else failures + 1
            if self._session is not None and self._session.partitions:
                self._former = self._session.partitions
            first_s = self._settings.fetch_backoff_ms / 1000 if self._settings.mirror_merge else FIRST_RETRY_S
            longest_s = self._settings.mirror_failed_retry_max_backoff_ms / 1000
            self._is_stopped.wait(growing_pause_s(failures + 1, first_s, longest_s))

    def _wait_for_own_node(self) -> None:
        """A node starts its mirrors before its listeners."""
        until_s = time.monotonic() + START_S_MAX
        while time.monotonic() < until_s:
            try:
                with closing(own_client(self._services, CLIENT_ID, timeout_s=STOP_TIMEOUT_S)) as own:
                    own.any()
            except Unreachable:
                if not self._is_stopped.wait(START_RETRY_S):
                    continue
            except (ClientError, KafkaError, ProtocolError, OSError):
                pass  # the first session reports it
            return

    def _copy_until_error(self) -> None:
        own = own_client(self._services, CLIENT_ID)
        target = Target(self._mirror.name, self._settings, self._services.metadata.image)
        self._clients = [own, target]
        begin = partial(MergingSession, self._site) if self._site else partial(OutgoingSession, self._mirror.name)
        self._session = begin(
            self._settings,
            own=own,
            target=target,
            image=lambda: self._services.metadata.image,
            is_stopped=self._is_stopped,
            lasting=self._lasting,
            progress=self._backlog.progress,
            former=self._former,
        )
        with closing(own), closing(target):
            if self._may_send_to(target):
                self._require_no_own_schemas(own)
                self._session.run(self._refreshed, self._groups.offer)

    def _require_no_own_schemas(self, own: Client) -> None:
        """A site that this check stops still reports, so that its centre does not take it for switched off."""
        try:
            require_no_own_schemas(self._services, self._mirror, own)
        except KafkaError:
            # The first refusal is not in the report yet, which would say that all is well.
            if isinstance(self._session, MergingSession) and self._site is not None and self._site.report.failing:
                with suppress(ClientError, KafkaError):  # the status goes on showing the refusal
                    self._session.send_only_report()
            raise

    def _may_send_to(self, target: Target) -> bool:
        """False if the target answers for the first time or was accepted, and the mirror restarts with its id."""
        target.retry(target.any)
        cluster_id = target.cluster_id
        require_other_cluster(self._services, self._settings, cluster_id)
        if cluster_id in ("", self._mirror.source_cluster_id):
            return True
        adoption = adopt_cluster(self._services, self._mirror, self._settings, cluster_id, self._change)
        asyncio.run_coroutine_threadsafe(adoption, self._loop).result(ADOPTION_S_MAX)  # noqa: TID251
        return False

    def _refreshed(self, skipped: list[Skipped]) -> None:
        assert self._session is not None
        # Each cluster has its own min.insync.replicas, so that difference needs no attention. `sync` still lists it.
        self._skipped = [each for each in skipped if not (each.name.startswith(f"{MIN_ISR} ") and EXCLUDED in each.why)]
        self._left_out, self._blocked = self._session.left_out, frozenset(self._session.blocked)
        self._misspelled = _misspelled(self._settings, self._services.metadata.image)
        self._has_fault = False
        self._problem, self._refreshed_ms = "", self._services.clock.now_ms()

    def _failed(self, why: str, *, has_fault: bool = False) -> None:
        problem = self._problem_text(why)
        if problem != self._problem and not self._is_stopped.is_set():
            logger.warning("the mirror %s: %s. It tries again", self._mirror.name, problem)
            self._problem, self._has_fault = problem, has_fault

    def _problem_text(self, why: str) -> str:
        return f"copying to {','.join(self._settings.bootstrap_servers)} failed: {why}"


def _misspelled(settings: MirrorSettings, image: MetadataImage) -> list[Skipped]:
    """The patterns of a merging mirror that match no topic, while no mirror copies some topic of an application.

    Without such a topic, nothing is left out, and the named one may be created later. Raises KafkaError."""
    if not settings.mirror_merge or not (patterns := unmatched_patterns(settings, image.topics_by_name)):
        return []
    matchers = [topic_matcher(mirror.settings) for mirror in image.mirrors.values() if mirror.is_outgoing]
    unsent = sorted(
        name
        for name, topic in image.topics_by_name.items()
        if not name.startswith("_") and not SITE_TOPICS.fullmatch(name) and topic.topic_id not in image.mirror_topics
        if not any(matches(name) for matches in matchers)
    )
    if not unsent:
        return []
    why = f"no topic matches it, and no mirror sends {name_first(unsent)}. Correct the name, or create the topic"
    return [Skipped("pattern", pattern, why) for pattern in patterns]


async def sync_now(
    status: MirrorStatus, settings: MirrorSettings, services: Services
) -> tuple[list[Skipped], dict[TopicPartition, int] | None]:
    """Copy everything but records once more, from any node. Returns what was skipped, and the ends of the topics.

    The ends are None if the target may lack what `status` counts as sent. Raises ClientError or KafkaError."""
    skipped: list[Skipped] = []
    name, image = status.name, services.metadata.image
    partitions = [
        (topic.name, each.partition) for topic in sent_topics(settings.texts, image) for each in topic.partitions
    ]
    left_alone = {each.name for each in status.skipped if each.why == LEFT_ALONE}
    skip = adding_to(skipped)

    def sync() -> dict[TopicPartition, int] | None:
        with closing(own_client(services, CLIENT_ID)) as own, closing(Target(name, settings, image)) as target:
            table = {} if settings.mirror_merge else read_current_table(target, name, image)
            # Use the high watermarks, because acknowledged records behind an open transaction must be copied, too.
            ends = end_offsets(own, partitions)
            if not settings.mirror_merge:
                send_schemas(name, settings, image, own, skip)
                topics = sorted({one[0] for one in partitions} - left_alone)
                copy_topic_settings(settings, describe_topics_configs(own, topics), skip, target)
                copy_all_but_topics(settings, topics, table, skip, own, target)
            return ends if _has_table_of(status, target, settings) else None

    ends = await in_daemon_thread(sync)
    return skipped, ends


def _has_table_of(status: MirrorStatus, target: Client, settings: MirrorSettings) -> bool:
    """A restored target has a shorter table, which a quiet mirror notices only at its next refresh."""
    has_sent = any(partition.end_offset > 0 for topic in status.topics for partition in topic.partitions)
    if status.table_end_offset is None or not has_sent:
        return True
    table = settings.table_topic(status.name), 0
    if status.table_end_offset < 0 or not partition_counts(target, [table[0]]):
        return False
    return end_offsets(target, [table])[table] >= status.table_end_offset
