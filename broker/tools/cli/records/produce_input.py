"""What `millstream produce` adds to the shared reader: other tools' rules, checks of the topic, and whole files."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Any

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.line_files import LINE_BYTES_MAX, Chunk, InvalidLine, LineChecks, LineLimit, read_lines
from millstream.broker.client.partitioners import Partitioner, PartitionerCheck
from millstream.broker.client.producer import InvalidRecord
from millstream.broker.client.retention import RetentionCheck
from millstream.broker.extensions.schemas.values.record_lines import (
    Encoders,
    InputFormat,
    InputRecord,
    LineParser,
    is_exported,
    line_parser,
    timestamp_of,
)
from millstream.broker.text import unescaped
from millstream.broker.tools.cli.output import counted
from millstream.broker.tools.cli.records.console_properties import Properties
from millstream.broker.tools.cli.records.line_import import LineImport
from millstream.protocol.records import Header

_TIMESTAMP = re.compile(rb'"t(?:imestamp|s)"\s*:\s*(\d{1,20})')


@dataclass(frozen=True, slots=True)
class Source:
    """The lines of a `file` or of standard input, or else `value_files`. `retention` ignores the first `skip` lines."""

    file: str | None
    value_files: Sequence[str]
    checks: LineChecks | None
    limit: Callable[[], LineLimit]
    retention: RetentionCheck | None
    skip: int

    def chunks(self) -> Iterator[Chunk]:
        if self.value_files:
            found = _whole_files(self.value_files, self.limit())
        else:
            found = read_lines(self.file, self.checks, self.limit)
        return found if self.retention is None else _within_retention(found, self.retention, self.skip)

    def checked(self, lines: LineImport) -> Source:
        """Read a regular file once in advance. Returns the same source, without the checks that have passed."""
        lines.check(replace(self, checks=self.checks and replace(self.checks, warn=lambda sentence: None)).chunks())
        return replace(self, checks=self.checks and replace(self.checks, is_checked=True), retention=None)


def input_parser(
    kind: InputFormat,
    encoders: Encoders,
    *,
    typed_separator: str | None,
    key: str | None,
    tombstones: bool,
    like_kcat: bool,
    escape: str | None,
    warn: Callable[[str], None],
) -> LineParser:
    warn_once = cache(warn)
    parser = partial(
        line_parser, kind, tombstones=tombstones, encoders=encoders, key=key, warn=warn_once, escape=escape
    )
    parse = parser(key_separator=typed_separator)
    if kind is InputFormat.JSON or not like_kcat:
        return parse
    parse_value = parser(key_separator=None)
    separator = unescaped(typed_separator or "").encode("utf-8", "surrogateescape")

    def parse_line(line: bytes) -> InputRecord | None:
        if not line and not (tombstones and key is not None):
            warn_once("-P skips empty lines, as kcat does. `millstream produce` writes them")
            return None
        record = parse(line) if separator in line else parse_value(line)
        return record._replace(key=None) if record and tombstones and record.key == b"" else record

    return parse_line


class ConsoleReader:
    """Parses a line like Kafka's LineMessageReader: optional headers, an optional key, and the value."""

    def __init__(self, properties: Properties) -> None:
        has_headers, has_key = properties.flag("parse.headers"), properties.flag("parse.key")
        self._after_headers = properties.data("headers.delimiter", "\t") if has_headers else None
        self._after_key = properties.data("key.separator", "\t") if has_key else None
        self._after_name = properties.data("headers.key.separator", ":")
        self._null = properties.data("null.marker") if "null.marker" in properties else None
        self._ignores_errors = properties.flag("ignore.error")
        if b"" in (self._after_headers, self._after_key, self._after_name):
            raise typer.BadParameter("a separator must not be empty", param_hint="--reader-property")
        try:
            self._between_headers = re.compile(properties.data("headers.separator", ","))
        except re.error as error:
            raise typer.BadParameter(f"it is no regular expression: {error}", param_hint="headers.separator") from None
        properties.report_unused()

    def __call__(self, line: bytes) -> InputRecord:
        """Raises InvalidRecord."""
        headers, rest = self._split(line, self._after_headers, "headers.delimiter")
        key, value = self._split(rest, self._after_key, "key.separator")
        pairs = [] if headers is None or headers == self._null else self._between_headers.split(headers)
        return InputRecord(self._or_null(key), self._or_null(value), [self._header(pair) for pair in pairs if pair])

    def _split(self, text: bytes, separator: bytes | None, name: str) -> tuple[bytes | None, bytes]:
        if separator is None or (self._ignores_errors and separator not in text):
            return None, text
        first, found, rest = text.partition(separator)
        if not found:
            raise InvalidRecord(f"the {name} is missing")
        return first, rest

    def _header(self, pair: bytes) -> Header:
        name, value = self._split(pair, self._after_name, "headers.key.separator")
        if name is None:
            return pair.decode("utf-8", "surrogateescape"), None
        return name.decode("utf-8", "surrogateescape"), self._or_null(value)

    def _or_null(self, data: bytes | None) -> bytes | None:
        return None if data == self._null else data


