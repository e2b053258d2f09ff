"""The handlers of DescribeGroups, ListGroups and DeleteGroups, in every version."""

from __future__ import annotations

import pytest
from support.groups.requests import commit_request, join_request

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.groups import (
    DeleteGroupsRequest,
    DescribeGroupsRequest,
    ListGroupsRequest,
    SyncGroupRequest,
)


def stable_group(node):
    member_id = node.call(join_request(), 0).member_id
    node.call(SyncGroupRequest(group_id="g", generation_id=1, member_id=member_id), 0)


@pytest.mark.parametrize("version", range(7))
def test_describe_of_an_unknown_group_returns_dead_and_since_v6_an_error(node, version: int) -> None:
    request = DescribeGroupsRequest(groups=["nobody"], include_authorized_operations=version >= 3)
    (group,) = node.call(request, version).groups
    assert group.group_state == "Dead"
    assert group.error_code == (ErrorCode.GROUP_ID_NOT_FOUND if version >= 6 else ErrorCode.NONE)
    assert (group.error_message is not None) == (version >= 6)


@pytest.mark.parametrize("version", range(7))
def test_describe_groups_works_in_every_version(node, version: int) -> None:
    stable_group(node)
    request = DescribeGroupsRequest(groups=["g"], include_authorized_operations=version >= 3)
    (group,) = node.call(request, version).groups
    assert (group.group_state, group.protocol_data, len(group.members)) == ("Stable", "range", 1)
    # READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS, ALTER_CONFIGS
    assert group.authorized_operations == (0b1101_0100_1000 if version >= 3 else -0x8000_0000)


@pytest.mark.parametrize("version", range(6))
def test_list_groups_works_in_every_version(node, version: int) -> None:
    stable_group(node)
    (group,) = node.call(ListGroupsRequest(), version).groups
    assert (group.group_id, group.protocol_type) == ("g", "consumer")
    assert group.group_state == ("Stable" if version >= 4 else "")
    assert group.group_type == ("classic" if version >= 5 else "")


@pytest.mark.parametrize("version", range(4))
def test_delete_groups_works_in_every_version(node, version: int) -> None:
    node.call(commit_request(7, 0), 9)
    response = node.call(DeleteGroupsRequest(groups_names=["g", "nobody"]), version)
    assert {result.group_id: result.error_code for result in response.results} == {
        "g": ErrorCode.NONE,
        "nobody": ErrorCode.GROUP_ID_NOT_FOUND,
    }
