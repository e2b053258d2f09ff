"""A leader that wakes up from a pause may have been replaced, or all nodes may have paused."""

from __future__ import annotations

import pytest

from millstream.protocol.errors import ErrorCode


@pytest.fixture
def orders(scripted_node):
    node = scripted_node(is_separate=True)
    node.create("__consumer_offsets", configs={"cleanup.policy": "compact"})
    node.run(1)
    return node.create("orders")


@pytest.mark.parametrize("pause_s", [4, 60])
def test_leader_that_wakes_up_cut_off_reports_no_offsets_and_resigns(orders, pause_s):
    orders.node.lose_controller()

    orders.node.pause(pause_s)

    assert orders.latest_offset().error is ErrorCode.OFFSET_NOT_AVAILABLE
    assert orders.fetch_offset().error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    orders.node.run(0.4)
    assert orders.latest_offset().error is orders.fetch().error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert orders.fetch_offset().error is ErrorCode.NOT_COORDINATOR


def test_pause_within_the_session_neither_withholds_offsets_nor_extends_the_session(orders):
    orders.node.lose_controller()

    orders.node.pause(3)

    assert orders.latest_offset().error is orders.fetch_offset().error is ErrorCode.NONE
    orders.node.run(1.5)
    assert orders.latest_offset().error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_leader_reports_offsets_again_when_a_follower_has_confirmed_it(scripted_node):
    orders = scripted_node(is_separate=True).create("orders", replicas=[1, 2])
    follower = orders.follower(2, current_leader_epoch=0)
    orders.node.run(1)
    orders.node.lose_controller()
    follower.poll()
    orders.node.pause(60)

    for _ in range(12):
        follower.poll()
        assert orders.fetch().error is ErrorCode.NONE

    assert orders.latest_offset().error is ErrorCode.NONE


def test_only_broker_reports_offsets_at_once_after_a_pause(scripted_node):
    orders = scripted_node(peers=()).create("orders", replicas=[1], min_isr=1)
    orders.node.run(1)

    orders.node.pause(60)

    assert orders.latest_offset().error is ErrorCode.NONE
