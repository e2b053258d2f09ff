"""Writes lines as records, and tells the user how to resume if the import stops early."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from millstream.broker.client.errors import ClientError, Unreachable
from millstream.broker.client.new_records import NewRecords
from millstream.broker.client.producer import MissingPartition, RecordsRefused
from millstream.broker.operations.imports import Import
from millstream.broker.record_files.lines import InvalidLine, Lines
from millstream.broker.tools.cli.output import counted, say
from millstream.broker.tools.cli.records.interrupts import Interrupts, ended_like_ctrl_c

REFUSED_LINES_SHOWN = 10
# How long an interrupted import waits for the brokers, so that it can name exactly the lines that are written.
GRACE_S = 2


class LineImport:
    """Sends the records of lines to a producer."""

    def __init__(self, producer: Import) -> None:
        self._producer = producer
        self._interrupts = Interrupts()
        # The last line that the producer has got, or that needs no record.
        self._last = 0
        # Stays True if the producer has failed, or was interrupted.
        self._is_producing = False

    def check(self, blocks: Iterable[Lines]) -> None:
        """Read a file without writing it, so that what refuses the file as a whole does so before the first record."""
        try:
            for _ in blocks:
                pass
        except InvalidLine as error:
            raise self._stopped(error) from None

    def write(self, blocks: Iterable[tuple[Lines, NewRecords]], advance: Callable[[int], None]) -> None:
        """Write the records of each block when it arrives. `advance` gets the size of each block.

        Raises ClientError, which names the line, if a record is invalid or refused.
        """
        with ended_like_ctrl_c(GRACE_S) as self._interrupts:
            try:
                try:
                    for lines, records in blocks:
                        self._add(lines, records)
                        advance(lines.read_bytes)
                finally:
                    if not self._is_producing:
                        self.flush()
            except (InvalidLine, MissingPartition) as error:
                raise self._stopped(error) from None
            except RecordsRefused as error:
                raise self._refused(error) from None
            except BaseException as error:
                self._say_what_is_written(lacks_response=isinstance(error, KeyboardInterrupt | Unreachable))
                raise

    def flush(self) -> None:
        with self._producing():
            self._producer.flush()

    def _add(self, lines: Lines, records: NewRecords) -> None:
        with self._producing():
            try:
                self._producer.add_all(records)
            except MissingPartition as error:
                self._last = error.number - 1
                self._producer.flush()
                raise
            self._last = lines.last_number
        if self._producer.has_refusals:
            self.flush()

    @contextmanager
    def _producing(self) -> Iterator[None]:
        with self._interrupts.deferred():
            self._is_producing = True
            yield
            self._is_producing = False

    def _stopped(self, error: InvalidLine | MissingPartition) -> ClientError:
        return ClientError(f"line {error.number}: {error}.{self._how_to_continue(self._last)}")

    def _refused(self, error: RecordsRefused) -> ClientError:
        """Returns the error that names the refused lines. All other lines up to the current one were written."""
        (first, reason), *others = error.reasons.items()
        more = ""
        if others:
            shown = ", ".join([str(line) for line, _ in others[:REFUSED_LINES_SHOWN]])
            more = f" {counted(len(others), 'more line')} cannot be written either, beginning with {shown}."
        return ClientError(f"line {first} was refused: {reason}.{more}{self._how_to_continue(self._last)}")

    def _how_to_continue(self, last: int) -> str:
        count = self._producer.written_count
        if not count:
            return " Nothing was written."
        written = f"{counted(count, 'record')} up to line {last} {'was' if count == 1 else 'were'} written"
        return f" {written}. To continue after them, add --skip-lines {last}"

    def _say_what_is_written(self, *, lacks_response: bool) -> None:
        """If the broker cannot be reached, or the user presses Ctrl-C, tell the user which lines were written."""
        unwritten, last_sent = self._producer.first_unwritten(), self._producer.last_sent
        last = max(self._last, last_sent) if unwritten is None else unwritten - 1
        if self._producer.written_count:
            say(f"Stopped.{self._how_to_continue(last)}")
            if last_sent == last + 1:
                say(f"Line {last_sent} may be written as well.")
            elif last_sent > last:
                say(f"Some of the lines {last + 1} to {last_sent} may be written as well.")
        elif lacks_response and last_sent > last:
            say(f"Stopped. No record was acknowledged, but lines up to {last_sent} may be written.")
