"""The last rebalances of a group, its last members that timed out, and its unchanged offsets. They explain a lag.

The coordinator keeps them in memory only. It sends them as JSON in a tagged field of DescribeGroups, for groups of all
protocols. Other brokers and clients ignore the unknown tag.

    request               10000: empty
    group of the response 10000: a `Recent`
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from millstream.broker.text.printing import plain_text

HISTORY_TAG = 10_000
# How many rebalances a group remembers, and as many timeouts.
EVENTS_MAX = 10
# Older events are not reported. The period has several rounds of the usual max.poll.interval.ms.
RECENT_MS = 30 * 60 * 1000
# Clients choose parts of a reason, such as their own names.
REASON_CHARACTERS_MAX = 300
# An offset is reported as unchanged after this time. Kafka Connect commits only every 60 seconds.
UNCHANGED_MS_MIN = 65_000
# How many offsets of a group are checked for that.
CHECKED_OFFSETS_MAX = 10_000


@dataclass(frozen=True, slots=True)
class Event:
    """A rebalance or a timeout. `is_departure` is true if a member left or was removed."""

    age_ms: int
    reason: str
    is_departure: bool = False


class Unchanged(NamedTuple):
    """A committed offset, and for how long it has been the same."""

    topic: str
    partition: int
    offset: int
    age_ms: int


@dataclass(frozen=True, slots=True)
class Recent:
    """The recent events of a group, with the newest first."""

    rebalances: tuple[Event, ...] = ()
    timeouts: tuple[Event, ...] = ()
    unchanged: tuple[Unchanged, ...] = ()


class _Entry(NamedTuple):
    time_ms: int
    epoch: int
    reason: str
    is_departure: bool


class GroupHistory:
    """The last `EVENTS_MAX` events of each kind.

    Where the coordinator assigns partitions, a rebalance is a new group epoch. A rule notes it before its records are
    written, and may run again. So an event replaces those of the same `epoch`, and counts only once the group has
    reached it. The events of classic groups have the epoch 0, and always count."""

    __slots__ = ("_rebalances", "_timeouts")

    def __init__(self) -> None:
        self._rebalances: tuple[_Entry, ...] = ()
        self._timeouts: tuple[_Entry, ...] = ()

    def note_rebalance(self, now_ms: int, reason: str, *, is_departure: bool = False, epoch: int = 0) -> None:
        if epoch:
            self._rebalances, self._timeouts = _before(self._rebalances, epoch), _before(self._timeouts, epoch)
        self._rebalances = _with(self._rebalances, _Entry(now_ms, epoch, _shortened(reason), is_departure))

    def note_timeout(self, now_ms: int, reason: str, *, epoch: int = 0) -> None:
        """Call it after `note_rebalance`, if the timeout begins a rebalance."""
        self._timeouts = _with(self._timeouts, _Entry(now_ms, epoch, _shortened(reason), True))

    def recent(self, now_ms: int, epoch: int = 0) -> Recent:
        """The events of the last `RECENT_MS`. `epoch` is the present group epoch."""
        return Recent(_events(self._rebalances, now_ms, epoch), _events(self._timeouts, now_ms, epoch))


def member_text(client_id: str, client_host: str) -> str:
    """A member as its operator knows it, for example "billing-1 at 10.0.0.7"."""
    return f"{client_id or 'a member'} at {client_host.removeprefix('/')}"


def history_field(recent: Recent) -> list[tuple[int, bytes]]:
    return [(HISTORY_TAG, msgspec.json.encode(recent))]


def history_in(tagged_fields: Iterable[tuple[int, bytes]] | None) -> Recent | None:
    """The events in the tagged fields of a described group. None if its coordinator does not report them."""
    encoded = dict(tagged_fields or ()).get(HISTORY_TAG)
    return None if encoded is None else msgspec.json.decode(encoded, type=Recent)


def _before(entries: tuple[_Entry, ...], epoch: int) -> tuple[_Entry, ...]:
    return tuple([each for each in entries if each.epoch < epoch])


def _with(entries: tuple[_Entry, ...], newest: _Entry) -> tuple[_Entry, ...]:
    return (newest, *entries[: EVENTS_MAX - 1])


def _shortened(reason: str) -> str:
    text = plain_text(reason[: REASON_CHARACTERS_MAX + 1])
    return text if len(text) <= REASON_CHARACTERS_MAX else f"{text[:REASON_CHARACTERS_MAX]}..."


def _events(entries: tuple[_Entry, ...], now_ms: int, epoch: int) -> tuple[Event, ...]:
    return tuple(
        Event(max(0, now_ms - each.time_ms), each.reason, each.is_departure)
        for each in entries
        if each.epoch <= epoch and now_ms - each.time_ms <= RECENT_MS
    )
