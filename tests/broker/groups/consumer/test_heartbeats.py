"""Members of a consumer group (KIP-848) join, share partitions and leave, as in Apache Kafka 4.3."""

from __future__ import annotations

import pytest
from support.groups import GroupWorld
from support.groups.heartbeats import (
    JOIN,
    LEAVE_FOR_NOW,
    REBALANCE_TIMEOUT_MS,
    HeartbeatClient,
    consumer_group,
    send_heartbeat,
    settle,
)
from support.groups.loop import LoopClock
from support.groups.world import START_MS

from millstream.broker.groups.common.reconciliation import ReconcilingGroupState
from millstream.protocol.errors import ErrorCode

SESSION_TIMEOUT_MS = 45_000


def partition(index: int, world: GroupWorld) -> tuple[bytes, int]:
    return world.topics["orders"].topic_id, index


def test_second_member_gets_partitions_after_the_first_has_given_them_up(world: GroupWorld) -> None:
    """The epochs and assignments are those of Kafka for the same requests."""
    first, second = HeartbeatClient(world, "A", "orders"), HeartbeatClient(world, "B", "orders")
    everything = [partition(index, world) for index in range(4)]

    assert (first.heartbeat(), first.epoch, first.partitions()) == (ErrorCode.NONE, 2, [0, 1, 2, 3])
    assert (second.heartbeat(), second.epoch, second.partitions()) == (ErrorCode.NONE, 3, [])
    first.heartbeat(owned=None)
    assert (first.epoch, first.partitions()) == (2, [0, 1])
    waiting = send_heartbeat(world, "B", 3).response
    assert (waiting.member_epoch, waiting.assignment) == (3, None)
    not_given_up = send_heartbeat(world, "A", 2, owned=everything).response
    assert (not_given_up.member_epoch, not_given_up.assignment) == (2, None)
    given_up = send_heartbeat(world, "A", 2, owned=everything[:2]).response
    assert (given_up.member_epoch, given_up.assignment) == (3, None)
    assert (second.heartbeat(owned=None), second.epoch, second.partitions()) == (ErrorCode.NONE, 3, [2, 3])
    # The client did not get the response. It may repeat its request only if it says what it has.
    assert send_heartbeat(world, "A", 2, owned=everything[:2]).response.member_epoch == 3
    assert send_heartbeat(world, "A", 2).error is ErrorCode.FENCED_MEMBER_EPOCH
    assert second.leave() is ErrorCode.NONE
    first.epoch = 3
    assert (first.heartbeat(owned=None), first.epoch, first.partitions()) == (ErrorCode.NONE, 4, [0, 1, 2, 3])


def test_repeated_join_keeps_the_partitions_and_writes_nothing(world: GroupWorld) -> None:
    client = HeartbeatClient(world, "A", "orders")
    client.heartbeat()
    records = len(world.partition.log.records())

    client.epoch = JOIN
    client.heartbeat()

    assert (client.epoch, client.partitions()) == (2, [0, 1, 2, 3])
    assert len(world.partition.log.records()) == records


def test_heartbeat_without_news_writes_nothing(world: GroupWorld) -> None:
    client = HeartbeatClient(world, "A", "orders")
    settle(client)
    records = len(world.partition.log.records())

    response = send_heartbeat(world, "A", client.epoch).response

    assert (response.member_epoch, response.assignment, len(world.partition.log.records())) == (2, None, records)


