"""Readable contents of a log's files, for `millstream log dump`.

Each batch, entry or line becomes one item. Damaged data becomes an item with a `problem`, which names the position.
Reading continues after it if possible. This module opens and changes no files.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from struct import Struct
from typing import Any

from millstream.broker.log.checkpoint.checkpoint_files import ALL_TABLES
from millstream.broker.log.files.checkpoint_format import decode_checkpoint, decode_tables
from millstream.broker.log.files.journal_entries import KINDS, decode
from millstream.broker.log.files.own_files import METADATA_FILE, original_name
from millstream.broker.log.files.partition_directory import decode_metadata
from millstream.broker.log.producers.producer_snapshot_format import read_snapshot
from millstream.broker.log.segments.indexes import OFFSET_ENTRY, TIME_ENTRY, TRANSACTION_ENTRY, AbortedTransaction
from millstream.broker.log.segments.leader_epochs import FILE_NAME as LEADER_EPOCHS_FILE
from millstream.broker.log.segments.leader_epochs import LeaderEpochs
from millstream.broker.log.segments.segment_summary import SUMMARY_SUFFIX, decode_summary
from millstream.broker.log.segments.validation import DECOMPRESSED_BYTES_MAX
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import (
    BatchHeader,
    Buffer,
    Record,
    peek_batch_header,
    read_control_type,
    read_records,
    verify_crc,
)
from millstream.wal import CorruptionError

Item = dict[str, Any]
NOT_RISING = "the entry is not greater than the one before it"


def is_log_file(name: str) -> bool:
    return original_name(name).endswith((".log", *_DUMPERS))


def dump_file(name: str, data: Buffer, *, records: bool = False) -> Iterator[Item | Record]:
    """Yields the contents of a file. `is_log_file(name)` must be true. With `records`, the records of each batch follow
    it."""
    name = original_name(name)
    stem, _, suffix = name.rpartition(".")
    base_offset = int(stem) if stem.isdigit() else 0
    if suffix == "log":
        return _batches(data, base_offset=base_offset, records=records)
    dumper = next(dumper for ending, dumper in _DUMPERS.items() if name.endswith(ending))
    return _or_lines(dumper(data, base_offset), data)


def dump_journal_entry(kind: int, payload: Buffer, *, records: bool = False) -> Iterator[Item | Record]:
    """Yields the contents of one journal entry. With `records`, its batches and their records follow."""
    try:
        entry = decode(kind, payload)
    except CorruptionError as error:
        yield {"problem": str(error)}
        return
    item: Item = {"kind": KINDS[kind], "topic_id": entry.topic_id.hex(), "partition": entry.partition}
    yield item | {"leader_epoch": entry.leader_epoch, "offset": entry.offset, "bytes": len(entry.records)}
    if records:
        yield from _batches(bytes(entry.records), base_offset=0, records=True)


# --- batches -----------------------------------------------------------------------------------------------------


def _batches(data: Buffer, *, base_offset: int, records: bool) -> Iterator[Item | Record]:
    position, next_offset = 0, base_offset
    while position < len(data):
        try:
            header = peek_batch_header(data, position)
        except KafkaError as error:
            yield _problem(position, f"no valid batch header: {_text(error)}", bytes=len(data) - position)
            return
        item = _batch(position, header)
        if position + header.size_bytes > len(data):
            yield item | {"problem": f"the batch is longer than the {len(data) - position} bytes left"}
            return
        if header.base_offset < next_offset:
            item["problem"] = f"offset {header.base_offset} comes after offset {next_offset - 1}"
        yield from _whole_batch(data, position, header, item, records=records)
        next_offset = max(next_offset, header.next_offset)
        position += header.size_bytes


def _batch(position: int, header: BatchHeader) -> Item:
    item: Item = {
        "position": position,
        "base_offset": header.base_offset,
        "last_offset": header.last_offset,
        "records": header.record_count,
        "bytes": header.size_bytes,
        "leader_epoch": header.partition_leader_epoch,
        "compression": _compression(header),
        "timestamp_type": "LogAppendTime" if header.is_log_append_time else "CreateTime",
        "max_timestamp": header.max_timestamp,
    }
    if header.has_delete_horizon:
        item["delete_horizon_ms"] = header.base_timestamp
    if header.producer_id >= 0:
        item |= {"producer_id": header.producer_id, "producer_epoch": header.producer_epoch}
        item |= {"base_sequence": header.base_sequence, "transactional": header.is_transactional}
    return item


def _compression(header: BatchHeader) -> str:
    try:
        return header.compression.name.lower()
    except KafkaError:
        return f"unknown codec {header.attributes & 7}"


def _whole_batch(
    data: Buffer, position: int, header: BatchHeader, item: Item, *, records: bool
) -> Iterator[Item | Record]:
    found: list[Record] = []
    try:
        verify_crc(data, position, header)
        if header.is_control and header.record_count:  # compaction may have removed the records
            item["control"] = read_control_type(data, position, header).name
        if records:
            found = read_records(data, position, header, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX)
    except KafkaError as error:
        item["problem"] = _text(error)
    yield item
    yield from found


# --- indexes -----------------------------------------------------------------------------------------------------


def _offset_index(data: Buffer, base_offset: int) -> Iterator[Item]:
    for position, (offset, at), problem in _rising_entries(data, OFFSET_ENTRY):
        yield {"offset": base_offset + offset, "position": at} | _at(position, problem)
    yield from _rest(data, OFFSET_ENTRY)


def _time_index(data: Buffer, base_offset: int) -> Iterator[Item]:
    for position, (timestamp, offset), problem in _rising_entries(data, TIME_ENTRY):
        yield {"timestamp": timestamp, "offset": base_offset + offset} | _at(position, problem)
    yield from _rest(data, TIME_ENTRY)


def _rising_entries(data: Buffer, entry: Struct) -> Iterator[tuple[int, tuple[int, ...], str]]:
    """Yields (position in the file, fields, problem). Both fields must increase from entry to entry."""
    before: tuple[int, ...] = (-1, -1)
    for slot, fields in enumerate(entry.iter_unpack(_entries(data, entry))):
        rises = fields[0] > before[0] and fields[1] > before[1]
        yield slot * entry.size, fields, "" if rises else NOT_RISING
        before = fields


def _transaction_index(data: Buffer, _: int) -> Iterator[Item]:
    for slot, (version, *fields) in enumerate(TRANSACTION_ENTRY.iter_unpack(_entries(data, TRANSACTION_ENTRY))):
        problem = f"version {version} is not known" if version else ""
        yield AbortedTransaction(*fields)._asdict() | _at(slot * TRANSACTION_ENTRY.size, problem)
    yield from _rest(data, TRANSACTION_ENTRY)


def _entries(data: Buffer, entry: Struct) -> memoryview:
    return memoryview(data)[: len(data) - len(data) % entry.size]


def _rest(data: Buffer, entry: Struct) -> Iterator[Item]:
    if left := len(data) % entry.size:
        yield _problem(len(data) - left, f"the last {left} bytes are an incomplete entry of {entry.size} bytes")


# --- snapshots and text ------------------------------------------------------------------------------------------


def _producers(data: Buffer, _: int) -> Iterator[Item]:
    try:
        producers = [item for block in read_snapshot(bytes(data), "the file") for item in block.entries()]
    except CorruptionError as error:
        yield _problem(0, str(error), bytes=len(data))
        return
    for producer_id, entry in sorted(producers, key=lambda item: item[0]):
        yield {
            "producer_id": producer_id,
            "producer_epoch": entry.producer_epoch,
            "coordinator_epoch": entry.coordinator_epoch,
            "last_timestamp": entry.last_timestamp,
            "transaction_first_offset": entry.transaction_first_offset,
            "batches": [
                f"{batch.first_sequence}-{batch.last_sequence}@{batch.first_offset}-{batch.last_offset}"
                for batch in entry.batches
            ],
        }


def _leader_epochs(data: Buffer, _: int) -> Iterator[Item]:
    epochs = LeaderEpochs.decode(bytes(data), "the file")
    for epoch, start_offset in epochs.entries:
        yield {"leader_epoch": epoch, "start_offset": start_offset}


def _checkpoint(data: Buffer, _: int) -> Iterator[Item]:
    offsets = decode_checkpoint(bytes(data), "the file")
    for (topic, partition), offset in offsets.items():
        yield {"topic": topic, "partition": partition, "offset": offset}


def _tables(data: Buffer, _: int) -> Iterator[Item]:
    tables = decode_tables(bytes(data), "the file")
    for name, table in tables.items():
        for (topic, partition), value in table.items():
            yield {"table": name, "topic": topic, "partition": partition, "value": value}


def _summary(data: Buffer, _: int) -> Iterator[Item]:
    summary = decode_summary(bytes(data))
    yield _problem(0, "the file has a wrong checksum", bytes=len(data)) if summary is None else summary._asdict()


def _partition_metadata(data: Buffer, _: int) -> Iterator[Item]:
    topic_id = decode_metadata(bytes(data), "the file")
    # Show the topic id in hexadecimal too, as in journal entries and names of deleted directories.
    yield from _lines(data)
    yield {"topic_id": topic_id.hex()}


def _lines(data: Buffer) -> Iterator[Item]:
    for line in bytes(data).decode(errors="backslashreplace").splitlines():
        yield {"line": line}


def _or_lines(items: Iterator[Item], data: Buffer) -> Iterator[Item]:
    """Shows a text file as it is, if it cannot be decoded."""
    try:
        yield from items
    except CorruptionError as error:
        yield _problem(0, str(error), bytes=len(data))
        yield from _lines(data)


def _problem(position: int, problem: str, **fields: int) -> Item:
    return {"position": position, **fields, "problem": problem}


def _at(position: int, problem: str) -> Item:
    """Returns the `problem` field for an item, or no field if `problem` is empty.

    The byte position in the file goes into the text, because items of an index already have a field `position`."""
    return {"problem": f"byte {position}: {problem}"} if problem else {}


def _text(error: KafkaError) -> str:
    return error.message or error.code.name


_DUMPERS: dict[str, Callable[[Buffer, int], Iterator[Item]]] = {
    ".timeindex": _time_index,
    ".txnindex": _transaction_index,
    ".index": _offset_index,
    ".snapshot": _producers,
    LEADER_EPOCHS_FILE: _leader_epochs,
    SUMMARY_SUFFIX: _summary,
    ALL_TABLES: _tables,
    "-checkpoint": _checkpoint,
    METADATA_FILE: _partition_metadata,
}
