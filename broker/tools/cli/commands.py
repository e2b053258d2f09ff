"""The table of commands. A command's module is imported only when the command runs, to keep start-up fast."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from functools import cache
from importlib import import_module
from typing import Annotated, Any

import typer

from millstream import __version__
from millstream.broker.tools.cli.help_pages import HelpCommand, HelpGroup
from millstream.broker.tools.cli.options import with_client
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup, OwnCommand

# The text of `millstream --help`. Each entry equals the first sentence of the command's own --help.
SUMMARIES: Mapping[str, str] = {
    "serve": "Run a broker until it is stopped with Ctrl-C or SIGTERM.",
    "health": "Check whether a node serves clients.",
    "produce": "Produce one record for each line of standard input or of a file.",
    "consume": "Read a topic and print one line for each record.",
    "offsets": "Show the earliest and the end offset of partitions, or the offset at a given time.",
    "bench": "Measure the throughput and latency of a Kafka-compatible broker, and check for lost records.",
    "apply": "Create the topics, settings, schemas, mirrors, users and seed data of a set-up file.",
    "export": "Print the topics, settings, schemas, users, ACLs, quotas and mirrors of a cluster as a set-up file.",
    "topics": "List, create, describe, alter, empty and delete topics.",
    "records": "Delete records up to an offset or a time, or erase a key.",
    "configs": "List, describe and alter the configuration of topics, brokers, groups and loggers.",
    "config": "Print a complete example configuration.",
    "groups": "List, describe and delete groups of consumers and applications, and reset their offsets.",
    "schemas": "List, describe, create, check and delete the schemas of a schema registry.",
    "acls": "List, create and delete access control entries: who may do what.",
    "users": "List, add and delete SCRAM users.",
    "storage": "Prepare the data directory of a new node, as kafka-storage does.",
    "clients": "List the clients of all brokers, the busiest first, with their last errors.",
    "quotas": "List, set and delete quotas of users, clients and IP addresses.",
    "transactions": "List, describe and abort transactions, and find hanging ones.",
    "mirrors": "Copy topics from another cluster at equal offsets, and move to the copy.",
    "cluster": "Start a local cluster, or check the health of a cluster and show its brokers.",
    "partitions": "Move partitions between nodes, elect their leaders, and check their files.",
    "quorum": "Show, add and remove the voters of the controller quorum.",
    "features": "Show and change the feature levels of a cluster.",
    "backup": "Copy the data directory of a node, even while it serves clients.",
    "restore": "Check a backup, and restore it into an empty data directory.",
    "recover": "Begin a new cluster with the partitions in a data directory whose metadata is lost.",
    "faults": "Make requests fail, wait or stay unanswered on a node for tests.",
    "log": "Show the contents of the files in a data directory.",
}

# The panels of `millstream --help`. Scripts find the list by the word "Commands", so only the first title has it.
TASKS: Mapping[str, Sequence[str]] = {
    "Commands for every day": ("serve", "produce", "consume", "topics", "groups", "schemas", "offsets", "configs"),
    "Develop and test": ("cluster", "apply", "export", "bench", "faults"),
    "Control access": ("users", "acls", "quotas"),
    "Operate a cluster": (
        "health",
        "clients",
        "partitions",
        "records",
        "transactions",
        "mirrors",
        "quorum",
        "features",
    ),
    "Prepare, back up and repair a node": ("config", "storage", "backup", "restore", "recover", "log"),
}

# By default, the command NAME is `cli.admin.NAME.app`. These are the module and attribute of each exception.
_ELSEWHERE = {
    "serve": "cli.node_commands.serve",
    "health": "cli.node_commands.health",
    "produce": "cli.records.produce.produce",
    "consume": "cli.records.consume.consume_topic",
    "offsets": "cli.topics.topics.offsets",
    "topics": "cli.topics.topics.app",
    "records": "cli.topics.record_deletion.app",
    "groups": "cli.groups.groups.app",
    "cluster": "cli.cluster.cluster.app",
    "partitions": "cli.partitions.partitions.app",
    "mirrors": "cli.mirrors.mirrors.app",
    "storage": "cli.data_directory.storage.app",
    "apply": "cli.admin.apply.apply",
    "export": "cli.admin.export.export",
    "clients": "cli.admin.clients.clients",
    "bench": "bench.cli.bench",
    "backup": "cli.data_directory.backup.backup",
    "restore": "cli.data_directory.backup.restore",
    "recover": "cli.data_directory.backup.recover",
    "log": "cli.data_directory.log_dump.app",
}

# Shell completion sets this environment variable when it runs the command.
_COMPLETION_VARIABLE = "_MILLSTREAM_COMPLETE"


class _GroupedByTask(HelpGroup):
    def panels(self) -> Mapping[str, Sequence[str]]:
        return TASKS


def app_for(arguments: Sequence[str]) -> typer.Typer:
    """The typer app for one command line. Only the command that it runs is imported; the rest are help stubs."""
    called = next((argument for argument in arguments if not argument.startswith("-")), None)
    return _app_with(tuple(name for name in SUMMARIES if name == called or _COMPLETION_VARIABLE in os.environ))


@cache
def _app_with(imported: tuple[str, ...]) -> typer.Typer:
    app = typer.Typer(
        name="millstream",
        cls=_GroupedByTask,
        no_args_is_help=True,
        # Typer's stack traces show the values of variables, which may be secrets.
        pretty_exceptions_enable=False,
        context_settings={"help_option_names": ["--help", "-h"], "max_content_width": sys.maxsize},
        help="A Kafka-compatible broker, and client tools for any Kafka-compatible broker.",
        epilog="To try it, run: millstream serve. In another terminal, run: echo hello | millstream produce greetings; "
        "millstream consume greetings. Every command has --help with examples.",
    )
    app.callback()(_root)
    for name, summary in SUMMARIES.items():
        if name not in imported:
            app.command(name, help=summary)(_not_called)
            continue
        command = command_named(name)
        if isinstance(command, typer.Typer):
            for subcommand in command.registered_commands:
                assert subcommand.callback is not None
                subcommand.callback = with_client(subcommand.callback)
                if subcommand.cls is None or not issubclass(subcommand.cls, HelpCommand):
                    subcommand.cls = OwnCommand
            own = command.info.cls
            app.add_typer(command, name=name, cls=own if isinstance(own, type) else KafkaGroup)
        else:
            app.command(name, cls=KafkaCommand)(with_client(command))
    return app


def command_named(name: str) -> Any:
    """Import a command. Returns its function, or a typer app if it has subcommands."""
    module, attribute = location_of(name)
    return getattr(import_module(module), attribute)


def location_of(name: str) -> tuple[str, str]:
    """The module of a command, and its name there."""
    module, _, attribute = _ELSEWHERE.get(name, f"cli.admin.{name}.app").rpartition(".")
    return f"millstream.broker.tools.{module}", attribute


def _not_called() -> None:
    raise AssertionError("this command was not imported")


def _show_version(wanted: bool) -> None:
    if wanted:
        from millstream.protocol import IS_COMPILED

        print(f"millstream {__version__} (compiled: {'yes' if IS_COMPILED else 'no'})")
        raise typer.Exit


def _root(
    version: Annotated[
        bool, typer.Option("--version", callback=_show_version, is_eager=True, help="Show the version and exit.")
    ] = False,
) -> None:
    """Options before the command."""
