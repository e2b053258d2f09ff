"""Collects the causes of a group's lag for its page."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace

from millstream.broker.client.group_history import Event, Recent
from millstream.broker.client.record_ages import waiting_records
from millstream.broker.extensions.console.gateway.nodes import ask_nodes
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.groups.group_members import GroupMembers
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.extensions.console.transactions import transaction_list
from millstream.broker.handler_support.end_offsets import list_offsets
from millstream.broker.health.groups import (
    Cause,
    GroupFacts,
    Holder,
    deleted_unread,
    held_back,
    lag_causes,
    stuck_candidates,
)
from millstream.broker.metadata import NO_LEADER
from millstream.broker.network import PeerConnection
from millstream.broker.network.http import HttpError
from millstream.broker.security import DESCRIBE_TOPIC, READ_TOPIC
from millstream.protocol import TopicPartition
from millstream.protocol.messages.groups import SHARE_PROTOCOL
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST

READ_TIMEOUT_S = 5.0


@dataclass(frozen=True, slots=True)
class GroupCauses:
    """Why a group lags. Its recent `rebalances` and `timeouts` begin with the newest."""

    causes: list[Cause]
    rebalances: Sequence[Event]
    timeouts: Sequence[Event]


async def group_causes(
    visitor: Visitor,
    name: str,
    group: GroupMembers,
    positions: Mapping[TopicPartition, int | None],
    lagging_ends: Mapping[TopicPartition, int],
    current_positions: Callable[[], Awaitable[Mapping[TopicPartition, int]]],
    notes: list[str],
    *,
    is_paused: bool,
) -> GroupCauses:
    """Find the causes. Adds to `notes` what is missing.

    `positions` has the committed offset of each partition of the group, or None. `lagging_ends` has the end offsets of
    those with a lag. `current_positions` reads the committed offsets again."""
    topics = {name: visitor.view.topic(name) for name in {name for name, _ in positions}}
    of_leader: dict[int, list[TopicPartition]] = {}
    for key in positions:
        if (topic := topics[key[0]]) is not None and key[1] < len(topic.partitions):
            leader = topic.partitions[key[1]].leader
            if leader == NO_LEADER or key in lagging_ends:
                of_leader.setdefault(leader, []).append(key)
    leaderless = of_leader.pop(NO_LEADER, [])

    firsts: dict[TopicPartition, int] = {}
    stable: dict[TopicPartition, int] = {}

    async def ask(node_id: int, peer: PeerConnection) -> None:
        firsts.update(await list_offsets(peer, of_leader[node_id], EARLIEST))
        stable.update(await list_offsets(peer, of_leader[node_id], LATEST, read_committed=True))

    await ask_nodes(of_leader, visitor.connect, ask, "The open transactions", notes)
    held = held_back(positions, firsts, stable, lagging_ends)
    if deleted := deleted_unread(positions, firsts, lagging_ends):
        deleted = deleted_unread(await current_positions(), firsts, lagging_ends)
    recent = group.recent or Recent()
    facts = GroupFacts(
        state=group.state,
        is_shared=group.group_type == SHARE_PROTOCOL,
        assignments=[assigned for _, assigned in group.members],
        lagging=list(lagging_ends),
        leaderless=leaderless,
        held_back=held,
        holders=await _holders(visitor, held) if held else {},
        recent=recent,
        deleted=deleted,
        missing_topics=sorted(
            name for name in group.subscribed if visitor.may(DESCRIBE_TOPIC, name) and visitor.view.topic(name) is None
        ),
        name=name,
        is_paused=is_paused,
    )
    waiting = {key: at for key, at in stuck_candidates(facts, positions).items() if visitor.may(READ_TOPIC, key[0])}
    if waiting:
        # A quota can refuse the reading.
        with closing(visitor.blocking_client(READ_TIMEOUT_S)) as client, suppress(HttpError):
            records = await on_own_thread(lambda: waiting_records(client, waiting, lagging_ends))
            facts = replace(facts, waiting_records=records)
    return GroupCauses(lag_causes(facts), recent.rebalances, recent.timeouts)


async def _holders(visitor: Visitor, partitions: Collection[TopicPartition]) -> dict[TopicPartition, Holder]:
    """The oldest open transaction in each of these partitions."""
    wanted = {f"{topic}-{index}": (topic, index) for topic, index in partitions}
    holders: dict[TopicPartition, Holder] = {}
    now_ms = round(time.time() * 1000)
    for each in (await transaction_list(visitor, "")).transactions:
        if each.started_ms is None:
            continue
        holder = Holder(each.transactional_id, max(0, now_ms - each.started_ms), each.timeout_ms)
        for key in [wanted[name] for name in each.partitions if name in wanted]:
            if key not in holders or holder.open_ms > holders[key].open_ms:
                holders[key] = holder
    return holders
