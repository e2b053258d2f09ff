"""Reads back the records of a produce run and counts faults.

lost           acknowledged, but not stored
duplicated     stored more than once, whether acknowledged or not
out of order   acknowledged, and stored after a later acknowledged request of the same connection
corrupted      wrong checksum, or a batch with another number of records than was sent

Requests that failed or had no response may be stored or not. They are counted, but are not faults.

Each batch identifies its request: by connection and request number (see payload.py), or by producer id and base
sequence. librdkafka chooses batches and partitions itself, so each of its records has an identity and can be in any
partition; a "request" is then one record.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field

from millstream.broker.client.client import Client
from millstream.broker.client.offsets import committed_end
from millstream.broker.tools.bench.payload import IdentityReader, identity_of
from millstream.broker.tools.bench.read_back import ReadBack
from millstream.protocol import ApiKey, KafkaError
from millstream.protocol.records import BatchHeader, read_records, verify_crc

# How long to wait for missing records before they count as lost.
MISSING_WAIT_S = 5.0
_NOBODY = (-1, 0, 0)  # (connection id, request number, send time) of a record that carries none


@dataclass(slots=True)
class Account:
    """The outcome of all requests of one connection. A sequence is the number of a request, from 0."""

    connection_id: int
    partitions: list[int]  # partitions of every request; empty for librdkafka
    sent: int  # number of requests
    failed: dict[int, list[int]]  # by request number: the error code of each partition
    unknown: Collection[int]  # numbers of the requests without a response
    producers: list[tuple[int, int]] = field(default_factory=list)  # (producer id, number of its first request)

    def outcomes(self, place: int) -> bytearray:
        """One byte for each request: 1 if it was acknowledged for the partition `partitions[place]`."""
        if len(self.unknown) == self.sent:
            return bytearray(self.sent)  # acks=0: no need to iterate over millions of requests
        acknowledged = bytearray(b"\1") * self.sent
        for sequence, codes in self.failed.items():
            if codes[place]:
                acknowledged[sequence] = 0
        for sequence in self.unknown:
            acknowledged[sequence] = 0
        return acknowledged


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
    examples: list[str] = field(default_factory=list)

    @property
    def faults(self) -> int:
        return self.lost + self.duplicated + self.out_of_order + self.corrupted

    @property
    def is_clean(self) -> bool:
        return not self.faults

    def note(self, example: str) -> None:
        if len(self.examples) < 10:
            self.examples.append(example)


class _Sender:
    """Acknowledged and stored requests of one connection in one partition (for librdkafka, in all partitions)."""

    __slots__ = ("acknowledged", "connection_id", "seen")

    def __init__(self, connection_id: int, acknowledged: bytearray) -> None:
        self.connection_id = connection_id
        self.acknowledged = acknowledged
        self.seen = bytearray(len(acknowledged))

    def missing(self) -> list[int]:
        if self.seen == self.acknowledged:
            return []
        return [
            sequence
            for sequence, (acknowledged, seen) in enumerate(zip(self.acknowledged, self.seen, strict=True))
            if acknowledged and not seen
        ]


class PartitionCheck:
    """Checks the batches of one partition, in the order of the log."""

    def __init__(
        self,
        partition: int,
        accounts: Iterable[Account],
        records_per_batch: int,
        result: Verification,
        clients: Mapping[int, _Sender],
    ) -> None:
        self.partition = partition
        self.records_per_batch = records_per_batch
        self.result = result
        self._clients = clients
        self._by_connection: dict[int, _Sender] = {}
        self._by_producer: dict[int, tuple[_Sender, int]] = {}
        self.senders: list[_Sender] = []
        self._last: dict[int, int] = {}  # highest sequence of each connection so far
        for account in accounts:
            if partition not in account.partitions:
                continue
            sender = _Sender(account.connection_id, account.outcomes(account.partitions.index(partition)))
            self.senders.append(sender)
            for producer_id, first_sequence in account.producers:
                self._by_producer[producer_id] = sender, first_sequence
            if not account.producers:
                self._by_connection[account.connection_id] = sender
        self._identities = IdentityReader()

    def take(self, buffer: memoryview, position: int, header: BatchHeader) -> None:
        try:
            verify_crc(buffer, position, header)
        except KafkaError:
            self.result.corrupted += header.record_count
            self.result.note(f"partition {self.partition}, offset {header.base_offset}: wrong checksum")
            return
        if self._clients:
            self._take_records(buffer, position, header)
            return
        if self._by_producer:
            found = self._by_producer.get(header.producer_id)
            sender, first_sequence = found if found else (None, 0)
            sequence = first_sequence + header.base_sequence // self.records_per_batch
        else:
            identity = self._identities.read(buffer, position, position + header.size_bytes)
            connection_id, sequence, _ = identity or _NOBODY
            sender = self._by_connection.get(connection_id)
        if sender is None or sequence >= len(sender.seen):
            self.result.foreign += header.record_count
        elif header.record_count != self.records_per_batch:
            self.result.corrupted += header.record_count
            self.result.note(f"partition {self.partition}, offset {header.base_offset}: wrong number of records")
        else:
            self._count(sender, sequence, header.record_count, header.base_offset)

    def _take_records(self, buffer: memoryview, position: int, header: BatchHeader) -> None:
        for record in read_records(buffer, position, header, decompressed_bytes_max=1 << 30):
            connection_id, sequence, _ = identity_of(record.value, record.headers) or _NOBODY
            sender = self._clients.get(connection_id)
            if sender is None or sequence >= len(sender.seen):
                self.result.foreign += 1
            else:
                self._count(sender, sequence, 1, record.offset)

    def _count(self, sender: _Sender, sequence: int, count: int, offset: int) -> None:
        result = self.result
        if sender.seen[sequence]:
            result.duplicated += count
            result.note(f"{self._name(sender, sequence)} is stored again at offset {offset}")
            return
        sender.seen[sequence] = 1
        if not sender.acknowledged[sequence]:
            # Not checked for order: it may have arrived after later requests, which were sent on a new connection.
            result.unacknowledged_found += count
            return
        result.read_back += count
        last = self._last.get(sender.connection_id, -1)
        if sequence < last:
            result.out_of_order += count
            result.note(f"{self._name(sender, sequence)} is stored after request {last}")
        else:
            self._last[sender.connection_id] = sequence

    def _name(self, sender: _Sender, sequence: int) -> str:
        return f"partition {self.partition}: request {sequence} of connection {sender.connection_id & 0xFFFF}"


def _finish(senders: Iterable[_Sender], records_per_batch: int, result: Verification) -> None:
    """Count the acknowledged and the lost records."""
    for sender in senders:
        acknowledged = sum(sender.acknowledged)
        result.acknowledged += acknowledged * records_per_batch
        result.unacknowledged += (len(sender.acknowledged) - acknowledged) * records_per_batch
        missing = sender.missing()
        result.lost += len(missing) * records_per_batch
        for sequence in missing[:3]:
            result.note(
                f"request {sequence} of connection {sender.connection_id & 0xFFFF} was acknowledged, but is lost"
            )


def verify(
    client: Client,
    topic: str,
    accounts: list[Account],
    start_offsets: Mapping[int, int],
    records_per_batch: int,
    *,
    on_progress: Callable[[int], None] = lambda records: None,
) -> Verification:
    """Read every partition from `start_offsets` to its end, and compare the records with `accounts`.

    If records are missing, it continues reading for MISSING_WAIT_S. Raises BenchError if the partitions cannot be read.
    """
    result = Verification()
    clients = {
        account.connection_id: _Sender(account.connection_id, account.outcomes(0))
        for account in accounts
        if not account.partitions
    }
    checks = {
        partition: PartitionCheck(partition, accounts, records_per_batch, result, clients)
        for partition in start_offsets
    }
    senders = [*clients.values(), *(sender for found in checks.values() for sender in found.senders)]
    reading = ReadBack(client, topic, start_offsets, checks, lambda: on_progress(result.read_back))
    deadline = 0.0
    while True:
        reading.read_to_end()
        # With acks=1, a record is acknowledged before the high watermark includes it and consumers can read it.
        # So if records are missing, read again until the deadline.
        if not any(sender.missing() for sender in senders) or (deadline and time.monotonic() > deadline):
            break
        if not deadline:
            _wait_for_replicas(client, topic, start_offsets)
            deadline = time.monotonic() + MISSING_WAIT_S
        time.sleep(0.05)
    _finish(senders, records_per_batch, result)
    return result


def _wait_for_replicas(client: Client, topic: str, partitions: Iterable[int]) -> None:
    """Wait until all records in these partitions are committed.

    Records that wait for a slow follower are not lost. Raises KafkaError if they wait for too long."""
    if ApiKey.OFFSET_FOR_LEADER_EPOCH in client.retry(client.any).api_versions:
        for partition in partitions:
            committed_end(client, (topic, partition))
