"""Reads back the records of a produce run and counts faults.

lost           acknowledged, but neither stored nor removed by retention or compaction (see missing.py)
duplicated     stored more than once, whether acknowledged or not
out of order   acknowledged, and stored after a later acknowledged request of the same stream
corrupted      wrong checksum, or a batch with another number of records than was sent

Requests that failed or had no response may be stored or not. They are counted, but are not faults.

Each batch identifies its request: by stream and request number (see payload.py), or by producer id and base
sequence. librdkafka chooses batches and partitions itself, so each of its records has an identity and can be in any
partition; a "request" is then one record.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.tools.bench.accounts import Account, Requests
from millstream.broker.tools.bench.missing import Missing, Observed, explain_missing
from millstream.broker.tools.bench.payload import IdentityReader, identity_of
from millstream.broker.tools.bench.read_back import ReadBack
from millstream.protocol import KafkaError, ProtocolError
from millstream.protocol.records import BatchHeader, Record, read_records, verify_crc

# How long to wait for missing records before they count as lost.
MISSING_WAIT_S = 5.0
_NOBODY = (-1, 0, 0)  # (stream id, request number, send time) of a record that carries none


@dataclass(slots=True)
class Verification:
    """The result of reading a run's records back. The numbers count records."""

    acknowledged: int = 0
    read_back: int = 0
    lost: int = 0
    duplicated: int = 0
    out_of_order: int = 0
    corrupted: int = 0
    unacknowledged: int = 0  # failed, or without a response
    unacknowledged_found: int = 0  # unacknowledged records that were stored nevertheless
    foreign: int = 0  # records of other producers
    removed_by_retention: int = 0
    removed_by_compaction: int = 0
    unread: int = 0  # acknowledged, and perhaps in a part of the topic that could not be read
    read_error: str = ""  # why the topic was not read to its end
    examples: list[str] = field(default_factory=list)

    @property
    def faults(self) -> int:
        return self.lost + self.duplicated + self.out_of_order + self.corrupted

    @property
    def is_clean(self) -> bool:
        return not self.faults and not self.read_error

    def note(self, example: str) -> None:
        if len(self.examples) < 10:
            self.examples.append(example)


class PartitionCheck:
    """Checks the batches of one partition, in the order of the log."""

    def __init__(self, partition: int, streams: list[Requests], result: Verification, *, is_compacted: bool) -> None:
        self.partition = partition
        self.result = result
        self.observed = Observed()
        self._is_compacted = is_compacted
        self._has_single_records = any(not each.account.partitions for each in streams)
        self._by_stream = {each.account.stream_id: each for each in streams}
        self._by_producer = {
            producer_id: (each, first_sequence)
            for each in streams
            for producer_id, first_sequence in each.account.producers
        }
        self._identities = IdentityReader()

    def skip_deleted(self, offset_count: int) -> None:
        self.observed.deleted_offsets += offset_count
        self.observed.first.clear()

    def take(self, buffer: memoryview, position: int, header: BatchHeader, offset_count: int) -> None:
        try:
            verify_crc(buffer, position, header)
        except KafkaError:
            self.result.corrupted += header.record_count
            self.result.note(f"partition {self.partition}, offset {header.base_offset}: wrong checksum")
            return
        observed = self.observed
        if self._is_compacted and offset_count > header.record_count:
            observed.empty_offsets += offset_count - header.record_count
        if self._has_single_records:
            self._take_records(_records(buffer, position, header))
            return
        request: tuple[Requests | None, int] = None, 0
        if self._is_compacted and header.record_count <= header.last_offset_delta:
            observed.remains += header.record_count
        else:
            request = self._take_batch(buffer, position, header)
        if observed.empty_offsets:
            observed.last_records.update({record.key: request for record in _records(buffer, position, header)})

    def _take_batch(self, buffer: memoryview, position: int, header: BatchHeader) -> tuple[Requests | None, int]:
        """Returns the stream and the sequence of the batch."""
        if self._by_producer:
            requests, sequence = self._by_producer.get(header.producer_id, (None, 0))
            if requests is not None:
                sequence += header.base_sequence // requests.account.series.record_count
        else:
            stream_id, sequence, _ = self._identities.read(buffer, position, position + header.size_bytes) or _NOBODY
            requests = self._by_stream.get(stream_id)
        if requests is None or sequence >= len(requests.seen):
            self.result.foreign += header.record_count
        elif header.record_count != requests.account.series.record_count:
            self.result.corrupted += header.record_count
            self.result.note(f"partition {self.partition}, offset {header.base_offset}: wrong number of records")
        else:
            return self._count(requests, sequence, header.record_count, header.base_offset)
        return None, 0

    def _take_records(self, records: list[Record]) -> None:
        for record in records:
            stream_id, sequence, _ = identity_of(record.value, record.headers) or _NOBODY
            requests = self._by_stream.get(stream_id)
            request: tuple[Requests | None, int] = None, 0
            if requests is None or sequence >= len(requests.seen):
                self.result.foreign += 1
            else:
                request = self._count(requests, sequence, 1, record.offset)
            if self.observed.empty_offsets:
                self.observed.last_records[record.key] = request

    def _count(self, requests: Requests, sequence: int, count: int, offset: int) -> tuple[Requests | None, int]:
        """Returns the stream and the sequence, if they show the order of the records. Otherwise the stream is None."""
        result = self.result
        if requests.seen[sequence]:
            result.duplicated += count
            result.note(f"partition {self.partition}: {requests.name(sequence)} is stored again at offset {offset}")
            return None, 0
        requests.seen[sequence] = 1
        if not requests.acknowledged[sequence]:
            # Not checked for order: it may have arrived after later requests, which were sent on a new connection.
            result.unacknowledged_found += count
            return None, 0
        result.read_back += count
        self.observed.first.setdefault(requests, sequence)
        last = self.observed.last.get(requests, -1)
        if sequence < last:
            result.out_of_order += count
            later = requests.account.batch_number(last)
            result.note(f"partition {self.partition}: {requests.name(sequence)} is stored after request {later}")
        else:
            self.observed.last[requests] = sequence
        return requests, sequence


