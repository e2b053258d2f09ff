"""The mirrors of a node: one `Link` for each, with the partitions that this node leads."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from millstream.broker.cluster import ControllerChannel
from millstream.broker.config import ConfigError
from millstream.broker.controller.mirrors import Change, Refusals, unknown_mirror
from millstream.broker.event_loop.slices import Steps, finish
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.extensions.mirrors.changes import request_change
from millstream.broker.extensions.mirrors.faults import fault_finding
from millstream.broker.extensions.mirrors.incoming.link import Link
from millstream.broker.extensions.mirrors.incoming.mirrored_partition import MirroredPartition
from millstream.broker.extensions.mirrors.incoming.refresh import Refresher, runner_of
from millstream.broker.extensions.mirrors.incoming.rewinder import Rewinder
from millstream.broker.extensions.mirrors.outgoing.holds import Holds
from millstream.broker.extensions.mirrors.transfer_sizes import MirrorMemory
from millstream.broker.handler_support import Services
from millstream.broker.health.background import service_finding
from millstream.broker.health.findings import Finding
from millstream.broker.metadata import MetadataDelta, MetadataImage, Mirror
from millstream.broker.operations.mirror_settings import MirrorSettings, parse_settings, require_named_token
from millstream.broker.partition import Partition
from millstream.broker.platform.memory import UNLIMITED, MemoryShares
from millstream.protocol.errors import ErrorCode, KafkaError

if TYPE_CHECKING:
    from millstream.broker.extensions.mirrors.outgoing.outgoing_mirror import Outgoing

logger = logging.getLogger(__name__)


class Mirrors:
    """Runs the mirrors on this node. Created when the first mirror appears in the metadata or is being created."""

    def __init__(
        self,
        services: Services,
        channel: ControllerChannel,
        wait_applied: Callable[[int], Awaitable[None]],
        memory: MemoryShares = UNLIMITED,
    ) -> None:
        self.services = services
        self.links: dict[str, Link] = {}
        self.refreshers: dict[str, Refresher] = {}
        # Mirrors that copy topics of this cluster to another one, with their settings. This node runs some of them.
        self.outgoing: dict[str, MirrorSettings] = {}
        self.senders: dict[str, Outgoing] = {}
        # Mirrors whose settings cannot be used on this node, and why.
        self.problems: dict[str, str] = {}
        self._memory = MirrorMemory(memory)
        self._rewinder = Rewinder(services)
        self._channel = channel
        self._wait_applied = wait_applied
        self._stopping: set[asyncio.Task[None]] = set()
        self._is_stopped = False
        self._partitions_changed = asyncio.Event()
        self._holds = Holds(services, lambda name: self.senders[name].sent_ends() if name in self.senders else None)
        services.partitions.on_leadership(self._leadership_changed)
        services.metadata.subscribe(self._metadata_updated)
        for name in services.metadata.image.mirrors:
            finish(self._open(name))
        finish(self._choose_runners(services.metadata.image))

    def known(self, name: str) -> Mirror:
        """The mirror with this name. Raises KafkaError if there is none."""
        image = self.services.metadata.image
        if name not in image.mirrors:
            raise unknown_mirror(image, name)
        return image.mirrors[name]

    def link(self, name: str) -> Link:
        """The link of a mirror. Raises KafkaError if this node cannot use the mirror, or not yet."""
        if name not in self.links:
            raise KafkaError(ErrorCode.INVALID_REQUEST, self.problems.get(name, "the mirror is being changed"))
        return self.links[name]

    async def change(self, change: Change) -> Refusals:
        """See `request_change`."""
        return await request_change(self._channel, self._wait_applied, change)

    async def wait_until(self, condition: Callable[[], bool], timeout_s: float) -> None:
        """Returns when the metadata about copied partitions meet the condition, or when the time is up."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    self._partitions_changed.clear()
                    await self._partitions_changed.wait()

    def findings(self) -> Iterator[Finding]:
        """The mirrors that cannot copy, or have lost records. Their status has the error, which can name topics."""
        node_id, mirrors = self.services.node_id, self.services.metadata.image.mirrors
        stalled = [(name, "from its source") for name, link in self.links.items() if link.is_stalled()]
        stalled += [(name, "to its target") for name, each in self.senders.items() if each.is_stalled]
        stalled += [(name, "to its target") for name in self.problems if name in mirrors and mirrors[name].is_outgoing]
        for name, direction in stalled:
            if name in mirrors:
                servers = mirrors[name].settings["bootstrap.servers"]
                yield service_finding(
                    node_id,
                    f"cannot copy the records of mirror {name} {direction} at {servers}",
                    "Check that the other cluster answers. This shows the error:",
                    f"millstream mirrors status {name}",
                )
        yield from (fault_finding(name) for name, refresher in self.refreshers.items() if refresher.fault)
        for sender in self.senders.values():
            yield from sender.findings()
        yield from self._holds.findings()

    async def stop(self) -> None:
        self._is_stopped = True
        for name in {*self.links, *self.senders}:
            self._close(name)
        await self._holds.stop()
        await asyncio.gather(*self._stopping, return_exceptions=True)

    # --- links ------------------------------------------------------------------------------------------------------

    def _open(self, name: str) -> Steps[None]:
        """Start a mirror with its present settings."""
        services = self.services
        mirror = services.metadata.image.mirrors[name]
        if mirror.is_outgoing:
            self._holds.begin()
        try:
            settings = parse_settings(mirror.settings)
            require_named_token(settings, services.config)
        except ConfigError as error:
            self.problems[name] = str(error)
            logger.error("the mirror %s cannot be used on this node: %s", name, error)
            return
        if settings.mirror_direction == "out":
            self.outgoing[name] = settings
            return
        self.links[name] = Link(mirror, settings, services, self.change, self._memory, self._rewinder)
        for partition in list(services.partitions):
            if partition.mirror == name:
                self._lead_or_drop(partition)
                yield

    def _close(self, name: str) -> None:
        self.problems.pop(name, None)
        self.outgoing.pop(name, None)
        for part in (self.refreshers.pop(name, None), self.senders.pop(name, None), self.links.pop(name, None)):
            if part is not None:
                self._stop(part)

    def _stop(self, part: Refresher | Outgoing | Link) -> None:
        start_task(part.stop(), TaskKind.ROUTINE, name="stop-mirror", kept_in=self._stopping)

    def _leadership_changed(self, partition: Partition, leader_epoch: int | None) -> None:
        key = (partition.topic_id, partition.index)
        link = self.links.get(partition.mirror)
        for other in self.links.values():
            if other is not link or leader_epoch is None:
                other.drop(key)
        if link is not None and leader_epoch is not None:
            link.lead(MirroredPartition(partition, leader_epoch, self.services.partitions, self.services.tiering))

    def _lead_or_drop(self, partition: Partition) -> None:
        self._leadership_changed(partition, partition.leader_epoch if partition.is_leader else None)

    # --- metadata ---------------------------------------------------------------------------------------------------

    def _metadata_updated(self, delta: MetadataDelta, image: MetadataImage) -> Steps[None]:
        topics, partitions = delta.changed_mirror_topics, delta.changed_mirror_partitions
        if delta.has_changed_sent_offsets:
            self._partitions_changed.set()
        if self._is_stopped or not (delta.changed_mirrors or topics or partitions or delta.changed_broker_ids):
            return
        yield  # let the partitions become leaders or followers first
        for name in delta.changed_mirrors:
            self._close(name)
            if name in image.mirrors and not self._is_stopped:
                yield from self._open(name)
        table = self.services.partitions
        for topic in [image.topics_by_id[topic_id] for topic_id in topics if topic_id in image.topics_by_id]:
            for partition in list(table.of_topic(topic.name).values()):
                self._partition_changed(partition)
                yield
            copy = image.mirror_topics.get(topic.topic_id)
            if copy is not None and copy.waits_after_restore and copy.mirror in self.refreshers:
                self.refreshers[copy.mirror].hurry()  # each restored node pauses the copies at its first start
        for topic_id, index in partitions:
            changed = table.find_by_id(topic_id, index)
            if changed is not None:
                self._partition_changed(changed)
                yield
        self._partitions_changed.set()
        # Progress reports of mirrored partitions are frequent, and do not affect which node runs a mirror.
        if delta.changed_mirrors or delta.changed_broker_ids or topics:
            yield from self._choose_runners(image)

    def _partition_changed(self, partition: Partition) -> None:
        link = self.links.get(partition.mirror)
        mirrored = None if link is None else link.mirrored_partitions.get((partition.topic_id, partition.index))
        if link is None or (mirrored is not None) != partition.is_leader:
            self._lead_or_drop(partition)
        elif mirrored is not None:
            link.tend([mirrored])

    def _choose_runners(self, image: MetadataImage) -> Steps[None]:
        leaders: dict[str, set[int]] = {name: set() for name in self.links}
        for mirrored in image.mirror_topics.values():
            if mirrored.mirror in leaders and mirrored.topic_id in image.topics_by_id:
                leaders[mirrored.mirror].update(
                    each.leader for each in image.topics_by_id[mirrored.topic_id].partitions
                )
                yield
        if self._is_stopped:
            return
        for name, link in self.links.items():
            runs_here = runner_of(image, name) == self.services.node_id
            if runs_here and name not in self.refreshers:
                self.refreshers[name] = Refresher(link, self.services, self.change)
            elif not runs_here and name in self.refreshers:
                self._stop(self.refreshers.pop(name))
            link.set_share(1 / max(1, len(leaders[name])))
        for name, settings in self.outgoing.items():
            runs_here = runner_of(image, name) == self.services.node_id
            if runs_here and name not in self.senders:
                from millstream.broker.extensions.mirrors.outgoing.outgoing_mirror import Outgoing

                self.senders[name] = Outgoing(image.mirrors[name], settings, self.services, self._memory, self.change)
            elif not runs_here and name in self.senders:
                self._stop(self.senders.pop(name))
