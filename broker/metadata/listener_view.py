"""The cluster as the clients of one listener see it: addresses, leaders and offline replicas."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, Protocol, TypeVar

from millstream.broker.metadata.image import NO_LEADER, MetadataImage, PartitionImage
from millstream.protocol.errors import ErrorCode

# Errors that a client resolves by sending the request to the current leader.
MOVED = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH})

E = TypeVar("E")


@dataclass(frozen=True, slots=True)
class PartitionView:
    """A partition as a client sees it. If it has no leader that the client can reach, `leader` is -1, and `error`
    says why."""

    error: ErrorCode
    leader: int
    offline_replicas: list[int]


class ListenerView:
    """The metadata image as seen through one listener. Created for each request."""

    __slots__ = ("_endpoints", "_has_given_up", "_image", "_node_id")

    def __init__(
        self, image: MetadataImage, listener_name: str, *, node_id: int, has_given_up: Callable[[bytes, int], bool]
    ) -> None:
        """`has_given_up(topic id, partition)`: whether this node, `node_id`, has stopped leading against its image."""
        self._image = image
        self._node_id = node_id
        self._has_given_up = has_given_up
        self._endpoints = {
            broker.node_id: broker.endpoints[listener_name]
            for broker in image.brokers.values()
            if not broker.fenced and listener_name in broker.endpoints
        }

    @property
    def endpoints(self) -> dict[int, tuple[str, int]]:
        """(host, port) of all brokers that the clients can reach."""
        return self._endpoints

    def partition(self, topic_id: bytes, partition: PartitionImage) -> PartitionView:
        endpoints, leader_id = self._endpoints, partition.leader
        if leader_id == self._node_id and self._has_given_up(topic_id, partition.partition):
            leader_id = NO_LEADER
        offline = [node_id for node_id in partition.replicas if node_id not in endpoints]
        if leader_id in endpoints:
            return PartitionView(ErrorCode.NONE, leader_id, offline)
        leader = self._image.brokers.get(leader_id)
        if leader is None or leader.fenced:
            return PartitionView(ErrorCode.LEADER_NOT_AVAILABLE, -1, offline)
        return PartitionView(ErrorCode.LISTENER_NOT_FOUND, -1, offline)

    def controller_id(self, leader_id: int | None) -> int:
        """The node to which clients send admin requests: the controller, or any broker if they cannot reach it."""
        if leader_id in self._endpoints:
            return leader_id
        return min(self._endpoints, default=-1)


class PartitionResponse(Protocol):
    # LeaderIdAndEpoch, which Produce and Fetch define separately.
    current_leader: Any
    error_code: int


class LeaderHints(Generic[E]):
    """The current leader, beside the errors of partitions that this broker does not lead (KIP-951).

    Produce and Fetch responses have the same fields for it. Clients continue with that leader without a metadata
    request. `endpoints` has the address of each leader once, for the `node_endpoints` of the response."""

    def __init__(
        self,
        image: MetadataImage,
        listener: str,
        make_leader: Callable[..., object],
        make_endpoint: Callable[..., E],
        node_id: int,
    ) -> None:
        """`listener` is the name of the listener to which the client is connected, and `node_id` is this node.

        `make_leader` and `make_endpoint` create the response's own LeaderIdAndEpoch and NodeEndpoint."""
        self._image = image
        self._listener = listener
        self._node_id = node_id
        self._make_leader = make_leader
        self._make_endpoint = make_endpoint
        self._endpoints: dict[int, E] = {}

    @property
    def endpoints(self) -> list[E]:
        return list(self._endpoints.values())

    def add(self, response: PartitionResponse, topic: str | bytes, index: int) -> None:
        """Add the current leader of a partition to its response.

        `topic` is a name or an id. The leader is -1 if the client cannot reach one on its listener."""
        # In the responses of share groups, the default would name broker 0.
        response.current_leader = self._make_leader(leader_id=NO_LEADER, leader_epoch=-1)
        topics = self._image.topics_by_name if isinstance(topic, str) else self._image.topics_by_id
        found = topics.get(topic)  # type: ignore[arg-type]  # the mapping fits the type of `topic`
        if found is None or not 0 <= index < len(found.partitions):
            return
        partition = found.partitions[index]
        if partition.leader == self._node_id and response.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
            return  # This node has given the partition up. With a hint, librdkafka would not ask for the new leader.
        address = self._image.endpoint(partition.leader, self._listener)
        if address is None:
            return
        leader_id = partition.leader
        response.current_leader = self._make_leader(leader_id=leader_id, leader_epoch=partition.leader_epoch)
        if leader_id not in self._endpoints:
            host, port = address
            rack = self._image.brokers[leader_id].rack
            self._endpoints[leader_id] = self._make_endpoint(node_id=leader_id, host=host, port=port, rack=rack)
