"""What object storage has of each partition (KIP-405).

A partition is copied segment by segment. Each attempt has an id of its own and goes through these states:

    COPYING ──copied──> COPIED ──expired──> DELETING ──objects removed──> (forgotten)
       └───────────interrupted, or replaced─────┘

Kafka calls them COPY_SEGMENT_STARTED, COPY_SEGMENT_FINISHED, DELETE_SEGMENT_STARTED and DELETE_SEGMENT_FINISHED. The
metadata log has them, so every node knows the remote segments, and a new leader continues where the former one stopped.

Invariants of a `RemoteLog`:

- `segments` are in order, and each one starts where the one before ends;
- the last one ends at `end_offset`;
- a cluster deletes only objects that one of the three lists has named.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection
from enum import IntEnum

import msgspec

from millstream.broker.platform.stored_marks import NO_OWNER, WRITER_EPOCHS

# So that `RemoteSegment.writer` fits into 63 bits.
OWNER_MAX = 900_000_000


class RemoteState(IntEnum):
    COPYING = 0
    COPIED = 1
    DELETING = 2


class RemoteChange(IntEnum):
    """What a broker can request from the controller. `controller/remote_logs.py` has the rules."""

    START_COPY = 0
    FINISH_COPY = 1
    ABANDON_COPIES = 2
    START_DELETION = 3
    FINISH_DELETION = 4
    MOVE_START = 5
    TRIM = 6
    DISCARD = 7
    FORGET_TOPIC = 8
    REPORT_PLACE = 9
    REPORT_NEWER = 10
    TAKE_BACK = 11
    RAISE_EPOCH = 12
    ADD_PARTITIONS = 13

    @property
    def has_segment(self) -> bool:
        return self in (RemoteChange.START_COPY, RemoteChange.REPORT_NEWER, RemoteChange.TAKE_BACK)


class RemoteSegment(msgspec.Struct, frozen=True, array_like=True):
    """A remote segment: one attempt to upload a segment. End offsets are exclusive."""

    segment_id: bytes  # a fresh random number for each attempt
    writer: int  # the cluster and the leader that copy it, see `writer_of`
    base_offset: int  # of the segment file. Its indexes are relative to this offset
    # The first offset that is read from this segment. Earlier records are read from the previous remote segment.
    start_offset: int
    end_offset: int
    size_bytes: int  # of the segment file
    max_timestamp: int  # -1 if no record has one
    copied_ms: int  # when the upload began. Used as the segment's age if no record has a timestamp
    epochs: tuple[tuple[int, int], ...]  # the leader epochs of its records, as (epoch, first offset in this segment)

    @property
    def owner(self) -> int:
        return self.writer // WRITER_EPOCHS

    @property
    def leader_epoch(self) -> int:
        return self.writer % WRITER_EPOCHS

    @property
    def age_timestamp(self) -> int:
        return self.max_timestamp if self.max_timestamp >= 0 else self.copied_ms


def writer_of(owner: int, leader_epoch: int) -> int:
    """The number that begins the name of an object: the digits of its owner, then ten for the leader epoch."""
    return owner * WRITER_EPOCHS + leader_epoch


class RemoteLog(msgspec.Struct, frozen=True):
    """The remote segments of one partition."""

    # Records below this offset are deleted, remote and local: by retention, or by DeleteRecords.
    log_start_offset: int = 0
    # Everything below this offset was copied once. Some of it may have expired.
    end_offset: int = 0
    segments: tuple[RemoteSegment, ...] = ()
    copying: tuple[RemoteSegment, ...] = ()
    deleting: tuple[RemoteSegment, ...] = ()

    @property
    def start_offset(self) -> int | None:
        """The first offset that can be read from the object store. None if no record can."""
        if not self.segments or self.end_offset <= self.log_start_offset:
            return None
        return max(self.segments[0].start_offset, self.log_start_offset)

    @property
    def next_offset(self) -> int:
        """The offsets below this one were used, by records that were uploaded or deleted."""
        return max(self.end_offset, self.log_start_offset)

    @property
    def readable(self) -> tuple[RemoteSegment, ...]:
        return tuple(segment for segment in self.segments if segment.end_offset > self.log_start_offset)

    @property
    def attempts(self) -> tuple[RemoteSegment, ...]:
        """The segments in all states."""
        return (*self.segments, *self.copying, *self.deleting)

    def find(self, offset: int) -> RemoteSegment | None:
        """Returns the segment from which the record at `offset` can be read."""
        start_offset = self.start_offset
        if start_offset is None or not start_offset <= offset < self.end_offset:
            return None
        return self.segments[bisect_right(self.segments, offset, key=lambda segment: segment.start_offset) - 1]

    def is_continued_by(self, found: RemoteSegment) -> bool:
        """Whether a segment in the store is unknown, and not older than all known ones.

        It can lie among them, because a clone and its original both go on uploading. A segment without an owner may be
        any cluster's, so it must directly follow the known ones without an owner."""
        if found.owner == NO_OWNER:
            ends = [each.end_offset for each in self.attempts if each.owner == NO_OWNER]
            follows = bool(ends) and found.base_offset in (max(ends), self.end_offset)
        else:
            follows = found.base_offset >= min([self.end_offset, *[each.base_offset for each in self.attempts]])
        return follows and self.state_of(found.segment_id) is None

    def state_of(self, segment_id: bytes) -> RemoteState | None:
        for state, segments in enumerate((self.copying, self.segments, self.deleting)):
            if any(segment.segment_id == segment_id for segment in segments):
                return RemoteState(state)
        return None

    # --- replay ------------------------------------------------------------------------------------------------

    def with_segment(self, segment: RemoteSegment, state: RemoteState) -> RemoteLog:
        """Returns a copy of this log in which `segment` is added with `state`, or moved to that state.

        A starting node calls this once for each segment, so it must avoid a linear search of `segments`."""
        copying = _without(self.copying, {segment.segment_id})
        if state is RemoteState.DELETING:
            return msgspec.structs.replace(
                self, copying=copying, segments=self._others(segment), deleting=(*self.deleting, segment)
            )
        assert all(deleted.segment_id != segment.segment_id for deleted in self.deleting), "no copy is revived"
        if state is RemoteState.COPYING:
            return msgspec.structs.replace(self, copying=(*copying, segment))
        segments = self._others(segment)
        assert not segments or segments[-1].end_offset <= segment.start_offset, "copies are made in order"
        return msgspec.structs.replace(
            self,
            copying=copying,
            segments=(*segments, segment),
            end_offset=max(self.end_offset, segment.end_offset),
        )

    def without(self, segment_ids: Collection[bytes]) -> RemoteLog:
        ids = frozenset(segment_ids)
        return msgspec.structs.replace(
            self,
            segments=_without(self.segments, ids),
            copying=_without(self.copying, ids),
            deleting=_without(self.deleting, ids),
        )

    def _others(self, segment: RemoteSegment) -> tuple[RemoteSegment, ...]:
        """Returns `segments` without `segment`. A binary search finds it, because start offsets are unique and
        fixed."""
        index = bisect_left(self.segments, segment.start_offset, key=lambda each: each.start_offset)
        if index == len(self.segments) or self.segments[index].segment_id != segment.segment_id:
            return self.segments
        return self.segments[:index] + self.segments[index + 1 :]


def _without(segments: tuple[RemoteSegment, ...], segment_ids: Collection[bytes]) -> tuple[RemoteSegment, ...]:
    return tuple([segment for segment in segments if segment.segment_id not in segment_ids])


EMPTY_REMOTE_LOG = RemoteLog()
