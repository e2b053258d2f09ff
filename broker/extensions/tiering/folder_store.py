"""An `ObjectStore` in a local folder, or in one of a file server.

A broker deletes its own segment when the remote segment exists, so an object must survive a power failure as soon as
`put` returns. The library of the other stores does not sync what it writes to a folder.

An object is written to `KEY.tmp` and then renamed. If a broker was killed, that file stays until its key is deleted.
`list` also returns these files.
"""

from __future__ import annotations

import errno
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TypeVar
from urllib.parse import unquote, urlsplit

from millstream.broker.config import ConfigError
from millstream.broker.event_loop.background import in_worker
from millstream.broker.extensions.tiering.folder_root import FolderRoot
from millstream.broker.extensions.tiering.object_store import ObjectMissing, ObjectsRefused, ObjectStoreError
from millstream.wal import File, Filesystem, OsFilesystem

TEMPORARY_SUFFIX = ".tmp"
# Errors of a directory sync that are ignored. Some file systems, such as shared folders of virtual machines, cannot
# sync a directory. And a directory that this process may not read has no entries of ours that would need a sync.
_CANNOT_SYNC = frozenset({errno.EINVAL, errno.ENOTSUP, errno.EACCES, errno.EPERM})

T = TypeVar("T")


class FolderStore:
    def __init__(self, folder: str, filesystem: Filesystem | None = None) -> None:
        """Creates the folder, which no later call does. Raises OSError."""
        self._filesystem = filesystem or OsFilesystem()
        self._folder = folder
        self._filesystem.make_directory(folder)
        self._sync_names(folder, "/")
        # Only the operating system has mounts.
        self._root = FolderRoot(folder) if filesystem is None else None

    def _require_mounted(self) -> None:
        if self._root is not None:
            self._root.require_mounted()

    def _while_mounted(self, work: Callable[[], T]) -> T:
        """In an empty mount point, objects would seem to be stored, lost or deleted. So no result from there counts."""
        self._require_mounted()
        try:
            return work()
        finally:
            self._require_mounted()

    async def put(self, key: str, parts: AsyncIterator[bytes]) -> None:
        path = f"{self._folder}/{key}"
        with _translated(key):
            file = await in_worker(self._create, path + TEMPORARY_SUFFIX)
            try:
                async for part in parts:
                    # Sync each part. One large sync at the end would delay the syncs of the broker's journal (its
                    # write-ahead log), which may be on the same disk.
                    await in_worker(file.write_durably, [part], file.size())
                await in_worker(self._while_mounted, lambda: self._publish(path))
            except BaseException:
                await in_worker(self._remove, path + TEMPORARY_SUFFIX)
                raise
            finally:
                file.close()

    def _create(self, path: str) -> File:
        self._require_mounted()
        self._filesystem.make_directory(_parent(path))
        file = self._filesystem.open(path, create=True)
        file.truncate(0)
        return file

    def _publish(self, path: str) -> None:
        self._filesystem.rename(path + TEMPORARY_SUFFIX, path)
        # Sync all parent directories, because the broker that created them may have been killed before it synced them.
        self._sync_names(path, self._folder)

    def _sync_names(self, path: str, top: str) -> None:
        """Make `path` durable with its directories, up to `top`."""
        while path != top:
            path = _parent(path)
            self._sync_directory(path)

    def _sync_directory(self, path: str) -> None:
        try:
            self._filesystem.sync_directory(path)
        except OSError as error:
            if error.errno not in _CANNOT_SYNC:
                raise

    async def get_range(self, key: str, start: int, end: int) -> bytes:
        with _translated(key):
            return await in_worker(self._read, f"{self._folder}/{key}", start, end)

    def _read(self, path: str, start: int, end: int) -> bytes:
        try:
            file = self._filesystem.open(path)
        except FileNotFoundError:
            self._require_mounted()
            raise
        try:
            return file.pread(end - start, start)
        finally:
            file.close()

    async def list(self, prefix: str) -> list[str]:
        with _translated(prefix):
            return await in_worker(self._while_mounted, lambda: list(self._keys(prefix)))

    def _keys(self, key: str) -> Iterator[str]:
        """Yields the files below `key`, or `key` itself if it is a file."""
        try:
            names = self._filesystem.list(f"{self._folder}/{key}")
        except NotADirectoryError:
            yield key
        except FileNotFoundError:
            return
        else:
            for name in names:
                yield from self._keys(f"{key}/{name}")

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects durably.

        They must not come back after a power failure, because the metadata may now forget their names."""
        with _translated(keys[0] if keys else ""):
            await in_worker(self._while_mounted, lambda: self._delete(keys))

    def _delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            self._remove(f"{self._folder}/{key}{TEMPORARY_SUFFIX}")
            self._remove(f"{self._folder}/{key}")
        for directory in sorted({_parent(f"{self._folder}/{key}") for key in keys}):
            with suppress(FileNotFoundError):
                self._sync_directory(directory)

    def _remove(self, path: str) -> None:
        with suppress(FileNotFoundError):
            self._filesystem.remove(path)

    async def head(self, key: str) -> int | None:
        try:
            with _translated(key):
                return await in_worker(self._while_mounted, lambda: self._filesystem.size(f"{self._folder}/{key}"))
        except ObjectMissing:
            return None


def open_folder(url: str) -> FolderStore:
    """Open the store at a URL like `file:///srv/old%20records`. Raises ConfigError."""
    parts = urlsplit(url)
    folder = unquote(parts.path).strip("/")
    if parts.netloc not in ("", "localhost") or not folder:
        raise ConfigError(f"the address of a folder is like file:///srv/records, not {url}", key="rsm.config.url")
    try:
        return FolderStore(f"/{folder}")
    except OSError as error:
        raise ConfigError(f"the folder /{folder} cannot be used: {error.strerror}", key="rsm.config.url") from None


def _parent(path: str) -> str:
    return path.rpartition("/")[0] or "/"


@contextmanager
def _translated(key: str) -> Iterator[None]:
    try:
        yield
    except FileNotFoundError as error:
        raise ObjectMissing(f"{key} does not exist") from error
    except OSError as error:
        kind = ObjectsRefused if isinstance(error, PermissionError) else ObjectStoreError
        raise kind(f"{key}: {error.strerror or error}", error.strerror or "") from error
