"""The clients of all nodes, as `millstream clients` lists them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from millstream.broker.client.connected_clients import ClientFilter, ClientList, ClientRow, list_clients
from millstream.broker.extensions.console.gateway.nodes import TIMEOUT_S
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.parameters import Parameters, one_of
from millstream.broker.extensions.console.rendering.html import Html, address, element, join
from millstream.broker.extensions.console.rendering.layout import (
    NONE,
    check_box,
    found_line,
    labelled,
    list_page,
    live,
    nothing,
    number,
    problems,
    select,
    size,
    spaced,
    table,
    text_field,
)

ROWS_MAX, NAMES_SHOWN = 200, 3
# The parameters of the page, and their labels.
_FIELDS = {"topic": "Topic", "user": "User", "client-id": "Client id", "ip": "IP address"}
_COLUMNS = ("Client", "User", "#Connections", "#In", "#Out", "#Requests", "Throttled", "Uses", "Last error")
# By the value of the parameter `sort`: its label, and the key of a row. The list arrives with the busiest first.
_ORDERS: Mapping[str, tuple[str, Callable[[ClientRow], Any]]] = {
    "load": ("Traffic", lambda row: 0),
    "in": ("Bytes in", lambda row: -row.bytes_in),
    "out": ("Bytes out", lambda row: -row.bytes_out),
    "requests": ("Requests", lambda row: -row.requests),
    "connections": ("Connections", lambda row: -row.connections),
    "throttled": ("Throttle time", lambda row: -row.throttled_ms),
    "error": ("Newest error", lambda row: (row.error_ms_ago is None, row.error_ms_ago)),
    "client-id": ("Client id", lambda row: row.client_id or ""),
    "user": ("User", lambda row: row.user or ""),
}
_EXPLANATION = (
    "In is what a client has sent to the brokers, and Out what it has received. "
    "Bytes, requests and throttle times are those of the last minute."
)


@dataclass(slots=True)
class ClientsView(ClientList):
    """The first `ROWS_MAX` of the `found` clients."""

    found: int = 0


async def clients_view(visitor: Visitor, query: Parameters) -> ClientsView:
    topic, user, client_id, host = [query.get(name) or None for name in _FIELDS]
    wanted = ClientFilter(topic, user, client_id, host, with_nodes=query.get("nodes") == "true", matches_parts=True)
    _, sort_key = _ORDERS[one_of(query, "sort", _ORDERS, "load")]
    listed = await run_operation(visitor, partial(list_clients, wanted=wanted), TIMEOUT_S)
    listed.clients.sort(key=sort_key)
    return ClientsView(listed.clients[:ROWS_MAX], listed.missing, listed.notes, len(listed.clients))


def clients_page(view: ClientsView, query: Parameters) -> Html:
    fields = [labelled(label, text_field(name, value=query.get(name))) for name, label in _FIELDS.items()]
    nodes = check_box("nodes", "Nodes too", checked=query.get("nodes") == "true")
    orders = select("sort", [(name, label) for name, (label, _) in _ORDERS.items()], query.get("sort") or "load")
    shown = len(view.clients)
    if view.clients:
        rows = element("div", table(_COLUMNS, map(_row, view.clients)), class_="clients")
    else:
        rows = nothing("There is no such client.", is_partial=bool(view.missing))
    return list_page(
        "Clients",
        element("form", *fields, labelled("Sort by", orders), nodes, element("button", "Show"), class_="bar"),
        live(
            problems([*view.missing, *view.notes]),
            found_line(shown, view.found, "client", view.missing if shown == view.found else ()),
            rows,
        ),
        element("p", _EXPLANATION, class_="quiet"),
    )


def _row(row: ClientRow) -> Sequence[object]:
    uses = [("writes", "topics", row.writes), ("reads", "topics", row.reads), ("group", "groups", row.groups)]
    links = [_links(*each) for each in uses if each[2]]
    return (
        _with_detail(row.name, row.software),
        _with_detail(row.user, row.host),
        row.connections_text,
        size(row.bytes_in),
        size(row.bytes_out),
        number(row.requests),
        row.throttled_text or NONE,
        join(*links) if links else NONE,
        row.error_text or NONE,
    )


def _with_detail(name: str | None, detail: str | None) -> Html:
    return join(spaced(name or NONE), " ", element("span", detail, class_="quiet"))


def _links(verb: str, section: str, names: Sequence[str]) -> Html:
    links = [join(" ", element("a", spaced(name), href=address(section, name))) for name in names[:NAMES_SHOWN]]
    rest = f" and {len(names) - NAMES_SHOWN:,} more" if len(names) > NAMES_SHOWN else None
    return element("span", element("span", verb, class_="quiet"), *links, rest, " ")
