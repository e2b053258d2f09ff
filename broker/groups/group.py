"""What committed offsets and administration need from a group, whatever its protocol is.

Each group protocol has its own package, and a class there that implements `Group`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set, Sized
from enum import StrEnum
from typing import Protocol, TypeAlias

from millstream.broker.groups.records import GroupDecision, GroupLogRecord, Offsets
from millstream.broker.metadata import TopicImage
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest, TxnOffsetCommitRequest

# Returns the existing topics by name.
Topics: TypeAlias = Callable[[], Mapping[str, TopicImage]]


class Group(Protocol):
    @property
    def group_id(self) -> str: ...
    @property
    def group_type(self) -> str:
        """KIP-848's name of the group protocol."""
        ...

    @property
    def protocol_type(self) -> str | None: ...
    @property
    def state(self) -> StrEnum: ...
    @property
    def members(self) -> Sized: ...
    @property
    def is_empty(self) -> bool:
        """Whether the group exists and has no members."""
        ...

    @property
    def is_disposable(self) -> bool:
        """Whether the group may be deleted without a request, which is possible only if it has no members.

        This happens when the group expires, or when a member with another group protocol joins under its group id."""
        ...

    @property
    def empty_since_ms(self) -> int | None:
        """When the last member left. None if the group has members, never had any, or if the time is unknown."""
        ...

    def check_commit(
        self, request: OffsetCommitRequest, offsets: Offsets, decision: GroupDecision, *, api_version: int
    ) -> None:
        """Check that the sender may commit offsets. Extends its session in the classic protocol. Raises KafkaError."""
        ...

    def check_transactional_commit(self, request: TxnOffsetCommitRequest, offsets: Offsets) -> None:
        """Check the member and its generation, if the request names them. Raises KafkaError."""
        ...

    def check_fetch(self, member_id: str | None, member_epoch: int) -> None:
        """Check the member and its epoch, if the request for offsets names them. Raises KafkaError."""
        ...

    def check_offset_deletion(self) -> None:
        """Raises KafkaError to reject a whole OffsetDelete request, if the members' subscriptions are unknown."""
        ...

    def known_subscriptions(self) -> Set[str]:
        """The topics that the members are known to read. They need not exist."""
        ...

    def is_subscribed_to(self, topic: str) -> bool: ...
    def may_expire_offsets_of(self, topic: str) -> bool:
        """Whether offsets of the topic may be deleted when their retention time is over."""
        ...

    def tombstones(self) -> list[GroupLogRecord]:
        """Records that delete the group, but not its offsets."""
        ...
