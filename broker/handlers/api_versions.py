"""ApiVersions (API key 18): the APIs and versions that this listener serves, and the features of the cluster.

The response header is v0 in every version, because the client does not know yet which versions the broker supports.
v3 is flexible, adds the name and version of the client's software (KIP-511), and lists features (KIP-584). v4 adds the
features whose lowest level is 0: Java clients that send v3 refuse them (KAFKA-17492). In v5, the client can name the
cluster and the node that it expects. Other nodes send this request, too (network/peer_versions.py). Only they and
the command line of this project learn of private APIs, and of the release, by which they recognise Millstream.

Not implemented:
- features of missing parts, such as eligible.leader.replicas.version: they are not listed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from millstream import __version__
from millstream.broker.handler_support import Services
from millstream.broker.metadata import SUPPORTED, finalized
from millstream.broker.network import Api, identity_field, incarnation_in
from millstream.broker.network.client_quirks import ClientSoftware
from millstream.broker.network.request import ANONYMOUS, RequestContext
from millstream.broker.wire.requests import COMMAND_CLIENT_ID
from millstream.protocol.api_keys import FIRST_PRIVATE_KEY, ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.api_versions import (
    ApiVersion,
    ApiVersionsRequest,
    ApiVersionsResponse,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)
from millstream.protocol.messages.cluster import RELEASE_TAG

SOFTWARE_NAME = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?")
SOFTWARE_NAME_MIN_VERSION = 3
FEATURE_LEVEL_0_MIN_VERSION = 4
EXPECTED_NODE_MIN_VERSION = 5
# KAFKA-18659: librdkafka before 2.11 derives the abilities of a broker from its Produce versions. Kafka 4 therefore
# advertises old Produce versions that it no longer serves. This broker needs no such exception, because it serves them.


def handle(
    services: Services, context: RequestContext, request: ApiVersionsRequest, *, apis: Mapping[int, Api]
) -> ApiVersionsResponse:
    """List the versions of `apis`, and the features of the cluster.

    `apis` are those of the listener: a listener for clients and one for controllers serve different ones."""
    software = ClientSoftware(request.client_software_name, request.client_software_version)
    if context.api_version >= SOFTWARE_NAME_MIN_VERSION:
        if not (SOFTWARE_NAME.fullmatch(software.name) and SOFTWARE_NAME.fullmatch(software.version)):
            return ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST)
        context.session.software = software
        context.session.activity.is_command = software.is_millstream and context.session.client_id == COMMAND_CLIENT_ID
    if context.api_version >= EXPECTED_NODE_MIN_VERSION and _expects_another_node(services, request):
        return ApiVersionsResponse(error_code=ErrorCode.REBOOTSTRAP_REQUIRED)
    image = services.metadata.image
    knows_level_0 = context.api_version >= FEATURE_LEVEL_0_MIN_VERSION
    response = ApiVersionsResponse(
        api_keys=[_range(api) for api in apis.values() if software.is_millstream or api.key < FIRST_PRIVATE_KEY],
        supported_features=[
            SupportedFeatureKey(name=name, min_version=low, max_version=high)
            for name, (low, high) in SUPPORTED.items()
            if low or knows_level_0
        ],
        finalized_features_epoch=image.metadata_offset,
        finalized_features=[
            FinalizedFeatureKey(name=name, min_version_level=level, max_version_level=level)
            for name, level in finalized(image).items()
            if level
        ],
    )
    if software.is_node:
        context.session.claimed_incarnation = incarnation_in(request)
        response.unknown_tagged_fields = identity_field(services.node_id, _visible_cluster_id(services, context))
    elif software.is_millstream:
        response.unknown_tagged_fields = [(RELEASE_TAG, __version__.encode())]
    return response


def _visible_cluster_id(services: Services, context: RequestContext) -> str:
    """The cluster id, or "" for a client that may have yet to log in."""
    session = context.session
    is_open = any(
        listener.name == session.listener_name and not listener.security_protocol.startswith("SASL")
        for listener in services.config.listeners
    )
    return services.cluster_id if is_open or session.principal != ANONYMOUS else ""


def _range(api: Api) -> ApiVersion:
    return ApiVersion(api_key=api.key, min_version=api.min_version, max_version=api.max_version)


def _expects_another_node(services: Services, request: ApiVersionsRequest) -> bool:
    if request.cluster_id is None:
        return False
    return request.cluster_id != services.cluster_id or request.node_id not in (-1, services.node_id)


def with_apis(apis: Mapping[int, Api], *added: Api) -> dict[int, Api]:
    """Returns `apis` together with `added`, with an ApiVersions handler that lists all of them."""
    served = dict(apis)
    served.update({api.key: api for api in added})
    served[ApiKey.API_VERSIONS] = replace(apis[ApiKey.API_VERSIONS], handle=partial(handle, apis=served))
    return served
