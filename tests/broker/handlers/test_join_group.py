"""JoinGroup on a whole node."""

from __future__ import annotations

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import groups
from millstream.protocol.primitives import STRING_SIZE_MAX


def test_member_with_the_longest_name_is_loaded_after_a_restart(scripted_node):
    node = scripted_node({"group.initial.rebalance.delay.ms": "0"})
    node.create("__consumer_offsets", replicas=[1], min_isr=1)
    join = groups.JoinGroupRequest(
        group_id="group",
        group_instance_id="\ufffd" * (STRING_SIZE_MAX // 3),
        session_timeout_ms=60_000,
        rebalance_timeout_ms=60_000,
        protocol_type="workers",
        protocols=[groups.JoinGroupRequestProtocol(name="any")],
    )
    member = {"group_id": "group", "member_id": node.send(join, 6).response.member_id, "generation_id": 1}
    assert node.send(groups.SyncGroupRequest(**member), 4).error is ErrorCode.NONE

    node.kill()
    node.start()

    assert node.send(groups.SyncGroupRequest(**member), 4).error is ErrorCode.NONE
