"""`millstream configs`: list, describe and alter the configuration of topics, brokers, groups and loggers.

`millstream config example` prints the properties files of a cluster.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.configs import (
    SOURCES,
    TYPES,
    Alterations,
    describe_configs,
    is_set,
    list_config_resources,
)
from millstream.broker.text.hosts import host_and_port, parse_host
from millstream.broker.tools.cli.kafka_tools import configs_output
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool, imitated_tool
from millstream.broker.tools.cli.options import Json, Yes, parse_lists, parse_settings
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import counted, say, show_result, show_rows
from millstream.broker.tools.cli.plans import REPORT, DryRun, obtain_consent, show_dry_run
from millstream.protocol.config_numbers import ResourceType

app = typer.Typer(
    cls=KafkaGroup,
    no_args_is_help=True,
    help="List, describe and alter the configuration of topics, brokers, groups and loggers.",
)


class Kind(StrEnum):
    TOPIC = "topic"
    BROKER = "broker"
    LOGGER = "logger"
    GROUP = "group"
    CLIENT_METRICS = "client-metrics"


_TYPES = {
    Kind.TOPIC: ResourceType.TOPIC,
    Kind.BROKER: ResourceType.BROKER,
    Kind.LOGGER: ResourceType.BROKER_LOGGER,
    Kind.GROUP: ResourceType.GROUP,
    Kind.CLIENT_METRICS: ResourceType.CLIENT_METRICS,
}
_KINDS: dict[int, str] = {resource_type: kind.value for kind, resource_type in _TYPES.items()}

KindArgument = Annotated[Kind, typer.Argument(help="Type of the resource.")]
NameArgument = Annotated[
    str,
    typer.Argument(help="Name of the topic or group, or id of the broker. Without a name: the default of all brokers."),
]


@app.command("list")
def list_resources(
    client: Client,
    kind: Annotated[list[Kind] | None, typer.Option("--kind", "-k", help="Only resources of this kind.")] = None,
    as_json: Json = False,
) -> None:
    """List the resources that have a configuration.

    \b
    Example:
      millstream configs list --kind topic
    """
    found = list_config_resources(client, [_TYPES[one] for one in kind or ()])
    rows = [{"kind": _KINDS.get(number, str(number)), "name": name} for number, name in sorted(found)]
    show_rows(rows, columns={"kind": "KIND", "name": "NAME"}, as_json=as_json)


@app.command("describe", cls=KafkaCommand)
def describe(
    client: Client,
    kind: KindArgument,
    name: NameArgument = "",
    key: Annotated[
        list[str] | None, typer.Option("--key", "-k", help="Show only this setting. Can be repeated.")
    ] = None,
    everything: Annotated[
        bool, typer.Option("--all", "-a", help="Include settings that have their default value.")
    ] = False,
    docs: Annotated[bool, typer.Option("--docs", help="Include a description of each setting.")] = False,
    as_json: Json = False,
) -> None:
    """Show the settings of a resource, and where each value was set.

    \b
    Examples:
      millstream configs describe topic orders
      millstream configs describe topic orders --all
      millstream configs describe broker 1 --all --docs
      millstream configs describe topic orders --key retention.ms --json
    """
    if (tool := imitated_tool()) and not key and not docs:
        configs_output.show_configs(client, tool, _TYPES[kind], name, everything=everything)
        return
    configs = describe_configs(client, _TYPES[kind], name, keys=key, documentation=docs)
    rows = [
        {
            "name": config.name,
            "value": "(hidden)" if config.is_sensitive else config.value,
            "source": SOURCES.get(config.config_source, str(config.config_source)),
            "type": TYPES.get(config.config_type, str(config.config_type)),
            "read_only": config.read_only,
            "synonyms": [
                {"name": synonym.name, "value": synonym.value, "source": SOURCES.get(synonym.source, "unknown")}
                for synonym in config.synonyms
            ],
            **({"documentation": config.documentation} if docs else {}),
        }
        for config in configs
        if everything or key or is_set(config)
    ]
    columns = {"name": "SETTING", "value": "VALUE", "source": "SOURCE"}
    if docs:
        columns["documentation"] = "DESCRIPTION"
    # If the user names settings, those with their default value are shown, too.
    empty = (
        f"There is no setting {' or '.join(key)}."
        if key
        else "All settings have their default value; --all shows them."
    )
    show_rows(rows, columns=columns, as_json=as_json, empty=empty)
    found = {config.name for config in configs}
    if (rows or as_json) and (unknown := [each for each in key or () if each not in found]):
        say(f"There is no setting {' or '.join(unknown)}.")


@app.command("alter", cls=KafkaCommand)
def alter(
    client: Client,
    kind: KindArgument,
    name: NameArgument = "",
    set_: Annotated[list[str] | None, typer.Option("--set", "-s", metavar="KEY=VALUE", help="Set a value.")] = None,
    delete: Annotated[
        list[str] | None, typer.Option("--delete", "-d", metavar="KEY", help="Reset a setting to its default.")
    ] = None,
    append: Annotated[
        list[str] | None, typer.Option("--append", metavar="KEY=ITEMS", help="Add items to a list.")
    ] = None,
    subtract: Annotated[
        list[str] | None, typer.Option("--subtract", metavar="KEY=ITEMS", help="Remove items from a list.")
    ] = None,
    validate_only: Annotated[
        bool, typer.Option("--validate-only", help="Only check whether the change is valid.")
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    as_json: Json = False,
) -> None:
    """Change settings without a restart. Settings that are not given keep their value.

    It says what a change loses, such as the records of a shorter retention. At a terminal, it asks first.

    \b
    Examples:
      millstream configs alter topic orders --set retention.ms=7d
      millstream configs alter topic orders --append cleanup.policy=compact --delete retention.bytes
      millstream configs alter broker --set log.retention.ms=3600000
      millstream configs alter group billing --set consumer.session.timeout.ms=60000
      millstream configs alter logger 1 --set millstream.broker.network=DEBUG
    """
    from millstream.broker.operations.settings import SettingsChange, plan_settings

    alterations = Alterations(
        set=parse_settings(set_ or [], option="--set"),
        delete=list(dict.fromkeys(delete or [])),
        append=parse_lists(append or [], option="--append"),
        subtract=parse_lists(subtract or [], option="--subtract"),
    )
    count = len(alterations.entries())
    if not count:
        raise typer.BadParameter("no change given: use --set, --delete, --append or --subtract")
    plan = SettingsChange(kind=_TYPES[kind], resource=name, alterations=alterations)
    if validate_only or dry_run or not current_tool():
        plan = plan_settings(client, plan.kind, name, alterations)
    if dry_run:
        show_dry_run(plan, as_json=as_json)
        return
    obtain_consent(plan, yes=yes or validate_only)
    if not validate_only:
        plan.apply(client, REPORT)
    if imitated_tool() and not validate_only:
        configs_output.show_altered_resource(_TYPES[kind], name)
        return
    show_result(
        {"kind": kind.value, "name": name, "altered": 0 if validate_only else count},
        "The change is valid; nothing was changed." if validate_only else f"Changed {counted(count, 'setting')}.",
        as_json=as_json,
    )


example_app = typer.Typer(no_args_is_help=True, help="Print a complete example configuration.")

LOCAL_HOST = "127.0.0.1"


@example_app.callback()
def _group() -> None:
    """An empty callback. Without one, typer would drop the name `example`, because it is the only subcommand."""


@example_app.command("example")
def example(
    nodes: Annotated[
        int, typer.Option("--nodes", "-n", min=1, max=99, help="Number of nodes, all on this machine.")
    ] = 3,
    hosts: Annotated[
        str | None, typer.Option("--hosts", metavar="HOST,HOST", help="Run one node on each of these hosts instead.")
    ] = None,
    port: Annotated[
        int, typer.Option("--port", min=1, max=65000, help="First port. The ports after it are used too.")
    ] = 9092,
) -> None:
    """Print a properties file for each node of a cluster.

    Save each part as the file that its first line names, and start every node with its own file.

    \b
    Examples:
      millstream config example --nodes 3
      millstream config example --hosts kafka-1.example,kafka-2.example,kafka-3.example
    """
    if hosts is None:
        texts = local_cluster(nodes, port)
    else:
        names = [parse_host(host) for host in hosts.split(",") if host.strip()]
        if not names or len(set(names)) < len(names):
            raise typer.BadParameter("name a different host for each node", param_hint="--hosts")
        texts = cluster_of(names, port)
    print("\n".join(texts), end="")


def local_cluster(node_count: int, first_port: int) -> list[str]:
    """The text of each node's file. The ports of the controllers follow those of the brokers."""
    client_ports = range(first_port, first_port + node_count)
    controllers = [f"{LOCAL_HOST}:{port + node_count}" for port in client_ports]
    return [
        _properties(
            node_id,
            controllers,
            data=f"data/node-{node_id}",
            listeners=f"listeners=PLAINTEXT://{LOCAL_HOST}:{port},CONTROLLER://{controllers[node_id - 1]}",
        )
        for node_id, port in enumerate(client_ports, 1)
    ]


