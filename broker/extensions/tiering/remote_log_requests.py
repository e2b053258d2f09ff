"""Requests of this broker to the controller about remote segments. `controller/remote_logs.py` decides them.

| `RemoteChange` | meaning |
|---|---|
| START_COPY, FINISH_COPY | a segment is being copied, or has been |
| ABANDON_COPIES | these uploads were interrupted; their objects are deleted next |
| START_DELETION | delete the oldest segments; the log then starts after them |
| FINISH_DELETION | their objects do not exist any more |
| MOVE_START | delete all records before an offset |
| TRIM | the remote segments differ from the log from an offset on |
| DISCARD | delete all remote segments; the local records stay |
| FORGET_TOPIC | the topic was deleted, and has no objects any more |
| TAKE_BACK | the store has this segment, which the metadata had lost |
| RAISE_EPOCH, ADD_PARTITIONS | after `recover`, the uploads need the leader epoch or partition count in `offset` |
| REPORT_NEWER | the store has a later segment of a partition, which the metadata does not know |
| REPORT_PLACE | where a controller runs; `node/copy_detection.py` sends it |
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

import msgspec

from millstream.broker.cluster import ControllerChannel
from millstream.broker.metadata import RemoteChange, RemoteSegment
from millstream.broker.partition import Partition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.internal import RemoteLogRequest, RemoteLogResponse

VERSION = 0
TIMEOUT_MS = 30_000


@dataclass(frozen=True, slots=True)
class Leadership:
    """A partition that this broker leads in a leader epoch. The controller refuses requests of an old one."""

    partition: Partition
    leader_epoch: int

    @property
    def is_current(self) -> bool:
        return self.partition.is_leader and self.partition.leader_epoch == self.leader_epoch


class RemoteLogRequests:
    """Sends changes of remote logs to the controller.

    All methods return when the metadata of this broker has the change. They raise KafkaError.

    After an error, the change may have been made. The metadata will show it."""

    def __init__(
        self, channel: ControllerChannel, wait_applied: Callable[[int], Awaitable[None]], *, node_id: int
    ) -> None:
        self._channel = channel
        self._wait_applied = wait_applied
        self._node_id = node_id

    async def send(
        self,
        leadership: Leadership,
        change: RemoteChange,
        *,
        segment: RemoteSegment | None = None,
        segments: Sequence[RemoteSegment] = (),
        offset: int = -1,
    ) -> None:
        await self._request(
            RemoteLogRequest(
                topic_id=leadership.partition.topic_id,
                partition=leadership.partition.index,
                leader_epoch=leadership.leader_epoch,
                change=change,
                segment=b"" if segment is None else msgspec.msgpack.encode(segment),
                segment_ids=[each.segment_id for each in segments],
                offset=offset,
            )
        )

    async def forget_topic(self, topic_id: bytes) -> None:
        await self._request(RemoteLogRequest(topic_id=topic_id, change=RemoteChange.FORGET_TOPIC))

    async def report_newer(self, topic_id: bytes, partition: int, found: RemoteSegment) -> None:
        change, segment = RemoteChange.REPORT_NEWER, msgspec.msgpack.encode(found)
        await self._request(RemoteLogRequest(topic_id=topic_id, partition=partition, change=change, segment=segment))

    async def _request(self, request: RemoteLogRequest) -> None:
        request.broker_id = self._node_id
        answer = await self._channel.send(request, RemoteLogResponse, version=VERSION, timeout_ms=TIMEOUT_MS)
        if answer.error_code:
            raise KafkaError(ErrorCode(answer.error_code), answer.error_message or "the controller refused it")
        await self._wait_applied(answer.metadata_offset)
