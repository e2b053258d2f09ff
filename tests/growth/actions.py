"""What clients do with topics, producers, groups and ACLs. Each function returns when the cluster has done it."""

from __future__ import annotations

from simulation.clients.admin import reassignment_request
from support.groups.streams import subtopology, topology
from support.log.batches import batch

from growth.used_cluster import REGISTRY_PORT, errors_in
from millstream.broker.security import AclEffect, Operation, PatternType, Resource
from millstream.protocol.messages import acls, committed_offsets, fetch, groups, produce, share_fetch, topics
from millstream.protocol.messages import transactions as txn
from millstream.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest
from millstream.protocol.messages.consumer_protocol import ConsumerProtocolSubscription, encode_embedded
from millstream.protocol.messages.share_groups import ShareGroupHeartbeatRequest
from millstream.protocol.messages.streams_groups import StreamsGroupHeartbeatRequest

# The topic of all actions that name none.
TOPIC = "orders"
SESSION_TIMEOUT_MS = 45_000
TRANSACTION_TIMEOUT_MS = 60_000
LEAVE_EPOCH = -1

# --- topics and records -----------------------------------------------------------------------------------------------


async def create_topics(user, names, partitions=1, replicas=-1):
    new = [topics.CreatableTopic(name=name, num_partitions=partitions, replication_factor=replicas) for name in names]
    await user.ask(topics.CreateTopicsRequest(topics=new, timeout_ms=30_000), 7)


async def add_partition(user, topic):
    count = len(user.topic(topic).partitions) + 1
    grown = [topics.CreatePartitionsTopic(name=topic, count=count, assignments=None)]
    await user.ask(topics.CreatePartitionsRequest(topics=grown, timeout_ms=30_000), 3)


async def delete_topics(user, names):
    states = [topics.DeleteTopicState(name=name) for name in names]
    await user.ask(topics.DeleteTopicsRequest(topics=states, timeout_ms=30_000), 6)


async def move_replicas(user, topic, replicas):
    """Move all partitions of a topic."""
    for index in range(len(user.topic(topic).partitions)):
        await user.ask(reassignment_request((topic, index), replicas), 1)

    async def why_not_moved():
        return next((str(each) for each in user.topic(topic).partitions if list(each.replicas) != replicas), None)

    await user.retry(f"to move {topic}", why_not_moved)


async def new_producer(user, transactional_id=None):
    """Returns the producer's id and epoch, as fields of requests."""
    request = txn.InitProducerIdRequest(
        transactional_id=transactional_id, transaction_timeout_ms=TRANSACTION_TIMEOUT_MS
    )
    response = await (user.ask_transaction(transactional_id, request, 4) if transactional_id else user.ask(request, 4))
    return {"producer_id": response.producer_id, "producer_epoch": response.producer_epoch}


def produce_request(user, topic=TOPIC, index=0, producer=None, transactional_id=None):
    fields = {**producer, "base_sequence": 0, "transactional": bool(transactional_id)} if producer else {}
    data = produce.PartitionProduceData(index=index, records=batch(b"value", timestamp=user.now_ms(), **fields))
    topic_data = [produce.TopicProduceData(name=topic, partition_data=[data])]
    return produce.ProduceRequest(transactional_id=transactional_id, acks=-1, timeout_ms=30_000, topic_data=topic_data)


async def write(user, topic=TOPIC, index=0, producer=None, transactional_id=None):
    await user.ask_leader(topic, index, produce_request(user, topic, index, producer, transactional_id), 9)


def fetch_request(topic=TOPIC, index=0, offset=0, **fields):
    partitions = [fetch.FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 20)]
    return fetch.FetchRequest(topics=[fetch.FetchTopic(topic=topic, partitions=partitions)], min_bytes=1, **fields)


async def read(user, topic=TOPIC, index=0, **fields):
    return await user.ask_leader(topic, index, fetch_request(topic, index, **fields), 12)