def cluster_of(hosts: list[str], port: int) -> list[str]:
    """The text of each node's file, with one node on each host."""
    controllers = [host_and_port(host, port + 1) for host in hosts]
    return [
        _properties(
            node_id,
            controllers,
            data="/var/lib/millstream",
            listeners=f"""\
# On all network interfaces. Clients and other brokers connect to the advertised address.
listeners=PLAINTEXT://:{port},CONTROLLER://:{port + 1}
advertised.listeners=PLAINTEXT://{host_and_port(host, port)}""",
        )
        for node_id, host in enumerate(hosts, 1)
    ]


def _properties(node_id: int, controllers: list[str], *, data: str, listeners: str) -> str:
    voters = ",".join(f"{voter}@{address}" for voter, address in enumerate(controllers, 1))
    text = f"""\
# node-{node_id}.properties. Start this node with: millstream serve --config node-{node_id}.properties
node.id={node_id}
process.roles=broker,controller
log.dirs={data}
{listeners}
inter.broker.listener.name=PLAINTEXT
controller.listener.names=CONTROLLER
# The same on all nodes.
controller.quorum.voters={voters}
"""
    if len(controllers) >= 3:
        text += """\
# Topics get 3 replicas. A record with acks=all is on 2 of them before it is acknowledged.
default.replication.factor=3
offsets.topic.replication.factor=3
min.insync.replicas=2
"""
    return text
