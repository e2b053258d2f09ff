"""A failed replica is copied again. The copy only adds, and consumers go to the leader meanwhile."""

from __future__ import annotations

import errno

import pytest
from support.scripted.peers import copied

from millstream.broker.cluster import storage_failures
from millstream.broker.health.findings import Kind
from millstream.protocol.errors import ErrorCode

A, B, C = (copied(offset, bytes([offset]) * 100_000) for offset in range(3))
MIB = 1 << 20


@pytest.fixture
def orders(scripted_node, monkeypatch):
    """The node follows broker 2, and has three committed records."""
    monkeypatch.setattr(storage_failures, "NEW_COPY_MS", 500)
    orders = scripted_node().create("orders", leader=2)
    orders.leader.respond(A + B + C, high_watermark=3)
    return orders


def take_offline(orders, free_bytes=100 * MIB):
    orders.change(isr=[2, 3])
    orders.node.kill()
    orders.node.disk.remove("data/orders-0/partition.metadata")
    orders.node.leave_free(free_bytes)
    orders.node.start()
    orders.node.run(2.5)


def former(orders):
    return [name for name in orders.node.disk.list("data") if name.endswith("-stray")]


def catch_up(orders, records):
    orders.leader.respond(records, high_watermark=3)
    orders.change(isr=[1, 2, 3])
    orders.node.run(2.5)


def test_eligible_replica_is_not_emptied(orders):
    orders.change(isr=[2])
    orders.node.disk.remove("data/orders-0/partition.metadata")

    orders.node.run(4)

    assert 1 in orders.assigned.eligible_replicas and len(orders.stored()) == 3
    orders.change(isr=[2, 3])
    orders.node.run(1.5)
    assert not orders.stored()


def test_former_directory_is_deleted_when_the_copy_has_its_records_also_after_a_restart(orders):
    take_offline(orders)
    orders.leader.respond(A, high_watermark=3)
    orders.node.kill()
    orders.node.start()
    orders.node.run(1.5)
    assert former(orders)[0] in orders.node.findings()[Kind.LEFTOVER_FILES]

    catch_up(orders, B + C)

    assert not former(orders) and not orders.node.findings()


def test_former_directory_stays_in_health_when_the_copy_lacks_one_of_its_records(orders):
    take_offline(orders)

    catch_up(orders, A + C)

    [name] = former(orders)
    assert f"{name}, which may have records" in orders.node.findings()[Kind.LEFTOVER_FILES]
    orders.node.disk.remove_directory(f"data/{name}")
    orders.node.run(1.5)
    assert not orders.node.findings()


def test_copy_waits_for_room_and_deletes_nothing(orders):
    take_offline(orders, free_bytes=300_000)

    assert "orders-0 (needs" in orders.node.findings()[Kind.COPY_WAITS]
    assert orders.node.disk.size(orders.segment_path()) == len(A + B + C)
    assert orders.fetch().error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    orders.node.leave_free(100 * MIB)
    orders.node.run(2.5)
    assert set(orders.node.findings()) == {Kind.LEFTOVER_FILES}


def test_copy_pauses_before_it_fills_the_disk(orders):
    take_offline(orders)
    orders.node.disk.total_bytes = lambda path: 200 * MIB
    orders.node.leave_free(10 * MIB)

    orders.leader.respond(A, high_watermark=3)

    assert not orders.stored() and Kind.DISK_FULL not in orders.node.findings()
    orders.node.leave_free(11 * MIB)
    orders.leader.respond(A, high_watermark=3)
    assert len(orders.stored()) == 1


def test_copies_end_when_each_one_fails(orders):
    take_offline(orders)

    for _ in range(2):
        orders.leader.respond(A, high_watermark=3)
        orders.node.disk.remove("data/orders-0/partition.metadata")
        orders.node.run(3.5)

    assert "earlier copies have failed)" in orders.node.findings()[Kind.COPY_WAITS]


# --- consumers ---


def test_follower_sends_consumers_to_the_leader_while_it_is_out_of_sync(orders):
    orders.change(isr=[2, 3])
    assert orders.fetch(3).error is ErrorCode.NOT_LEADER_OR_FOLLOWER

    orders.change(isr=[1, 2, 3])
    assert len(orders.consume()) == 3


def test_follower_that_is_behind_a_consumer_does_not_reset_it(orders):
    assert orders.fetch(4).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert orders.fetch(3, last_fetched_epoch=1).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert orders.consume(3, last_fetched_epoch=0) == []


def test_follower_sends_consumers_to_the_leader_when_its_log_has_failed(orders):
    orders.configure("min.insync.replicas", 3)
    orders.node.disk.remove("data/orders-0/partition.metadata")
    orders.node.run(1.5)
    assert 1 in orders.assigned.isr

    assert orders.fetch(3).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert len(orders.consume()) == 3, "the leader would send a consumer of this rack back"
    orders.node.disk.fail("read", errno.EIO, path_part="orders-0", times=-1)
    assert orders.fetch().error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_follower_sends_consumers_to_the_leader_while_it_is_stalled(scripted_node):
    orders = scripted_node({"replica.lag.time.max.ms": "1000"}).create("orders", leader=2)
    orders.node.hold_syncs()
    orders.leader.respond(A, high_watermark=0)
    orders.node.run(2.5)
    assert orders.fetch().error is ErrorCode.NOT_LEADER_OR_FOLLOWER

    orders.node.release_syncs()
    orders.leader.respond(B, high_watermark=2)
    orders.node.run(0.7)
    assert len(orders.consume()) == 2
