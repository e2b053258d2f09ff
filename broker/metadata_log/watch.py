"""Notifies other components at once when the controller changes, or when connections to other nodes break."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol


class LeadershipState(Protocol):
    @property
    def is_leader(self) -> bool: ...

    @property
    def leader_id(self) -> int | None: ...


class LeadershipWatch:
    """Callbacks and futures that wait for changes of leadership.

    `on_active` callbacks get True when this node becomes the active controller, and False when it ceases to be."""

    def __init__(self) -> None:
        # Nodes whose processes have ended, see `witnesses.py`.
        self.lost: set[int] = set()
        # The last other node that was the active controller. None if there has been none.
        self.deposed: int | None = None
        self._responsive: set[int] = set()
        self._is_active = False
        self._leader_id: int | None = None
        self._on_active: list[Callable[[bool], None]] = []
        self._on_leader: list[Callable[[], None]] = []
        self._on_lost: list[Callable[[int], None]] = []
        # The futures of `changed`, as an ordered set. Removal must be cheap: each request to the controller adds one,
        # and cancels it when the response arrives.
        self._waiting: dict[asyncio.Future[None], None] = {}
        self._waiting_for_members: dict[asyncio.Future[None], None] = {}
        self._awaited: tuple[int, asyncio.Future[None]] | None = None

    def on_active(self, callback: Callable[[bool], None]) -> None:
        self._on_active.append(callback)

    def on_leader(self, callback: Callable[[], None]) -> None:
        """Call `callback` when another node becomes the controller, or when there is none any more."""
        self._on_leader.append(callback)

    def on_lost(self, callback: Callable[[int], None]) -> None:
        self._on_lost.append(callback)

    def changed(self) -> asyncio.Future[None]:
        """Return a future that completes when another node leads, or this node gains or loses the controller role."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting[future] = None
        future.add_done_callback(self._forget)
        return future

    def members_changed(self) -> asyncio.Future[None]:
        """Return a future that completes when the leadership or the membership of the quorum changes."""
        future = self.changed()
        self._waiting_for_members[future] = None
        return future

    def _forget(self, future: asyncio.Future[None]) -> None:
        self._waiting.pop(future, None)
        self._waiting_for_members.pop(future, None)

    def reconfigured(self) -> None:
        """Complete the futures of `members_changed`, because the quorum has another configuration."""
        waiting, self._waiting_for_members = self._waiting_for_members, {}
        for future in waiting:
            if not future.done():
                future.set_result(None)

    async def changed_or_lost(self, node_id: int, timeout_s: float) -> None:
        """Wait until the leadership changes, the connection to the next leader `node_id` is lost, or the time is up."""
        lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._awaited = (node_id, lost)
        await asyncio.wait([self.changed(), lost], timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        self._awaited = None

    def notify(self, quorum: LeadershipState) -> None:
        """Compare the leadership with the last known state, and notify callbacks of a change."""
        is_active, leader_id = quorum.is_leader, quorum.leader_id
        if leader_id not in (None, self._leader_id) and not is_active:
            self.deposed = leader_id
        if is_active != self._is_active:
            self._is_active = is_active
            for callback in self._on_active:
                callback(is_active)
        elif leader_id == self._leader_id:
            return
        self._leader_id = leader_id
        for changed in self._on_leader:
            changed()
        self.wake()

    def wake(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for future in waiting:
            if not future.done():
                future.set_result(None)

    def peer_responded(self, node_id: int) -> None:
        self._responsive.add(node_id)

    def take_responsive(self) -> set[int]:
        """The nodes that have responded to this leader since the last call."""
        responsive, self._responsive = self._responsive, set()
        return responsive

    def peer_connected(self, node_id: int) -> None:
        self.lost.discard(node_id)

    def peer_lost(self, node_id: int) -> None:
        self.lost.add(node_id)
        if self._awaited is not None and self._awaited[0] == node_id and not self._awaited[1].done():
            self._awaited[1].set_result(None)
        for callback in self._on_lost:
            callback(node_id)
