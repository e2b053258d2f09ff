"""Lists the open transactions that hold read_committed consumers back, and aborts one, as the commands do."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import TypeVar

from millstream.broker.client.client import Client
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.extensions.console.confirmation import Form, obtain_consent
from millstream.broker.extensions.console.gateway.nodes import TIMEOUT_S, ask_nodes
from millstream.broker.extensions.console.gateway.partition_logs import REQUESTED_MAX
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.parameters import whole_number
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    NONE,
    as_sentence,
    deletion,
    nothing,
    number,
    problems,
    table,
)
from millstream.broker.extensions.console.rendering.times import time_element
from millstream.broker.handler_support.end_offsets import list_offsets
from millstream.broker.metadata import NO_LEADER, name_partitions
from millstream.broker.network import PeerConnection
from millstream.broker.network.http import HttpError
from millstream.broker.operations.transactions import (
    ALL_IDS,
    HANGING,
    BlockingTransaction,
    blocking_transactions,
    plan_abort,
)
from millstream.broker.security import DESCRIBE_CLUSTER, DESCRIBE_TRANSACTIONAL_ID, READ_TOPIC, Resource
from millstream.broker.text.printing import count_text
from millstream.protocol import TopicPartition
from millstream.protocol.messages.list_offsets import LATEST

# How many partitions with open transactions a page examines, and how many pages do so at the same time.
EXAMINED_MAX, RUNNING_MAX = 100, 2
ABORT_TIMEOUT_S = 15.0

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class BlockingView:
    """One open transaction in one partition. `held_offsets` are those from its start to the partition's end.

    `state` is its coordinator's, "Hanging" or "Unknown". `obstacle` says why it cannot be aborted."""

    topic: str
    partition: int
    start_offset: int
    held_offsets: int
    producer_id: int
    last_timestamp: int
    transactional_id: str | None
    state: str
    obstacle: str


@dataclass(frozen=True, slots=True)
class BlockingList:
    """The transactions that hold consumers back. `blocking_notes` say which partitions were not examined."""

    blocking: list[BlockingView]
    blocking_notes: list[str]


class BlockingTransactions:
    def __init__(self, slices: Slices) -> None:
        self._slices = slices
        self._running = asyncio.Semaphore(RUNNING_MAX)

    async def read(self, visitor: Visitor) -> BlockingList:
        notes: list[str] = []
        of_leader = await self._slices.run(_readable_partitions(visitor, notes))
        held: dict[TopicPartition, range] = {}

        async def ask(node_id: int, peer: PeerConnection) -> None:
            # In this order, a partition without open transactions has no stable offset below its end.
            ends = await list_offsets(peer, of_leader[node_id], LATEST)
            stable = await list_offsets(peer, list(ends), LATEST, read_committed=True)
            held.update({key: range(offset, ends[key]) for key, offset in stable.items() if offset < ends[key]})
            if unread := len(of_leader[node_id]) - len(stable):
                notes.append(f"{count_text(unread, 'partition')} of node {node_id} could not be read.")

        await ask_nodes(of_leader, visitor.connect, ask, "The open transactions", notes)
        examined = sorted(held, key=lambda key: -len(held[key]))[:EXAMINED_MAX]
        if len(held) > len(examined):
            notes.append(f"Of {len(held):,} partitions, the {EXAMINED_MAX} that hold back the most are shown.")
        find = partial(blocking_transactions, partitions=examined, sees_all_ids=await _sees_all_ids(visitor))
        try:
            found = await self._run(visitor, find, TIMEOUT_S) if examined else []
        except HttpError as error:
            found = []
            notes.append(f"Transactions are open in {_names(examined)}, but cannot be examined: {error}.")
        return BlockingList([_view(each, held[each.topic, each.partition].stop) for each in found], notes)

    async def abort(self, visitor: Visitor, form: Form) -> None:
        """Abort the transaction that the fields `topic`, `partition` and `start_offset` name."""
        topic = visitor.view.topic(form.get("topic", ""), READ_TOPIC)
        index, offset = whole_number(form, "partition"), whole_number(form, "start_offset")
        if topic is None or index is None or offset is None or index >= len(topic.partitions):
            raise HttpError(HTTPStatus.BAD_REQUEST, "name a topic, one of its partitions, and the start_offset")
        find = partial(
            plan_abort,
            partition=(topic.name, index),
            start_offset=offset,
            sees_all_ids=await _sees_all_ids(visitor),
        )
        plan = await self._run(visitor, find, TIMEOUT_S)
        obtain_consent(form, plan, "Abort", basis=plan.found.identity)
        await self._run(visitor, plan.apply, ABORT_TIMEOUT_S)

    async def _run(self, visitor: Visitor, work: Callable[[Client], T], timeout_s: float) -> T:
        async with self._running:
            return await run_operation(visitor, work, timeout_s)


