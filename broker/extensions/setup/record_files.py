"""Reads the first records of a topic, assigns them to partitions, and checks them against the topic's settings."""

from __future__ import annotations

import hashlib
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from millstream.broker.client.errors import ClientError
from millstream.broker.client.producer import BATCH_BYTES, InvalidRecord
from millstream.broker.client.resumable_producer import size_of
from millstream.broker.extensions.schemas.line_files import read_lines
from millstream.broker.extensions.schemas.record_lines import Encoders, InputRecord, line_parser
from millstream.broker.extensions.setup.description import Place, RecordsFile, SetupError
from millstream.broker.extensions.setup.subjects import NO_ID
from millstream.protocol.partitioner import partition_of
from millstream.protocol.records import Record, build_batch

# The limits of a records file. It is read into memory as a whole, so that every line is checked before any is written.
FILE_BYTES_MAX = 64 * 1024 * 1024
RECORDS_MAX = 1_000_000
MESSAGE_BYTES_DEFAULT = 1024 * 1024

Settings = Mapping[str, str | None]


@dataclass(frozen=True, slots=True)
class FileRecords:
    """The records of a file, by the partition that they go to.

    A record's `offset` holds its line number in the file. `digest` is a hash of the lines and their partitions."""

    path: str
    by_partition: Mapping[int, list[Record]]
    digest: bytes

    @property
    def count(self) -> int:
        return sum(map(len, self.by_partition.values()))

    def check(self, settings: Settings) -> None:
        """Raises SetupError for a record that a topic with these settings would refuse."""
        needs_keys, bytes_max, times = is_compacted(settings), message_bytes_max(settings), _allowed_times(settings)
        for records in self.by_partition.values():
            for record in records:
                if needs_keys and record.key is None:
                    problem = "a compacted topic needs keys: set `key_separator`, or `format: json`"
                elif size_of(record) > bytes_max // 2 and _batch_size(record) > bytes_max:
                    problem = f"the record is larger than the topic's max.message.bytes={bytes_max}"
                elif record.timestamp not in times:
                    problem = "the timestamp is outside message.timestamp.before.max.ms or .after.max.ms of the topic"
                else:
                    continue
                raise SetupError(Place(self.path, record.offset), problem)


def is_compacted(settings: Settings) -> bool:
    return "compact" in (settings.get("cleanup.policy") or "")


def message_bytes_max(settings: Settings) -> int:
    return int(settings.get("max.message.bytes") or MESSAGE_BYTES_DEFAULT)


def _batch_size(record: Record) -> int:
    return len(build_batch([Record(0, record.timestamp, record.key, record.value, record.headers)]))


def _allowed_times(settings: Settings) -> range:
    if (settings.get("message.timestamp.type") or "").strip() == "LogAppendTime":
        return range(2**63)
    before, after = (int(settings.get(f"message.timestamp.{side}.max.ms") or 2**63) for side in ("before", "after"))
    return range(max(0, _now_ms() - before), _now_ms() + after + 1)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def read_records(file: RecordsFile, encoders: Encoders, partitions: int) -> FileRecords:
    """Records go to the partitions that `millstream produce` would choose. Raises SetupError."""
    by_partition: dict[int, list[Record]] = {}
    digest = hashlib.sha256()
    now_ms, size_bytes = _now_ms(), 0
    for count, (number, line, given) in enumerate(_parsed(file, encoders)):
        if count >= RECORDS_MAX:
            raise SetupError(file.place, f"{file.path} has more than {RECORDS_MAX:,} records: use `millstream produce`")
        partition = given.partition
        if partition is None:
            partition = (
                size_bytes // BATCH_BYTES % partitions if given.key is None else partition_of(given.key, partitions)
            )
        elif not 0 <= partition < partitions:
            raise SetupError(Place(file.path, number), f"the topic has no partition {partition}")
        timestamp = now_ms if given.timestamp is None else given.timestamp
        record = Record(number, timestamp, given.key, given.value, list(given.headers))
        by_partition.setdefault(partition, []).append(record)
        digest.update(b"%d %b\n" % (partition, line))
        size_bytes += len(line)
    return FileRecords(file.path, by_partition, digest.digest())


def _parsed(file: RecordsFile, encoders: Encoders) -> Iterator[tuple[int, bytes, InputRecord]]:
    """Yield (line number, line, record) for each record of the file."""
    parse = line_parser(file.format, key_separator=file.key_separator, tombstones=False, encoders=encoders)
    number, size_bytes = 1, 0
    try:
        for lines, _ in read_lines(file.path, lambda: FILE_BYTES_MAX):
            for line in lines:
                size_bytes += len(line) + 1
                if size_bytes > FILE_BYTES_MAX:
                    raise ClientError(
                        f"{file.path} is larger than {FILE_BYTES_MAX >> 20} MiB: use `millstream produce`"
                    )
                if (record := parse(line)) is not None:
                    yield number, line, record
                number += 1
    except InvalidRecord as error:
        raise SetupError(Place(file.path, number), str(error).replace(f"schema {NO_ID}:", "schema:")) from None
    except ClientError as error:
        raise SetupError(file.place, str(error)) from None
