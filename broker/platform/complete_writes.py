"""Standard output and error that write every byte.

Python's own streams lose bytes in two cases. With `-u` or PYTHONUNBUFFERED, they ignore that a signal has cut a write
short. And they give up on a full pipe or terminal that another process has made non-blocking.
"""

from __future__ import annotations

import io
import os
import select
import sys
from typing import Any


def complete_standard_streams() -> None:
    """Replace `sys.stdout` and `sys.stderr`. Text is buffered as before, and bytes are written at once."""
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if stream is not getattr(sys, f"__{name}__"):
            continue  # a program that calls the command has its own stream
        stream.flush()
        complete = io.TextIOWrapper(
            _CompleteFile(stream.fileno(), "w", closefd=False),
            stream.encoding,
            stream.errors,
            line_buffering=stream.line_buffering,
            write_through=stream.write_through,
        )
        setattr(sys, name, complete)
        setattr(sys, f"__{name}__", complete)


def write_all(descriptor: int, data: bytes) -> None:
    """Wait until the descriptor has accepted all bytes. Raises OSError."""
    rest = memoryview(data)
    while rest:
        try:
            rest = rest[os.write(descriptor, rest) :]
        except BlockingIOError:
            select.select([], [descriptor], [])


class _CompleteFile(io.FileIO):
    def write(self, data: Any, /) -> int:
        write_all(self.fileno(), data)
        return len(data)
