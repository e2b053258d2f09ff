"""Sends in-sync set changes to the controller, which decides (`controller/isr_changes.py`).

Changes that come during a request go into the next one.

A proposal stays open until there is a definite result: the controller's response, or newer metadata of the partition.
Until then the leader's high watermark waits for the replicas of both the current and the proposed in-sync set.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Protocol

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import PartitionImage, name_some
from millstream.broker.partition import Partition, Proposal
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.controller import (
    AlterPartitionRequest,
    AlterPartitionRequestPartitionData,
    AlterPartitionRequestTopicData,
    AlterPartitionResponse,
    AlterPartitionResponsePartitionData,
    BrokerState,
)

logger = logging.getLogger(__name__)

VERSION = 3
TIMEOUT_MS = 5_000.0
RETRY_S = 0.1

# Errors with which the controller refuses a change. A retry would not help.
_REFUSED = frozenset({ErrorCode.INELIGIBLE_REPLICA, ErrorCode.INVALID_REQUEST, ErrorCode.OPERATION_NOT_ATTEMPTED})
# Errors that mean that the partition has changed or was deleted. This node will receive the newer metadata.
_OUTDATED = frozenset(
    {
        ErrorCode.INVALID_UPDATE_VERSION,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.NEW_LEADER_ELECTED,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
    }
)

# The proposed in-sync sets of one AlterPartition request, by topic id and partition.
_Proposals = dict[tuple[bytes, int], tuple[Partition, Proposal]]


class Controller(Protocol):
    """The connection to the controller. `ControllerChannel` implements it."""

    async def send(
        self,
        request: AlterPartitionRequest,
        response_type: type[AlterPartitionResponse],
        *,
        version: int,
        timeout_ms: float,
    ) -> AlterPartitionResponse:
        """Send a request and return its response. Raises KafkaError if no controller answered."""
        ...


class IsrProposals:
    """Sends the in-sync set proposals of this broker. `broker_epoch` returns the epoch of this broker's current run."""

    def __init__(
        self, channel: Controller, *, node_id: int, broker_epoch: Callable[[], int], loop: asyncio.AbstractEventLoop
    ) -> None:
        self._channel = channel
        self._node_id = node_id
        self._broker_epoch = broker_epoch
        self._loop = loop
        self._partitions: dict[Partition, None] = {}
        self._sending: asyncio.Task[None] | None = None
        # The names of partitions by the result that `log_changes` has yet to report.
        self._to_log: dict[str, list[str]] = {}

    def log_changes(self) -> None:
        """Log one line for each result since the last call, however many partitions had it."""
        results, self._to_log = self._to_log, {}
        for result, names in results.items():
            logger.info("%s: %s", name_some(names), result)

    def add(self, partition: Partition) -> None:
        """Queue the in-sync set that the leader of `partition` proposes, for the next AlterPartition request."""
        self._partitions[partition] = None
        if self._sending is None:
            self._sending = start_task(self._send(), TaskKind.ROUTINE, name="isr-changes", loop=self._loop)

    async def stop(self) -> None:
        self._partitions.clear()
        if self._sending is not None:
            self._sending.cancel()
            await asyncio.gather(self._sending, return_exceptions=True)

    async def _send(self) -> None:
        try:
            while self._partitions:
                await asyncio.sleep(0)  # send all proposals of this event-loop iteration together
                partitions, self._partitions = list(self._partitions), {}
                proposals: _Proposals = {}
                for partition in partitions:
                    if partition.leading is not None and partition.leading.proposal is not None:
                        proposals[partition.topic_id, partition.index] = partition, partition.leading.proposal
                if proposals:
                    await self._propose(proposals)
        finally:
            self._sending = None

    async def _propose(self, proposals: _Proposals) -> None:
        request = self._request(proposals)
        try:
            response = await self._channel.send(request, AlterPartitionResponse, version=VERSION, timeout_ms=TIMEOUT_MS)
            if response.error_code:
                raise KafkaError(ErrorCode(response.error_code), "the controller refused the request")
        except KafkaError as error:
            logger.info("%d in-sync set changes are waiting for the controller: %s", len(proposals), error)
            for partition, _ in proposals.values():
                self._retry_later(partition)
            return
        results = {
            (topic.topic_id, result.partition_index): result for topic in response.topics for result in topic.partitions
        }
        leader_epochs = {
            (topic.topic_id, change.partition_index): change.leader_epoch
            for topic in request.topics
            for change in topic.partitions
        }
        for key, (partition, proposal) in proposals.items():
            role = partition.leading
            if role is None or role.proposal != proposal or role.leader_epoch != leader_epochs[key]:
                continue
            result = results.get(key)
            if result is None:
                self._retry_later(partition)
            else:
                self._answered(partition, proposal, result)

    def _request(self, proposals: _Proposals) -> AlterPartitionRequest:
        topics: dict[bytes, AlterPartitionRequestTopicData] = {}
        for (topic_id, index), (partition, proposal) in proposals.items():
            topic = topics.setdefault(topic_id, AlterPartitionRequestTopicData(topic_id=topic_id))
            topic.partitions.append(
                AlterPartitionRequestPartitionData(
                    partition_index=index,
                    leader_epoch=partition.leader_epoch,
                    new_isr_with_epochs=[
                        BrokerState(broker_id=node_id, broker_epoch=epoch)
                        for node_id, epoch in zip(proposal.isr, proposal.broker_epochs, strict=True)
                    ],
                    partition_epoch=proposal.partition_epoch,
                )
            )
        return AlterPartitionRequest(
            broker_id=self._node_id, broker_epoch=self._broker_epoch(), topics=list(topics.values())
        )

    def _answered(self, partition: Partition, proposal: Proposal, result: AlterPartitionResponsePartitionData) -> None:
        role, error = partition.leading, ErrorCode(result.error_code)
        assert role is not None, "the caller checked this"
        if error is ErrorCode.NONE:
            self._to_log.setdefault(f"the in-sync replicas are now {sorted(result.isr)}", []).append(str(partition))
            assigned = PartitionImage(
                partition=partition.index,
                replicas=role.replicas,
                isr=tuple(result.isr),
                leader=result.leader_id,
                leader_epoch=result.leader_epoch,
                partition_epoch=result.partition_epoch,
            )
            partition.isr_change_answered(proposal, assigned)
        elif error in _REFUSED:
            if not role.refusals:
                refusal = f"the controller refused {sorted(proposal.isr)} as the isr: {error.name}"
                self._to_log.setdefault(refusal, []).append(str(partition))
            partition.isr_change_answered(proposal, None)
        elif error not in _OUTDATED:
            self._retry_later(partition)

    def _retry_later(self, partition: Partition) -> None:
        self._loop.call_later(RETRY_S, self.add, partition)
