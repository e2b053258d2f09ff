"""How pages run the operations of `broker/operations/`."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from contextlib import closing
from functools import partial
from http import HTTPStatus
from typing import Any, TypeVar

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, InvalidArgument, TimedOut, Unreachable
from millstream.broker.extensions.admin.sources import CallRegistry
from millstream.broker.extensions.console.gateway.visitor import Visitor, refusal
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.network.http import HttpError
from millstream.broker.operations.subjects import Ask
from millstream.protocol import KafkaError

T = TypeVar("T")

TIMEOUT_S = 10.0


async def run_operation(visitor: Visitor, work: Callable[[Client], T], timeout_s: float = TIMEOUT_S) -> T:
    """Make or apply a plan with the visitor's permissions. Raises HttpError.

    Each call takes a thread, so the limit of the admin port's connections is also that of these threads."""
    try:
        with closing(visitor.blocking_client(timeout_s)) as client:
            return await on_own_thread(partial(work, client))
    except KafkaError as error:
        raise refusal(error.code, error.message) from None
    except InvalidArgument as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from None
    except (TimedOut, Unreachable) as error:
        raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, str(error)) from None
    except ClientError as error:
        raise HttpError(HTTPStatus.CONFLICT, str(error)) from None


def blocking_registry(call: CallRegistry) -> Ask:
    """The node's registry for an operation, which runs on another thread. A refused change raises HttpError."""
    loop = asyncio.get_running_loop()

    async def send(method: str, address: str, content: Any) -> Any:
        path, _, query = address.partition("?")
        if method == "GET":
            return await call(path, query)
        return await call(path, query, b"" if content is None else json.dumps(content).encode(), method)

    def ask(method: str, address: str, content: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(send(method, address, content), loop).result()  # noqa: TID251

    return ask
