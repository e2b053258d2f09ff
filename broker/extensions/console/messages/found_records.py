"""Finds records in the batches of a fetch response, with the state of their transactions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence, Set
from dataclasses import dataclass, field, replace
from enum import StrEnum

from millstream.broker.client.consumer import AbortedRecords, complete_batches
from millstream.broker.client.producer import size_of
from millstream.broker.event_loop.background import in_interruptible_worker
from millstream.broker.extensions.console.messages.condition import Condition, Selector
from millstream.broker.operations.time_range import TimeRange
from millstream.broker.schemas.values.decoding import SchemaCache, Schemas, UnansweredSchemas
from millstream.broker.schemas.values.field_search import Tally
from millstream.broker.schemas.values.framing import SchemaUse, schema_names
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.fetch import AbortedTransaction
from millstream.protocol.records import Compression, Record, read_batch_header, read_records

# Limit of the size of a batch after decompression.
BATCH_BYTES_MAX = 16 * 1024 * 1024
# A small response can unpack to gigabytes. So one search of it ends with the batch whose records exceed this memory.
PART_BYTES_MAX = 4 * 1024 * 1024
RECORD_OBJECT_BYTES = 200
# How many missing schemas a search remembers. Data without schemas can seem to name any number of them.
UNKNOWN_SCHEMAS_MAX = 10_000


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
    times: TimeRange = field(default_factory=TimeRange)
    schemas: Schemas = field(default_factory=dict)


@dataclass(slots=True)
class Part:
    """The result of searching the batches of one fetch response.

    `base_offset` is that of the first batch. `found` has the matching records. `notes` say why some can be missing.
    `size_bytes` counts what was received and unpacked. `schema_ids` are the schemas that the search needs. `examined`
    counts records, and `markers` the ends of transactions, which also have offsets."""

    base_offset: int
    next_offset: int
    size_bytes: int
    found: list[FoundRecord] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    schema_ids: set[SchemaUse] = field(default_factory=set)
    tally: Tally = field(default_factory=Tally)
    examined: int = 0
    markers: int = 0
    first_ms: int | None = None
    last_ms: int | None = None


class Search:
    """Finds the wanted records in the fetched batches of one topic. It loads the schemas that this needs."""

    def __init__(self, topic: str, selection: Selection, cache: SchemaCache) -> None:
        self.tally = Tally()
        self._topic = topic
        self._selection = selection
        self._cache = cache
        self._unknown: set[SchemaUse] = set()

    @property
    def schemas(self) -> Schemas:
        return self._selection.schemas

    @property
    def has_undecoded_values(self) -> bool:
        has_problem = any(each is not None and each.problem for each in self.schemas.values())
        return has_problem or any(each.side == "value" for each in self._unknown)

    async def find(self, fetched: Fetched, partition: int, first: int, end: int, count_max: int | None = None) -> Part:
        """Like `find_records`."""
        while True:
            used = self._selection
            part = await in_interruptible_worker(find_records, fetched, partition, first, end, used, count_max)
            if not await self.load(part.schema_ids):
                part.notes.append("the schema registry does not answer, so messages with a schema were not searched.")
            elif self._selection is not used:
                continue
            self.tally.add(part.tally)
            return part

    async def load(self, names: Set[SchemaUse]) -> bool:
        """Add to `schemas` those that the registry has. Returns False if it does not answer."""
        while missing := {name for name in names if name not in self.schemas and name not in self._unknown}:
            loaded = await self._cache.load(self._topic, missing)
            if isinstance(loaded, UnansweredSchemas):
                return False
            if not any(loaded.values()):
                self._unknown = missing | (self._unknown if len(self._unknown) < UNKNOWN_SCHEMAS_MAX else set())
                break
            self._selection = replace(self._selection, schemas={**self.schemas, **loaded})
        return True


def find_records(
    fetched: Fetched, partition: int, first: int, end: int, selection: Selection, count_max: int | None = None
) -> Part:
    """Find the records with offsets from `first` to `end` that match `selection`.

    Stops after the batch in which the number of found records reaches `count_max`, or at `PART_BYTES_MAX`.

    Raises KafkaError if the condition is invalid, or if a regular expression takes too long."""
    data = fetched.data
    part = Part(end, first, len(data))
    select = None if selection.condition is None else selection.condition.selector(selection.schemas, part.tally)
    aborted = AbortedRecords(fetched.aborted or ())
    for position, _ in complete_batches(data):
        is_full = part.size_bytes - len(data) + part.examined * RECORD_OBJECT_BYTES > PART_BYTES_MAX
        if is_full or part.next_offset >= end or (count_max and len(part.found) >= count_max):
            break
        header = read_batch_header(data, position)
        part.base_offset = min(part.base_offset, header.base_offset)
        transaction = Transaction.ABORTED if aborted.contain(data, position, header) else None
        if header.is_transactional and fetched.aborted is None:
            transaction = Transaction.OPEN
        if header.is_control:
            part.markers += 1
        else:
            try:
                batch = read_records(data, position, header, decompressed_bytes_max=BATCH_BYTES_MAX)
            except KafkaError as error:
                part.notes.append(f"the batch at offset {header.base_offset} cannot be read: {error}.")
            else:
                records = [record for record in batch if first <= record.offset < end]
                _add(part, partition, records, transaction, selection, select)
                if header.compression is not Compression.NONE:
                    part.size_bytes += sum(map(size_of, batch))
        part.next_offset = max(first, header.next_offset)
    if not any(complete_batches(data)):  # there is nothing more to read
        part.next_offset = end
    return part


def in_blocks(found: Iterable[FoundRecord], bytes_max: int) -> Iterator[list[Record]]:
    """The records in blocks of up to `bytes_max`, or of one larger record. A small response can unpack to many."""
    block: list[Record] = []
    size_bytes = 0
    for each in found:
        size_bytes += (own_bytes := size_of(each.record))
        if block and size_bytes > bytes_max:
            yield block
            block, size_bytes = [], own_bytes
        block.append(each.record)
    if block:
        yield block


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
    if selection.times:
        records = [record for record in records if selection.times.contains(record.timestamp)]
    if selection.condition is not None and (sides := selection.condition.sides_with_schema):
        part.schema_ids |= schema_names(records, sides)
    if select is not None:
        records = select(records)
    part.found += [FoundRecord(partition, record, transaction) for record in records]
