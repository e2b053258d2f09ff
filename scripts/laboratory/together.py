"""Enters several context managers at the same time, because brokers and clients mostly wait while they start."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import TypeVar

T = TypeVar("T")


@contextmanager
def together(managers: Sequence[AbstractContextManager[T]]) -> Iterator[list[T]]:
    """Yields their values. They also exit at the same time, or after an exception one by one."""
    with ExitStack() as after_exception, ThreadPoolExecutor(len(managers)) as threads:
        stacks = [after_exception.enter_context(ExitStack()) for _ in managers]
        yield list(threads.map(lambda stack, manager: stack.enter_context(manager), stacks, managers))
        list(threads.map(ExitStack.close, stacks))
