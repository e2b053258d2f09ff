"""`millstream quotas`: list, set and delete quotas of users, clients and IP addresses."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.quotas import ENTITY_TYPES, Entity, comparable, describe_quotas
from millstream.broker.operations.access import AccessChange
from millstream.broker.text.amounts import plain_byte_rate
from millstream.broker.tools.cli.admin.access_changes import AsWritten, change_access
from millstream.broker.tools.cli.kafka_tools import configs_output
from millstream.broker.tools.cli.kafka_tools.invocation import imitated_tool
from millstream.broker.tools.cli.options import DryRun, Json, parse_settings, with_options
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import counted, say, show_result, show_rows
from millstream.protocol import KafkaError

app = typer.Typer(
    cls=KafkaGroup, no_args_is_help=True, help="List, set and delete quotas of users, clients and IP addresses."
)

COLUMNS = {"user": "USER", "client-id": "CLIENT ID", "ip": "IP", "quota": "QUOTA", "value": "VALUE"}
DEFAULT = "<default>"


def _entity(
    user: Annotated[
        str | None, typer.Option("--user", metavar="NAME", help="A user, without the prefix 'User:'.")
    ] = None,
    user_defaults: Annotated[
        bool, typer.Option("--user-defaults", help="Each user without a quota of its own.")
    ] = False,
    client_id: Annotated[str | None, typer.Option("--client", metavar="ID", help="A client id.")] = None,
    client_defaults: Annotated[
        bool, typer.Option("--client-defaults", help="Each client id without a quota of its own.")
    ] = False,
    ip: Annotated[str | None, typer.Option("--ip", metavar="ADDRESS", help="An IP address.")] = None,
    ip_defaults: Annotated[
        bool, typer.Option("--ip-defaults", help="Each IP address without a quota of its own.")
    ] = False,
) -> Entity:
    """The options that name whom a quota is for. A default has no name."""
    parts = []
    for entity_type, name, is_default in (
        ("user", user, user_defaults),
        ("client-id", client_id, client_defaults),
        ("ip", ip, ip_defaults),
    ):
        if name is not None and is_default:
            raise typer.BadParameter(f"name a {entity_type} or its defaults, not both")
        if name is not None or is_default:
            parts.append((entity_type, name))
    return frozenset(parts)


@app.command("list", cls=KafkaCommand)
@with_options(_entity)
def list_quotas(
    client: Client,
    entity: Entity,
    as_json: Json = False,
) -> None:
    """List quotas. With a user, client id or IP address: only those for it.

    \b
    Examples:
      millstream quotas list
      millstream quotas list --user alice
      millstream quotas list --client-defaults --json
    """
    if tool := imitated_tool():
        configs_output.show_quotas(client, tool, entity)
        return
    show_rows(list(_rows(describe_quotas(client, entity))), columns=COLUMNS, as_json=as_json, empty="No quotas.")


@app.command("set", cls=KafkaCommand)
@with_options(_entity)
def set_quotas(
    client: Client,
    quotas: Annotated[
        list[str],
        typer.Argument(
            metavar="QUOTA=VALUE",
            help="producer_byte_rate, consumer_byte_rate, request_percentage, controller_mutation_rate, "
            "or for IP addresses connection_creation_rate.",
        ),
    ],
    entity: Entity,
    as_written: AsWritten = False,
    dry_run: DryRun = False,
    as_json: Json = False,
) -> None:
    """Set quotas for a user, a client id or both, or for an IP address. They apply to each broker.

    \b
    Examples:
      millstream quotas set producer_byte_rate=1048576 --user alice
      millstream quotas set consumer_byte_rate=10MB --user-defaults --client reports
      millstream quotas set connection_creation_rate=10 --ip-defaults
    """
    values = parse_settings(_items(quotas), option="QUOTA=VALUE")
    changes = {key: _number(plain_byte_rate(key, value)) for key, value in values.items()}
    _alter(client, entity, changes, as_written=as_written, dry_run=dry_run, as_json=as_json)
    show_result({"set": len(changes)}, f"Set {counted(len(changes), 'quota')}.", as_json=as_json)


@app.command("delete", cls=KafkaCommand)
@with_options(_entity)
def delete_quotas(
    client: Client,
    quotas: Annotated[list[str], typer.Argument(metavar="QUOTA", help="The quotas to delete.")],
    entity: Entity,
    dry_run: DryRun = False,
    as_json: Json = False,
) -> None:
    """Delete quotas of a user, a client id or both, or of an IP address.

    \b
    Example:
      millstream quotas delete producer_byte_rate consumer_byte_rate --user alice
    """
    changes = dict.fromkeys(_items(quotas))
    absent = _absent(client, entity, list(changes))
    _alter(client, entity, changes, dry_run=dry_run, as_json=as_json)
    for key in absent:
        say(f"{key} was not set here. `millstream quotas list` shows all quotas, also the defaults.")
    count = len(changes) - len(absent)
    show_result({"deleted": count}, f"Deleted {counted(count, 'quota')}.", as_json=as_json)


def _absent(client: Client, entity: Entity, keys: Sequence[str]) -> list[str]:
    """The quotas that exactly this entity is known to lack. A broker deletes them without an error."""
    try:
        found = {comparable(each): values for each, values in describe_quotas(client, entity).items()}
    except KafkaError:  # an ACL can forbid only this request. An invalid entity fails the deletion too
        return []
    return [key for key in keys if key not in found.get(comparable(entity), {})]


def _alter(
    client: Client,
    entity: Entity,
    changes: Mapping[str, float | None],
    *,
    as_written: bool = False,
    dry_run: bool,
    as_json: bool,
) -> None:
    if not entity:
        raise typer.BadParameter("name a user, a client id or an IP address, such as --user alice")
    change_access(
        client, AccessChange(quotas={entity: changes}), as_written=as_written, dry_run=dry_run, as_json=as_json
    )
    if imitated_tool():
        configs_output.show_altered_quotas(entity)


def _items(arguments: Sequence[str]) -> list[str]:
    """Split arguments into items. As in Kafka's tool, commas may separate the items."""
    return [item.strip() for argument in arguments for item in argument.split(",") if item.strip()]


def _number(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        raise typer.BadParameter(f"{text!r} is not a number. Write a rate as 1048576, 1MiB or 1MB") from None


def _rows(quotas: Mapping[Entity, Mapping[str, float]]) -> Iterator[dict[str, object]]:
    for entity, values in quotas.items():
        names = {entity_type: DEFAULT if name is None else name for entity_type, name in entity}
        for key, value in sorted(values.items()):
            yield {
                **{entity_type: names.get(entity_type) for entity_type in ENTITY_TYPES},
                "quota": key,
                "value": int(value) if value.is_integer() else value,
            }
