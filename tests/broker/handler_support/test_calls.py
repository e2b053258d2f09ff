"""The handler of an API is loaded at its first request, while the event loop serves other clients."""

from __future__ import annotations

import asyncio
import threading
from types import SimpleNamespace
from typing import Any

from support.network.served import Served, serve

from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.handler_support.calls import Handle, LazyHandler
from millstream.broker.network import Api
from millstream.broker.network.request import RequestContext, Session
from millstream.broker.platform.clock import SystemClock
from millstream.protocol import decode, encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.groups import (
    DeletableGroupResult,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    HeartbeatResponse,
)

VERSION = 1


class Lazy(Served):
    """Serves Heartbeat at once. The handler of DeleteGroups is loaded when the test allows it."""

    def __init__(self) -> None:
        super().__init__()
        self.may_load = threading.Event()
        self.loads = 0
        self.failures = 0

    def apis(self) -> dict[int, Api]:
        key = ApiKey.DELETE_GROUPS
        return {
            key: Api(key, VERSION, VERSION, LazyHandler(self.import_handler)),
            ApiKey.HEARTBEAT: Api(ApiKey.HEARTBEAT, 0, 0, lambda *_: HeartbeatResponse()),
        }

    def import_handler(self) -> Handle:
        self.loads += 1
        assert self.may_load.wait(60)
        if self.failures:
            self.failures -= 1
            raise ImportError("a module is missing")
        return self.handle

    def handle(self, services: object, context: object, request: Any) -> DeleteGroupsResponse:
        return DeleteGroupsResponse(results=[DeletableGroupResult(group_id=name) for name in request.groups_names])


def delete(group_id: str) -> bytes:
    return encode(DeleteGroupsRequest(groups_names=[group_id]), VERSION)


def deleted(answer: tuple[int, bytes]) -> list[str]:
    response = decode(DeleteGroupsResponse, VERSION, answer[1])
    return [result.group_id for result in response.results]


def test_other_clients_are_served_while_a_handler_is_loaded() -> None:
    async def scenario(served: Lazy) -> None:
        first, other = await served.connect(), await served.connect()
        first.send(ApiKey.DELETE_GROUPS, VERSION, 1, delete("a"))
        first.send_heartbeat(2)
        await served.until_waiting(1)
        other.send_heartbeat(3)
        assert (await other.receive())[0] == 3

        served.may_load.set()
        answer = await first.receive()
        assert (answer[0], deleted(answer)) == (1, ["a"])
        assert (await first.receive())[0] == 2, "the next request of the connection waited"

        first.send(ApiKey.DELETE_GROUPS, VERSION, 4, delete("b"))
        assert deleted(await first.receive()) == ["b"]
        assert served.loads == 1

    serve(Lazy(), scenario)


def test_handler_is_loaded_again_when_its_import_failed() -> None:
    async def scenario(served: Lazy) -> None:
        served.failures = 1
        served.may_load.set()
        client = await served.connect()
        client.send(ApiKey.DELETE_GROUPS, VERSION, 1, delete("a"))
        assert await client.is_closed(), "this response has no field for an error of the whole request"

        client = await served.connect()
        client.send(ApiKey.DELETE_GROUPS, VERSION, 1, delete("a"))
        assert deleted(await client.receive()) == ["a"]

    serve(Lazy(), scenario)


def test_handler_that_works_in_slices_is_finished_at_its_first_request() -> None:
    def steps(*_: object) -> Steps[str]:
        yield
        return "answer"

    async def first_request() -> object:
        loop = asyncio.get_running_loop()
        services: Any = SimpleNamespace(slices=Slices(loop, now_ms=SystemClock().monotonic_ms))
        context = RequestContext(ApiKey.DELETE_GROUPS, VERSION, 1, Session("PLAINTEXT", "127.0.0.1"))
        return await LazyHandler(lambda: steps)(services, context, None)

    assert asyncio.run(first_request()) == "answer"
