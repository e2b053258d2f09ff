"""Clients that remember what was acknowledged. A `step` retries through an outage, and `check` runs after it."""

from __future__ import annotations

import random
import time
from contextlib import suppress
from functools import partial
from zlib import crc32

from millstream.broker.client.client import Client
from millstream.broker.client.errors import CommitInterrupted, check
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.records import delete_records
from millstream.broker.client.topics import create_topic
from millstream.broker.client.transactional_producer import TransactionalProducer, encode_records
from millstream.broker.wire.requests import produce_request
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.messages.produce import ProduceResponse
from millstream.protocol.messages.transactions import InitProducerIdRequest, InitProducerIdResponse
from millstream.protocol.records import Record, build_batch
from power.reading import read_and_look_up, read_partition

DAY_MS = 86_400_000
RETENTION_MS = 7 * DAY_MS
# Older records are deleted from time to time, so that a check takes equally long in a run of any length.
KEPT_RECORDS = 40
SMALL_FILES = {"internal.segment.bytes": "8000", "index.interval.bytes": "500", "file.delete.delay.ms": "0"}


class Workload:
    pause_s = 0.02
    # Whether the last outage may have taken what was acknowledged after `synced`.
    may_lose = False
    # Whether a crash may undo DeleteRecords. Without a journal, only checkpoints store the log start offset.
    may_undelete = False

    def __init__(self, client: Client, rng: random.Random) -> None:
        self.client, self.rng = client, rng
        self.acknowledged = self.synced = 0

    def go_back_to(self, found: int) -> None:
        lowest = self.synced if self.may_lose else self.acknowledged
        assert lowest <= found <= self.acknowledged, f"{self}: found {found}, not {lowest} to {self.acknowledged}"
        self.acknowledged = found


class Stream(Workload):
    """An idempotent producer. Its timestamps are in no order, and most are older than the retention."""

    def __init__(self, client, rng, topic: str, sizes: tuple[int, ...], configs: dict[str, str]) -> None:
        super().__init__(client, rng)
        self._partition, self._sizes, self._syncs_each = (topic, 0), sizes, "flush.messages" in configs
        self.pause_s += max(sizes) / 3e6
        # The timestamp and checksum of each record, by offset.
        self._records: dict[int, tuple[int, int]] = {}
        self._deleted = self._deleting = 0
        create_topic(client, topic, configs={**SMALL_FILES, "retention.ms": str(RETENTION_MS), **configs})
        client.retry(self._new_producer)

    def __repr__(self) -> str:
        return self._partition[0]

    def _new_producer(self) -> None:
        response = self.client.any().send(InitProducerIdRequest(transactional_id=None), InitProducerIdResponse)
        check(response.error_code, None, about="a producer id")
        self._producer_id, self._sequence, self._last = response.producer_id, 0, None

    def step(self) -> None:
        try:
            self._write([self._new_record(index) for index in range(self.rng.randint(1, 3))])
        except KafkaError as error:
            if not (self.may_lose and error.code is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER):
                raise
        if self.acknowledged > self._deleting + 2 * KEPT_RECORDS:
            self._deleting = self.acknowledged - self.rng.randrange(KEPT_RECORDS)
            starts, _ = delete_records(self.client, {self._partition: self._deleting})
            self._deleted = self._deleting if starts else self._deleted

    def _new_record(self, index: int) -> Record:
        rng = self.rng
        time_ms = _now_ms() - rng.randrange(DAY_MS) - (RETENTION_MS if rng.random() < 0.97 else 0)
        return Record(index, time_ms, rng.randbytes(4), rng.randbytes(rng.choice(self._sizes)), [("trace", b"1")])

    def _write(self, records: list[Record]) -> None:
        batch = build_batch(records, producer_id=self._producer_id, producer_epoch=0, base_sequence=self._sequence)
        offset = self.client.retry(partial(self._send, batch))
        self.go_back_to(offset)
        self._records |= dict(enumerate(map(_summary, records), offset))
        self.acknowledged += len(records)
        self._sequence, self._last = self._sequence + len(records), (batch, offset)
        if self._syncs_each:
            self.synced = self.acknowledged

    def _send(self, batch: bytes) -> int:
        request = produce_request({self._partition: batch}, acks=-1, timeout_ms=10_000)
        response = self.client.leader(*self._partition).send(request, ProduceResponse, max_version=11)
        [result] = response.responses[0].partition_responses
        check(result.error_code, result.error_message, about=str(self))
        return result.base_offset

    def check(self) -> None:
        found = read_and_look_up(self.client, self._partition, self.rng)
        self.go_back_to(found.end)
        for offset in range(found.start, found.end):
            assert _summary(found.records[offset]) == self._records[offset], f"{self}: record {offset} has changed"
        for offset in range(self._deleting, found.start):
            assert self._records[offset][0] <= _now_ms() - RETENTION_MS, f"{self}: retention deleted record {offset}"
        if self.may_lose or self.may_undelete:
            self._deleted = 0
        if not self.may_lose and self._last is not None:
            batch, offset = self._last
            assert self.client.retry(partial(self._send, batch)) == offset, f"{self}: batch {offset} is stored twice"
        assert found.start >= self._deleted, f"{self}: deleted records are back, from {found.start} on"
        if self.may_lose or self.rng.random() < 0.2:
            self.client.retry(self._new_producer)


