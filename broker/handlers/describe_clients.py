"""DescribeClients (private API key 10012): the clients of this broker, for `millstream clients` and the console.

It lists those of the listeners for clients, not those of a controller's listener. Without DESCRIBE on the cluster, a
user can only ask for the throttled clients, and gets its own.
"""

from __future__ import annotations

from collections.abc import Iterable

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.hidden_parts import remove_hidden
from millstream.broker.metadata import MetadataImage
from millstream.broker.network.activity import Topic
from millstream.broker.network.client_table import WINDOW_MS, Row
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.messages.internal import (
    DescribeClientsRequest,
    DescribeClientsResponse,
    DescribedClient,
    ThrottlingQuota,
)


def handle(
    services: Services, context: RequestContext, request: DescribeClientsRequest
) -> Steps[DescribeClientsResponse]:
    permission = permission_of(PrivateApiKey.DESCRIBE_CLIENTS, Resource.CLUSTER)
    response, only_user = DescribeClientsResponse(), None
    if not request.only_throttled:
        require(services, context, permission)
    elif not services.quotas.are_set:
        return response
    elif not is_allowed(services, context, permission):
        only_user = context.session.principal.removeprefix("User:")
    for row in (yield from services.clients.rows()):
        if (row.quotas or not request.only_throttled) and only_user in (None, row.key.user):
            response.clients.append(_described(row, services.metadata.image, services.clock.monotonic_ms()))
        yield
    # Another node asks for its console, which hides what its own user may not see.
    if services.quotas.is_node(context.session):
        return response
    return (yield from remove_hidden(services, context, response))


def _described(row: Row, image: MetadataImage, now_ms: int) -> DescribedClient:
    requests, bytes_in, bytes_out, throttled_ms = row.last_minute(now_ms)
    client = DescribedClient(
        user=row.key.user,
        client_id=row.key.client_id,
        host=row.key.host,
        is_node=row.key.is_node,
        software=row.software,
        connections=row.connections,
        left_ms_ago=0 if row.connections else now_ms - row.left_ms,
        dropped_rows=row.dropped_rows,
        requests=requests,
        bytes_in=bytes_in,
        bytes_out=bytes_out,
        throttled_ms=min(throttled_ms, WINDOW_MS),  # the pauses of several connections overlap
        writes=_existing(image, row.written),
        reads=_existing(image, row.read),
        groups=list(map(str, row.groups)),
        lacks_names=row.lacks_names,
    )
    if throttled_ms:
        client.quotas = [ThrottlingQuota(key=key, rate=rate) for key, rate in row.last_quotas().items()]
    if (failure := row.failure) is not None:
        client.failure, client.failed_ms_ago = failure.text, now_ms - failure.at_ms
        client.is_wrong_password = failure.is_wrong_password
        names = [failure.name] if isinstance(failure.name, str) else _existing(image, [failure.name])
        if failure.resource is not None and names:
            client.failed_resource, client.failed_name = failure.resource, names[0]
    return client


def _existing(image: MetadataImage, topics: Iterable[Topic]) -> list[str]:
    by_name, by_id = image.topics_by_name, image.topics_by_id
    found = [
        by_name.get(each) if isinstance(each, str) else by_id.get(each) or by_name.get(each.decode(errors="replace"))
        for each in topics
    ]
    return list({each.name: None for each in found if each is not None})
