"""An in-memory disk that loses unsynced data in a crash. Implements `wal.Filesystem`; deterministic for each seed.

    disk = SimulatedFilesystem(seed=7)
    disk.crash_at = 12                    # the 12th operation that modifies the disk raises SimulatedCrash
    disk = disk.power_loss()              # a possible state of the disk after a power loss
    disk = disk.kill()                    # only the process was killed; the page cache is kept
    disk.fail("datasync", errno.EIO)      # the next datasync fails and, as on Linux, a second one does not help
    disk.fail_write_back(path)            # unsynced data is lost; only files that are open now get the error
    disk.fail("close", errno.EIO)         # as on NFS, unsynced data is lost, and only that `close` reports it
    disk.capacity_bytes = 65_536          # a write beyond this size is partial and raises ENOSPC
    disk.before_operation = hook          # called before each operation, to simulate concurrent work

Operations: "write", "truncate", "datasync", "create", "remove", "rename", "make_directory", "sync_directory", "read"
and "open". The last two can fail but are not crash points, because they do not modify the disk. `simulated_content` and
`simulated_names` describe which data can be lost.
"""

from __future__ import annotations

import errno
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from millstream.wal import Buffer, syncing
from simulation.machines.file_content import SimulatedContent
from simulation.machines.file_names import SimulatedDirectory, SimulatedNames, os_error


class SimulatedCrash(BaseException):
    """The simulated machine has stopped. A BaseException, so that `except Exception` does not catch it."""


@dataclass(slots=True)
class Fault:
    """Makes `times` operations fail on paths that contain `path_part`, after `skip` successful ones."""

    operation: str
    error: int
    path_part: str = ""
    skip: int = 0
    times: int = 1

    def applies_to(self, operation: str, path: str) -> bool:
        if operation != self.operation or self.path_part not in path or self.times == 0:
            return False
        if self.skip > 0:
            self.skip -= 1
            return False
        self.times -= 1
        return True


class SimulatedFile:
    """An open file. As in POSIX, it stays usable after its name is removed or renamed."""

    __slots__ = ("_content", "_filesystem", "_path", "_reported_write_backs", "_was_written")

    def __init__(self, filesystem: SimulatedFilesystem, path: str, content: SimulatedContent) -> None:
        self._filesystem = filesystem
        self._path = path
        self._content = content
        self._reported_write_backs = content.failed_write_backs
        self._was_written = False

    def size(self) -> int:
        return len(self._content.visible)

    def append(self, buffers: Sequence[Buffer]) -> int:
        self._was_written = True
        return self._filesystem.write(self._path, self._content, b"".join(buffers), self.size())

    def pread(self, length: int, position: int) -> bytes:
        self._filesystem.step("read", self._path)
        data = bytes(self._content.visible[position : position + length])
        self._filesystem.read_bytes += len(data)
        if self._path.endswith(".wal"):
            self._filesystem.journal_bytes["read_bytes"] += len(data)
        return data

    def pwrite(self, data: Buffer, position: int) -> None:
        self._was_written = True
        self._filesystem.write(self._path, self._content, bytes(data), position)

    def write_durably(self, buffers: Sequence[Buffer], position: int) -> int:
        written = self._filesystem.write(self._path, self._content, b"".join(buffers), position)
        with syncing():
            self._filesystem.sync(self._path, self._content)
            self._content.sync_range(position, written)
            self.check()
        return written

    def truncate(self, size: int) -> None:
        self._filesystem.step("truncate", self._path)
        self._content.truncate(size)
        self._content.modified_ms = self._filesystem.now_ms()

    def datasync(self) -> None:
        self._filesystem.sync(self._path, self._content)
        self._content.sync()
        self.check()

    def watch(self) -> SimulatedFile:
        return self

    def check(self) -> None:
        """Report once that a write-back has failed since the file was opened."""
        if self._reported_write_backs < self._content.failed_write_backs:
            self._reported_write_backs = self._content.failed_write_backs
            raise os_error(errno.EIO, self._path)

    def descriptor(self) -> None:
        return None

    def close(self) -> None:
        if self._was_written and not self._content.is_durable:
            self._filesystem.close_written(self._path, self._content)


