"""Compares the objects of a partition with its metadata.

An unknown object is never deleted: the metadata may be older than the store, or the object may be another cluster's.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from millstream.broker.extensions.tiering.object_store import (
    INDEXES,
    LOG,
    segment_of_key,
)
from millstream.broker.metadata import RemoteLog, RemoteSegment


@dataclass(frozen=True, slots=True)
class Inventory:
    """`unknown_segments` have both of their objects, and only the fields that `segment_of_key` sets.

    `unlisted` are readable segments of which the listing lacks an object."""

    unknown_keys: list[str]
    unknown_segments: list[RemoteSegment]
    unlisted: list[RemoteSegment]

    @classmethod
    def of(cls, keys: Iterable[str], log: RemoteLog) -> Inventory:
        named = {key: segment for key in keys if (segment := segment_of_key(key)) is not None}
        whole = {
            segment.segment_id: segment
            for key, segment in named.items()
            if key.endswith(LOG) and key.removesuffix(LOG) + INDEXES in named
        }
        known = {segment.segment_id for segment in log.attempts}
        return cls(
            [key for key, segment in named.items() if segment.segment_id not in known],
            [segment for segment_id, segment in whole.items() if segment_id not in known],
            [segment for segment in log.readable if segment.segment_id not in whole],
        )
