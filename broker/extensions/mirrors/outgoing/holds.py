"""Keeps the records that outgoing mirrors have not sent from expiring, on every node that has a replica.

A mirror holds each topic that its patterns select, whether it runs or not. It holds all records of a partition, until
the metadata say how far it has sent. So only progress that survives a power failure frees records.

A full disk is the exception, because the metadata may not accept the progress. A node then uses what the mirror has
reached, and asks for that if another node runs the mirror.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from millstream.broker.client.mirrors import MirrorStatus, SentEnds
from millstream.broker.controller.mirrors import settings_checksum
from millstream.broker.event_loop.background import BackgroundTasks
from millstream.broker.event_loop.slices import Steps
from millstream.broker.extensions.mirrors.asking import ask_status
from millstream.broker.extensions.mirrors.incoming.refresh import runner_of
from millstream.broker.extensions.mirrors.outgoing.disk_use import DiskUse, Held, held_by
from millstream.broker.extensions.mirrors.outgoing.sent_topics import sending_rule
from millstream.broker.handler_support import Services
from millstream.broker.health.findings import Finding
from millstream.broker.log import PartitionLog
from millstream.broker.metadata import MetadataImage, Mirror
from millstream.broker.metadata_log import uuid_text
from millstream.broker.wire.mirror_commands import DescribeMirrors
from millstream.protocol import KafkaError

# The pause between two checks of the disk. It grows with the number of partitions.
PAUSE_S = 1.0
PARTITIONS_PER_S = 500


class Holds:
    """For the event loop. Its background task begins with the first outgoing mirror."""

    def __init__(self, services: Services, reached_here: Callable[[str], SentEnds | None]) -> None:
        """`reached_here` returns how far a mirror has sent, if this node runs it."""
        self._services = services
        self._reached_here = reached_here
        # By the name of the mirror. `_reached` is empty while the metadata accept the progress.
        self._reached: dict[str, SentEnds] = {}
        self._disk_uses: dict[str, DiskUse] = {}
        self._partition_count = 0
        self._background: BackgroundTasks | None = None
        services.partitions.find_unsent_with(self._unsent_offset)

    def begin(self) -> None:
        if self._background is None:
            self._background = BackgroundTasks()
            self._background.every(self._pause_s, "unsent records", self._check)

    async def stop(self) -> None:
        if self._background is not None:
            await self._background.stop()

    def findings(self) -> Iterator[Finding]:
        for name, use in sorted(self._disk_uses.items()):
            if name in self._services.metadata.image.mirrors:
                yield from use.findings(name, self._services.node_id)

    def _unsent_offset(self, log: PartitionLog) -> int | None:
        image = self._services.metadata.image
        return min(
            (self._sent_end(each, log) for each in image.mirrors.values() if _sends(image, each, log)), default=None
        )

    def _sent_end(self, mirror: Mirror, log: PartitionLog) -> int:
        """The offset before which the mirror needs no record of this log."""
        if not log.is_open:
            return 0
        offset, leader_epoch = 0, -1
        stored = self._services.metadata.image.sent_offsets.get(mirror.name, {}).get((log.topic_id, log.partition))
        if stored is not None:
            offset, leader_epoch = stored.progress.offset, stored.progress.leader_epoch
        reached = self._reached.get(mirror.name)
        if reached is not None and reached.settings_checksum == settings_checksum(mirror):
            offset, leader_epoch = reached.ends.get(uuid_text(log.topic_id), {}).get(
                log.partition, (offset, leader_epoch)
            )
        # If this cluster has lost records that were sent, other records have their offsets now.
        _, epoch_end_offset = log.leader_epochs.end_offset_for(leader_epoch, log.log_end_offset)
        return offset if epoch_end_offset < 0 else min(offset, epoch_end_offset)

    def _pause_s(self) -> float:
        return max(PAUSE_S, self._partition_count / PARTITIONS_PER_S)

    async def _check(self) -> None:
        services = self._services
        mirrors = [each for each in services.metadata.image.mirrors.values() if each.is_outgoing]
        if not services.logs.space.is_full:
            self._reached = {}
        else:
            self._reached = {each.name: ends for each in mirrors if (ends := await self._ask_runner(each.name))}
        uses = {each.name: self._disk_uses.get(each.name) or DiskUse() for each in mirrors}
        held = {each.name: await services.slices.run(self._held(each)) for each in mirrors}
        if any(each.size_bytes for each in held.values()):
            disk = await services.health.disk_state()
            for name, use in uses.items():
                use.measured(held[name], disk, services.clock.monotonic_ms())
            self._disk_uses = uses
        else:
            self._disk_uses = {}

    async def _ask_runner(self, name: str) -> SentEnds | None:
        runner = runner_of(self._services.metadata.image, name)
        if runner in (-1, self._services.node_id):
            return self._reached_here(name)
        answers = await ask_status(self._services, runner, DescribeMirrors(name, of_node=True))
        return next((each.sent for each in answers if each.sent is not None), None)

    def _held(self, mirror: Mirror) -> Steps[Held]:
        total, partitions = Held(), list(self._services.partitions)
        self._partition_count = len(partitions)
        for partition in partitions:
            yield
            if partition.log.is_open and _sends(self._services.metadata.image, mirror, partition.log):
                total = total.plus(held_by(partition.log, self._sent_end(mirror, partition.log)))
        return total


def led_offsets(services: Services, mirror: Mirror) -> Steps[MirrorStatus]:
    """A status with only the first offsets and high watermarks of the mirror's partitions that this node leads."""
    status = MirrorStatus(mirror.name)
    for partition in list(services.partitions):
        yield
        if partition.is_leader and _sends(services.metadata.image, mirror, partition.log):
            status.starts.setdefault(partition.topic, {})[partition.index] = partition.log_start_offset
            status.ends.setdefault(partition.topic, {})[partition.index] = partition.high_watermark
    return status


def _sends(image: MetadataImage, mirror: Mirror, log: PartitionLog) -> bool:
    try:
        return mirror.is_outgoing and sending_rule(mirror.settings, image)(log.topic, log.topic_id)
    except KafkaError:
        return True  # the pattern takes too long to match, and no record is deleted on a guess
