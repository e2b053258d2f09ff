"""DescribeClients (private API key 10012): the clients of this broker, for `millstream clients` and the console.

It lists those of the listeners for clients, not those of a controller's listener.
"""

from __future__ import annotations

from collections.abc import Iterable

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.hidden_parts import remove_hidden
from millstream.broker.metadata import MetadataImage
from millstream.broker.network.activity import Topic
from millstream.broker.network.client_table import Row
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.messages.internal import DescribeClientsRequest, DescribeClientsResponse, DescribedClient


def handle(
    services: Services, context: RequestContext, request: DescribeClientsRequest
) -> Steps[DescribeClientsResponse]:
    require(services, context, permission_of(PrivateApiKey.DESCRIBE_CLIENTS, Resource.CLUSTER))
    response = DescribeClientsResponse()
    for row in (yield from services.clients.rows()):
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
        throttled_ms=throttled_ms,
        writes=_existing(image, row.written),
        reads=_existing(image, row.read),
        groups=list(map(str, row.groups)),
        lacks_names=row.lacks_names,
    )
    if (failure := row.failure) is not None:
        client.failure, client.failed_ms_ago = failure.text, now_ms - failure.at_ms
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
