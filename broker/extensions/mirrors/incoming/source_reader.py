"""Fetches partitions from one broker of the source, on a thread of its own.

The thread has one connection. An error of a partition stops only that one. If the connection fails, `Link` finds out
who leads the partitions, and starts another thread. Receiving and unpacking happens here, so that the event loop only
appends.

Each partition is fetched with the leader epoch that the source had when it was assigned. If the source elects another
leader, the fetch is refused. So the reader checks for divergence from the copy in every new leader epoch
(KIP-101, KIP-320), and never copies records of a diverged log.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from millstream.broker.client.connection import Connection
from millstream.broker.client.consumer import add_in_order
from millstream.broker.client.errors import ClientError, check
from millstream.broker.extensions.mirrors.incoming.batches import pieces_of
from millstream.broker.extensions.mirrors.transfer_sizes import MirrorMemory, Portion
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.broker.platform.cores import run_on_any_core
from millstream.broker.wire.requests import CONSUMER_REPLICA
from millstream.protocol import ApiKey, ErrorCode, KafkaError, ProtocolError, TopicPartition
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData
from millstream.protocol.messages.list_offsets import (
    EARLIEST,
    LATEST,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopic,
)
from millstream.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from millstream.protocol.records import Buffer, is_legacy, read_batch_header

logger = logging.getLogger(__name__)

# The limit of records that were received and are not on the disk yet. Above it, the thread waits.
UNSTORED_BYTES_MAX = 32 * 1024 * 1024
# If the mirror is throttled, one fetch asks for as many bytes as its rate allows in this time.
ANSWER_S_MAX = 0.05
# The size limit of the first fetch response. Later limits adapt to the measured speed of the source.
FIRST_ANSWER_BYTES = 1024 * 1024
# The pause after a fetch response that is empty because of a quota. The source delays the next response, too.
THROTTLED_PAUSE_S = 0.1
# How often a partition's last batch is requested while a quota leaves the responses empty. The batch may never fit the
# quota, so the partition then backs off, and the thread goes on with the rest.
THROTTLED_ANSWERS_MAX = 10
# How long the thread compares partitions with the source before it pauses to fetch those that are already compared.
COMPARING_S_MAX = 5.0
FETCH_BY_ID_MIN_VERSION = 13
# The first version of OffsetForLeaderEpoch whose requests have the current leader epoch.
FENCING_MIN_VERSION = 2


@dataclass(slots=True, eq=False)
class Position:
    """From where a partition is fetched. A new one replaces it when the copy continues somewhere else.

    `mirrored_epoch` is the source's leader epoch of the last copied record, -1 without one. `topic_id` is empty before
    Kafka 2.8."""

    topic: str
    topic_id: bytes
    partition: int
    offset: int
    leader_epoch: int
    mirrored_epoch: int
    # The checksum of the batch before `offset`, if the source must have the same one.
    last_checksum: int | None = None
    # An empty copy begins at the first record at or after `start_time_ms`, but at most `start_records` before the end.
    start_time_ms: int | None = None
    start_records: int | None = None
    is_compared: bool = False
    # `copied_end` is the end offset of the copy. A fetched batch that begins before it is trimmed if `may_overlap` is
    # set. Otherwise its records are first compared with the copy.
    copied_end: int = 0
    may_overlap: bool = False

    @property
    def key(self) -> TopicPartition:
        return self.topic, self.partition


@dataclass(slots=True)
class Fetched:
    """The answer for one partition, from `offset` on. `pieces` are whole batches, each with its first offset."""

    position: Position
    offset: int
    pieces: list[tuple[int, memoryview]]
    size_bytes: int
    high_watermark: int
    log_start_offset: int
    answered_s: float


@dataclass(slots=True)
class Refused:
    """The source has returned an error for one partition, and the reader has stopped fetching it.

    After OFFSET_OUT_OF_RANGE, `start_offset` and `end_offset` are the bounds of the source's log."""

    position: Position
    code: ErrorCode
    start_offset: int = -1
    end_offset: int = -1


@dataclass(slots=True)
class Compared:
    """The copy and the source have different histories. The partition is not fetched any more.

    The source answered with its newest leader epoch up to `mirrored_epoch`, and the end of that epoch."""

    position: Position
    leader_epoch: int
    end_offset: int


