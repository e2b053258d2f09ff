"""Mirrors: topics that this cluster copies from another one, batch by batch and at equal offsets.

Names and numbers of the states are those of KIP-1279. A topic has a state, and a partition can have one of its own:

    MIRRORING ──pause──> PAUSED ──resume──> MIRRORING
        │ └──two histories──> FAILED ──recover──> LOG_TRUNCATION ──aligned──> MIRRORING
        └──promote, failover──> STOPPING ──transactions ended──> STOPPED

A mirrored topic accepts records of clients only when it is STOPPED. The leader of a partition does the work of a state
and then reports to the controller, which decides about the next one. `_COPIED` says what each state copies.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, IntEnum, auto
from itertools import takewhile
from types import MappingProxyType

import msgspec

from millstream.broker.metadata.state_kinds import StateKind

# How many events of a partition the metadata keep.
EVENTS_MAX = 10
# The reasons of a pause after a restore. A command ends the first kind. The mirror also ends the second by itself.
RESTORED_AND_PAUSED = "this cluster began with a backup"
RESTORED_AND_WAITING = "this cluster began with a backup. Copying continues if that deletes no restored record"


class MirrorState(IntEnum):
    LOG_TRUNCATION = 0  # the mirrored partition is cut where it differs from the source
    EPOCH_FENCING = 1
    MIRRORING = 2
    PAUSING = 3
    PAUSED = 4
    STOPPING = 5  # nothing is copied any more; open transactions are ended
    STOPPED = 6  # an ordinary topic again
    FAILED = 7
    UNKNOWN = 16

    def copies(self, kind: StateKind, *, on_command: bool = False) -> bool:
        """Whether a topic in this state gets `kind` from the source. `on_command`: during `sync` or `promote`."""
        rule = _COPIED[self][_COLUMNS.index(kind)]
        return rule is _YES or (rule is _ASKED and on_command)

    @property
    def is_promoted(self) -> bool:
        """Whether the source decides nothing for the topic any more, after a promotion or a failover."""
        return self in (MirrorState.STOPPING, MirrorState.STOPPED)


class _Copied(Enum):
    NO = auto()
    ASKED = auto()  # only by a command
    YES = auto()


_NO, _ASKED, _YES = _Copied.NO, _Copied.ASKED, _Copied.YES
_COLUMNS = (StateKind.RECORDS, StateKind.SETTINGS, StateKind.OFFSETS, StateKind.JOBS, StateKind.ACLS, StateKind.SCHEMAS)
# Positions are valid only while the copy has the source's history. Clients can read a copy in every state, so ACLs and
# schemas follow until the promotion. No topic has one of the last three states.
_COPIED = {
    #                            records settings offsets jobs    ACLs  schemas
    MirrorState.MIRRORING:      (_YES,   _YES,    _YES,   _YES,   _YES, _YES),
    MirrorState.LOG_TRUNCATION: (_YES,   _NO,     _NO,    _NO,    _YES, _YES),
    MirrorState.PAUSED:         (_NO,    _ASKED,  _ASKED, _ASKED, _YES, _YES),
    MirrorState.FAILED:         (_NO,    _NO,     _NO,    _NO,    _YES, _YES),
    MirrorState.STOPPING:       (_NO,    _NO,     _NO,    _NO,    _NO,  _NO),
    MirrorState.STOPPED:        (_NO,    _NO,     _NO,    _NO,    _NO,  _NO),
    MirrorState.EPOCH_FENCING:  (_NO,    _NO,     _NO,    _NO,    _NO,  _NO),
    MirrorState.PAUSING:        (_NO,    _NO,     _NO,    _NO,    _NO,  _NO),
    MirrorState.UNKNOWN:        (_NO,    _NO,     _NO,    _NO,    _NO,  _NO),
}  # fmt: skip


class MirrorEventKind(IntEnum):
    """Why a mirrored partition lacks something that its source has or had."""

    EXPIRED = 0  # the source deleted these records before they were copied
    CUT = 1  # the mirrored partition had these records, and the source did not
    TOMBSTONES = 2  # the source may have removed tombstones before they were copied, so deleted keys live on here


class MirrorEvent(msgspec.Struct, frozen=True, array_like=True):
    """A difference between a mirrored partition and its source, at the offsets from `offset` to `end_offset`.

    `kind` is a `MirrorEventKind`."""

    kind: int
    at_ms: int
    offset: int
    end_offset: int


class Mirror(msgspec.Struct, frozen=True):
    """A mirror of another cluster. `settings` are texts, as the user gave them. They can contain passwords.

    `deleted_topics` has the names of topics that were deleted here after their mirroring had stopped. They are not
    copied again.

    `deleted_copies` has the ids of topics that were deleted here while they were still mirrored. They are copied again
    under a new id, because brokers that were down may still have records under the former one."""

    name: str
    source_cluster_id: str
    settings: Mapping[str, str]
    deleted_topics: frozenset[str] = frozenset()
    deleted_copies: frozenset[bytes] = frozenset()

    def __repr__(self) -> str:
        return f"Mirror(name={self.name!r}, source_cluster_id={self.source_cluster_id!r})"

    @property
    def is_outgoing(self) -> bool:
        return self.settings.get("mirror.direction") == "out"


class SentProgress(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """How far an outgoing mirror has sent a partition. All offsets are those of this cluster."""

    # Each record before `offset` is committed at the target, or was aborted, skipped or lost.
    offset: int
    # The leader epoch of the batch before `offset`. -1 if it is not known.
    leader_epoch: int = -1
    # The offset after the last record that the target has. It shows later whether the target is still the same.
    copied_end_offset: int = 0
    # How many offsets before `offset` were skipped, or deleted before they were sent.
    lost_records: int = 0
    # Since when the target has lacked records. None if it has all.
    behind_since_ms: int | None = None
    # The present target should have the records from this offset on. -1 if that is not known.
    first_offset: int = -1


class SentOffsets(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """What the metadata keep of a partition that an outgoing mirror sends: its progress, and an operator's choices."""

    progress: SentProgress
    # How many of the lost records an operator has accepted.
    accepted_records: int = 0
    # Records before this offset are skipped if the target refuses them.
    skipped_end_offset: int = 0
    # The end of the partition when the mirror was last renamed. Earlier records may have been sent under a former name.
    renamed_end_offset: int = 0


