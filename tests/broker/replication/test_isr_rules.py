"""Every replica that the controller may elect has all committed records."""

from __future__ import annotations

import pytest
from support.log.batches import batch
from support.scripted.peers import copied

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import offset_for_leader_epoch as epochs


def with_one_record(node):
    """Brokers 1 and 2 are in sync, and have committed a record."""
    orders = node.create("orders", isr=[1, 2])
    orders.produce(batch(b"a"))
    return orders, orders.follower(2, 1)


def test_replica_joins_only_with_all_committed_records(scripted_node):
    orders, _ = with_one_record(scripted_node())
    third = orders.follower(3, 0)
    orders.produce(batch(b"b"))
    orders.follower(2, 2)

    third.acknowledge(1)

    assert orders.assigned.isr == (1, 2)
    third.acknowledge(2)
    assert orders.assigned.isr == (1, 2, 3)


def test_replica_joins_only_with_all_records_that_an_earlier_leader_may_have_committed(scripted_node):
    orders, _ = with_one_record(scripted_node())
    orders.produce(batch(b"b"))
    orders.change(leader=1)

    third = orders.follower(3, 1)

    assert orders.assigned.isr == (1, 2)
    third.acknowledge(2)
    assert orders.assigned.isr == (1, 2, 3)


@pytest.mark.parametrize("is_fenced", [False, True])
def test_high_watermark_waits_for_a_proposed_replica_while_the_answer_is_missing(scripted_node, is_fenced):
    orders, second = with_one_record(scripted_node())
    orders.node.register(3, fenced=is_fenced)
    orders.node.hold_syncs("metadata")
    orders.follower(3, 1)

    produced = orders.produce(batch(b"b"))
    second.acknowledge(2)
    orders.node.run(2.1)

    assert produced.is_waiting != is_fenced


def test_high_watermark_waits_for_a_proposed_replica_after_the_request_has_timed_out(scripted_node):
    orders, second = with_one_record(scripted_node(is_separate=True))
    orders.node.lose_controller()
    orders.follower(3, 1)

    produced = orders.produce(batch(b"b"))
    for _ in range(12):
        second.acknowledge(2)
        orders.node.run(0.4)

    assert produced.is_waiting and orders.consume() == [b"a"]


def test_proposed_replica_does_not_count_towards_the_minimum(scripted_node):
    orders = scripted_node().create("orders", isr=[1])
    orders.node.hold_syncs("metadata")

    orders.follower(2)

    assert orders.produce(batch(b"a")).error is ErrorCode.NOT_ENOUGH_REPLICAS
    orders.node.release_syncs()
    assert orders.produce(batch(b"a")).is_waiting


def test_high_watermark_waits_for_a_lagging_replica_until_the_controller_has_removed_it(scripted_node):
    orders = scripted_node({"replica.lag.time.max.ms": "1000"}).create("orders")
    orders.node.hold_syncs("metadata")
    produced = orders.produce(batch(b"a"))
    orders.follower(2, 1)

    orders.node.run(1.6)

    assert produced.is_waiting
    orders.node.release_syncs()
    assert (produced.error, orders.assigned.isr) == (ErrorCode.NONE, (1, 2))


def test_replica_does_not_join_when_its_broker_has_restarted_since_it_caught_up(scripted_node):
    orders, second = with_one_record(scripted_node())
    third = orders.follower(3, 0)
    orders.node.hold_syncs("metadata")
    orders.node.register(3)

    third.acknowledge(1)
    orders.node.release_syncs()
    orders.node.run(0.6)

    assert orders.assigned.isr == (1, 2)
    produced = orders.produce(batch(b"b"))
    second.acknowledge(2)
    assert produced.error is ErrorCode.NONE


