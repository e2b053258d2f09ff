"""`millstream faults`: make requests fail on nodes that were started for tests."""

from __future__ import annotations

from typing import Annotated

import typer

from millstream.broker.client.node_control import call_node
from millstream.broker.tools.cli.options import Json
from millstream.broker.tools.cli.output import say, show_result, show_rows

app = typer.Typer(no_args_is_help=True, help="Make requests fail, wait or stay unanswered on a node for tests.")

DEFAULT_CONTROL = "127.0.0.1:9099"
Control = Annotated[
    str,
    typer.Option(
        "--control",
        envvar="MILLSTREAM_CONTROL",
        metavar="HOST:PORT",
        help="Address of any node that was started with test.control.port.",
    ),
]


@app.command("add")
def add(
    api: Annotated[str, typer.Argument(metavar="API", help="The requests to affect: Produce, Fetch, JoinGroup, ...")],
    error: Annotated[str, typer.Option("--error", "-e", metavar="NAME", help="Answer with this error.")] = "",
    delay: Annotated[float, typer.Option("--delay", min=0, metavar="SECONDS", help="Serve the request later.")] = 0.0,
    silence: Annotated[bool, typer.Option("--silence", help="Never answer.")] = False,
    disconnect: Annotated[bool, typer.Option("--disconnect", help="Close the connection.")] = False,
    topic: Annotated[str | None, typer.Option("--topic", help="Only requests about this topic.")] = None,
    group: Annotated[str | None, typer.Option("--group", help="Only requests about this group.")] = None,
    client_id: Annotated[str | None, typer.Option("--client-id", help="Only requests of this client.")] = None,
    node: Annotated[int | None, typer.Option("--node", help="Only requests to this node.")] = None,
    times: Annotated[int | None, typer.Option("--times", "-n", min=1, help="How often. Default: always.")] = None,
    skip: Annotated[int, typer.Option("--skip", min=0, help="Serve this many requests as usual first.")] = 0,
    served: Annotated[bool, typer.Option("--served", help="Serve the request, and change only its response.")] = False,
    control: Control = DEFAULT_CONTROL,
    as_json: Json = False,
) -> None:
    """Add a fault for all nodes of the cluster.

    \b
    Examples:
      millstream faults add Produce --topic orders --error NOT_LEADER_OR_FOLLOWER --times 2
      millstream faults add Fetch --delay 1 --client-id billing
      millstream faults add Produce --disconnect --served --skip 2 --times 1
    """
    actions = {"error": bool(error), "delay": delay > 0, "silence": silence, "disconnect": disconnect}
    chosen = [action for action, is_chosen in actions.items() if is_chosen]
    if len(chosen) != 1:
        raise typer.BadParameter("give one of --error, --delay, --silence and --disconnect")
    rule = {"action": chosen[0], "api": api, "error": error, "seconds": delay, "skip": skip, "served": served}
    conditions = {"topic": topic, "group": group, "client_id": client_id, "node": node, "times": times}
    added = call_node(control, "POST", "/faults", {**rule, **conditions})
    show_result(added, f"Added fault {added['id']}.", as_json=as_json)


@app.command("list")
def list_faults(control: Control = DEFAULT_CONTROL, as_json: Json = False) -> None:
    """List the faults, and how many requests each one has affected.

    \b
    Example:
      millstream faults list
    """
    faults = call_node(control, "GET", "/faults")
    rows = [
        {
            "id": fault["id"],
            "api": fault["rule"]["api"],
            "action": fault["rule"]["action"],
            "conditions": " ".join(
                f"{name}={value}" for name, value in fault["rule"].items() if name not in ("api", "action")
            ),
            "applied": fault["applied"],
        }
        for fault in faults
    ]
    columns = {"id": "ID", "api": "API", "action": "ACTION", "conditions": "CONDITIONS", "applied": "APPLIED"}
    show_rows(rows, columns=columns, as_json=as_json, empty="There are no faults.")


@app.command("clear")
def clear(
    fault: Annotated[str | None, typer.Argument(metavar="ID", help="The fault to remove. Default: all.")] = None,
    control: Control = DEFAULT_CONTROL,
) -> None:
    """Remove one fault, or all.

    \b
    Example:
      millstream faults clear
    """
    call_node(control, "DELETE", "/faults" if fault is None else f"/faults/{fault}")
    say("Removed all faults." if fault is None else f"Removed fault {fault}.")
