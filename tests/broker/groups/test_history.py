"""A coordinator reports the recent rebalances and timeouts of its groups."""

from __future__ import annotations

from types import SimpleNamespace

from support.groups.heartbeats import HeartbeatClient, settle
from support.groups.world import REBALANCE_MS, SESSION_MS

from millstream.broker.handlers import describe_groups
from millstream.broker.network.request import RequestContext, Session
from millstream.broker.wire.group_history import (
    EVENTS_MAX,
    HISTORY_TAG,
    RECENT_MS,
    UNCHANGED_MS_MIN,
    GroupHistory,
    history_in,
)
from millstream.protocol import ApiKey
from millstream.protocol.messages.groups import DescribeGroupsRequest, MemberIdentity


def recent(world, tags=((HISTORY_TAG, b""),)):
    request = DescribeGroupsRequest(groups=["g"], unknown_tagged_fields=list(tags) or None)
    services = SimpleNamespace(groups=world.coordinator, authorizer=None, slices=world.slices)
    context = RequestContext(ApiKey.DESCRIBE_GROUPS, 6, 1, Session("PLAINTEXT", "10.0.0.1"))
    response = world.ask(describe_groups.handle(services, context, request)).response
    return history_in(response.groups[0].unknown_tagged_fields)


def test_member_that_leaves_is_reported_with_its_own_reason(world):
    [member] = world.stable_group()
    world.leave(MemberIdentity(member_id=member.member_id, reason="consumer poll timeout has expired."))
    world.advance(4000)

    left, joined = recent(world).rebalances

    assert left.reason == f"{member.member_id} left (client reason: consumer poll timeout has expired.)"
    assert (left.age_ms, left.is_departure, joined.is_departure) == (4000, True, False)
    assert recent(world).timeouts == ()
    assert recent(world, tags=()) is None


def test_offset_is_reported_as_unchanged_since_its_first_commit(world):
    [member] = world.stable_group()
    for step in range(UNCHANGED_MS_MIN // 5000):
        assert recent(world).unchanged == ()
        member.commit(7, partitions=[0])
        member.commit(step, partitions=[1])
        world.advance(5000)

    assert recent(world).unchanged == (("orders", 0, 7, UNCHANGED_MS_MIN),)


def test_expired_session_is_a_timeout_and_a_rebalance(world):
    world.stable_group()
    world.advance(SESSION_MS)

    [timeout] = recent(world).timeouts

    assert timeout.reason == "c at 10.0.0.1 was removed, because its session expired (session.timeout.ms=10000)"
    assert recent(world).rebalances[0].is_departure


def test_member_that_does_not_join_again_is_a_timeout(world):
    leader, busy = world.stable_group(2)
    leader.join()
    for _ in range(REBALANCE_MS // 5000):
        busy.heartbeat()
        world.advance(5000)

    [timeout] = recent(world).timeouts

    assert "max.poll.interval.ms" in timeout.reason


def test_group_of_the_consumer_protocol_reports_each_new_epoch(world):
    first, second = (HeartbeatClient(world, name, "orders") for name in "ab")
    settle(first, second)
    world.set_topic("orders", 8)
    settle(first, second)
    second.leave()
    world.advance(60_000)

    found = recent(world)

    assert [each.reason for each in found.rebalances] == [
        "c at 10.0.0.1 was removed, because its session expired",
        "c at 10.0.0.1 left",
        "a subscribed topic changed",
        "c at 10.0.0.1 joins",
    ]
    assert found.timeouts == found.rebalances[:1]


def test_epoch_counts_once_and_only_when_it_was_written():
    history = GroupHistory()
    history.note_rebalance(0, "expired", is_departure=True, epoch=5)
    history.note_timeout(0, "expired", epoch=5)
    assert history.recent(0, 4).rebalances == history.recent(0, 4).timeouts == ()

    history.note_rebalance(0, "joins", epoch=5)

    assert [each.reason for each in history.recent(0, 5).rebalances] == ["joins"]
    assert history.recent(0, 5).timeouts == ()


def test_history_is_limited_in_length_size_and_age():
    history = GroupHistory()
    for _ in range(3 * EVENTS_MAX):
        history.note_rebalance(0, "\x1b\udcff" * 30_000)

    found = history.recent(RECENT_MS).rebalances

    assert len(found) == EVENTS_MAX
    assert found[0].reason.isprintable()
    assert len(found[0].reason) < 400
    assert history.recent(RECENT_MS + 1).rebalances == ()
