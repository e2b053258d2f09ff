"""`millstream partitions check`: find damaged bytes in the replicas of partitions, and have them repaired."""

from __future__ import annotations

from dataclasses import asdict
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.operations.damage import Findings, check_and_repair, list_replicas, plan_removal
from millstream.broker.text.printing import size_text
from millstream.broker.tools.cli.options import Json, Yes, named_partitions
from millstream.broker.tools.cli.output import counted, say, show_json, show_rows
from millstream.broker.tools.cli.plans import REPORT, obtain_consent, show_dry_run

COLUMNS = {"topic": "TOPIC", "partition": "PARTITION", "node": "NODE", "offsets": "OFFSETS", "result": "RESULT"}


def check(
    client: Client,
    partitions: Annotated[
        list[str] | None,
        typer.Argument(metavar="TOPIC[:PARTITION,...]", help="Topics, or some of their partitions. Default: all."),
    ] = None,
    node: Annotated[int | None, typer.Option("--node", metavar="ID", help="Only the replicas on this node.")] = None,
    give_up: Annotated[
        bool, typer.Option("--give-up", help="Remove damaged batches that no running replica has. Records are lost.")
    ] = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="With --give-up: repair, but only name the records that would be lost.")
    ] = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Check the files of replicas for damaged bytes now, and repair them from other replicas.

    The nodes read as fast as they can. The exit status is 1 if damage is left, or if a replica could not be checked.

    \b
    Examples:
      millstream partitions check orders
      millstream partitions check --node 2
      millstream partitions check orders:0 --give-up
    """
    if give_up and not partitions:
        raise typer.BadParameter("name the partitions whose records may be lost", param_hint="--give-up")
    if dry_run and not give_up:
        raise typer.BadParameter("it needs --give-up, because a check alone loses nothing", param_hint="--dry-run")
    wanted = named_partitions(client, partitions) if partitions else None
    replicas = [each for each in list_replicas(client, wanted) if node in (None, each.node)]
    if node is not None and not replicas and node not in client.brokers():
        raise ClientError(f"there is no node {node}; the available nodes are: {', '.join(map(str, client.brokers()))}")
    report = check_and_repair(client, replicas)
    if give_up:
        plan = plan_removal(replicas, report)
        if dry_run:
            if repaired_count := sum(not found.problem for found in report.damage):
                say(f"The check itself has repaired {counted(repaired_count, 'place')}.")
            show_dry_run(plan, as_json=as_json)
            raise typer.Exit(1 if report.unchecked else 0)
        obtain_consent(plan, yes=yes)
        again = plan.apply(client, REPORT).done
        report.damage = [found for found in report.damage if not found.problem] + again.damage
        report.unchecked += again.unchecked
    _show(report, repaired="repaired or given up" if give_up else "repaired", as_json=as_json)
    if report.unchecked or any(found.problem for found in report.damage):
        raise typer.Exit(1)


def _show(report: Findings, *, repaired: str, as_json: bool) -> None:
    if as_json:
        show_json(asdict(report))
        return
    rows = [
        asdict(found)
        | {
            "offsets": f"{found.first_offset} to {found.last_offset}",
            "result": f"not repaired: {found.problem}" if found.problem else repaired,
        }
        for found in report.damage
    ]
    if rows:
        show_rows(rows, columns=COLUMNS, as_json=False)
    for unchecked in report.unchecked:
        say(f"Could not check {unchecked}")
    checked = f"Checked {counted(report.replicas, 'replica')} with {size_text(report.bytes)}."
    if any(found.problem for found in report.damage):
        say(
            f"{checked} Damage is left. Start the other replicas, or stop the node and restore the file from a backup. "
            "To give these records up, add --give-up."
        )
    else:
        say(f"{checked} {'No damage is left' if rows else 'No damage was found'} in them.")
