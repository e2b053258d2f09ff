"""Checks the permissions of a console user, also for requests that the console sends to other nodes.

Requests for leaders and coordinators on other nodes use the login of this node, so those nodes cannot check the user.
This module therefore checks such a request before it is sent, and filters its response, by the same rules as the
request's handler. A request that `permissions_for` has no rule for cannot be sent to another node.
"""

from __future__ import annotations

from collections.abc import Sequence
from http import HTTPStatus
from operator import attrgetter
from typing import TypeVar

from millstream.broker.client.requests import CONSUMER_REPLICA
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, require, visible
from millstream.broker.network.http import HttpError
from millstream.broker.request import RequestContext, Session
from millstream.broker.security import (
    CLUSTER_NAME,
    DELETE_GROUP,
    DESCRIBE_CLUSTER,
    DESCRIBE_GROUP,
    DESCRIBE_TOPIC,
    DESCRIBE_TRANSACTIONAL_ID,
    READ_GROUP,
    READ_TOPIC,
    WRITE_TOPIC,
    Operation,
    Permission,
    Resource,
)
from millstream.protocol import ApiKey, KafkaError, Request, Response
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages import committed_offsets, groups, share_groups, transaction_states
from millstream.protocol.messages.configs import DescribeConfigsRequest
from millstream.protocol.messages.consumer_groups import ConsumerGroupDescribeRequest
from millstream.protocol.messages.fetch import FetchRequest
from millstream.protocol.messages.list_offsets import ListOffsetsRequest
from millstream.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest
from millstream.protocol.messages.produce import ProduceRequest
from millstream.protocol.messages.replicas import DescribeLogDirsRequest
from millstream.protocol.messages.streams_groups import StreamsGroupDescribeRequest
from millstream.protocol.messages.topics import DeleteRecordsRequest

DELETE_RECORDS = Permission(Resource.TOPIC, Operation.DELETE)
DESCRIBE_NODE_SETTINGS = Permission(Resource.CLUSTER, Operation.DESCRIBE_CONFIGS)
DESCRIBE_TOPIC_SETTINGS = Permission(Resource.TOPIC, Operation.DESCRIBE_CONFIGS)

T = TypeVar("T")
Needed = list[tuple[Permission, str]]


class Permissions:
    """The permissions of one user at one host."""

    def __init__(self, services: Services, session: Session) -> None:
        self._services = services
        self._session = session
        self._context = RequestContext(ApiKey.METADATA, 0, 0, session)

    def may(self, permission: Permission, name: str = CLUSTER_NAME) -> bool:
        return is_allowed(self._services, self._context, permission, name)

    def require(self, permission: Permission, name: str = CLUSTER_NAME, api: int = ApiKey.METADATA) -> None:
        """Raises HttpError if the user lacks `permission` on the resource `name`.

        The audit log records the decision as one about a request of the type `api`."""
        try:
            require(self._services, RequestContext(api, 0, 0, self._session), permission, name)
        except KafkaError as error:
            raise HttpError(HTTPStatus.FORBIDDEN, error.message) from None

    def visible(self, items: Sequence[T], permission: Permission, name_field: str) -> Steps[list[T]]:
        return list((yield from visible(self._services, self._context, permission, items, attrgetter(name_field))))

    def remove_hidden(self, response: Response) -> Steps[None]:
        """Remove the groups, transactions and offsets that the user may not describe."""
        match response:
            case groups.ListGroupsResponse():
                response.groups = yield from self.visible(response.groups, DESCRIBE_GROUP, "group_id")
            case committed_offsets.OffsetFetchResponse():
                for group in response.groups:
                    group.topics = yield from self.visible(group.topics, DESCRIBE_TOPIC, "name")
            case share_groups.DescribeShareGroupOffsetsResponse():
                for shared in response.groups:
                    shared.topics = yield from self.visible(shared.topics, DESCRIBE_TOPIC, "topic_name")
            case transaction_states.ListTransactionsResponse():
                response.transaction_states = yield from self.visible(
                    response.transaction_states, DESCRIBE_TRANSACTIONAL_ID, "transactional_id"
                )
            case transaction_states.DescribeTransactionsResponse():
                for state in response.transaction_states:
                    state.topics = yield from self.visible(state.topics, DESCRIBE_TOPIC, "topic")


def permissions_for(request: Request) -> Needed | None:
    """Each permission that a request needs, with the name of its resource. None if there is no rule for it."""
    match request:
        case ProduceRequest(transactional_id=None):
            return [(WRITE_TOPIC, each.name) for each in request.topic_data]
        case FetchRequest() if request.replica_id == CONSUMER_REPLICA:
            return [(READ_TOPIC, each.topic) for each in request.topics]
        case ListOffsetsRequest():
            return [(DESCRIBE_TOPIC, each.name) for each in request.topics]
        case OffsetForLeaderEpochRequest():
            return [(DESCRIBE_TOPIC, each.topic) for each in request.topics]
        case DeleteRecordsRequest():
            return [(DELETE_RECORDS, each.name) for each in request.topics]
        case DescribeLogDirsRequest():
            return [(DESCRIBE_CLUSTER, CLUSTER_NAME)]
        case DescribeConfigsRequest() if all(each.resource_type == ResourceType.BROKER for each in request.resources):
            return [(DESCRIBE_NODE_SETTINGS, CLUSTER_NAME)]
        case transaction_states.DescribeTransactionsRequest():
            return [(DESCRIBE_TRANSACTIONAL_ID, each) for each in request.transactional_ids]
        case transaction_states.ListTransactionsRequest() | groups.ListGroupsRequest():
            return []
    return _permissions_for_groups(request)


def _permissions_for_groups(request: Request) -> Needed | None:
    match request:
        case groups.DescribeGroupsRequest():
            return [(DESCRIBE_GROUP, each) for each in request.groups]
        case ConsumerGroupDescribeRequest() | share_groups.ShareGroupDescribeRequest() | StreamsGroupDescribeRequest():
            return [(DESCRIBE_GROUP, each) for each in request.group_ids]
        case committed_offsets.OffsetFetchRequest(group_id="") | share_groups.DescribeShareGroupOffsetsRequest():
            return [(DESCRIBE_GROUP, each.group_id) for each in request.groups]
        case groups.DeleteGroupsRequest():
            return [(DELETE_GROUP, each) for each in request.groups_names]
        case committed_offsets.OffsetCommitRequest():
            return [(READ_GROUP, request.group_id), *[(READ_TOPIC, each.name) for each in request.topics]]
        case committed_offsets.OffsetDeleteRequest():
            return [(DELETE_GROUP, request.group_id), *[(READ_TOPIC, each.name) for each in request.topics]]
        case share_groups.AlterShareGroupOffsetsRequest():
            return [(READ_GROUP, request.group_id), *[(READ_TOPIC, each.topic_name) for each in request.topics]]
        case share_groups.DeleteShareGroupOffsetsRequest():
            return [(DELETE_GROUP, request.group_id), *[(READ_TOPIC, each.topic_name) for each in request.topics]]
    return None
