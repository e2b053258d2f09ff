"""Requests of a group's clients to a scripted node."""

from millstream.protocol.messages import committed_offsets as offsets
from millstream.protocol.messages.groups import JoinGroupRequest, JoinGroupRequestProtocol

ORDERS_ID, NO_SUCH_ID = b"\x01" * 16, b"\x09" * 16


def join_request(**fields):
    protocols = [JoinGroupRequestProtocol(name="range", metadata=b"\x00\x00")]
    return JoinGroupRequest(
        group_id="g", session_timeout_ms=10_000, protocol_type="consumer", protocols=protocols, **fields
    )


def commit_request(offset, *partitions, group="g", topic_id=ORDERS_ID):
    """It has the name and the id of the topic, so it suits every version."""
    committed = [offsets.OffsetCommitRequestPartition(partition_index=at, committed_offset=offset) for at in partitions]
    name = "orders" if topic_id == ORDERS_ID else "nothing"
    topic = offsets.OffsetCommitRequestTopic(name=name, topic_id=topic_id, partitions=committed)
    return offsets.OffsetCommitRequest(group_id=group, topics=[topic])
