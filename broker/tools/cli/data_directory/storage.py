"""`millstream storage`: prepares the data directory of a node that was never started, like `kafka-storage`."""

from __future__ import annotations

import os
import re
from typing import Annotated

import typer

from millstream.broker.client.errors import ClientError
from millstream.broker.client.users import ITERATIONS_DEFAULT
from millstream.broker.cluster import (
    FirstController,
    FirstControllers,
    parse_first_controllers,
    stands_alone,
    was_used,
    write_first_cluster_id,
    write_first_controllers,
    write_first_features,
    write_first_users,
)
from millstream.broker.config import BrokerConfig, load_config
from millstream.broker.metadata import KRAFT_VERSION, METADATA_VERSION, SUPPORTED
from millstream.broker.metadata_log import new_uuid, uuid_text
from millstream.broker.security import ITERATIONS_MAX, ITERATIONS_MIN
from millstream.broker.tools.cli.image.defaults import plan_start
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand
from millstream.broker.tools.cli.output import say, say_no_effect
from millstream.broker.tools.cli.serve import IMAGE_VARIABLE
from millstream.wal import OsFilesystem

app = typer.Typer(no_args_is_help=True, help="Prepare the data directory of a new node, as kafka-storage does.")

_NEWEST_FORMATS = (
    f"a new cluster gets the newest {METADATA_VERSION}, because the lower levels mean other things than in Kafka, and "
    "would turn off users and ACLs"
)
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
    standalone: Annotated[
        bool, typer.Option("--standalone", "-s", help="This controller begins the cluster as its only voter.")
    ] = False,
    initial_controllers: Annotated[
        str | None,
        typer.Option(
            "--initial-controllers",
            "-I",
            metavar="ID@HOST:PORT:DIRECTORY,...",
            help="The voters with which the cluster begins. Give each of them the same list.",
        ),
    ] = None,
    no_initial_controllers: Annotated[
        bool, typer.Option("--no-initial-controllers", "-N", help="This node joins a cluster that others begin.")
    ] = False,
    release_version: Annotated[str | None, typer.Option("--release-version", "-r", hidden=True)] = None,
    feature: Annotated[
        list[str] | None,
        typer.Option(
            "--feature", "-f", metavar="NAME=LEVEL", help="A feature's level in place of the newest. Can be repeated."
        ),
    ] = None,
) -> None:
    """Choose the id, the first voters and the first users of a cluster.

    A data directory of Millstream needs no formatting. This command is for clusters without controller.quorum.voters,
    for clusters that need a user before any client can authenticate, and for scripts that were written for Kafka. It
    changes a directory only before the first start. Run it for each controller.

    \b
    Examples:
      millstream storage format --config server.properties --add-scram 'SCRAM-SHA-256=[name=admin,password=secret]'
      millstream storage format --config server.properties --standalone
    """
    if IMAGE_VARIABLE in os.environ:
        settings = plan_start(config_file=config, environ=os.environ).config
    else:
        settings = load_config(config_file=config, environ=os.environ)
    directory = settings.data_directory
    users = [_parse_user(text) for text in add_scram or []]
    if len({(mechanism, name) for mechanism, _, name, _ in users}) < len(users):
        raise typer.BadParameter("a user has two passwords for one mechanism", param_hint="--add-scram")
    if was_used(directory):
        if not ignore_formatted:
            raise ClientError(f"{directory} belongs to a cluster already; --ignore-formatted accepts that")
        say(f"{directory} belongs to a cluster already and stays as it is.")
        return
    if cluster_id is not None and not _CLUSTER_ID.fullmatch(cluster_id):
        raise typer.BadParameter("it must be 1 to 100 letters, digits, - or _", param_hint="--cluster-id")
    voters = _first_voters(settings, initial_controllers, standalone=standalone, joins=no_initial_controllers)
    levels = _first_levels(feature or [])
    if release_version is not None:
        say_no_effect("--release-version", _NEWEST_FORMATS)
    if (users or levels) and not settings.is_controller:
        say_no_effect(
            "--add-scram" if users else "--feature", "only a controller begins a cluster, so format those too"
        )
    if cluster_id is not None:
        write_first_cluster_id(OsFilesystem(), directory, cluster_id)
        say(f"The cluster will have the id {cluster_id}.")
    if voters is not None:
        write_first_controllers(OsFilesystem(), directory, voters)
        named = ", ".join(map(str, voters))
        say(f"The cluster will begin with the voters {named}." if voters else "This node will join its cluster.")
    if levels:
        write_first_features(OsFilesystem(), directory, levels)
    for mechanism, iterations, name, password in users:
        write_first_users(OsFilesystem(), directory, {name: password}, [mechanism], iterations=iterations)
        if settings.is_controller:
            say(f"User {name} will exist when the cluster is created.")


def _first_voters(
    config: BrokerConfig, listed: str | None, *, standalone: bool, joins: bool
) -> FirstControllers | None:
    """The voters that the options choose. Empty for a node that joins, and None if the settings decide."""
    given = {"--standalone": standalone, "--initial-controllers": listed is not None, "--no-initial-controllers": joins}
    options = [option for option, is_given in given.items() if is_given]
    if not options:
        return None
    if reason := _why_settings_decide(config, options):
        say_no_effect(" and ".join(options), reason)
        return None
    if len(options) > 1:
        raise typer.BadParameter(f"use only one of {' and '.join(options)}")
    if joins:
        return {}
    if listed is None:
        own = config.advertised_controller_listeners[0]
        return {config.node_id: FirstController((own.host, own.port))}
    return parse_first_controllers("--initial-controllers", listed)


def _why_settings_decide(config: BrokerConfig, options: list[str]) -> str:
    if config.controller_quorum_voters:
        return "controller.quorum.voters names the first voters"
    if not config.is_controller:
        return "" if options == ["--no-initial-controllers"] else "a node without the controller role always joins"
    if not config.controller_listeners or not config.advertised_controller_listeners[0].port:
        return "other nodes cannot reach this one, which has no controller listener with a fixed port"
    if options == ["--no-initial-controllers"] and stands_alone(config):
        return "controller.quorum.bootstrap.servers names no other controller, so this node begins a cluster"
    return ""


def _first_levels(features: list[str]) -> dict[str, int]:
    levels = {}
    for text in features:
        name, _, level = (part.strip() for part in text.partition("="))
        low, high = SUPPORTED.get(name, (0, -1))
        if name not in SUPPORTED:
            say_no_effect(f"--feature {text}", f"the features are {', '.join(SUPPORTED)}")
        elif not level.isdecimal() or not low <= int(level) <= high:
            say_no_effect(f"--feature {text}", f"its levels are {low} to {high}, and a new cluster gets the newest")
        elif name == METADATA_VERSION and int(level) < high:
            say_no_effect(f"--feature {text}", _NEWEST_FORMATS)
        elif name not in (METADATA_VERSION, KRAFT_VERSION):
            levels[name] = int(level)
    return levels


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
