"""Forwarded requests keep the session of their client, and are authorised as its requests."""

from __future__ import annotations

from typing import Any

import pytest

from millstream.broker.cluster import Forwarder
from millstream.broker.handler_support.access import require
from millstream.broker.handlers import forward
from millstream.broker.network import Api
from millstream.broker.network.request import RequestContext, Session, internal_session
from millstream.broker.platform.clock import SystemClock
from millstream.broker.security import ALTER_CLUSTER, AuditLog, Authorizer
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.controller import UnregisterBrokerRequest, UnregisterBrokerResponse

NODE = "User:node"


class Controller:
    """The channel to a controller, and the handler that the forwarded request reaches there.

    The forwarding node connects as `sender`. With `super_users`, the controller has an authorizer."""

    def __init__(self, node, *, sender: str = NODE, super_users: tuple[str, ...] = ()) -> None:
        self.services = node.services
        self.sender = sender
        if super_users:
            self.services.authorizer = Authorizer(AuditLog(SystemClock()), super_users=super_users)
        self.sessions: list[Session] = []

    def handle(self, services: object, context: RequestContext, request: object) -> UnregisterBrokerResponse:
        require(self.services, context, ALTER_CLUSTER)
        self.sessions.append(context.session)
        return UnregisterBrokerResponse()

    async def send(self, request: Any, response_type: type, *, version: int, timeout_ms: float, client: object) -> Any:
        api = Api(ApiKey.UNREGISTER_BROKER, 0, 0, self.handle)
        context = RequestContext(0, version, 1, Session("CONTROLLER", "10.0.0.1", "other-node", self.sender))
        return await forward.handle(self.services, context, request, apis={ApiKey.UNREGISTER_BROKER: api})

    async def wait_applied(self, index: int) -> None:
        pass


@pytest.mark.parametrize("session", [Session("PLAINTEXT", "10.0.0.9", "billing", "User:alice"), internal_session(2)])
def test_forwarded_request_has_the_client_of_the_original_one(node, session: Session) -> None:
    controller = Controller(node)
    forwarder = Forwarder(controller, controller)  # type: ignore[arg-type]
    context = RequestContext(ApiKey.UNREGISTER_BROKER, 0, 1, session)
    node.finish(forwarder.forward(context, UnregisterBrokerRequest(), UnregisterBrokerResponse, timeout_ms=1000))
    (received,) = controller.sessions
    assert (received.client_id, received.client_host) == (session.client_id, session.client_host)
    assert received.is_internal == session.is_internal
    assert received.principal == ("" if session.is_internal else "User:alice")


def test_forwarded_request_is_authorised_as_that_of_its_client(scripted_node) -> None:
    node = scripted_node(peers=())
    controller = Controller(node, super_users=(NODE, "User:admin"))
    forwarder = Forwarder(controller, controller)  # type: ignore[arg-type]

    def forwarded(principal: str) -> int:
        context = RequestContext(ApiKey.UNREGISTER_BROKER, 0, 1, Session("PLAINTEXT", "10.0.0.9", "", principal))
        answering = forwarder.forward(context, UnregisterBrokerRequest(), UnregisterBrokerResponse, timeout_ms=1000)
        return node.finish(answering).error_code

    assert forwarded("User:admin") == ErrorCode.NONE
    assert forwarded("User:alice") == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    (received,) = controller.sessions
    assert received.principal == "User:admin"


def test_client_cannot_forward_a_request_as_another_principal(scripted_node) -> None:
    node = scripted_node(peers=())
    controller = Controller(node, sender="User:alice", super_users=("User:admin",))
    forwarder = Forwarder(controller, controller)  # type: ignore[arg-type]
    context = RequestContext(ApiKey.UNREGISTER_BROKER, 0, 1, Session("PLAINTEXT", "10.0.0.9", "", "User:admin"))
    with pytest.raises(KafkaError) as refused:
        node.finish(forwarder.forward(context, UnregisterBrokerRequest(), UnregisterBrokerResponse, timeout_ms=1000))
    assert refused.value.code is ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    assert not controller.sessions
