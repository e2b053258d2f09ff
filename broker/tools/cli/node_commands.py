"""Typer definitions of `millstream serve` and `health`: --help, Kafka's options and usage errors.

serve.py and health.py do the work. They start without typer if the command line is an ordinary one.
"""

from __future__ import annotations

from typing import Annotated

import typer

from millstream.broker.config.node_settings import SETUP_FILE
from millstream.broker.tools.cli.health import address_in_environment, check, tls_in_environment
from millstream.broker.tools.cli.serve import LogLevel, ServeOptions, run_broker


def serve(
    config: Annotated[
        str | None,
        typer.Option(
            "--config", "-c", metavar="FILE", help="Configuration file in the format of Kafka's server.properties."
        ),
    ] = None,
    settings: Annotated[
        list[str] | None,
        typer.Option(
            "--set", "-s", metavar="KEY=VALUE", help="A setting. Overrides all other sources. Can be repeated."
        ),
    ] = None,
    data: Annotated[
        str | None, typer.Option("--data", "-d", metavar="DIRECTORY", help="Data directory (the setting log.dirs).")
    ] = None,
    port: Annotated[
        int | None, typer.Option("--port", "-p", min=0, max=65535, help="Port of the listener. 0: any free port.")
    ] = None,
    processes: Annotated[
        str | None,
        typer.Option(
            "--processes",
            metavar="NUMBER|auto",
            help="How many processes share the work. auto: one for each core. Clients see a broker for each.",
        ),
    ] = None,
    setup: Annotated[
        str | None,
        typer.Option(
            "--setup", metavar="FILE", help="Set-up file that is applied before the broker is ready (setup.file)."
        ),
    ] = None,
    log_level: Annotated[LogLevel, typer.Option("--log-level", help="Level of the log on stderr.")] = LogLevel.INFO,
    as_json: Annotated[
        bool, typer.Option("--json", help="Print one line of JSON when the broker is ready, instead of text.")
    ] = False,
) -> None:
    """Run a broker until it is stopped with Ctrl-C or SIGTERM.

    By default it listens on 127.0.0.1:9092 and stores its data in ./data.

    The settings have the same names as Kafka's; docs/reference/configuration.md lists them. --set overrides environment
    variables (KAFKA_NUM_PARTITIONS=8), and these override the file given with --config.

    \b
    Examples:
      millstream serve
      millstream serve --port 9093
      millstream serve --setup millstream.yaml
      millstream serve --data /var/lib/millstream --set num.partitions=6
      millstream serve --processes 4
      millstream serve --set listeners=PLAINTEXT://0.0.0.0:9092 \\
          --set advertised.listeners=PLAINTEXT://kafka.example.org:9092
      KAFKA_AUTO_CREATE_TOPICS_ENABLE=false millstream serve --config server.properties
    """
    chosen = [f"{key}={value}" for key, value in (("processes", processes), (SETUP_FILE, setup)) if value is not None]
    run_broker(ServeOptions(config, [*(settings or []), *chosen], data, port, log_level, as_json))


def health(
    host: Annotated[str | None, typer.Option("--host", help="Address of the admin port (the setting admin.host).")] = (
        None
    ),
    port: Annotated[int | None, typer.Option("--port", help="The admin port (the setting admin.port).")] = None,
    tls: Annotated[bool, typer.Option("--tls", help="Connect with TLS (if admin.ssl.enable=true).")] = False,
    live: Annotated[
        bool, typer.Option("--live", help="Only check whether the node needs a restart, not whether it serves clients.")
    ] = False,
    safe_to_stop: Annotated[
        bool, typer.Option("--safe-to-stop", help="Check whether the cluster accepts all writes without this node.")
    ] = False,
    wait: Annotated[
        float,
        typer.Option(
            "--wait", metavar="SECONDS", min=0, help="Repeat the check for up to this long until it succeeds."
        ),
    ] = 0,
) -> None:
    """Check whether a node serves clients.

    The exit status is 0 if it does. The command asks the admin port of the node: 127.0.0.1:9644, or what
    KAFKA_ADMIN_HOST and KAFKA_ADMIN_PORT say. It takes little more than the start of Python, so containers and service
    managers can call it often.

    \b
    Examples:
      millstream serve --set admin.port=9644
      millstream health
      millstream health --port 9645 --live
      millstream health --safe-to-stop --wait 300
    """
    default_host, default_port = address_in_environment()
    path = "/health/safe-to-stop" if safe_to_stop else "/health/live" if live else "/health/ready"
    uses_tls = tls or tls_in_environment()
    raise typer.Exit(check(host or default_host, port or default_port, path, wait, uses_tls=uses_tls))
