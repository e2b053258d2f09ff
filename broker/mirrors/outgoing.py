"""An outgoing mirror: copies topics of this cluster to a Kafka cluster, as a producer.

    partitions ──Fetch, read_committed──> committed_batches ──one transaction──> topics of the target, table of offsets

One node runs it, on a thread with a blocking client for each side. After a failure on either side, a new producer ends
the open transaction, reads the table of offsets, and goes on where the last committed transaction ended. If two nodes
run the mirror for a moment, the transactional id fences the former one.

| module | contents |
|---|---|
| `outgoing_copy.py` | one connection: which partitions it copies, and when it refreshes the rest |
| `outgoing_rounds.py` | the transactions with records |
| `outgoing_topics.py` | topics at the target, their settings, and where a copy begins |
| `outgoing_groups.py` | settings and translated offsets of groups |
| `outgoing_records.py` | committed records as batches of a producer |
| `outgoing_offsets.py` | the table of offsets |
"""

from __future__ import annotations

import asyncio
import logging
import threading
import time

from millstream.broker.client.client import Client, TopicPartition
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import STALLED, MirrorStatus, PartitionStatus, Skipped, TopicStatus
from millstream.broker.client.offsets import LATEST, list_offsets
from millstream.broker.client.transactional_producer import BatchRefused
from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.metadata import Mirror, MirrorState
from millstream.broker.metadata_log import uuid_text
from millstream.broker.mirrors.outgoing_copy import OutgoingCopy, copy_all_but_topics, sent_topics
from millstream.broker.mirrors.outgoing_offsets import read_table
from millstream.broker.mirrors.outgoing_rounds import Lasting, Refusal, SentPartition
from millstream.broker.mirrors.outgoing_topics import copy_topic_settings
from millstream.broker.mirrors.settings import CLIENT_ID, MirrorSettings
from millstream.broker.mirrors.sync_schemas import send_schemas
from millstream.broker.platform.core_sharing import run_on_any_core
from millstream.broker.services import Services
from millstream.broker.services.own_client import own_client
from millstream.protocol import KafkaError, ProtocolError

logger = logging.getLogger(__name__)

FIRST_RETRY_S = 0.5
STOP_TIMEOUT_S = 5.0
# A round waits for new records at most so long, so a partition without any does not count as behind.
PROMPT_S = 2.0