def test_member_without_heartbeats_loses_its_partitions(world: GroupWorld) -> None:
    lost, other = HeartbeatClient(world, "A", "orders"), HeartbeatClient(world, "B", "orders")
    settle(lost, other)
    for _ in range(3):
        world.advance(SESSION_TIMEOUT_MS // 2)
        other.heartbeat()

    assert other.partitions() == [0, 1, 2, 3]
    assert lost.heartbeat() is ErrorCode.UNKNOWN_MEMBER_ID


def test_group_can_have_its_own_intervals(world: GroupWorld) -> None:
    world.group_configs["g"] = {"consumer.session.timeout.ms": "60000", "consumer.heartbeat.interval.ms": "7000"}
    client = HeartbeatClient(world, "A", "orders")
    client.heartbeat()
    world.advance(SESSION_TIMEOUT_MS + 1_000)

    response = send_heartbeat(world, "A", client.epoch).response

    assert (response.error_code, response.heartbeat_interval_ms) == (ErrorCode.NONE, 7_000)
    world.advance(61_000)
    assert consumer_group(world).is_empty


def test_member_that_keeps_revoked_partitions_is_removed(world: GroupWorld) -> None:
    stubborn, other = HeartbeatClient(world, "A", "orders"), HeartbeatClient(world, "B", "orders")
    stubborn.heartbeat()
    everything = sorted(stubborn.owned)
    other.heartbeat()
    for _ in range(REBALANCE_TIMEOUT_MS // 20_000 + 1):
        send_heartbeat(world, "A", 2, owned=everything)
        other.heartbeat()
        world.advance(20_000)

    assert other.heartbeat() is ErrorCode.NONE
    assert other.partitions() == [0, 1, 2, 3]
    assert send_heartbeat(world, "A", 2, owned=everything).error is ErrorCode.UNKNOWN_MEMBER_ID


def test_member_without_heartbeats_is_removed_when_the_coordinator_can_write_again(world: GroupWorld) -> None:
    lost, leaving = HeartbeatClient(world, "A", "orders"), HeartbeatClient(world, "B", "orders")
    other = HeartbeatClient(world, "C", "orders")
    settle(lost, leaving, other)
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    assert leaving.leave() is ErrorCode.COORDINATOR_NOT_AVAILABLE
    for _ in range(3):
        world.advance(SESSION_TIMEOUT_MS // 2)
        other.heartbeat()
    assert len(other.partitions()) == 1

    world.partition.refuse_with = None
    world.advance(SESSION_TIMEOUT_MS // 2)
    other.heartbeat()

    assert other.partitions() == [0, 1, 2, 3]


def test_partition_is_given_back_to_the_member_that_was_giving_it_up(world: GroupWorld) -> None:
    """Regression test for a fault of Kafka (KAFKA-19449): a member waited for a partition that it had itself."""
    first, second = HeartbeatClient(world, "A", "orders"), HeartbeatClient(world, "B", "orders")
    first.heartbeat()
    second.heartbeat()
    first.heartbeat(owned=None)
    second.leave()

    settle(first)

    assert first.partitions() == [0, 1, 2, 3]
    assert consumer_group(world).state is ReconcilingGroupState.STABLE


def test_unsubscribed_partitions_are_taken_at_once(world: GroupWorld) -> None:
    client = HeartbeatClient(world, "A", "orders", "payments")
    world.set_topic("payments", 2, b"\2" * 16)
    settle(client)

    client.subscribe("payments")

    assert (client.partitions("orders"), client.partitions("payments")) == ([], [0, 1])


def test_new_partitions_are_assigned(world: GroupWorld) -> None:
    client = HeartbeatClient(world, "A", "orders", "later")
    settle(client)
    world.set_topic("orders", 6)
    world.set_topic("later", 1, b"\2" * 16)

    client.heartbeat()

    assert (client.partitions(), client.partitions("later")) == ([0, 1, 2, 3, 4, 5], [0])


def test_change_of_another_topic_does_not_begin_an_epoch(world: GroupWorld) -> None:
    client = HeartbeatClient(world, "A", "orders")
    settle(client)
    world.set_topic("payments", 9)

    settle(client)

    assert client.epoch == 2


def test_partitions_are_assigned_when_the_clock_of_a_new_coordinator_is_behind(world: GroupWorld) -> None:
    first, second = HeartbeatClient(world, "A", "orders"), HeartbeatClient(world, "B", "orders")
    settle(first)
    world.clock = LoopClock(world.loop, START_MS - 3_600_000)
    world.reload()

    settle(first, second)

    assert (first.partitions(), second.partitions()) == ([0, 1], [2, 3])


def test_group_uses_the_assignor_that_members_ask_for(world: GroupWorld) -> None:
    world.set_topic("payments", 1, b"\2" * 16)
    world.set_topic("orders", 1)
    members = [HeartbeatClient(world, name, "orders", "payments", assignor="range") for name in "AB"]

    settle(*members)

    assert [len(member.owned) for member in members] == [2, 0]


def test_member_keeps_its_partitions_when_compaction_moves_its_subscription_behind_them(world: GroupWorld) -> None:
    client = HeartbeatClient(world, "A", "orders")
    settle(client)
    client.heartbeat(rack_id="other")
    world.partition.log.compact()

    world.reload()

    assert (client.heartbeat(), client.epoch) == (ErrorCode.NONE, 2)
    assert consumer_group(world).members["A"].assigned.keys() == client.owned


# --- static members ------------------------------------------------------------------------------------------------


def test_static_member_gets_its_partitions_back_without_a_rebalance(world: GroupWorld) -> None:
    static, other = HeartbeatClient(world, "A", "orders", instance="one"), HeartbeatClient(world, "B", "orders")
    settle(static, other)
    partitions, epoch = static.partitions(), static.epoch
    assert static.leave(LEAVE_FOR_NOW) is ErrorCode.NONE
    settle(other)
    assert len(other.partitions()) == 2

    back = HeartbeatClient(world, "A2", "orders", instance="one")
    back.heartbeat()

    assert (back.partitions(), back.epoch) == (partitions, epoch)
    assert static.heartbeat() is ErrorCode.UNRELEASED_INSTANCE_ID


def test_static_member_that_stays_away_is_removed(world: GroupWorld) -> None:
    static, other = HeartbeatClient(world, "A", "orders", instance="one"), HeartbeatClient(world, "B", "orders")
    settle(static, other)
    static.leave(LEAVE_FOR_NOW)
    for _ in range(3):
        world.advance(SESSION_TIMEOUT_MS // 2)
        other.heartbeat()

    assert other.partitions() == [0, 1, 2, 3]


def test_static_member_may_stay_away_for_longer_than_its_rebalance_timeout(world: GroupWorld) -> None:
    static, other = HeartbeatClient(world, "A", "orders", instance="one"), HeartbeatClient(world, "B", "orders")
    static.heartbeat(rebalance_timeout_ms=1_000)
    other.heartbeat()
    static.heartbeat(owned=None)
    assert static.leave(LEAVE_FOR_NOW) is ErrorCode.NONE
    world.advance(2_000)
    other.heartbeat()

    back = HeartbeatClient(world, "A2", "orders", instance="one")
    back.heartbeat()

    assert (back.partitions(), other.partitions()) == ([0, 1], [2, 3])


def test_second_process_with_the_same_instance_id_is_refused(world: GroupWorld) -> None:
    first = HeartbeatClient(world, "A", "orders", instance="one")
    first.heartbeat()

    assert HeartbeatClient(world, "B", "orders", instance="one").heartbeat() is ErrorCode.UNRELEASED_INSTANCE_ID
    assert send_heartbeat(world, "B", 2, instance_id="one").error is ErrorCode.FENCED_INSTANCE_ID
    assert first.heartbeat() is ErrorCode.NONE


# --- regular expressions -------------------------------------------------------------------------------------------


def test_regular_expression_follows_new_and_deleted_topics(world: GroupWorld) -> None:
    world.set_topic("payments", 1, b"\2" * 16)
    client = HeartbeatClient(world, "A", expression="(orders|later).*")
    client.heartbeat()
    assert client.partitions() == [0, 1, 2, 3]
    world.set_topic("later", 2, b"\3" * 16)
    world.set_topic("orders", 0)
    world.advance(1_000)

    settle(client)

    assert client.owned == {(b"\3" * 16, 0), (b"\3" * 16, 1)}
    assert client.leave() is ErrorCode.NONE
    assert consumer_group(world).expressions == {}
    assert consumer_group(world).resolved == {}


def test_regular_expression_is_resolved_again_when_its_topics_could_not_be_stored(world: GroupWorld) -> None:
    world.set_topic("payments", 1, b"\2" * 16)
    client = HeartbeatClient(world, "A", expression="orders|payments")
    settle(client)
    world.set_topic("payments", 0)
    world.advance(1_000)
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    assert client.heartbeat() is ErrorCode.COORDINATOR_NOT_AVAILABLE
    world.partition.refuse_with = None

    settle(client)

    assert consumer_group(world).expressions == {"orders|payments": {"orders"}}


def test_regular_expression_is_not_resolved_again_when_no_topic_was_created_or_deleted(world: GroupWorld) -> None:
    client = HeartbeatClient(world, "A", expression="orders|payments")
    settle(client)
    world.set_topic("unsubscribed", 9)
    world.advance(1_000)

    client.heartbeat(hidden_topics={"payments"})

    assert consumer_group(world).expressions == {"orders|payments": {"orders", "payments"}}


def test_matches_are_not_stored_for_the_new_expression_when_the_member_changes_it_meanwhile(world: GroupWorld) -> None:
    world.set_topic("payments", 1, b"\2" * 16)
    client, other = HeartbeatClient(world, "A", expression="orders"), HeartbeatClient(world, "B", expression="payments")
    settle(client, other)
    world.set_topic("new", 1, b"\3" * 16)
    world.advance(1_000)
    other.heartbeat()

    finds_topics = client.begin()
    client.begin(subscribed_topic_regex="payments")
    world.loop.settle()

    assert client.take(finds_topics) is ErrorCode.NONE
    assert consumer_group(world).expressions == {"payments": {"payments"}}


def test_regular_expression_does_not_match_hidden_topics_or_parts_of_names(world: GroupWorld) -> None:
    client = HeartbeatClient(world, "A", expression="order|payments|unsubscribed")
    client.heartbeat(hidden_topics={"payments"})

    assert consumer_group(world).expressions == {"order|payments|unsubscribed": {"unsubscribed"}}


def test_invalid_or_expensive_regular_expression_is_refused(world: GroupWorld) -> None:
    world.set_topic("a" * 40 + "!", 1)

    for expression in ("(", "(a|aa)+$"):
        client = HeartbeatClient(world, "A", expression=expression)
        assert client.heartbeat() is ErrorCode.INVALID_REGULAR_EXPRESSION
    assert "g" not in world.shard.groups


# --- refusals ------------------------------------------------------------------------------------------------------

JOINING = {"rebalance_timeout_ms": 1000, "subscribed_topic_names": ["orders"], "owned": ()}


@pytest.mark.parametrize(
    ("member_id", "epoch", "fields", "code"),
    [
        ("A", 0, {**JOINING, "group": ""}, ErrorCode.INVALID_REQUEST),
        ("", 0, JOINING, ErrorCode.INVALID_REQUEST),
        ("", 1, {"version": 0}, ErrorCode.INVALID_REQUEST),
        ("A", 0, {**JOINING, "instance_id": ""}, ErrorCode.INVALID_REQUEST),
        ("A", 0, {**JOINING, "rack_id": ""}, ErrorCode.INVALID_REQUEST),
        ("A", 0, {**JOINING, "rebalance_timeout_ms": -1}, ErrorCode.INVALID_REQUEST),
        ("A", 0, {**JOINING, "owned": None}, ErrorCode.INVALID_REQUEST),
        ("A", 0, {**JOINING, "owned": [(b"\1" * 16, 0)]}, ErrorCode.INVALID_REQUEST),
        ("A", 0, {**JOINING, "subscribed_topic_names": None}, ErrorCode.INVALID_REQUEST),
        ("A", -3, {}, ErrorCode.INVALID_REQUEST),
        ("A", -2, {}, ErrorCode.INVALID_REQUEST),
        ("A", 0, {**JOINING, "server_assignor": "mine"}, ErrorCode.UNSUPPORTED_ASSIGNOR),
        ("A", 1, {}, ErrorCode.GROUP_ID_NOT_FOUND),
        ("A", -1, {}, ErrorCode.GROUP_ID_NOT_FOUND),
    ],
)
def test_irregular_heartbeats_get_the_codes_of_kafka(
    world: GroupWorld, member_id: str, epoch: int, fields: dict[str, object], code: ErrorCode
) -> None:
    asked = send_heartbeat(world, member_id, epoch, **fields)

    assert asked.error is code
    assert asked.response.error_message


def test_response_says_what_to_change_when_a_subscription_is_too_large_to_be_stored(
    world: GroupWorld, caplog: pytest.LogCaptureFixture
) -> None:
    """The code is Kafka's, because a retry would fail, too."""
    world.partition.refuse_with = ErrorCode.MESSAGE_TOO_LARGE

    refused = send_heartbeat(
        world, "A", JOIN, owned=(), rebalance_timeout_ms=REBALANCE_TIMEOUT_MS, subscribed_topic_names=["orders"]
    )

    assert refused.error is ErrorCode.UNKNOWN_SERVER_ERROR
    assert "increase it for the topic __consumer_offsets" in refused.response.error_message
    assert "increase it for the topic __consumer_offsets" in caplog.text  # the response to a commit has no message


def test_unknown_members_and_wrong_epochs_are_refused(world: GroupWorld) -> None:
    HeartbeatClient(world, "A", "orders").heartbeat()

    assert send_heartbeat(world, "B", 2).error is ErrorCode.UNKNOWN_MEMBER_ID
    assert send_heartbeat(world, "A", 2, instance_id="one").error is ErrorCode.UNKNOWN_MEMBER_ID
    assert send_heartbeat(world, "A", 3).error is ErrorCode.FENCED_MEMBER_EPOCH
    assert send_heartbeat(world, "A", 1).error is ErrorCode.FENCED_MEMBER_EPOCH


def test_full_group_refuses_new_members_and_keeps_the_others(world: GroupWorld) -> None:
    world.settings["group.consumer.max.size"] = "1"
    world.reload()
    member = HeartbeatClient(world, "A", "orders")
    member.heartbeat()

    assert HeartbeatClient(world, "B", "orders").heartbeat() is ErrorCode.GROUP_MAX_SIZE_REACHED
    assert member.heartbeat() is ErrorCode.NONE
    member.epoch = JOIN
    assert member.heartbeat() is ErrorCode.NONE


def test_coordinator_chooses_the_member_id_for_old_clients(world: GroupWorld) -> None:
    response = send_heartbeat(world, "", 0, version=0, **JOINING).response

    assert response.member_id
    assert response.member_id in consumer_group(world).members


# --- changes that begin a new assignment ---------------------------------------------------------------------------


def test_static_members_that_return_with_another_assignor_get_its_assignment(world: GroupWorld) -> None:
    world.set_topic("payments", 1, b"\2" * 16)
    world.set_topic("orders", 1)
    before = [HeartbeatClient(world, name, "orders", "payments", instance=name) for name in "AB"]
    settle(*before)
    assert [len(member.owned) for member in before] == [1, 1]
    for member in before:
        member.leave(LEAVE_FOR_NOW)

    after = [HeartbeatClient(world, f"{name}2", "orders", "payments", instance=name, assignor="range") for name in "AB"]
    settle(*after)

    assert [len(member.owned) for member in after] == [2, 0]


def test_matches_of_an_expression_follow_the_acls(world: GroupWorld) -> None:
    client = HeartbeatClient(world, "A", expression="orders")
    client.heartbeat(hidden_topics={"orders"}, acls="none")
    assert client.partitions() == []

    world.advance(1_000)
    client.heartbeat(acls="granted")
    assert client.partitions() == [0, 1, 2, 3]

    world.advance(1_000)
    client.heartbeat(hidden_topics={"orders"}, acls="revoked")
    assert client.partitions() == []


def test_group_settles_when_its_members_may_describe_different_topics(world: GroupWorld) -> None:
    allowed, denied = (HeartbeatClient(world, name, expression="orders") for name in "AB")
    epochs = []

    for _ in range(6):
        allowed.heartbeat()
        denied.heartbeat(hidden_topics={"orders"})
        epochs.append(consumer_group(world).epoch)
        world.advance(1_000)

    assert len(set(epochs)) == 1


def test_expression_is_resolved_again_after_its_interval(make_world) -> None:
    world = make_world(group_consumer_regex_refresh_interval_ms=10_000)
    client = HeartbeatClient(world, "A", expression="orders")
    for _ in range(2):
        client.heartbeat(hidden_topics={"orders"})
    world.advance(9_000)
    client.heartbeat()
    assert client.partitions() == []

    world.advance(1_000)
    client.heartbeat()

    assert client.partitions() == [0, 1, 2, 3]


# --- descriptions --------------------------------------------------------------------------------------------------


def held(world: GroupWorld) -> dict[str, dict[str, list[int]]]:
    [group] = world.ask(world.coordinator.administration.describe_consumer_groups(["g"])).response
    assert {member.subscribed_topic_regex for member in group.members} == {""}, "as in Kafka, it is not null"
    return {
        member.member_id: {topic.topic_name: topic.partitions for topic in member.assignment.topic_partitions}
        for member in group.members
    }


def test_member_is_described_with_its_partitions_until_it_has_given_them_up(world: GroupWorld) -> None:
    first, second = HeartbeatClient(world, "A", "orders"), HeartbeatClient(world, "B", "orders")
    settle(first)
    second.heartbeat()

    first.heartbeat()
    assert (first.partitions(), held(world)) == ([0, 1], {"A": {"orders": [0, 1, 2, 3]}, "B": {}})

    first.heartbeat()
    assert held(world) == {"A": {"orders": [0, 1]}, "B": {}}


def test_member_is_described_with_partitions_of_a_topic_that_it_has_just_unsubscribed(world: GroupWorld) -> None:
    world.set_topic("payments", 2, b"\2" * 16)
    client = HeartbeatClient(world, "A", "payments")
    settle(client)

    client.subscribe("missing")

    assert (client.owned, held(world)) == (frozenset(), {"A": {"payments": [0, 1]}})


@pytest.mark.parametrize("protocol", ["consumer", "share", "streams"])
def test_empty_group_id_cannot_be_described(world: GroupWorld, protocol: str) -> None:
    describe = getattr(world.coordinator.administration, f"describe_{protocol}_groups")

    codes = {group.group_id: group.error_code for group in world.ask(describe(["other", ""])).response}

    assert codes == {"": ErrorCode.INVALID_GROUP_ID, "other": ErrorCode.GROUP_ID_NOT_FOUND}
