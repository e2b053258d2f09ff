"""An `ObjectStore` in a local folder, or in one of a file server.

A broker deletes its own segment when the remote segment exists, so an object must survive a power failure as soon as
`put` returns. The library of the other stores does not sync what it writes to a folder.

An object is written to `KEY.tmp` and then renamed. If a broker was killed, that file stays until its key is deleted.
`list` also returns these files.

A file server can hang in any system call, also in `close`. So the event loop never touches the folder, and each step on
a thread opens and closes its own files.
"""

from __future__ import annotations

import errno
import logging
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from itertools import islice
from typing import TypeVar
from urllib.parse import unquote, urlsplit

from millstream.broker.config import ConfigError
from millstream.broker.extensions.tiering.folder_root import FolderRoot
from millstream.broker.extensions.tiering.object_store import ObjectMissing, ObjectsRefused, ObjectStoreError
from millstream.broker.platform.data_directory import hide_from_others
from millstream.broker.platform.outside_threads import OutsideThreads
from millstream.wal import Filesystem, OsFilesystem

logger = logging.getLogger(__name__)

TEMPORARY_SUFFIX = ".tmp"
THREADS_MAX = 32
# The time limit of one step. It allows for ten uploads that share a slow link. Health reports a hang much earlier.
STEP_S_MAX = 350.0
# How many objects one step lists or deletes.
KEYS_PER_STEP = 200
# How long the start of a node waits for the folder.
OPEN_S_MAX = 3.0
# Errors of a directory sync that are ignored. Some file systems, such as shared folders of virtual machines, cannot
# sync a directory. And a directory that this process may not read has no entries of ours that would need a sync.
_CANNOT_SYNC = frozenset({errno.EINVAL, errno.ENOTSUP, errno.EACCES, errno.EPERM})

T = TypeVar("T")


class FolderStore:
    def __init__(self, folder: str, filesystem: Filesystem | None = None) -> None:
        """Creates the folder. Later calls do so only if it has hung until then. Raises OSError."""
        self._filesystem = filesystem or OsFilesystem()
        self._folder = folder
        self._threads = OutsideThreads("store-folder", threads_max=THREADS_MAX, call_s_max=STEP_S_MAX)
        self._has_mounts = filesystem is None  # only the operating system has them
        self._root: FolderRoot | None = None
        self._is_open = False
        # The paths for which a step of an upload is running.
        self._writing: set[str] = set()
        self._writing_lock = threading.Lock()
        try:
            self._threads.submit(self._open).result(OPEN_S_MAX)
        except TimeoutError:
            logger.warning("the object store does not respond, so the node starts without its directory %s", folder)

    def _open(self) -> None:
        self._filesystem.make_directory(self._folder)
        self._sync_names(self._folder, "/")
        self._root = FolderRoot(self._folder) if self._has_mounts else None
        self._is_open = True

    def _require_mounted(self) -> None:
        if not self._is_open:
            self._open()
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

        async def step(work: Callable[[], None]) -> None:
            await self._threads.run(self._upload_step, path, work)

        with _translated(key):
            await step(partial(self._create, path + TEMPORARY_SUFFIX))
            try:
                async for part in parts:
                    await step(partial(self._append, path + TEMPORARY_SUFFIX, part))
                await step(partial(self._publish, path))
            except Exception:  # a cancelled upload leaves its file, because a stop must not wait for the folder
                with suppress(OSError, ObjectStoreError):
                    await step(partial(self._remove, path + TEMPORARY_SUFFIX))
                raise

    def _upload_step(self, path: str, work: Callable[[], None]) -> None:
        """A step that has hung can continue at any time. It must not change the file of a later upload of its key."""
        with self._writing_lock:
            if path in self._writing:
                raise TimeoutError("an earlier upload still waits for the directory")
            self._writing.add(path)
        try:
            self._while_mounted(work)
        finally:
            self._writing.remove(path)

    def _create(self, path: str) -> None:
        self._filesystem.make_directory(_parent(path))
        if isinstance(self._filesystem, OsFilesystem):
            # The topic's directory may have readable objects. The folder itself may be shared with other programs.
            hide_from_others(f"{self._folder}/{path.removeprefix(f'{self._folder}/').partition('/')[0]}")
        with closing(self._filesystem.open(path, create=True)) as file:
            file.truncate(0)

    def _append(self, path: str, part: bytes) -> None:
        # Sync each part. One large sync at the end would delay the syncs of the broker's journal (its write-ahead log),
        # which may be on the same disk.
        with closing(self._filesystem.open(path)) as file:
            file.write_durably([part], file.size())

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
            return await self._threads.run(self._read, f"{self._folder}/{key}", start, end)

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
        keys: list[str] = []
        found = self._keys(prefix)
        with _translated(prefix):
            while some := await self._threads.run(self._while_mounted, lambda: list(islice(found, KEYS_PER_STEP))):
                keys += some
        return keys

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
        for start in range(0, len(keys), KEYS_PER_STEP):
            with _translated(keys[start]):
                await self._threads.run(self._while_mounted, partial(self._delete, keys[start : start + KEYS_PER_STEP]))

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
                return await self._threads.run(
                    self._while_mounted, lambda: self._filesystem.size(f"{self._folder}/{key}")
                )
        except ObjectMissing:
            return None


def open_folder(url: str) -> FolderStore:
    """Open the store at a URL like `file:///srv/old%20records`. Raises ConfigError."""
    parts = urlsplit(url)
    folder = unquote(parts.path).strip("/")
    if parts.netloc not in ("", "localhost") or not folder:
        raise ConfigError("rsm.config.url must name a folder like file:///srv/records", key="rsm.config.url")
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
        raise kind(f"{key}: {error.strerror or error}", error.strerror or str(error)) from error
