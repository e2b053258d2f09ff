"""The handlers of FindCoordinator, JoinGroup, SyncGroup, Heartbeat and LeaveGroup, in every version."""

from __future__ import annotations

import pytest
from simulation.machines.cluster import CLIENT_PORT
from support.groups.requests import join_request
from support.scripted.node import OUTSIDE_PORT

from millstream.broker.metadata import CONSUMER_OFFSETS, TRANSACTION_STATE
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.groups import (
    DescribeGroupsRequest,
    HeartbeatRequest,
    JoinGroupRequest,
    LeaveGroupRequest,
    MemberIdentity,
    SyncGroupRequest,
)


@pytest.mark.parametrize("version", range(7))
def test_coordinator_address_belongs_to_the_listener_of_the_request(node, version: int) -> None:
    request = FindCoordinatorRequest(key="g") if version < 4 else FindCoordinatorRequest(coordinator_keys=["g", "h"])
    response = node.call(request, version, OUTSIDE_PORT)
    for found in [response] if version < 4 else response.coordinators:
        assert (found.error_code, found.node_id, found.host, found.port) == (ErrorCode.NONE, 1, "node-1", OUTSIDE_PORT)
    assert set(node.image.topics_by_name) == {"orders", CONSUMER_OFFSETS}


@pytest.mark.parametrize(("key_type", "code"), [(2, ErrorCode.INVALID_REQUEST), (77, ErrorCode.INVALID_REQUEST)])
def test_find_coordinator_returns_an_error_for_unsupported_types(node, key_type: int, code: ErrorCode) -> None:
    old = node.call(FindCoordinatorRequest(key="t", key_type=key_type), 3)
    assert (old.error_code, old.node_id) == (code, -1)
    assert old.error_message
    request = FindCoordinatorRequest(coordinator_keys=["t"], key_type=key_type)
    (new,) = node.call(request, 6).coordinators
    assert (new.key, new.error_code, new.node_id, new.host, new.port) == ("t", code, -1, "", -1)


def test_find_coordinator_returns_the_leader_for_a_transactional_id(node) -> None:
    request = FindCoordinatorRequest(coordinator_keys=["t"], key_type=1)
    (found,) = node.call(request, 6, OUTSIDE_PORT).coordinators
    assert (found.error_code, found.node_id, found.host, found.port) == (ErrorCode.NONE, 1, "node-1", OUTSIDE_PORT)
    assert set(node.image.topics_by_name) == {"orders", CONSUMER_OFFSETS, TRANSACTION_STATE}


@pytest.mark.parametrize(("leader", "port"), [(2, OUTSIDE_PORT), (-1, CLIENT_PORT)], ids=["no listener", "no leader"])
def test_find_coordinator_returns_an_error_when_the_coordinator_is_unavailable(node, leader, port):
    node.register(2, fenced=leader != 2)
    node.offsets.change(replicas=[2], isr=[2], leader=leader)
    (found,) = node.call(FindCoordinatorRequest(coordinator_keys=["g"]), 6, port).coordinators
    assert found.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE


def test_find_coordinator_says_why_its_topic_cannot_be_created(scripted_node):
    node = scripted_node({"offsets.topic.replication.factor": "3"}, peers=())
    (found,) = node.call(FindCoordinatorRequest(coordinator_keys=["g"]), 6).coordinators
    assert found.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE and "replication factor" in found.error_message


@pytest.mark.parametrize("version", range(10))
def test_member_joins_syncs_heartbeats_and_leaves_in_every_version(node, version: int) -> None:
    join = join_request(rebalance_timeout_ms=30_000 if version else -1)
    joined = node.call(join, version)
    if version >= 4:
        assert joined.error_code == ErrorCode.MEMBER_ID_REQUIRED
        join.member_id = joined.member_id
        joined = node.call(join, version)
    assert (joined.error_code, joined.generation_id, joined.protocol_name) == (ErrorCode.NONE, 1, "range")
    assert joined.protocol_type == ("consumer" if version >= 7 else None)
    member_id = joined.member_id
    (shard,) = node.services.groups._runtime.shards()
    (member,) = shard.groups["g"].members.values()
    assert member.rebalance_timeout_ms == (30_000 if version else 10_000)

    sync = SyncGroupRequest(group_id="g", generation_id=1, member_id=member_id)
    sync_version = min(version, 5)
    if sync_version == 5:
        sync.protocol_type, sync.protocol_name = "consumer", "range"
    assert node.call(sync, sync_version).error_code == ErrorCode.NONE

    beat = HeartbeatRequest(group_id="g", generation_id=1, member_id=member_id)
    assert node.call(beat, min(version, 4)).error_code == ErrorCode.NONE

    leave = LeaveGroupRequest(group_id="g", member_id=member_id)
    if version >= 3:
        leave = LeaveGroupRequest(group_id="g", members=[MemberIdentity(member_id=member_id)])
    left = node.call(leave, min(version, 5))
    assert (left.error_code, len(left.members)) == (ErrorCode.NONE, 1 if version >= 3 else 0)
    assert node.call(DescribeGroupsRequest(groups=["g"]), 0).groups[0].group_state == "Empty"


@pytest.mark.parametrize("version", range(6))
def test_leave_of_an_unknown_member_returns_an_error_in_every_version(node, version: int) -> None:
    request = LeaveGroupRequest(group_id="g", member_id="stranger")
    if version >= 3:
        request = LeaveGroupRequest(group_id="g", members=[MemberIdentity(member_id="stranger")])
    response = node.call(request, version)
    if version >= 3:
        assert response.error_code == ErrorCode.NONE
        assert response.members[0].error_code == ErrorCode.UNKNOWN_MEMBER_ID
    else:
        assert response.error_code == ErrorCode.UNKNOWN_MEMBER_ID


@pytest.mark.parametrize("version", range(10))
def test_failed_join_has_no_protocol_in_its_response(node, version: int) -> None:
    response = node.call(JoinGroupRequest(group_id="g", session_timeout_ms=1), version)
    assert response.error_code == ErrorCode.INVALID_SESSION_TIMEOUT
    assert (response.generation_id, response.protocol_name or "", response.leader) == (-1, "", "")


def test_sync_without_protocol_name_fails_since_v5(node) -> None:
    """KIP-559."""
    request = SyncGroupRequest(group_id="g", generation_id=1, member_id="m", protocol_type="consumer")
    assert node.call(request, 5).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