class SimulatedFilesystem:
    """`operations` counts the operations that modified the disk. `trace` lists them."""

    def __init__(
        self, seed: int = 0, *, names: SimulatedNames | None = None, now_ms: Callable[[], int] = lambda: 0
    ) -> None:
        """`now_ms` is the wall clock for modification times."""
        self.rng = random.Random(seed)
        self.now_ms = now_ms
        self.names = names or SimulatedNames()
        self.operations = 0
        self.written_bytes = self.read_bytes = self.listed_names = 0
        # The part of those two counts that belongs to journals.
        self.journal_bytes = {"read_bytes": 0, "written_bytes": 0}
        self.trace: list[tuple[str, str]] = []
        self.crash_at: int | None = None
        self.capacity_bytes: int | None = None
        self.before_operation: Callable[[str, str], None] | None = None
        # Blocks the caller of an operation while the disk is slow or hangs, see `blocking`.
        self.wait: Callable[[str, str], None] | None = None
        # Gets the path and the size of each write.
        self.on_write: Callable[[str, int], None] = lambda path, size: None
        # Gets the path of each file or directory that is synced.
        self.on_sync: Callable[[str], None] = lambda path: None
        # Called when the crash at `crash_at` happens, before any other code runs.
        self.on_crash: Callable[[], None] | None = None
        self._faults: list[Fault] = []
        self._stopped = False

    # --- for tests ---------------------------------------------------------------------------------------------

    def power_loss(self) -> SimulatedFilesystem:
        """Simulate a power loss. Returns the disk in the state that the next start finds."""
        self._stopped = True
        return SimulatedFilesystem(self.rng.getrandbits(64), names=self.names.power_loss(self.rng), now_ms=self.now_ms)

    def kill(self) -> SimulatedFilesystem:
        """Kill the process but not the system. Returns the disk with all written data, still unsynced."""
        self._stopped = True
        return self.snapshot()

    def snapshot(self) -> SimulatedFilesystem:
        """Returns a copy of the disk with all written data."""
        return SimulatedFilesystem(self.rng.getrandbits(64), names=self.names.copy_after_kill(), now_ms=self.now_ms)

    def fail(self, operation: str, error: int, *, path_part: str = "", skip: int = 0, times: int = 1) -> Fault:
        """Make the next operations of this kind fail; `times=-1` means all. The returned fault can be changed later."""
        fault = Fault(operation, error, path_part, skip, times)
        self._faults.append(fault)
        return fault

    def fail_write_back(self, path: str) -> None:
        """Lose unsynced data of a file in the background. Another program has seen the error already."""
        content = self.names.content(path)
        if not content.is_durable:
            content.fail_sync(self.rng)
            content.failed_write_backs += 1

    def forget_faults(self) -> None:
        self._faults.clear()
        self.crash_at = None

    def content(self, path: str) -> bytearray:
        """The file's content for reading or damaging. Changes are durable immediately."""
        content = self.names.content(path)
        content.sync()
        return content.visible

    def damage(self, path: str, position: int, data: bytes) -> None:
        """Overwrite bytes durably, as damage on the disk would."""
        content = self.names.content(path)
        content.write(data, position)
        content.sync()

    # --- wal.Filesystem -----------------------------------------------------------------------------------------

    def open(self, path: str, *, create: bool = False) -> SimulatedFile:
        self.step("open", path)
        if create and self.names.find(path) is None:
            directory, name = self.names.parent(path)
            self.step("create", path)
            directory.add(name, SimulatedContent(modified_ms=self.now_ms()))
        return SimulatedFile(self, path, self.names.content(path))

    def exists(self, path: str) -> bool:
        self._require_running()
        return self.names.find(path) is not None

    def list(self, directory: str) -> list[str]:
        self._require_running()
        names = sorted(self.names.directory(directory).visible)
        self.listed_names += len(names)
        return names

    def size(self, path: str) -> int:
        self._require_running()
        return len(self.names.content(path).visible)

    def modified_ms(self, path: str) -> int:
        self._require_running()
        return self.names.content(path).modified_ms

    def set_modified_ms(self, path: str, modified_ms: int) -> None:
        self._require_running()
        self.names.content(path).modified_ms = modified_ms

    def make_directory(self, path: str) -> None:
        self._require_running()
        if self.names.find(path) is not None:
            self.names.directory(path)
            return
        self.make_directory(path.rstrip("/").rpartition("/")[0])
        directory, name = self.names.parent(path)
        self.step("make_directory", path)
        directory.add(name, SimulatedDirectory())

    def remove(self, path: str) -> None:
        self.names.content(path)
        directory, name = self.names.parent(path)
        self.step("remove", path)
        directory.remove(name)

    def remove_directory(self, path: str) -> None:
        removed = self.names.directory(path)
        for name, node in sorted(removed.visible.items()):
            if isinstance(node, SimulatedDirectory):
                self.remove_directory(f"{path}/{name}")
            else:
                self.remove(f"{path}/{name}")
        parent, name = self.names.parent(path)
        self.step("remove", path)
        parent.remove(name)

    def rename(self, source: str, target: str) -> None:
        """Rename within one directory. Renaming across directories is not supported."""
        directory, name = self.names.parent(source)
        target_directory, target_name = self.names.parent(target)
        if target_directory is not directory:
            raise os_error(errno.EXDEV, target)
        if name not in directory.visible:
            raise os_error(errno.ENOENT, source)
        self.step("rename", source)
        directory.rename(name, target_name)

    def sync_directory(self, path: str) -> None:
        directory = self.names.directory(path)
        self.on_sync(path)
        self.step("sync_directory", path)
        directory.sync()

    def free_bytes(self, path: str) -> int:
        self._require_running()
        if self.capacity_bytes is None:
            return 1 << 40
        return max(self.capacity_bytes - self.names.used_bytes(), 0)

    def total_bytes(self, path: str) -> int:
        return 1 << 40 if self.capacity_bytes is None else self.capacity_bytes

    # --- for open files ----------------------------------------------------------------------------------------

    def step(self, operation: str, path: str) -> None:
        """Count an operation, and crash or fail if the test requested it."""
        if self.wait is not None:
            self.wait(operation, path)
        self._require_running()
        if operation not in ("read", "open"):
            self.operations += 1
            self.trace.append((operation, path))
            if self.operations == self.crash_at:
                self._stopped = True
                if self.on_crash is not None:
                    self.on_crash()
                raise SimulatedCrash(f"at operation {self.operations}: {operation} {path}")
        if self.before_operation is not None:
            self.before_operation(operation, path)
        for fault in self._faults:
            if fault.applies_to(operation, path):
                raise os_error(fault.error, path)

    def write(self, path: str, content: SimulatedContent, data: bytes, position: int) -> int:
        content.modified_ms = self.now_ms()
        try:
            self.step("write", path)
        except OSError:
            # A failed write may have written part of the data.
            content.write(data[: self.rng.randrange(len(data) + 1)], position)
            raise
        except SimulatedCrash:
            content.write(data[: self.rng.randrange(len(data) + 1)], position)
            raise
        self.on_write(path, len(data))
        size_bytes = len(data.rstrip(b"\0"))  # padding depends on the place of a frame in its block
        self.written_bytes += size_bytes
        if path.endswith(".wal"):
            self.journal_bytes["written_bytes"] += size_bytes
        growth = max(position + len(data) - len(content.visible), 0)
        available = growth if self.capacity_bytes is None else min(growth, self.free_bytes(path))
        if available < growth:
            content.write(data[: len(data) - growth + available], position)
            raise os_error(errno.ENOSPC, path)
        content.write(data, position)
        return len(data)

    def sync(self, path: str, content: SimulatedContent) -> None:
        """Run the operation "datasync". If it fails, unsynced data may be lost."""
        self.on_sync(path)
        try:
            self.step("datasync", path)
        except OSError:
            content.fail_sync(self.rng)
            raise

    def close_written(self, path: str, content: SimulatedContent) -> None:
        for fault in self._faults:
            if not self._stopped and fault.applies_to("close", path):
                content.fail_sync(self.rng)
                raise os_error(fault.error, path)

    def _require_running(self) -> None:
        if self._stopped:
            raise SimulatedCrash("the machine has stopped")
