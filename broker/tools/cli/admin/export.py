"""`millstream export`: prints a running cluster as a set-up file."""

from __future__ import annotations

import sys
from typing import Annotated

import typer

from millstream.broker.client.client import Client
from millstream.broker.setup.exporting import Section, export_setup
from millstream.broker.text.topic_names import name_some
from millstream.broker.tools.cli.options import SchemaRegistry
from millstream.broker.tools.cli.output import say
from millstream.broker.tools.cli.records.registry_client import registry_of


def export(
    client: Client,
    without: Annotated[
        list[Section] | None,
        typer.Option("--without", help="Leave this section out, for example if you may not read it. Can be repeated."),
    ] = None,
    schema_registry: SchemaRegistry = None,
) -> None:
    """Print the topics, settings, schemas, users, ACLs, quotas and mirrors of a cluster as a set-up file.

    `millstream apply` gives another cluster the same shape. Passwords become environment variables, and records are
    left out. Everything is sorted, so two exports can be compared. If you may not read something, the command fails,
    and prints no file.

    \b
    Examples:
      millstream export > setup.yaml
      millstream export --schema-registry http://127.0.0.1:8081 > setup.yaml
      millstream export --without users --without acls
    """
    registry = registry_of(client, schema_registry) if schema_registry else None
    exported = export_setup(client, registry, without=without or ())
    sys.stdout.flush()
    sys.stdout.buffer.write(exported.text.encode())  # a set-up file is UTF-8, whatever the terminal uses
    sys.stdout.buffer.flush()
    say(*exported.notes)
    if exported.variables:
        say(f"Before you apply the file, put the passwords into these variables: {name_some(exported.variables)}.")
