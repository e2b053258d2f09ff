"""Asks a registry whether a schema is compatible with a subject."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any, NamedTuple

from millstream.broker.client.errors import ClientError
from millstream.broker.client.registry import RegistryClient, RegistryRefused, quoted

_VERSION = re.compile(r"\{oldSchemaVersion: (\d+)\}(?=, \{oldSchema: )")
_LEVEL = re.compile(r"\{compatibility: '(\w+)'\}")


class Conflict(NamedTuple):
    """Why a registry refuses a schema. `version` and `level` are None if it does not say with what it compared it."""

    messages: Sequence[str]
    version: int | None = None
    level: str | None = None


def find_conflict(registry: RegistryClient, subject: str, request: Mapping[str, Any]) -> Conflict | None:
    """None if the subject would accept the schema in `request`. Raises ClientError."""
    path = f"/compatibility/subjects/{quoted(subject)}/versions"
    try:
        result = registry.ask("POST", f"{path}?verbose=true", request)
    except RegistryRefused as error:
        if error.code not in (HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED):
            raise
        result = None
    if result is not None:
        return None if result.get("is_compatible") is True else conflict_in(_messages(result))
    # Karapace, Redpanda and Apicurio 2 check only against one version at a time.
    level = level_of(registry, subject)
    versions = sorted(registry.get(f"/subjects/{quoted(subject)}/versions") or (), reverse=True)
    for version in versions if (level or "").endswith("_TRANSITIVE") else versions[:1]:
        result = registry.ask("POST", f"{path}/{version}?verbose=true", request)
        if result is None:
            raise ClientError(f"the schema registry at {registry.address} cannot check this schema")
        if result.get("is_compatible") is not True:
            return Conflict(_messages(result), version, level)
    if level is None and len(versions) > 1:
        raise ClientError(
            f"the schema is compatible with the latest version of {subject}, but the schema registry at "
            f"{registry.address} does not tell this user the compatibility level, so earlier versions may refuse it"
        )
    return None


def conflict_in(messages: Sequence[str]) -> Conflict:
    """Read the version and the level with which Confluent's messages end, and leave these parts out.

    The messages can also be one error, which has them as its details."""
    text = ", ".join(messages)
    version, levels = _VERSION.search(text), _LEVEL.findall(text)
    if version is None or not levels:
        return Conflict(messages)
    return Conflict([text[: version.start()].split("details: [", 1)[-1].rstrip(", ")], int(version[1]), levels[-1])


def level_of(registry: RegistryClient, subject: str) -> str | None:
    """The compatibility level that applies. None if the registry does not tell it to this user."""
    with suppress(RegistryRefused):
        config = registry.get(f"/config/{quoted(subject)}?defaultToGlobal=true") or registry.get("/config") or {}
        return config.get("compatibilityLevel")
    return None


def _messages(result: Mapping[str, Any]) -> list[str]:
    return [str(each) for each in result.get("messages") or ()]
