"""DescribeGroups (API key 15): the state and the members of groups.

v3 adds authorized operations (KIP-430), v4 group instance ids (KIP-345), v5 is flexible. For an unknown group, v6
returns GROUP_ID_NOT_FOUND (KIP-1043), and older versions the state Dead. A tagged field of this project adds the recent
rebalances of a group (`group_history.py`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Protocol, TypeVar

from millstream.broker.event_loop.slices import Steps, collect
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import authorized_operations, split, visible
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.network.request import RequestContext
from millstream.broker.security import DESCRIBE_TOPIC, Resource
from millstream.broker.wire.group_history import HISTORY_TAG, history_field
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages import groups as messages

NOT_FOUND_MIN_VERSION = 6
DEAD = "Dead"
# The most groups of one request that get their history.
HISTORIES_MAX = 10


async def handle(
    services: Services, context: RequestContext, request: messages.DescribeGroupsRequest
) -> messages.DescribeGroupsResponse:
    async def describe_groups(group_ids: Sequence[str]) -> Sequence[messages.DescribedGroup]:
        described = await services.groups.administration.describe_groups(group_ids)
        for group in described if context.api_version >= NOT_FOUND_MIN_VERSION else ():
            if group.group_state == DEAD:
                group.error_code = ErrorCode.GROUP_ID_NOT_FOUND
                group.error_message = f"Group {group.group_id} not found."
        if HISTORY_TAG in dict(request.unknown_tagged_fields or ()):
            for group in described[:HISTORIES_MAX]:
                await _add_history(services, context, group)
        return described

    groups = await describe(
        services,
        context,
        request.groups,
        describe_groups,
        messages.DescribedGroup,
        include_authorized_operations=request.include_authorized_operations,
    )
    return messages.DescribeGroupsResponse(groups=groups)


async def _add_history(services: Services, context: RequestContext, group: messages.DescribedGroup) -> None:
    """Add the history, unless the group's protocol hides its members from the sender because of their topics."""
    found = await services.groups.administration.history_of(group.group_id)
    if found is not None:
        recent, topics = found
        named = [*{*topics, *(each.topic for each in recent.unchanged)}]
        permitted = set(await services.slices.run(visible(services, context, DESCRIBE_TOPIC, named, str)))
        if permitted >= topics:
            unchanged = tuple(each for each in recent.unchanged if each.topic in permitted)
            group.unknown_tagged_fields = history_field(replace(recent, unchanged=unchanged))


class DescribedGroup(Protocol):
    """A group in a response."""

    group_id: str
    error_code: int
    error_message: str | None
    authorized_operations: int


G = TypeVar("G", bound=DescribedGroup)


async def describe(
    services: Services,
    context: RequestContext,
    group_ids: Sequence[str],
    describe_groups: Callable[[Sequence[str]], Awaitable[Sequence[G]]],
    group_class: Callable[..., G],
    *,
    include_authorized_operations: bool,
    check_enabled: Callable[[Services], object] = lambda services: None,
) -> list[G]:
    """Describes groups of any protocol. There is an error for each one that the sender may not describe.

    `check_enabled` raises KafkaError if the protocol is switched off."""
    try:
        check_enabled(services)
    except KafkaError as error:
        code, message = error.code, error.message
        refused = (group_class(group_id=group_id, error_code=code, error_message=message) for group_id in group_ids)
        return await services.slices.run(collect(refused))

    def complete(groups: Sequence[G]) -> Steps[list[G]]:
        completed = []
        for group in groups:
            if include_authorized_operations and not group.error_code:
                group.authorized_operations = authorized_operations(services, context, Resource.GROUP, group.group_id)
            completed.append(group)
            yield
        return completed

    permission = permission_of(context.api_key, Resource.GROUP)
    permitted, denied = await services.slices.run(split(services, context, permission, group_ids, str))
    described = await services.slices.run(complete(await describe_groups(permitted)))
    return described + [group_class(group_id=group_id, error_code=error.code) for group_id, error in denied]
