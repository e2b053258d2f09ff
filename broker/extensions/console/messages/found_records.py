"""Finds records in the batches of a fetch response, with the state of their transactions."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from millstream.broker.client.consumer import AbortedRecords
from millstream.broker.extensions.console.messages.condition import Condition, Selector
from millstream.broker.extensions.schemas.values.decoding import Schemas
from millstream.broker.extensions.schemas.values.framing import SchemaUse, schema_names
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.fetch import AbortedTransaction
from millstream.protocol.records import (
    RECORD_BATCH_HEADER_SIZE,
    Compression,
    Record,
    read_batch_header,
    read_records,
)

# Limit of the size of a batch after decompression.
BATCH_BYTES_MAX = 16 * 1024 * 1024


class Transaction(StrEnum):
    """Why consumers with isolation.level=read_committed do not get a record."""

    OPEN = "open"
    ABORTED = "aborted"


@dataclass(frozen=True, slots=True)
class Fetched:
    """The record batches of one partition in a fetch response. The last batch can be incomplete.

    `aborted` lists the aborted transactions. It is None if the data was fetched with READ_UNCOMMITTED, from the last
    stable offset or later. Such records belong to an open transaction, or come after the start of one."""

    data: bytes | memoryview
    aborted: Sequence[AbortedTransaction] | None = ()


@dataclass(frozen=True, slots=True)
class FoundRecord:
    """A record and its partition.

    `transaction` is None if the record is committed, or was written without a transaction."""

    partition: int
    record: Record
    transaction: Transaction | None

    @property
    def size_bytes(self) -> int:
        return len(self.record.key or b"") + len(self.record.value or b"")


@dataclass(frozen=True, slots=True)
class Selection:
    """Which records are wanted. `schemas` are those that the search can use."""

    condition: Condition | None = None
    is_committed_only: bool = False
    schemas: Schemas = field(default_factory=dict)


@dataclass(slots=True)
class Part:
    """The result of searching the batches of one fetch response.

    `base_offset` is that of the first batch. `found` has the matching records. `notes` are about batches that cannot be
    read. `size_bytes` counts what was received and unpacked. `schema_ids` are the schemas that the search needs."""

    base_offset: int
    next_offset: int
    size_bytes: int
    found: list[FoundRecord] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    schema_ids: set[SchemaUse] = field(default_factory=set)
    examined: int = 0
    first_ms: int | None = None
    last_ms: int | None = None


def find_records(
    fetched: Fetched, partition: int, first: int, end: int, selection: Selection, count_max: int | None = None
) -> Part:
    """Find the records with offsets from `first` to `end` that match `selection`.

    Stops after the batch in which the number of found records reaches `count_max`.

    Raises KafkaError if a regular expression is invalid or takes too long."""
    data = fetched.data
    part = Part(end, first, len(data))
    select = None if selection.condition is None else selection.condition.selector(selection.schemas)
    aborted = AbortedRecords(fetched.aborted or ())
    position = 0
    while position + RECORD_BATCH_HEADER_SIZE <= len(data) and part.next_offset < end:
        header = read_batch_header(data, position)
        if position + header.size_bytes > len(data) or (count_max is not None and len(part.found) >= count_max):
            break
        part.base_offset = min(part.base_offset, header.base_offset)
        transaction = Transaction.ABORTED if aborted.contain(data, position, header) else None
        if header.is_transactional and fetched.aborted is None:
            transaction = Transaction.OPEN
        if not header.is_control:
            try:
                batch = read_records(data, position, header, decompressed_bytes_max=BATCH_BYTES_MAX)
            except KafkaError as error:
                part.notes.append(f"the batch at offset {header.base_offset} cannot be read: {error}.")
            else:
                records = [record for record in batch if first <= record.offset < end]
                _add(part, partition, records, transaction, selection, select)
                if header.compression is not Compression.NONE:
                    part.size_bytes += sum([len(record.value or b"") for record in batch])
        part.next_offset = max(first, header.next_offset)
        position += header.size_bytes
    if not position:
        # The response has no complete batch: there is nothing more to read.
        part.next_offset = end
    return part


def _add(
    part: Part,
    partition: int,
    records: list[Record],
    transaction: Transaction | None,
    selection: Selection,
    select: Selector | None,
) -> None:
    if not records:
        return
    part.examined += len(records)
    part.first_ms = records[0].timestamp if part.first_ms is None else part.first_ms
    part.last_ms = records[-1].timestamp
    if selection.is_committed_only and transaction is not None:
        return
    if selection.condition is not None and (sides := selection.condition.sides_with_schema):
        part.schema_ids |= schema_names(records, sides)
    if select is not None:
        records = select(records)
    part.found += [FoundRecord(partition, record, transaction) for record in records]