async def call(connection, request, version):
    """Send a request once, on a connection of its own."""
    response = await connection.call(request, version=version, within_s=30)
    assert not any(errors_in(response)), response
    return response


# --- transactions -----------------------------------------------------------------------------------------------------


async def begin_transaction(user, transactional_id, producer, topic=TOPIC):
    """With one record."""
    request = txn.AddPartitionsToTxnRequest(
        v3_and_below_transactional_id=transactional_id,
        v3_and_below_producer_id=producer["producer_id"],
        v3_and_below_producer_epoch=producer["producer_epoch"],
        v3_and_below_topics=[txn.AddPartitionsToTxnTopic(name=topic, partitions=[0])],
    )
    await user.ask_transaction(transactional_id, request, 3)
    await write(user, topic, 0, producer, transactional_id)


async def commit_offset_in_transaction(user, transactional_id, producer, group_id):
    fields = {"transactional_id": transactional_id, "group_id": group_id, **producer}
    await user.ask_transaction(transactional_id, txn.AddOffsetsToTxnRequest(**fields), 3)
    partitions = [committed_offsets.TxnOffsetCommitRequestPartition(partition_index=0, committed_offset=0)]
    offsets = [committed_offsets.TxnOffsetCommitRequestTopic(name=TOPIC, partitions=partitions)]
    await user.ask_group(group_id, committed_offsets.TxnOffsetCommitRequest(topics=offsets, **fields), 3)


async def end_transaction(user, transactional_id, producer):
    request = txn.EndTxnRequest(transactional_id=transactional_id, committed=True, **producer)
    await user.ask_transaction(transactional_id, request, 3)


async def run_transaction(user, transactional_id, topic=TOPIC):
    producer = await new_producer(user, transactional_id)
    await begin_transaction(user, transactional_id, producer, topic)
    await end_transaction(user, transactional_id, producer)


# --- groups -----------------------------------------------------------------------------------------------------------


async def commit_offset(user, group_id, topic=TOPIC, member_id="", epoch=-1):
    partitions = [committed_offsets.OffsetCommitRequestPartition(partition_index=0, committed_offset=0)]
    request = committed_offsets.OffsetCommitRequest(
        group_id=group_id,
        member_id=member_id,
        generation_id_or_member_epoch=epoch,
        topics=[committed_offsets.OffsetCommitRequestTopic(name=topic, partitions=partitions)],
    )
    await user.ask_group(group_id, request, 9)


async def delete_groups(user, group_ids):
    for group_id in group_ids:
        await user.ask_group(group_id, groups.DeleteGroupsRequest(groups_names=[group_id]), 2)


def join_request(group_id, member_id=""):
    """For version 3, in which a new member joins with its first request."""
    subscription = encode_embedded(ConsumerProtocolSubscription(topics=[TOPIC]), 0)
    return groups.JoinGroupRequest(
        group_id=group_id,
        member_id=member_id,
        session_timeout_ms=SESSION_TIMEOUT_MS,
        rebalance_timeout_ms=SESSION_TIMEOUT_MS,
        protocol_type="consumer",
        protocols=[groups.JoinGroupRequestProtocol(name="range", metadata=subscription)],
    )


def sync_request(group_id, joined):
    assignments = [groups.SyncGroupRequestAssignment(member_id=each.member_id) for each in joined.members]
    return groups.SyncGroupRequest(
        group_id=group_id, generation_id=joined.generation_id, member_id=joined.member_id, assignments=assignments
    )


async def join_classic(user, group_id):
    """As the only member. Returns the response to JoinGroup."""
    joined = await user.ask_group(group_id, join_request(group_id), 3)
    await user.ask_group(group_id, sync_request(group_id, joined), 3)
    return joined


async def leave_classic(user, group_id, member_id):
    await user.ask_group(group_id, groups.LeaveGroupRequest(group_id=group_id, member_id=member_id), 1)


