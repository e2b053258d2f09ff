"""An in-memory share coordinator."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode


@dataclass(frozen=True)
class Summary:
    error: ErrorCode = ErrorCode.NONE
    start_offset: int = -1
    leader_epoch: int = 0
    delivery_complete_count: int = -1


class MemoryShareStates:
    """Implements `ShareStates`. Keeps the state epoch and the start offset of each partition.

    If `error` is set, it changes nothing and returns the error. While `paused` is set, requests wait. No states
    are created for the partition indexes in `unavailable`, as if their coordinator were down."""

    def __init__(self) -> None:
        self.states: dict[tuple[str, TopicIdPartition], tuple[int, int]] = {}
        self.error = ErrorCode.NONE
        self.unavailable: set[int] = set()
        self.paused: asyncio.Event | None = None

    async def initialize(
        self, group_id: str, start_offsets: Mapping[TopicIdPartition, int], state_epoch: int
    ) -> Mapping[TopicIdPartition, ErrorCode]:
        await self._wait()
        results = dict.fromkeys(start_offsets, self.error)
        for partition, start_offset in start_offsets.items():
            if partition[1] in self.unavailable:
                results[partition] = ErrorCode.COORDINATOR_NOT_AVAILABLE
            elif not self.error:
                self.states[group_id, partition] = (state_epoch, start_offset)
        return results

    async def delete(
        self, group_id: str, partitions: Collection[TopicIdPartition]
    ) -> Mapping[TopicIdPartition, ErrorCode]:
        await self._wait()
        for partition in partitions:
            if not self.error:
                self.states.pop((group_id, partition), None)
        return dict.fromkeys(partitions, self.error)

    async def summarize(
        self, group_id: str, partitions: Collection[TopicIdPartition]
    ) -> Mapping[TopicIdPartition, Summary]:
        await self._wait()
        return {partition: Summary(start_offset=self.states[group_id, partition][1]) for partition in partitions}

    def forget_topic(self, topic_id: bytes) -> None:
        """The topic was deleted."""
        self.states = {key: state for key, state in self.states.items() if key[1][0] != topic_id}

    async def _wait(self) -> None:
        if self.paused is not None:
            await self.paused.wait()

    def partitions_of(self, group_id: str) -> set[TopicIdPartition]:
        return {partition for owner, partition in self.states if owner == group_id}
