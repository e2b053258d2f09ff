"""Reads the first records of a topic, assigns them to partitions, and checks them against the topic's settings."""

from __future__ import annotations

import hashlib
import marshal
import os
import time
from array import array
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from millstream.broker.client.errors import ClientError
from millstream.broker.client.new_records import NewRecords
from millstream.broker.client.producer import size_of
from millstream.broker.operations.imports import Placement, Wish
from millstream.broker.operations.old_records import RetentionCheck, TooOld
from millstream.broker.operations.partitioners import Partitioner
from millstream.broker.record_files.formats import InputFormat, placing
from millstream.broker.record_files.layouts import settled
from millstream.broker.record_files.lines import InvalidLine, LineLimit, Lines, ReadOptions, WrongFormat
from millstream.broker.record_files.parsing import Encoders, Reporter, parsed, require_partitions
from millstream.broker.record_files.readers import parts_of_file, read_lines
from millstream.broker.record_files.value_lines import ValueRules
from millstream.broker.schemas.values.framing import SIDES
from millstream.broker.setup.description import AS_WRITTEN, Place, RecordsFile, SetupError
from millstream.broker.setup.subjects import NO_ID
from millstream.protocol.records import Record, build_batch

# The limits of a records file. A run that writes the records has all of them in memory, so that they fit their digest
# even if the file changes meanwhile.
FILE_BYTES_MAX = 64 * 1024 * 1024
RECORDS_MAX = 1_000_000
# Lines without a key change their partition after so many bytes. The digests of written files depend on it.
PARTITION_RUN_BYTES = 512 * 1024
MESSAGE_BYTES_DEFAULT = 1024 * 1024
_SCHEMA_ADVICE = {side: f"add the subject TOPIC-{side} to `schemas`" for side in SIDES}
_ESCAPE = f"put {AS_WRITTEN} before the file's name"

Settings = Mapping[str, str | None]


@dataclass(frozen=True, slots=True)
class FileSummary:
    """What a plan must know about the records of a file.

    `counts` has their number for each partition. `digest` is a hash of the lines and their partitions.
    `refusal` is for the first record that the topic would refuse, or that would be stored as a wrong value.
    It only counts while records are missing, so that a node whose topic is filled still starts.
    `batch_ends` has, by partition, the number of records after which `RetentionCheck` needs a batch to end.
    `is_expired` says that retention would delete records at once, which is a reason for a `refusal`."""

    path: str
    counts: Mapping[int, int]
    digest: bytes
    refusal: SetupError | None
    warnings: Sequence[str]
    batch_ends: Mapping[int, int]
    is_expired: bool

    @property
    def count(self) -> int:
        return sum(self.counts.values())

    def check(self) -> None:
        """Raises SetupError for a record that the topic would refuse."""
        if self.refusal is not None:
            raise self.refusal


class PackedRecords:
    """A list of records in one buffer. As objects, small records would take five times as much memory."""

    def __init__(self) -> None:
        self._data = bytearray()
        self._positions = array("Q", [0])

    def append(self, record: Record) -> None:
        self._data += marshal.dumps((record.timestamp, record.key, record.value, record.headers))
        self._positions.append(len(self._data))

    def __len__(self) -> int:
        return len(self._positions) - 1

    def __getitem__(self, index: int) -> Record:
        return Record(index, *marshal.loads(self._data[self._positions[index] : self._positions[index + 1]]))


class _TopicRules:
    """Which records a topic with these settings accepts."""

    def __init__(self, settings: Settings, now_ms: int) -> None:
        self._needs_keys, self._bytes_max = is_compacted(settings), message_bytes_max(settings)
        self._times = range(2**63)
        if (settings.get("message.timestamp.type") or "").strip() == "LogAppendTime":
            return
        before, after = (int(settings.get(f"message.timestamp.{side}.max.ms") or 2**63) for side in ("before", "after"))
        self._times = range(max(0, now_ms - before), now_ms + after + 1)

    def problem(self, record: Record) -> str | None:
        if self._needs_keys and record.key is None:
            return "a compacted topic needs keys: set `key_separator`, or `format: json`"
        if size_of(record) > self._bytes_max // 2 and len(build_batch([record])) > self._bytes_max:
            return f"the record is larger than the topic's max.message.bytes={self._bytes_max}"
        if record.timestamp not in self._times:
            return "the timestamp is outside message.timestamp.before.max.ms or .after.max.ms of the topic"
        return None


def is_compacted(settings: Settings) -> bool:
    return "compact" in (settings.get("cleanup.policy") or "")


def message_bytes_max(settings: Settings) -> int:
    return int(settings.get("max.message.bytes") or MESSAGE_BYTES_DEFAULT)


