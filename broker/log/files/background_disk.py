"""File access for work that no producer waits for. It reaches the disk in steps, see `platform/volume_budget.py`."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from millstream.broker.event_loop.background import end_if_interrupted
from millstream.broker.log.files.disk import Buffer, Disk
from millstream.broker.platform.page_cache import is_cached
from millstream.broker.platform.volume_budget import Work


class BackgroundDisk(Disk):
    """The files of `disk`, for one worker thread. Never use it on the event loop, because its methods wait.

    Within `in_interruptible_worker`, a cancellation ends the work at its next read."""

    __slots__ = ("_work",)

    def __init__(self, disk: Disk, work: Work, open_files_max: int) -> None:
        super().__init__(disk.filesystem, open_files_max)
        self.volume = disk.volume
        self._work = work

    def pread(self, path: str, length: int, position: int) -> bytes:
        end_if_interrupted()
        descriptor, pread = self.descriptor(path), partial(super().pread, path)
        if descriptor is None or is_cached(descriptor, position, length):
            return pread(length, position)
        return self.volume.read(self._work, pread, length, position)

    def append(self, path: str, buffers: Sequence[Buffer]) -> int:
        size_bytes = super().append(path, buffers)
        self.write_back(path, self._work)
        return size_bytes

    def sync(self, path: str) -> bool:
        self.write_back(path, self._work)
        with self.volume.step(self._work, self.unwritten_bytes(path)):
            return super().sync(path)

    def sync_directory(self, path: str) -> bool:
        with self.volume.step(self._work, 0):
            return super().sync_directory(path)
