"""Appends transaction markers to the partitions that this node leads."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from millstream.broker.coordination import TransactionalProducer
from millstream.broker.groups import GroupCoordinator
from millstream.broker.log import AppendOrigin
from millstream.broker.metadata import CONSUMER_OFFSETS, MetadataPublisher
from millstream.broker.partition import PartitionTable
from millstream.broker.platform.clock import Clock
from millstream.broker.transactions.transaction import V2
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.transactions import WritableTxnMarker
from millstream.protocol.records import ControlType, end_transaction_marker

# How long a marker may wait for the in-sync replicas. This is short, because the response waits for the slowest marker
# of the request. A marker that takes longer gets REQUEST_TIMED_OUT. It is usually committed later, and the sender
# repeats it until then.
COMMIT_TIMEOUT_S = 1.0
# The most partitions that get their marker in one event-loop iteration.
PARTITIONS_AT_ONCE = 200
# The group coordinator's errors while it is loading or moving.
_COORDINATOR_ERRORS = (
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
)


class MarkerWriter:
    def __init__(
        self, partitions: PartitionTable, publisher: MetadataPublisher, groups: GroupCoordinator, clock: Clock
    ) -> None:
        self._partitions = partitions
        self._publisher = publisher
        self._groups = groups
        self._clock = clock

    async def write_all(self, markers: Sequence[tuple[WritableTxnMarker, TopicPartition]]) -> Sequence[ErrorCode]:
        """Append markers, wait for their commit, and return the result for each partition.

        All appends happen before the wait, so that they wait for the replicas together."""
        codes = [ErrorCode.REQUEST_TIMED_OUT] * len(markers)
        missing = set(range(len(markers)))
        all_written = asyncio.get_running_loop().create_future()

        def written(place: int, code: ErrorCode) -> None:
            codes[place] = code
            missing.discard(place)
            if not missing and not all_written.done():
                all_written.set_result(None)

        for place, (marker, partition) in enumerate(markers):
            self._write(marker, self._batch(marker), partition, partial(written, place))
            if not (place + 1) % PARTITIONS_AT_ONCE:
                await asyncio.sleep(0)  # serve other requests
        if missing:
            await asyncio.wait([all_written], timeout=COMMIT_TIMEOUT_S)
        return tuple(codes)

    def write(
        self,
        marker: WritableTxnMarker,
        partitions: Iterable[TopicPartition],
        on_written: Callable[[TopicPartition, ErrorCode], None],
    ) -> None:
        """Append a marker to several partitions. `marker.topics` is not used.

        `on_written` gets each partition when its marker is committed, or with an error."""
        batch = self._batch(marker)
        for partition in partitions:
            self._write(marker, batch, partition, partial(on_written, partition))

    def _batch(self, marker: WritableTxnMarker) -> bytes:
        return end_transaction_marker(
            _control_type(marker),
            producer_id=marker.producer_id,
            producer_epoch=marker.producer_epoch,
            coordinator_epoch=marker.coordinator_epoch,
            timestamp_ms=self._clock.now_ms(),
        )

    def _write(
        self, marker: WritableTxnMarker, batch: bytes, place: TopicPartition, on_written: Callable[[ErrorCode], None]
    ) -> None:
        topic, index = place
        partition = self._partitions.find(topic, index)
        if partition is None:
            on_written(self._absence(topic, index))
            return
        if partition.mirror and partition.is_leader:
            # Skip the marker and report success. A mirrored partition is read-only, so no transaction of this cluster
            # has written to it. Its markers come from the source cluster.
            on_written(ErrorCode.NONE)
            return
        try:
            if marker.transaction_version == V2:
                partition.log.producer_states.check_marker_with_own_epoch(marker.producer_id, marker.producer_epoch)
            if topic == CONSUMER_OFFSETS:
                # The group coordinator appends this marker, because it also applies the offsets of the transaction.
                producer = TransactionalProducer(marker.producer_id, marker.producer_epoch)
                ended = self._groups.end_transaction(index, producer, _control_type(marker), marker.coordinator_epoch)
                ended.add_done_callback(lambda ended: on_written(_code_of(ended.result())))
            else:
                appended = partition.append(batch, now_ms=self._clock.now_ms(), origin=AppendOrigin.COORDINATOR)
                partition.when_committed(appended.last_offset + 1, on_written)
        except KafkaError as error:
            on_written(_code_of(error))

    def _absence(self, topic: str, index: int) -> ErrorCode:
        exists = self._publisher.image.partition(topic, index) is not None
        code = self._partitions.absence(topic, index)
        return ErrorCode.NOT_LEADER_OR_FOLLOWER if exists and code is not ErrorCode.KAFKA_STORAGE_ERROR else code


def _control_type(marker: WritableTxnMarker) -> ControlType:
    return ControlType.COMMIT if marker.transaction_result else ControlType.ABORT


def _code_of(error: KafkaError | None) -> ErrorCode:
    if error is None:
        return ErrorCode.NONE
    # Report a loading or moved group coordinator as NOT_LEADER_OR_FOLLOWER, so that the sender looks up the leader
    # again.
    return ErrorCode.NOT_LEADER_OR_FOLLOWER if error.code in _COORDINATOR_ERRORS else error.code
