"""Sends transaction markers to the leaders of all partitions of a transaction, until each of them has one.

Markers for partitions that this node leads are appended directly, and each has a wait of its own. Markers for another
broker wait while a request to it is under way, and then go out together. A partition whose leader is unknown, moved or
has no answer is tried again after RETRY_S, without an end: the decision is final.

A partition with slow replicas must not delay the others. Its leader answers in time that the marker is not committed
yet. Until the partition commits again, its markers are sent in requests of their own, over a connection of their own.

| answer | what happens |
|---|---|
| NONE | the partition is done |
| the topic was deleted | done |
| REQUEST_TIMED_OUT | the partition's replicas are slow: repeat, apart from the others |
| INVALID_PRODUCER_EPOCH, TRANSACTION_COORDINATOR_FENCED | stop: a newer coordinator has taken over this transaction |
| others, or no answer | look up the leader again, and repeat |
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from enum import Enum
from functools import partial

from millstream.broker.event_loop.background import Drainer
from millstream.broker.metadata import NO_LEADER, MetadataPublisher
from millstream.broker.network import PeerUnreachable
from millstream.broker.transactions.marker_writer import PARTITIONS_AT_ONCE, MarkerWriter
from millstream.broker.transactions.shard import PreparedTransaction
from millstream.broker.transactions.transaction import TransactionState
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.transactions import (
    WritableTxnMarker,
    WritableTxnMarkerTopic,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)

logger = logging.getLogger(__name__)

# Pause before a marker is tried again.
RETRY_S = 0.1
# The most markers in one WriteTxnMarkers request. Any others wait for the next request.
MARKERS_PER_REQUEST = 1000
_FENCED = (ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.TRANSACTION_COORDINATOR_FENCED)


class Lane(Enum):
    """One of the two connections that carry markers to a broker.

    SLOW is for partitions whose last marker timed out, so that they do not delay the other partitions, which use
    PROMPT."""

    PROMPT = "prompt"
    SLOW = "slow"


# (node id, lane, request) -> response. Raises PeerUnreachable or KafkaError.
SendToBroker = Callable[[int, Lane, WriteTxnMarkersRequest], Awaitable[WriteTxnMarkersResponse]]


@dataclass(eq=False, slots=True)
class _Job:
    """The markers of one transaction. `coordinator` is the partition of `__transaction_state` that decided it."""

    prepared: PreparedTransaction
    coordinator: int
    missing: set[TopicPartition]
    is_cancelled: bool = False


@dataclass(eq=False, slots=True)
class _Destination:
    """Markers that wait for the next request on one of the two connections (`Lane`) to a broker."""

    drainer: Drainer
    waiting: list[tuple[_Job, list[TopicPartition]]] = field(default_factory=list)


class MarkerSender:
    """Sends the markers of decided transactions, until every partition has one.

    `on_written(coordinator partition, transaction)` is called when all partitions of a transaction are done."""

    def __init__(
        self,
        *,
        node_id: int,
        publisher: MetadataPublisher,
        send: SendToBroker,
        writer: MarkerWriter,
        on_written: Callable[[int, PreparedTransaction], None],
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._node_id = node_id
        self._publisher = publisher
        self._send = send
        self._writer = writer
        self._on_written = on_written
        self._loop = loop
        self._jobs: dict[int, dict[str, _Job]] = {}
        self._destinations: dict[tuple[int, Lane], _Destination] = {}
        # Partitions whose last marker was not committed in time. Their markers use a separate connection (`Lane.SLOW`).
        self._slow: set[TopicPartition] = set()
        self._retries: set[asyncio.TimerHandle] = set()

    def begin(self, coordinator: int, prepared: PreparedTransaction) -> None:
        """Send the markers of a transaction whose decision is committed. Returns immediately."""
        jobs = self._jobs.setdefault(coordinator, {})
        earlier = jobs.get(prepared.transactional_id)
        if earlier is not None:
            earlier.is_cancelled = True
        job = jobs[prepared.transactional_id] = _Job(prepared, coordinator, set(prepared.transaction.partitions))
        self._distribute(job, job.missing)

    def missing(self, coordinator: int, transactional_id: str) -> frozenset[TopicPartition] | None:
        """The partitions that have no marker yet. None if no markers are being sent for this id."""
        job = self._jobs.get(coordinator, {}).get(transactional_id)
        return None if job is None else frozenset(job.missing)

    def cancel(self, coordinator: int) -> None:
        """Forget all markers of a partition of `__transaction_state`: another node is its coordinator now."""
        for job in self._jobs.pop(coordinator, {}).values():
            job.is_cancelled = True

    def close(self) -> None:
        for coordinator in tuple(self._jobs):
            self.cancel(coordinator)
        for retry in self._retries:
            retry.cancel()

    # --- sending -------------------------------------------------------------------------------------------------

    def _distribute(self, job: _Job, partitions: Iterable[TopicPartition]) -> None:
        """Queue markers for the present leaders of `partitions`."""
        by_destination: dict[tuple[int, Lane], list[TopicPartition]] = {}
        without_leader = []
        image = self._publisher.image
        for topic, index in sorted(partitions):  # the simulation needs the same order in every run
            topic_image = image.topics_by_name.get(topic)
            if topic_image is None or index >= len(topic_image.partitions):
                job.missing.discard((topic, index))  # a deleted partition needs no marker
            elif topic_image.partitions[index].leader == NO_LEADER:
                without_leader.append((topic, index))
            else:
                lane = Lane.SLOW if (topic, index) in self._slow else Lane.PROMPT
                by_destination.setdefault((topic_image.partitions[index].leader, lane), []).append((topic, index))
        for (leader, lane), sent_together in by_destination.items():
            if leader == self._node_id:
                # Append local markers in the next event-loop iteration, so that the response to EndTxn is sent first.
                self._loop.call_soon(self._append_markers, job, sent_together)
                continue
            destination = self._destination(leader, lane)
            destination.waiting.append((job, sent_together))
            destination.drainer.begin()
        self._retry(job, without_leader)
        self._finish_if_done(job)

    def _append_markers(self, job: _Job, partitions: list[TopicPartition]) -> None:
        if job.is_cancelled:
            return
        now, later = partitions[:PARTITIONS_AT_ONCE], partitions[PARTITIONS_AT_ONCE:]
        if later:
            self._loop.call_soon(self._append_markers, job, later)
        self._writer.write(_marker(job.prepared, now), now, partial(self._appended, job))

    def _appended(self, job: _Job, partition: TopicPartition, code: ErrorCode) -> None:
        self._answered(job, {partition: code})

    def _destination(self, node_id: int, lane: Lane) -> _Destination:
        destination = self._destinations.get((node_id, lane))
        if destination is None:

            async def drain() -> None:
                await self._drain(node_id, lane)

            drainer = Drainer(f"transaction-markers-{node_id}-{lane.value}", drain, loop=self._loop)
            destination = self._destinations[node_id, lane] = _Destination(drainer)
        return destination

    async def _drain(self, node_id: int, lane: Lane) -> None:
        destination = self._destinations[node_id, lane]
        while destination.waiting:
            sent = destination.waiting[:MARKERS_PER_REQUEST]
            del destination.waiting[:MARKERS_PER_REQUEST]
            sent = [(job, partitions) for job, partitions in sent if not job.is_cancelled]
            if sent:
                await self._send_to(node_id, lane, sent)

    async def _send_to(self, node_id: int, lane: Lane, sent: list[tuple[_Job, list[TopicPartition]]]) -> None:
        request = WriteTxnMarkersRequest(markers=[_marker(job.prepared, partitions) for job, partitions in sent])
        try:
            response = await self._send(node_id, lane, request)
        except (PeerUnreachable, KafkaError) as error:
            logger.info("broker %d has not written %d transaction markers yet: %s", node_id, len(sent), error)
            for job, partitions in sent:
                self._retry(job, partitions)
            return
        for (job, partitions), result in zip(sent, response.markers, strict=False):
            codes = {
                (topic.name, each.partition_index): ErrorCode(each.error_code)
                for topic in result.topics
                for each in topic.partitions
            }
            self._note_slow(codes)
            self._answered(job, {each: codes.get(each, ErrorCode.UNKNOWN_SERVER_ERROR) for each in partitions})
        for job, partitions in sent[len(response.markers) :]:
            self._retry(job, partitions)

    def _note_slow(self, codes: dict[TopicPartition, ErrorCode]) -> None:
        for partition, code in codes.items():
            if code is ErrorCode.REQUEST_TIMED_OUT:
                self._slow.add(partition)
            else:
                self._slow.discard(partition)

    def _answered(self, job: _Job, codes: dict[TopicPartition, ErrorCode]) -> None:
        if job.is_cancelled:
            return
        failed = []
        for partition, code in codes.items():
            if code is ErrorCode.NONE:
                job.missing.discard(partition)
            elif code in _FENCED:
                logger.info("another coordinator completes the transaction of %r", job.prepared.transactional_id)
                self._forget(job)
                return
            else:
                failed.append(partition)
        self._retry(job, failed)
        self._finish_if_done(job)

    def _retry(self, job: _Job, partitions: list[TopicPartition]) -> None:
        if not partitions or job.is_cancelled:
            return

        def again() -> None:
            self._retries.discard(timer)
            if not job.is_cancelled:
                self._distribute(job, partitions)

        timer = self._loop.call_later(RETRY_S, again)
        self._retries.add(timer)

    def _finish_if_done(self, job: _Job) -> None:
        if not job.missing and not job.is_cancelled:
            self._forget(job)
            self._on_written(job.coordinator, job.prepared)

    def _forget(self, job: _Job) -> None:
        job.is_cancelled = True
        jobs = self._jobs.get(job.coordinator, {})
        if jobs.get(job.prepared.transactional_id) is job:
            del jobs[job.prepared.transactional_id]


def _marker(prepared: PreparedTransaction, partitions: list[TopicPartition]) -> WritableTxnMarker:
    transaction = prepared.transaction
    by_topic: dict[str, list[int]] = {}
    for topic, index in partitions:
        by_topic.setdefault(topic, []).append(index)
    return WritableTxnMarker(
        producer_id=transaction.producer_id,
        producer_epoch=transaction.producer_epoch,
        transaction_result=transaction.state is TransactionState.PREPARE_COMMIT,
        topics=[WritableTxnMarkerTopic(name=topic, partition_indexes=indexes) for topic, indexes in by_topic.items()],
        coordinator_epoch=prepared.coordinator_epoch,
        transaction_version=transaction.client_version,
    )
