"""`millstream apply`: creates the topics, settings, schemas, users and records that a YAML file lists."""

from __future__ import annotations

from dataclasses import asdict
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.operations.settings import warn_of_settings
from millstream.broker.setup import Change, SetupError, Target, apply_setup, plan_setup, read_setup
from millstream.broker.setup.access import check_administrators, permission_losses
from millstream.broker.setup.pruning import find_extras, prune
from millstream.broker.setup.topics import accepting_loss
from millstream.broker.text.printing import with_full_stop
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
    prunes: Annotated[
        bool, typer.Option("--prune", help="Delete the ACLs and quotas of the file's users that the file lacks.")
    ] = False,
    accept_loss: Annotated[
        bool,
        typer.Option("--accept-loss", help="Also change settings that delete records, such as a shorter retention."),
    ] = False,
    schema_registry: SchemaRegistry = None,
    as_json: Json = False,
) -> None:
    """Create the topics, settings, schemas, mirrors, users and seed data of a set-up file.

    It prints one line for each change, and a second run changes nothing. If a user of the file has ACLs or quotas that
    the file lacks, it lists them, and the exit code is 3. It never deletes topics. A setting that would delete
    records stays as it is without --accept-loss, and the exit code is 3, too.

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
      millstream apply setup.yaml --prune
      millstream apply setup.yaml --dry-run --json
    """
    setup = accepting_loss(read_setup(file)) if accept_loss else read_setup(file)
    if setup.schemas and not (schema_registry := schema_registry or registry_of_test(client)):
        reason = "schemas need the address of the registry: add --schema-registry URL, such as http://127.0.0.1:8081"
        raise SetupError(next(iter(setup.schemas.values())).place, reason)
    target, extras = Target.of(client, setup, schema_registry), find_extras(client, setup)
    pruned = list(extras.acls.values()) if prunes else []
    warn(*check_administrators(client, setup, pruned))
    lost_permissions = permission_losses(client, setup, pruned)
    deletions, left = (extras.changes, []) if prunes else ([], extras.changes)
    made: list[Change] = []

    def report(change: Change) -> None:
        made.append(change)
        if not as_json:
            show(str(change))

    if dry_run:
        outcome = plan_setup(setup, target)
        for change in (*outcome.changes, *deletions):
            report(change)
    else:
        try:
            outcome = apply_setup(setup, target, report)
            if prunes:
                prune(client, setup, extras, report)
        except BaseException:
            if made:
                say(f"Stopped after {counted(len(made), 'change')}. The next run makes the others.")
            raise
        for topic in dict.fromkeys(change.name for change in made if change.kind == "topic"):
            warn_of_settings(client, topic, warn)
    warnings = [*outcome.losses, *lost_permissions, *outcome.warnings]
    warn(*warnings)
    if as_json:
        extra = [{"kind": each.kind, "name": each.name, "detail": each.detail} for each in left]
        found = {"changes": list(map(asdict, made)), "extra": extra, "conflicts": outcome.conflicts}
        show_json({"dry_run": dry_run, **found, "notes": warnings + outcome.notes})
    else:
        for each in left:
            show(f"extra {each.kind} {each.name}: {each.detail}")
        for line in [*outcome.notes, *outcome.conflicts]:
            say(with_full_stop(line))
        say(_summary(len(made), len(outcome.conflicts), has_extras=bool(left), is_done=not dry_run))
    if outcome.conflicts or left or (dry_run and made):
        raise typer.Exit(DIFFERS)


def _summary(changes: int, conflicts: int, *, has_extras: bool, is_done: bool) -> str:
    sentences = []
    if changes:
        sentences.append(f"{'Made' if is_done else 'Without --dry-run, this would make'} {counted(changes, 'change')}.")
    if has_extras:
        sentences.append("Add the extra ACLs and quotas to the file, or delete them with --prune.")
    left = f" {counted(conflicts, 'difference')} cannot be removed." if conflicts else ""
    return (" ".join(sentences) or "Nothing to change.") + left