async def consumer_heartbeat(user, group_id, member_id, epoch=0):
    """Returns the member's epoch, like the heartbeats of the other protocols."""
    joining = {"subscribed_topic_names": [TOPIC], "rebalance_timeout_ms": SESSION_TIMEOUT_MS, "topic_partitions": []}
    request = ConsumerGroupHeartbeatRequest(
        group_id=group_id, member_id=member_id, member_epoch=epoch, **({} if epoch else joining)
    )
    return (await user.ask_group(group_id, request, 1)).member_epoch


async def streams_heartbeat(user, group_id, member_id, epoch=0):
    joining = {
        "topology": topology(subtopology("0", TOPIC)),
        "rebalance_timeout_ms": SESSION_TIMEOUT_MS,
        "process_id": member_id,
        "active_tasks": [],
        "standby_tasks": [],
        "warmup_tasks": [],
    }
    request = StreamsGroupHeartbeatRequest(
        group_id=group_id, member_id=member_id, member_epoch=epoch, **({} if epoch else joining)
    )
    return (await user.ask_group(group_id, request, 0)).member_epoch


async def share_heartbeat(user, group_id, member_id, epoch=0, topic=TOPIC):
    request = ShareGroupHeartbeatRequest(
        group_id=group_id, member_id=member_id, member_epoch=epoch, subscribed_topic_names=None if epoch else [topic]
    )
    return (await user.ask_group(group_id, request, 1)).member_epoch


def share_fetch_request(user, group_id, member_id, epoch=0, topic=TOPIC):
    partitions = [share_fetch.FetchPartition(partition_index=0)] if epoch == 0 else []
    return share_fetch.ShareFetchRequest(
        group_id=group_id,
        member_id=member_id,
        share_session_epoch=epoch,
        max_wait_ms=10,
        max_bytes=1 << 20,
        max_records=1,
        batch_size=1,
        topics=[share_fetch.FetchTopic(topic_id=user.topic(topic).topic_id, partitions=partitions)],
    )


async def read_shared(user, group_id, member_id, topic=TOPIC):
    """Begin a share session, and get a new record in it."""
    await user.ask_leader(topic, 0, share_fetch_request(user, group_id, member_id, 0, topic), 1)
    await write(user, topic)
    await user.ask_leader(topic, 0, share_fetch_request(user, group_id, member_id, 1, topic), 1)


async def end_share_session(user, group_id, member_id, topic=TOPIC):
    request = share_fetch.ShareAcknowledgeRequest(group_id=group_id, member_id=member_id, share_session_epoch=-1)
    await user.ask_leader(topic, 0, request, 1)


# --- ACLs and schemas -------------------------------------------------------------------------------------------------

_READER = "User:reader"
_ALLOWS_READING = {"operation": Operation.READ, "permission_type": AclEffect.ALLOW}


async def create_acls(user, topic_names):
    fields = {"resource_type": Resource.TOPIC, "resource_pattern_type": PatternType.LITERAL, **_ALLOWS_READING}
    creations = [acls.AclCreation(resource_name=name, principal=_READER, host="*", **fields) for name in topic_names]
    await user.ask(acls.CreateAclsRequest(creations=creations), 3)


async def delete_acl(user, topic_name):
    fields = {"resource_type_filter": Resource.TOPIC, "pattern_type_filter": PatternType.LITERAL, **_ALLOWS_READING}
    filters = [
        acls.DeleteAclsFilter(resource_name_filter=topic_name, principal_filter=_READER, host_filter="*", **fields)
    ]
    response = await user.ask(acls.DeleteAclsRequest(filters=filters), 3)
    assert len(response.filter_results[0].matching_acls) == 1


async def register_schema(user, subject):
    schema = f'{{"type": "record", "name": "Key", "namespace": "shop.{subject.replace("-", "_")}", "fields": []}}'
    await user.http(REGISTRY_PORT, "POST", f"/subjects/{subject}/versions", {"schema": schema})


async def delete_subject(user, subject):
    await user.http(REGISTRY_PORT, "DELETE", f"/subjects/{subject}")
    await user.http(REGISTRY_PORT, "DELETE", f"/subjects/{subject}?permanent=true")
