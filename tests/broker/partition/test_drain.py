"""In a planned handover, a batch is either acknowledged or not stored, so that a retry cannot repeat it."""

from __future__ import annotations

import logging

import pytest
from support.log.batches import batch

from millstream.broker.partition.drain import HOLD_MS_MAX, Drain, logger
from millstream.protocol import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import REQUESTS, produce
from millstream.protocol.records import Compression

NOT_LEADER = ErrorCode.NOT_LEADER_OR_FOLLOWER
# In this time, the response to a heartbeat tells the leader what the controller wants.
HEARTBEAT_S = 0.3


@pytest.fixture
def warnings(caplog, monkeypatch):
    """A scripted node keeps its log from `caplog`."""
    caplog.set_level(logging.WARNING, logger.name)
    monkeypatch.setattr(logger, "handlers", [caplog.handler])
    return caplog


def elect(node, timeout_ms=30_000):
    election = node.send(REQUESTS[ApiKey.ELECT_LEADERS](topic_partitions=None, timeout_ms=timeout_ms), 2)
    node.run(HEARTBEAT_S)
    return election


def request_of(*batches, acks=-1):
    """Each of `batches` is a partition and its records."""
    data = [
        produce.TopicProduceData(name=each.topic, partition_data=[produce.PartitionProduceData(records=records)])
        for each, records in batches
    ]
    return produce.ProduceRequest(acks=acks, timeout_ms=30_000, topic_data=data)


def errors_of(call):
    return [ErrorCode(topic.partition_responses[0].error_code) for topic in call.response.responses]


class Draining:
    """Broker 2 is to take over `orders`. It lacks the record of the request `earlier`."""

    def __init__(self, node, *, acks=-1, begin=elect):
        self.node, self.orders = node, node.create("orders", replicas=[2, 1])
        self.staying = node.create("staying", replicas=[1, 3])
        self.follower = self.orders.follower(2)
        node.hold_syncs()
        self.earlier = self.orders.produce(batch(b"earlier"), acks=acks)
        self.request = begin(node)
        node.release_syncs()

    def finish(self):
        self.follower.acknowledge(1)


@pytest.mark.parametrize("acks", [1, -1])
def test_earlier_batch_is_acknowledged_and_a_later_one_is_refused_without_being_stored(scripted_node, acks):
    drain = Draining(scripted_node(), acks=acks)
    later = drain.orders.produce(batch(b"later"), acks=acks)
    assert drain.earlier.is_waiting and later.is_waiting and drain.orders.assigned.leader == 1

    drain.finish()

    assert (drain.earlier.error, later.error) == (ErrorCode.NONE, NOT_LEADER)
    assert drain.orders.assigned.leader == 2 and drain.orders.stored() == [b"earlier"]


def test_refusal_of_a_held_batch_names_the_new_leader(scripted_node):
    drain = Draining(scripted_node())
    later = drain.node.send(request_of((drain.orders, batch(b"later"))), 12)

    drain.finish()

    assert later.response.responses[0].partition_responses[0].current_leader.leader_id == 2


def test_stopping_leader_drains_before_it_asks_to_be_replaced(scripted_node):
    drain = Draining(scripted_node(), begin=lambda node: node.ask_to_stop())
    drain.orders.produce(batch(b"later"))
    drain.node.run(2)
    assert not drain.node.image.brokers[1].in_controlled_shutdown

    drain.finish()
    drain.node.run(HEARTBEAT_S)

    assert drain.earlier.error is ErrorCode.NONE and drain.orders.stored() == [b"earlier"]
    assert drain.node.image.brokers[1].in_controlled_shutdown


def test_stopping_leader_holds_no_batch_of_a_partition_without_a_successor(scripted_node):
    node = scripted_node()
    single = node.create("single", replicas=[1], min_isr=1)
    Draining(node, begin=lambda node: node.ask_to_stop())

    assert single.produce(batch(b"a")).error is ErrorCode.NONE


def test_partition_that_stays_is_not_held_and_does_not_delay_the_handover(scripted_node):
    drain = Draining(scripted_node())
    both = drain.node.send(request_of((drain.orders, batch(b"held")), (drain.staying, batch(b"a"))), 9)
    drain.staying.produce(batch(bytes(2_000_000), compression=Compression.GZIP))
    assert len(drain.staying.stored()) == 2

    drain.finish()

    assert drain.orders.assigned.leader == 2 and both.is_waiting
    drain.staying.follower(3, 2)
    assert errors_of(both) == [NOT_LEADER, ErrorCode.NONE]


def test_large_batch_is_held_too(scripted_node):
    drain = Draining(scripted_node())
    large = drain.orders.produce(batch(bytes(2_000_000), compression=Compression.GZIP))

    drain.finish()

    assert large.error is NOT_LEADER and drain.orders.stored() == [b"earlier"]


def test_markers_and_batches_without_a_response_neither_wait_nor_delay_the_handover(scripted_node):
    drain = Draining(scripted_node())
    drain.orders.produce(batch(b"acks=0"), acks=0)
    drain.orders.write_marker(7, commits=True)
    assert len(drain.node.stored("orders")) == 3

    drain.finish()

    assert drain.orders.assigned.leader == 2


def test_acks_1_does_not_wait_for_a_later_marker(scripted_node):
    node = scripted_node()
    orders = node.create("orders", replicas=[2, 1])
    follower = orders.follower(2)
    node.hold_syncs()
    earlier = orders.produce(batch(b"earlier"), acks=1)
    elect(node)
    orders.write_marker(7, commits=True)
    node.release_syncs()

    follower.acknowledge(1)

    assert earlier.error is ErrorCode.NONE and orders.assigned.leader == 2


