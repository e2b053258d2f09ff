"""Removes from a response what its receiver may not see, for handlers and for the console (see api_permissions.py)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any, TypeVar

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, visible
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol import ApiKey, ErrorCode, Response
from millstream.protocol.api_keys import PrivateApiKey

if TYPE_CHECKING:
    from millstream.protocol.messages import consumer_groups, internal, share_groups, streams_groups

R = TypeVar("R", bound=Response)


def remove_hidden(services: Services, context: RequestContext, response: R) -> Steps[R]:
    """Remove the groups, transactions and topics that the sender of the request may not see. Returns `response`."""
    if services.authorizer is None:
        return response
    api = response.__schema__.api
    assert api is not None
    fields: Any = response

    def shown(items: Sequence[Any], resource: Resource, name_field: str) -> Steps[Sequence[Any]]:
        return visible(services, context, permission_of(api, resource), items, attrgetter(name_field))

    def hide_groups(topics_of: Callable[[Any], Steps[set[str]]]) -> Steps[None]:
        """As in Kafka, a whole group is hidden from those who may not describe all of its topics."""
        permission = permission_of(api, Resource.TOPIC)
        for index, group in enumerate(fields.groups):
            topics = list((yield from topics_of(group)))
            if len((yield from visible(services, context, permission, topics, str))) < len(topics):
                fields.groups[index] = type(group)(
                    group_id=group.group_id,
                    error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED,
                    error_message="the group has topics that you may not describe",
                )
            yield

    def hide_topics(owners: Sequence[Any], name_field: str) -> Steps[None]:
        for owner in owners:
            owner.topics = yield from shown(owner.topics, Resource.TOPIC, name_field)
            yield

    match api:
        case ApiKey.LIST_GROUPS:
            fields.groups = yield from shown(fields.groups, Resource.GROUP, "group_id")
        case ApiKey.CONSUMER_GROUP_DESCRIBE:
            yield from hide_groups(_consumed_topics)
        case ApiKey.SHARE_GROUP_DESCRIBE:
            yield from hide_groups(_shared_topics)
        case ApiKey.STREAMS_GROUP_DESCRIBE:
            yield from hide_groups(_streamed_topics)
        case ApiKey.OFFSET_FETCH:
            yield from hide_topics(fields.groups, "name")
        case ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS:
            yield from hide_topics(fields.groups, "topic_name")
        case ApiKey.LIST_TRANSACTIONS:
            states = fields.transaction_states
            fields.transaction_states = yield from shown(states, Resource.TRANSACTIONAL_ID, "transactional_id")
        case ApiKey.DESCRIBE_TRANSACTIONS:
            yield from hide_topics(fields.transaction_states, "topic")
        case PrivateApiKey.DESCRIBE_CLIENTS:
            for client in fields.clients:
                yield from _hide_names(services, context, client)
    return response


def _hide_names(services: Services, context: RequestContext, client: internal.DescribedClient) -> Steps[None]:
    needed = partial(permission_of, PrivateApiKey.DESCRIBE_CLIENTS)
    for names, resource in (
        (client.writes, Resource.TOPIC),
        (client.reads, Resource.TOPIC),
        (client.groups, Resource.GROUP),
    ):
        if names:
            names[:] = yield from visible(services, context, needed(resource), names, str)
    name = client.failed_name
    if name is not None and not is_allowed(services, context, needed(Resource(client.failed_resource)), name):
        client.failed_name = None
    yield


def _consumed_topics(group: consumer_groups.DescribedGroup) -> Steps[set[str]]:
    """The subscribed and the assigned topics of all members."""
    topics: set[str] = set()
    for member in group.members:
        topics.update(member.subscribed_topic_names)
        for assignment in (member.assignment, member.target_assignment):
            topics.update(topic.topic_name for topic in assignment.topic_partitions)
        yield
    return topics


def _shared_topics(group: share_groups.DescribedGroup) -> Steps[set[str]]:
    """The topics that the members subscribe to. Their assignments contain no other topics."""
    topics: set[str] = set()
    for member in group.members:
        topics.update(member.subscribed_topic_names)
        yield
    return topics


def _streamed_topics(group: streams_groups.DescribedGroup) -> Steps[set[str]]:
    """The topics that the application reads, and its internal topics."""
    topics: set[str] = set()
    for subtopology in (group.topology and group.topology.subtopologies) or ():
        topics.update(subtopology.source_topics, subtopology.repartition_sink_topics)
        topics.update(
            topic.name for topic in (*subtopology.repartition_source_topics, *subtopology.state_changelog_topics)
        )
        yield
    return topics
