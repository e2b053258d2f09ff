"""`millstream clients`: who is connected, how much each client moves, and why it fails."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.connected_clients import ClientFilter, ClientRow, list_clients
from millstream.broker.client.errors import ClientError
from millstream.broker.text.printing import size_text
from millstream.broker.text.topic_names import name_some
from millstream.broker.tools.cli.options import Json
from millstream.broker.tools.cli.output import Row, say, show_rows

COLUMNS = {
    "user": "USER",
    "client_id": "CLIENT ID",
    "host": "HOST",
    "software": "SOFTWARE",
    "connections": "CONNECTIONS",
    "bytes_in": "IN/MIN",
    "bytes_out": "OUT/MIN",
    "requests": "REQUESTS/MIN",
    "throttled": "THROTTLED",
    "writes": "WRITES",
    "reads": "READS",
    "groups": "GROUP",
    "last_error": "LAST ERROR",
}
NAMES_SHOWN = 3


def clients(
    client: Client,
    topic: Annotated[
        str | None,
        typer.Option("--topic", "-t", metavar="NAME", help="Only clients that use this topic, or have failed to."),
    ] = None,
    user: Annotated[
        str | None, typer.Option("--user", metavar="NAME", help="Only this user, without the prefix 'User:'.")
    ] = None,
    with_nodes: Annotated[bool, typer.Option("--nodes", help="Also list the nodes of the cluster.")] = False,
    as_json: Json = False,
) -> None:
    """List the clients of all brokers, the busiest first, with their last errors.

    Bytes, requests and throttle times are those of the last minute. Clients that have left stay for five minutes.

    \b
    Examples:
      millstream clients
      millstream clients --topic orders
      millstream clients --user alice --json
    """
    found = list_clients(client, ClientFilter(topic, user, with_nodes=with_nodes))
    rows = [asdict(each) if as_json else _cells(each) for each in found.clients]
    empty = "No such client is on the nodes that have answered." if found.missing else "No such client."
    show_rows(rows, columns=COLUMNS, as_json=as_json, empty=empty)
    for sentence in (*found.notes, *found.missing):
        say(f"Warning: {sentence}")
    if found.missing:
        raise ClientError("the list is incomplete")


def _cells(row: ClientRow) -> Row:
    return {
        "user": row.user,
        "client_id": row.name,
        "host": row.host,
        "software": row.software,
        "connections": row.connections_text,
        "bytes_in": size_text(row.bytes_in),
        "bytes_out": size_text(row.bytes_out),
        "requests": row.requests,
        "throttled": row.throttled_text,
        "writes": _names(row.writes),
        "reads": _names(row.reads),
        "groups": _names(row.groups),
        "last_error": row.error_text,
    }


def _names(names: Sequence[str]) -> str | None:
    return name_some(names, NAMES_SHOWN) or None
