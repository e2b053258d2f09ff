"""Requests with thousands of topics do not block the event loop."""

from __future__ import annotations

import asyncio
import itertools
import sys
from collections.abc import Coroutine
from types import FrameType
from typing import Any

import pytest

from millstream.broker.event_loop.slices import SLICE_MS
from millstream.broker.handlers import (
    create_partitions,
    create_topics,
    delete_topics,
    incremental_alter_configs,
    metadata,
)
from millstream.broker.network.request import RequestContext, Session
from millstream.protocol import Request
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from millstream.protocol.messages.metadata import MetadataRequest
from millstream.protocol.messages.topics import (
    CreatableTopic,
    CreatePartitionsRequest,
    CreatePartitionsTopic,
    CreateTopicsRequest,
    DeleteTopicsRequest,
    DeleteTopicState,
)

COUNT = 6000
NAMES = [f"topic-{number}" for number in range(COUNT)]
# Limit for function calls in one event-loop iteration. One step may handle a hundred topics.
CALLS_MAX = COUNT


async def most_calls_in_one_iteration(work: Coroutine[Any, Any, object]) -> int:
    calls = most = 0

    def count(frame: FrameType, event: str, argument: object) -> None:
        nonlocal calls
        calls += event in ("call", "c_call")

    task = asyncio.ensure_future(work)
    sys.setprofile(count)
    try:
        while not task.done():
            calls = 0
            await asyncio.sleep(0)
            most = max(most, calls)
    finally:
        sys.setprofile(None)
    await task
    return most


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("handler", "request_"),
    [
        (delete_topics, DeleteTopicsRequest(topics=[DeleteTopicState(name=name) for name in NAMES])),
        (
            incremental_alter_configs,
            IncrementalAlterConfigsRequest(
                resources=[
                    AlterConfigsResource(resource_type=2, resource_name=name, configs=[AlterableConfig(name="x")])
                    for name in NAMES
                ]
            ),
        ),
    ],
    ids=lambda value: value.__name__.split(".")[-1] if hasattr(value, "__name__") else "",
)
def test_event_loop_is_not_blocked_while_thousands_of_topics_are_changed(scripted_node, handler, request_):
    # The clock advances at each call, so that a slice ends after one or two steps.
    node = scripted_node(peers=(), working_ms=itertools.count(step=SLICE_MS - 1).__next__)
    context = RequestContext(0, 6, 1, Session("PLAINTEXT", "127.0.0.1"))
    calls = node.finish(most_calls_in_one_iteration(handler.handle(node.services, context, request_)))
    assert calls < CALLS_MAX


def test_event_loop_is_not_blocked_while_all_topics_are_described(scripted_node):
    node = scripted_node(peers=(), working_ms=itertools.count(step=SLICE_MS - 1).__next__)
    node.create_elsewhere("large", 2 * COUNT // 3)
    node.world.run_until(lambda: "large" in node.image.topics_by_name, within_s=10)

    async def scenario() -> int:
        context = RequestContext(3, 12, 1, Session("PLAINTEXT", "127.0.0.1"))
        answer = metadata.handle(node.services, context, MetadataRequest(topics=None))
        assert isinstance(answer, Coroutine), "the response needs more than one slice"
        return await most_calls_in_one_iteration(answer)

    assert node.finish(scenario()) < CALLS_MAX


@pytest.mark.parametrize("handler", [create_topics, create_partitions])
def test_request_is_refused_when_it_names_too_many_topics(node, handler: Any) -> None:
    names = [f"topic-{number}" for number in range(10_001)]
    request: Request = CreateTopicsRequest(topics=[CreatableTopic(name=name) for name in names])
    if handler is create_partitions:
        request = CreatePartitionsRequest(topics=[CreatePartitionsTopic(name=name) for name in names])
    response = node.call(request, 2)
    answers = response.topics if handler is create_topics else response.results
    assert [answer.name for answer in answers] == names
    assert {answer.error_code for answer in answers} == {ErrorCode.POLICY_VIOLATION}


def test_resource_is_refused_when_the_request_changes_too_many_settings(node) -> None:
    configs = [AlterableConfig(name=name, value="1") for name in NAMES]
    resource = AlterConfigsResource(resource_type=2, resource_name="orders", configs=configs)
    request = IncrementalAlterConfigsRequest(resources=[resource])
    (answer,) = node.call(request, 1).responses
    assert answer.error_message == "a request may change at most 5000 settings of a resource"
