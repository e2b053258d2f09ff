"""Who uses the console. A page reaches the cluster only through its `Visitor`, with the permissions of this user."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from http import HTTPStatus
from typing import Any, TypeVar

from millstream.broker.client.client import Client
from millstream.broker.event_loop.slices import Slices
from millstream.broker.extensions.admin.own_node import OwnNode, connect_to_any
from millstream.broker.extensions.admin.sources import CallRegistry
from millstream.broker.extensions.console.connect.connect_clusters import ConnectClusters
from millstream.broker.extensions.console.gateway.blocking_client import BlockingClient
from millstream.broker.extensions.console.gateway.permissions import Permissions, permissions_for
from millstream.broker.extensions.console.gateway.view import ClusterView
from millstream.broker.extensions.schemas.value_schemas import AskRegistry
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.calls import call
from millstream.broker.handler_support.cluster_health import everything_wrong, findings_of_cluster
from millstream.broker.handlers import APIS
from millstream.broker.health.findings import Finding, worst_first
from millstream.broker.metadata import SCHEMAS
from millstream.broker.network import PeerConnection, PeerVersions
from millstream.broker.network.http import HttpError
from millstream.broker.request import RequestContext, Session
from millstream.broker.security import ALTER_CLUSTER, DESCRIBE_CLUSTER, READ_TOPIC, WRITE_TOPIC
from millstream.protocol import Request, Response
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError

# How long a page of messages waits for the schema registry. After that, it shows the messages without their schemas.
REGISTRY_TIMEOUT_S = 3.0

R = TypeVar("R", bound=Response)


class Visitor:
    """A user of the console, through which pages reach the cluster. Methods raise HttpError for a missing permission.

    A page needs `may` only to choose what it shows, and `require` only to refuse before the first of several steps."""

    def __init__(
        self, services: Services, session: Session, registry: CallRegistry | None, connectors: ConnectClusters
    ) -> None:
        self._services = services
        self._session = session
        self._registry = registry
        self._connectors = connectors
        self._permissions = Permissions(services, session)
        self.principal = session.principal
        self.may, self.require = self._permissions.may, self._permissions.require
        self.view = ClusterView(services, self._permissions)

    async def call(self, request: Request) -> Any:
        """The response of this node's handler, in the newest version. Raises HttpError if it has an error."""
        key = request.__schema__.api
        assert key is not None
        api = APIS[key]
        context = RequestContext(key, api.max_version, 0, self._session)
        try:
            response = await call(api.handle, self._services, context, request)
        except KafkaError as error:
            raise refusal(error.code, error.message) from None
        check(response)
        return response

    def connect(self, node_id: int, client_id: str) -> PeerConnection:
        """A connection for requests that need a certain node, which can be this one. Close it after use."""
        return _CheckedConnection(self._services, self._session, node_id, client_id)

    def blocking_client(self, timeout_s: float) -> Client:
        """A client for a worker thread, which uses `connect`. Close it after use."""
        return BlockingClient(self.connect, self._services.node_id, timeout_s)

    def registry_to_read(self) -> AskRegistry | None:
        """A function that reads from the schema registry. None if the cluster has no registry."""
        self.require(READ_TOPIC, SCHEMAS)
        registry = self._registry
        # The lambda passes on no body and no method, so the caller cannot change anything.
        return None if registry is None else lambda path, query: registry(path, query)

    def registry_to_change(self) -> CallRegistry | None:
        self.require(WRITE_TOPIC, SCHEMAS)
        return self._registry

    def connectors_to_read(self) -> ConnectClusters:
        self.require(DESCRIBE_CLUSTER)
        return self._connectors

    def connectors_to_change(self) -> ConnectClusters:
        self.require(ALTER_CLUSTER)
        return self._connectors

    async def findings(self, slices: Slices) -> list[Finding]:
        """The problems of the cluster, and those of single nodes if the visitor may describe the cluster."""
        context = RequestContext(ApiKey.METADATA, 0, 0, self._session)
        if self.may(DESCRIBE_CLUSTER):
            return await everything_wrong(self._services, context, slices)
        return worst_first(await findings_of_cluster(self._services, context, slices))

    def quota_wait_ms(self, read_bytes: int) -> int:
        """Charge `read_bytes` to the visitor's fetch quota, and return the throttle time in milliseconds.

        If the result is not 0, the quota is used up. Then do not show the records. The visitor can read them again when
        this time has passed."""
        quotas = self._services.quotas
        return quotas.fetch_throttle_ms(self._session, read_bytes) if quotas.are_set else 0


class _CheckedConnection(PeerConnection):
    """Sends the requests of a visitor to one node, by the rules in permissions.py."""

    def __init__(self, services: Services, session: Session, node_id: int, client_id: str) -> None:
        super().__init__(lambda: None, client_id=client_id, loop=asyncio.get_running_loop())
        self._services = services
        self._session = session
        self._node_id = node_id
        self._permissions = Permissions(services, session)
        self._peer = connect_to_any(services)(node_id, client_id)

    @property
    def versions(self) -> PeerVersions | None:
        return self._peer.versions

    def close(self) -> None:
        self._peer.close()

    async def send(
        self, request: Request, response_type: type[R], *, version: int, timeout_ms: float, slices: Slices | None = None
    ) -> R:
        key, needed, services = request.__schema__.api, permissions_for(request), self._services
        assert key is not None
        if needed is None:
            assert self._node_id == services.node_id, f"{key.name} has no rule, so no other node may get it"
            # This node's own handler checks the visitor's permissions, because it gets the visitor's session.
            own = OwnNode(services, replace(self._session, listener_name=_listener_of_nodes(services)))
            return await own.send(request, response_type, version=version, timeout_ms=timeout_ms)
        for permission, name in needed:
            self._permissions.require(permission, name, key)
        response = await self._peer.send(request, response_type, version=version, timeout_ms=timeout_ms, slices=slices)
        if services.authorizer is not None:
            await (slices or services.slices).run(self._permissions.remove_hidden(response))
        return response


def _listener_of_nodes(services: Services) -> str:
    """The name of the inter-broker listener. All brokers have it, so a Metadata response for it lists them all.

    A single node may lack that listener. Then this is its first listener."""
    name, own = services.config.inter_broker_listener_name or "", services.metadata.image.brokers.get(services.node_id)
    return name if own is None or name in own.endpoints else next(iter(own.endpoints), name)


def check(result: Any) -> None:
    """Raises HttpError if the response, or a part of it, has an error code."""
    code = getattr(result, "error_code", 0)
    if code:
        raise refusal(code, getattr(result, "error_message", None))


def refusal(code: int, message: str | None) -> HttpError:
    error = ErrorCode(code)
    status = HTTPStatus.FORBIDDEN if error.name.endswith("AUTHORIZATION_FAILED") else HTTPStatus.BAD_REQUEST
    return HttpError(status, message or error.name.lower().replace("_", " "))
