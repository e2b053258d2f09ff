"""The retention limits that a restored broker has turned off. Health reports them until an operator sets them again.

<data>/lifted-retention      JSON after a length and a checksum: by topic, each changed setting and its former value
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping

import msgspec

from millstream.broker.event_loop.background import in_worker
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.log import LIFTED_RETENTION, Disk
from millstream.broker.metadata import MetadataPublisher
from millstream.wal import StorageError, read_checked, write_checked

logger = logging.getLogger(__name__)

UNLIMITED = "-1"

# By setting. None stands for one that the topic did not have.
FormerValues = dict[str, str | None]


class LiftedRetention:
    """Owns the file. An operator who wants to keep the records for good removes it, which ends the warning."""

    def __init__(self, disk: Disk, directory: str, publisher: MetadataPublisher) -> None:
        self._publisher = publisher
        self._disk = disk
        self._path = f"{directory}/{LIFTED_RETENTION}"
        self._topics: dict[str, FormerValues] = {}

    async def open(self) -> None:
        """Read the file, and forget the topics that have their limits again."""
        try:
            stored = await in_worker(read_checked, self._disk.filesystem, self._path)
            self._topics = msgspec.json.decode(stored or b"{}", type=dict[str, FormerValues])
            if (unlimited := self._still_unlimited()) != self._topics:
                self._topics = unlimited
                await self._store()
        except (StorageError, msgspec.DecodeError) as error:
            logger.warning("health may not report the topics whose retention a restore has turned off: %s", error)

    async def add(self, topics: Mapping[str, FormerValues]) -> None:
        """Call it before the settings change. Raises StorageError."""
        for topic, former in topics.items():
            self._topics[topic] = former | self._topics.get(topic, {})
        if topics:
            await self._store()

    def findings(self, node_id: int) -> Iterator[Finding]:
        options = {
            f"{topic}-{each.partition}": undoing_options(former)
            for topic, former in sorted(self._still_unlimited().items())
            for each in self._publisher.image.topics_by_name[topic].partitions
        }
        if options and self._disk.exists(self._path):
            yield Finding(
                Kind.RETENTION_TURNED_OFF,
                Severity.WARNING,
                "Topics grow without a limit, because their retention was turned off to keep restored records",
                "Run `millstream configs alter topic TOPIC` with these options, which deletes the old records. To keep "
                f"all records for good, remove {self._path} on node {node_id}.",
                node_id,
                tuple(options),
                len(options),
                details=tuple(options.values()),
            )

    def _still_unlimited(self) -> dict[str, FormerValues]:
        return {
            topic: former
            for topic, former in self._topics.items()
            if UNLIMITED in map(self._publisher.image.topic_configs(topic).get, former)
        }

    async def _store(self) -> None:
        if self._topics:
            await in_worker(write_checked, self._disk.filesystem, self._path, msgspec.json.encode(self._topics))
        else:
            await in_worker(self._disk.remove, self._path)


def undoing_options(former: FormerValues) -> str:
    """The options of `millstream configs alter` that bring these values back."""
    return " ".join(f"--delete {name}" if value is None else f"--set {name}={value}" for name, value in former.items())
