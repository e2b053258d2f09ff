"""Describes a running cluster as a set-up file, for `millstream export`.

Applying the result changes nothing in this cluster, and gives an empty cluster the same export. Everything is sorted
by name. Nothing is left out silently: what the user may not read, or a file cannot express, is an error.

Records, the settings of brokers, and the topics that brokers, registries and mirrors create themselves are no part of a
set-up. Passwords cannot be read, so the file names an environment variable for each.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from millstream.broker.client.acls import EVERYTHING, describe_entries, row_of
from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, ignoring
from millstream.broker.client.mirrors import MirrorStatus, describe_mirrors
from millstream.broker.client.quotas import Entity, describe_quotas
from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.users import describe_users
from millstream.broker.operations.acl_mistakes import host_mistake, name_mistake, principal_mistake
from millstream.broker.security import SCRAM_MECHANISMS, AclEffect, AclFilter, PatternType, Resource
from millstream.broker.setup.description import SetupError
from millstream.broker.setup.exported_schemas import exported_schemas, require_no_registry
from millstream.broker.setup.exported_topics import exported_groups, exported_topics
from millstream.broker.setup.reader import ACL_RESOURCES, DEFAULT_ENTITY, QUOTA_ENTITIES, setup_of
from millstream.broker.setup.yaml_text import AsWritten, Variable, yaml_text
from millstream.broker.setup.yaml_tree import parse_tree
from millstream.broker.text.mirror_secrets import is_secret
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.api_keys import PrivateApiKey

# The length of the suffix that tells two passwords apart whose variables would have the same name.
SUFFIX_CHARACTERS = 6


class Section(StrEnum):
    """The sections of a set-up file, in the order of an export."""

    TOPICS = "topics"
    GROUPS = "groups"
    SCHEMAS = "schemas"
    USERS = "users"
    ACLS = "acls"
    QUOTAS = "quotas"
    MIRRORS = "mirrors"


@dataclass(slots=True)
class Export:
    """`variables` are the environment variables that `apply` needs for the passwords of `text`."""

    text: str = ""
    variables: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def export_setup(client: Client, registry: RegistryClient | None, *, without: Collection[Section] = ()) -> Export:
    """Raises ClientError if a section cannot be exported whole."""
    export, passwords = Export(), list[Variable]()
    readers: dict[Section, Callable[[], Any]] = {
        Section.TOPICS: lambda: exported_topics(client, export.notes),
        Section.GROUPS: lambda: exported_groups(client),
        Section.SCHEMAS: lambda: require_no_registry(client) if registry is None else exported_schemas(registry),
        Section.USERS: lambda: _users(client, passwords),
        Section.ACLS: lambda: _acls(client),
        Section.QUOTAS: lambda: _quotas(client),
        Section.MIRRORS: lambda: _mirrors(client, passwords),
    }
    client.retry(client.any)  # an unreachable cluster is no fault of a section
    document = {}
    for section in Section:
        if section in without:
            continue
        try:
            entries = readers[section]()
        except (ClientError, KafkaError) as error:
            raise _refusal(section, error) from None
        if entries:
            document[section.value] = entries
    _name_apart(passwords)
    export.variables = [variable.name for variable in passwords]
    export.text = yaml_text(document or {Section.TOPICS.value: {}})
    _require_readable(export)
    return export


def _refusal(section: Section, error: Exception) -> ClientError:
    return ClientError(f"cannot export the {section}: {error}. To leave them out, add --without {section}")


def _require_readable(export: Export) -> None:
    """The reader has the rules and limits of a set-up file, so it decides whether this one can be applied."""
    try:
        setup_of(parse_tree(export.text, "the export"), dict.fromkeys(export.variables, "password"))
    except SetupError as error:
        lines = export.text.splitlines()[: error.place.line]
        headings = [line.removesuffix(":") for line in lines if line.removesuffix(":") in tuple(Section)]
        if not headings:
            raise ClientError(f"{error}. Export some sections by themselves, with --without for the others") from None
        raise _refusal(Section(headings[-1]), ClientError(f"no set-up file can have this: {error.sentence}")) from None


# --- passwords -----------------------------------------------------------------------------------------------------


def _password(passwords: list[Variable], *words: str) -> Variable:
    name = re.sub(r"[^A-Z0-9]+", "_", " ".join(words).upper())
    passwords.append(Variable(f"_{name}" if name[0].isdigit() else name, owner="\n".join(words)))
    return passwords[-1]


def _name_apart(passwords: Collection[Variable]) -> None:
    """Users such as `a-b` and `a.b` must not get the same password."""
    counts = Counter(variable.name for variable in passwords)
    for variable in passwords:
        if counts[variable.name] > 1:
            variable.name += f"_{hashlib.sha256(variable.owner.encode()).hexdigest()[:SUFFIX_CHARACTERS].upper()}"


def _users(client: Client, passwords: list[Variable]) -> dict[str, Any]:
    users: dict[str, Any] = {}
    for name, mechanisms in describe_users(client).items():
        users[name] = {"password": _password(passwords, name, "password")}
        if set(mechanisms) != set(SCRAM_MECHANISMS):
            users[name]["mechanisms"] = sorted(mechanisms)
    return users


# --- ACLs and quotas -----------------------------------------------------------------------------------------------


def _acls(client: Client) -> list[dict[str, Any]]:
    """One entry for each principal, host and resource, with all of its operations."""
    acls: list[AclFilter] = []
    with ignoring(ErrorCode.SECURITY_DISABLED):
        acls = describe_entries(client, EVERYTHING)
    entries: dict[tuple[str, ...], dict[str, Any]] = {}
    for acl in acls:
        row = row_of(acl)
        key = tuple(row[part] for part in ("principal", "permission", "resource", "name", "pattern", "host"))
        if key not in entries:
            entries[key] = _acl_entry(acl)
        entries[key]["operations"] = sorted([*entries[key]["operations"], row["operation"]])
    return [entries[key] for key in sorted(entries)]


def _acl_entry(acl: AclFilter) -> dict[str, Any]:
    """An entry without operations. What `apply` would refuse as a likely mistake is marked as meant."""
    row, keys = row_of(acl), {resource: key for key, resource in ACL_RESOURCES.items()}
    if acl.resource != Resource.CLUSTER and acl.resource not in keys:
        raise ClientError(f"no set-up file can have an ACL for the resource type {row['resource']}")
    resource, pattern, effect = Resource(acl.resource), PatternType(acl.pattern), AclEffect(acl.effect)
    principal, name, host = row["principal"], row["name"], row["host"]
    entry: dict[str, Any] = {row["permission"]: _marked(principal, principal_mistake(principal, effect))}
    entry["operations"] = []
    if resource is Resource.CLUSTER:
        entry["cluster"] = True
    else:
        entry[keys[resource]] = _marked(name, name_mistake(resource, pattern, name, effect))
    if pattern is not PatternType.LITERAL:
        entry["pattern"] = row["pattern"]
    if host != "*":
        entry["hosts"] = _marked(host, host_mistake(host))
    return entry


def _marked(text: str, is_unusual: object) -> str:
    return AsWritten(text) if is_unusual else text


def _quotas(client: Client) -> list[dict[str, Any]]:
    entries = []
    for entity, values in describe_quotas(client).items():
        rates = {key: int(rate) if rate.is_integer() else rate for key, rate in sorted(values.items())}
        entries.append(_quota_names(entity) | rates)
    return sorted(entries, key=lambda entry: [entry.get(key, "") for key in QUOTA_ENTITIES])


def _quota_names(entity: Entity) -> dict[str, Any]:
    names, given = {}, dict(entity)
    if DEFAULT_ENTITY in given.values():
        raise ClientError(f"a quota is for the name {DEFAULT_ENTITY}, which means the default in a set-up file")
    for key, kind in QUOTA_ENTITIES.items():
        if kind in given:
            name = given[kind]
            names[key] = DEFAULT_ENTITY if name is None else _marked(name, name == "*" or name.startswith("User:"))
    return names


# --- mirrors -------------------------------------------------------------------------------------------------------


def _mirrors(client: Client, passwords: list[Variable]) -> dict[str, Any]:
    if PrivateApiKey.MIRRORS not in client.any().api_versions:
        return {}
    mirrors = sorted(describe_mirrors(client), key=lambda mirror: mirror.name)
    return {mirror.name: _mirror_entry(mirror, passwords) for mirror in mirrors}


def _mirror_entry(mirror: MirrorStatus, passwords: list[Variable]) -> Mapping[str, Any]:
    settings: dict[str, Any] = dict(sorted(mirror.settings.items()))
    settings.pop("mirror.direction", None)
    entry = {"to" if mirror.is_outgoing else "from": settings.pop("bootstrap.servers")}
    if mirror.is_outgoing and settings.get("mirror.merge") == "true":
        entry["merge"] = bool(settings.pop("mirror.merge"))
    if "topics.include" in settings:
        entry["topics"] = settings.pop("topics.include")
    for name in filter(is_secret, settings):
        settings[name] = _password(passwords, "mirror", mirror.name, name)
    return entry | ({"settings": settings} if settings else {})
