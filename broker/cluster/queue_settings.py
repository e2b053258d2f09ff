"""Keeps a copy of the settings of groups and queues outside the metadata log, for `millstream recover`.

    <data>/queue-settings      JSON after a length and a checksum: resource type, resource name, key and value of each

For a topic, `recover` can choose settings that harm no record. For a queue there are none: without its own settings, it
runs delayed jobs at once, and drops rejected jobs. A cluster that never had such settings has no file.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable

import msgspec

from millstream.broker.event_loop.background import Drainer, in_worker
from millstream.broker.metadata import RESOURCE_GROUP, ConfigRecord, MetadataImage, MetadataPublisher
from millstream.wal import CorruptionError, Filesystem, StorageError, read_checked, write_checked

logger = logging.getLogger(__name__)

FILE_NAME = "queue-settings"
# The settings of topics and brokers on which queues depend.
_PREFIXES = ("errors.deadletterqueue.", "group.share.")

_Resource = tuple[int, str]
_Row = tuple[int, str, str, str]


class QueueSettingsCheckpoint:
    """Renews the file after each change, once the broker has joined its cluster."""

    def __init__(self, filesystem: Filesystem, directory: str, publisher: MetadataPublisher) -> None:
        self._filesystem = filesystem
        self._path = f"{directory}/{FILE_NAME}"
        self._rows: dict[_Resource, list[_Row]] = {}
        self._is_changed = filesystem.exists(self._path)
        self._is_closed = False
        self._writing = Drainer(FILE_NAME, self._write, loop=asyncio.get_running_loop())
        self._renew(publisher.image.configs, publisher.image)
        publisher.subscribe(lambda delta, image: self._renew(delta.changed_configs, image))

    async def close(self) -> None:
        self._is_closed = True
        await self._writing.settled()

    def _renew(self, resources: Iterable[_Resource], image: MetadataImage) -> None:
        for resource in resources:
            rows = [
                (*resource, key, value)
                for key, value in image.resource_configs(*resource).items()
                if resource[0] == RESOURCE_GROUP or key.startswith(_PREFIXES)
            ]
            self._is_changed |= rows != self._rows.pop(resource, [])
            if rows:
                self._rows[resource] = rows
        if self._is_changed and not self._is_closed:
            self._writing.begin()

    async def _write(self) -> None:
        """After a failure, the next change of the metadata tries again."""
        while self._is_changed:
            self._is_changed = False
            try:
                await in_worker(self._store, list(self._rows.values()))
            except StorageError as error:
                logger.warning("`millstream recover` would find outdated settings of queues: %s", error)
                self._is_changed = True
                return

    def _store(self, resources: list[list[_Row]]) -> None:
        write_checked(self._filesystem, self._path, msgspec.json.encode([row for rows in resources for row in rows]))


def read_queue_settings(filesystem: Filesystem, directory: str) -> list[ConfigRecord]:
    """Empty if there is no file. Raises CorruptionError."""
    path = f"{directory}/{FILE_NAME}"
    try:
        rows = msgspec.json.decode(read_checked(filesystem, path) or b"[]", type=list[_Row])
    except msgspec.DecodeError as error:
        raise CorruptionError(f"{path} is damaged: {error}") from None
    return [ConfigRecord(*row) for row in rows]
