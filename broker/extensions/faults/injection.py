"""Applies fault rules to the requests of clients.

`Faults.apis` replaces the handlers of all APIs. A request that no rule matches goes on to its own handler. Requests of
other nodes and of Millstream's own tools are never affected, so a test can check its results while a rule is active.
"""

from __future__ import annotations

import asyncio
import copy
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from millstream.broker.extensions.faults.refusals import refusal
from millstream.broker.extensions.faults.rules import GROUP_LISTS, TOPIC_LISTS, FaultAction, FaultRule, FaultRules
from millstream.broker.handler_support.calls import call
from millstream.broker.network import Api
from millstream.broker.network.client_quirks import ClientSoftware
from millstream.broker.network.request import CloseConnection, Deferred, EncodedResponse, RequestContext
from millstream.protocol import decode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.fetch_bytes import SplitFetch
from millstream.protocol.messages.fetch import FetchResponse
from millstream.protocol.messages.metadata import MetadataRequest, MetadataResponse

logger = logging.getLogger(__name__)

# How soon a request that is held notices that its rule was removed.
HELD_CHECK_S = 0.05
# How many requests the rules may hold back at the same time. The connection of any further one is closed.
HELD_MAX = 10_000
SESSIONLESS, FULL = -1, 0  # session epochs of Fetch (KIP-227)

Serve = Callable[[Any], Awaitable[Any]]


class Faults:
    def __init__(self, rules: FaultRules, node_id: int) -> None:
        self._rules = rules
        self._node_id = node_id
        self._held = 0
        self._stopping = asyncio.Event()

    def apis(self, apis: Mapping[int, Api]) -> dict[int, Api]:
        """The same APIs, with handlers that apply the rules."""
        return {
            key: replace(
                api,
                handle=partial(self._handle, api),
                begin_fast=None if api.begin_fast is None else partial(self._unless_rules_exist, api.begin_fast),
                split=None if api.split is None else partial(self._unless_rules_exist, api.split),
            )
            for key, api in apis.items()
        }

    def stop(self) -> None:
        """Close the connections of all requests that are held."""
        self._stopping.set()

    def _unless_rules_exist(self, shortcut: Callable[..., Any], *arguments: Any) -> Any:
        return None if self._rules.exist() else shortcut(*arguments)

    def _handle(self, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
        if isinstance(request, SplitFetch):  # there were no rules when it arrived
            return api.handle(services, context, request)
        is_own = api.key is ApiKey.API_VERSIONS and ClientSoftware(request.client_software_name).is_millstream
        if is_own or context.session.software.is_millstream or not self._rules.exist():
            return api.handle(services, context, request)
        if api.key is ApiKey.FETCH and (answer := self._without_session(request)) is not None:
            return answer
        found = self._rules.take(lambda rule: self._matches(rule, api, services, context, request))
        if found is None:
            return api.handle(services, context, request)
        rule_id, rule = found
        logger.info(
            "fault %s: %s for %s of client %r", rule_id, rule.action.value, api.key.name, context.session.client_id
        )
        return self._apply(rule_id, rule, api, services, context, request)

    def _without_session(self, request: Any) -> FetchResponse | None:
        """Turn off fetch sessions (KIP-227). Returns an error response for an incremental fetch, and otherwise None.

        An incremental fetch names only the partitions that have changed, so rules for topics could not match it."""
        if request.session_epoch > FULL:
            return FetchResponse(error_code=ErrorCode.FETCH_SESSION_ID_NOT_FOUND)
        request.session_epoch = SESSIONLESS
        return None

    def _matches(self, rule: FaultRule, api: Api, services: Any, context: RequestContext, request: Any) -> bool:
        return (
            rule.api_key == api.key
            and rule.node in (None, self._node_id)
            and rule.client_id in (None, context.session.client_id)
            and (rule.group is None or rule.group in _groups_of(request))
            and (rule.topic is None or _names_topic(request, rule.topic, services))
        )

    async def _apply(
        self, rule_id: str, rule: FaultRule, api: Api, services: Any, context: RequestContext, request: Any
    ) -> Any:
        """The response of a request that a rule affects. Later requests of the connection wait for it."""
        serve = partial(serve_request, api, services, context)
        match rule.action:
            case FaultAction.ERROR:
                return await _refuse(rule, serve, api, services, context, request)
            case FaultAction.DELAY if rule.served:
                response = await serve(request)
                await self._hold(rule_id, rule.seconds)
                return response
            case FaultAction.DELAY:
                await self._hold(rule_id, rule.seconds)
                return await serve(request)
        if rule.served:
            await serve(request)
        if rule.action is FaultAction.SILENCE:
            await self._hold(rule_id, None)
        raise CloseConnection(f"fault {rule_id}")

    async def _hold(self, rule_id: str, seconds: float | None) -> None:
        """Wait for `seconds`, or less if the rule is removed. Closes the connection if the node stops."""
        if self._held >= HELD_MAX:
            raise CloseConnection(f"fault {rule_id} holds {HELD_MAX} requests already")
        loop = asyncio.get_running_loop()
        end = None if seconds is None else loop.time() + seconds
        self._held += 1
        try:
            while self._rules.contains(rule_id):
                left_s = HELD_CHECK_S if end is None else min(end - loop.time(), HELD_CHECK_S)
                if left_s <= 0:
                    return
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._stopping.wait(), left_s)
                    raise CloseConnection("the node stops")
        finally:
            self._held -= 1


