"""A leader that may be replaced at any moment loses no record of acks=1."""

from __future__ import annotations

import errno

import pytest
from support.log.batches import batch

from millstream.protocol import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import REQUESTS


def handing_over(node, **options):
    """The node stops, and broker 2 lacks an acknowledged record."""
    orders = node.create("orders", isr=[1, 2], **options)
    assert orders.produce(batch(b"a"), acks=1).error is ErrorCode.NONE
    node.ask_to_stop()
    return orders


def test_acks_1_is_refused_in_a_handover_while_too_few_replicas_are_in_sync(scripted_node):
    orders = handing_over(scripted_node(), min_isr=3)

    assert orders.produce(batch(b"b"), acks=1).error is ErrorCode.NOT_ENOUGH_REPLICAS
    assert orders.stored() == [b"a"]


def test_acks_1_waits_for_the_in_sync_replicas_in_a_handover(scripted_node):
    orders = handing_over(scripted_node())

    produced = orders.produce(batch(b"b"), acks=1)

    assert produced.is_waiting
    orders.follower(2, 2)
    assert produced.error is ErrorCode.NONE


def test_acks_1_waits_for_the_in_sync_replicas_when_the_handover_begins_during_the_fsync(scripted_node):
    orders = scripted_node().create("orders")
    orders.produce(batch(b"a"), acks=1)
    orders.node.hold_syncs()
    produced = orders.produce(batch(b"b"), acks=1)

    orders.node.ask_to_stop()
    orders.node.release_syncs()

    assert produced.is_waiting


def test_acks_1_waits_for_the_in_sync_replicas_when_the_leader_is_elected_during_a_handover(scripted_node):
    node = handing_over(scripted_node()).node

    assert node.create("payments").produce(batch(b"a"), acks=1).is_waiting


@pytest.mark.parametrize("min_isr", [2, 3])
def test_leader_asks_to_be_replaced_only_when_the_successor_has_all_acknowledged_records(scripted_node, min_isr):
    orders = scripted_node().create("orders", isr=[1, 2], min_isr=min_isr)
    follower = orders.follower(2)
    orders.node.run(0.6)  # the partition becomes idle
    orders.produce(batch(b"a"), acks=1)

    orders.node.ask_to_stop()
    orders.node.run(0.5)

    assert not orders.node.image.brokers[1].in_controlled_shutdown
    follower.acknowledge(1)
    orders.node.run(0.5)
    assert orders.node.image.brokers[1].in_controlled_shutdown


def test_follower_that_does_not_copy_the_acknowledged_records_is_no_successor(scripted_node):
    orders = scripted_node().create("orders")
    orders.produce(batch(b"a"), acks=1)
    orders.follower(2, 0)
    orders.follower(3, 1)

    orders.node.ask_to_stop()
    orders.node.run(16)

    assert {2, 3}.intersection(orders.assigned.isr) == {3}


@pytest.mark.parametrize(("error", "gives_up"), [(errno.EIO, True), (errno.EMFILE, False), (errno.ENOMEM, False)])
def test_leader_gives_up_uncommitted_records_only_when_its_disk_keeps_failing_to_read_them(
    scripted_node, error, gives_up
):
    orders = scripted_node().create("orders", isr=[1, 2])
    orders.produce(batch(b"a"), acks=1)
    orders.node.disk.fail("read", error, path_part="orders-0", times=-1)
    follower = orders.follower(2, partition_max_bytes=1)
    follower.fetch(0, partition_max_bytes=1)
    assert orders.produce(batch(b"b"), acks=1).error is ErrorCode.NONE

    orders.node.run(1)
    follower.fetch(0, partition_max_bytes=1)

    assert follower.received == []
    assert (orders.produce(batch(b"c"), acks=1).error is not ErrorCode.NONE) == gives_up


def test_one_failed_read_does_not_end_the_wait_for_the_successor(scripted_node):
    orders = handing_over(scripted_node())
    orders.node.disk.fail("read", errno.EIO, path_part="orders-0")

    assert orders.follower(2, partition_max_bytes=1).error is ErrorCode.KAFKA_STORAGE_ERROR
    orders.node.run(0.5)

    assert not orders.node.image.brokers[1].in_controlled_shutdown


def test_preferred_election_waits_until_the_successor_has_all_acknowledged_records(scripted_node):
    orders = scripted_node().create("orders", replicas=[2, 1])
    orders.produce(batch(b"a"), acks=1)

    election = orders.node.send(REQUESTS[ApiKey.ELECT_LEADERS](topic_partitions=None, timeout_ms=30_000), 2)
    orders.node.run(2)

    assert election.is_waiting and orders.assigned.leader == 1
    assert orders.produce(batch(b"b"), acks=1).is_waiting
    orders.follower(2, 2)
    orders.node.run(1)
    assert not election.is_waiting


def test_waiting_producer_is_sent_away_when_its_leader_stops_without_a_successor(scripted_node):
    node = scripted_node()
    orders = node.create("orders")
    node.hold_syncs()
    produced = orders.produce(batch(b"a"))
    node.ask_to_stop()
    node.release_syncs()

    node.world.run_until(lambda: not node.is_running, within_s=30)
    node.run()

    assert produced.error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_leader_asks_to_be_replaced_only_when_a_proposed_replica_has_all_acknowledged_records(scripted_node):
    node = scripted_node()
    orders = node.create("orders", isr=[1, 2])
    node.hold_syncs("metadata")
    third = orders.follower(3)
    assert orders.produce(batch(b"a"), acks=1).error is ErrorCode.NONE
    orders.follower(2, 1)

    node.ask_to_stop()
    node.run(0.5)
    node.release_syncs()

    assert orders.assigned.isr == (1, 2, 3) and not node.image.brokers[1].in_controlled_shutdown
    third.acknowledge(1)
    node.run(0.5)
    assert node.image.brokers[1].in_controlled_shutdown
