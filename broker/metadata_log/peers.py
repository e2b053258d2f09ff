"""The other members of the quorum, and whether a majority of the voters is connected."""

from __future__ import annotations

import math
from collections.abc import Sequence

from millstream.broker.metadata_log.transport import Transport
from millstream.raft import Configuration, Message, Status


class Peers:
    """The other members of the quorum. `transport` is None if there are no other nodes."""

    def __init__(self, node_id: int, transport: Transport | None) -> None:
        self._node_id = node_id
        self._transport = transport
        self._configuration = Configuration()
        # When each voter last responded to this node as its leader, by the clock of the event loop.
        self._responded_s: dict[int, float] = {}

    def follow(self, configuration: Configuration) -> None:
        self._configuration = configuration
        if self._transport is not None:
            self._transport.set_peers(configuration.members())

    def send(self, messages: Sequence[Message]) -> None:
        if self._transport is not None:
            self._transport.send(messages)

    def clusters_of_other_voters(self) -> dict[int, str | None]:
        """The cluster id of each other voter: "" if it has no cluster yet, None if it has not answered.

        Empty if this node is not a voter."""
        voters = self._configuration.voters
        if self._transport is None or self._node_id not in voters:
            return {}
        return {voter: self._transport.cluster_of(voter) for voter in voters if voter != self._node_id}

    def is_connected(self, node_id: int) -> bool:
        return self._transport is not None and self._transport.is_connected(node_id)

    def is_connected_voter(self, node_id: int) -> bool:
        return node_id in self._configuration.voters and self.is_connected(node_id)

    def is_only_voter(self) -> bool:
        """Whether this node is the only voter."""
        return list(self._configuration.voters) == [self._node_id]

    def is_majority_connected(self) -> bool:
        """Whether this node is one of several voters, and a majority of them is connected, including this one."""
        voters = self._configuration.voters
        reached = sum(node_id == self._node_id or self.is_connected(node_id) for node_id in voters)
        return self._node_id in voters and len(voters) > 1 and reached > len(voters) // 2

    def responded(self, node_id: int, now_s: float) -> None:
        if node_id in self._configuration.voters:
            self._responded_s[node_id] = now_s

    def majority_responded_s(self) -> float:
        """The last time since which a majority of the voters has responded. Infinite for the only voter."""
        responded_s = {**self._responded_s, self._node_id: math.inf}
        times_s = sorted((responded_s.get(voter, -math.inf) for voter in self._configuration.voters), reverse=True)
        return times_s[len(times_s) // 2]

    def successor(self, status: Status) -> int | None:
        """Return the connected voter with the longest log, to which this leader hands over when it stops. Or None."""
        reached = {
            node_id: peer.match
            for node_id, peer in status.peers.items()
            if peer.is_voter and node_id != self._node_id and self.is_connected(node_id)
        }
        return max(reached, key=reached.__getitem__, default=None)

    async def stop(self) -> None:
        if self._transport is not None:
            await self._transport.stop()
