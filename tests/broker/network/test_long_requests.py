"""Requests and responses with many elements are decoded, handled and encoded in slices."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

import pytest
from support.network.served import Client, Served, serve, until

from millstream.broker.event_loop.slices import Steps
from millstream.broker.network import Api
from millstream.broker.network.request import CoordinatorResponse, Deferred, RequestContext
from millstream.broker.security import DEFAULT, QuotaEntity, QuotaKey
from millstream.protocol import decode, encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest, OffsetCommitResponse
from millstream.protocol.messages.groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse

VERSION = 1
# Enough to need several slices.
MANY = [f"group {number}" for number in range(50_000)]


class Groups(Served):
    """Handles each group in a step of its own."""

    def __init__(self) -> None:
        super().__init__()
        self.steps_done = 0
        self.steps_closed = False
        self.is_endless = True

    def apis(self) -> dict[int, Api]:
        key = ApiKey.DELETE_GROUPS
        return {key: Api(key, VERSION, VERSION, self.handle)}

    def handle(
        self, services: None, context: RequestContext, request: DeleteGroupsRequest
    ) -> Steps[DeleteGroupsResponse] | Coroutine[Any, Any, DeleteGroupsResponse]:
        return self.in_slices(request)

    def in_slices(self, request: DeleteGroupsRequest) -> Steps[DeleteGroupsResponse]:
        response = DeleteGroupsResponse()
        try:
            for group_id in request.groups_names:
                response.results.append(DeletableGroupResult(group_id=group_id))
                self.steps_done += 1
                yield
                while group_id == "endless" and self.is_endless:
                    yield
        finally:
            self.steps_closed = True
        return response


class Timed(Groups):
    """The last of many groups takes a second, long after the request has arrived."""

    def __init__(self, *, in_task: bool) -> None:
        super().__init__()
        self.in_task = in_task
        self.working_ns = 0

    def handle(
        self, services: None, context: RequestContext, request: DeleteGroupsRequest
    ) -> Steps[DeleteGroupsResponse] | Coroutine[Any, Any, DeleteGroupsResponse]:
        return self.in_a_task(request) if self.in_task else self.in_slices(request)

    async def in_a_task(self, request: DeleteGroupsRequest) -> DeleteGroupsResponse:
        await asyncio.sleep(0)
        self.working_ns += 1_000_000_000
        return DeleteGroupsResponse()

    def in_slices(self, request: DeleteGroupsRequest) -> Steps[DeleteGroupsResponse]:
        response = yield from super().in_slices(request)
        self.working_ns += 1_000_000_000
        return response


@pytest.mark.parametrize("in_task", [True, False])
def test_request_percentage_counts_all_parts_of_a_long_request(in_task: bool) -> None:
    async def scenario(served: Timed) -> None:
        quotas = served.dispatcher.quotas
        quotas.working_ns = lambda: served.working_ns
        # One second is 10 % of the window.
        quotas.update({QuotaEntity(None, DEFAULT): {QuotaKey.REQUEST_PERCENTAGE: 5.0}})
        client = await served.connect()
        send(client, 1, MANY)
        await client.receive()
        (connection,) = served.listener.connections
        assert quotas.response_throttle_ms(connection.session, DeleteGroupsResponse()) > 0

    serve(Timed(in_task=in_task), scenario)


def send(client: Client, correlation_id: int, groups: list[str]) -> None:
    client.send(
        ApiKey.DELETE_GROUPS, VERSION, correlation_id, encode(DeleteGroupsRequest(groups_names=groups), VERSION)
    )


async def receive(client: Client) -> tuple[int, list[str]]:
    correlation_id, body = await client.receive()
    return correlation_id, [result.group_id for result in decode(DeleteGroupsResponse, VERSION, body).results]


def test_long_request_is_answered_completely_and_before_the_next_request() -> None:
    async def scenario(served: Groups) -> None:
        client = await served.connect()
        send(client, 1, MANY)
        send(client, 2, ["short"])
        assert await receive(client) == (1, MANY)
        assert await receive(client) == (2, ["short"])
        assert served.held_bytes == 0

    serve(Groups(), scenario)


def test_other_clients_are_served_while_a_request_never_finishes() -> None:
    async def scenario(served: Groups) -> None:
        busy, other = await served.connect(), await served.connect()
        send(busy, 1, ["endless"])
        await until(lambda: served.steps_done == 1)
        for correlation_id in range(10):
            send(other, correlation_id, ["short"])
            assert await receive(other) == (correlation_id, ["short"])
        served.is_endless = False

    serve(Groups(), scenario)


def test_long_request_is_finished_when_the_client_disconnects():
    async def scenario(served):
        client = await served.connect()
        send(client, 1, MANY)
        client.writer.close()
        await until(lambda: served.steps_closed)
        assert served.steps_done == len(MANY)

    serve(Groups(), scenario)


def test_unfinished_steps_are_cancelled_when_the_client_is_gone_for_long(monkeypatch) -> None:
    monkeypatch.setattr("millstream.broker.network.connection.LINGER_S_MAX", 0)

    async def scenario(served: Groups) -> None:
        client = await served.connect()
        send(client, 1, ["endless"])
        await until(lambda: served.steps_done == 1)
        client.writer.close()
        await until(lambda: served.steps_closed)

    serve(Groups(), scenario)


def test_connection_is_closed_when_a_long_request_is_malformed() -> None:
    async def scenario(served: Groups) -> None:
        client = await served.connect()
        body = encode(DeleteGroupsRequest(groups_names=MANY), VERSION)
        client.send(ApiKey.DELETE_GROUPS, VERSION, 1, body[:-1])
        assert await client.is_closed()

    serve(Groups(), scenario)


class Coordinated(Groups):
    """Answers when the test calls one of `replies`."""

    def __init__(self):
        super().__init__()
        self.had_tasks, self.replies = [], []

    def handle(self, services, context, request):
        result = self.dispatcher._slices.finish_or_run(self.submit(request), len(request.groups_names))
        self.had_tasks.append(isinstance(result, Coroutine))
        return result

    def submit(self, request):
        message = yield from self.in_slices(request)
        response = CoordinatorResponse(lambda outcome: outcome or message)
        self.replies.append(response.reply)
        return response


def test_only_long_requests_to_a_coordinator_get_a_task():
    async def scenario(served):
        client, requests = await served.connect(), [["short"], MANY[:1000]]
        for number, groups in enumerate(requests):
            send(client, number, groups)
            await until(lambda: served.replies)
            served.replies.pop()(None)
            assert await receive(client) == (number, groups)
        assert served.had_tasks == [False, True]

    serve(Coordinated(), scenario)


@pytest.mark.parametrize("count", [1, 1000])
def test_response_that_cannot_be_encoded_fails_its_request_and_not_the_coordinator(count, caplog):
    async def scenario(served):
        client = await served.connect()
        send(client, 1, MANY[:count])
        await until(lambda: served.replies)
        served.replies.pop()(DeleteGroupsResponse(throttle_time_ms=2**40))
        assert await client.is_closed()

    serve(Coordinated(), scenario)
    assert "DELETE_GROUPS v1" in caplog.text


class AppendedCommit(Deferred):
    overlapping_keys = (ApiKey.OFFSET_COMMIT.to_bytes(2),)


class Commits(Served):
    """Each request lets the next one start. The first does so after a pause, in which the others are queued."""

    def apis(self):
        return {ApiKey.OFFSET_COMMIT: Api(ApiKey.OFFSET_COMMIT, 2, 2, self.handle)}

    def handle(self, services, context, request):
        commit = AppendedCommit()
        commit.resolve(OffsetCommitResponse())
        return commit if context.correlation_id else asyncio.sleep(0, commit)


def test_hundreds_of_queued_commits_do_not_exhaust_the_stack():
    async def scenario(served):
        client = await served.connect()
        for number in range(500):
            client.send(ApiKey.OFFSET_COMMIT, 2, number, encode(OffsetCommitRequest(), 2))
        assert [(await client.receive())[0] for _ in range(500)] == list(range(500))

    serve(Commits(), scenario)
