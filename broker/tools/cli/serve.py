"""Runs the broker for `millstream serve`: configuration, logging, and the messages at start and stop.

Typer would slow down the start and stay in the broker's memory. Therefore `parse_simple_arguments` parses ordinary
command lines without it. Everything else (--help, Kafka's options, usage errors) is left to node_commands.py.
"""

from __future__ import annotations

import contextlib
import gc
import json
import logging
import os
import signal
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING

from millstream.broker.config import BrokerConfig, load_config
from millstream.broker.config.definition import LONG_MAX
from millstream.broker.config.node_settings import BETWEEN_PROCESSES, PROCESSES_DIRECTORY, SETUP_FILE
from millstream.broker.text.amounts import plain_duration
from millstream.broker.text.hosts import host_and_port, is_loopback
from millstream.broker.tools.cli.announced_settings import describe_node
from millstream.broker.tools.cli.announcement import Announcement
from millstream.broker.tools.cli.node_log import log_to_stderr
from millstream.broker.tools.cli.output import say, show
from millstream.broker.tools.processes import Started
from millstream.protocol import IS_COMPILED, NO_EXTENSIONS

if TYPE_CHECKING:
    from millstream.broker.node.node import Node

logger = logging.getLogger("millstream")

# If this environment variable is set, the broker runs in Millstream's container image. Its scripts set it.
IMAGE_VARIABLE = "MILLSTREAM_IMAGE"


class LogLevel(StrEnum):
    DEBUG = "debug"
    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


@dataclass(slots=True)
class ServeOptions:
    """Options of `millstream serve`.

    `settings` are KEY=VALUE texts, `data` is the value of log.dirs, and `port` that of the listener.
    """

    config: str | None = None
    settings: list[str] = field(default_factory=list)
    data: str | None = None
    port: int | None = None
    log_level: LogLevel = LogLevel.INFO
    as_json: bool = False


def parse_simple_arguments(arguments: Sequence[str]) -> ServeOptions | None:
    """Parse the arguments after `serve`. Returns None if typer must parse them."""
    options = ServeOptions()
    rest = list(arguments)
    while rest:
        argument = rest.pop(0)
        name, has_value, value = argument.partition("=") if argument.startswith("--") else (argument, "", "")
        if argument == "--json":
            options.as_json = True
            continue
        if not has_value:
            if not rest or rest[0].startswith("-"):
                return None
            value = rest.pop(0)
        match name:
            case "--config" | "-c":
                options.config = value
            case "--set" | "-s":
                options.settings.append(value)
            case "--data" | "-d":
                options.data = value
            case "--port" | "-p" if value.isdecimal():
                options.port = int(value)
            case "--processes":
                options.settings.append(f"processes={value}")
            case "--setup":
                options.settings.append(f"{SETUP_FILE}={value}")
            case "--log-level" if value in list(LogLevel):
                options.log_level = LogLevel(value)
            case _:
                return None
    return options


def run_broker(options: ServeOptions) -> None:
    """Run a broker until it stops, then exit the process. If it cannot start, the exception says why."""
    pairs = [setting.partition("=") for setting in options.settings]
    settings = [name + separator + plain_duration(name, value) for name, separator, value in pairs]
    if options.data is not None:
        settings.append(f"log.dirs={options.data}")
    if IMAGE_VARIABLE in os.environ:
        from millstream.broker.tools.cli.image.defaults import plan_start

        start = plan_start(config_file=options.config, environ=os.environ, settings=settings, port=options.port)
        config = start.prepare()
    else:
        config = load_config(config_file=options.config, environ=os.environ, settings=settings, port=options.port)
    log_level = options.log_level.value.upper()
    log_to_stderr(log_level)
    for warning in config.warnings:
        logger.warning("%s", warning)

    announcement = Announcement(config.data_directory)

    def print_ready(started: Started) -> None:
        if config.is_broker:
            node = describe_node(config, started.bootstrap, console=started.console, registry=started.schema_registry)
            with contextlib.suppress(OSError):  # a node also runs on a full disk
                announcement.publish(node)
        _print_ready(config, started, as_json=options.as_json)

    def print_stopping(number: signal.Signals) -> None:
        announcement.withdraw()
        _print_stopping(number)

    if config.processes != "1" or os.path.isdir(os.path.join(config.data_directory, PROCESSES_DIRECTORY)):
        # Imported late: most brokers have one process.
        from millstream.broker.tools.processes.service import run_service

        status = run_service(config, log_level=log_level, on_ready=print_ready, on_stopping=print_stopping)
        if status is not None:
            sys.exit(status)
    # Garbage collection during the imports below would find nothing to free. run_node enables it again.
    gc.disable()
    # Imported late, so that a configuration error is reported without waiting for these imports.
    from millstream.broker.node.process import end_process, run_node

    end_process(run_node(config, on_ready=lambda node: print_ready(started(config, node)), on_stopping=print_stopping))


def started(config: BrokerConfig, node: Node) -> Started:
    return Started(
        bootstrap=[host_and_port(*endpoint) for name, endpoint in node.endpoints.items() if name != BETWEEN_PROCESSES],
        console=node.console_url,
        schema_registry=node.schema_registry_url,
        admin_port=node.admin_port,
        between_brokers=node.endpoints.get(config.inter_broker_listener_name or "", ("", 0)),
    )


