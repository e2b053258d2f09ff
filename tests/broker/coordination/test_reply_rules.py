"""Clients see only the committed state of a coordinator."""

from __future__ import annotations

import errno

import pytest

from millstream.protocol.errors import ErrorCode


@pytest.fixture
def offsets(scripted_node):
    return scripted_node().create("__consumer_offsets", isr=[1, 2], configs={"cleanup.policy": "compact"})


@pytest.fixture
def orders(offsets):
    return offsets.node.create("orders")


def test_commit_releases_only_the_replies_whose_records_it_covers(offsets, orders):
    first = orders.commit_offset(10)
    end_offset = len(offsets.stored())
    second, read = orders.commit_offset(20), orders.fetch_offset()
    assert first.is_waiting

    follower = offsets.follower(2, end_offset)

    assert first.error is ErrorCode.NONE and second.is_waiting and read.is_waiting
    follower.acknowledge(end_offset + 1)
    assert second.error is ErrorCode.NONE and read.response.committed_offset == 20


def test_offset_is_neither_acknowledged_nor_shown_while_too_few_replicas_are_in_sync(offsets, orders):
    committed = orders.commit_offset(10)

    offsets.change(isr=[1])
    refused, read = orders.commit_offset(20), orders.fetch_offset()

    assert committed.error is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert read.is_waiting
    offsets.follower(2, len(offsets.stored()))
    assert refused.error is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert orders.fetch_offset().response.committed_offset == 10


def test_offset_that_the_next_leader_lacks_is_neither_acknowledged_nor_remembered(offsets, orders):
    orders.commit_offset(10)
    end_offset = len(offsets.stored())
    offsets.follower(2, end_offset)
    lost = orders.commit_offset(20)

    offsets.change(leader=2)
    offsets.leader.respond(diverges_at=(0, end_offset))

    assert lost.error is orders.fetch_offset().error is ErrorCode.NOT_COORDINATOR
    offsets.change(leader=1)
    assert orders.fetch_offset().response.committed_offset == 10


def test_idle_coordinator_stops_answering_when_another_node_leads(offsets, orders):
    offsets.change(leader=2)

    assert orders.fetch_offset().error is ErrorCode.NOT_COORDINATOR


def test_new_coordinator_answers_only_when_its_whole_log_is_committed(offsets, orders):
    orders.commit_offset(10)

    offsets.change(leader=1)

    assert orders.fetch_offset().error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    offsets.follower(2, len(offsets.stored()))
    assert orders.fetch_offset().response.committed_offset == 10


def test_offset_that_the_disk_refused_is_neither_acknowledged_nor_remembered(offsets, orders):
    orders.commit_offset(10)
    offsets.follower(2, len(offsets.stored()))
    offsets.node.disk.fail("write", errno.ENOSPC, path_part=".log")

    assert orders.commit_offset(20).error is ErrorCode.NOT_COORDINATOR

    offsets.node.run(0.6)
    assert orders.fetch_offset().response.committed_offset == 10