def test_leader_without_a_controller_acknowledges_nothing_that_a_successor_would_lack(scripted_node):
    node = scripted_node(is_separate=True)
    followed, alone = node.create("orders", isr=[1, 2]), node.create("payments", isr=[1], min_isr=1)
    second = followed.follower(2)

    node.lose_controller()
    for _ in range(9):
        second.poll()
        node.run(0.5)

    produced = followed.produce(batch(b"a"), acks=1)
    assert produced.is_waiting
    assert alone.produce(batch(b"a"), acks=1).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    second.acknowledge(1)
    assert produced.error is ErrorCode.NONE
    second.forget()
    node.run(0.5)
    assert followed.fetch().error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_leader_resets_no_consumer_that_is_ahead_while_it_may_have_a_successor(scripted_node):
    orders, _ = with_one_record(scripted_node(is_separate=True))
    assert orders.fetch(2).error is ErrorCode.OFFSET_OUT_OF_RANGE

    orders.node.lose_controller()
    orders.node.pause(5)

    assert orders.fetch(2).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert orders.consume() == [b"a"] and orders.consume(1) == []


def restart(node):
    node.run(0.2)  # for a checkpoint of the high watermarks
    node.kill()
    node.start()


def after_loss(scripted_node, loss):
    """The only in-sync replica has restarted."""
    node = scripted_node({"flush": "os", "replica.high.watermark.checkpoint.interval.ms": "100"})
    orders = node.create("orders", isr=[1], min_isr=1)
    orders.produce(batch(b"a"))
    node.run(0.2)
    node.kill()
    if loss == "records":
        node.disk.open(orders.segment_path()).truncate(0)
    elif loss == "directory":
        node.disk.remove_directory("data/orders-0")
    node.start()
    return orders


@pytest.mark.parametrize("loss", ["nothing", "records", "directory"])
def test_replica_that_has_lost_committed_records_does_not_lead_even_after_another_restart(scripted_node, loss):
    orders = after_loss(scripted_node, loss)
    assert (orders.fetch().error is ErrorCode.NONE) == (loss == "nothing")

    restart(orders.node)

    assert (orders.fetch().error is ErrorCode.NONE) == (loss == "nothing")


def test_replica_that_is_in_sync_again_after_a_loss_remembers_its_new_high_watermark(scripted_node):
    orders = after_loss(scripted_node, "records")
    orders.change(leader=2, isr=[2])
    orders.leader.respond(copied(0, b"a") + copied(1, b"b"), high_watermark=2)
    orders.change(isr=[1, 2])

    restart(orders.node)

    assert orders.consume() == [b"a", b"b"]


def test_stopping_follower_first_stores_what_its_leader_may_have_acknowledged(scripted_node):
    orders = scripted_node(is_separate=True).create("orders", leader=2)
    leader = orders.leader
    ends = epochs.OffsetForLeaderTopicResult(topic="orders", partitions=[epochs.EpochEndOffset(end_offset=1)])
    leader.handlers[epochs.OffsetForLeaderEpochRequest] = lambda _: epochs.OffsetForLeaderEpochResponse(topics=[ends])
    orders.node.lose_controller()

    orders.node.ask_to_stop()
    for _ in range(12):
        leader.respond()
        orders.node.run(1)

    leader.respond(copied(0, b"a"))
    assert leader.acknowledged == 1
    orders.node.run(1)
    assert not orders.node.is_running


def test_high_watermark_waits_for_a_new_in_sync_replica_before_the_metadata_names_it(scripted_node):
    orders = scripted_node(is_separate=True).create("orders", isr=[1])
    orders.node.hold_syncs("metadata")
    second = orders.follower(2)

    produced = orders.produce(batch(b"a"))

    assert orders.assigned.isr == (1, 2) and produced.is_waiting
    second.acknowledge(1)
    assert produced.error is ErrorCode.NONE


def test_high_watermark_waits_for_a_proposed_replica_when_the_controller_knows_a_newer_isr(scripted_node):
    orders = scripted_node(is_separate=True).create("orders", isr=[1], min_isr=1)
    second = orders.follower(2, current_leader_epoch=1)
    orders.node.hold_syncs("metadata")
    orders.change(isr=[1, 2])  # as after an earlier attempt whose response was lost

    second.fetch(0)

    assert orders.produce(batch(b"a")).is_waiting


