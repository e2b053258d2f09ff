"""The periodic refresh of a mirror: finds new topics at the source, and copies settings, groups, ACLs and schemas.

One node does this for a mirror. `SYNCS` has the functions that it calls each time, after the copies of new topics were
created. Each is `async def f(run: MirrorRun) -> None`. If one raises, the others still run, and the status says why.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from contextlib import suppress
from zlib import crc32

from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import LATE, Skipped
from millstream.broker.controller.mirrors import TOPICS_MAX, AddMirroredTopics, SetTopicState, SourceTopic
from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.event_loop.task_failures import note_failure, note_success, raise_if_stopping
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.extensions.mirrors.faults import is_fault, unmatched_patterns
from millstream.broker.extensions.mirrors.first_contact import adopt_cluster
from millstream.broker.extensions.mirrors.incoming.link import Link, require_same_cluster
from millstream.broker.extensions.mirrors.incoming.origins import FROM_HERE, find_own
from millstream.broker.extensions.mirrors.incoming.partition_states import CREATED_AGAIN, DELETED, Report
from millstream.broker.extensions.mirrors.incoming.resuming import RESTORED_TOPIC, resume_failed, resume_restored
from millstream.broker.extensions.mirrors.source import ABSENT, SourceMetadata, connection_problem
from millstream.broker.extensions.mirrors.sync.acls import sync_acls
from millstream.broker.extensions.mirrors.sync.context import MirrorRun, copies_of, is_another
from millstream.broker.extensions.mirrors.sync.groups import sync_group_offsets, sync_group_settings, sync_share_groups
from millstream.broker.extensions.mirrors.sync.registries import FAILURES, sync_schemas
from millstream.broker.extensions.mirrors.sync.remarks import name_first
from millstream.broker.extensions.mirrors.sync.steps import sync_cluster_settings, sync_unselected_state
from millstream.broker.extensions.mirrors.sync.topics import sync_partitions, sync_topic_settings
from millstream.broker.extensions.mirrors.verify.checks import sync_late_records
from millstream.broker.handler_support import Services
from millstream.broker.metadata import MetadataImage, MirrorState, MirrorTopic, StateKind
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol.errors import KafkaError, ProtocolError
from millstream.protocol.messages.metadata import MetadataResponseTopic

logger = logging.getLogger(__name__)

# The functions that each refresh calls, in this order. Schemas come last: copying thousands takes minutes, and a
# client that needs one earlier gets it on demand.
SYNCS = (
    sync_partitions,
    sync_topic_settings,
    sync_group_settings,
    sync_group_offsets,
    sync_share_groups,
    sync_acls,
    sync_cluster_settings,
    sync_unselected_state,
    sync_schemas,
)
# Those for a mirror that `copies_only_topics`.
SYNCS_OF_TOPICS = (sync_partitions, sync_topic_settings, sync_schemas)
# If a function of SYNCS fails, the status lists a skipped item with the name ALL. Its kind comes from the function's
# name, such as GROUP_OFFSETS for `sync_group_offsets`.
GROUP_OFFSETS, SHARE_GROUPS = "group offsets", "share groups"
ALL = "all"


def runner_of(image: MetadataImage, name: str) -> int:
    """The node that refreshes this mirror. -1 if none is active."""
    active = sorted(node_id for node_id, broker in image.brokers.items() if broker.is_active)
    return active[crc32(name.encode()) % len(active)] if active else -1


class Refresher:
    """Refreshes a mirror until it is stopped."""

    def __init__(self, link: Link, services: Services, report: Report) -> None:
        self.skipped: list[Skipped] = []
        self.problem = ""
        # What fails the health check until an operator acts, or "".
        self.fault = ""
        self.refreshed_ms: int | None = None
        self._link = link
        self._services = services
        self._report = report
        # Topics that the source lacked in the last refresh. A topic only counts as deleted if it is missing twice in a
        # row.
        self._absent: frozenset[str] = frozenset()
        self._is_due = asyncio.Event()
        link.source.forget()
        self._task = start_task(self._repeat(), TaskKind.VITAL, name="mirror-refresh")

    async def stop(self) -> None:
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    def hurry(self) -> None:
        """Begin the next refresh without a pause."""
        self._is_due.set()

    async def _repeat(self) -> None:
        failures = 0
        loop, settings = asyncio.get_running_loop(), self._link.settings
        while True:
            pause_s = settings.mirror_metadata_refresh_interval_ms / 1000
            self._is_due.clear()
            try:
                is_complete = await self.refresh()
                note_success(loop, "refresh of mirrors", self._link.name)
                failures = 0 if is_complete else failures + 1
            except BaseException as error:  # the loop retries after any error, and the status shows it
                raise_if_stopping(error)
                if not isinstance(error, ClientError | KafkaError | ProtocolError | OSError):
                    note_failure(loop, "refresh of mirrors", error, self._link.name)
                    logger.exception("refreshing the mirror %s failed", self._link.name)
                self.problem = connection_problem(error, settings)
                self.fault = self.problem if is_fault(error) else ""
                failures += 1
            if failures:
                pause_s = growing_pause_s(failures, settings.fetch_backoff_ms / 1000, pause_s)
            with suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._is_due.wait()

    async def refresh(self) -> bool:
        """Run one refresh. Returns False if it should be repeated soon. Raises ClientError or KafkaError."""
        link, image = self._link, self._services.metadata.image
        metadata = await link.source.metadata()
        if metadata.cluster_id and not link.mirror.source_cluster_id:
            await adopt_cluster(self._services, link.mirror, link.settings, metadata.cluster_id, self._report)
            return True
        try:
            require_same_cluster(link.mirror, metadata)
        except ClientError as error:
            await self._fail(self._following(image), str(error))
            raise
        wanted = wanted_topics(link.settings, metadata)
        skipped = await mirror_new_topics(link, metadata, new_topics(link.name, wanted, image), image, self._report)
        skipped += hidden_topics(link.settings, metadata)
        await self._find_deleted(metadata)
        run = MirrorRun(link.mirror, link.settings, self._services, link.source, wanted, skipped)
        try:
            is_complete = await resume_restored(run, self._report)
        except FAILURES as error:
            run.skip(RESTORED_TOPIC, ALL, f"the comparison with the source has failed: {error}")
            is_complete = False
        try:
            await resume_failed(run, self._report)
        except FAILURES as error:
            run.skip("failed copies", ALL, str(error))
        await copy_the_rest(run)
        try:
            await sync_late_records(run)
        except FAILURES as error:
            run.skip(LATE, ALL, f"nobody knows if there are any: {error}")
        fault = ""
        if link.settings.copies_only_topics:
            fault = _fault_of_topics(run, metadata)
            is_complete &= not run.errors
        self.skipped, self.problem, self.fault = run.skipped, "", fault
        self.refreshed_ms = self._services.clock.now_ms()
        return is_complete

    def _following(self, image: MetadataImage) -> dict[str, MirrorTopic]:
        """The copies that still follow the source, by name."""
        copies = copies_of(image, self._link.name)
        return {name: topic for name, topic in copies.items() if topic.copies(StateKind.RECORDS)}

    async def _find_deleted(self, metadata: SourceMetadata) -> None:
        """Fail the copies of topics that were deleted at the source, or deleted and created again.

        Their copies are never deleted."""
        image = self._services.metadata.image
        following = self._following(image)
        absent = frozenset(
            name for name in following if name not in metadata.topics and metadata.hidden.get(name, ABSENT[0]) in ABSENT
        )
        await self._fail({name: following[name] for name in absent & self._absent}, DELETED)
        self._absent = absent
        replaced = {
            name: topic
            for name, topic in copies_of(image, self._link.name).items()
            if name in following or (topic.state, topic.reason) == (MirrorState.FAILED, DELETED)
            if name in metadata.topics and is_another(topic, metadata.topics[name])
        }
        await self._fail(replaced, CREATED_AGAIN)

    async def _fail(self, topics: Mapping[str, MirrorTopic], reason: str) -> None:
        if topics:
            ids = [topic.topic_id for topic in topics.values()]
            await self._report(SetTopicState(self._link.name, ids, MirrorState.FAILED, reason))


async def copy_the_rest(run: MirrorRun) -> None:
    """Copy partition counts, settings, groups, ACLs and schemas. Anything not copied is added to `run.skipped`."""
    for sync in SYNCS_OF_TOPICS if run.settings.copies_only_topics else SYNCS:
        try:
            await sync(run)
        except FAILURES as error:
            run.errors.append(error)
            run.skip(sync.__name__.removeprefix("sync_").replace("_", " "), ALL, str(error))


def _fault_of_topics(run: MirrorRun, metadata: SourceMetadata) -> str:
    """Why a mirror that copies only topics lacks one, or its settings or schemas, until an operator acts. Or "".

    Such a mirror runs at a site, where nobody reads its remarks."""
    for pattern in unmatched_patterns(run.settings, list(map(run.settings.source_name, metadata.topics))):
        run.skip("topic", pattern, "the source has no such topic, or the login may not read it")
    for remark in run.skipped:
        if remark.kind in ("topic", "topic settings") and remark.name != ALL:
            return f"{remark.kind} {remark.name}: {remark.why}"
    return next(map(str, filter(is_fault, run.errors)), "")


def wanted_topics(settings: MirrorSettings, metadata: SourceMetadata) -> dict[str, MetadataResponseTopic]:
    """The topics that the mirror copies, by the names of the copies. Raises KafkaError if matching takes too long."""
    return {
        name: topic
        for name, topic in metadata.topics.items()
        if not topic.is_internal and settings.includes_topic(topic.name or "")
    }


def new_topics(
    mirror: str, wanted: Mapping[str, MetadataResponseTopic], image: MetadataImage
) -> dict[str, MetadataResponseTopic]:
    """The topics in `wanted` that this mirror does not copy yet."""
    copies = copies_of(image, mirror)
    return {name: topic for name, topic in wanted.items() if name not in copies}


async def mirror_new_topics(
    link: Link, metadata: SourceMetadata, new: Mapping[str, MetadataResponseTopic], image: MetadataImage, report: Report
) -> list[Skipped]:
    """Start to mirror those new topics that did not come from this cluster. Returns what was skipped."""
    own = await find_own(image, metadata.cluster_id, new, link.source.ask)
    refusals = await create_mirrored_topics(
        link.name, {name: new[name] for name in new if name not in own}, image, report
    )
    skipped = [Skipped("topic", name, why) for name, why in refusals.items()]
    if own:
        skipped.append(Skipped("topic", name_first(sorted(map(link.settings.source_name, own))), FROM_HERE))
    return skipped


def hidden_topics(settings: MirrorSettings, metadata: SourceMetadata) -> list[Skipped]:
    return [
        Skipped("topic", name, f"the source does not show it ({code.name})")
        for name, code in metadata.hidden.items()
        if settings.includes_topic(settings.source_name(name))
    ]


async def create_mirrored_topics(
    mirror: str,
    new: Mapping[str, MetadataResponseTopic],
    image: MetadataImage,
    report: Report,
    *,
    existing: bool = False,
) -> dict[str, str]:
    """Create the mirrored topics for new topics. Returns the topics that were refused, with the reason.

    With `existing`, a local topic that already has the name becomes the mirrored topic."""
    deleted = image.mirrors[mirror].deleted_topics if mirror in image.mirrors else frozenset()
    refusals: dict[str, str] = {}
    missing = []
    for name, topic in new.items():
        if name in deleted:
            refusals[name] = "it was promoted, and then deleted here. To copy it again, create another mirror"
        else:
            partitions = sorted(topic.partitions, key=lambda partition: partition.partition_index)
            missing.append(SourceTopic(name, topic.topic_id, [partition.leader_epoch for partition in partitions]))
    for start in range(0, len(missing), TOPICS_MAX):
        refusals |= await report(AddMirroredTopics(mirror, missing[start : start + TOPICS_MAX], existing))
    return refusals
