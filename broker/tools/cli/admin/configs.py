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
from millstream.broker.tools.cli.kafka_tools import configs_output
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool, imitated_tool
from millstream.broker.tools.cli.options import DryRun, Json, Yes, parse_lists, parse_settings
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import counted, say, show_result, show_rows
from millstream.broker.tools.cli.plans import REPORT, obtain_consent, show_dry_run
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
