"""The clients of a node, for `millstream clients`. A row is a user, a client id and a host.

A connection only adds to its own counters. At its first request in a period, it joins the active connections. The table
collects from these at the end of the period, when someone asks, and when one ends or changes its client id. So an idle
connection costs nothing.

Limits: each connection has at most one row. A row without connections stays for `KEPT_MS`. If there are many of those,
further ones are dropped, and their counts go to a row with a coarser key:

| rows without connections | what remains of the next one |
|---|---|
| `LEFT_ROWS_MAX` / 2 | its user and its host |
| `LEFT_ROWS_MAX` | nothing: one row stands for all others |
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from operator import add
from typing import NamedTuple, Protocol

from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.network.activity import NAME_LENGTH_MAX, Failure, Topic
from millstream.broker.network.request import Session
from millstream.broker.platform.clock import Clock
from millstream.broker.security import QuotaKey
from millstream.broker.text.printing import without_middle

WINDOW_MS, PERIOD_MS = 60_000, 10_000
# How long a row stays after its last connection, and a topic or group after its last use.
KEPT_MS, SWEEPS_PER_KEPT = 300_000, 5
LEFT_ROWS_MAX = 2000
# The topics and groups in all rows together, and the groups in one row.
NAMES_MAX, ROW_GROUPS_MAX = 100_000, 100

# Requests, received bytes, sent bytes, and throttled milliseconds.
Counts = tuple[int, ...]


class CountingConnection(Protocol):
    """`Connection` implements it."""

    session: Session
    is_served: bool

    def take_counts(self) -> Counts: ...


class RowKey(NamedTuple):
    """`user` is None before a login, and `client_id` in a row for dropped rows. The last such row has no `host`."""

    user: str | None
    client_id: str | None
    host: str | None
    is_node: bool


@dataclass(slots=True, eq=False)
class Row:
    key: RowKey
    software: str = ""
    connections: int = 0
    left_ms: int = 0
    dropped_rows: int = 0
    # By the number of the period.
    counts: dict[int, Counts] = field(default_factory=dict)
    # Each with the time of its last use.
    written: dict[Topic, int] = field(default_factory=dict)
    read: dict[Topic, int] = field(default_factory=dict)
    groups: dict[Topic, int] = field(default_factory=dict)
    # Whether a limit has kept out some of these.
    lacks_names: bool = False
    failure: Failure | None = None
    # The quotas that have throttled the client, each with its limit and the last time.
    quotas: dict[QuotaKey, tuple[float, int]] = field(default_factory=dict)

    def last_quotas(self) -> dict[QuotaKey, float]:
        """The quotas that have throttled the client last. One pause can be much longer than a minute."""
        last_ms = max((at_ms for _, at_ms in self.quotas.values()), default=0)
        return {key: rate for key, (rate, at_ms) in self.quotas.items() if at_ms > last_ms - WINDOW_MS}

    def last_minute(self, now_ms: int) -> Counts:
        """The period in which the minute begins counts in proportion."""
        total: Counts = (0, 0, 0, 0)
        for period, counts in self.counts.items():
            inside_ms = min(PERIOD_MS, max(0, (period + 1) * PERIOD_MS - (now_ms - WINDOW_MS)))
            total = tuple([so_far + each * inside_ms // PERIOD_MS for so_far, each in zip(total, counts, strict=True)])
        return total

    def add_counts(self, period: int, counts: Counts) -> None:
        self.counts[period] = tuple(map(add, self.counts[period], counts)) if period in self.counts else counts

    def add_failure(self, failure: Failure | None) -> None:
        if failure is not None and (self.failure is None or _rank(failure) >= _rank(self.failure)):
            self.failure = failure


def _rank(failure: Failure) -> int:
    """For a minute, a wrong password outranks the errors of the user's other connections."""
    return failure.at_ms + (WINDOW_MS if failure.is_wrong_password else 0)


