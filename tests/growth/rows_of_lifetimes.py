"""Rows for things that have ended: a node frees them at once, without a garbage collection.

Each function lets the things with these `names` come and go."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from functools import partial

import pytest
from simulation.machines.cluster import LOGIN_PORT
from support.garbage import only_new_objects

from growth import actions
from growth.actions import LEAVE_EPOCH, TOPIC
from growth.kept_objects import kept_objects
from growth.rows import Row
from growth.used_cluster import ADMIN_PORT, AUTHORIZER, REGISTRY, used_cluster
from millstream.protocol.messages.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

# Within these times, what is left of a thing has expired. The longer ones are for sessions and offsets, and for the
# watch on the deleted jobs of a share group.
SOON_S, GROUPS_S, QUEUES_S = 20, 70, 130
SETTINGS = {
    "log.segment.delete.delay.ms": "1000",
    "producer.id.expiration.ms": "5000",
    "log.retention.check.interval.ms": "5000",
    "transactional.id.expiration.ms": "5000",
    "transaction.remove.expired.transaction.cleanup.interval.ms": "5000",
    "offsets.retention.minutes": "1",
    "offsets.retention.check.interval.ms": "5000",
}

LOGINS = {
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config": (
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_user=secret;"
    ),
    "connections.max.reauth.ms": "60000",
}


@contextmanager
def short_memory_of_clients():
    """Like the lifetimes in `SETTINGS`, which have settings."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("millstream.broker.network.client_table.KEPT_MS", 5000)
        yield


def kept_after(come_and_go, expiry_s, cluster_options, size, meter):
    with short_memory_of_clients(), only_new_objects(), used_cluster(**cluster_options) as cluster:
        cluster.run(actions.create_topics(cluster.user, [TOPIC]))
        cluster.run(cluster.user.scrape())  # from now on, the node counts requests
        cluster.run(come_and_go(cluster.user, [f"name-{number}" for number in range(size)]))
        cluster.world.run_for(expiry_s)
        meter.count_kept(kept_objects())


def freed(things, come_and_go, expiry_s=SOON_S, *, nodes=1, settings=None, essential=False):
    """A node that has seen ten times as many things keeps no more objects."""
    run = partial(kept_after, come_and_go, expiry_s, {"nodes": nodes, "settings": SETTINGS | (settings or {})})
    return Row("memory afterwards", things, 1.0, run, size=7, essential=essential)


async def topics(user, names):
    await actions.create_topics(user, names)
    producer = await actions.new_producer(user)
    for name in names:
        await actions.write(user, name, 0, producer)
        await actions.read(user, name)
        await actions.commit_offset(user, "group", name)
    await actions.delete_topics(user, names)


async def topics_beside_empty_groups(user, names):
    """A group that is left empty while other topics exist must not keep them."""
    await actions.create_topics(user, names)
    epoch = await actions.consumer_heartbeat(user, "group", "member")
    await actions.commit_offset(user, "group", TOPIC, "member", epoch)
    await actions.consumer_heartbeat(user, "group", "member", epoch)
    await actions.consumer_heartbeat(user, "group", "member", LEAVE_EPOCH)
    await actions.delete_topics(user, names)


async def topics_of_queues(user, names):
    await actions.create_topics(user, names)
    for name in names:
        await actions.share_heartbeat(user, "queue", "member", topic=name)
        await actions.read_shared(user, "queue", "member", name)
    await actions.delete_topics(user, names)
    await actions.end_share_session(user, "queue", "member")


async def topics_in_transactions(user, names):
    await actions.create_topics(user, names)
    for name in names:
        await actions.begin_transaction(user, name, await actions.new_producer(user, name), name)
    await actions.delete_topics(user, names)


async def moved_replicas(user, names):
    await actions.create_topics(user, names[:1], partitions=len(names), replicas=1)
    for index in range(len(names)):
        await actions.write(user, names[0], index)
    await actions.move_replicas(user, names[0], [1])
    await actions.move_replicas(user, names[0], [2])
    await actions.delete_topics(user, names[:1])


async def connections(user, names):
    for name in names:
        connection = await user.connect()
        connection.client_id = name
        await actions.call(connection, actions.produce_request(user), 9)
        await actions.call(connection, actions.fetch_request(), 12)
        connection.close()


async def connections_that_wait(user, names):
    for name in names:
        connection = await user.connect()
        connection.client_id = name
        connection.send(actions.fetch_request(max_wait_ms=30_000), version=12)
        await asyncio.sleep(0.01)
        connection.close()


async def logins(user, names):
    for _ in names:
        connection = await user.connect(LOGIN_PORT)
        await actions.call(connection, SaslHandshakeRequest(mechanism="PLAIN"), 1)
        await actions.call(connection, SaslAuthenticateRequest(auth_bytes=b"\0user\0secret"), 1)
        await actions.call(connection, actions.produce_request(user), 9)
        connection.close()


