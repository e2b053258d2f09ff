"""Rows for whole nodes with many transactional ids, groups, members, connections, ACLs, schemas or metadata records."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from support.processes.metadata_node import MetadataNode

from growth import actions
from growth.actions import LEAVE_EPOCH, TOPIC
from growth.costs import Meter
from growth.kept_objects import clear_limited_caches
from growth.rows import PROPORTIONAL, SAME, Row
from growth.used_cluster import AUTHORIZER, REGISTRY, used_cluster
from millstream.broker.metadata import RESOURCE_GROUP, ConfigRecord
from millstream.protocol.messages.groups import HeartbeatRequest

# A request passes through so many lines that `SAME` would hide a short loop over all things.
SAME_LINES = 1.03
# An operation is repeated with these names. The cheapest repetition counts, because no periodic task ran in it.
REPEATED = [f"one-{number}" for number in range(4)]
# The time before each. The first lets a checkpoint pass, and the others are in step with no periodic task.
PAUSES_S = (4, 0.011, 0.029, 0.047)
GROUP = "group"


@dataclass(frozen=True)
class Dimension:
    """`fill(user, names)` creates the things. `use(user, name)` succeeds only on a node that has loaded them.

    `topic` stores them. Without one, the metadata log does."""

    name: str
    fill: Callable
    use: Callable
    topic: str = ""
    settings: Mapping[str, str] = field(default_factory=dict)
    size: int = 25

    def given(self, cluster, size):
        cluster.run(actions.create_topics(cluster.user, [TOPIC]))
        cluster.run(self.fill(cluster.user, [f"name-{number}" for number in range(size)]))


def each(action):
    async def for_all(user, names):
        for name in names:
            await action(user, name)

    return for_all


async def nothing(user, name):
    pass


# --- the kinds of rows ------------------------------------------------------------------------------------------------


def one(operation, dimension, action, *, before=nothing, allowed=SAME, essential=False):
    """`action(user, name)` is an operation on one thing. `before` prepares it, and is not counted."""

    def run(size, meter):
        with used_cluster(settings=dimension.settings) as cluster:
            dimension.given(cluster, size)
            cluster.run(each(before)(cluster.user, REPEATED))
            meters = [Meter() for _ in range(len(REPEATED) if allowed == SAME else 1)]
            for name, pause_s, one_meter in zip(REPEATED, PAUSES_S, meters, strict=False):
                cluster.world.run_for(pause_s)
                clear_limited_caches()
                with one_meter.counting(*cluster.disks):
                    cluster.run(action(cluster.user, name))
                    cluster.world.run_for(0.01)  # for work after the response
            meter.count_least(meters)

    but = {"lines": SAME_LINES} if allowed == SAME else {}
    return Row(operation, dimension.name, allowed, run, dimension.size, but, essential)


def scrape(dimension, allowed):
    async def action(user, name):
        assert "process_max_fds" in await user.scrape()

    return one("scrape", dimension, action, allowed=allowed)


def start(operation, dimension, stop):
    def run(size, meter):
        # Most lines of a start are the same on an empty node. They would hide work that grows with the square.
        empty = Meter()
        count(1, empty)
        count(size, meter)
        meter.costs["lines"] -= empty.costs["lines"] * 9 // 10

    def count(size, meter):
        with used_cluster(settings=dimension.settings) as cluster:
            dimension.given(cluster, size)
            stop(cluster.brokers[1])
            cluster.wait_until(lambda: not cluster.running)
            with meter.counting(*cluster.disks):
                cluster.start()
                cluster.wait_until(cluster.is_ready)
                cluster.run(dimension.use(cluster.user, "later"))

    return Row(operation, dimension.name, PROPORTIONAL, run, dimension.size)


def starts(dimension):
    return [
        start("clean start", dimension, lambda node: node.ask_to_stop()),
        start("start after kill", dimension, lambda node: node.kill()),
    ]


def failover(dimension, allowed):
    def run(size, meter):
        with used_cluster(nodes=3, settings={**dimension.settings, "super.users": "User:ANONYMOUS"}) as cluster:
            dimension.given(cluster, size)
            cluster.wait_until(cluster.is_quiet)
            node_id = cluster.brokers[1].quorum.leader_id
            if dimension.topic:
                node_id = cluster.user.topic(dimension.topic).partitions[0].leader
            cluster.brokers[node_id].kill()
            with meter.counting(*cluster.disks):
                cluster.wait_until(lambda: all(node.image.brokers[node_id].fenced for node in cluster.running))
                cluster.run(dimension.use(cluster.user, "later"))

    return Row("failover", dimension.name, allowed, run, dimension.size // 3)


def start_from_snapshot(size, meter):
    """A start replays only the records since the last snapshot."""
    with MetadataNode(snapshot_interval_bytes=500) as node:
        for number in range(size):
            node.propose(ConfigRecord(RESOURCE_GROUP, GROUP, "consumer.session.timeout.ms", str(50_000 + number)))
        with meter.counting():
            node.restart()
        assert node.image.resource_configs(RESOURCE_GROUP, GROUP)


# --- things -----------------------------------------------------------------------------------------------------------


async def create_topic(user, name):
    await actions.create_topics(user, [name])


async def delete_topic(user, name):
    await actions.delete_topics(user, [name])


async def create_read_topic(user, name):
    await create_topic(user, name)
    await actions.commit_offset(user, name, name)


async def create_partitions(user, names):
    await actions.create_topics(user, ["large"], partitions=len(names))


async def delete_group(user, name):
    await actions.delete_groups(user, [name])


async def create_consumer_group(user, name):
    await actions.consumer_heartbeat(user, name, name)


async def create_share_group(user, name):
    await create_topic(user, name)
    await actions.share_heartbeat(user, name, name, topic=name)
    await actions.read_shared(user, name, name, name)


async def end_share_session(user, name):
    await actions.end_share_session(user, name, name, name)


async def join(user, name):
    user.notes[name] = await actions.consumer_heartbeat(user, GROUP, name)


async def heartbeat(user, name):
    user.notes[name] = await actions.consumer_heartbeat(user, GROUP, name, user.notes[name])


async def commit_as_member(user, name):
    await actions.commit_offset(user, GROUP, TOPIC, name, user.notes[name])


async def leave(user, name):
    await actions.consumer_heartbeat(user, GROUP, name, LEAVE_EPOCH)


async def join_again(user, name):
    """A consumer's second heartbeat after the others have joined has nothing new."""
    await join(user, name)
    if name == REPEATED[-1]:
        await each(heartbeat)(user, REPEATED)


