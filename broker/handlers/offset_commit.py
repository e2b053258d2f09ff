"""OffsetCommit (API key 8): stores the offsets up to which a group has read.

v1 has a timestamp for each offset, v2 a retention time instead, which v5 removes (KIP-211). v6 adds leader epochs
(KIP-320), v7 static members (KIP-345), v8 is flexible, v9 accepts member epochs (KIP-848), v10 names topics by id
(KIP-516).

v0 is not served: its clients expect offsets in ZooKeeper, and send the request to any broker instead of the
coordinator.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from millstream.broker.event_loop.slices import Steps, count_elements
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import Deferred, HandlerResult, RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest, OffsetCommitResponse

GROUP_PERMISSION = permission_of(ApiKey.OFFSET_COMMIT, Resource.GROUP)
TOPIC_PERMISSION = permission_of(ApiKey.OFFSET_COMMIT, Resource.TOPIC)

TOPIC_ID_MIN_VERSION = 10


def handle(
    services: Services, context: RequestContext, request: OffsetCommitRequest
) -> HandlerResult[OffsetCommitResponse]:
    return services.slices.finish_or_run(_commit(services, context, request), count_elements(request.topics))


def _commit(
    services: Services, context: RequestContext, request: OffsetCommitRequest
) -> Steps[Deferred[OffsetCommitResponse]]:
    refusal, version = check(services, context, GROUP_PERMISSION, request.group_id), context.api_version
    commit = services.groups.offsets.begin_commit(request, version)
    yield from commit.read(partial(check_topic, services, context, refusal, version >= TOPIC_ID_MIN_VERSION))
    yield from commit.append()
    return commit


def check_topic(
    services: Services, context: RequestContext, refusal: ErrorCode, uses_topic_ids: bool, topic: Any
) -> tuple[int, ErrorCode]:
    """How many partitions of a request's topic may get offsets, and the error for all others.

    `refusal` is an error of the whole request, or NONE. Sets the name of a topic that is given by id."""
    image = services.metadata.image
    known = image.topics_by_id.get(topic.topic_id) if uses_topic_ids else image.topics_by_name.get(topic.name)
    if known is not None:
        topic.name = known.name
    elif uses_topic_ids:
        return 0, refusal or ErrorCode.UNKNOWN_TOPIC_ID
    if topic.name and not refusal:
        refusal = check(services, context, TOPIC_PERMISSION, topic.name)
    return 0 if refusal or known is None else len(known.partitions), refusal or ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
