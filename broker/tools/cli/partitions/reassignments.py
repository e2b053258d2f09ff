"""`millstream partitions plan`, `apply`, `status` and `list`: move partitions as described in a file.

The file is that of kafka-reassign-partitions (reassignment_files.py).

These commands do not wait, and print what Kafka's tool prints, because scripts read it.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Annotated

import typer

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.errors import ClientError
from millstream.broker.client.reassignments import reassignments, running_moves
from millstream.broker.client.sizes import check_directories
from millstream.broker.operations.moves import available_nodes, new_placement, plan_moves
from millstream.broker.operations.placement import Move
from millstream.broker.tools.cli.options import Throttle, Yes, parse_nodes
from millstream.broker.tools.cli.output import partition_names, show, warn
from millstream.broker.tools.cli.partitions.moves import end_throttle, new_throttle
from millstream.broker.tools.cli.partitions.reassignment_files import read_replicas, replicas_as_json
from millstream.broker.tools.cli.plans import obtain_consent
from millstream.protocol import TopicPartition

PlanFile = Annotated[str, typer.Argument(metavar="PLAN.json", help="A file from `plan` or kafka-reassign-partitions.")]


def plan(
    client: Client,
    topics: Annotated[list[str], typer.Argument(metavar="TOPIC", help="The topics to spread.")],
    to: Annotated[str, typer.Option("--to", metavar="NODE,...", help="The nodes that may have replicas.")],
    as_json: Annotated[bool, typer.Option("--json", help="Print only the new replicas, for `apply`.")] = False,
) -> None:
    """Print the replicas of topics, and how to spread them evenly over some nodes, in the format of Kafka's tool.

    \b
    Example:
      millstream partitions plan orders payments --to 1,2,3 --json > plan.json
    """
    nodes = available_nodes(client, parse_nodes(to))
    client.topics(topics)  # fails if one does not exist
    wanted = new_placement(client, topics=topics, nodes=nodes)
    wanted.place(wanted.before, nodes)
    wanted.balance()
    after = replicas_as_json({**wanted.before, **wanted.changes()})
    if as_json:
        show(after)
        return
    show("Current partition replica assignment", replicas_as_json(wanted.before), "")
    show("Proposed partition reassignment configuration", after)


def apply(
    client: Client,
    file: PlanFile,
    throttle: Throttle = None,
    additional: Annotated[
        bool,
        typer.Option(
            "--additional", help="Start even if partitions are moving already. This can change their throttle."
        ),
    ] = False,
    yes: Yes = False,
) -> None:
    """Start to move partitions as described in a file. `status` shows the progress.

    \b
    Example:
      millstream partitions apply plan.json --throttle 50000000
    """
    wanted, directories = read_replicas(file)
    moving = running_moves(client)
    if moving and not additional:
        raise ClientError(
            "partitions are still moving: wait with `millstream partitions progress`, or add --additional"
        )
    available_nodes(client, sorted({node for nodes in wanted.values() for node in nodes}))
    check_directories(client, directories)
    present = _replicas(client, wanted)
    if missing := sorted(wanted.keys() - present.keys()):
        raise ClientError(f"partition {_names(missing[:1])} does not exist")
    show("Current partition replica assignment", "", replicas_as_json(present), "")
    show("Save this to use as the --reassignment-json-file option during rollback")
    moves, limit = [Move(*key, present[key], after) for key, after in wanted.items()], new_throttle()
    planned = replace(plan_moves(client, moves, throttle), throttle=limit)
    obtain_consent(planned, yes=yes)
    planned.apply(client)
    if throttle is not None:
        if limit.as_kafkas_tool:
            show(
                "Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle "
                "is removed."
            )
        elif limit.claims:
            warn(f"to end the throttle, run `millstream partitions status {shlex.quote(file)}` after the moves")
        else:
            show(f"The throttle ends with the moves. `millstream partitions status {shlex.quote(file)}` shows them.")
        show(f"The inter-broker throttle limit was set to {throttle} B/s")
    show(f"Successfully started partition reassignment{'s' if len(wanted) > 1 else ''} for {_names(sorted(wanted))}")


def status(
    client: Client,
    file: PlanFile,
    preserve_throttles: Annotated[
        bool, typer.Option("--preserve-throttles", help="Remove no throttle when all partitions have arrived.")
    ] = False,
) -> None:
    """Show whether partitions have moved as described in a file. Afterwards, end their throttle if it is left.

    \b
    Example:
      millstream partitions status plan.json
    """
    wanted, _ = read_replicas(file)
    moving = running_moves(client)
    present = _replicas(client, wanted)
    if not moving and not preserve_throttles:
        end_throttle(client, wanted)
    show("Status of partition reassignment:")
    for key, after in sorted(wanted.items()):
        replicas = present.get(key, [])
        if key in moving:
            show(f"Reassignment of partition {_names([key])} is still in progress.")
        elif replicas == after:
            show(f"Reassignment of partition {_names([key])} is completed.")
        else:
            show(
                f"There is no active reassignment of partition {_names([key])}, but replica set is "
                f"{_joined(replicas)} rather than {_joined(after)}."
            )


def list_moves(client: Client) -> None:
    """List the partitions that are moving, and the nodes that get or lose a replica.

    \b
    Example:
      millstream partitions list
    """
    found = reassignments(client)
    show("Current partition reassignments:" if found else "No partition reassignments found.")
    for key, one in sorted(found.items()):
        adding = f" adding: {_joined(one.adding_replicas)}." if one.adding_replicas else ""
        removing = f" removing: {_joined(one.removing_replicas)}." if one.removing_replicas else ""
        show(f"{_names([key])}: replicas: {_joined(one.replicas)}.{adding}{removing}")


def _replicas(client: Client, partitions: Collection[TopicPartition]) -> dict[TopicPartition, list[int]]:
    """The present replicas of those partitions that exist."""
    return {key: each.replica_nodes for key, each in partitions_in(client.topics(None)).items() if key in partitions}


def _names(partitions: Sequence[TopicPartition]) -> str:
    return ",".join(partition_names(partitions))


def _joined(nodes: Sequence[int]) -> str:
    return ",".join(map(str, nodes))