def describe_speed() -> str:
    """One line that says whether the compiled modules run, and how to get them."""
    if IS_COMPILED:
        return "full"
    if os.environ.get(NO_EXTENSIONS):
        return f"reduced, because {NO_EXTENSIONS} is set"
    from millstream.broker.platform.installation import this_installation

    advice = this_installation().how_to_compile()
    return f"reduced, because Millstream is not compiled: install a C compiler and Python's headers, then {advice}"


def _print_ready(config: BrokerConfig, started: Started, *, as_json: bool) -> None:
    """Print the broker's address, its data directory and its durability guarantee."""
    bootstrap = ",".join(started.bootstrap)
    directory = os.path.abspath(config.data_directory)
    guarantee = durability_guarantee(config)
    if as_json:
        facts = {"bootstrap": bootstrap, "data_directory": directory, "durability": guarantee, "compiled": IS_COMPILED}
        if started.console:
            facts["console"] = started.console
        if started.schema_registry:
            facts["schema_registry"] = started.schema_registry
        print(json.dumps(facts), flush=True)
        return
    print(f"Millstream is ready.\n  bootstrap   {bootstrap}\n  data        {directory}\n  durability  {guarantee}")
    print(f"  speed       {describe_speed()}")
    in_container = _is_in_network_of_container()
    print(f"  console     {console_text(config, started.console, in_container=in_container)}")
    if started.schema_registry:
        print(f"  schemas     {registry_text(config, started.schema_registry, in_container=in_container)}")
    if config.is_broker and (config.setup_file or config.create_topics):
        applied = [config.setup_file, config.create_topics and "KAFKA_CREATE_TOPICS"]
        show(f"  applied     {', '.join(filter(None, applied))}")
    sys.stdout.flush()
    # The Docker image sets this variable to the log line by which tools recognise that a Kafka broker is ready.
    message = os.environ.get("MILLSTREAM_READY_MESSAGE")
    if message:
        print(message, flush=True)


def _is_in_network_of_container() -> bool:
    if IMAGE_VARIABLE not in os.environ:
        return False
    from millstream.broker.tools.cli.image.defaults import has_own_network

    return has_own_network()


def console_text(config: BrokerConfig, address: str, *, in_container: bool) -> str:
    """Where and how people open the console, or how they get one."""
    if not address and config.admin_port < 0:
        from millstream.broker.tools.cli.health import DEFAULT_PORT

        setting = f"KAFKA_ADMIN_PORT={DEFAULT_PORT}" if in_container else f"--set admin.port={DEFAULT_PORT}"
        return f"off; {setting} turns it on, with health checks and metrics"
    from millstream.broker.extensions.admin.console_access import needs_login, why_no_console

    if not address:
        return why_no_console(config)
    if in_container and is_loopback(config.admin_host):
        if not needs_login(config):
            return (
                "only from inside of this container; KAFKA_ADMIN_HOST=0.0.0.0 and "
                "KAFKA_ADMIN_CONSOLE_REMOTE_ENABLE=true open it"
            )
        return (
            "only from inside of this container, because passwords would cross the network. With a listener that has "
            "TLS, set KAFKA_ADMIN_HOST=0.0.0.0 and KAFKA_ADMIN_SSL_ENABLE=true to open it"
        )
    notes = [_if_published(address)] if in_container else []
    if needs_login(config):
        notes.append("log in as a user of this cluster")
    return f"{address}  ({'; '.join(notes)})" if notes else address


def registry_text(config: BrokerConfig, address: str, *, in_container: bool) -> str:
    """Where clients find the schema registry."""
    if not in_container:
        return address
    if is_loopback(config.schema_registry_host):
        return f"{address}  (only from inside of this container; KAFKA_SCHEMA_REGISTRY_HOST=0.0.0.0 opens it)"
    return f"{address}  ({_if_published(address)})"


def _if_published(address: str) -> str:
    """The words "if port N is published". A container cannot know which of its ports are."""
    return f"if port {address.rpartition(':')[2]} is published"


def _print_stopping(number: signal.Signals) -> None:
    again = "Press Ctrl-C again" if number == signal.SIGINT else f"Send {number.name} again"
    with contextlib.suppress(OSError):  # stderr may be closed
        say(f"Stopping after the current requests. {again} to stop immediately, like kill -9.")


def durability_guarantee(config: BrokerConfig) -> str:
    """What an acknowledgement guarantees, in one line for the user."""
    if config.flush == "commit":
        return "acknowledged records are on disk (flush=commit)"
    if config.flush == "interval":
        limits = {"ms": config.log_flush_interval_ms, "records": config.log_flush_interval_messages}
        interval = " or ".join(f"{limit} {unit}" for unit, limit in limits.items() if limit < LONG_MAX)
        return (
            f"acknowledged records are written to disk every {interval or 'checkpoint'} (flush=interval); "
            "a power failure can lose newer ones"
        )
    return "acknowledged records are in the page cache (flush=os); kill -9 loses none, a power failure can lose some"
