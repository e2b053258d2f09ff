"""Reads the lines of a file with records, for `millstream produce` and for set-up files.

Values are bytes, so their encoding does not matter. Only files that begin with a byte order mark are changed: the mark
is removed, and UTF-16 becomes UTF-8.
"""

from __future__ import annotations

import codecs
import os
import sys
from collections.abc import Callable, Iterator

from millstream.broker.client.errors import ClientError
from millstream.broker.client.producer import InvalidRecord
from millstream.broker.config.text_files import marked_encoding

CHUNK_BYTES = 256 * 1024
# Lines up to this length are always accepted. Only for a longer one does `read_lines` call `bytes_max` to get the real
# limit.
USUAL_LINE_BYTES_MAX = 1024 * 1024
LINE_BYTES_MAX = 1 << 30
# The first bytes of binary formats that are refused, because their lines would be meaningless records.
_NO_TEXT = {
    b"\x1f\x8b\x08": "compressed with gzip: unpack it first, as with zcat",
    b"\x28\xb5\x2f\xfd": "compressed with zstd: unpack it first, as with zstdcat",
    b"PK\x03\x04": "a spreadsheet or ZIP archive: save it as text first",
}


def read_lines(
    file: str | None, bytes_max: Callable[[], int] = lambda: LINE_BYTES_MAX
) -> Iterator[tuple[list[bytes], int]]:
    """Read a file or standard input. Yields lines as soon as they are complete, and the number of bytes read.

    The last line does not need a newline. `bytes_max` is called when a line is unusually long. Raises InvalidRecord
    if the next line is longer than that.
    """
    try:
        if file is not None and os.path.isdir(file):
            raise ClientError(f"cannot read {file}: it is a directory")
        descriptor = sys.stdin.fileno() if file is None else os.open(file, os.O_RDONLY)
    except OSError as error:
        raise ClientError(f"cannot read {file}: {error.strerror}") from None
    try:
        # The parts of a line that is not complete.
        parts: list[bytes] = []
        size = 0
        has_one_line = True
        for data, read_bytes in _without_mark(descriptor):
            end, *others = data.split(b"\n")
            parts.append(end)
            size += len(end)
            if size > USUAL_LINE_BYTES_MAX and size > (limit := bytes_max()):
                raise InvalidRecord(f"it is longer than {limit} bytes")
            if others:
                lines = [b"".join(parts), *others[:-1]]
                parts, size = others[-1:], len(others[-1])
                has_one_line = False
                yield [line.removesuffix(b"\r") for line in lines], read_bytes
        if size:
            last = b"".join(parts)
            if file is not None and has_one_line and b"\r" in last.rstrip(b"\r"):
                raise InvalidRecord("all lines end with a carriage return: convert the file with tr '\\r' '\\n'")
            yield [last], 0
    except OSError as error:  # for example a directory, which can be opened but not read
        raise ClientError(f"cannot read {file or 'standard input'}: {error.strerror}") from None
    finally:
        if file is not None:
            os.close(descriptor)


def _without_mark(descriptor: int) -> Iterator[tuple[bytes, int]]:
    """Yield (chunk, bytes read) for a file, without its byte order mark. UTF-16 is converted to UTF-8."""
    data = os.read(descriptor, CHUNK_BYTES)
    for beginning, kind in _NO_TEXT.items():
        if data.startswith(beginning):
            raise InvalidRecord(f"the input is {kind}")
    encoding, mark = marked_encoding(data)
    decoder = None if encoding == "utf-8" else codecs.getincrementaldecoder(encoding)("replace")
    yield _as_utf8(data[len(mark) :], decoder), len(data)
    while data := os.read(descriptor, CHUNK_BYTES):
        yield _as_utf8(data, decoder), len(data)


def _as_utf8(data: bytes, decoder: codecs.IncrementalDecoder | None) -> bytes:
    return data if decoder is None else decoder.decode(data).encode("utf-8", "replace")