class Transactions(Workload):
    """Each transaction writes to a plain and to a compacted topic. Some are aborted."""

    LEDGER, TABLE = ("ledger", 0), ("table", 0)

    def __init__(self, client, rng) -> None:
        super().__init__(client, rng)
        compacted = {"cleanup.policy": "compact", "delete.retention.ms": "20000", "min.cleanable.dirty.ratio": "0.1"}
        create_topic(client, "ledger", configs=SMALL_FILES)
        create_topic(client, "table", configs=SMALL_FILES | compacted)
        self._producer = TransactionalProducer(client, "accountant")
        self._ledger: dict[int, tuple[int, int]] = {}
        self._table: dict[bytes, bytes | None] = {}
        self._deleted = 0

    def step(self) -> None:
        rng = self.rng
        record = Record(0, _now_ms(), b"%d" % rng.randrange(20), rng.randbytes(400) if rng.random() < 0.8 else None)
        written = self._producer.write(dict.fromkeys((self.LEDGER, self.TABLE), partial(encode_records, [record])))
        if written.refused or rng.random() < 0.3:
            self._producer = TransactionalProducer(self.client, "accountant")
            return
        self._commit()
        self._ledger[written.offsets[self.LEDGER]] = _summary(record)
        self._table[record.key] = record.value
        self.acknowledged += 1

    def _commit(self) -> None:
        """Only a killed node loses a connection here. So its request cannot arrive later, and repeating it is safe."""
        while True:
            with suppress(CommitInterrupted):
                return self._producer.commit()

    def check(self) -> None:
        ledger = read_partition(self.client, self.LEDGER)
        found = {offset: _summary(record) for offset, record in ledger.records.items() if offset >= self._deleted}
        assert found == self._ledger, f"the ledger differs: {sorted(found.items() ^ self._ledger.items())}"
        table = {record.key: record.value for record in read_partition(self.client, self.TABLE).records.values()}
        for key in table | self._table:
            assert table.get(key) == self._table.get(key), f"key {key} of the compacted topic has another value"
        self._deleted = max(0, ledger.end - 2 * KEPT_RECORDS)
        self._ledger = {offset: each for offset, each in found.items() if offset >= self._deleted}
        delete_records(self.client, {self.LEDGER: self._deleted})


class GroupOffsets(Workload):
    """Commits growing offsets. Their long metadata lets the offsets topic roll and be compacted."""

    def __init__(self, client, rng, topic: str) -> None:
        super().__init__(client, rng)
        self._partition = (topic, 0)
        self.step()

    def step(self) -> None:
        commit_offsets(self.client, "readers", {self._partition: self.acknowledged + 1}, metadata="m" * 3000)
        self.acknowledged += 1

    def check(self) -> None:
        self.go_back_to(committed_offsets(self.client, "readers").get(self._partition, 0))


def _summary(record: Record) -> tuple[int, int]:
    return record.timestamp, crc32(record.value or b"", crc32(record.key))


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
