"""Selects the groups that a command acts on: those named, or all consumer groups."""

from __future__ import annotations

from typing import Annotated, NamedTuple

import typer

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.groups import list_groups
from millstream.broker.text.topic_names import CONSUMER_OFFSETS
from millstream.broker.tools.cli.admin.coordinator_warnings import warn_if_incomplete
from millstream.broker.tools.cli.kafka_tools.invocation import imitated_tool

AllGroups = Annotated[bool, typer.Option("--all-groups", help="All consumer groups.")]

# The types and protocols of consumer groups. Before Kafka 4.0, the type is empty. Kafka Connect's groups have the type
# "classic", too, so the protocol is checked to exclude them.
_TYPES = ("", "classic", "consumer")
_PROTOCOLS = ("", "consumer")


class ChosenGroups(NamedTuple):
    """`is_complete` is false if all groups were asked for, and a coordinator is missing."""

    names: list[str]
    is_complete: bool = True

    def require_complete(self) -> None:
        require_complete(self.is_complete)


def require_complete(is_complete: bool) -> None:
    """Raises ClientError if groups may have been left out. Call it after the work on the others."""
    if not is_complete:
        raise ClientError("groups without a coordinator were left out: run this again when the cluster is healthy")


def is_consumer_group(group_type: str, protocol_type: str) -> bool:
    return group_type.lower() in _TYPES and protocol_type in _PROTOCOLS


def require_choice(names: list[str] | None, *, all_groups: bool) -> None:
    if bool(names) == all_groups:
        raise typer.BadParameter("name groups, or give --all-groups")


def chosen_groups(client: Client, names: list[str] | None, *, all_groups: bool) -> ChosenGroups:
    """The named groups, or with `all_groups` all consumer groups.

    Raises ClientError if there is none, except for kafka-consumer-groups."""
    require_choice(names, all_groups=all_groups)
    if names:
        return ChosenGroups(list(dict.fromkeys(names)))
    found = [
        group.group_id
        for group in list_groups(client)
        if is_consumer_group(group.group_type or "", group.protocol_type)
    ]
    is_complete = not warn_if_incomplete(client, CONSUMER_OFFSETS, "groups may be left out")
    if not found and not imitated_tool():
        raise ClientError("there are no consumer groups")
    return ChosenGroups(found, is_complete)
