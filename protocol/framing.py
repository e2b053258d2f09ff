"""Splits a byte stream into frames. A frame is an int32 size and that many bytes.

`FrameSplitter` takes the bytes from a socket and returns complete frames. It refuses a negative or too large size
before it buffers any byte of that frame.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from io import BytesIO

from millstream.protocol.errors import ProtocolError

SIZE_BYTES = 4
_SIZE = struct.Struct(">i")


def frame(*parts: bytes | bytearray | memoryview) -> bytes:
    """One frame that contains the parts."""
    return _SIZE.pack(sum(map(len, parts))) + b"".join(parts)


class FrameSplitter:
    """The frame splitter of one connection. After a ProtocolError, the connection must be closed."""

    __slots__ = ("_incomplete", "_required_bytes", "frame_bytes_max")

    def __init__(self, frame_bytes_max: int) -> None:
        self.frame_bytes_max = frame_bytes_max
        # The start of an incomplete frame. It grows in place and becomes `bytes` without a copy, so a frame of 50 MB is
        # in memory only once.
        self._incomplete: BytesIO | None = None
        self._required_bytes = SIZE_BYTES

    def feed(self, data: bytes) -> Iterator[memoryview]:
        """Yield the frames that are now complete, without their sizes.

        The caller must exhaust the iterator before the next call.
        """
        if self._incomplete is not None:
            self._incomplete.write(data)
            if self._incomplete.tell() < self._required_bytes:
                return
            data, self._incomplete = self._incomplete.getvalue(), None
        view = memoryview(data)
        pos, end = 0, len(view)
        while end - pos >= SIZE_BYTES:
            (size,) = _SIZE.unpack_from(view, pos)
            if not 0 <= size <= self.frame_bytes_max:
                raise ProtocolError(f"the frame size {size} is not between 0 and {self.frame_bytes_max}")
            stop = pos + SIZE_BYTES + size
            if stop > end:
                self._keep(view[pos:], SIZE_BYTES + size)
                return
            yield view[pos + SIZE_BYTES : stop]
            pos = stop
        if pos < end:
            self._keep(view[pos:], SIZE_BYTES)

    def _keep(self, rest: memoryview, required_bytes: int) -> None:
        self._incomplete = BytesIO()
        self._incomplete.write(rest)
        self._required_bytes = required_bytes