def test_held_batches_are_appended_in_order_when_the_handover_is_cancelled(scripted_node):
    drain = Draining(scripted_node(), begin=lambda node: elect(node, timeout_ms=1000))
    client = drain.node.connect()
    calls = [client.send(request_of((drain.orders, batch(b"%d" % number))), 9) for number in range(3)]
    drain.node.run()
    assert drain.orders.stored() == [b"earlier"]

    drain.node.run(1)

    assert drain.orders.stored() == [b"earlier", b"0", b"1", b"2"]
    drain.follower.acknowledge(4)
    assert [errors_of(each) for each in calls] == [[ErrorCode.NONE]] * 3
    drain.node.run(0.25)  # the next tick notices that the follower is no longer silent
    assert drain.orders.produce(batch(b"alone"), acks=1).error is ErrorCode.NONE


def test_handover_lasts_until_the_commit_of_an_election_that_has_timed_out(scripted_node):
    node = scripted_node()
    orders = node.create("orders", replicas=[2, 1])
    node.hold_syncs("metadata")
    elect(node, timeout_ms=500)
    node.run(1)

    produced = orders.produce(batch(b"a"), acks=1)
    node.release_syncs()

    assert produced.error is NOT_LEADER and orders.stored() == []


def test_slow_follower_does_not_end_the_hold(scripted_node, warnings):
    drain = Draining(scripted_node())
    later = drain.orders.produce(batch(b"later"))

    drain.node.run(HOLD_MS_MAX / 1000 - 0.75)
    drain.finish()

    assert (drain.earlier.error, later.error) == (ErrorCode.NONE, NOT_LEADER)
    assert drain.orders.stored() == [b"earlier"] and not warnings.text


def test_slow_follower_and_slow_controller_together_do_not_end_the_hold(scripted_node):
    drain = Draining(scripted_node())
    later = drain.orders.produce(batch(b"later"))
    drain.node.run(HOLD_MS_MAX / 1000 - 1)
    drain.node.hold_syncs("metadata")
    drain.finish()

    drain.node.run(HOLD_MS_MAX / 1000 - 1)
    drain.node.release_syncs()

    assert later.error is NOT_LEADER and drain.orders.stored() == [b"earlier"]


def test_follower_that_hangs_ends_the_hold_but_not_the_handover(scripted_node, warnings):
    drain = Draining(scripted_node())

    drain.node.run(HOLD_MS_MAX / 1000 + HEARTBEAT_S)

    assert drain.earlier.error is NOT_LEADER and drain.orders.assigned.leader == 2
    assert "orders-0 takes more than 3 s" in warnings.text


def test_controller_that_hangs_ends_the_hold_and_acks_1_still_needs_the_follower(scripted_node):
    drain = Draining(scripted_node())
    later = drain.orders.produce(batch(b"later"), acks=1)
    drain.node.hold_syncs("metadata")
    drain.finish()

    drain.node.run(HOLD_MS_MAX / 1000 + HEARTBEAT_S)

    assert drain.orders.stored() == [b"earlier", b"later"] and later.is_waiting
    drain.follower.acknowledge(2)
    assert later.error is ErrorCode.NONE


def test_hold_begins_only_when_the_followers_have_copied_their_backlog(scripted_node):
    node = scripted_node()
    orders = node.create("orders", replicas=[2, 1])
    follower = orders.follower(2)
    orders.produce(batch(b"backlog"), acks=1)
    elect(node)
    node.run(2 * HOLD_MS_MAX / 1000)
    earlier = orders.produce(batch(b"earlier"), acks=1)

    follower.acknowledge(1)
    later = orders.produce(batch(b"later"), acks=1)
    follower.acknowledge(2)

    assert (earlier.error, later.error) == (ErrorCode.NONE, NOT_LEADER)
    assert orders.stored() == [b"backlog", b"earlier"]


def test_second_election_needs_a_drain_of_its_own(scripted_node):
    node = scripted_node()
    first, second = node.create("first", replicas=[2, 1]), node.create("second", replicas=[1, 2])
    follower = second.follower(2)
    node.hold_syncs("metadata")
    elect(node)
    earlier = second.produce(batch(b"earlier"))
    second.change(replicas=[2, 1])

    elect(node)
    node.release_syncs()

    assert (first.assigned.leader, second.assigned.leader) == (2, 1)
    follower.acknowledge(1)
    assert earlier.error is ErrorCode.NONE and second.assigned.leader == 2


def test_hold_that_has_expired_begins_again_only_for_another_attempt(scripted_node):
    node = scripted_node()
    node.create("orders")
    table = node.services.partitions
    partition, drain = table.find("orders", 0), Drain(table, lambda: None)
    table.set_provisional(True)
    drain.begin({partition.key})
    drain.tick(HOLD_MS_MAX + 1)

    drain.begin({partition.key})
    assert not partition.holds(-1)
    drain.begin(frozenset())
    drain.begin({partition.key})
    assert partition.holds(-1)


def test_leader_that_has_drained_does_not_wait_for_another_leader(scripted_node):
    node = scripted_node()
    other = node.create("other", leader=3, replicas=[2, 3])
    drain = Draining(node)

    drain.finish()

    assert drain.request.is_waiting and (drain.orders.assigned.leader, other.assigned.leader) == (2, 3)


def test_held_batches_end_with_their_topic(scripted_node):
    drain = Draining(scripted_node())
    later = drain.orders.produce(batch(b"later"))

    drain.orders.delete_topic()

    assert later.error is NOT_LEADER


def test_held_requests_count_against_the_memory_for_requests(scripted_node):
    drain = Draining(scripted_node())
    before = drain.node.request_bytes

    drain.orders.produce(batch(bytes(500_000)))

    assert drain.node.request_bytes > before + 500_000
    drain.finish()
    assert drain.node.request_bytes <= before