class Outgoing:
    """Runs from its creation until `stop`."""

    def __init__(self, mirror: Mirror, settings: MirrorSettings, services: Services) -> None:
        self._mirror = mirror
        self._settings = settings
        self._services = services
        self._problem = ""
        self._refreshed_ms: int | None = None
        # By what was checked. A list is replaced when the next check has ended.
        self._skipped: dict[str, list[Skipped]] = {"topics": [], "groups": []}
        self._lasting = Lasting()
        self._copy: OutgoingCopy | None = None
        # Those of the last connection that had some.
        self._former: dict[TopicPartition, SentPartition] = {}
        self._clients: list[Client] = []
        self._is_stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name=f"mirror-{mirror.name}", daemon=True)
        self._thread.start()

    async def stop(self) -> None:
        self._is_stopped.set()
        for client in self._clients:
            client.interrupt()
        await asyncio.get_running_loop().run_in_executor(None, self._thread.join, STOP_TIMEOUT_S)

    def status(self) -> MirrorStatus:
        """What is copied, and what is not."""
        copy = self._copy  # the thread can replace it at any time
        partitions = self._former if self._problem or copy is None or not copy.has_begun else dict(copy.partitions)
        topics: dict[str, TopicStatus] = {}
        for (name, index), sent in sorted(partitions.items()):
            topic = topics.setdefault(name, TopicStatus(name, MirrorState.MIRRORING.name))
            topic.partitions.append(self._partition_status(index, sent, self._lasting.refusals.get((name, index))))
        return MirrorStatus(
            self._mirror.name,
            node_id=self._services.node_id,
            refreshed_ms=self._refreshed_ms,
            problem=self._problem,
            skipped=[*self._skipped["topics"], *self._skipped["groups"]],
            topics=list(topics.values()),
        )

    def _partition_status(self, index: int, sent: SentPartition, refusal: Refusal | None) -> PartitionStatus:
        state = MirrorState.MIRRORING.name
        if refusal is not None and not refusal.is_passing:
            state = MirrorState.FAILED.name
        elif refusal is not None or time.monotonic() - sent.advanced_s > self._settings.stalled_s(self._problem):
            state = STALLED
        reason = "" if refusal is None else refusal.why
        if not reason and sent.end <= sent.position < sent.high_watermark:
            reason = f"a transaction is open here. The records from offset {sent.end} on follow when it has ended"
        return PartitionStatus(
            index,
            state,
            node_id=self._services.node_id,
            end_offset=sent.position,
            source_end_offset=sent.high_watermark,
            lag=None if sent.end < 0 else max(0, sent.high_watermark - sent.position),
            behind_ms=self._behind_ms(sent, is_healthy=state == MirrorState.MIRRORING.name),
            lost_records=sent.offsets.lost_records + sent.lost,
            reason=reason,
        )

    def _behind_ms(self, sent: SentPartition, *, is_healthy: bool) -> int | None:
        """For how long the target has lacked records, or has not answered."""
        if sent.complete_s is None:
            return None if is_healthy else round((time.monotonic() - sent.advanced_s) * 1000)
        behind_s = time.monotonic() - sent.complete_s
        return 0 if behind_s < PROMPT_S and not self._problem and is_healthy else round(behind_s * 1000)

    def _run(self) -> None:
        run_on_any_core()
        failures = 0
        while not self._is_stopped.is_set():
            self._copy = None
            try:
                self._copy_until_error()
            except BatchRefused:
                failures = -1  # only its partition waits longer each time, and its status has the reason
            except (ClientError, KafkaError, ProtocolError, OSError) as error:
                self._failed(str(error))
            except Exception:
                logger.exception("the mirror %s has failed", self._mirror.name)
                self._failed("an internal error, see the log of the node")
            failures = 0 if self._copy is not None and self._copy.has_copied else failures + 1
            if self._copy is not None and self._copy.partitions:
                self._former = self._copy.partitions
            longest_s = self._settings.mirror_failed_retry_max_backoff_ms / 1000
            self._is_stopped.wait(growing_pause_s(failures + 1, FIRST_RETRY_S, longest_s))

    def _copy_until_error(self) -> None:
        own, target = own_client(self._services, CLIENT_ID), Client(self._settings.bootstrap)
        self._clients = [own, target]
        self._copy = OutgoingCopy(
            self._mirror.name,
            self._settings,
            own=own,
            target=target,
            image=lambda: self._services.metadata.image,
            is_stopped=self._is_stopped,
            lasting=self._lasting,
            former=self._former,
        )
        try:
            self._copy.run(self._refreshed)
        finally:
            own.close()
            target.close()

    def _refreshed(self, checked: str, skipped: list[Skipped]) -> None:
        self._skipped[checked] = skipped
        self._problem, self._refreshed_ms = "", self._services.clock.now_ms()

    def _failed(self, why: str) -> None:
        problem = f"copying to {','.join(self._settings.bootstrap_servers)} failed: {why}"
        if problem != self._problem and not self._is_stopped.is_set():
            logger.warning("the mirror %s: %s. It tries again", self._mirror.name, problem)
            self._problem = problem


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
            table = {
                (topic, index): offsets
                for (topic, topic_id, index), offsets in read_table(target, name).items()
                if topic in image.topics_by_name and uuid_text(image.topics_by_name[topic].topic_id) == topic_id
            }
            # Not the last stable offsets: acknowledged records can wait behind an open transaction.
            ends = list_offsets(own, partitions, LATEST)
            send_schemas(name, settings, image, own, skip)
            copy_topic_settings(
                settings, describe_topics_configs(own, sorted({one[0] for one in partitions})), skip, target
            )
            copy_all_but_topics(settings, table, skip, own, target)
            return {one: found.offset for one, found in ends.items()}
        finally:
            own.close()
            target.close()

    ends = await asyncio.to_thread(sync)
    return skipped, ends
