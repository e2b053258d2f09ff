"""Answers SIGUSR1 with the stacks of all threads, and then with the state of the node.

Stacks are read only with the interpreter's lock. `faulthandler.register` reads them while they change, which can crash
the process (CPython issue 116008). An event loop can hang in two ways, so there are two writers:

| the event loop | the stacks are written by |
|---|---|
| waits in a system call, where Python cannot run a handler | the thread `diagnostics`, which receives the signal |
| keeps the interpreter's lock, as in a regular expression | Python's handler, which such code runs now and then |
"""

from __future__ import annotations

import asyncio
import faulthandler
import logging
import math
import select
import signal
import threading
import time
from collections.abc import Callable
from types import FrameType

from millstream.diagnostics_signal import DIAGNOSTICS

# Operators know these lines by this name.
logger = logging.getLogger("millstream.broker.node.process")

STDERR = 2
# Usually both writers notice a signal. The second one does not repeat stacks that are younger than this.
STACKS_INTERVAL_S = 0.02


class SignalDumps:
    """`describe` returns the state of the node. It runs on the event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, describe: Callable[[], str]) -> None:
        self._loop = loop
        self._describe = describe
        self._stacks_written_s = -math.inf
        self._is_handling = self._is_state_due = False

    def start(self) -> None:
        """Call it on the main thread, after `block_diagnostics`. The new thread runs until the process ends."""
        signal.signal(DIAGNOSTICS, self._handle)
        threading.Thread(target=self._receive, name="diagnostics", daemon=True).start()

    def _receive(self) -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals() - {DIAGNOSTICS})
        while True:
            signal.pause()
            self._write_stacks()

    def _handle(self, number: int, frame: FrameType | None) -> None:
        """Interrupts any code of the main thread, also itself. So it must take no lock, and raise nothing."""
        if self._is_handling:
            return
        self._is_handling = True
        self._write_stacks()
        if not self._is_state_due and not self._loop.is_closed():
            self._is_state_due = True
            self._loop.call_soon_threadsafe(self._write_state)
        self._is_handling = False

    def _write_stacks(self) -> None:
        _, writable, _ = select.select([], [STDERR], [], 0)  # a full pipe would stop the node
        if writable and time.monotonic() >= self._stacks_written_s + STACKS_INTERVAL_S:
            self._stacks_written_s = math.inf
            faulthandler.dump_traceback(STDERR, all_threads=True)
            self._stacks_written_s = time.monotonic()

    def _write_state(self) -> None:
        self._is_state_due = False
        # Log at level WARNING, because the user asked for this dump and may have turned off INFO.
        for line in ("state of the node:", *self._describe().splitlines()):
            logger.warning("%s", line)
