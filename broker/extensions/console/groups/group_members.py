"""The members of groups and their partitions, in the same form for all group protocols."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from millstream.broker.client.group_members import NEWER_PROTOCOLS, Member, classic_members_of, members_of
from millstream.broker.handler_support.end_offsets import TIMEOUT_MS
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.groups import CLASSIC_PROTOCOL, DescribeGroupsRequest, DescribeGroupsResponse

# From version 6 on, a group that does not exist is an error instead of the state "Dead".
DESCRIBE_GROUPS_VERSION = 5
# The version of the requests that describe groups of the newer protocols.
DESCRIBE_VERSION = 1
DOES_NOT_EXIST = "Dead"


@dataclass(frozen=True, slots=True)
class GroupMembers:
    """The state and members of a group. `group_type` has the same values as `Member.protocol`."""

    group_type: str
    state: str
    members: Sequence[Member]


# Stands for a group with topics that the visitor may not describe. The protocol hides its state and its members.
HIDDEN = GroupMembers("", "", ())


async def describe_groups(peer: PeerConnection, names: Sequence[str]) -> Mapping[str, GroupMembers]:
    """The groups that this node coordinates. Raises PeerUnreachable.

    Unlike the client's `describe_group`, it needs one request for all classic groups."""
    request = DescribeGroupsRequest(groups=list(names))
    classic = await peer.send(request, DescribeGroupsResponse, version=DESCRIBE_GROUPS_VERSION, timeout_ms=TIMEOUT_MS)
    found = {
        group.group_id: GroupMembers(CLASSIC_PROTOCOL, group.group_state, classic_members_of(group))
        for group in classic.groups
        if not group.error_code and group.group_state != DOES_NOT_EXIST
    }
    # The groups that DescribeGroups did not find may use newer protocols. Describe them one at a time: each member
    # lists all its topics or tasks, so a response for many groups would take too long to decode.
    for name in [name for name in names if name not in found]:
        described = await _describe_newer(peer, name)
        if described is not None:
            found[name] = described
    if not found and any(group.error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS for group in classic.groups):
        # Report the loading coordinator. An empty result would make the page say that there is no such group.
        raise PeerUnreachable("it has just started, and still loads them. Try again in a moment")
    return found


async def _describe_newer(peer: PeerConnection, name: str) -> GroupMembers | None:
    for protocol, _, request, response_type in NEWER_PROTOCOLS:
        response: Any = await peer.send(
            request(group_ids=[name]), response_type, version=DESCRIBE_VERSION, timeout_ms=TIMEOUT_MS
        )
        [group] = response.groups
        if group.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            return HIDDEN
        if not group.error_code:
            return GroupMembers(protocol, group.group_state, members_of(group, protocol))
    return None