def _readable_partitions(visitor: Visitor, notes: list[str]) -> Steps[dict[int, list[TopicPartition]]]:
    """The partitions that may have open transactions, by leader. Adds to `notes` what is left out."""
    of_leader: dict[int, list[TopicPartition]] = {}
    count = left_out = 0
    for topic in (yield from visitor.view.topics()):
        may_read = visitor.may(READ_TOPIC, topic.name)
        for each in topic.partitions:
            yield
            if may_read and visitor.view.is_stable_here(topic.name, each.partition):
                continue
            if may_read and each.leader != NO_LEADER and count < REQUESTED_MAX:
                of_leader.setdefault(each.leader, []).append((topic.name, each.partition))
                count += 1
            else:
                left_out += 1
    if left_out:
        reason = f"they have no leader, you may not read them, or they come after the first {REQUESTED_MAX:,}"
        notes.append(f"Partitions that were not examined: {left_out:,}. Either {reason}.")
    return of_leader


async def _sees_all_ids(visitor: Visitor) -> bool:
    """Like `may_describe_all_ids`, without requests that would be denied."""
    if not (visitor.may(DESCRIBE_CLUSTER) and visitor.may(DESCRIBE_TRANSACTIONAL_ID, ALL_IDS)):
        return False
    acls = [acl for acl in visitor.view.whole(DESCRIBE_CLUSTER).acls if acl.resource is Resource.TRANSACTIONAL_ID]
    return len(await visitor.permitted(acls, DESCRIBE_TRANSACTIONAL_ID, "name")) == len(acls)


def _names(partitions: Sequence[TopicPartition]) -> str:
    return name_partitions([f"{topic}-{index}" for topic, index in partitions])


def _view(found: BlockingTransaction, end_offset: int) -> BlockingView:
    start = found.producer.current_txn_start_offset
    return BlockingView(
        topic=found.topic,
        partition=found.partition,
        start_offset=start,
        held_offsets=max(0, end_offset - start),
        producer_id=found.producer.producer_id,
        last_timestamp=found.producer.last_timestamp,
        transactional_id=found.known.transactional_id if found.known else None,
        state=found.state,
        obstacle=found.obstacle,
    )


def blocking_section(view: BlockingList) -> Html:
    def row(each: BlockingView) -> Sequence[object]:
        link = address("topics", each.topic, partition=each.partition, offset=each.start_offset) + "#messages"
        abort = deletion(
            "Abort", "/transactions/abort", topic=each.topic, partition=each.partition, start_offset=each.start_offset
        )
        return (
            element("a", f"{each.topic}-{each.partition}", href=link),
            element("span", each.state, class_="state bad" if each.state == HANGING else "state"),
            each.transactional_id or NONE,
            number(each.held_offsets),
            time_element(each.last_timestamp),
            as_sentence(each.obstacle) if each.obstacle else abort,
        )

    columns = ("Partition", "State", "Transactional id", "#Offsets held back", "Last message", "")
    return join(
        element("h2", "Holding consumers back"),
        element(
            "p",
            "Readers with isolation.level=read_committed wait for open transactions. A hanging one never ends.",
            class_="quiet",
        ),
        problems(view.blocking_notes),
        table(columns, map(row, view.blocking))
        if view.blocking
        else nothing("No transaction is open.", is_partial=bool(view.blocking_notes)),
    )
