"""Clients that request all topics of a large cluster share one encoded response."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine

import pytest
from support.network.served import Served, serve

from millstream.broker.event_loop.slices import finish
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.all_topics import ANSWERS_MAX, PARTITIONS_MIN
from millstream.broker.handlers.metadata import _answer, handle
from millstream.broker.network import Api
from millstream.broker.network.request import EncodedResponse, RequestContext, Session
from millstream.broker.platform.clock import SystemClock
from millstream.broker.security import (
    DEFAULT,
    Acl,
    AclEffect,
    AuditLog,
    Authorizer,
    Operation,
    PatternType,
    QuotaEntity,
    QuotaKey,
    Resource,
)
from millstream.protocol import decode, encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.metadata import MetadataRequest, MetadataResponse


def context_of(version: int, *, principal: str = "User:alice", host: str = "10.0.0.1") -> RequestContext:
    return RequestContext(ApiKey.METADATA, version, 1, Session("PLAINTEXT", host, principal=principal))


def all_topics(version: int) -> MetadataRequest:
    return MetadataRequest(topics=[] if version == 0 else None)


async def respond(services: Services, context: RequestContext) -> EncodedResponse:
    answer = handle(services, context, all_topics(context.api_version))
    assert isinstance(answer, Coroutine)
    response = await answer
    assert isinstance(response, EncodedResponse)
    return response


def names(response: EncodedResponse, version: int) -> list[str | None]:
    return [topic.name for topic in decode(MetadataResponse, version, response.body).topics]


@pytest.mark.parametrize("version", range(14))
def test_shared_response_has_the_same_bytes_as_an_own_one(node, version: int) -> None:
    node.create_elsewhere("small", 1)
    node.create_elsewhere("large", PARTITIONS_MIN)
    services, context = node.services, context_of(version)
    own = finish(_answer(services, context, all_topics(version), {}))
    assert node.finish(respond(services, context)).body == encode(own, version)


def test_concurrent_clients_get_one_response_until_the_metadata_changes(node) -> None:
    node.create_elsewhere("large", PARTITIONS_MIN)
    services = node.services

    async def storm() -> list[EncodedResponse]:
        return await asyncio.gather(*[respond(services, context_of(12)) for _ in range(20)])

    assert len({id(response.body) for response in node.finish(storm())}) == 1
    node.create_elsewhere("later", 1)
    assert len({id(response.body) for response in node.finish(storm())}) == 1
    assert names(node.finish(respond(services, context_of(12))), 12) == ["large", "later"]


def test_number_of_kept_responses_is_limited(scripted_node) -> None:
    node = scripted_node(peers=())
    node.create_elsewhere("large", PARTITIONS_MIN)
    services = node.services
    for version in range(14):
        node.finish(respond(services, context_of(version)))
    assert len(services.all_topics._answers) == ANSWERS_MAX


def allow(principal: str, topic: str, host: str = "*") -> Acl:
    return Acl(Resource.TOPIC, PatternType.LITERAL, topic, principal, host, Operation.DESCRIBE, AclEffect.ALLOW)


def test_clients_share_a_response_only_if_they_have_the_same_permissions(scripted_node) -> None:
    node = scripted_node(peers=())
    node.create_elsewhere("large", PARTITIONS_MIN)
    node.create_elsewhere("secret", 1)
    services = node.services
    services.authorizer = authorizer = Authorizer(AuditLog(SystemClock()))
    authorizer.update(frozenset([allow("User:alice", "large"), allow("User:bob", "secret")]))
    alice = node.finish(respond(services, context_of(12)))
    assert names(alice, 12) == ["large"]
    assert names(node.finish(respond(services, context_of(12, principal="User:bob"))), 12) == ["secret"]
    assert node.finish(respond(services, context_of(12, host="10.0.0.2"))).body is alice.body


def test_hosts_get_different_responses_when_a_permission_names_one(scripted_node) -> None:
    node = scripted_node(peers=())
    node.create_elsewhere("large", PARTITIONS_MIN)
    services = node.services
    services.authorizer = authorizer = Authorizer(AuditLog(SystemClock()))
    authorizer.update(frozenset([allow("User:alice", "large", host="10.0.0.1")]))
    assert names(node.finish(respond(services, context_of(12, host="10.0.0.1"))), 12) == ["large"]
    assert names(node.finish(respond(services, context_of(12, host="10.0.0.2"))), 12) == []


class SharedResponse(Served):
    """Sends the same encoded response to all clients."""

    def __init__(self, version: int) -> None:
        super().__init__()
        self.version = version
        self.body = encode(MetadataResponse(cluster_id="c"), version)

    def apis(self) -> dict[int, Api]:
        return {ApiKey.METADATA: Api(ApiKey.METADATA, self.version, self.version, self.handle)}

    async def handle(self, services: None, context: RequestContext, request: MetadataRequest) -> EncodedResponse:
        return EncodedResponse(self.body, has_throttle_time=self.version >= 3)


@pytest.mark.parametrize("version", [2, 8, 9])
def test_shared_response_has_the_throttle_time_of_each_client(version: int) -> None:
    async def scenario(served: SharedResponse) -> None:
        request = encode(all_topics(version), version)
        first, second = await served.connect(), await served.connect()
        for client, is_throttled in [(first, False), (second, True)]:
            if is_throttled:
                quotas = served.dispatcher.quotas
                quotas.working_ns = iter(range(0, 1 << 62, 1_000_000_000)).__next__
                quotas.update({QuotaEntity(None, DEFAULT): {QuotaKey.REQUEST_PERCENTAGE: 1.0}})
            client.send(ApiKey.METADATA, version, 7, request, flexible=version >= 9)
            correlation_id, body = await client.receive()
            response = decode(MetadataResponse, version, body[1:] if version >= 9 else body)
            assert (correlation_id, response.cluster_id) == (7, "c")
            assert (response.throttle_time_ms > 0) is (is_throttled and version >= 3)

    serve(SharedResponse(version), scenario)
