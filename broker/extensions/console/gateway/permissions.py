"""Checks the permissions of a console user, also for requests that the console sends to other nodes.

Requests for leaders and coordinators on other nodes use the login of this node, so those nodes cannot check the user.
The console therefore checks such a request before it is sent, and filters its response. The rules are those that the
handlers use, in `handler_support`. This module only finds the resources that a request names.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from http import HTTPStatus
from operator import attrgetter
from typing import TypeVar

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, require, visible
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.config_resources import settings_permission
from millstream.broker.handler_support.hidden_parts import remove_hidden
from millstream.broker.handlers import create_partitions, delete_topics
from millstream.broker.network.http import HttpError
from millstream.broker.network.request import RequestContext, Session
from millstream.broker.security import (
    CLUSTER_NAME,
    Operation,
    Permission,
    Resource,
)
from millstream.broker.wire.requests import CONSUMER_REPLICA
from millstream.protocol import ApiKey, KafkaError, Request, Response
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages import committed_offsets, groups, share_groups, transaction_states, transactions
from millstream.protocol.messages.configs import DescribeConfigsRequest
from millstream.protocol.messages.consumer_groups import ConsumerGroupDescribeRequest
from millstream.protocol.messages.fetch import FetchRequest
from millstream.protocol.messages.internal import CompactLogRequest, DescribeClientsRequest, DescribeLoginsRequest
from millstream.protocol.messages.list_offsets import ListOffsetsRequest
from millstream.protocol.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest
from millstream.protocol.messages.produce import ProduceRequest
from millstream.protocol.messages.replicas import DescribeLogDirsRequest
from millstream.protocol.messages.streams_groups import StreamsGroupDescribeRequest
from millstream.protocol.messages.topics import DeleteRecordsRequest

DELETE_RECORDS = permission_of(ApiKey.DELETE_RECORDS, Resource.TOPIC)
DESCRIBE_SIZES = permission_of(ApiKey.DESCRIBE_LOG_DIRS, Resource.CLUSTER)
DESCRIBE_NODE_SETTINGS = settings_permission(ResourceType.BROKER, Operation.DESCRIBE_CONFIGS)
DESCRIBE_TOPIC_SETTINGS = settings_permission(ResourceType.TOPIC, Operation.DESCRIBE_CONFIGS)
DESCRIBE_GROUP_SETTINGS = settings_permission(ResourceType.GROUP, Operation.DESCRIBE_CONFIGS)
ALTER_CLUSTER_SETTINGS = settings_permission(ResourceType.BROKER, Operation.ALTER_CONFIGS)
ALTER_TOPIC_SETTINGS = settings_permission(ResourceType.TOPIC, Operation.ALTER_CONFIGS)
ALTER_GROUP_SETTINGS = settings_permission(ResourceType.GROUP, Operation.ALTER_CONFIGS)
ALTER_TOPIC, DELETE_TOPIC = create_partitions.ALTER_TOPIC, delete_topics.DELETE_TOPIC

T = TypeVar("T")
Named = Mapping[Resource, Sequence[str]]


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

    def remove_hidden(self, response: Response) -> Steps[Response]:
        return remove_hidden(self._services, self._context, response)


def permissions_for(request: Request) -> list[tuple[Permission, str]] | None:
    """Each permission that a request needs, with the name of its resource. None if no other node may get it."""
    if isinstance(request, DescribeConfigsRequest):
        is_about_nodes = all(each.resource_type == ResourceType.BROKER for each in request.resources)
        return [(DESCRIBE_NODE_SETTINGS, CLUSTER_NAME)] if is_about_nodes else None
    api, named = request.__schema__.api, _named_in(request)
    if api is None or named is None:
        return None
    return [(permission_of(api, resource), name) for resource, names in named.items() for name in names]


def _named_in(request: Request) -> Named | None:
    match request:
        case ProduceRequest(transactional_id=None):
            return {Resource.TOPIC: [each.name for each in request.topic_data]}
        case CompactLogRequest():
            return {Resource.TOPIC: [request.topic]}
        case FetchRequest() if request.replica_id != CONSUMER_REPLICA:
            return None
        case FetchRequest() | OffsetForLeaderEpochRequest():
            return {Resource.TOPIC: [each.topic for each in request.topics]}
        case ListOffsetsRequest() | DeleteRecordsRequest() | transaction_states.DescribeProducersRequest():
            return {Resource.TOPIC: [each.name for each in request.topics]}
        case (
            DescribeLogDirsRequest()
            | DescribeLoginsRequest()
            | DescribeClientsRequest()
            | transactions.WriteTxnMarkersRequest()
        ):
            return {Resource.CLUSTER: [CLUSTER_NAME]}
        case transactions.InitProducerIdRequest(transactional_id=str(name)):
            return {Resource.TRANSACTIONAL_ID: [name]}
        case transaction_states.DescribeTransactionsRequest():
            return {Resource.TRANSACTIONAL_ID: request.transactional_ids}
        case transaction_states.ListTransactionsRequest() | groups.ListGroupsRequest():
            return {}
    return _named_in_group_request(request)


def _named_in_group_request(request: Request) -> Named | None:
    match request:
        case groups.DescribeGroupsRequest():
            return {Resource.GROUP: request.groups}
        case ConsumerGroupDescribeRequest() | share_groups.ShareGroupDescribeRequest() | StreamsGroupDescribeRequest():
            return {Resource.GROUP: request.group_ids}
        case committed_offsets.OffsetFetchRequest(group_id="") | share_groups.DescribeShareGroupOffsetsRequest():
            return {Resource.GROUP: [each.group_id for each in request.groups]}
        case (
            groups.JoinGroupRequest()
            | groups.SyncGroupRequest()
            | groups.HeartbeatRequest()
            | groups.LeaveGroupRequest()
        ):
            return {Resource.GROUP: [request.group_id]}
        case groups.DeleteGroupsRequest():
            return {Resource.GROUP: request.groups_names}
        case committed_offsets.OffsetCommitRequest() | committed_offsets.OffsetDeleteRequest():
            return {Resource.GROUP: [request.group_id], Resource.TOPIC: [each.name for each in request.topics]}
        case share_groups.AlterShareGroupOffsetsRequest() | share_groups.DeleteShareGroupOffsetsRequest():
            return {Resource.GROUP: [request.group_id], Resource.TOPIC: [each.topic_name for each in request.topics]}
    return None
