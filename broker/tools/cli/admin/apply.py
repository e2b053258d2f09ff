"""`millstream apply`: creates the topics, settings, schemas, users and records that a YAML file lists."""

from __future__ import annotations

from dataclasses import asdict
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.extensions.setup import Change, Outcome, SetupError, apply_setup, plan_setup, read_setup
from millstream.broker.text import with_full_stop
from millstream.broker.tools.cli.admin.coordinator_warnings import warn_of_settings
from millstream.broker.tools.cli.options import Json, SchemaRegistry
from millstream.broker.tools.cli.output import counted, say, show, show_json, warn
from millstream.broker.tools.cli.records.registry_client import registry_of_test

DIFFERS = 3


def apply(
    client: Client,
    file: Annotated[str, typer.Argument(metavar="FILE", help="The set-up file, in YAML.")],
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only show what differs. The exit code is 3 if something does.")
    ] = False,
    schema_registry: SchemaRegistry = None,
    as_json: Json = False,
) -> None:
    """Create the topics, settings, schemas, users and seed data of a set-up file.

    It prints one line for each change. It never deletes anything, and a second run changes nothing.

    \b
    A set-up file:
      topics:
        orders:
          partitions: 3
          settings: {retention.ms: 86400000}
          records: orders.txt

    \b
    Examples:
      millstream apply setup.yaml
      millstream apply setup.yaml --dry-run --json
    """
    setup = read_setup(file)
    if setup.schemas and not (schema_registry := schema_registry or registry_of_test(client)):
        reason = "schemas need the address of the registry: add --schema-registry URL, such as http://127.0.0.1:8081"
        raise SetupError(next(iter(setup.schemas.values())).place, reason)
    made: list[Change] = []

    def report(change: Change) -> None:
        made.append(change)
        if not as_json:
            show(str(change))

    if dry_run:
        outcome = plan_setup(setup, client.bootstrap, registry=schema_registry)
        for change in outcome.changes:
            report(change)
    else:
        try:
            outcome = apply_setup(setup, client.bootstrap, registry=schema_registry, on_change=report)
        except BaseException:
            if made:
                say(f"Stopped after {counted(len(made), 'change')}. The next run makes the others.")
            raise
        for topic in dict.fromkeys(change.name for change in made if change.kind == "topic"):
            warn_of_settings(client, topic)
    for warning in outcome.warnings:
        warn(warning)
    if as_json:
        changes, notes = list(map(asdict, outcome.changes)), outcome.warnings + outcome.notes
        show_json({"dry_run": dry_run, "changes": changes, "conflicts": outcome.conflicts, "notes": notes})
    else:
        for line in [*outcome.notes, *outcome.conflicts]:
            say(with_full_stop(line))
        say(_summary(outcome, is_done=not dry_run))
    if outcome.conflicts or (dry_run and outcome.changes):
        raise typer.Exit(DIFFERS)


def _summary(outcome: Outcome, *, is_done: bool) -> str:
    changes = counted(len(outcome.changes), "change")
    summary = f"Made {changes}." if is_done else f"Without --dry-run, this would make {changes}."
    left = f" {counted(len(outcome.conflicts), 'difference')} cannot be removed." if outcome.conflicts else ""
    return (summary if outcome.changes else "Nothing to change.") + left
