"""The transport of a connection whose socket is gone, while the connection serves the requests that it has received."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class LostTransport(asyncio.Transport):
    """Receives nothing, and must not be written to. Calls `on_closed` once, soon after it was closed or aborted."""

    def __init__(self, on_closed: Callable[[], None]) -> None:
        super().__init__()
        self._on_closed: Callable[[], None] | None = on_closed

    def is_closing(self) -> bool:
        return True

    def pause_reading(self) -> None:
        """Does nothing: no more data arrives."""

    def close(self) -> None:
        on_closed, self._on_closed = self._on_closed, None
        if on_closed is not None:
            asyncio.get_running_loop().call_soon(on_closed)

    abort = close
