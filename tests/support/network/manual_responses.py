"""Handlers whose responses the test completes. There is one handler for each way to respond."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any

from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.slices import Slices
from millstream.broker.fetching import FetchSession, FetchWait, WaitingFetches
from millstream.broker.network import Api
from millstream.broker.network.request import CloseConnection, Deferred, RequestContext
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.api_versions import ApiVersionsResponse
from millstream.protocol.messages.fetch import FetchResponse
from millstream.protocol.messages.groups import HeartbeatRequest, HeartbeatResponse
from millstream.protocol.messages.produce import ProduceRequest
from support.network.served import Served, serve

# The fast path of produce raises an exception for this correlation id.
BROKEN_CORRELATION_ID = 666


class ManualResponses(Served):
    """`requests` names the requests that were handled. `produce` and `heartbeat` hold the responses to complete."""

    def __init__(self) -> None:
        super().__init__()
        self.requests: list[str] = []
        self.produce: list[Deferred] = []
        self.heartbeat: list[asyncio.Future[HeartbeatResponse]] = []

    def handle_produce(self, services: object, context: RequestContext, request: ProduceRequest) -> Deferred:
        self.requests.append(f"produce {context.correlation_id}")
        if request.acks == 0:
            raise CloseConnection("refused")
        self.produce.append(Deferred())
        return self.produce[-1]

    def begin_produce(self, services: object, *request: Any) -> None:
        if request[2] == BROKEN_CORRELATION_ID:
            raise ZeroDivisionError("a bug in the fast path")

    async def handle_heartbeat(
        self, services: object, context: RequestContext, request: HeartbeatRequest
    ) -> HeartbeatResponse:
        self.requests.append(f"heartbeat {context.correlation_id}")
        if request.group_id == "broken":
            raise ZeroDivisionError("a bug in a handler")
        self.heartbeat.append(asyncio.get_running_loop().create_future())
        return await self.heartbeat[-1]

    def handle_fetch(self, services: object, context: RequestContext, request: Any) -> FetchWait:
        self.requests.append(f"fetch {context.correlation_id}")
        loop = asyncio.get_running_loop()
        fetch = SimpleNamespace(session=FetchSession(0, False, ""), version=4, answer=lambda may_wait: FetchResponse())
        fetches = WaitingFetches(loop, EndOfIteration(loop), Slices(loop, now_ms=lambda: 0), lambda: 0)
        return FetchWait(fetch, 600_000, fetches)

    def handle_api_versions(self, services: object, context: RequestContext, request: Any) -> ApiVersionsResponse:
        self.requests.append(f"api_versions {context.correlation_id}")
        return ApiVersionsResponse()

    def apis(self) -> dict[int, Api]:
        return {
            0: Api(ApiKey.PRODUCE, 3, 8, self.handle_produce, self.begin_produce),
            1: Api(ApiKey.FETCH, 4, 4, self.handle_fetch),
            12: Api(ApiKey.HEARTBEAT, 0, 4, self.handle_heartbeat),
            18: Api(ApiKey.API_VERSIONS, 0, 3, self.handle_api_versions),
        }


def serve_manual_responses(scenario: Callable[[ManualResponses], Awaitable[None]]) -> None:
    serve(ManualResponses(), scenario)
