"""Holds the requests of clients while a test resets its cluster.

A client of the last test may still be open. It must not see a topic missing, auto-create it with default settings,
write before the seed data, or join a group that is being deleted. Nodes and Millstream's own tools are not held.

Afterwards, clients of the last test get two answers that differ from Kafka's:

| request | answer | reason |
|---|---|---|
| a heartbeat of the newer protocols | UNKNOWN_MEMBER_ID | clients end after GROUP_ID_NOT_FOUND |
| a commit without a generation | UNKNOWN_MEMBER_ID | aiokafka commits its old positions before it joins again |
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from millstream.broker.extensions.faults.injection import serve_request
from millstream.broker.extensions.faults.refusals import refusal
from millstream.broker.network import Api
from millstream.broker.network.request import RequestContext, Session
from millstream.protocol import ApiKey, ErrorCode

# A hold ends by itself when a request has waited for this long, because the test may have been interrupted.
HOLD_S_MAX = 120.0

HEARTBEATS = (ApiKey.CONSUMER_GROUP_HEARTBEAT, ApiKey.SHARE_GROUP_HEARTBEAT, ApiKey.STREAMS_GROUP_HEARTBEAT)
_OF_MEMBERS = (ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP, ApiKey.HEARTBEAT, ApiKey.OFFSET_COMMIT, ApiKey.LEAVE_GROUP)


class ClientHold:
    """Between `begin` and `end`, each connection of a client waits with its next request."""

    def __init__(self) -> None:
        self._is_open = asyncio.Event()
        self._is_open.set()
        self._resets = 0
        # The number of resets before the member on a connection joined its group, by client address and group.
        self._joined_after: dict[tuple[str, int, str], int] = {}

    def apis(self, apis: Mapping[int, Api]) -> dict[int, Api]:
        """The same APIs, with handlers that wait during a hold."""
        return {
            key: replace(
                api,
                handle=partial(self._handle, api),
                begin_fast=None if api.begin_fast is None else partial(self._unless_held, api.begin_fast),
                split=None if api.split is None else partial(self._unless_held, api.split),
            )
            for key, api in apis.items()
        }

    def begin(self) -> None:
        self._resets += 1
        self._is_open.clear()

    def end(self) -> None:
        self._is_open.set()

    def _unless_held(self, shortcut: Callable[..., Any], *arguments: Any) -> Any:
        return shortcut(*arguments) if self._is_open.is_set() else None

    def _handle(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        # Only ApiVersions tells whether a connection is that of another node.
        is_exempt = api.key is ApiKey.API_VERSIONS or context.session.software.is_millstream
        if is_exempt or context.session.is_internal or self._is_open.is_set():
            return self._serve(api, services, context, request)
        return self._serve_later(api, services, context, request)

    async def _serve_later(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        await wait_until_open(self._is_open)
        return await serve_request(replace(api, handle=partial(self._serve, api)), services, context, request)

    def _serve(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        if self._resets and (api.key in _OF_MEMBERS or api.key in HEARTBEATS):
            is_old = self._note_member(api, context.session, request) < self._resets
            if is_old and api.key is ApiKey.OFFSET_COMMIT and request.generation_id_or_member_epoch < 0:
                return refusal(api, request, ErrorCode.UNKNOWN_MEMBER_ID, context.api_version)
            if api.key in HEARTBEATS and request.member_epoch > 0:
                return _heartbeat(api, services, context, request)
        return api.handle(services, context, request)

    def _note_member(self, api: Api, session: Session, request: Any) -> int:
        """Returns the number of resets before the sender joined the group. For a non-member, all resets."""
        key = session.client_host, session.client_port, request.group_id
        if api.key is ApiKey.LEAVE_GROUP or api.key in HEARTBEATS:
            self._joined_after.pop(key, None)
        elif api.key is ApiKey.JOIN_GROUP or (request.member_id and key not in self._joined_after):
            self._joined_after[key] = self._resets if api.key is ApiKey.JOIN_GROUP else 0
            session.when_disconnected(key, lambda: self._joined_after.pop(key, None))
        return self._joined_after.get(key, self._resets)


async def wait_until_open(is_open: asyncio.Event) -> None:
    """Wait for the end of a hold, or end it after `HOLD_S_MAX`."""
    try:
        async with asyncio.timeout(HOLD_S_MAX):
            while not is_open.is_set():
                await is_open.wait()
    except TimeoutError:
        is_open.set()


async def _heartbeat(api: Api, services: Any, context: RequestContext, request: Any) -> Any:
    response = await serve_request(api, services, context, request)
    if response.error_code == ErrorCode.GROUP_ID_NOT_FOUND:
        response.error_code = ErrorCode.UNKNOWN_MEMBER_ID
    return response
