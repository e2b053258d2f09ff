"""The backlog of an outgoing mirror: what each partition has not sent, since when, and what it has lost.

The node that runs the mirror compares its progress with the offsets of the leaders, so it needs no link to the target.
It also stores the progress in the metadata. Each entry replaces the former one, and nothing is written while nothing
changes. So the snapshots of the metadata limit the space, and an outage needs none.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

import msgspec

from millstream.broker.client.mirrors import ACCEPT_LOSS, MirrorStatus
from millstream.broker.controller.mirrors import Change, SentChange, SetSentOffsets, settings_checksum
from millstream.broker.event_loop.background import BackgroundTasks, growing_pause_s
from millstream.broker.event_loop.slices import Steps
from millstream.broker.extensions.mirrors.asking import ask_status
from millstream.broker.extensions.mirrors.outgoing.holds import led_offsets
from millstream.broker.extensions.mirrors.outgoing.progress import Progress
from millstream.broker.extensions.mirrors.outgoing.sent_topics import sent_topics
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.other_nodes import other_nodes
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.metadata import Mirror, SentProgress
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.broker.wire.mirror_commands import DescribeMirrors
from millstream.protocol import KafkaError, TopicIdPartition, TopicPartition

# The pauses between two measurements, and between two writes to the metadata. The first ones are shorter, so that
# health is right soon after a start. They grow with the number of partitions.
FIRST_PAUSE_S = 0.05
PAUSE_S = 1.0
PARTITIONS_PER_S = 500
CHANGES_PER_ENTRY_MAX = 1000


class Waiting(NamedTuple):
    """The backlog of one partition. An offset is -1 while it is not known."""

    key: TopicIdPartition
    progress: SentProgress | None
    # The leader's log start offset and high watermark.
    start_offset: int = -1
    end_offset: int = -1

    @property
    def next_offset(self) -> int:
        """The first offset that can still be sent."""
        return -1 if self.progress is None else max(self.progress.offset, self.start_offset)

    @property
    def lag(self) -> int | None:
        return None if self.progress is None or self.end_offset < 0 else max(0, self.end_offset - self.next_offset)

    @property
    def lost_records(self) -> int:
        """Includes the deleted records that the mirror has not reached yet."""
        return 0 if self.progress is None else self.progress.lost_records + self.next_offset - self.progress.offset


class Backlog:
    """Measures and stores from its creation until `stop`. For the event loop."""

    def __init__(
        self,
        mirror: Mirror,
        settings: MirrorSettings,
        services: Services,
        change: Callable[[Change], Awaitable[object]],
        complete_s: Callable[[TopicPartition], float | None],
    ) -> None:
        """`complete_s` returns when the target last had all records of a partition, by the monotonic clock."""
        self.progress = Progress(mirror.name, lambda: services.metadata.image)
        # As of the last measurement.
        self.partitions: dict[TopicPartition, Waiting] = {}
        self._with_losses: list[tuple[TopicPartition, Waiting]] = []
        self._mirror, self._settings, self._services = mirror, settings, services
        self._change = change
        self._complete_s = complete_s
        self._of_other_nodes: list[MirrorStatus] = []
        self._has_measured = False
        self._watch_count = 0
        self._background = BackgroundTasks()
        self._background.every(self._pause_s, f"backlog of mirror {mirror.name}", self._watch)
        self._background.every(self._pause_s, f"progress of mirror {mirror.name}", self.store)

    async def stop(self) -> None:
        await self._background.stop()

    def measure(self) -> Steps[None]:
        """Update `partitions`, with the last answers of the other nodes."""
        services = self._services
        try:
            topics = sent_topics(self._settings.texts, services.metadata.image)
        except KafkaError:
            return  # the topic pattern takes too long to match. The mirror's thread reports that
        answers = [*self._of_other_nodes, (yield from led_offsets(services, self._mirror))]
        starts, ends = _by_partition(each.starts for each in answers), _by_partition(each.ends for each in answers)
        found = {}
        for topic in topics:
            for index in range(len(topic.partitions)):
                yield
                one = (topic.name, index)
                found[one] = self._waiting(one, (topic.topic_id, index), starts.get(one, -1), ends.get(one, -1))
        self.partitions, self._has_measured = found, True
        self._with_losses = [(one, each) for one, each in found.items() if each.lost_records]

    def unaccepted_records(self, waiting: Waiting) -> int:
        """How many lost records no operator has accepted."""
        return max(0, waiting.lost_records - self.progress.accepted_records(waiting.key))

    def findings(self) -> Iterator[Finding]:
        name = self._mirror.name
        if losses := sorted(one for one, each in self._with_losses if self.unaccepted_records(each)):
            yield Finding(
                Kind.MIRROR_LOST_RECORDS,
                Severity.WARNING,
                f"Records were deleted before mirror {name} had sent them",
                f"`millstream mirrors status {name}` counts them. Raise retention.bytes to keep more. This ends the "
                "warning:",
                partitions=tuple(f"{topic}-{index}" for topic, index in losses),
                count=len(losses),
                command=ACCEPT_LOSS.format(name),
            )

    def _pause_s(self) -> float:
        return growing_pause_s(
            self._watch_count + 1, FIRST_PAUSE_S, max(PAUSE_S, len(self.partitions) / PARTITIONS_PER_S)
        )

    async def _watch(self) -> None:
        services, question = self._services, DescribeMirrors(self._mirror.name, of_node=True)
        self._watch_count += 1
        answers = await asyncio.gather(*(ask_status(services, node_id, question) for node_id in other_nodes(services)))
        self._of_other_nodes = [status for answer in answers for status in answer]
        await services.slices.run(self.measure())
        self.progress.keep_only({each.key for each in self.partitions.values()})

    def _waiting(self, one: TopicPartition, key: TopicIdPartition, start_offset: int, end_offset: int) -> Waiting:
        former = self.partitions.get(one)
        if former is not None and former.key != key:
            former = None
        if start_offset >= 0:
            self.progress.note_start(key, start_offset)
        elif former is not None:
            start_offset = former.start_offset  # a loss stays known while the leader is away
        waiting = Waiting(key, self.progress.of(key), start_offset, end_offset)
        if waiting.progress is None:
            return waiting
        stored = self.progress.stored(key)
        known = (former and former.progress) or (stored and stored.progress)
        since_ms = self._behind_since_ms(one, waiting.lag, known.behind_since_ms if known else None)
        return waiting._replace(progress=msgspec.structs.replace(waiting.progress, behind_since_ms=since_ms))

    def _behind_since_ms(self, one: TopicPartition, lag: int | None, known_ms: int | None) -> int | None:
        if not lag:
            return known_ms if lag is None else None
        now_ms = self._services.clock.now_ms()
        since_ms = now_ms if known_ms is None else known_ms
        if (complete_s := self._complete_s(one)) is None:
            return since_ms
        return max(since_ms, now_ms - round((time.monotonic() - complete_s) * 1000))

    async def store(self) -> None:
        """Write the progress of the last measurement to the metadata."""
        image, name = self._services.metadata.image, self._mirror.name
        if not self._has_measured:
            return
        changes = await self._services.slices.run(self._changes())
        keys = {each.key for each in self.partitions.values()}
        removed = [key for key in image.sent_offsets.get(name, {}) if key not in keys]
        # Without a controller, the next attempt stores the progress. Leaders keep more records meanwhile.
        with suppress(KafkaError):
            for first in range(0, max(len(changes), len(removed)), CHANGES_PER_ENTRY_MAX):
                part = slice(first, first + CHANGES_PER_ENTRY_MAX)
                await self._change(SetSentOffsets(name, settings_checksum(self._mirror), changes[part], removed[part]))

    def _changes(self) -> Steps[list[SentChange]]:
        changes = []
        for waiting in self.partitions.values():
            yield
            if (progress := waiting.progress) is None:
                continue
            stored = self.progress.stored(waiting.key)
            accepted = min(self.progress.accepted_records(waiting.key), waiting.lost_records)
            if stored is not None and accepted > stored.accepted_records:
                changes.append(SentChange(*waiting.key, progress, accepted_records=accepted))
            elif stored is None or _essence(stored.progress) != _essence(progress):
                changes.append(SentChange(*waiting.key, progress))
            elif self._has_accepted_too_many(waiting, stored.accepted_records):
                changes.append(SentChange(*waiting.key, accepted_records=waiting.lost_records))
        return changes

    def _has_accepted_too_many(self, waiting: Waiting, accepted_records: int) -> bool:
        """Whether the target has turned out to have records that counted as lost. They must not hide a later loss."""
        has_passed_loss = waiting.progress is not None and 0 <= waiting.start_offset <= waiting.progress.offset
        return self.progress.is_confirmed(waiting.key) and has_passed_loss and accepted_records > waiting.lost_records


def _by_partition(answers: Iterable[dict[str, dict[int, int]]]) -> dict[TopicPartition, int]:
    return {
        (topic, index): offset
        for answer in answers
        for topic, found in answer.items()
        for index, offset in found.items()
    }


def _essence(progress: SentProgress) -> SentProgress:
    """The time alone is not worth a write. It moves all the time while a transaction is open here."""
    return msgspec.structs.replace(progress, behind_since_ms=progress.behind_since_ms and 1)
