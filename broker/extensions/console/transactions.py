"""Transactional ids of all nodes, and their present transactions."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from millstream.broker.client.transactions import OPEN_STATES
from millstream.broker.extensions.console.blocking_transactions import BlockingList, blocking_section
from millstream.broker.extensions.console.gateway.nodes import ask_coordinators, require_listed
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.rendering.html import Html, element
from millstream.broker.extensions.console.rendering.layout import (
    NONE,
    REFRESH_S,
    filter_form,
    found_line,
    list_page,
    nothing,
    problems,
    table,
)
from millstream.broker.extensions.console.rendering.times import time_element
from millstream.broker.handler_support.end_offsets import TIMEOUT_MS
from millstream.broker.metadata import TRANSACTION_STATE, name_partitions
from millstream.broker.network import PeerConnection
from millstream.protocol.messages.transaction_states import (
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    ListTransactionsRequest,
    ListTransactionsResponse,
    TransactionState,
)

IDS_MAX = 200
PARTITIONS_SHOWN = 5
VERSION = 0


@dataclass(frozen=True, slots=True)
class TransactionView:
    """A transactional id and its state. `started_ms` is None if no transaction is open."""

    transactional_id: str
    coordinator: int
    state: str
    producer_id: int
    producer_epoch: int
    timeout_ms: int
    started_ms: int | None
    partitions: list[str]


@dataclass(slots=True)
class TransactionList:
    """The transactional ids to show, at most `IDS_MAX` from each node. `notes` tell the user which are left out."""

    transactions: list[TransactionView] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


async def transaction_list(visitor: Visitor, text: str) -> TransactionList:
    """The transactional ids that contain `text`, in any case."""
    result = TransactionList()

    async def ask(node_id: int, peer: PeerConnection) -> list[TransactionView]:
        listed = await peer.send(
            ListTransactionsRequest(), ListTransactionsResponse, version=VERSION, timeout_ms=TIMEOUT_MS
        )
        require_listed(listed.error_code)
        # Open transactions come first, because they are the ones that hold consumers back.
        states = listed.transaction_states
        ranked = [(each.transaction_state not in OPEN_STATES, each.transactional_id) for each in states]
        ids = [each for _, each in sorted(ranked) if text.lower() in each.lower()]
        if len(ids) > IDS_MAX:
            result.notes.append(f"Node {node_id} has {len(ids):,} such ids. {IDS_MAX} are shown, preferring open ones.")
        request = DescribeTransactionsRequest(transactional_ids=ids[:IDS_MAX])
        described = await peer.send(request, DescribeTransactionsResponse, version=VERSION, timeout_ms=TIMEOUT_MS)
        return [_view(each, node_id) for each in described.transaction_states if not each.error_code]

    found = await ask_coordinators(visitor, TRANSACTION_STATE, ask, "The transactions", result.notes)
    result.transactions = sorted((each for views in found for each in views), key=lambda each: each.transactional_id)
    return result


def _view(state: TransactionState, node_id: int) -> TransactionView:
    return TransactionView(
        transactional_id=state.transactional_id,
        coordinator=node_id,
        state=state.transaction_state,
        producer_id=state.producer_id,
        producer_epoch=state.producer_epoch,
        timeout_ms=state.transaction_timeout_ms,
        started_ms=state.transaction_start_time_ms if state.transaction_state in OPEN_STATES else None,
        partitions=[f"{topic.topic}-{partition}" for topic in state.topics for partition in topic.partitions],
    )


def transactions_page(view: TransactionList, blocking: BlockingList, text: str) -> Html:
    if view.transactions:
        columns = (
            "Transactional id",
            "State",
            "Open since",
            "Partitions",
            "#Producer id",
            "#Epoch",
            "Coordinator",
        )
        content = table(columns, map(_row, view.transactions))
    else:
        reason = "No transactional id has this text." if text else "The coordinators know no transactional id."
        content = nothing(reason, is_partial=bool(view.notes))
    return list_page(
        "Transactions",
        filter_form(text, "Filter transactional ids"),
        found_line(len(view.transactions), len(view.transactions), "transactional id", view.notes),
        element(
            "div",
            blocking_section(blocking),
            element("h2", "Transactional ids"),
            problems(view.notes),
            content,
            id="results",
            data_refresh=REFRESH_S,
        ),
    )


def _row(each: TransactionView) -> Sequence[object]:
    return (
        each.transactional_id,
        element("span", each.state, class_="state"),
        NONE if each.started_ms is None else time_element(each.started_ms),
        name_partitions(each.partitions, PARTITIONS_SHOWN) or NONE,
        each.producer_id,
        each.producer_epoch,
        f"Node {each.coordinator}",
    )
