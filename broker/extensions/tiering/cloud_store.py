"""An `ObjectStore` on S3, Google Cloud Storage or Azure, with the library obstore."""

from __future__ import annotations

import asyncio
import logging
import os
import re
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress

from millstream.broker.config import ConfigError
from millstream.broker.event_loop.load_limit import LoadLimit
from millstream.broker.extensions.tiering.cloud_options import (
    CLIENT_OPTIONS,
    UPLOAD_PART_BYTES,
    UPLOAD_PARTS_MAX,
    first_line,
    is_panic,
    open_stores,
    unsendable_names,
)
from millstream.broker.extensions.tiering.cloud_variables import Conflict, find_conflicts, hidden
from millstream.broker.extensions.tiering.fallback_store import FallbackStore
from millstream.broker.extensions.tiering.folder_store import open_folder
from millstream.broker.extensions.tiering.object_store import (
    BucketMissing,
    ObjectMissing,
    ObjectsRefused,
    ObjectStore,
    ObjectStoreError,
    rejoined,
)
from millstream.broker.platform.installation import how_to_install_extra

logger = logging.getLogger(__name__)

# How many objects are deleted concurrently. Not every provider can delete several with one request.
DELETES_AT_ONCE = 10
# How many large objects are written at the same time, at most. There are fewer on a slow link.
UPLOADS_MAX = 64

# The parts of a provider's error document that say why. Others can repeat the request with its session token.
_REASON = re.compile(r"<(?:Code|Message)>([^<\n]{1,300})")
# S3 and Google have the first code, and Azure the second one. Both come with the status 404, as for a missing object.
_NO_BUCKET = re.compile("NoSuchBucket|ContainerNotFound")
_NO_OBJECT = re.compile("NoSuchKey|BlobNotFound|PathNotFound")
_NOT_FOUND = "status code: 404"
# The library has no types for the errors of a listing. A status 4xx lasts, except for timeouts and throttling.
_REFUSED = re.compile(r"status code: (?:4(?!08|29)\d\d|501) (?!.*RequestTimeout)|object with invalid path")
_STATUS = re.compile(r"(?<=status code: )\d{3}[\w ]*|(?<=\(code: )\w+|object with invalid path")
# Why no response arrived is only in the library's dump of its error, after this text.
_TRANSPORT = "reqwest::Error"
# The parts of that dump that explain something: quoted messages, and the names of errors other than mere wrappers.
_TRANSPORT_WORDS = re.compile(r'"([^"\n]{1,200})"|\b(?!ConnectError|UnixTime)((?:[A-Z][a-z]+){2,}|Expired|Revoked)\b')
# The user, the password and the query of a URL.
_URL_SECRETS = re.compile(r"(?<=://)[^/\s]*@|\?[\w.-]+=\S*")


class _UnexplainedNotFound(ObjectStoreError):
    """The status 404 without a store's code for a missing object. A proxy sends that while it has no server."""