async def serve_request(api: Api, services: Any, context: RequestContext, request: Any) -> Any:
    """Serve the request with the API's normal handler. Waits for a deferred response, and decodes an encoded one."""
    result = await call(api.handle, services, context, request)
    if isinstance(result, Deferred):
        answered = asyncio.get_running_loop().create_future()
        result.deliver_to(answered.set_result)
        result = await answered
    if isinstance(result, CloseConnection):
        raise result
    if isinstance(result, EncodedResponse):
        return decode(api.response, context.api_version, result.body)
    return result


async def _refuse(rule: FaultRule, serve: Serve, api: Api, services: Any, context: RequestContext, request: Any) -> Any:
    """Answer with the rule's error. If the rule names a topic, the other topics of the request are served."""
    if api.key is ApiKey.METADATA:
        return _with_topic_errors(await serve(request), rule)
    if getattr(request, "acks", None) == 0:
        raise CloseConnection(f"{rule.error} for a request without a response")
    field, topics = _topics_of(request)
    others = [each for each in topics if rule.topic is not None and not _is_topic(each, rule.topic, services)]
    refused_request = copy.copy(request)
    if others:
        setattr(refused_request, field, [each for each in topics if each not in others])
    refused = refusal(api, refused_request, rule.error_code, context.api_version)
    if api.key is ApiKey.PRODUCE and not rule.served:
        _report_refused_batches(services, refused_request)
    answers = _list_of_answers(refused)
    if not others or answers is None:
        if rule.served:
            await serve(request)
        return refused
    if not rule.served:
        setattr(request, field, others)
    if api.key is ApiKey.FETCH:
        request.min_bytes = 0  # do not wait for records, so that the client gets the error at once
    response = await serve(request)
    served = [each for each in getattr(response, answers) if not _is_topic(each, rule.topic or "", services)]
    setattr(response, answers, served + getattr(refused, answers))
    return response


def _report_refused_batches(services: Any, request: Any) -> None:
    """Report the batches that a fault rule has refused, as after a real refusal.

    Otherwise a partition could accept a new producer's second batch before the retry of the first."""
    for topic in request.topic_data:
        for data in topic.partition_data:
            services.partitions.batch_refused(topic.name or topic.topic_id, data.index, data.records or b"")


def _list_of_answers(response: Any) -> str | None:
    """The field of a response with one element for each topic. None if it has a single error for all of them."""
    return next(
        (
            name
            for name in type(response).__slots__
            if isinstance(getattr(response, name), list) and getattr(response, name)
        ),
        None,
    )


def _with_topic_errors(response: MetadataResponse, rule: FaultRule) -> MetadataResponse:
    """Set the rule's error in the matching topics of a Metadata response.

    The brokers stay in the response, as in Kafka's errors for topics."""
    for topic in response.topics:
        if rule.topic in (None, topic.name):
            topic.error_code = rule.error_code
            topic.partitions = []
    return response


def _names_topic(request: Any, topic: str, services: Any) -> bool:
    if isinstance(request, MetadataRequest) and request.topics is None:
        return True  # it asks for all topics
    return any(_is_topic(each, topic, services) for each in _topics_of(request)[1])


def _topics_of(request: Any) -> tuple[str, list[Any]]:
    """The field of the request that lists its topics, and the list."""
    for name in TOPIC_LISTS:
        topics = getattr(request, name, None)
        if topics:
            return name, topics
    return "", []


def _is_topic(element: Any, topic: str, services: Any) -> bool:
    if isinstance(element, str):
        return element == topic
    if topic in (getattr(element, "name", None), getattr(element, "topic", None)):
        return True
    found = services.metadata.image.topics_by_id.get(getattr(element, "topic_id", None))
    return found is not None and found.name == topic


def _groups_of(request: Any) -> set[object]:
    """The groups that a request is about."""
    found = {getattr(request, "group_id", None)}
    for name in GROUP_LISTS:
        found.update(getattr(each, "group_id", each) for each in getattr(request, name, None) or ())
    found.add(getattr(request, "key", None))  # FindCoordinator before version 4
    return found