@pytest.mark.parametrize(("min_isr", "isr"), [(1, (1,)), (2, (1, 2))])
def test_follower_that_cannot_store_records_leaves_early_unless_it_is_needed_for_the_minimum(
    scripted_node, min_isr, isr
):
    orders = scripted_node().create("orders", isr=[1, 2], min_isr=min_isr)
    orders.produce(batch(b"a"))
    second = orders.follower(2)

    for _ in range(10):
        second.fetch(0)
    orders.node.run(0.6)

    assert orders.assigned.isr == isr


def test_follower_that_stores_records_stays_in_sync_however_often_it_fetches(scripted_node):
    orders = scripted_node().create("orders", isr=[1, 2], min_isr=1)
    second = orders.follower(2)

    for _ in range(10):
        second.fetch(0)
    orders.node.run(0.6)

    assert orders.assigned.partition_epoch == 0


def test_high_watermark_waits_only_briefly_for_a_replica_that_is_about_to_join(scripted_node):
    orders = scripted_node().create("orders", isr=[1], min_isr=1)
    orders.produce(batch(b"a"))
    second = orders.follower(2)
    orders.produce(batch(b"b"))
    second.acknowledge(1)

    produced = orders.produce(batch(b"c"))

    assert produced.is_waiting
    orders.node.run(2.1)
    assert produced.error is ErrorCode.NONE


@pytest.mark.parametrize(("epoch", "error"), [(0, ErrorCode.NONE), (1, ErrorCode.NOT_LEADER_OR_FOLLOWER)])
def test_only_fetches_of_its_own_epoch_let_a_leader_go_on_without_a_controller(scripted_node, epoch, error):
    orders = scripted_node(is_separate=True).create("orders", replicas=[1, 2])
    second = orders.follower(2, current_leader_epoch=epoch)

    orders.node.lose_controller()
    for _ in range(9):
        second.poll()
        orders.node.run(0.5)

    assert orders.fetch().error is error


def test_sole_in_sync_replica_stops_leading_after_a_pause_that_outlasts_its_session(scripted_node):
    orders = scripted_node(is_separate=True).create("orders", isr=[1], min_isr=1)
    orders.node.lose_controller()

    orders.node.pause(4.5)

    assert orders.produce(batch(b"a"), acks=1).error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def lose_lease_and_fetch_again(orders):
    """Broker 2 returns with one record, after the node has stopped leading for lack of a controller."""
    orders.node.run(5)
    assert orders.fetch().error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    second = orders.follower(2, 1, current_leader_epoch=0)
    second.poll()
    orders.node.run(0.5)
    second.fetch(1, current_leader_epoch=0)
    return second


@pytest.mark.parametrize("is_proposed", [False, True])
def test_leader_that_regains_its_lease_still_waits_for_a_proposed_replica(scripted_node, is_proposed):
    orders, _ = with_one_record(scripted_node(is_separate=True))
    orders.node.lose_controller()
    if is_proposed:
        orders.follower(3, 1)
    second = lose_lease_and_fetch_again(orders)

    produced = orders.produce(batch(b"b"))
    second.acknowledge(2)

    assert produced.is_waiting == is_proposed
    assert orders.consume() == ([b"a"] if is_proposed else [b"a", b"b"])


def test_leader_does_not_resume_with_metadata_that_lacks_an_in_sync_replica(scripted_node):
    orders, _ = with_one_record(scripted_node(is_separate=True))
    orders.node.lose_metadata()
    orders.follower(3, 1)
    assert orders.assigned.isr == (1, 2, 3)
    orders.node.lose_controller()

    lose_lease_and_fetch_again(orders)

    assert orders.produce(batch(b"b")).error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_follower_that_lacks_uncommitted_records_joins_only_if_it_has_committed_others(scripted_node):
    orders = scripted_node().create("orders", isr=[1])
    orders.configure("min.insync.replicas", 2)
    orders.produce(batch(b"a"), acks=1)

    follower = orders.follower(2)
    follower.fetch(0, high_watermark=0)
    assert orders.assigned.isr == (1,)

    follower.fetch(0, high_watermark=1)
    assert orders.assigned.isr == (1, 2)
