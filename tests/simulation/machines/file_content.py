"""The content of one simulated file, as programs see it and as it is on disk.

Each unsynced 512-byte sector keeps all versions written since the last sync. After a power loss, it has any of these
versions or the durable one, independently of other sectors. The file size is any value between the smallest and the
largest size since the last sync. Bytes that did not reach the disk are zero.
"""

from __future__ import annotations

import random

SECTOR_BYTES = 512


class SimulatedContent:
    """`visible` is the content that programs read. Positions and sizes are in bytes."""

    __slots__ = ("_durable", "_sizes", "_unsynced", "failed_write_backs", "modified_ms", "visible")

    def __init__(self, data: bytes = b"", *, modified_ms: int = 0) -> None:
        self.visible = bytearray(data)
        self.modified_ms = modified_ms
        self.failed_write_backs = 0
        self._durable = bytearray(data)
        # The position and the content of whole sectors after each write, oldest first.
        self._unsynced: list[tuple[int, bytes]] = []
        self._sizes: list[int] = []

    @property
    def is_durable(self) -> bool:
        return not self._unsynced and not self._sizes

    def write(self, data: bytes, position: int) -> None:
        if not data:
            return
        end = position + len(data)
        if end > len(self.visible):
            self._sizes.append(end)
            self.visible.extend(bytes(end - len(self.visible)))
        self.visible[position:end] = data
        self._keep_version(position, end)

    def truncate(self, size: int) -> None:
        if size == len(self.visible):
            return
        self._sizes.append(size)
        if size > len(self.visible):
            self.visible.extend(bytes(size - len(self.visible)))
            return
        former_size = len(self.visible)
        del self.visible[size:]
        self._keep_version(size, former_size)

    def sync(self) -> None:
        """Make the whole file durable."""
        self._sync_size()
        for start, version in self._unsynced:
            end = start + len(version)
            self._durable[start:end] = self.visible[start:end]
        self._unsynced.clear()

    def sync_range(self, position: int, length: int) -> None:
        """Make the size and the sectors of one range durable."""
        self._sync_size()
        wanted_start, wanted_end = _whole_sectors(position, position + length)
        left = []
        for at, version in self._unsynced:
            start, end = max(at, wanted_start), min(at + len(version), wanted_end)
            if start >= end:
                left.append((at, version))
                continue
            self._durable[start:end] = self.visible[start:end]
            left += [part for part in ((at, version[: start - at]), (end, version[end - at :])) if part[1]]
        self._unsynced = left

    def fail_sync(self, rng: random.Random) -> None:
        """Simulate a failed fsync on Linux: some sectors are written, and the kernel marks the others as clean.

        The lost sectors stay visible, but later syncs do not write them. Only a new write to the same sector does.
        """
        self._durable = self._after_power_loss(rng)
        self._unsynced.clear()
        self._sizes.clear()

    def power_loss(self, rng: random.Random) -> SimulatedContent:
        """The file after a power loss."""
        return SimulatedContent(bytes(self._after_power_loss(rng)), modified_ms=self.modified_ms)

    def copy_after_kill(self) -> SimulatedContent:
        """The file after its process was killed. The page cache with all unsynced sectors is kept."""
        copy = SimulatedContent(modified_ms=self.modified_ms)
        copy.visible = bytearray(self.visible)
        copy._durable = bytearray(self._durable)
        copy._unsynced = list(self._unsynced)
        copy._sizes = list(self._sizes)
        return copy

    def _keep_version(self, start: int, end: int) -> None:
        start, end = _whole_sectors(start, end)
        self._unsynced.append((start, bytes(self.visible[start:end]).ljust(end - start, b"\0")))

    def _sync_size(self) -> None:
        _resize(self._durable, len(self.visible))
        self._sizes.clear()

    def _after_power_loss(self, rng: random.Random) -> bytearray:
        disk = bytearray(self._durable)
        # One probability per crash, so that losing everything, nothing or a single sector are all common.
        probability = rng.choice((0.0, 0.05, 0.5, 0.95, 1.0))
        for start, versions in sorted(self._versions_of_sectors().items()):
            if rng.random() < probability:
                version = versions[-1] if rng.random() < 0.8 else rng.choice(versions)
                _resize(disk, max(len(disk), start + SECTOR_BYTES))
                disk[start : start + SECTOR_BYTES] = version
        _resize(disk, self._size_after_power_loss(rng, probability))
        return disk

    def _versions_of_sectors(self) -> dict[int, list[bytes]]:
        """By the position of each unsynced sector."""
        versions: dict[int, list[bytes]] = {}
        for start, version in self._unsynced:
            for at in range(0, len(version), SECTOR_BYTES):
                versions.setdefault(start + at, []).append(version[at : at + SECTOR_BYTES])
        return versions

    def _size_after_power_loss(self, rng: random.Random, probability: float) -> int:
        if not self._sizes:
            return len(self._durable)
        if rng.random() < probability:
            return self._sizes[-1]
        sizes = [len(self._durable), *self._sizes]
        if rng.random() < 0.5:
            return rng.choice(sizes)
        return rng.randrange(min(sizes), max(sizes) + 1)


def _whole_sectors(start: int, end: int) -> tuple[int, int]:
    """The range, extended to the boundaries of sectors."""
    return start - start % SECTOR_BYTES, end + -end % SECTOR_BYTES


def _resize(data: bytearray, size: int) -> None:
    del data[size:]
    data.extend(bytes(size - len(data)))
