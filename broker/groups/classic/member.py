"""A member of a classic group, and what the coordinator can read from its metadata."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from millstream.protocol import decoder
from millstream.protocol.errors import ProtocolError
from millstream.protocol.messages.consumer_protocol import ConsumerProtocolSubscription

CONSUMER_PROTOCOL_TYPE = "consumer"

# A consumer's protocol metadata is an int16 version, followed by its subscription. Every version of the subscription
# begins with the fields of version 0, so one decoder reads the topics of all versions.
_VERSION_BYTES = 2
_decode_v0 = decoder(ConsumerProtocolSubscription, 0)

# Name and metadata of each protocol, in the member's order of preference. Only clients interpret the metadata.
Protocols = list[tuple[str, bytes]]


@dataclass(slots=True, kw_only=True)
class Member:
    member_id: str
    # KIP-345: identifies a static member, which keeps its place across restarts.
    group_instance_id: str | None
    client_id: str
    client_host: str
    rebalance_timeout_ms: int
    session_timeout_ms: int
    protocols: Protocols
    assignment: bytes = b""
    # Whether the member joined after the last generation began. Such a member does not know its member id yet, so it
    # cannot send heartbeats.
    is_new: bool = False

    def metadata(self, protocol_name: str) -> bytes:
        for name, metadata in self.protocols:
            if name == protocol_name:
                return metadata
        raise AssertionError(f"member {self.member_id} does not support {protocol_name}")

    def vote(self, candidates: Collection[str]) -> str:
        """The first protocol of this member that is a candidate."""
        for name, _ in self.protocols:
            if name in candidates:
                return name
        raise AssertionError(f"member {self.member_id} supports none of {sorted(candidates)}")


def subscribed_topics(subscriptions: Iterable[bytes]) -> frozenset[str] | None:
    """The topics of all subscriptions, or None if one cannot be decoded because the client has its own format."""
    topics: set[str] = set()
    for subscription in subscriptions:
        if len(subscription) < _VERSION_BYTES:
            return None
        try:
            message, _ = _decode_v0(memoryview(subscription), _VERSION_BYTES)
        except ProtocolError:
            return None
        topics.update(message.topics)
    return frozenset(topics)
