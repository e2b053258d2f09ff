"""A consumer that reads one partition from the beginning and records everything it receives."""

from __future__ import annotations

from collections.abc import Iterable

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic, PartitionData
from millstream.protocol.records import ControlType, iterate_batches, read_control_type, read_records, verify_crc
from simulation.clients.client import REQUEST_TIMEOUT_S, Client, ClientContext
from simulation.clients.connection import Disconnected
from simulation.invariants.history import Fetch, Loss, Moment, SeenRecord

FETCH_VERSIONS = (12, 13, 16)  # with diverging epochs; with topic ids; with the current leader
MAX_WAIT_MS = 400
DECOMPRESSED_BYTES_MAX = 1 << 20


class Consumer(Client):
    """Fetches with the current leader epoch (KIP-320), so that only the leader of this epoch can respond.

    After `stop`, it continues until it has read all records that were acknowledged before, and is then `finished`.
    """

    def __init__(
        self,
        name: str,
        context: ClientContext,
        partition: TopicPartition,
        *,
        pause_s: float = 0.05,
        only_committed: bool = False,
    ) -> None:
        super().__init__(name, context)
        self.partition = self.recorded_partition = partition
        self.only_committed = only_committed
        self.pause_s = pause_s
        self.version = self.rng.choice(FETCH_VERSIONS)
        self.position = 0
        self._last_epoch = -1
        # Small limits make responses end in the middle of segments or batches.
        self._bytes_max = self.rng.choice((200, 1000, 1 << 20))

    async def run(self) -> None:
        while not self.is_stopping:
            await self.retry(f"to fetch {self.partition} from {self.position}", self.fetch)
            await self.pause(self.rng.expovariate(1 / self.pause_s))
        # Other producers may continue, so later records are not awaited.
        end = self.history.final_offsets[self.name, self.partition] = self.history.acknowledged_end(self.partition)
        while self.position < end:
            await self.retry(f"to fetch {self.partition} from {self.position} to {end}", self._fetch_more)
        self.history.finished.add((self.name, self.partition))
        self.close()

    async def _fetch_more(self) -> str | None:
        before = self.position
        return await self.fetch() or (None if self.position > before else "there was no record")

    async def fetch(self) -> str | None:
        """Send one fetch request. Returns None if it succeeded, even without records."""
        node_id, epoch = await self.wait_for_leader(self.partition)
        began = self.history.moment()
        try:
            connection = await self.connection_to_node(node_id)
            response = await connection.call(self._request(epoch), version=self.version, within_s=REQUEST_TIMEOUT_S)
        except Disconnected:
            self.forget_leader(self.partition)
            raise
        if response.error_code != ErrorCode.NONE:
            return ErrorCode(response.error_code).name
        [answer] = response.responses[0].partitions
        return self._learn(answer, node_id, epoch, began)

    def _request(self, epoch: int) -> FetchRequest:
        topic, index = self.partition
        asked = FetchPartition(
            partition=index,
            current_leader_epoch=epoch,
            fetch_offset=self.position,
            last_fetched_epoch=self._last_epoch,
            partition_max_bytes=self._bytes_max,
        )
        return FetchRequest(
            max_wait_ms=self.rng.choice((0, MAX_WAIT_MS)) if not self.is_stopping else 0,
            min_bytes=1,
            # Without transactions, both levels give the same records.
            isolation_level=1 if self.only_committed else self.rng.choice((0, 1)),
            topics=[FetchTopic(topic=topic, topic_id=self.topic_ids[topic], partitions=[asked])],
        )

    def _learn(self, answer: PartitionData, node_id: int, epoch: int, began: Moment) -> str | None:
        error = ErrorCode(answer.error_code)
        if error is ErrorCode.OFFSET_OUT_OF_RANGE or answer.diverging_epoch.epoch != -1:
            why = f"the log diverges at {answer.diverging_epoch}" if error is ErrorCode.NONE else error.name
            now = self.history.moment()
            self.history.losses.append(
                Loss(self.name, node_id, self.recorded_partition, epoch, self.position, why, now)
            )
        if error is not ErrorCode.NONE:
            self.history.add_error(self.name, self.partition, error)
            self.forget_leader(self.partition)
            return error.name
        data = bytes(answer.records or b"")
        aborted = [(each.first_offset, each.producer_id) for each in answer.aborted_transactions or ()]
        records, next_offset = visible_records(data, self.position, aborted)
        self.history.fetches.append(
            Fetch(
                client=self.name,
                node_id=node_id,
                partition=self.recorded_partition,
                leader_epoch=epoch,
                offset=self.position,
                high_watermark=answer.high_watermark,
                log_start_offset=answer.log_start_offset,
                records=records,
                began=began,
                ended=self.history.moment(),
                next_offset=next_offset,
                only_committed=self.only_committed,
            )
        )
        if next_offset > self.position:
            self.position = next_offset
            self._last_epoch = last_leader_epoch(data)
        return None


def visible_records(
    data: bytes, position: int, aborted: Iterable[tuple[int, int]] = ()
) -> tuple[tuple[SeenRecord, ...], int]:
    """Returns the records from `position` on, without those of aborted transactions, and the next position.

    The first batch may start before the position, and the last may be cut. `aborted` contains the first offset and
    producer id of each aborted transaction. Like Kafka's clients, this skips the producer until its abort marker."""
    seen: list[SeenRecord] = []
    starts = sorted(aborted)
    skipped: set[int] = set()
    for at, header in iterate_batches(data):
        verify_crc(data, at, header)
        while starts and starts[0][0] <= header.last_offset:
            skipped.add(starts.pop(0)[1])
        if header.is_control:
            # Compaction may have removed the record of the marker.
            if header.record_count and read_control_type(data, at, header) is ControlType.ABORT:
                skipped.discard(header.producer_id)
        elif not header.is_transactional or header.producer_id not in skipped:
            for record in read_records(data, at, header, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX):
                if record.offset >= position:
                    seen.append(SeenRecord(record.offset, header.partition_leader_epoch, record.value or b""))
        position = max(position, header.last_offset + 1)
    return tuple(seen), position


def last_leader_epoch(data: bytes) -> int:
    return [header.partition_leader_epoch for _, header in iterate_batches(data)][-1]
