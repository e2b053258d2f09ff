"""What `millstream produce` adds to the shared stages: Kafka's reader, checks of the topic, and whole files."""

from __future__ import annotations

import os
import re
import stat
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import typer

from millstream.broker.client.errors import InvalidRecord
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.operations.old_records import RetentionCheck, TooOld
from millstream.broker.record_files.layouts import settled
from millstream.broker.record_files.lines import (
    LINE_BYTES_MAX,
    InvalidLine,
    LineLimit,
    Lines,
    ReadOptions,
    holds_for_all_lines,
)
from millstream.broker.record_files.parsing import Parser, parsed
from millstream.broker.record_files.readers import parts_of_file, read_lines, text_of
from millstream.broker.record_files.value_lines import have_plain_keys
from millstream.broker.tools.cli.records.console_properties import Properties
from millstream.protocol.records import Header

CHOOSE_LAYOUT = "add --layout {}"


@dataclass(slots=True)
class Source:
    """The lines of a `file` or of standard input, or else `value_files`, without the first `skip` lines."""

    file: str | None
    value_files: Sequence[str]
    options: ReadOptions | None
    limit: Callable[[], LineLimit]
    skip: int
    # The key separator, if only its absence can make a line wrong.
    plain_separator: bytes | None

    def blocks(self, before_wait: Callable[[], None]) -> Iterator[Lines]:
        if self.value_files:
            return map(self._without_skipped, _whole_files(self.value_files, self.limit()))
        return map(self._without_skipped, read_lines(self.file, self.options, self.limit, before_wait))

    def is_regular_file(self) -> bool:
        """Whether the input can be read twice. Standard input can, if the shell has opened a file for it."""
        try:
            mode = os.stat(sys.stdin.fileno() if self.file is None else self.file).st_mode
        except OSError:  # `blocks` reports it
            return False
        return stat.S_ISREG(mode) and not self.value_files

    def trial(self, check: Parser | None, parse: Parser, retention: RetentionCheck | None) -> Iterator[Lines]:
        """Read a regular file in advance, without warnings. `check` is a silent parser, if lines can have mistakes.

        `parse` also places the records. It only gets a file with old ones, whose partitions decide if they stay."""
        start = os.lseek(sys.stdin.fileno(), 0, os.SEEK_CUR) if self.file is None else None

        def rewind() -> None:
            if start is not None:
                os.lseek(sys.stdin.fileno(), start, os.SEEK_SET)

        def parts() -> Iterator[bytes]:
            rewind()
            return parts_of_file(self.file)

        def from_start() -> Iterator[Lines]:
            rewind()
            options = self.options and self.options._replace(warn=lambda sentence: None, omits_plain_lines=not check)
            return read_lines(self.file, options, self.limit) if options or check else iter(())

        self.options = self.options and settled(parts, self.file, self.options, CHOOSE_LAYOUT)
        separator = self.plain_separator
        if separator and holds_for_all_lines(text_of(parts(), "replace")[1], partial(have_plain_keys, separator)):
            check = None
        has_old, are_verbatim = False, set()
        for lines in from_start():
            are_verbatim.add(lines.is_verbatim)
            for _, records in parsed(self._without_skipped(lines), check) if check else ():
                has_old = has_old or (retention is not None and retention.has_old(records))
            yield lines
        if are_verbatim == {True}:
            self.options = None  # each line is a record, so its JSON or CSV is not parsed again
        if retention is not None and has_old:
            again = (block for lines in from_start() for block in parsed(self._without_skipped(lines), parse))
            yield from (lines for lines, _ in within_retention(again, retention))
        rewind()

    def _without_skipped(self, lines: Lines) -> Lines:
        is_early = lines.numbers and lines.numbers[0] <= self.skip
        return lines.where([number > self.skip for number in lines.numbers]) if is_early else lines


def with_headers(parse: Parser, headers: Sequence[Header]) -> Parser:
    def parse_block(lines: Lines) -> NewRecords:
        records = parse(lines)
        return records._replace(headers=[[*own, *headers] if own else headers for own in records.headers])

    return parse_block


def within_retention(
    blocks: Iterator[tuple[Lines, NewRecords]], retention: RetentionCheck
) -> Iterator[tuple[Lines, NewRecords]]:
    try:
        yield from retention.passed(blocks)
    except TooOld as error:
        raise InvalidLine(error.number, f"{error}. To write it nevertheless, add --accept-loss") from None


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

    def __call__(self, number: int, line: bytes) -> NewRecord:
        """Raises InvalidRecord."""
        headers, rest = self._split(line, self._after_headers, "headers.delimiter")
        key, value = self._split(rest, self._after_key, "key.separator")
        pairs = [] if headers is None or headers == self._null else self._between_headers.split(headers)
        own = [self._header(pair) for pair in pairs if pair]
        return NewRecord(number, self._or_null(key), self._or_null(value), own)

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


def _whole_files(files: Sequence[str], limit: LineLimit) -> Iterator[Lines]:
    """Each file as if it were one line. Raises InvalidLine or OSError."""
    limit = limit if limit.bytes_max <= LINE_BYTES_MAX else LineLimit()
    for number, name in enumerate(files, 1):
        with open(name, "rb") as file:
            content = file.read(limit.bytes_max + 1)
        limit.check(number, len(content), name)
        yield Lines([number], [content], number, len(content))