async def http_connections(user, names):
    for _ in names:
        await user.http(ADMIN_PORT, "GET", "/health/ready")


async def fetch_sessions(user, names):
    for _ in names:
        session_id = (await actions.read(user, session_epoch=0)).session_id
        await actions.read(user, session_id=session_id, session_epoch=1, max_wait_ms=10)
        await actions.read(user, session_id=session_id, session_epoch=-1)


async def share_sessions(user, names):
    for number, name in enumerate(names):
        await actions.share_heartbeat(user, "queue", name)
        connection = await user.connect()
        await actions.call(connection, actions.share_fetch_request(user, "queue", name), 1)
        if number % 2:
            await actions.end_share_session(user, "queue", name)
        connection.close()
        await actions.share_heartbeat(user, "queue", name, LEAVE_EPOCH)


async def producers(user, names):
    for _ in names:
        await actions.write(user, producer=await actions.new_producer(user))


async def transactional_ids(user, names):
    for name in names:
        producer = await actions.new_producer(user, name)
        await actions.begin_transaction(user, name, producer)
        await actions.end_transaction(user, name, producer)


async def transactions(user, names):
    producer = await actions.new_producer(user, "transactional-id")
    for _ in names:
        await actions.commit_offset_in_transaction(user, "transactional-id", producer, "group")
        await actions.end_transaction(user, "transactional-id", producer)


async def classic_groups(user, names):
    for name in names:
        joined = await actions.join_classic(user, name)
        await actions.commit_offset(user, name, TOPIC, joined.member_id, joined.generation_id)
        await actions.leave_classic(user, name, joined.member_id)
    await actions.delete_groups(user, names[::2])


async def silent_classic_members(user, names):
    for name in names:
        await actions.join_classic(user, name)


async def groups_with(heartbeat, user, names):
    for name in names:
        epoch = await heartbeat(user, name, name)
        await actions.commit_offset(user, name, TOPIC, name, epoch)
        await heartbeat(user, name, name, LEAVE_EPOCH)
    await actions.delete_groups(user, names[::2])


async def share_groups(user, names):
    for name in names:
        await actions.share_heartbeat(user, name, name)
        await actions.read_shared(user, name, name)
        await actions.end_share_session(user, name, name)
        await actions.share_heartbeat(user, name, name, LEAVE_EPOCH)
    await actions.delete_groups(user, names)


async def members_with(heartbeat, user, names):
    """Half of them leave, and the others fall silent."""
    for name in names:
        await heartbeat(user, "group", name)
    for name in names[::2]:
        await heartbeat(user, "group", name, LEAVE_EPOCH)


async def acls(user, names):
    await actions.create_acls(user, names)
    for name in names:
        await actions.delete_acl(user, name)


async def schemas(user, names):
    for name in names:
        await actions.register_schema(user, name)
        await actions.delete_subject(user, name)


async def moved_coordinators(user, names):
    for name in names:
        await actions.commit_offset(user, name)
        await actions.new_producer(user, name)
    for node in (1, 2):
        for topic in ("__consumer_offsets", "__transaction_state"):
            await actions.move_replicas(user, topic, [node])
        await asyncio.sleep(1)


ROWS = [
    freed("topics", topics, essential=True),
    freed("replicated topics", topics, nodes=2),
    freed("topics beside empty groups", topics_beside_empty_groups),
    freed("topics of share groups", topics_of_queues, QUEUES_S),
    freed("topics in open transactions", topics_in_transactions, GROUPS_S),
    freed("moved replicas", moved_replicas, nodes=2),
    freed("connections", connections, essential=True),
    freed("connections that wait", connections_that_wait, GROUPS_S),
    freed("logins that expire", logins, settings=LOGINS),
    freed("HTTP connections", http_connections),
    freed("fetch sessions", fetch_sessions),
    freed("share sessions", share_sessions, GROUPS_S),
    freed("producers", producers),
    freed("transactional ids", transactional_ids),
    freed("replicated transactions", transactions, nodes=2),
    freed("classic groups", classic_groups, GROUPS_S),
    freed("silent classic members", silent_classic_members, GROUPS_S),
    freed("consumer groups", partial(groups_with, actions.consumer_heartbeat), GROUPS_S),
    freed("streams groups", partial(groups_with, actions.streams_heartbeat), GROUPS_S),
    freed("share groups", share_groups, QUEUES_S),
    freed("consumer members", partial(members_with, actions.consumer_heartbeat), GROUPS_S),
    freed("streams members", partial(members_with, actions.streams_heartbeat), GROUPS_S),
    freed("share members", partial(members_with, actions.share_heartbeat), GROUPS_S),
    freed("groups of moved coordinators", moved_coordinators, GROUPS_S, nodes=2),
    freed("ACLs", acls, settings=AUTHORIZER),
    freed("schemas", schemas, settings=REGISTRY),
]
