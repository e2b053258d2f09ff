"""How a node that cannot serve a partition sends consumers to the leader, and the leader sends them to a follower."""

from __future__ import annotations

import errno

import pytest
from support.log.batches import batch
from support.scripted.peers import copied

from millstream.broker.fetching.replica_selection import RACK_AWARE_SELECTOR, REFERRAL_INTERVAL_MS
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic

SERVED, REFERRED, REFUSED = (ErrorCode.NONE, -1), (ErrorCode.NONE, 2), (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)


@pytest.fixture
def orders(scripted_node):
    """The node follows broker 2, and has one committed record."""
    orders = scripted_node().create("orders", leader=2)
    orders.leader.respond(copied(0, bytes(100_000)), high_watermark=1)
    return orders


def fetch(orders, offset=0, *, rack="south", epoch=-1, wait_ms=0, version=11, client=None):
    wanted = FetchPartition(fetch_offset=offset, current_leader_epoch=epoch, partition_max_bytes=1 << 20)
    topic = FetchTopic(topic=orders.topic, topic_id=orders.topic_id, partitions=[wanted])
    request = FetchRequest(max_wait_ms=wait_ms, min_bytes=1, rack_id=rack, topics=[topic])
    call = (client or orders.node.connect()).send(request, version)
    orders.node.run()
    return call


def outcome(call):
    [data] = call.response.responses[0].partitions
    return data.error_code, data.preferred_read_replica


def leave_the_isr(orders):
    orders.change(isr=[2, 3])


def remove_the_replica(orders):
    orders.change(replicas=[2, 3], isr=[2, 3])


def break_reads(orders):
    orders.node.disk.fail("read", errno.EIO, path_part="orders-0", times=-1)


def restart_with_an_offline_log(orders):
    leave_the_isr(orders)
    orders.node.kill()
    orders.node.disk.remove("data/orders-0/partition.metadata")
    orders.node.start()


@pytest.mark.parametrize("event", [leave_the_isr, remove_the_replica, break_reads, restart_with_an_offline_log])
def test_consumer_with_a_rack_is_referred_to_the_leader_when_its_follower_is_unreadable(orders, event):
    event(orders)

    assert outcome(fetch(orders)) == REFERRED
    assert outcome(fetch(orders, epoch=orders.assigned.leader_epoch, version=16)) == REFERRED
    error, replica = outcome(fetch(orders, rack=""))
    assert error and replica == -1


def test_waiting_consumer_is_referred_only_when_its_follower_leaves_the_isr(orders):
    assert outcome(fetch(orders)) == outcome(fetch(orders, 1)) == SERVED
    waiting = fetch(orders, 1, wait_ms=5000)

    leave_the_isr(orders)

    assert outcome(waiting) == REFERRED


def test_consumer_is_referred_when_its_follower_is_cut_off_from_the_leader(scripted_node):
    orders = scripted_node({"replica.lag.time.max.ms": "1000"}).create("orders", leader=2)
    orders.node.world.network.cut("node-1", "node-2")
    assert outcome(fetch(orders)) == SERVED

    orders.node.run(4)

    assert outcome(fetch(orders)) == REFERRED


def test_referral_waits_while_the_leader_may_send_the_consumer_back(orders):
    ahead = fetch(orders, 2, wait_ms=500)
    assert ahead.is_waiting

    orders.node.run(0.5)

    assert outcome(ahead) == REFERRED


def test_consumer_without_an_epoch_gets_an_error_when_it_ignores_a_referral(orders):
    leave_the_isr(orders)
    client = orders.node.connect()

    assert [outcome(fetch(orders, client=client)) for _ in range(3)] == [REFERRED, REFUSED, REFERRED]


def test_former_leader_refers_its_consumer_only_when_that_stays_after_an_error(scripted_node):
    orders = scripted_node().create("orders", leader=1)
    client = orders.node.connect()
    assert outcome(fetch(orders, client=client)) == SERVED

    orders.change(leader=2, isr=[2, 3])

    assert [outcome(fetch(orders, client=client)) for _ in range(2)] == [REFUSED, REFERRED]


def test_referral_is_repeated_when_its_response_had_an_error(orders):
    led, client = orders.node.create("led", leader=1), orders.node.connect()
    topics = [FetchTopic(topic=each.topic, partitions=[FetchPartition()]) for each in (orders, led)]

    def outcomes():
        call = client.send(FetchRequest(rack_id="south", topics=topics), 11)
        orders.node.run()
        found = {topic.topic: topic.partitions[0] for topic in call.response.responses}
        return [(found[name].error_code, found[name].preferred_read_replica) for name in ("orders", "led")]

    assert outcomes() == [SERVED, SERVED]
    leave_the_isr(orders)
    led.change(leader=2, isr=[2, 3])

    assert [outcomes(), outcomes()] == [[REFERRED, REFUSED], [REFERRED, REFERRED]]


@pytest.mark.parametrize(("leader", "epoch"), [(3, 0), (-1, -1)])
def test_consumer_is_not_referred_when_it_cannot_know_a_leader(orders, leader, epoch):
    orders.change(replicas=[2, 3], isr=[2, 3], leader=leader)

    assert outcome(fetch(orders, epoch=epoch)) == REFUSED


def test_new_leader_is_named_only_in_versions_that_have_its_address(orders):
    orders.change(leader=3)

    for version, leader, addresses in ((12, -1, []), (15, -1, []), (16, 3, ["node-3"])):
        response = fetch(orders, epoch=0, version=version).response
        [data] = response.responses[0].partitions
        assert (data.error_code, data.current_leader.leader_id) == (ErrorCode.FENCED_LEADER_EPOCH, leader)
        assert [each.host for each in response.node_endpoints] == addresses


def led_topics(scripted_node, *names):
    """The node leads these topics, which have one committed record. Broker 2 follows in the consumer's rack."""
    node = scripted_node({"replica.selector.class": RACK_AWARE_SELECTOR})
    node.register(2, rack="south")
    topics = [node.create(name, replicas=(1, 2)) for name in names]
    for topic in topics:
        topic.produce(batch(b"value"), acks=1)
        topic.follower(2, 1)
    return topics


@pytest.mark.parametrize("version", [11, 16])
def test_leader_serves_a_consumer_that_ignores_its_referral_and_refers_it_again_later(scripted_node, version):
    [orders] = led_topics(scripted_node, "orders")
    client = orders.node.connect()
    assert outcome(fetch(orders, client=client, version=version)) == REFERRED

    returned = fetch(orders, client=client, version=version)
    assert outcome(returned) == SERVED
    assert returned.response.responses[0].partitions[0].records
    at_end = fetch(orders, 1, client=client, version=version, wait_ms=REFERRAL_INTERVAL_MS)
    assert at_end.is_waiting

    orders.node.run(REFERRAL_INTERVAL_MS / 1000)

    assert outcome(at_end) == SERVED
    assert outcome(fetch(orders, 1, client=client, version=version)) == REFERRED


def test_referral_delays_no_referral_of_another_partition_or_connection(scripted_node):
    orders, payments = led_topics(scripted_node, "orders", "payments")
    client = orders.node.connect()
    assert outcome(fetch(orders, client=client)) == REFERRED

    assert outcome(fetch(payments, client=client)) == REFERRED
    assert outcome(fetch(orders)) == REFERRED
    assert outcome(fetch(orders, client=client)) == SERVED
