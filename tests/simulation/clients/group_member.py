"""A member of a consumer group (KIP-848): the coordinator assigns its partitions."""

from __future__ import annotations

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.consumer_groups import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)
from simulation.clients.client import REQUEST_TIMEOUT_S, ClientContext
from simulation.clients.connection import Disconnected
from simulation.clients.offsets import GroupClient
from simulation.invariants.history import Moment, Ownership

HEARTBEAT_VERSION = 1
JOIN_EPOCH, LEAVE_EPOCH = 0, -1
REBALANCE_TIMEOUT_MS = 10_000
# The probability that a member leaves after a heartbeat. It joins again with its next one.
LEAVE_SHARE = 0.05


class GroupMember(GroupClient):
    """Gives up partitions at once, and says so in its next heartbeat.

    Between two accepted heartbeats, it certainly had its partitions. The history contains these periods."""

    def __init__(
        self, name: str, context: ClientContext, group: str, partition: TopicPartition, *, pause_s: float
    ) -> None:
        super().__init__(name, context, group, partition, pause_s=pause_s)
        self._epoch = JOIN_EPOCH
        # The partitions by topic id, and since when the member has had them.
        self._owned: dict[bytes, list[int]] = {}
        self._since = self.history.moment()

    async def run(self) -> None:
        while not self.is_stopping:
            await self.retry(f"to send a heartbeat to {self.group}", self._heartbeat)
            if self.rng.random() < LEAVE_SHARE:
                await self.retry(f"to leave {self.group}", self._leave)
            await self.pause(self.rng.expovariate(1 / self.pause_s))
        # There are enough partitions for all members.
        await self.retry(f"to get partitions of {self.group}", self._get_partitions)
        await self.retry(f"to leave {self.group}", self._leave)
        self.close()

    async def _get_partitions(self) -> str | None:
        return await self._heartbeat() or (None if self._owned else "it has none")

    async def _heartbeat(self) -> str | None:
        is_joining = self._epoch == JOIN_EPOCH
        request = ConsumerGroupHeartbeatRequest(
            group_id=self.group,
            member_id=self.name,
            member_epoch=self._epoch,
            rebalance_timeout_ms=REBALANCE_TIMEOUT_MS if is_joining else -1,
            subscribed_topic_names=[self.partition[0]] if is_joining else None,
            topic_partitions=[
                TopicPartitions(topic_id=topic_id, partitions=indexes) for topic_id, indexes in self._owned.items()
            ],
        )
        began = self.history.moment()
        response = await self._send(request)
        if response.error_code:
            return self._refused(ErrorCode(response.error_code))
        self._note_ownership(began)
        self._epoch = response.member_epoch
        if response.assignment is not None:
            self._owned = {topic.topic_id: topic.partitions for topic in response.assignment.topic_partitions}
        self._since = self.history.moment()
        return None

    def _note_ownership(self, ended: Moment) -> None:
        self.history.ownerships += [
            Ownership(self.name, self.group, (self.partition[0], index), self._since, ended)
            for indexes in self._owned.values()
            for index in indexes
        ]

    async def _leave(self) -> str | None:
        request = ConsumerGroupHeartbeatRequest(group_id=self.group, member_id=self.name, member_epoch=LEAVE_EPOCH)
        response = await self._send(request)
        if response.error_code not in (ErrorCode.NONE, ErrorCode.UNKNOWN_MEMBER_ID):
            return self._refused(ErrorCode(response.error_code))
        self._epoch, self._owned = JOIN_EPOCH, {}
        return None

    async def _send(self, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResponse:
        connection = await self.coordinator()
        try:
            response = await connection.call(request, version=HEARTBEAT_VERSION, within_s=REQUEST_TIMEOUT_S)
        except Disconnected:
            self.forget_group_coordinator()
            raise
        assert isinstance(response, ConsumerGroupHeartbeatResponse)
        return response

    def _refused(self, code: ErrorCode) -> str:
        if code in (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID):
            self._epoch, self._owned = JOIN_EPOCH, {}
        else:
            self.forget_group_coordinator()
        return code.name
