"""`millstream features`: show and change the feature levels of a cluster, such as metadata.version."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.connection import CLIENT_ID
from millstream.broker.client.errors import ClientError, check
from millstream.broker.tools.cli.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.options import Json, parse_settings
from millstream.broker.tools.cli.output import say, show_json, show_rows
from millstream.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from millstream.protocol.messages.cluster import FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse

app = typer.Typer(cls=KafkaGroup, no_args_is_help=True, help="Show and change the feature levels of a cluster.")

METADATA_VERSION = "metadata.version"
UPGRADE, SAFE_DOWNGRADE = 1, 2

Execute = Annotated[
    bool, typer.Option("--execute/--dry-run", help="Change the levels, or only check and show the change.")
]


@dataclass(slots=True)
class Feature:
    """A feature and its levels.

    `level` is that of the cluster. All brokers support the levels from `lowest` to `newest`."""

    feature: str
    level: int
    lowest: int
    newest: int


@app.command("list")
def list_features(client: Client, as_json: Json = False) -> None:
    """List the features with their level, and the levels that all brokers support.

    \b
    Example:
      millstream features list
    """
    found = _features(client)
    columns = {"feature": "FEATURE", "level": "LEVEL", "lowest": "LOWEST", "newest": "NEWEST"}
    show_rows([asdict(one) for one in found.values()], columns=columns, as_json=as_json, empty="There are no features.")


@app.command("upgrade", cls=KafkaCommand)
def upgrade(
    client: Client,
    levels: Annotated[
        list[str] | None,
        typer.Argument(metavar="FEATURE=LEVEL", help="New levels. Default: the newest level of each feature."),
    ] = None,
    execute: Execute = False,
    as_json: Json = False,
) -> None:
    """Raise feature levels, after all nodes have been upgraded. Without --execute, only check the change.

    After metadata.version was raised, nodes of older releases can no longer start.

    \b
    Examples:
      millstream features upgrade
      millstream features upgrade metadata.version=29 --execute
    """
    wanted, found = _parse(levels or ()), _features(client)
    newest = {name: one.newest for name, one in found.items() if one.newest > one.level}
    _change(client, found, wanted or newest, UPGRADE, execute=execute, as_json=as_json)


@app.command("downgrade", cls=KafkaCommand)
def downgrade(
    client: Client,
    levels: Annotated[list[str], typer.Argument(metavar="FEATURE=LEVEL", help="New levels. 0 switches it off.")],
    execute: Execute = False,
    as_json: Json = False,
) -> None:
    """Lower feature levels. Without --execute, only check the change. metadata.version cannot be lowered.

    \b
    Example:
      millstream features downgrade transaction.version=1 --execute
    """
    wanted = _parse(levels)
    _change(client, _features(client), wanted, SAFE_DOWNGRADE, execute=execute, as_json=as_json)


def _parse(levels: Sequence[str]) -> dict[str, int]:
    parsed = parse_settings(levels, option="FEATURE=LEVEL")
    if not all(level.isdecimal() for level in parsed.values()):
        raise typer.BadParameter("levels are numbers, such as metadata.version=29")
    return {name: int(level) for name, level in parsed.items()}


def _features(client: Client) -> dict[str, Feature]:
    """The features that all brokers have."""
    found: dict[str, Feature] = {}
    for position, node_id in enumerate(client.retry(client.brokers)):
        request = ApiVersionsRequest(client_software_name=CLIENT_ID, client_software_version="0")
        response = client.broker(node_id).send(request, ApiVersionsResponse)
        levels = {one.name: one.max_version_level for one in response.finalized_features}
        supported = {one.name: one for one in response.supported_features}
        if position == 0:
            found = {
                name: Feature(name, levels.get(name, 0), one.min_version, one.max_version)
                for name, one in sorted(supported.items())
            }
        for name, feature in list(found.items()):
            if name not in supported:
                del found[name]
                continue
            feature.lowest = max(feature.lowest, supported[name].min_version)
            feature.newest = min(feature.newest, supported[name].max_version)
    return found


def _change(
    client: Client,
    found: Mapping[str, Feature],
    wanted: Mapping[str, int],
    upgrade_type: int,
    *,
    execute: bool,
    as_json: bool,
) -> None:
    if unknown := wanted.keys() - found.keys():
        raise ClientError(f"not all brokers have the feature {min(unknown)}; they have: {', '.join(found)}")
    if wanted:
        updates = [
            FeatureUpdateKey(feature=name, max_version_level=level, upgrade_type=upgrade_type)
            for name, level in wanted.items()
        ]
        request = UpdateFeaturesRequest(feature_updates=updates, validate_only=not execute)
        response = client.send_to_any(request, UpdateFeaturesResponse)
        check(response.error_code, response.error_message, about="no level was changed")
    rows = [{"feature": name, "before": found[name].level, "after": level} for name, level in wanted.items()]
    if as_json:
        show_json({"executed": execute, "features": rows})
        return
    columns = {"feature": "FEATURE", "before": "BEFORE", "after": "AFTER"}
    show_rows(rows, columns=columns, as_json=False, empty="All features have their newest level.")
    if rows and not execute:
        say("This was a dry run. To change the levels, add --execute.")
        if upgrade_type == UPGRADE and METADATA_VERSION in wanted:
            say("Nodes of older releases cannot start afterwards.")
