"""Writes a fixed list of records exactly once, even if several programs write it concurrently, or one stops halfway.

All programs use the same producer id, and a record's sequence number is its index in the list of its partition. A
leader only appends the batch with the next expected sequence number. So if another program has already written a batch,
the leader confirms or refuses it without appending it again.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Protocol

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import check
from millstream.broker.client.producer import PRODUCE_BY_NAME_MAX_VERSION, TOO_LARGE, size_of
from millstream.broker.client.transactions import describe_producers
from millstream.broker.wire.requests import produce_request
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.produce import ACKS_ALL, ProduceResponse
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, BatchHeader, Record, build_batch

BATCH_BYTES_MAX = 1024 * 1024
# Further partitions wait for the next request when the batches have this size together.
IN_FLIGHT_BYTES_MAX = 4 * BATCH_BYTES_MAX
# The fraction of a batch's size limit that records may fill. The rest is a margin for the batch header, and for growth
# of the batch if the broker compresses it.
BATCH_FILL = 0.9

_OTHER_SEQUENCE = (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.DUPLICATE_SEQUENCE_NUMBER)

# The number of records that each producer has written to one partition, by producer id.
Counts = dict[int, int]


class RecordList(Protocol):
    def __len__(self) -> int: ...

    def __getitem__(self, index: int, /) -> Record: ...


def write_once(
    client: Client,
    topic: str,
    producer_id: int,
    records: Mapping[int, RecordList],
    written: Mapping[int, int],
    message_bytes_max: int,
    batch_ends: Mapping[int, int] = {},
) -> bool:
    """Write the records of each partition that are not written yet. Returns whether any were sent.

    `written` says how many records of each partition to skip, because they are already in the log. Each leader gets one
    request at a time for several partitions, with up to a megabyte per partition. A batch also ends after as many
    records of its partition as `batch_ends` says."""
    counts = {index: written.get(index, 0) for index in records}
    batch_bytes = int(min(message_bytes_max, BATCH_BYTES_MAX) * BATCH_FILL) - RECORD_BATCH_HEADER_SIZE
    has_sent = False
    while unfinished := [index for index, count in counts.items() if count < len(records[index])]:
        batches, size_bytes = {}, 0
        for index in unfinished:
            batches[index] = next_batch(records[index], counts[index], batch_bytes)
            if (room := batch_ends.get(index, 0) - counts[index]) > 0:
                del batches[index][room:]
            size_bytes += sum(map(size_of, batches[index]))
            if size_bytes >= IN_FLIGHT_BYTES_MAX:
                break
        client.retry(partial(_send, client, topic, producer_id, batches, counts))
        has_sent = True
        if batches:
            # The topic has a lower limit: its segment.bytes, or a setting that the user may not read.
            batch_bytes = max(sum(map(size_of, batch)) for batch in batches.values()) // 2
    return has_sent


def next_batch(records: RecordList, start: int, bytes_max: int) -> list[Record]:
    """The records from index `start` on that fit in `bytes_max`, but at least one record.

    The result has copies with the offsets 0, 1, 2 and so on, as a new batch needs them."""
    batch: list[Record] = []
    size = 0
    for position in range(start, len(records)):
        record = records[position]
        size += size_of(record)
        if batch and size > bytes_max:
            break
        batch.append(Record(len(batch), record.timestamp, record.key, record.value, record.headers))
    return batch


def _send(
    client: Client, topic: str, producer_id: int, batches: dict[int, list[Record]], counts: dict[int, int]
) -> None:
    """Send one batch to each partition, and update `counts`, the number of records written to each partition.

    A batch is removed from `batches` once its partition's count has been updated, so that a retry does not send it.
    It stays if the broker refuses its several records as too large."""
    for connection, led in client.by_leader([(topic, index) for index in batches]):
        encoded = {
            (topic, index): build_batch(
                batches[index], producer_id=producer_id, producer_epoch=0, base_sequence=counts[index]
            )
            for _, index in led
        }
        request = produce_request(encoded, acks=ACKS_ALL, timeout_ms=client.timeout_ms)
        response = connection.send(request, ProduceResponse, max_version=PRODUCE_BY_NAME_MAX_VERSION)
        for result in response.responses[0].partition_responses:
            index = result.index
            if result.error_code in TOO_LARGE and len(batches[index]) > 1:
                continue
            if result.error_code in _OTHER_SEQUENCE:
                count = counts_of_leaders(client, topic, [index])[index].get(producer_id, counts[index])
                if count == counts[index]:
                    raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, f"{topic}-{index} refuses sequence {count}")
                counts[index] = count
            else:
                check(result.error_code, result.error_message, about=f"{topic}-{index}")
                counts[index] += len(batches[index])
            del batches[index]


def counts_of_leaders(client: Client, topic: str, partitions: Iterable[int]) -> dict[int, Counts]:
    """How many records each producer has written to each partition, as far as the leader remembers.

    Producers with an epoch above 0 are left out, because a new epoch starts its sequence numbers again."""
    return {
        index: {each.producer_id: each.last_sequence + 1 for each in producers if each.producer_epoch == 0}
        for (_, index), producers in describe_producers(client, [(topic, index) for index in partitions]).items()
    }


def counts_in_log(client: Client, partition: TopicPartition, start: int, end: int) -> Counts:
    """How many records each producer has written, by the sequence numbers of the batches between two offsets."""
    counts: Counts = {}

    def note(header: BatchHeader) -> bool:
        if header.producer_epoch == 0:
            counts[header.producer_id] = header.base_sequence + header.last_offset_delta + 1
        return False

    for _ in consume(client, Progress({partition: start}, {partition: end}, is_wanted=note)):
        # `note` does the work. Only old-format messages, which have no producer, get here.
        pass
    return counts
