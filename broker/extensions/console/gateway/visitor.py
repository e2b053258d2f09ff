"""Who uses the console. A page reaches the cluster only through its `Visitor`, with the permissions of this user."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Any, TypeVar

from millstream.broker.client.client import Client
from millstream.broker.event_loop.slices import Slices
from millstream.broker.extensions.admin.console_access import needs_login
from millstream.broker.extensions.admin.own_node import OwnNode, connect_to_any
from millstream.broker.extensions.admin.sources import CallRegistry, MetricsSources
from millstream.broker.extensions.console.connect.connect_clusters import ConnectClusters
from millstream.broker.extensions.console.gateway.blocking_client import BlockingClient
from millstream.broker.extensions.console.gateway.permissions import Permissions, permissions_for
from millstream.broker.extensions.console.gateway.quotas import OVERDRAFT_BYTES_MAX, Allowance, Throttles, Usage
from millstream.broker.extensions.console.gateway.view import ClusterView
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.calls import call
from millstream.broker.handler_support.cluster_health import everything_wrong, findings_of_cluster
from millstream.broker.handler_support.logged_changes import logged
from millstream.broker.handlers import APIS
from millstream.broker.health.findings import Finding, worst_first
from millstream.broker.metadata import SCHEMAS
from millstream.broker.network import PeerConnection, PeerVersions
from millstream.broker.network.http import HttpError
from millstream.broker.network.request import RequestContext, Session
from millstream.broker.schemas.values.decoding import RefusedSchemas, SchemaCache, Schemas
from millstream.broker.schemas.values.framing import SchemaUse
from millstream.broker.schemas.values.schemas import AskRegistry
from millstream.broker.security import ALTER_CLUSTER, DESCRIBE_CLUSTER, READ_TOPIC, Permission
from millstream.protocol import Request, Response
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError

# How long a page of messages waits for the schema registry. After that, it shows the messages without their schemas.
REGISTRY_TIMEOUT_S = 3.0
# How often work that waits for a quota checks whether the quota was raised.
QUOTA_CHECK_S = 1.0

T = TypeVar("T")
R = TypeVar("R", bound=Response)


class Visitor:
    """A user of the console, through which pages reach the cluster. Methods raise HttpError for a missing permission.

    A page needs `may` only to choose what it shows, and `require` only to refuse before the first of several steps."""

    def __init__(
        self,
        sources: MetricsSources,
        session: Session,
        connectors: ConnectClusters,
        schemas: SchemaCache,
        throttles: Throttles,
        has_client_left: Callable[[], bool],
    ) -> None:
        self._services = services = sources.services
        self._session = session
        self._registry = sources.ask_registry
        self._connectors = connectors
        self._throttles = throttles
        self._permissions = Permissions(services, session)
        self.has_client_left = has_client_left
        self.principal = session.principal
        # None if the console needs no login.
        self.user = session.principal.removeprefix("User:") if needs_login(services.config) else None
        # Equal for two visits that may see the same.
        self.access: object = session.principal, session.client_host, services.metadata.image.acls
        self.may, self.require = self._permissions.may, self._permissions.require
        self.schemas = schemas if self._registry is None else _CheckedSchemas(schemas, self._permissions)
        self.view = ClusterView(services, self._permissions)

    async def permitted(self, items: Sequence[T], permission: Permission, name_field: str) -> list[T]:
        """Like `may`, for a long list."""
        return await self._services.slices.run(self._permissions.visible(items, permission, name_field))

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
        allowance = Allowance(self._throttles, self._session, overdraft_bytes=0)
        return _CheckedConnection(self._services, self._session, allowance, node_id, client_id)

    def blocking_client(self, timeout_s: float) -> Client:
        """A client for a worker thread, with the checks of `connect`. Close it after use."""
        allowance = Allowance(self._throttles, self._session, OVERDRAFT_BYTES_MAX)
        connect = partial(_CheckedConnection, self._services, self._session, allowance)
        return BlockingClient(connect, self._services.node_id, timeout_s)

    def registry_to_read(self) -> AskRegistry | None:
        """A function that reads from the schema registry. None if the cluster has no registry."""
        self.require(READ_TOPIC, SCHEMAS)
        registry = self._registry
        # The lambda passes on no body and no method, so the caller cannot change anything.
        return None if registry is None else lambda path, query: registry(path, query)

    def registry_to_change(self, permission: Permission) -> CallRegistry | None:
        self.require(permission, SCHEMAS)
        return None if self._registry is None else partial(self._registry, sender=self._session)

    async def is_registered(self, path: str, body: bytes) -> bool:
        """Whether this registration would change nothing. False also if the registry refuses it, or does not answer."""
        from millstream.broker.extensions.schemas.routes import FIND

        self.require(READ_TOPIC, SCHEMAS)
        with suppress(HttpError):
            return self._registry is not None and bool(await self._registry(path, "", body, FIND))
        return False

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

    async def wait_for_quota(self, usage: Usage) -> None:
        """For work in the background, whose next request would otherwise raise QuotaUsedUp."""
        while wait_ms := self._throttles.wait_ms(self._session, usage):  # noqa: ASYNC110 - it waits for time to pass
            await asyncio.sleep(min(wait_ms / 1000, QUOTA_CHECK_S))


class _CheckedSchemas(SchemaCache):
    """The schemas that all visitors share, as long as the registry would give them to this one."""

    def __init__(self, shared: SchemaCache, permissions: Permissions) -> None:
        super().__init__(None)
        self._shared = shared
        self._permissions = permissions

    async def load(self, topic: str, names: Iterable[SchemaUse]) -> Schemas:
        if self._permissions.may(READ_TOPIC, SCHEMAS):
            return await self._shared.load(topic, names)
        return RefusedSchemas.fromkeys(names)


class _CheckedConnection(PeerConnection):
    """Sends the requests of a visitor to one node, within the permissions and quotas of this user."""

    def __init__(
        self, services: Services, session: Session, allowance: Allowance, node_id: int, client_id: str
    ) -> None:
        super().__init__(lambda: None, client_id=client_id, loop=asyncio.get_running_loop())
        self._services = services
        self._session = session
        self._allowance = allowance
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
            is_forwarded = key is ApiKey.INCREMENTAL_ALTER_CONFIGS  # any node accepts the settings of another one
            assert is_forwarded or self._node_id == services.node_id, f"{key.name} has no rule for other nodes"
            # This node's own handler checks the visitor's permissions, because it gets the visitor's session.
            own = OwnNode(services, replace(self._session, listener_name=_listener_of_nodes(services)))
            return await own.send(request, response_type, version=version, timeout_ms=timeout_ms)
        for permission, name in needed:
            self._permissions.require(permission, name, key)
        self._allowance.admit(request)
        slices = slices or services.slices
        # The other node sees only this node, so a change is logged here.
        send = partial(self._peer.send, request, response_type, version=version, timeout_ms=timeout_ms, slices=slices)
        response = await logged(services, self._session, request, send)
        self._allowance.count(response)
        if services.authorizer is not None:
            await slices.run(self._permissions.remove_hidden(response))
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
    if error is ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC:
        status = HTTPStatus.CONFLICT
    return HttpError(status, message or error.name.lower().replace("_", " "))