def _records(buffer: memoryview, position: int, header: BatchHeader) -> list[Record]:
    return read_records(buffer, position, header, decompressed_bytes_max=1 << 30) if header.record_count else []


def verify(
    client: Client,
    topic: str,
    accounts: list[Account],
    start_offsets: Mapping[int, int],
    *,
    is_compacted: bool = False,
    on_progress: Callable[[int], None] = lambda records: None,
) -> Verification:
    """Read every partition from `start_offsets` to its end, and compare the records with `accounts`.

    After an error or a Ctrl-C, the result has what was read until then, and a `read_error`.
    """
    result = Verification()
    groups = _by_partitions(accounts, start_offsets)
    checks = {
        partition: PartitionCheck(partition, streams, result, is_compacted=is_compacted)
        for partitions, streams in groups.items()
        for partition in partitions
    }
    reading = ReadBack(client, topic, start_offsets, checks, lambda: on_progress(result.read_back))

    def explain() -> list[Missing]:
        for partition, check in checks.items():
            check.observed.is_complete = partition not in reading.unfinished
        return [
            explain_missing(streams, [checks[each].observed for each in group]) for group, streams in groups.items()
        ]

    try:
        missing = _read_all(reading, explain)
    except (ClientError, KafkaError, ProtocolError, KeyboardInterrupt) as error:
        result.read_error = str(error) or "interrupted"
        missing = explain()
    _add_totals(result, [requests for streams in groups.values() for requests in streams], missing)
    return result


def _by_partitions(accounts: list[Account], partitions: Collection[int]) -> dict[tuple[int, ...], list[Requests]]:
    """Groups the requests by the partitions in which they can be: one, or with librdkafka all."""
    if not any(account.partitions for account in accounts):
        return {tuple(partitions): [Requests(account, 0) for account in accounts]}
    groups: dict[tuple[int, ...], list[Requests]] = {(partition,): [] for partition in partitions}
    for account in accounts:
        for place, partition in enumerate(account.partitions):
            groups[partition,].append(Requests(account, place))
    return groups


def _read_all(reading: ReadBack, explain: Callable[[], list[Missing]]) -> list[Missing]:
    """Read to the end, and again for MISSING_WAIT_S while records seem lost.

    With acks=1, a record is acknowledged before the high watermark includes it and consumers can read it."""
    deadline = 0.0
    while True:
        reading.read_to_end()
        missing = explain()
        if not any(each.lost for each in missing) or (deadline and time.monotonic() > deadline):
            return missing
        if not deadline:
            reading.wait_for_replicas()
            deadline = time.monotonic() + MISSING_WAIT_S
        time.sleep(0.05)


def _add_totals(result: Verification, streams: list[Requests], missing: list[Missing]) -> None:
    for requests in streams:
        size = requests.account.series.record_count
        result.acknowledged += requests.acknowledged.count(1) * size
        result.unacknowledged += requests.acknowledged.count(0) * size
    for each in missing:
        result.read_back += each.remains
        result.removed_by_retention += each.deleted
        result.removed_by_compaction += each.compacted
        result.unread += each.unread
        result.lost += each.lost
        for example in each.examples:
            result.note(example)
