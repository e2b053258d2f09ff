"""Runs comparisons of a mirror's source and copies on a node, by reading the records of both clusters.

The commands `sync` and `promote` compare only the first and last records, which is much cheaper than the full
comparison of `millstream mirrors verify`. Settings and groups are not compared here, but while they are copied.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing
from functools import partial
from typing import TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.mirrors import NOT_CHECKED, Outcome, Skipped
from millstream.broker.extensions.mirrors.incoming.link import require_same_cluster
from millstream.broker.extensions.mirrors.incoming.origins import sent_to
from millstream.broker.extensions.mirrors.own_client import own_client
from millstream.broker.extensions.mirrors.source import ask_once, read_metadata
from millstream.broker.extensions.mirrors.sync.context import MirrorRun, copies_of
from millstream.broker.extensions.mirrors.sync.steps import on_both
from millstream.broker.extensions.mirrors.verify.comparison import Report, Verifier
from millstream.broker.extensions.mirrors.verify.deletions import planned_deletions
from millstream.broker.extensions.mirrors.verify.late_records import LateRecords
from millstream.broker.handler_support import Services
from millstream.broker.metadata import MetadataImage, Mirror
from millstream.broker.operations.mirror_settings import CLIENT_ID, MirrorSettings
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

T = TypeVar("T")

# The time limit of one `copy-late` command. The client repeats the command if records are left.
APPENDING_S_MAX = 60.0


class Checks:
    """Compares both sides of one mirror.

    Each call has connections of its own. All raise KafkaError with a sentence for the user."""

    def __init__(self, mirror: Mirror, settings: MirrorSettings, services: Services) -> None:
        self._mirror, self._settings, self._services = mirror, settings, services

    async def spot_check(self, topics: Collection[str]) -> Report:
        """Compare the first and the last records of these topics. `topics` are names in this cluster."""
        settings = self._settings

        def check(other: Client, own: Client) -> Report:
            if settings.mirror_direction == "out":
                verifier = Verifier(self._mirror.name, settings, topics, {}, own, other)
            else:
                verifier = Verifier(self._mirror.name, settings, set(map(settings.source_name, topics)), {}, other, own)
            verifier.spot_check()
            return verifier.report

        return await self._on_both(check) if topics else Report()

    async def planned_deletions(self, partitions: Sequence[TopicPartition]) -> list[str]:
        """Sentences about the records that these partitions lose if they follow the source."""
        try:
            return await self._on_both(partial(planned_deletions, self._settings, partitions)) if partitions else []
        except KafkaError as error:
            return [f"{NOT_CHECKED}: which records are deleted: {error.message}."]

    async def late_records(
        self, matches: Callable[[str], bool], timeout_s: float | None = None
    ) -> tuple[list[Skipped], list[Skipped]]:
        """Find late records: those that the source got after the promotion of their copy.

        Returns one remark for each partition that has some, and the remarks about what could not be checked."""
        ends = promoted(self._services.metadata.image, self._mirror.name, matches)

        def find(source: Client, own: Client) -> tuple[list[Skipped], list[Skipped]]:
            late = LateRecords(self._settings, ends, source, own)
            return late.find(is_quick=True), late.doubts

        try:
            async with asyncio.timeout(timeout_s):
                return await self._on_both(find) if ends else ([], [])
        except TimeoutError:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "the source does not answer in time") from None

    async def append_late_records(self, matches: Callable[[str], bool], *, accept_loss: bool) -> Outcome:
        """Append the records that the source got after the promotion, to the topics whose names `matches` accepts."""
        name = self._mirror.name
        ends = promoted(self._services.metadata.image, name, matches)
        if not ends:
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"no matching copy of {name} is promoted, so no record is late")
        return await self._on_both(
            lambda *both: LateRecords(self._settings, ends, *both).append(
                name, APPENDING_S_MAX, accept_loss=accept_loss
            )
        )

    def is_sent_back(self, matches: Callable[[str], bool]) -> bool:
        """Whether a mirror of this cluster writes to the source of one of these promoted copies."""
        image = self._services.metadata.image
        sent = sent_to(image, self._mirror.source_cluster_id)
        return any(self._settings.source_name(name) in sent for name, _ in promoted(image, self._mirror.name, matches))

    async def _on_both(self, work: Callable[[Client, Client], T]) -> T:
        def call(other: Client) -> T:
            require_same_cluster(self._mirror, read_metadata(other, self._settings, []))
            with closing(own_client(self._services, CLIENT_ID)) as own:
                return work(other, own)

        return await ask_once(self._mirror.name, self._settings, call)


async def sync_late_records(run: MirrorRun) -> None:
    """Report records that the source got after the promotion of their copy, without appending them.

    Topics that an outgoing mirror writes back to the source are skipped, because each check would read all those
    records."""
    sent = sent_to(run.image, run.mirror.source_cluster_id)
    if ends := promoted(run.image, run.mirror.name, lambda name: run.settings.source_name(name) not in sent):
        run.skipped += await on_both(run, lambda *both: LateRecords(run.settings, ends, *both).find(is_quick=True))


def promoted(image: MetadataImage, mirror: str, matches: Callable[[str], bool]) -> Mapping[TopicPartition, int]:
    """The offset at which copying ended, for each partition of the mirror's promoted topics.

    A partition that was added after the promotion has 0."""
    return {
        (name, index): max(0, mirrored.partition(index).end_offset)
        for name, mirrored in copies_of(image, mirror).items()
        if mirrored.is_writable and matches(name)
        for index in range(len(image.topics_by_name[name].partitions))
    }
