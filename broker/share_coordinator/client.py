"""Requests to the share coordinators, on this node or on others."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from millstream.broker.metadata import NO_LEADER, SHARE_GROUP_STATE, MetadataPublisher
from millstream.broker.network import ConnectionPool, PeerConnection, PeerUnreachable
from millstream.broker.share_coordinator.coordinator import STATE_APIS, ShareCoordinator
from millstream.broker.share_coordinator.records import NO_START_OFFSET, SharePartitionId
from millstream.protocol import Request, TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages import share_group_state as messages

logger = logging.getLogger(__name__)

# A coordinator that is loading or moving is asked again after these pauses: 5 seconds in total.
RETRIES_S = (0.01, 0.02, 0.05, 0.1, 0.2, 0.3, 0.5, 0.8, 1.0, 1.0, 1.0)
# A request times out this much later than the coordinator's wait for its commit (share.coordinator.write.timeout.ms).
RESPONSE_MARGIN_MS = 5_000
# Share partitions whose coordinators are looked up in one event-loop iteration.
PARTITIONS_PER_STEP = 200
_RETRIABLE = frozenset(
    {ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.NOT_COORDINATOR}
)


@dataclass(frozen=True, slots=True)
class ShareSummary:
    """What a group has finished in a partition. `start_offset` is -1 if it has not read from it.

    `delivery_complete_count` is the number of finished records from `start_offset` on, or -1 if it is unknown."""

    error: ErrorCode
    start_offset: int = NO_START_OFFSET
    state_epoch: int = 0
    leader_epoch: int = 0
    delivery_complete_count: int = -1


class ShareStateClient:
    """A client for the share coordinators. No method raises KafkaError: each partition has its own error code.

    `ensure_topic` creates `__share_group_state` if it is missing. `connect(node id, client id)` opens a connection to
    another broker. `on_fenced(partition, leader epoch, stored leader epoch)` is called when a read is fenced."""

    def __init__(
        self,
        *,
        node_id: int,
        publisher: MetadataPublisher,
        coordinator: ShareCoordinator,
        ensure_topic: Callable[[], Awaitable[object]],
        connect: Callable[[int, str], PeerConnection],
        write_timeout_ms: int,
        on_fenced: Callable[[TopicIdPartition, int, int], object] = lambda partition, own, stored: None,
    ) -> None:
        self._node_id = node_id
        self._publisher = publisher
        self.coordinator = coordinator
        self._ensure_topic = ensure_topic
        self._connect = connect
        self._on_fenced = on_fenced
        self._timeout_ms = write_timeout_ms + RESPONSE_MARGIN_MS
        self._pools: dict[int, ConnectionPool] = {}
        # The last error from creating `__share_group_state`. It is kept so that retries do not log it again.
        self._creation_error: ErrorCode | None = None

    def close(self) -> None:
        for pool in self._pools.values():
            pool.close()

    # --- for the group coordinator -----------------------------------------------------------------------------

    async def initialize(
        self, group_id: str, start_offsets: Mapping[TopicIdPartition, int], state_epoch: int
    ) -> Mapping[TopicIdPartition, ErrorCode]:
        """Begin a new state for each partition. With start offset -1, share.auto.offset.reset decides at the first
        fetch."""
        results = await self._ask(
            messages.InitializeShareGroupStateRequest,
            messages.InitializeStateData,
            group_id,
            {
                partition: messages.InitializeShareGroupStateRequestPartitionData(
                    partition=partition[1], state_epoch=state_epoch, start_offset=start_offset
                )
                for partition, start_offset in start_offsets.items()
            },
        )
        return _codes(results)

    async def delete(
        self, group_id: str, partitions: Collection[TopicIdPartition]
    ) -> Mapping[TopicIdPartition, ErrorCode]:
        results = await self._ask(
            messages.DeleteShareGroupStateRequest,
            messages.DeleteStateData,
            group_id,
            {each: messages.DeleteShareGroupStateRequestPartitionData(partition=each[1]) for each in partitions},
        )
        return _codes(results)

    async def summarize(
        self, group_id: str, partitions: Collection[TopicIdPartition]
    ) -> Mapping[TopicIdPartition, ShareSummary]:
        results = await self._ask(
            messages.ReadShareGroupStateSummaryRequest,
            messages.ReadStateData,
            group_id,
            {each: messages.ReadShareGroupStateRequestPartitionData(partition=each[1]) for each in partitions},
        )
        return {
            partition: ShareSummary(
                ErrorCode(result.error_code),
                start_offset=result.start_offset,
                state_epoch=result.state_epoch,
                leader_epoch=result.leader_epoch,
                delivery_complete_count=result.delivery_complete_count,
            )
            for partition, result in results.items()
        }

    # --- for the leaders of partitions -------------------------------------------------------------------------

    async def read(
        self, group_id: str, leader_epochs: Mapping[TopicIdPartition, int]
    ) -> Mapping[TopicIdPartition, messages.ReadShareGroupStateResponsePartitionResult]:
        """Read the state as the new leader of partitions. This fences earlier leaders."""
        results = await self._ask(
            messages.ReadShareGroupStateRequest,
            messages.ReadStateData,
            group_id,
            {
                each: messages.ReadShareGroupStateRequestPartitionData(partition=each[1], leader_epoch=leader_epoch)
                for each, leader_epoch in leader_epochs.items()
            },
        )
        if fenced := [each for each, result in results.items() if result.error_code == ErrorCode.FENCED_LEADER_EPOCH]:
            for each, summary in (await self.summarize(group_id, fenced)).items():
                if summary.error is ErrorCode.NONE:
                    self._on_fenced(each, leader_epochs[each], summary.leader_epoch)
        return results

    async def write(
        self, group_id: str, partition: TopicIdPartition, change: messages.WriteShareGroupStateRequestPartitionData
    ) -> ErrorCode:
        results = await self._ask(
            messages.WriteShareGroupStateRequest, messages.WriteStateData, group_id, {partition: change}
        )
        return ErrorCode(results[partition].error_code)

    # --- sending -----------------------------------------------------------------------------------------------

    async def _ask(
        self, request: type[Request], topic: type[Any], group_id: str, partitions: Mapping[TopicIdPartition, Any]
    ) -> Mapping[TopicIdPartition, Any]:
        """Returns the result of each partition. Repeats the request for those whose coordinator is not ready."""
        results = await self._ask_once(request, topic, group_id, partitions)
        for pause_s in RETRIES_S:
            missing = {each: partitions[each] for each, result in results.items() if self._is_retriable(each, result)}
            if not missing:
                break
            await asyncio.sleep(pause_s)
            results.update(await self._ask_once(request, topic, group_id, missing))
        return results

    def _is_retriable(self, partition: TopicIdPartition, result: Any) -> bool:
        if result.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            # Retry if this node knows the partition: the coordinator's node may not have learnt of a new topic yet.
            found = self._publisher.image.topics_by_id.get(partition[0])
            return found is not None and partition[1] < len(found.partitions)
        return result.error_code in _RETRIABLE

    async def _ask_once(
        self, request: type[Request], topic: type[Any], group_id: str, partitions: Mapping[TopicIdPartition, Any]
    ) -> dict[TopicIdPartition, Any]:
        if SHARE_GROUP_STATE not in self._publisher.image.topics_by_name:
            if request is not messages.InitializeShareGroupStateRequest:
                return _without_state(request, partitions)
            try:
                await self._ensure_topic()
            except KafkaError as error:
                if error.code is not self._creation_error:
                    self._creation_error = error.code
                    logger.warning("cannot create %s, which share groups need: %s", SHARE_GROUP_STATE, error)
                return _failed(request, partitions)
        by_node: dict[int, dict[TopicIdPartition, Any]] = {}
        for count, (partition, requested) in enumerate(partitions.items(), 1):
            by_node.setdefault(self._coordinator_id(group_id, partition), {})[partition] = requested
            if count % PARTITIONS_PER_STEP == 0:
                await asyncio.sleep(0)
        answers = await asyncio.gather(
            *(self._ask_node(node_id, request, topic, group_id, some) for node_id, some in by_node.items())
        )
        return {partition: result for answer in answers for partition, result in answer.items()}

    def _coordinator_id(self, group_id: str, partition: TopicIdPartition) -> int:
        index = self.coordinator.partition_of(SharePartitionId(group_id, *partition).coordinator_key)
        image = self._publisher.image.partition(SHARE_GROUP_STATE, index)
        return NO_LEADER if image is None else image.leader

    async def _ask_node(
        self,
        node_id: int,
        kind: type[Request],
        topic: type[Any],
        group_id: str,
        partitions: Mapping[TopicIdPartition, Any],
    ) -> dict[TopicIdPartition, Any]:
        if node_id == NO_LEADER:
            return _failed(kind, partitions)
        request: Any = kind()
        request.group_id = group_id
        request.topics = _by_topic(topic, partitions.items())
        if node_id == self._node_id:
            response: Any = await self.coordinator.answer(request)
        else:
            key = SharePartitionId(group_id, *next(iter(partitions))).coordinator_key
            pool = self._pools.get(node_id)
            if pool is None:
                pool = self._pools[node_id] = ConnectionPool(partial(self._connect, node_id, "share-state"))
            version = kind.__schema__.versions[1]
            try:
                response = await pool.send(
                    request,
                    STATE_APIS[kind].response,
                    version=version,
                    timeout_ms=self._timeout_ms,
                    waits_for=self.coordinator.partition_of(key),
                )
            except PeerUnreachable:
                return _failed(kind, partitions)
        results = {(each.topic_id, result.partition): result for each in response.results for result in each.partitions}
        return _failed(kind, partitions) | results


def _by_topic(topic: type[Any], partitions: Iterable[tuple[TopicIdPartition, Any]]) -> list[Any]:
    topics: dict[bytes, Any] = {}
    for (topic_id, _), requested in partitions:
        if topic_id not in topics:
            topics[topic_id] = topic(topic_id=topic_id)
        topics[topic_id].partitions.append(requested)
    return list(topics.values())


def _failed(request: type[Request], partitions: Iterable[TopicIdPartition]) -> dict[TopicIdPartition, Any]:
    """A COORDINATOR_NOT_AVAILABLE result for each of `partitions`, whose coordinator did not answer."""
    result = STATE_APIS[request].partition_result
    return {each: result(partition=each[1], error_code=ErrorCode.COORDINATOR_NOT_AVAILABLE) for each in partitions}


def _without_state(request: type[Request], partitions: Iterable[TopicIdPartition]) -> dict[TopicIdPartition, Any]:
    """The results while `__share_group_state` does not exist: what a coordinator without any state would answer."""
    if request is messages.ReadShareGroupStateSummaryRequest:
        result = messages.ReadShareGroupStateSummaryResponsePartitionResult
        return {each: result(partition=each[1], start_offset=NO_START_OFFSET) for each in partitions}
    is_deletion = request is messages.DeleteShareGroupStateRequest
    code = ErrorCode.NONE if is_deletion else ErrorCode.INVALID_REQUEST
    return {each: STATE_APIS[request].partition_result(partition=each[1], error_code=code) for each in partitions}


def _codes(results: Mapping[TopicIdPartition, Any]) -> Mapping[TopicIdPartition, ErrorCode]:
    return {partition: ErrorCode(result.error_code) for partition, result in results.items()}
