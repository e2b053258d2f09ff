"""Options and the exit status that several subcommands of `millstream mirrors` have."""

from __future__ import annotations

from typing import Annotated, NoReturn

import typer

from millstream.broker.tools.cli.options import BOOTSTRAP_VARIABLES, COMMAND_CONFIG_VARIABLE
from millstream.broker.tools.cli.output import say

# The exit status if a command has done its work, but the two clusters differ. Status 1 means that nothing has changed.
DIFFERS = 3

Name = Annotated[str, typer.Argument(metavar="MIRROR", help="Name of the mirror.")]
Topics = Annotated[
    str, typer.Option("--topics", "-t", metavar="REGEX", help="Only copies whose whole name matches this expression.")
]
Settings = Annotated[
    list[str] | None,
    typer.Option("--set", "-s", metavar="KEY=VALUE", help="A setting of the mirror, as in KIP-1279. Can be repeated."),
]
SourceConfig = Annotated[
    str | None,
    typer.Option(
        "--command-config",
        metavar="FILE",
        help="Client settings for the other cluster, with TLS and SASL, as in Kafka's client.properties.",
    ),
]
BootstrapServer = Annotated[
    str,
    typer.Option(
        "--bootstrap-server",
        "-b",
        envvar=BOOTSTRAP_VARIABLES,
        metavar="HOST:PORT,...",
        help="Address of the Millstream cluster that runs the mirror.",
    ),
]
OtherRegistry = Annotated[
    str | None,
    typer.Option(
        "--schema-registry",
        metavar="URL",
        help="The schema registry of the other cluster, to copy schemas with their ids, or '' to copy none. Required "
        "if a cluster has a registry. The URL can have credentials: http://USER:PASSWORD@HOST:8081.",
    ),
]
ClusterConfig = Annotated[
    str | None,
    typer.Option(
        "--cluster-config",
        envvar=COMMAND_CONFIG_VARIABLE,
        metavar="FILE",
        help="Client settings for the Millstream cluster, if it needs TLS or SASL.",
    ),
]


def end_with_differences(message: str) -> NoReturn:
    say(f"millstream: {message}")
    raise typer.Exit(DIFFERS)