def read_records(
    file: RecordsFile,
    encoders: Encoders,
    partitions: int,
    settings: Settings,
    into: defaultdict[int, PackedRecords] | None = None,
) -> FileSummary:
    """Read a file for a topic with these partitions and settings. Only `into` keeps its records.

    They go to the partitions that `millstream produce` would choose. Raises SetupError."""
    counts: Counter[int] = Counter()
    digest = hashlib.sha256()
    now_ms, size_bytes = time.time_ns() // 1_000_000, 0
    rules, retention = _TopicRules(settings, now_ms), RetentionCheck(settings, partitions)
    warnings: list[str] = []
    wrong: list[InvalidLine] = []
    expired: list[TooOld] = []
    batch_ends: dict[int, int] = {}

    def note(sentence: str) -> None:
        warnings.append(f"{file.path}: {sentence}")

    def refuse(error: InvalidLine) -> None:
        wrong[:] = [min([*wrong, error], key=lambda each: each.number)]

    def check_age(step: Callable[[], None]) -> None:
        """The file is read to its end nevertheless, because its digest shows whether the topic has the records."""
        try:
            if not expired:
                step()
        except TooOld as error:
            expired.append(error)
            refuse(InvalidLine(error.number, str(error)))

    for lines, records in _parsed(file, encoders, partitions, warnings.append, refuse, note, is_compacted(settings)):
        placed = []
        texts = dict(zip(lines.numbers, lines.texts, strict=True))
        for number, key, value, headers, partition, timestamp in zip(*records, strict=True):
            if partition is None and key is not None:
                partition = Partitioner.JAVA.partition_of(key, partitions)
            elif partition is None:
                partition = size_bytes // PARTITION_RUN_BYTES % partitions
            record = Record(0, now_ms if timestamp is None else timestamp, key, value, list(headers))
            if not (wrong and wrong[0].number <= number) and (problem := rules.problem(record)):
                refuse(InvalidLine(number, problem))
            if into is not None:
                into[partition].append(record)
            counts[partition] += 1
            placed.append(partition)
            digest.update(b"%d %b\n" % (partition, texts[number]))
            size_bytes += len(texts[number])
        check_age(partial(retention.add, records._replace(partitions=placed)))
        while retention.batch_ends:
            number, index = retention.batch_ends.pop()
            batch_ends[index] = counts[index] - placed[records.numbers.index(number) + 1 :].count(index)
    check_age(retention.end)
    refusal = file.refusal or (SetupError(Place(file.path, wrong[0].number), str(wrong[0])) if wrong else None)
    return FileSummary(file.path, counts, digest.digest(), refusal, warnings, batch_ends, bool(expired))


def check_lines(file: RecordsFile, encoders: Encoders, partitions: int) -> list[str]:
    """Returns the warnings about the lines. Raises SetupError if no topic with so many partitions accepts a line."""
    warnings: list[str] = []
    for _ in _parsed(file, encoders, partitions, warnings.append, lambda reason: None):
        pass
    return warnings


def _parsed(
    file: RecordsFile,
    encoders: Encoders,
    partitions: int,
    warn: Callable[[str], None],
    refuse: Callable[[InvalidLine], None],
    note: Callable[[str], None] = lambda sentence: None,
    compacts: bool = False,
) -> Iterator[tuple[Lines, NewRecords]]:
    """Yield each block of the file with its records."""
    escape = None if file.is_as_written else _ESCAPE
    reporter = Reporter(
        lambda number, text: warn(f"{Place(file.path, number)}: {text}"), refuse, escape, _SCHEMA_ADVICE
    )
    placement = Placement(partitions, Wish(file.partitioner, file.is_as_written, note, is_compacted=compacts))
    parse = placing(file.format.parser(reporter, encoders, ValueRules(file.key_separator)), placement)
    options = file.format.read_options(_ESCAPE, file.layout, file.key_separator, encoders, warn)
    count = size_bytes = 0
    try:
        for lines in read_lines(file.path, _settled(file, options), lambda: LineLimit(FILE_BYTES_MAX)):
            size_bytes += sum(map(len, lines.texts)) + len(lines.texts)
            if size_bytes > FILE_BYTES_MAX:
                raise ClientError(f"{file.path} is larger than {FILE_BYTES_MAX >> 20} MiB: use `millstream produce`")
            for valid, records in parsed(lines, parse):
                if (count := count + len(records.numbers)) > RECORDS_MAX:
                    raise ClientError(f"{file.path} has more than {RECORDS_MAX:,} records: use `millstream produce`")
                require_partitions(records, partitions)
                yield valid, records
    except InvalidLine as error:
        reason = str(error).replace(f"schema {NO_ID}:", "schema:")
        # An earlier release may have filled the topic with the file's plain lines, or with values that are refused now.
        if any(encoders) or (isinstance(error, WrongFormat) and file.format is not InputFormat.JSON):
            refuse(InvalidLine(error.number, reason))
            return
        raise SetupError(Place(file.path, error.number), reason) from None
    except ClientError as error:
        raise SetupError(file.place, str(error)) from None


def _settled(file: RecordsFile, options: ReadOptions) -> ReadOptions | None:
    if file.is_as_written:
        return options.as_written()
    if not os.path.isfile(file.path):
        return options
    return settled(partial(parts_of_file, file.path), file.path, options, "add `layout: {}` beside `file`")
