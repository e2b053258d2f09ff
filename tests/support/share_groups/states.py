"""A share coordinator, and its client on the same node."""

from __future__ import annotations

from collections.abc import Coroutine, Mapping, Sequence
from typing import Any, TypeVar

from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.slices import Slices
from millstream.broker.metadata import (
    SHARE_GROUP_STATE,
    MetadataPublisher,
    PartitionRecord,
    TopicRecord,
)
from millstream.broker.network import PeerConnection
from millstream.broker.share_coordinator import ShareCoordinator, ShareStateClient
from millstream.broker.share_coordinator.records import SharePartitionId
from millstream.broker.share_coordinator.state_batches import StateBatch
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import share_group_state as messages
from support.groups import START_MS, LoopClock, MemoryPartition, VirtualTimeLoop
from support.processes.images import TOPIC_ID, after, cluster_of

T = TypeVar("T")

GROUP = "workers"
PARTITION = (TOPIC_ID, 0)
STATE_TOPIC_ID = b"share-state-id!!"


class StatePartition(MemoryPartition):
    topic = SHARE_GROUP_STATE

    async def delete_records_before(self, offset: int, *, timeout_ms: int) -> None:
        self.log.log_start_offset = offset
        self.log.batches = [(end, batch) for end, batch in self.log.batches if end > offset]


class StateWorld:
    """The topic `orders` has two partitions. Node 1 coordinates everything."""

    def __init__(self, settings: Mapping[str, str] | None = None) -> None:
        self.loop = VirtualTimeLoop()
        self.clock = LoopClock(self.loop, START_MS)
        self.config = BrokerConfig.from_properties({"node.id": "1", **(settings or {})})
        self.publisher = MetadataPublisher(
            after(
                cluster_of(1, partitions=[((1,), (1,), 1)] * 2),
                [
                    TopicRecord(SHARE_GROUP_STATE, STATE_TOPIC_ID),
                    PartitionRecord(STATE_TOPIC_ID, 0, [1], [1], 1, 0, 0, [], []),
                ],
            )
        )
        self.partition = StatePartition(self.loop)
        # Share partitions whose leader must write dead letters.
        self.reminded: list[SharePartitionId] = []
        # The partition, leader epoch and stored leader epoch of each fenced read.
        self.fenced = []
        self.start_coordinator(leader_epoch=0)

    def working_ms(self) -> int:
        """The clock that limits slices. Work takes no time here."""
        return self.clock.monotonic_ms()

    def start_coordinator(self, leader_epoch: int) -> None:
        self.coordinator = ShareCoordinator(
            self.config,
            clock=self.clock,
            loop=self.loop,
            slices=Slices(self.loop, now_ms=self.working_ms),
            publisher=self.publisher,
            remind=self.reminded.extend,
        )
        self.coordinator.on_elected(self.partition, leader_epoch)
        self.client = ShareStateClient(
            node_id=1,
            publisher=self.publisher,
            coordinator=self.coordinator,
            ensure_topic=_exists,
            connect=no_other_broker,
            write_timeout_ms=5_000,
            on_fenced=lambda *read: self.fenced.append(read),
        )
        self.loop.settle()

    def fail_over(self, leader_epoch: int) -> None:
        """Another node becomes the coordinator, and loads the log."""
        self.coordinator.close()
        self.partition = StatePartition(self.loop, log=self.partition.log)
        self.start_coordinator(leader_epoch)

    def close(self) -> None:
        self.coordinator.close()
        self.loop.settle()
        self.loop.close()

    def run(self, request: Coroutine[Any, Any, T]) -> T:
        """The result of a request to the client. Lets up to 10 seconds pass for its retries."""
        task = self.loop.create_task(request)
        self.loop.settle()
        if not task.done():
            self.loop.advance(10_000)
        return task.result()

    # --- requests ----------------------------------------------------------------------------------------------

    def initialize(self, *, start_offset: int = 0, state_epoch: int = 1) -> ErrorCode:
        return self.run(self.client.initialize(GROUP, {PARTITION: start_offset}, state_epoch))[PARTITION]

    def write(
        self,
        batches: Sequence[tuple[int, int, int, int]],
        *,
        start_offset: int = 0,
        leader_epoch: int = 0,
        state_epoch: int = 1,
    ) -> ErrorCode:
        change = messages.WriteShareGroupStateRequestPartitionData(
            partition=0,
            state_epoch=state_epoch,
            leader_epoch=leader_epoch,
            start_offset=start_offset,
            state_batches=[messages.StateBatch(**StateBatch(*batch)._asdict()) for batch in batches],
        )
        return self.run(self.client.write(GROUP, PARTITION, change))

    def read(self, *, leader_epoch: int = 0) -> messages.ReadShareGroupStateResponsePartitionResult:
        return self.run(self.client.read(GROUP, {PARTITION: leader_epoch}))[PARTITION]

    def stored(self, *, leader_epoch: int = 0) -> tuple[int, list[tuple[int, int, int, int]]]:
        """Start offset and batches."""
        result = self.read(leader_epoch=leader_epoch)
        assert result.error_code == ErrorCode.NONE, result
        return result.start_offset, [
            (each.first_offset, each.last_offset, each.delivery_state, each.delivery_count)
            for each in result.state_batches
        ]


async def _exists() -> None:
    """The internal topic exists."""


def no_other_broker(node_id: int, client_id: str) -> PeerConnection:
    raise AssertionError(f"{client_id} connects to node {node_id}")
