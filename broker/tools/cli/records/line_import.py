"""Writes lines as records, and tells the user how to resume if the import stops early."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress

from millstream.broker.client.errors import ClientError
from millstream.broker.client.line_files import Chunk, InvalidLine
from millstream.broker.client.producer import InvalidRecord, Producer, RecordsRefused
from millstream.broker.extensions.schemas.values.record_lines import LineParser
from millstream.broker.tools.cli.output import counted, say
from millstream.broker.tools.cli.records.interrupts import ended_like_ctrl_c
from millstream.protocol.records import Header

REFUSED_LINES_SHOWN = 10


class LineImport:
    """Sends lines to a producer.

    `headers` are added to every record. The first `skip` lines were written by a former import."""

    def __init__(self, producer: Producer, parse: LineParser, *, headers: Sequence[Header], skip: int) -> None:
        self._producer = producer
        self._parse = parse
        self._headers = headers
        self._skip = skip
        self._line = 0
        # The last line that the producer has got, or that needs no record.
        self._added_line = 0

    @property
    def line_number(self) -> int:
        return self._line

    def check(self, chunks: Iterable[Chunk]) -> None:
        """Read a file without writing it, so that what refuses the file as a whole does so before the first record."""
        try:
            with suppress(InvalidRecord):  # `write` stops at this line, and says how to continue
                for _ in chunks:
                    pass
        except InvalidLine as error:
            raise self._stopped(error.number, error) from None

    def write(self, chunks: Iterable[Chunk], advance: Callable[[int], None]) -> None:
        """Write the lines of each chunk when it arrives. `advance` gets the size of each chunk.

        Raises ClientError, which names the line, if a record is invalid or refused.
        """
        try:
            with ended_like_ctrl_c(), self._reported():
                for lines, size in chunks:
                    for line in lines:
                        self._line += 1
                        if line is not None and self._line > self._skip:
                            self._add(line)
                        self._added_line = self._line
                    self._producer.flush()
                    advance(size)
        except InvalidRecord as error:
            raise self._stopped(self._line + 1, error) from None
        except InvalidLine as error:
            raise self._stopped(error.number, error) from None
        except RecordsRefused as error:
            raise self._refused(error) from None

    def _add(self, line: bytes) -> None:
        try:
            record = self._parse(line)
            if record is None:
                return
            self._producer.add(
                record.key,
                record.value,
                [*record.headers, *self._headers],
                partition=record.partition,
                timestamp=record.timestamp,
                number=self._line,
            )
        except InvalidRecord:
            self._line -= 1
            self._producer.flush()
            raise

    def _stopped(self, number: int, error: ClientError) -> ClientError:
        return ClientError(f"line {number}: {error}.{self._how_to_continue(self._line)}")

    def _refused(self, error: RecordsRefused) -> ClientError:
        """Returns the error that names the refused lines. All other lines up to the current one were written."""
        (first, reason), *others = error.reasons.items()
        more = ""
        if others:
            shown = ", ".join([str(line) for line, _ in others[:REFUSED_LINES_SHOWN]])
            more = f" {counted(len(others), 'more line')} cannot be written either, beginning with {shown}."
        return ClientError(f"line {first} was refused: {reason}.{more}{self._how_to_continue(self._line)}")

    def _how_to_continue(self, last: int) -> str:
        count = self._producer.written_count
        if not count:
            return " Nothing was written."
        written = f"{counted(count, 'record')} up to line {last} {'was' if count == 1 else 'were'} written"
        return f" {written}. To continue after them, add --skip-lines {last}"

    @contextmanager
    def _reported(self) -> Iterator[None]:
        """If the broker cannot be reached, or the user presses Ctrl-C, tell the user which lines were written."""
        try:
            yield
        except (InvalidLine, InvalidRecord, RecordsRefused):
            raise
        except BaseException:
            unknown = self._producer.unacknowledged()
            last = min(unknown) - 1 if unknown else self._added_line
            if self._producer.written_count:
                say(f"Stopped.{self._how_to_continue(last)}")
                if len(unknown) == 1:
                    say(f"Line {last + 1} may be written as well.")
                elif unknown:
                    say(f"Some of the lines {last + 1} to {max(unknown)} may be written as well.")
            raise
