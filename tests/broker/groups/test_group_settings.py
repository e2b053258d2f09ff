"""Settings of the broker change what members of groups get."""

from __future__ import annotations

import pytest
from support.groups.heartbeats import HeartbeatClient
from support.groups.share_members import ShareMember, share_group
from support.groups.streams import StreamsClient

from millstream.broker.config import BROKER_DEFINITIONS, BrokerConfig
from millstream.broker.config.group_configs import GROUP_DEFINITIONS, group_config, limit_names
from millstream.protocol.errors import ErrorCode

LIMITS = [
    (name, limit, step)
    for name in GROUP_DEFINITIONS
    for limit, step in zip(limit_names(name), (-1, 1), strict=True)
    if limit in BROKER_DEFINITIONS
]


@pytest.mark.parametrize(("name", "limit", "step"), LIMITS)
def test_limit_of_the_broker_decides_which_value_of_a_group_is_in_force(name, limit, step):
    default = int(BROKER_DEFINITIONS[limit].default)
    narrower = BrokerConfig.from_properties({limit: str(default - step)})

    assert getattr(group_config(narrower, {name: str(default)}), GROUP_DEFINITIONS[name].attribute) == default - step


def test_share_member_gets_the_interval_and_the_timeout(make_world):
    world = make_world(group_share_heartbeat_interval_ms=7000, group_share_session_timeout_ms=50_000)
    member = ShareMember(world, "A", "orders")
    member.heartbeat()

    assert member.send().response.heartbeat_interval_ms == 7000
    world.advance(49_000)
    assert share_group(world).members
    world.advance(2000)
    assert not share_group(world).members


def test_streams_group_has_the_interval_and_the_size(make_world):
    world = make_world(
        group_streams_heartbeat_interval_ms=7000, group_streams_max_size=1, group_streams_initial_rebalance_delay_ms=0
    )
    first = StreamsClient(world, "A")
    first.heartbeat()
    first.heartbeat()

    assert first.response.heartbeat_interval_ms == 7000
    assert StreamsClient(world, "B").heartbeat() is ErrorCode.GROUP_MAX_SIZE_REACHED


def test_assignor_is_refused_when_the_broker_does_not_list_it(make_world):
    world = make_world(group_consumer_assignors="range")

    assert HeartbeatClient(world, "A", "orders", assignor="uniform").heartbeat() is ErrorCode.UNSUPPORTED_ASSIGNOR
    assert HeartbeatClient(world, "B", "orders", assignor="range").heartbeat() is ErrorCode.NONE


def test_request_fails_when_its_records_are_not_committed_in_time(make_world):
    world = make_world(offsets_commit_timeout_ms=700)
    world.partition.hold()
    asked = ShareMember(world, "A", "orders").send(0, ["orders"])

    world.advance(600)
    assert asked.is_waiting
    world.advance(200)
    assert asked.error is ErrorCode.COORDINATOR_NOT_AVAILABLE
