"""`millstream storage`: prepares the data directory of a node that was never started, like `kafka-storage`."""

from __future__ import annotations

import os
import re
from typing import Annotated

import typer

from millstream.broker.client.errors import ClientError
from millstream.broker.client.users import ITERATIONS_DEFAULT
from millstream.broker.config import load_config
from millstream.broker.metadata_log import new_uuid, uuid_text
from millstream.broker.security import ITERATIONS_MAX, ITERATIONS_MIN
from millstream.broker.tools.cli.kafka_cli_compat import KafkaCommand
from millstream.broker.tools.cli.output import say

app = typer.Typer(no_args_is_help=True, help="Prepare the data directory of a new node, as kafka-storage does.")

_CLUSTER_ID = re.compile(r"[\w-]{1,100}", re.ASCII)
# Like Kafka's tool, this splits at every comma, so a password cannot contain one.
_USER = re.compile(r"(SCRAM-SHA-(?:256|512))=\[([^]]*)\]")


@app.command("random-uuid", cls=KafkaCommand)
def random_uuid() -> None:
    """Print a new id for a cluster or a directory.

    \b
    Example:
      millstream storage random-uuid
    """
    print(uuid_text(new_uuid()))


@app.command("format", cls=KafkaCommand)
def format_storage(
    config: Annotated[str | None, typer.Option("--config", "-c", metavar="FILE", help="The node's settings.")] = None,
    add_scram: Annotated[
        list[str] | None,
        typer.Option(
            "--add-scram",
            "-S",
            metavar="MECHANISM=[name=...,password=...]",
            help="A user that exists when the cluster is created. Can be repeated.",
        ),
    ] = None,
    ignore_formatted: Annotated[
        bool, typer.Option("--ignore-formatted", "-g", help="Change nothing if the node has been started.")
    ] = False,
    cluster_id: Annotated[
        str | None, typer.Option("--cluster-id", "-t", metavar="ID", help="The id of the new cluster.")
    ] = None,
    standalone: Annotated[bool, typer.Option("--standalone", "-s", hidden=True)] = False,
    no_initial_controllers: Annotated[bool, typer.Option("--no-initial-controllers", "-N", hidden=True)] = False,
    initial_controllers: Annotated[str | None, typer.Option("--initial-controllers", "-I", hidden=True)] = None,
    release_version: Annotated[str | None, typer.Option("--release-version", "-r", hidden=True)] = None,
    feature: Annotated[list[str] | None, typer.Option("--feature", "-f", hidden=True)] = None,
) -> None:
    """Choose the id and the first users of a cluster.

    A data directory of Millstream needs no formatting. This command is for scripts that were written for Kafka, and
    for clusters that need a user before any client can authenticate. It changes a directory only before the first
    start. Run it for each controller.

    \b
    Example:
      millstream storage format --config server.properties --add-scram 'SCRAM-SHA-256=[name=admin,password=secret]'
    """
    directory = load_config(config_file=config, environ=os.environ).data_directory
    users = [_parse_user(text) for text in add_scram or []]
    if len({(mechanism, name) for mechanism, _, name, _ in users}) < len(users):
        raise typer.BadParameter("a user has two passwords for one mechanism", param_hint="--add-scram")
    from millstream.broker.cluster import was_used, write_first_cluster_id, write_first_users
    from millstream.wal import OsFilesystem

    if was_used(directory):
        if not ignore_formatted:
            raise ClientError(f"{directory} belongs to a cluster already; --ignore-formatted accepts that")
        say(f"{directory} belongs to a cluster already and stays as it is.")
        return
    if cluster_id is not None:
        if not _CLUSTER_ID.fullmatch(cluster_id):
            raise typer.BadParameter("it must be 1 to 100 letters, digits, - or _", param_hint="--cluster-id")
        write_first_cluster_id(OsFilesystem(), directory, cluster_id)
        say(f"The cluster will have the id {cluster_id}.")
    for mechanism, iterations, name, password in users:
        write_first_users(OsFilesystem(), directory, {name: password}, [mechanism], iterations=iterations)
        say(f"User {name} will exist when the cluster is created.")


def _parse_user(text: str) -> tuple[str, int, str, str]:
    """Mechanism, iterations, name and password. Errors do not show the text, because it contains a password."""
    match = _USER.fullmatch(text.strip())
    pairs = [] if match is None else [_name_and_value(part) for part in match[2].split(",")]
    parts = dict(pairs)
    is_repeated = len(parts) < len(pairs)
    name, password = parts.pop("name", ""), parts.pop("password", "")
    iterations = parts.pop("iterations", str(ITERATIONS_DEFAULT))
    if match is None or not name or not password or parts or is_repeated:
        raise typer.BadParameter(
            "it must have the form SCRAM-SHA-256=[name=alice,iterations=4096,password=...]", param_hint="--add-scram"
        )
    if not iterations.isdecimal() or not ITERATIONS_MIN <= int(iterations) <= ITERATIONS_MAX:
        raise typer.BadParameter(
            f"the iterations must be from {ITERATIONS_MIN} to {ITERATIONS_MAX}", param_hint="--add-scram"
        )
    return match[1], int(iterations), name, password


def _name_and_value(part: str) -> tuple[str, str]:
    name, _, value = part.partition("=")
    return name.strip(), value[1:-1] if len(value) > 1 and value[0] == value[-1] == '"' else value
