"""The addresses at which the members of the quorum receive Raft messages."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from millstream.broker.metadata import MetadataDelta, MetadataImage, MetadataPublisher
from millstream.broker.network import Address

# The address of a broker that fetches its Raft messages.
NO_ADDRESS: Address = ("", 0)


class MemberAddresses:
    """The configuration counts first. Otherwise the latest source counts: the node itself, or the metadata log."""

    def __init__(self, node_id: int, configured: Mapping[int, Address], publisher: MetadataPublisher) -> None:
        self.configured = dict(configured)
        self._node_id = node_id
        self._publisher = publisher
        self._learned: dict[int, Address] = {}
        self._on_change: list[Callable[[], None]] = []
        publisher.subscribe(self._on_image_change)

    def on_change(self, callback: Callable[[], None]) -> None:
        self._on_change.append(callback)

    def learn(self, node_id: int, address: Address) -> None:
        """Store the address that a node reported for itself. The configuration and the log may not list it yet."""
        if self._learned.get(node_id) != address:
            self._learned[node_id] = address
            self._notify()

    def address_of(self, node_id: int) -> Address | None:
        return self.configured.get(node_id) or self._learned.get(node_id) or self._publisher.image.members.get(node_id)

    def _on_image_change(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if image.members is delta.base.members:
            return
        for node_id, address in image.members.items():
            if node_id != self._node_id and address != delta.base.members.get(node_id):
                self._learned.pop(node_id, None)
        self._notify()

    def _notify(self) -> None:
        for callback in self._on_change:
            callback()
