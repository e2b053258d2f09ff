"""What the stages that read lines share: their blocks, their errors, and the options of their checks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import compress
from typing import NamedTuple, NoReturn

from millstream.broker.client.errors import ClientError

ONE_LINE_EACH = (
    "each record needs a line of its own, as `jq -c` writes it; for the records of a list, use `jq -c '.[]'`"
)

# Consecutive lines, and the number of bytes that were read for them. None stands for a line that is no record.
Chunk = tuple[Sequence[bytes | None], int]


class Lines(NamedTuple):
    """A block of the lines that are records, with their numbers.

    `last_number` also counts lines that are no records. `read_bytes` is what the block took in the file."""

    numbers: Sequence[int]
    texts: Sequence[bytes]
    last_number: int
    read_bytes: int = 0

    def where(self, are_kept: Sequence[object]) -> Lines:
        return self._replace(numbers=list(compress(self.numbers, are_kept)), texts=list(compress(self.texts, are_kept)))


class InvalidLine(ClientError):
    """The line `number` of a file cannot be a record."""

    def __init__(self, number: int, reason: str) -> None:
        super().__init__(reason)
        self.number = number


def raise_invalid(error: InvalidLine) -> NoReturn:
    raise error


@dataclass(frozen=True, slots=True)
class LineChecks:
    """Turns on the checks for lines that are not meant as records.

    `escape` tells the user how to turn them off. `warn` is called at most once for each kind of finding.
    `keeps_blank` is for callers that give blank lines a meaning."""

    escape: str
    warn: Callable[[str], None]
    keeps_blank: bool = False
    # A schema decides whether a list is one value.
    has_schema: bool = False
    # The levels of lists that begin each value of the schema. Only a deeper list stands for its items.
    list_depth: int = 0
    # Whether the lines of an indented value are one record. For kcat, they are not.
    joins_json: bool = True
    # Whether each record is an object of JSON. Then a list stands for its items, even if it takes only one line.
    needs_objects: bool = False
    # Called before lines that would be wrong records. If it returns, they are records.
    refuse: Callable[[InvalidLine], None] = raise_invalid
    # For a file that is read twice: whether this reading runs the checks that only refuse, and those that only warn.
    refuses: bool = True
    warns: bool = True
    # Whether the caller decodes each line as JSON, and so finds unfinished ones itself.
    is_decoded: bool = False

    def doubt(self, number: int, reason: str) -> None:
        self.refuse(InvalidLine(number, self.with_escape(reason)))

    def with_escape(self, sentence: str) -> str:
        return f"{sentence}. If each line is meant as a record, {self.escape}"