async def rebalance(user, names):
    """All members of the classic group join again, together with a new one for each name."""
    members = user.notes.setdefault("members", [])
    members[:0] = [(await user.connect(), "") for _ in names]
    joining = []
    for connection, member_id in members:
        joining.append(asyncio.create_task(actions.call(connection, actions.join_request(GROUP, member_id), 3)))
        await asyncio.sleep(0.01 if len(joining) == len(names) else 0)  # the new members begin the rebalance
    joined = await asyncio.gather(*joining)
    members[:] = [(connection, each.member_id) for (connection, _), each in zip(members, joined, strict=True)]
    syncs = [actions.sync_request(GROUP, each) for each in joined]
    await asyncio.gather(*(actions.call(member[0], sync, 3) for member, sync in zip(members, syncs, strict=True)))
    user.notes["generation"] = joined[0].generation_id


async def join_classic_members(user, names):
    await actions.commit_offset(user, "first")  # creates the coordinator
    await rebalance(user, names)


async def classic_heartbeat(user, name):
    connection, member_id = user.notes["members"][0]
    request = HeartbeatRequest(group_id=GROUP, generation_id=user.notes["generation"], member_id=member_id)
    await actions.call(connection, request, 3)


async def connect(user, name):
    user.notes[name] = await user.connect()
    await actions.call(user.notes[name], actions.fetch_request("idle"), 12)


async def connect_all(user, names):
    await create_topic(user, "idle")
    await each(connect)(user, names)


async def write_on_connection(user, name):
    await actions.call(user.notes[name], actions.produce_request(user), 9)


async def disconnect(user, name):
    user.notes[name].close()


async def create_acl(user, name):
    await actions.create_acls(user, [name])


async def change_metadata(user, name):
    await create_acl(user, name)
    await actions.delete_acl(user, name)


async def create_and_write(user, name):
    await create_topic(user, name)
    await actions.write(user, name)