class CloudStore:
    def __init__(self, url: str, options: Mapping[str, str]) -> None:
        """`options` are those of obstore. Raises ConfigError."""
        self.conflicts: Sequence[Conflict] = ()
        try:
            import obstore
        except ImportError:
            raise ConfigError(
                f"tiered storage needs the package obstore: {how_to_install_extra('tiered')}",
                key="remote.log.storage.system.enable",
            ) from None
        self._obstore = obstore
        self._errors = (obstore.exceptions.BaseError, OSError, ValueError, NotImplementedError)
        self._unsendable = unsendable_names(url, options)
        self._store, self._uploads = open_stores(obstore, url, options)
        self._uploads_max = UPLOADS_MAX
        self._upload_limit = LoadLimit(lambda: self._uploads_max)

    async def put(self, key: str, parts: AsyncIterator[bytes]) -> None:
        with self._translated(key, may_be_missing=False):
            first, second = await anext(parts, b""), await anext(parts, None)
            if second is None:
                await self._put(key, first)  # one part needs one request, while a multipart upload takes three or more
                return
            async with self._upload_limit:
                try:
                    await self._put(key, rejoined(first, second, parts))
                except Exception:
                    # Halve the concurrent uploads: on a slow link, this one may have failed because of the others.
                    self._uploads_max = max(1, self._uploads_max // 2)
                    raise
                self._uploads_max = min(UPLOADS_MAX, self._uploads_max + 1)

    async def _put(self, key: str, content: bytes | AsyncIterator[bytes]) -> None:
        await self._obstore.put_async(
            self._uploads, key, content, chunk_size=UPLOAD_PART_BYTES, max_concurrency=UPLOAD_PARTS_MAX
        )

    async def get_range(self, key: str, start: int, end: int) -> bytes:
        async with self._of_object(key):
            return bytes(await self._obstore.get_range_async(self._store, key, start=start, end=end))

    async def list(self, prefix: str) -> list[str]:
        with self._translated(prefix, may_be_missing=False):
            keys: list[str] = []
            async for some in self._obstore.list(self._store, prefix):
                keys += [entry["path"] for entry in some]
            return keys

    async def delete(self, keys: Sequence[str]) -> None:
        for start in range(0, len(keys), DELETES_AT_ONCE):
            await asyncio.gather(*(self._delete(key) for key in keys[start : start + DELETES_AT_ONCE]))

    async def _delete(self, key: str) -> None:
        with suppress(ObjectMissing):
            async with self._of_object(key):
                await self._obstore.delete_async(self._store, key)

    async def head(self, key: str) -> int | None:
        with suppress(ObjectMissing):
            with suppress(_UnexplainedNotFound):
                return await self._size(key)
            # The response to HEAD has no content, so only a GET shows what is missing.
            await self.get_range(key, 0, 1)
            return await self._size(key)
        return None

    async def _size(self, key: str) -> int:
        with self._translated(key):
            size: int = (await self._obstore.head_async(self._store, key))["size"]
            return size

    @asynccontextmanager
    async def _of_object(self, key: str) -> AsyncIterator[None]:
        """Like `_translated`. Some stores send no code for a missing object, so a listing decides then."""
        try:
            with self._translated(key):
                yield
        except _UnexplainedNotFound as error:
            try:
                is_missing = key not in await self.list(key.rpartition("/")[0])
            except ObjectStoreError:
                is_missing = False
            raise (ObjectMissing(f"{key} does not exist") if is_missing else error) from None

    @contextmanager
    def _translated(self, key: str, *, may_be_missing: bool = True) -> Iterator[None]:
        try:
            yield
        except self._errors as error:
            reason, cause = _explain(error)
            if _NO_BUCKET.search(reason):
                cause = "the bucket of rsm.config.url does not exist"
                raise BucketMissing(f"{cause}: {reason}", cause) from None
            if _NOT_FOUND in reason and not _NO_OBJECT.search(reason):
                raise _UnexplainedNotFound(f"{key}: {reason}", cause) from None
            if may_be_missing and isinstance(error, FileNotFoundError):
                raise ObjectMissing(f"{key} does not exist") from None
            kind = ObjectsRefused if _REFUSED.search(reason) else ObjectStoreError
            raise kind(f"{key}: {reason}", cause) from None  # the library's error can contain secrets
        except BaseException as error:
            if not is_panic(error):
                raise
            cause = "obstore has panicked, as it does if a key or an address contains an invalid character"
            if self._unsendable:
                cause = f"there is a line break or another invalid character in {', '.join(self._unsendable)}"
            raise ObjectStoreError(f"{key}: {cause}", cause) from None


def _explain(error: BaseException) -> tuple[str, str]:
    """Returns the library's error as one line without secrets, and its `ObjectStoreError.cause`."""
    message, _, dump = _URL_SECRETS.sub("", str(error)).partition("Debug source:")
    summary = first_line(message).partition("<")[0].rstrip(": \ufeff")
    given = _REASON.findall(message)[:2]
    # A dumped URL has its query in a field of its own.
    dump = re.sub(r"(?s)\burl: .*?\bsource:", "", dump.partition(_TRANSPORT)[2])
    transport = list(dict.fromkeys(text or name for text, name in _TRANSPORT_WORDS.findall(dump)))
    return ": ".join([summary, *given, *transport]), ": ".join([*_STATUS.findall(summary), *given[:1], *transport])


def open_object_store(url: str, options: Mapping[str, str]) -> ObjectStore:
    """Open the store that `rsm.config.*` describes. `options` are those of obstore. Raises ConfigError."""
    if url.startswith("memory:"):
        logger.warning("rsm.config.url=%s is only for tests: records that were copied are lost with this process", url)
    if not url.lower().startswith("file:"):
        return _open_bucket(url, options)
    # Options of the HTTP client are tolerated, although a folder ignores them.
    unknown = options.keys() - CLIENT_OPTIONS
    if unknown:
        name = f"rsm.config.{min(unknown)}"
        raise ConfigError(f"{name} has no meaning for a folder (rsm.config.url={url}): remove it", key=name)
    return open_folder(url)


def _open_bucket(url: str, options: Mapping[str, str]) -> ObjectStore:
    conflicts = find_conflicts(url, options)
    with hidden(each.variable for each in conflicts):
        store = CloudStore(url, options)
    store.conflicts = [each for each in conflicts if os.environ[each.variable]]
    if any(each.is_address for each in store.conflicts):
        with suppress(ConfigError):  # no object can be at an address with which the store does not open
            return FallbackStore(store, CloudStore(url, options), store.conflicts)
    return store
