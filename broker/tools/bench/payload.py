"""Records of a benchmark. Each batch contains an identity, so that it is recognised when it is read back.

If all values have the same size, the value of a batch's first record starts with the identity. Events and the lines of
a file stay as they are: there, the identity is the last header of the last record, and so the end of the batch.

    position  bytes
    0         4      stream id: upper 16 bits random for each run, lower 16 bits the number of the stream
    4         4      number of the request in that stream (see produce_connection.py), from 0
    8         8      send time (CLOCK_MONOTONIC in ns); in an open loop, the time at which the request was due

One identity per batch is enough, because a broker stores a batch completely or not at all.
"""

from __future__ import annotations

import os
import random
import struct
from dataclasses import dataclass
from functools import lru_cache

from millstream.broker.client.errors import ClientError
from millstream.broker.record_files.lines import InvalidLine, LineLimit, ReadOptions
from millstream.broker.record_files.readers import read_lines as read_blocks
from millstream.broker.tools.bench.cluster import BenchError
from millstream.broker.tools.bench.events import EVENT_BYTES, make_event
from millstream.protocol.records import (
    Buffer,
    Header,
    read_batch_header,
    read_records,
)

IDENTITY = struct.Struct(">IIq")
IDENTITY_BYTES = IDENTITY.size
IDENTITY_HEADER = "bench-id"
# The encoded bytes before the value of the record header IDENTITY_HEADER: its name, and the value's size as a varint.
_BEFORE_IDENTITY = IDENTITY_HEADER.encode() + bytes([2 * IDENTITY_BYTES])

KEY_PATTERNS = ("random", "sequential", "fixed")
PAYLOAD_PATTERNS = ("random", "zeros", "text", "events")
KEY_BYTES = 16
SEQUENTIAL_KEY = b"key-%012d"

# The number of distinct events. Requests are prepared before the run, so the records then repeat.
EVENTS_MAX = 4096
LINES_MAX = 20_000
FILE_BYTES_MAX = 16 << 20

_WORDS = (
    "the broker keeps a log of records in order and a reader follows it from any offset on",
    "while leaders and replicas agree about what is committed",
    "so that nothing which was acknowledged is ever lost",
)


@dataclass(frozen=True, slots=True)
class Payload:
    """What the records contain. With a `file`, its lines are the values. `headers` have the form NAME=VALUE."""

    size: int
    pattern: str = "random"
    key_pattern: str = "random"
    file: str = ""
    headers: tuple[str, ...] = ()
    is_as_written: bool = False

    @property
    def varies(self) -> bool:
        """Whether the values are JSON events or lines of a file. These vary in size, and cannot hold the identity."""
        return bool(self.file) or self.pattern == "events"

    @property
    def distinct_count(self) -> int:
        """After how many records the values repeat, if they vary. Raises BenchError if the file is unusable."""
        return len(read_lines(self.file, self.is_as_written)) if self.file else EVENTS_MAX

    @property
    def mean_size(self) -> int:
        """The mean size of a value."""
        if self.file:
            return round(sum(map(len, read_lines(self.file, self.is_as_written))) / self.distinct_count)
        return EVENT_BYTES if self.varies else self.size

    @property
    def has_event_keys(self) -> bool:
        return self.pattern == "events" and self.key_pattern == "random"

    def key(self, number: int) -> bytes:
        return _event(number % EVENTS_MAX)[0] if self.has_event_keys else make_key(self.key_pattern, number)

    def record(self, number: int) -> tuple[bytes, bytes, list[Header]]:
        """Key, value and headers."""
        headers: list[Header] = [
            (name, os.fsencode(value)) for name, _, value in (header.partition("=") for header in self.headers)
        ]
        if self.pattern == "events":
            _, value, own_headers = _event(number % EVENTS_MAX)
            return self.key(number), value, own_headers + headers
        if self.file:
            lines = read_lines(self.file, self.is_as_written)
            return self.key(number), lines[number % len(lines)], headers
        return self.key(number), make_value(self.pattern, self.size, seed=number), headers