OFFSETS, TRANSACTIONS = "__consumer_offsets", "__transaction_state"
TRANSACTIONAL_IDS = Dimension("transactional ids", each(actions.new_producer), actions.new_producer, TRANSACTIONS)
GROUPS = Dimension("groups", each(actions.commit_offset), actions.commit_offset, OFFSETS)
SHARE_GROUPS = Dimension("share groups", each(create_share_group), create_share_group, OFFSETS, size=10)
MEMBERS = Dimension("members", each(join), join, OFFSETS, size=13)
CLASSIC_MEMBERS = Dimension(
    "classic members", join_classic_members, nothing, OFFSETS, {"group.initial.rebalance.delay.ms": "500"}, size=13
)
CONNECTIONS = Dimension("connections", connect_all, create_and_write)
ACLS = Dimension("ACLs", actions.create_acls, create_acl, settings=AUTHORIZER, size=100)
SCHEMAS = Dimension("schemas", each(actions.register_schema), actions.register_schema, "_schemas", REGISTRY, size=12)
METADATA = Dimension("metadata records", each(change_metadata), create_topic, settings=AUTHORIZER, size=10)
TOPICS = Dimension("topics", actions.create_topics, create_topic)
PARTITIONS = Dimension("partitions", create_partitions, create_topic)

ROWS = [
    one("create", TRANSACTIONAL_IDS, actions.new_producer),
    one("first write", TRANSACTIONAL_IDS, actions.run_transaction),
    *starts(TRANSACTIONAL_IDS),
    failover(TRANSACTIONAL_IDS, PROPORTIONAL),
    scrape(TRANSACTIONAL_IDS, SAME),
    #
    one("create classic", GROUPS, actions.join_classic),
    one("create consumer", GROUPS, create_consumer_group),
    one("first write", GROUPS, actions.commit_offset),
    one("delete", GROUPS, delete_group, before=actions.commit_offset),
    one("delete a topic", GROUPS, delete_topic, before=create_read_topic, essential=True),
    one("add a partition", GROUPS, actions.add_partition, before=create_topic),
    *starts(GROUPS),
    failover(GROUPS, PROPORTIONAL),
    scrape(GROUPS, PROPORTIONAL),
    one("end a session", SHARE_GROUPS, end_share_session, before=create_share_group),
    # A member that joins or leaves changes the assignment of the whole group.
    one("create", MEMBERS, join, allowed=PROPORTIONAL),
    one("delete", MEMBERS, leave, before=join, allowed=PROPORTIONAL),
    one("heartbeat", MEMBERS, heartbeat, before=join_again),
    one("first write", MEMBERS, commit_as_member, before=join),
    *starts(MEMBERS),
    failover(MEMBERS, PROPORTIONAL),
    scrape(MEMBERS, PROPORTIONAL),
    one("create", CLASSIC_MEMBERS, lambda user, name: rebalance(user, [name]), allowed=PROPORTIONAL),
    one("heartbeat", CLASSIC_MEMBERS, classic_heartbeat),
    #
    one("create", CONNECTIONS, connect),
    one("delete", CONNECTIONS, disconnect, before=connect),
    one("first write", CONNECTIONS, write_on_connection, before=connect),
    scrape(CONNECTIONS, PROPORTIONAL),
    #
    one("create", ACLS, create_acl),
    one("delete", ACLS, actions.delete_acl, before=create_acl),
    one("first write", ACLS, actions.write, before=create_topic),
    one("new producer", ACLS, lambda user, name: actions.new_producer(user)),
    *starts(ACLS),
    failover(ACLS, SAME),
    scrape(ACLS, SAME),
    #
    one("create", SCHEMAS, actions.register_schema),
    one("delete", SCHEMAS, actions.delete_subject, before=actions.register_schema),
    *starts(SCHEMAS),
    failover(SCHEMAS, PROPORTIONAL),
    scrape(SCHEMAS, SAME),
    #
    one("create a topic", METADATA, create_topic),
    one("delete a topic", METADATA, delete_topic, before=create_topic),
    one("first write", METADATA, actions.write, before=create_topic),
    *starts(METADATA),
    Row("start from a snapshot", METADATA.name, SAME, start_from_snapshot, size=50),
    failover(METADATA, SAME),
    scrape(METADATA, SAME),
    #
    scrape(TOPICS, PROPORTIONAL),
    scrape(PARTITIONS, PROPORTIONAL),
]
