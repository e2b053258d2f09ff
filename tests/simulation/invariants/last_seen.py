"""What is known about a cluster whose nodes are stopped: the newest metadata, and how much of it each node has."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING

from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta, MetadataImage, decode_records
from millstream.raft import EntryKind
from simulation.machines.broker import SimulatedBroker

if TYPE_CHECKING:
    from simulation.machines.cluster import SimulatedCluster
    from simulation.machines.process import Process


class LastSeen:
    """`metadata_ends` has the last metadata offset of each node that has a vote and its metadata log."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._brokers = {broker.machine.name: broker for broker in cluster.brokers.values()}
        self.image = EMPTY_IMAGE
        self.voters: frozenset[int] = frozenset()
        self._configuration_index = 0
        self.metadata_ends: dict[int, int] = {}
        # The metadata of each stopped node with the entries that may still be committed.
        self._at_stop: dict[SimulatedBroker, MetadataImage] = {}
        # Nodes that have joined the cluster since this set was last changed.
        self.joined: set[int] = set()
        cluster.world.after_iteration.append(self._after_iteration)
        for broker in cluster.brokers.values():
            broker.before_exit = self._before_exit

    def _after_iteration(self, process: Process) -> None:
        broker = self._brokers.get(process.machine.name)
        if broker is not None:
            self._observe(broker)

    def _observe(self, broker: SimulatedBroker) -> None:
        image, quorum = broker.image, broker.quorum
        if quorum is None:
            return
        if broker.has_joined:
            self.joined.add(broker.node_id)
            self._at_stop.pop(broker, None)
        if image.metadata_offset > self.image.metadata_offset:
            self.image = image
        status = quorum.status()
        if status.configuration_index >= self._configuration_index:
            self._configuration_index = status.configuration_index
            self.voters = frozenset(status.configuration.voters)
        if has_vote(broker):
            self.metadata_ends[broker.node_id] = max(
                image.metadata_offset, self.metadata_ends.get(broker.node_id, image.metadata_offset)
            )

    def _before_exit(self, broker: SimulatedBroker) -> None:
        self._observe(broker)
        if broker.has_joined:
            self._at_stop[broker] = image_of_log(broker)

    def possible_images(self) -> Iterator[MetadataImage]:
        """The newest metadata, and what it may become when nodes start that have uncommitted entries."""
        yield self.image
        yield from self._at_stop.values()
        for broker in self._brokers.values():
            if broker.has_joined:
                yield image_of_log(broker)


def image_of_log(broker: SimulatedBroker) -> MetadataImage:
    """The metadata of a running broker, including the entries of its log that are not committed yet."""
    image, quorum = broker.image, broker.quorum
    assert quorum is not None
    storage = quorum._storage
    for entry in storage.entries(image.metadata_offset + 1, storage.last_index() + 1, sys.maxsize):
        if entry.kind is EntryKind.NORMAL:
            delta = MetadataDelta(image)
            delta.replay_all(decode_records(entry.data))
            image = delta.complete(entry.index)
    return image


def has_vote(broker: SimulatedBroker) -> bool:
    """Whether this node has a vote with its present data directory."""
    quorum = broker.quorum
    return quorum is not None and quorum.configuration.voters.get(broker.node_id) == broker.directory_id
