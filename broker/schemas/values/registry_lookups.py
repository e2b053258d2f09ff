"""Lets blocking programs use the coroutines of schemas.py."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, TypeVar

from millstream.broker.client.registry import RegistryClient, RegistryRefused
from millstream.broker.schemas.errors import INVALID_SCHEMA
from millstream.broker.schemas.values.schemas import AskRegistry

T = TypeVar("T")


def asking(registry: RegistryClient) -> AskRegistry:
    async def ask(path: str, query: str) -> Any:
        try:
            found = registry.get(f"{path}?{query}" if query else path)
        except RegistryRefused as error:
            # The registry cannot give this schema in the requested format. That must not stop the reading of others.
            if error.code == INVALID_SCHEMA:
                return None
            raise
        # Within a context, Confluent's registry finds an id only for a subject that has it.
        if found is None and query.startswith("subject="):
            return await ask(path, query.partition("&")[2])
        return found

    return ask


def result_of(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine without an event loop, and return its result.

    The coroutine must never suspend. It may await the function that `asking` returns, which blocks instead."""
    try:
        coroutine.send(None)
    except StopIteration as finished:
        result: T = finished.value
        return result
    raise AssertionError("the coroutine waits for something")