class ClientTable:
    def __init__(
        self, clock: Clock, loop: asyncio.AbstractEventLoop, slices: Slices, is_node: Callable[[Session], bool]
    ) -> None:
        self._clock = clock
        self._loop = loop
        self._slices = slices
        self._is_node = is_node
        self._rows: dict[RowKey, Row] = {}
        # The rows without connections.
        self._left: set[Row] = set()
        self._row_of: dict[CountingConnection, Row] = {}
        # The connections that have something to collect, and since which period.
        self._active: dict[CountingConnection, int] = {}
        self._name_count = 0
        self._will_collect = self._will_sweep = False

    def add_active(self, connection: CountingConnection) -> None:
        period, passed_ms = divmod(self._clock.monotonic_ms(), PERIOD_MS)
        self._active[connection] = period
        if not self._will_collect:
            self._will_collect = True
            self._loop.call_later((PERIOD_MS - passed_ms + 1) / 1000, self._period_ended)

    def _period_ended(self) -> None:
        self._will_collect = False
        self._slices.start(self._collect_all())

    def _collect_all(self) -> Steps[None]:
        for connection in list(self._active):
            self._collect(connection)
            yield

    def rows(self) -> Steps[list[Row]]:
        yield from self._collect_all()
        yield from self._forget_all_old()
        return list(self._rows.values())

    def leave(self, connection: CountingConnection) -> None:
        """Called when a connection ends, and before it changes its client id."""
        self._collect(connection)
        activity = connection.session.activity
        activity.failure = activity.fetching = None
        self._detach(connection)

    # --- collecting --------------------------------------------------------------------------------------------

    def _collect(self, connection: CountingConnection) -> None:
        period = self._active.pop(connection, None)
        if period is None:
            return
        session, now_ms, counts = connection.session, self._clock.monotonic_ms(), connection.take_counts()
        activity = session.activity
        if not connection.is_served and activity.failure is None:
            return  # the user is not known yet
        row = self._attach(connection)
        if any(counts):
            row.add_counts(period, counts)
        row.add_failure(activity.failure)
        if activity.quotas:
            row.quotas |= {key: (rate, now_ms) for key, rate in activity.quotas.items()}
            activity.quotas.clear()
        if session.software.text:
            row.software = without_middle(session.software.text, NAME_LENGTH_MAX)
        if activity.fetching is not None:
            activity.read.update(activity.fetching.found_topics())
        groups = [] if activity.group is None else [activity.group]
        self._add_names(row, activity.written, activity.read, groups, now_ms)
        activity.written.clear()
        activity.read.clear()
        activity.fetching = activity.group = None

    def _attach(self, connection: CountingConnection) -> Row:
        session = connection.session
        user = session.principal.removeprefix("User:") if connection.is_served else session.activity.claimed_user
        key = RowKey(
            user and without_middle(user, NAME_LENGTH_MAX),
            without_middle(session.client_id, NAME_LENGTH_MAX),
            session.client_host,
            connection.is_served and self._is_node(session),
        )
        row = self._row_of.get(connection)
        if row is None or row.key != key:
            self._detach(connection)
            row = self._row_of[connection] = self._row(key)
            row.connections += 1
        return row

    def _row(self, key: RowKey) -> Row:
        """The row of this key, which no longer counts as left."""
        row = self._rows.get(key) or self._rows.setdefault(key, Row(key))
        self._left.discard(row)
        self._sweep_later()
        return row

    def _detach(self, connection: CountingConnection) -> None:
        row = self._row_of.pop(connection, None)
        if row is None:
            return
        row.connections -= 1
        if row.connections:
            return
        now_ms = self._clock.monotonic_ms()
        if not row.software and not row.counts and row.failure is None:
            self._remove(row)  # such as the probe of a load balancer
            return
        if len(self._left) >= LEFT_ROWS_MAX // 2:
            row = self._drop(row, now_ms)
        row.left_ms = now_ms
        self._left.add(row)

    def _drop(self, row: Row, now_ms: int) -> Row:
        """Remove a row, and return the coarser one that has its counts now."""
        key = row.key._replace(client_id=None)
        if key not in self._rows and len(self._left) >= LEFT_ROWS_MAX:
            key = RowKey(None, None, None, is_node=False)
        self._remove(row)
        others = self._row(key)
        others.dropped_rows += 1
        for period, counts in row.counts.items():
            others.add_counts(period, counts)
        others.add_failure(row.failure)
        others.lacks_names |= row.lacks_names
        self._add_names(others, row.written, row.read, row.groups, now_ms)
        return others

    def _add_names(
        self, row: Row, written: Iterable[Topic], read: Iterable[Topic], groups: Iterable[Topic], now_ms: int
    ) -> None:
        for kept, names in ((row.written, written), (row.read, read), (row.groups, groups)):
            is_groups = kept is row.groups
            for name in names:
                if name not in kept:
                    if self._name_count >= NAMES_MAX or (
                        is_groups and (len(kept) >= ROW_GROUPS_MAX or len(name) > NAME_LENGTH_MAX)
                    ):
                        row.lacks_names = True
                        continue
                    self._name_count += 1
                kept[name] = now_ms

    # --- forgetting --------------------------------------------------------------------------------------------

    def _sweep_later(self) -> None:
        if self._rows and not self._will_sweep:
            self._will_sweep = True
            self._loop.call_later(KEPT_MS / SWEEPS_PER_KEPT / 1000, self._sweep)

    def _sweep(self) -> None:
        self._will_sweep = False
        self._slices.start(self._forget_all_old())
        self._sweep_later()

    def _forget_all_old(self) -> Steps[None]:
        for key in list(self._rows):
            if key in self._rows:
                self._forget_old(self._rows[key], self._clock.monotonic_ms())
            yield

    def _forget_old(self, row: Row, now_ms: int) -> None:
        for period in [each for each in row.counts if (each + 1) * PERIOD_MS <= now_ms - WINDOW_MS]:
            del row.counts[period]
        for kept in (row.written, row.read, row.groups):
            for name in [name for name, used_ms in kept.items() if used_ms < now_ms - KEPT_MS]:
                del kept[name]
                self._name_count -= 1
        if row in self._left and row.left_ms < now_ms - KEPT_MS:
            self._left.remove(row)
            self._remove(row)

    def _remove(self, row: Row) -> None:
        del self._rows[row.key]
        self._name_count -= len(row.written) + len(row.read) + len(row.groups)