def with_partitioner(
    parse: LineParser, chosen: Partitioner | None, check: PartitionerCheck, *, tombstones: bool
) -> LineParser:
    """A `chosen` partitioner overrules the partitions of lines with a key. Without one, `check` can refuse a key."""

    def parse_line(line: bytes) -> InputRecord | None:
        record = parse(line)
        if record is None or record.key is None:
            return record
        if record.partition is not None:
            return record if chosen is None else record._replace(partition=None)
        if chosen is None and (reason := check.refusal(is_tombstone=tombstones or record.value is None)):
            raise InvalidRecord(f"{reason}. Add --partitioner librdkafka, --partitioner java, or --partition NUMBER")
        return record

    return parse_line


def with_same_partitions(parse: LineParser, client: Client, topic: str) -> LineParser:
    """Refuse exported keys if their topic is known to have another number of partitions than `topic`."""
    is_checked = False

    def parse_line(line: bytes) -> InputRecord | None:
        nonlocal is_checked
        record = parse(line)
        if not is_checked and record is not None and record.key is not None and record.partition is not None:
            is_checked = True
            if is_exported(line):
                _compare_partitions(client, json.loads(line.decode(errors="replace")), topic)
        return record

    return parse_line


def _compare_partitions(client: Client, exported: dict[str, Any], target: str) -> None:
    source, before = str(exported["topic"]), exported.get("partition_count")
    if type(before) is not int:  # only the console's downloads have it
        # A topic that is missing, or that the user may not describe, has no partitions in the response.
        before = len(client.retry(lambda: client.metadata([source])).topics[0].partitions)
    if before and before != (count := len(client.partitions(target))):
        raise InvalidRecord(
            f"the lines are of {counted(before, 'partition')}, and {target} has {count}, so producers would "
            "write the keys to other partitions. To place them again, add --partitioner java or --partitioner "
            "librdkafka. To keep the partition numbers, add --as-written"
        )


def _within_retention(chunks: Iterator[Chunk], retention: RetentionCheck, skip: int) -> Iterator[Chunk]:
    """Pass on chunks of JSON lines. Raises InvalidLine instead of a chunk that has a record which is too old."""
    count = 0
    for lines, size in chunks:
        # Parsing every line twice would halve the rate, so only suspicious chunks are parsed here.
        if any(map(retention.refusal, map(int, set(_TIMESTAMP.findall(b"\n".join(filter(None, lines))))))):
            for number, line in enumerate(lines, count + 1):
                if line and number > skip and (reason := retention.refusal(timestamp_of(line))):
                    raise InvalidLine(number, f"{reason}. To write it nevertheless, add --accept-loss")
        count += len(lines)
        yield lines, size


def _whole_files(files: Sequence[str], limit: LineLimit) -> Iterator[Chunk]:
    """Each file as if it were one line. Raises InvalidRecord or OSError."""
    limit = limit if limit.bytes_max <= LINE_BYTES_MAX else LineLimit()
    for name in files:
        with open(name, "rb") as file:
            content = file.read(limit.bytes_max + 1)
        limit.check(name, len(content))
        yield [content], len(content)
