"""The addresses at which the members of the quorum receive Raft messages.

A member has up to two. The *announced* one is the latest from the node itself or from the metadata log. The *given* one
is from controller.quorum.voters or from `storage format`. It may be outdated, or it may be the only way there, as with
a proxy. A failed connection changes from one to the other:

| given by | first choice | the other is tried |
|---|---|---|
| `storage format`, which nobody updates | announced | after each failure |
| controller.quorum.voters | given | when it keeps failing after the node has announced something new |
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from millstream.broker.metadata import MetadataDelta, MetadataImage, MetadataPublisher
from millstream.broker.network import Address

# The address of a broker that fetches its Raft messages.
NO_ADDRESS: Address = ("", 0)
# A configured address is given up after this many failures. The first attempt may have begun before the node listened.
FAILURES_MAX = 2


class MemberAddresses:
    """`configured` are the voters of the settings, and `first` those of `storage format`. One of them is empty."""

    def __init__(
        self,
        node_id: int,
        configured: Mapping[int, Address],
        first: Mapping[int, Address],
        publisher: MetadataPublisher,
    ) -> None:
        self.configured = dict(configured)
        self.first = dict(first)
        self.given = self.configured or self.first
        self._node_id = node_id
        self._publisher = publisher
        self._learned: dict[int, Address] = {}
        # The members for which the given address is the present choice.
        self._at_given = set(configured)
        # The members that this node is connected to, with the address.
        self._reached: dict[int, Address] = {}
        # What each member announced while the configured address led to it.
        self._aliases: dict[int, Address] = {}
        # The failures of the configured address, since the member announced one that is no alias of it.
        self._failures: dict[int, int] = {}
        self._on_change: list[Callable[[], None]] = []
        self._on_reached: list[Callable[[], None]] = []
        publisher.subscribe(self._on_image_change)

    def on_change(self, callback: Callable[[], None]) -> None:
        self._on_change.append(callback)

    def on_reached(self, callback: Callable[[], None]) -> None:
        self._on_reached.append(callback)

    def address_of(self, node_id: int) -> Address | None:
        if node_id in self._at_given:
            return self.given[node_id]
        return self._learned.get(node_id) or self._publisher.image.members.get(node_id) or self.given.get(node_id)

    def confirmed(self) -> dict[int, Address]:
        """The addresses that are known to be current: that of this node, and those of its connections."""
        own = self.address_of(self._node_id)
        return self._reached | ({} if own is None else {self._node_id: own})

    def learn(self, node_id: int, address: Address) -> None:
        """Store the address that a node reported for itself. The configuration and the log may not list it yet."""
        if node_id in self.configured and node_id in self._at_given:
            if node_id in self._reached:
                self._aliases.setdefault(node_id, address)
            if address not in (self.configured[node_id], self._aliases.get(node_id), NO_ADDRESS):
                self._failures.setdefault(node_id, 0)
        elif address == NO_ADDRESS:
            self._at_given.discard(node_id)  # a first voter has become a broker
        if self._learned.get(node_id) != address:
            self._learned[node_id] = address
            self._notify()

    def reached(self, node_id: int) -> None:
        """The member has answered at `address_of`."""
        if (address := self.address_of(node_id)) is None:
            return
        self._reached[node_id] = address
        self._failures.pop(node_id, None)
        if node_id in self._at_given and node_id in self._learned:
            self._aliases[node_id] = self._learned[node_id]
        for callback in self._on_reached:
            callback()

    def disconnected(self, node_id: int) -> None:
        self._reached.pop(node_id, None)

    def failed(self, node_id: int) -> None:
        """An attempt to connect to `address_of` has failed."""
        if node_id in self.first:
            self._at_given ^= {node_id}
        elif node_id in self._failures:
            self._failures[node_id] += 1
            if self._failures[node_id] >= FAILURES_MAX:
                del self._failures[node_id]
                self._at_given.discard(node_id)
        elif node_id in self.configured:
            self._at_given.add(node_id)

    def _on_image_change(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if image.members is delta.base.members:
            return
        for node_id, address in image.members.items():
            # The log may name a configured voter by the address in another node's settings.
            is_new = address != delta.base.members.get(node_id) and address != self.configured.get(node_id)
            if node_id != self._node_id and is_new:
                self._learned.pop(node_id, None)
        self._notify()

    def _notify(self) -> None:
        for callback in self._on_change:
            callback()