_event = lru_cache(EVENTS_MAX)(make_event)


@lru_cache(1)
def read_lines(path: str, is_as_written: bool = False) -> list[bytes]:
    """The first lines of a file that are not empty, up to LINES_MAX and FILE_BYTES_MAX. Raises BenchError."""
    if os.path.exists(path) and not os.path.isfile(path):
        raise BenchError(f"--payload-file {path} must be a regular file, because each load generator process reads it")
    lines: list[bytes] = []
    size_bytes = 0
    layout = None if is_as_written else ReadOptions("add --as-written")
    try:
        blocks = read_blocks(path, layout, lambda: LineLimit(FILE_BYTES_MAX))
        for line in (text for block in blocks for text in block.texts):
            size_bytes += len(line) + 1
            if size_bytes > FILE_BYTES_MAX or len(lines) == LINES_MAX:
                break
            if line:
                lines.append(line)
    except InvalidLine as error:
        raise BenchError(f"--payload-file {path}, line {error.number}: {error}") from None
    except ClientError as error:
        raise BenchError(f"--payload-file: {error}") from None
    if not lines:
        raise BenchError(f"--payload-file {path} has no line of 1 to {FILE_BYTES_MAX:,} bytes at its beginning")
    return lines


def make_value(pattern: str, size: int, *, seed: int) -> bytes:
    """A record's value. `random` does not compress, `text` compresses to about a third, `zeros` to almost nothing."""
    if pattern == "zeros":
        return bytes(size)
    rng = random.Random(seed)
    if pattern == "random":
        return rng.randbytes(size)
    text = ""
    while len(text) < size:
        text += rng.choice(_WORDS) + " "
    return text[:size].encode()


def make_key(pattern: str, number: int) -> bytes:
    if pattern == "fixed":
        return b"benchmark-key"
    if pattern == "sequential":
        return SEQUENTIAL_KEY % number
    return random.Random(number).randbytes(KEY_BYTES // 2).hex().encode()


def identity_of(value: bytes | None, headers: list[Header] | None) -> tuple[int, int, int] | None:
    """The identity in a record: (stream id, request number, send time). None if the record is too short."""
    if headers and headers[-1][0] == IDENTITY_HEADER:
        value = headers[-1][1]
    return IDENTITY.unpack_from(value) if value and len(value) >= IDENTITY_BYTES else None


def is_compressed(buffer: Buffer, start: int) -> bool:
    """Whether the attributes of the batch at `start` name a codec."""
    return bool(buffer[start + 22] & 7)


class IdentityReader:
    """Reads the identity (stream id, request number, send time) that the benchmark wrote into a batch.

    An identity inside a record's value has the same position in all batches of equal size. So only the first such batch
    is decoded."""

    def __init__(self) -> None:
        self._size = -1
        self._identity_at = -1

    def read(self, buffer: Buffer, start: int, end: int) -> tuple[int, int, int] | None:
        """The identity of the batch in `buffer[start:end]`, as `identity_of` returns it."""
        at = end - IDENTITY_BYTES
        is_plain = not is_compressed(buffer, start)
        if is_plain and buffer[at - len(_BEFORE_IDENTITY) : at] == _BEFORE_IDENTITY:
            return IDENTITY.unpack_from(buffer, at)
        if is_plain and end - start == self._size:
            return IDENTITY.unpack_from(buffer, start + self._identity_at)
        batch = bytes(buffer[start:end])
        records = read_records(batch, 0, read_batch_header(batch), decompressed_bytes_max=1 << 30)
        if not records:
            return None
        found = identity_of(records[0].value, records[-1].headers)
        if found is not None and is_plain:
            self._size, self._identity_at = end - start, batch.find(IDENTITY.pack(*found))
        return found
