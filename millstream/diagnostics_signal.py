"""SIGUSR1, which makes a node log its stacks and its state.

Without a handler, this signal ends a process. A starting process therefore blocks it until its handler is installed,
and answers it then. An ending process ignores it.

This module is not in `broker`, because the signal must be blocked before that package is imported.
"""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager

DIAGNOSTICS = signal.SIGUSR1


def block_diagnostics() -> None:
    """Call this before the process starts a thread. New threads inherit the block."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [DIAGNOSTICS])


def unblock_diagnostics() -> None:
    """Call this when the handler is installed. The handler then receives a signal that has arrived meanwhile."""
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [DIAGNOSTICS])


def ignore_diagnostics() -> None:
    """Call this when the process is about to exit. Event loops and Python itself remove their handlers before that."""
    signal.signal(DIAGNOSTICS, signal.SIG_IGN)


@contextmanager
def diagnostics_blocked() -> Iterator[None]:
    """A process that is started in this context inherits the block, also if it loads a new program."""
    former = signal.pthread_sigmask(signal.SIG_BLOCK, [DIAGNOSTICS])
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, former)
