"""`max.groups` limits the groups of a broker, however a client creates one."""

from __future__ import annotations

import pytest
from support.groups.heartbeats import HeartbeatClient
from support.groups.share_members import ShareMember
from support.groups.streams import StreamsClient

from millstream.protocol.errors import ErrorCode

CREATORS = {
    "commit": lambda world: world.commit(5).error,
    "classic": lambda world: world.join(version=3, instance="static").error,
    "consumer": lambda world: HeartbeatClient(world, "a", "orders").heartbeat(),
    "share": lambda world: ShareMember(world, "a", "orders").heartbeat(),
    "streams": lambda world: StreamsClient(world, "a").heartbeat(),
}


@pytest.mark.parametrize("creator", CREATORS)
def test_new_group_is_refused_when_the_broker_has_too_many(make_world, creator, caplog) -> None:
    world = make_world(max_groups=2)
    world.commit(1, group="first")
    world.commit(1, group="second")

    assert CREATORS[creator](world) is ErrorCode.POLICY_VIOLATION

    assert set(world.shard.groups) == {"first", "second"}
    assert "'g' was refused because of max.groups=2" in caplog.text


@pytest.mark.parametrize("creator", sorted(CREATORS.keys() - {"classic"}))
def test_last_allowed_group_goes_on_at_the_limit(make_world, creator) -> None:
    world = make_world(max_groups=1)

    assert [CREATORS[creator](world) for _ in range(2)] == [ErrorCode.NONE] * 2
