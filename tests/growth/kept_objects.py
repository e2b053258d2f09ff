"""Counts the objects that the product keeps in memory, including those that only a garbage collection would free."""

from __future__ import annotations

import asyncio
import gc
import logging
import sys
from collections import Counter, deque
from functools import lru_cache
from types import CodeType, FunctionType, ModuleType

from millstream.broker.extensions.admin.timings import Timings
from millstream.broker.log import LogManager
from millstream.broker.log.segments.log_segments import ReadPositions
from millstream.broker.log.segments.newest_writes import NewestWrites, WriteMemory
from millstream.broker.metadata import MetadataImage
from millstream.broker.metadata_log.log_storage import LogStorage
from millstream.broker.partition.first_batches import FirstBatches, _Previous
from millstream.broker.partition.sequence_gaps import SequenceGaps, _Gap
from millstream.broker.schemas.model_cache import ModelCache
from millstream.protocol.messages.fetch import FetchRequest
from millstream.raft import Entry

# What these refer to belongs to the whole process. Whether numbers are shared depends on their values.
SHARED = (int, float, type, ModuleType, CodeType, logging.Logger, asyncio.AbstractEventLoop)
LRU_CACHE = type(lru_cache(int))
# Caches and buffers that grow up to a fixed size.
LIMITED = (
    LogStorage,  # the metadata log since the last snapshot
    Entry,
    NewestWrites,
    WriteMemory,
    ReadPositions,
    FirstBatches,
    _Previous,
    SequenceGaps,
    _Gap,
    Timings,
    LRU_CACHE,
    FetchRequest,  # in an lru_cache
)
# The packages of the tests.
NOT_PRODUCT = ("simulation.", "support.", "growth.")


def kept_objects() -> Counter[str]:
    """The instances of the product's classes, and all that they refer to, by the name of their type.

    The keys of tables count too, so one that only grows shows. Use it within `only_new_objects`."""
    clear_limited_caches()
    instances = [each for each in gc.get_objects() if _module_of(each).startswith("millstream.")]
    found = {id(each): each for each in instances if _counts(each)}
    unvisited = list(found.values())
    while unvisited:
        for each in _referents(unvisited.pop()):
            if id(each) not in found and _counts(each):
                found[id(each)] = each
                unvisited.append(each)
    kept = Counter(type(each).__qualname__ for each in found.values())
    tables = [each for each in found.values() if isinstance(each, dict | set | list | deque)]
    kept["numbers in tables"] = sum(type(item) is int for table in tables for item in table)
    return kept


def clear_limited_caches() -> None:
    for name, module in list(sys.modules.items()):
        for each in vars(module).values() if name.startswith("millstream.") else ():
            if isinstance(each, LRU_CACHE) and each.cache_info().maxsize is not None:
                each.cache_clear()
            elif isinstance(each, ModelCache):
                each.__init__(each.bytes_max)


def _counts(instance: object) -> bool:
    return not isinstance(instance, SHARED + LIMITED) and not _module_of(instance).startswith(NOT_PRODUCT)


def _module_of(instance: object) -> str:
    return str(type(instance).__module__)


def _referents(instance: object) -> list[object]:
    if isinstance(instance, FunctionType):
        return [instance.__closure__, instance.__defaults__]
    referents = gc.get_referents(instance)
    if isinstance(instance, MetadataImage):
        limited = id(instance.deleted_topic_names), id(instance.deleted_topic_ids)  # up to `DELETED_NAMES_MAX`
        return [each for each in referents if id(each) not in limited]
    if isinstance(instance, LogManager):  # it shares that table of the image
        return [each for each in vars(instance).values() if each is not instance.deleted_topic_ids]
    # The garbage collector omits keys that are strings.
    return [*referents, *instance] if isinstance(instance, dict) else referents