# By topic id and partition.
SentPartitions = Mapping[tuple[bytes, int], SentOffsets]


class MirrorPartition(msgspec.Struct, frozen=True, omit_defaults=True):
    """The mirroring state of one partition, in addition to the state that its whole topic has."""

    # The partition's own `MirrorState`, or -1 if it has the state of its topic.
    state: int = -1
    reason: str = ""
    # The offset up to which the partition was copied, and the source's leader epoch there. -1 until mirroring stops.
    end_offset: int = -1
    leader_epoch: int = -1
    # The number of records that the source deleted before they were copied, since mirroring began.
    lost_records: int = 0
    events: tuple[MirrorEvent, ...] = ()

    def has_reported_cut(self, offset: int, end_offset: int) -> bool:
        """Whether a cut of exactly these offsets was reported, and no other kind of event since."""
        cuts = takewhile(lambda event: event.kind == MirrorEventKind.CUT, reversed(self.events))
        return any((cut.offset, cut.end_offset) == (offset, end_offset) for cut in cuts)

    def has_cut_from(self, offset: int) -> bool:
        """Whether a reported cut begins at `offset` or later. A log that ends at `offset` has not grown past it."""
        return any(event.kind == MirrorEventKind.CUT and event.offset >= offset for event in self.events)


FOLLOWS_TOPIC = MirrorPartition()
NO_PARTITIONS: Mapping[int, MirrorPartition] = MappingProxyType({})


class MirrorTopic(msgspec.Struct, frozen=True):
    """A mirrored topic."""

    mirror: str
    topic_id: bytes  # in this cluster
    # The topic's id in the source cluster. b"" if the source does not have topic ids.
    source_topic_id: bytes
    state: int
    # Why mirroring failed, or was paused by a restore.
    reason: str = ""
    partitions: Mapping[int, MirrorPartition] = NO_PARTITIONS

    def partition(self, index: int) -> MirrorPartition:
        return self.partitions.get(index, FOLLOWS_TOPIC)

    def state_of(self, index: int) -> MirrorState:
        state = self.partition(index).state
        return MirrorState(self.state if state < 0 else state)

    def copies(self, kind: StateKind, *, on_command: bool = False) -> bool:
        return MirrorState(self.state).copies(kind, on_command=on_command)

    @property
    def is_writable(self) -> bool:
        """Whether all partitions accept the records of clients."""
        return self.state == MirrorState.STOPPED

    @property
    def waits_after_restore(self) -> bool:
        return self.state == MirrorState.PAUSED and self.reason == RESTORED_AND_WAITING

    def is_read_only(self, index: int) -> bool:
        return self.state_of(index) is not MirrorState.STOPPED


def read_only_reason(topic: str, mirror: str) -> str:
    """The error message for a client that writes to a mirrored topic."""
    return (
        f"{topic} is a copy that the mirror '{mirror}' writes: clients can only read it until "
        f"`millstream mirrors promote {mirror}` or `failover`"
    )
