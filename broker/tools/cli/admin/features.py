"""`millstream features`: show and change the feature levels of a cluster, such as metadata.version."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.releases import features_of, known_releases
from millstream.broker.health.upgrade import nodes_behind, nodes_of_older_releases, run_older_release
from millstream.broker.metadata import METADATA_VERSION, NEWEST_LEVEL
from millstream.broker.tools.cli.options import Json, parse_settings
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand, KafkaGroup
from millstream.broker.tools.cli.output import say, show_json, show_rows
from millstream.protocol.messages.api_versions import ApiVersionsResponse

app = typer.Typer(cls=KafkaGroup, no_args_is_help=True, help="Show and change the feature levels of a cluster.")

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
    responses = _ask_brokers(client)
    found = _features(responses)
    columns = {"feature": "FEATURE", "level": "LEVEL", "lowest": "LOWEST", "newest": "NEWEST"}
    show_rows([asdict(one) for one in found.values()], columns=columns, as_json=as_json, empty="There are no features.")
    if older := _older_nodes(client, responses):
        say(f"The upgrade is not finished: {older}.")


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

    Afterwards, a release that lacks the new levels cannot start. Without FEATURE=LEVEL, the exit
    code is 1 if a broker still runs an older release.

    \b
    Examples:
      millstream features upgrade
      millstream features upgrade transaction.version=2 --execute
    """
    wanted, responses = _parse(levels or ()), _ask_brokers(client)
    found = _features(responses)
    newest = {name: one.newest for name, one in found.items() if one.newest > one.level}
    older = "" if wanted else _older_nodes(client, responses)
    if newest or as_json or not older:
        _change(client, found, wanted or newest, is_upgrade=True, execute=execute, as_json=as_json)
    if older:
        raise ClientError(f"the upgrade is not finished: {older}. Upgrade all nodes, and run this command again")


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
    _change(client, _features(_ask_brokers(client)), wanted, is_upgrade=False, execute=execute, as_json=as_json)


def _parse(levels: Sequence[str]) -> dict[str, int]:
    parsed = parse_settings(levels, option="FEATURE=LEVEL")
    if not all(level.isdecimal() for level in parsed.values()):
        raise typer.BadParameter("levels are numbers, such as transaction.version=2")
    return {name: int(level) for name, level in parsed.items()}


def _ask_brokers(client: Client) -> dict[int, ApiVersionsResponse]:
    return {node_id: features_of(client.broker(node_id)) for node_id in client.retry(client.brokers)}


def _older_nodes(client: Client, responses: Mapping[int, ApiVersionsResponse]) -> str:
    """Names the brokers with a lower version or level than others, for example "node 3 runs an older release"."""
    newest = {
        node_id: {one.name: one.max_version for one in response.supported_features}
        for node_id, response in responses.items()
    }
    brokers = client.retry(lambda: client.metadata([])).brokers
    older = set(nodes_of_older_releases(known_releases(client.bootstrap, brokers)))
    for name in {name for levels in newest.values() for name in levels}:
        older.update(nodes_behind({node_id: levels.get(name, 0) for node_id, levels in newest.items()}))
    return run_older_release(sorted(older)) if older else ""


def _features(responses: Mapping[int, ApiVersionsResponse]) -> dict[str, Feature]:
    """The features that all brokers have."""
    if not responses:
        return {}
    levels = {one.name: one.max_version_level for one in next(iter(responses.values())).finalized_features}
    supported = [{one.name: one for one in response.supported_features} for response in responses.values()]
    found = {}
    for name in sorted(set(supported[0]).intersection(*supported)):
        lowest = max(each[name].min_version for each in supported)
        newest = min(each[name].max_version for each in supported)
        found[name] = Feature(name, levels.get(name, 0), lowest, newest)
    return found


def _change(
    client: Client,
    found: Mapping[str, Feature],
    wanted: Mapping[str, int],
    *,
    is_upgrade: bool,
    execute: bool,
    as_json: bool,
) -> None:
    from millstream.broker.operations.features import plan_levels
    from millstream.broker.tools.cli.plans import REPORT, obtain_consent

    if unknown := wanted.keys() - found.keys():
        raise ClientError(f"not all brokers have the feature {min(unknown)}; they have: {', '.join(found)}")
    plan = plan_levels(client, wanted, is_upgrade=is_upgrade)
    obtain_consent(plan, yes=True)  # the command is a dry run until --execute gives the consent
    if execute:
        plan.apply(client, REPORT)
    rows = [{"feature": name, "before": found[name].level, "after": level} for name, level in wanted.items()]
    if as_json:
        show_json({"executed": execute, "features": rows})
        return
    columns = {"feature": "FEATURE", "before": "BEFORE", "after": "AFTER"}
    show_rows(rows, columns=columns, as_json=False, empty=_nothing_to_raise(found))
    if rows and not execute:
        say("This was a dry run. To change the levels, add --execute.")


def _nothing_to_raise(found: Mapping[str, Feature]) -> str:
    if METADATA_VERSION in found and found[METADATA_VERSION].newest >= NEWEST_LEVEL:
        return "All features have their newest level."
    return f"The brokers support no higher levels. Brokers of this release support {METADATA_VERSION} {NEWEST_LEVEL}."
