"""The list of groups as HTML."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from millstream.broker.extensions.console.groups.group_members import describe_groups
from millstream.broker.extensions.console.groups.group_pages import group_page, groups_page
from millstream.broker.extensions.console.groups.group_views import GroupCauses, GroupList, GroupView, LagView
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.protocol import Request
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.groups import DescribedGroup, DescribeGroupsResponse


def test_list_of_groups_stays_small_when_each_node_has_many() -> None:
    lag = LagView("orders-of-the-warehouse", 0, 1, 2, 1, 5.0, None)
    groups = [
        GroupView(f"group-{number}" * 4, "Empty", 1, [], [lag], 1, 1, 5.0, "classic", None) for number in range(600)
    ]

    page = groups_page(GroupList(groups), text="")

    assert "The first 200 of 600 groups." in page
    assert len(page.encode()) < 200_000


def test_page_of_a_group_shows_the_partitions_that_lag_most() -> None:
    partitions = [LagView("orders", number, 0, number, number, 1.0, None) for number in range(3000)]
    group = GroupView("billing", "Empty", 1, [], partitions, 1, 1, 1.0, "classic", None)

    page = group_page(group, GroupCauses(), [])

    assert page.index(">2,999<") < page.index(">2,800<")
    assert ">2,799<" not in page
    assert "The 200 partitions with the highest lag, of 3,000." in page
    assert len(page.encode()) < 200_000


class StartingNode(PeerConnection):
    """Answers as a node that still loads its groups."""

    async def send(self, request: Request, response_type: type[Any], **_: Any) -> Any:
        loading = DescribedGroup(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, group_id="billing")
        return DescribeGroupsResponse(groups=[loading])


def test_group_is_not_called_missing_while_its_node_loads_it() -> None:
    async def describe() -> None:
        peer = StartingNode(lambda: None, client_id="console", loop=asyncio.get_running_loop())
        await describe_groups(peer, ["billing"])

    with pytest.raises(PeerUnreachable, match="still loads them"):
        asyncio.run(describe())
