"""The HTTP server of the registry, for clients, and the API for other nodes.

If clients of the cluster have to log in, they do it here as well (HTTP Basic). Their permissions are those for the
topic `_schemas`. On a loopback address, the server refuses the requests that web pages from elsewhere make a browser
send.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from millstream import __version__
from millstream.broker.config import clients_need_login
from millstream.broker.extensions.http_logins import HttpLogins
from millstream.broker.extensions.schemas.logged_changes import log_change
from millstream.broker.extensions.schemas.registry import (
    FORWARD_VERSION,
    RegistryResponse,
    SchemaRegistry,
    error_response,
)
from millstream.broker.extensions.schemas.routes import FIND, RegistryRequest
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, require
from millstream.broker.handlers.api_versions import with_apis
from millstream.broker.handlers.create_partitions import ALTER_TOPIC
from millstream.broker.handlers.delete_topics import DELETE_TOPIC
from millstream.broker.metadata import SCHEMAS
from millstream.broker.network import Api
from millstream.broker.network.http import HttpError, HttpRequest, HttpResponse, is_expected_host, is_same_site
from millstream.broker.network.http_server import HttpServer, cannot_listen
from millstream.broker.network.request import RequestContext
from millstream.broker.platform.memory import MemoryShares
from millstream.broker.schemas.errors import RegistryError
from millstream.broker.security import CLUSTER_ACTION, READ_TOPIC, WRITE_TOPIC, Permission
from millstream.broker.text.hosts import host_and_port, is_loopback
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.internal import SchemaRegistryRequest, SchemaRegistryResponse

if TYPE_CHECKING:
    import ssl

logger = logging.getLogger(__name__)

# The limit of HTTP connections. It is high, because many producers may start and look up schemas at the same time.
CONNECTIONS_MAX = 512
BODY_BYTES_MAX = 2 * 1024 * 1024
MEDIA_TYPES = ("application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json")
# A body without a type is taken for JSON, too.
BODY_TYPES = ("", "application/octet-stream", *MEDIA_TYPES)
# The name of a group of registries. Confluent's registry has the same default.
GROUP = "schema-registry"
_NEW_SCHEMA = (
    "The subject does not have this schema. Let an operator register it, with `millstream schemas create` or a set-up "
    "file. WRITE would allow new versions of all subjects: "
)


class RegistryPort:
    def __init__(self, registry: SchemaRegistry, services: Services, memory: MemoryShares) -> None:
        self._registry = registry
        self._services = services
        is_needed = clients_need_login(services.config.authorizer_class_name, services.config.listeners)
        self._logins = HttpLogins(services, "schema-registry", is_needed=is_needed)
        self._server = HttpServer(
            self._answer,
            connections_max=CONNECTIONS_MAX,
            body_bytes_max=BODY_BYTES_MAX,
            all_bodies_bytes_max=memory.share(CONNECTIONS_MAX * BODY_BYTES_MAX, 1 / 2),
            error_content=lambda status, reason: {"error_code": status.value, "message": reason},
        )
        self._host = ""
        self.url = ""

    async def start(self, host: str, port: int, tls: ssl.SSLContext | None) -> None:
        """Begin to listen. Raises OSError with an explanation for the user."""
        try:
            bound = await self._server.start(host, port, tls)
        except OSError as error:
            settings = "schema.registry.port or schema.registry.host"
            raise cannot_listen(error, "the schema registry", host, port, settings) from error
        self._host = host
        self.url = f"{'http' if tls is None else 'https'}://{host_and_port(host, bound)}"
        logger.info("the schema registry is at %s", self.url)

    def stop(self) -> None:
        self._server.stop()

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        self._refuse_other_sites(request)
        forwarded = RegistryRequest(request.method, request.path, request.query_text, request.body)
        if request.body and _media_type(request.headers.get("content-type", "")) not in BODY_TYPES:
            answered = error_response(RegistryError(415, "HTTP 415 Unsupported Media Type"))
        else:
            context = RequestContext(PrivateApiKey.SCHEMA_REGISTRY, 0, 0, await self._logins.session(request))
            answered = await self._answer_user(context, forwarded)
        media_type = _response_type(request.headers.get("accept", ""))
        return HttpResponse(answered.content, media_type, HTTPStatus(answered.status))

    def _may_be_copied(self, request: RegistryRequest) -> bool:
        """Whether the request looks up a schema id, and this cluster mirrors another one.

        A mirror may copy records before their schema, so an unknown id may still be copied from the source cluster."""
        return (
            request.method == "GET"
            and request.segments[:2] == ["schemas", "ids"]
            and bool(self._services.metadata.image.mirrors)
        )

    async def _copy_new_schemas(self) -> None:
        import msgspec

        from millstream.broker.wire.mirror_commands import CopySchemas

        with suppress(KafkaError):  # if the copy fails, the client gets "schema not found"
            await self._services.mirrors(msgspec.json.encode(CopySchemas()))

    async def _answer_user(self, context: RequestContext, request: RegistryRequest) -> RegistryResponse:
        """Answer a request if the user has the permission."""
        permission, advice = _permission_for(request), ""
        try:
            if permission is WRITE_TOPIC and not is_allowed(self._services, context, WRITE_TOPIC, SCHEMAS):
                require(self._services, context, READ_TOPIC, SCHEMAS)
                found = await self._registry.answer(replace(request, method=FIND))
                if not HTTPStatus.BAD_REQUEST <= found.status < HTTPStatus.INTERNAL_SERVER_ERROR:
                    return found
                advice = _NEW_SCHEMA
            require(self._services, context, permission, SCHEMAS)
            if permission is WRITE_TOPIC and request.is_forced:  # it overrules the compatibility level
                require(self._services, context, ALTER_TOPIC, SCHEMAS)
        except KafkaError as error:
            denial = error_response(RegistryError(40301, advice + error.message))
            if request.is_change:
                log_change(self._services.change_log, context.session, request, denial.status, denial.content)
            return denial
        if request.method == "GET" and (own := server_metadata(request.path, self._services.cluster_id)) is not None:
            return RegistryResponse(200, json.dumps(own).encode())
        answered = await self._registry.answer(request, context.session)
        if answered.status == HTTPStatus.NOT_FOUND and self._may_be_copied(request):
            await self._copy_new_schemas()
            answered = await self._registry.answer(request)
        return answered

    def _refuse_other_sites(self, request: HttpRequest) -> None:
        host = request.headers.get("host", "")
        # A request without a Host header passes this check. It comes from a simple HTTP/1.0 client, because browsers
        # always send the header.
        if host and is_loopback(self._host) and not is_expected_host(host, self._host):
            raise HttpError(HTTPStatus.FORBIDDEN, "use localhost or the IP address of this node")
        if not is_same_site(host, request.headers.get("origin")):
            raise HttpError(HTTPStatus.FORBIDDEN, "web pages from elsewhere may not use the registry")


def _permission_for(request: RegistryRequest) -> Permission:
    if not request.is_change:
        return READ_TOPIC
    if request.method == "POST":
        return WRITE_TOPIC
    return ALTER_TOPIC if request.segments[:1] in (["config"], ["mode"]) else DELETE_TOPIC


def _media_type(text: str) -> str:
    return text.partition(";")[0].strip().lower()


def _response_type(accept: str) -> str:
    """The type that the client prefers, among those that it accepts."""
    accepted = [_media_type(each) for each in accept.split(",")]
    return next((each for each in MEDIA_TYPES if each in accepted), MEDIA_TYPES[0])


def server_metadata(path: str, cluster_id: str) -> Any:
    """What the registry says about itself, at `/v1/metadata`. Each node answers, without the leader.

    Returns the JSON for a GET request, or None if this is another address."""
    match path.strip("/").split("/"):
        case ["v1", "metadata", "id"]:
            clusters = {"kafka-cluster": cluster_id, "schema-registry-cluster": GROUP}
            return {"scope": {"path": [], "clusters": clusters}}
        case ["v1", "metadata", "version"]:
            return {"version": __version__, "commitId": "unknown"}
        case ["v1", "metadata", "deployment"]:
            return {"attributes": []}
    return None


def with_registry(apis: Mapping[int, Api], registry: SchemaRegistry) -> dict[int, Api]:
    """`apis` plus the private API with which nodes forward registry requests to the leader of `_schemas`."""

    async def handle(
        services: Services, context: RequestContext, request: SchemaRegistryRequest
    ) -> SchemaRegistryResponse:
        require(services, context, CLUSTER_ACTION)
        return await registry.answer_forwarded(request)

    api = Api(
        key=PrivateApiKey.SCHEMA_REGISTRY,
        min_version=0,
        max_version=FORWARD_VERSION,
        handle=handle,
    )
    return with_apis(apis, api)