@dataclass(slots=True)
class Differs:
    """The source's batch at the end of the copy is not the copy's last batch, so the reader has stopped fetching.

    `records` begins with the source's batch. It may still contain the same records, batched differently."""

    position: Position
    records: Buffer


@dataclass(slots=True)
class Ended:
    """The thread has ended. `problem` is empty if it was stopped."""

    problem: str


Delivery = Fetched | Refused | Compared | Differs | Ended


class Pace:
    """Limits the rate at which several threads receive. A large answer is followed by a long pause."""

    def __init__(self, bytes_per_s: float) -> None:
        self.bytes_per_s = bytes_per_s
        self._free_s = 0.0
        self._lock = threading.Lock()

    def received(self, size_bytes: int) -> None:
        with self._lock:
            self._free_s = max(self._free_s, time.monotonic()) + size_bytes / self.bytes_per_s

    @property
    def pause_s(self) -> float:
        """How long to wait before the next request."""
        return max(0.0, self._free_s - time.monotonic())


class SourceReader:
    """The thread that fetches from one broker of the source.

    The thread passes each result to `deliver`. It also calls `connect` itself, because connecting can block. The event
    loop changes what it fetches, under the lock of `_changed`."""

    def __init__(
        self,
        name: str,
        connect: Callable[[], Connection],
        settings: MirrorSettings,
        pace: Pace,
        memory: MirrorMemory,
        deliver: Callable[[SourceReader, Delivery], None],
    ) -> None:
        self._connect = connect
        self._settings = settings
        self._pace = pace
        self._memory = memory
        self._portion = Portion(FIRST_ANSWER_BYTES, settings.fetch_response_max_bytes)
        self._deliver = deliver
        self._changed = threading.Condition()
        self._positions: dict[TopicPartition, Position] = {}
        self._unstored_bytes = 0
        self._is_stopped = False
        self._connection: Connection | None = None
        self._thread = threading.Thread(target=memory.run, args=[self._run], name=name, daemon=True)
        self._thread.start()

    # --- called on the event loop -----------------------------------------------------------------------------------

    def read(self, position: Position) -> None:
        """Fetch a partition from here on, in place of its former position."""
        with self._changed:
            self._positions[position.key] = position
            self._changed.notify()

    def forget(self, position: Position) -> None:
        with self._changed:
            if self._positions.get(position.key) is position:
                del self._positions[position.key]

    def stored(self, size_bytes: int) -> None:
        """Note that delivered records are on the disk, or were dropped."""
        with self._changed:
            self._unstored_bytes -= size_bytes
            self._changed.notify()

    def stop(self) -> None:
        """End the thread soon, also if it waits for an answer. Does not wait for it."""
        with self._changed:
            self._is_stopped = True
            self._changed.notify()
            if self._connection is not None:
                self._connection.interrupt()

    # --- the thread -----------------------------------------------------------------------------------------------

    def _run(self) -> None:
        run_on_any_core()
        problem = ""
        try:
            connection = self._connect()
            with self._changed:
                self._connection = connection
            while positions := self._next_positions():
                if unknown := [each for each in positions if not each.is_compared]:
                    self._compare(connection, unknown)
                    if all(each.is_compared or not self._is_read(each) for each in unknown):
                        continue  # read the positions again: the event loop can have changed them meanwhile
                if ready := [each for each in positions if each.is_compared and (not unknown or self._is_read(each))]:
                    self._fetch(connection, ready)
        except (ClientError, KafkaError, ProtocolError, OSError, ValueError) as error:
            problem = str(error) or type(error).__name__
        except BaseException:
            logger.exception("reading the source of a mirror has failed")
            problem = "an internal error, see the log of the node"
        finally:
            if self._connection is not None:
                self._connection.close()
            self._deliver(self, Ended("" if self._is_stopped else problem))

    def _next_positions(self) -> list[Position]:
        """Wait until there is something to fetch. Returns an empty list when the thread has to end."""
        with self._changed:
            while not self._is_stopped:
                pause_s = self._pace.pause_s
                has_space = self._unstored_bytes < self._memory.limit(UNSTORED_BYTES_MAX, 3 / 4)
                if self._positions and has_space and not pause_s:
                    return list(self._positions.values())
                self._changed.wait(pause_s or None)
        return []

    def _compare(self, connection: Connection, positions: Sequence[Position]) -> None:
        """Check that the source has each copy's history, by leader epoch and last batch, before it is fetched."""
        asked = {each.key: each for each in positions if each.mirrored_epoch >= 0}
        can_ask = connection.api_versions.get(ApiKey.OFFSET_FOR_LEADER_EPOCH, (0, 0))[1] >= FENCING_MIN_VERSION
        if asked and can_ask:
            topics: dict[str, OffsetForLeaderTopic] = {}
            for each in asked.values():
                wanted = OffsetForLeaderPartition(
                    partition=each.partition, current_leader_epoch=each.leader_epoch, leader_epoch=each.mirrored_epoch
                )
                topics.setdefault(each.topic, OffsetForLeaderTopic(topic=each.topic)).partitions.append(wanted)
            request = OffsetForLeaderEpochRequest(replica_id=CONSUMER_REPLICA, topics=list(topics.values()))
            for topic in connection.send(request, OffsetForLeaderEpochResponse).topics:
                for found in topic.partitions:
                    position = asked[topic.topic, found.partition]
                    if found.error_code:
                        self._refuse(Refused(position, ErrorCode(found.error_code)))
                    elif found.leader_epoch != position.mirrored_epoch or found.end_offset < position.offset:
                        self.forget(position)
                        self._deliver(self, Compared(position, found.leader_epoch, found.end_offset))
        until_s = time.monotonic() + COMPARING_S_MAX
        for position in filter(self._is_read, positions):
            try:
                self._find_start(connection, position)
                if position.last_checksum is not None:
                    self._compare_last_batch(connection, position)
                position.is_compared = True
            except KafkaError as error:
                self._refuse(Refused(position, error.code))
            if time.monotonic() > until_s:
                return

    def _is_read(self, position: Position) -> bool:
        with self._changed:
            return self._positions.get(position.key) is position

    def _find_start(self, connection: Connection, position: Position) -> None:
        if position.start_time_ms is not None:
            first = self._offset(connection, position, position.start_time_ms)
            position.offset = self._offset(connection, position, LATEST) if first < 0 else first
        if position.start_records is not None:
            newest = self._offset(connection, position, LATEST) - position.start_records
            position.offset = max(position.offset, newest)

    def _compare_last_batch(self, connection: Connection, position: Position) -> None:
        """Stop fetching a partition if the source's batch before `offset` is not the copy's last batch.

        A batch that has expired at the source passes. Raises KafkaError."""
        for _ in range(THROTTLED_ANSWERS_MAX):
            if answers := self._request(connection, [position], offset=position.offset - 1, bytes_max=1, wait_ms=0):
                break
        else:
            raise KafkaError(ErrorCode.THROTTLING_QUOTA_EXCEEDED)
        [(_, found)] = answers
        if found.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            return  # the regular fetch that follows finds out whether the batch has expired or was lost
        if found.error_code:
            self._refuse(Refused(position, ErrorCode(found.error_code)))
        elif not found.records and position.mirrored_epoch >= 0:
            # The source has the batch, but does not return it until its new leader has committed it. Retry later.
            self._refuse(Refused(position, ErrorCode.OFFSET_NOT_AVAILABLE))
        elif not found.records or not _is_last_batch(found.records, position):
            self._differs(position, found)

    def _differs(self, position: Position, found: PartitionData) -> None:
        self.forget(position)
        self._deliver(self, Differs(position, found.records or b""))

    def _refuse(self, refused: Refused) -> None:
        self.forget(refused.position)
        self._deliver(self, refused)
        if (connection := self._connection) is not None and refused.code.retriable and connection.has_moved():
            raise ClientError(f"{connection.address} has another IP address now")

    def _request(
        self,
        connection: Connection,
        positions: Sequence[Position],
        *,
        offset: int | None = None,
        bytes_max: int,
        wait_ms: int,
    ) -> list[tuple[Position, PartitionData]]:
        """Send one Fetch request, and return the data for each position.

        `offset`, if given, is fetched in place of each position's offset. Returns an empty list if the source
        throttles the mirror because of a quota."""
        by_id = connection.version(ApiKey.FETCH) >= FETCH_BY_ID_MIN_VERSION and all(any(p.topic_id) for p in positions)
        topics: list[FetchTopic] = []
        for each in positions:
            wanted = FetchPartition(
                partition=each.partition,
                current_leader_epoch=each.leader_epoch,
                fetch_offset=each.offset if offset is None else offset,
                partition_max_bytes=min(self._settings.fetch_max_bytes, bytes_max),
            )
            add_in_order(topics, wanted, each.topic, each.topic_id)
        request = FetchRequest(
            replica_id=CONSUMER_REPLICA,
            max_wait_ms=wait_ms,
            min_bytes=self._settings.fetch_min_bytes,
            max_bytes=bytes_max,
            topics=topics,
        )
        max_version = None if by_id else FETCH_BY_ID_MIN_VERSION - 1
        response = connection.send(request, FetchResponse, max_version=max_version, extra_wait_s=wait_ms / 1000)
        if response.error_code:
            raise KafkaError(ErrorCode(response.error_code), "the source refuses the fetch")
        if not response.responses:
            self._portion.was_throttled()
            with self._changed:
                self._changed.wait_for(lambda: self._is_stopped, THROTTLED_PAUSE_S)
        asked = {(each.topic_id if by_id else each.topic, each.partition): each for each in positions}
        return [
            (asked[topic.topic_id if by_id else topic.topic, data.partition_index], data)
            for topic in response.responses
            for data in topic.partitions
        ]

    def _fetch(self, connection: Connection, positions: Sequence[Position]) -> None:
        # If the mirror is throttled, ask for small responses, because large ones would arrive in bursts.
        bytes_max = min(self._portion.size_bytes, max(1, int(self._pace.bytes_per_s * ANSWER_S_MAX)))
        bytes_max = self._memory.limit(bytes_max, 1 / 4)
        began_s = time.monotonic()
        answers = self._request(connection, positions, bytes_max=bytes_max, wait_ms=self._settings.fetch_wait_max_ms)
        answered_s = time.monotonic()
        received = sum(len(data.records or b"") for _, data in answers)
        for position, data in answers:
            try:
                if data.error_code:
                    self._refuse(self._refusal(connection, position, ErrorCode(data.error_code)))
                else:
                    self._received(position, data, answered_s)
            except KafkaError as error:
                self._refuse(Refused(position, error.code))
        if received:
            self._portion.took(received, answered_s - began_s - self._settings.fetch_wait_max_ms / 1000)
        self._pace.received(received)

    def _refusal(self, connection: Connection, position: Position, code: ErrorCode) -> Refused:
        if code is not ErrorCode.OFFSET_OUT_OF_RANGE:
            return Refused(position, code)
        ends = [self._offset(connection, position, timestamp) for timestamp in (EARLIEST, LATEST)]
        return Refused(position, code, *ends)

    def _offset(self, connection: Connection, position: Position, timestamp: int) -> int:
        wanted = ListOffsetsPartition(
            partition_index=position.partition, current_leader_epoch=position.leader_epoch, timestamp=timestamp
        )
        topic = ListOffsetsTopic(name=position.topic, partitions=[wanted])
        request = ListOffsetsRequest(replica_id=CONSUMER_REPLICA, topics=[topic])
        [found] = connection.send(request, ListOffsetsResponse).topics[0].partitions
        check(found.error_code, None, about=f"{position.topic}-{position.partition}")
        return found.offset

    def _received(self, position: Position, data: PartitionData, answered_s: float) -> None:
        offset = position.offset
        pieces, next_offset, overlaps = pieces_of(memoryview(data.records or b""), offset, position.copied_end)
        if overlaps and not position.may_overlap:
            self._differs(position, data)
            return
        size_bytes = sum(len(piece) for _, piece in pieces)
        with self._changed:
            if self._positions.get(position.key) is not position:
                return
            if next_offset > offset:
                position.offset = position.copied_end = next_offset
                position.may_overlap = True
                # Move this partition to the end. The source fills its response in request order, so other partitions
                # come first next time.
                del self._positions[position.key]
                self._positions[position.key] = position
                self._unstored_bytes += size_bytes
        self._deliver(
            self, Fetched(position, offset, pieces, size_bytes, data.high_watermark, data.log_start_offset, answered_s)
        )


def _is_last_batch(records: Buffer, position: Position) -> bool:
    """Whether `records` begin with the last batch of the copy, by its checksum.

    Also true if the source lacks that batch altogether, because compaction may have removed it."""
    if is_legacy(records, 0):
        return False
    header = read_batch_header(records)
    return header.base_offset >= position.offset or header.crc == position.last_checksum
