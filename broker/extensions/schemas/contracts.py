"""Data contracts: the metadata of a schema, and the rules that serializers apply.

The registry checks and stores them. A new version of a subject keeps those of the last one. The config of a subject can
add defaults for what a schema lacks, and overrides for what it has.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, Literal, TypedDict

import msgspec

from millstream.broker.schemas.errors import invalid_rules

# The property in a schema's metadata that can hold its version number.
VERSION_PROPERTY = "confluent:version"
NAME_LENGTH_MAX = 256
_NAME = re.compile(r"[^\W\d][\w-]*")
_MIGRATION_MODES = ("UPGRADE", "DOWNGRADE", "UPDOWN")
# Modes in which a rule can have one action for each direction.
_TWO_WAYS = ("UPDOWN", "WRITEREAD")
_RULE_LISTS = ("migrationRules", "domainRules", "encodingRules")

Metadata = Mapping[str, Any]
RuleSet = Mapping[str, Any]


class _Metadata(TypedDict, total=False):
    tags: dict[str, list[str]] | None
    properties: dict[str, str] | None
    sensitive: list[str] | None


class _Rule(TypedDict, total=False):
    name: str | None
    doc: str | None
    kind: Literal["TRANSFORM", "CONDITION"] | None
    mode: Literal["UPGRADE", "DOWNGRADE", "UPDOWN", "WRITE", "READ", "WRITEREAD"] | None
    type: str | None
    tags: list[str] | None
    params: dict[str, str] | None
    expr: str | None
    onSuccess: str | None
    onFailure: str | None
    disabled: bool | None


class _RuleSet(TypedDict, total=False):
    migrationRules: list[_Rule] | None
    domainRules: list[_Rule] | None
    encodingRules: list[_Rule] | None
    enableAt: str | None


def read_metadata(value: Any) -> Metadata | None:
    """Metadata from a request, without its empty parts. Raises msgspec.ValidationError."""
    found = msgspec.convert(_with_texts(value, "properties"), _Metadata | None)
    if found is None:
        return None
    parts = {
        "tags": {name: _sorted(tags) for name, tags in (found.get("tags") or {}).items()},
        "properties": found.get("properties"),
        "sensitive": _sorted(found.get("sensitive")),
    }
    return {name: part for name, part in parts.items() if part}


def read_rules(value: Any) -> RuleSet | None:
    """Rules from a request, with Confluent's default values. Raises msgspec.ValidationError or RegistryError 42210."""
    if isinstance(value, dict):
        lists = {kind: rules for kind, rules in value.items() if isinstance(rules, list)}
        value = value | {kind: [_with_texts(rule, "params") for rule in rules] for kind, rules in lists.items()}
    found: Any = msgspec.convert(value, _RuleSet | None)
    if found is None:
        return None
    parts: dict[str, Any] = {kind: [_with_defaults(rule) for rule in found.get(kind) or ()] for kind in _RULE_LISTS}
    _check(parts)
    parts["enableAt"] = found.get("enableAt")
    return {name: part for name, part in parts.items() if part}


def _with_texts(value: Any, key: str) -> Any:
    """`value`, in whose object under `key` numbers and booleans have become strings, as in Confluent's registry."""
    if not isinstance(value, dict) or not isinstance(value.get(key), dict):
        return value
    texts = {name: json.dumps(each) if isinstance(each, int | float) else each for name, each in value[key].items()}
    return {**value, key: texts}


def _with_defaults(rule: Mapping[str, Any]) -> dict[str, Any]:
    given = {"kind": "TRANSFORM", "mode": "WRITEREAD", **rule, "tags": _sorted(rule.get("tags"))}
    given["mode"] = given["mode"] or "WRITEREAD"
    return {name: value for name, value in given.items() if value}


def _sorted(names: Iterable[str] | None) -> list[str]:
    return sorted(set(names or ()))


def _check(parts: Mapping[str, Iterable[Mapping[str, Any]]]) -> None:
    names = set()
    for kind, rule in ((kind, rule) for kind, rules in parts.items() for rule in rules):
        name = rule.get("name", "")
        if len(name) > NAME_LENGTH_MAX or not _NAME.fullmatch(name):
            raise invalid_rules(f"{name!r} is not a valid name of a rule")
        if name in names:
            raise invalid_rules(f"two rules have the name {name}")
        names.add(name)
        if "type" not in rule:
            raise invalid_rules(f"the rule {name} has no type")
        if (rule["mode"] in _MIGRATION_MODES) != (kind == "migrationRules"):
            raise invalid_rules(f"the rule {name} cannot have the mode {rule['mode']} in {kind}")
        if rule["mode"] not in _TWO_WAYS and any("," in rule.get(key, "") for key in ("onSuccess", "onFailure")):
            raise invalid_rules(f"the rule {name} can have two actions only with the modes {' and '.join(_TWO_WAYS)}")


def merge_metadata(*parts: Metadata | None) -> Metadata | None:
    """Merge the metadata of schemas. Later parts replace equal names in earlier ones."""
    present = [part for part in parts if part is not None]
    if not present:
        return None
    merged = {name: _union(part.get(name) or {} for part in present) for name in ("tags", "properties")}
    sensitive = sorted({name for part in present for name in part.get("sensitive") or ()})
    return {name: part for name, part in (*merged.items(), ("sensitive", sensitive)) if part}


def _union(parts: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    return {name: value for part in parts for name, value in part.items()}


def merge_rules(*parts: RuleSet | None) -> RuleSet | None:
    """Merge rule sets. A rule replaces the rule with the same name in an earlier set."""
    present = [part for part in parts if part is not None]
    if not present:
        return None
    merged: dict[str, Any] = {}
    for part in present:
        for kind in _RULE_LISTS:
            rules = part.get(kind) or []
            names = {rule.get("name") for rule in rules}
            merged[kind] = [rule for rule in merged.get(kind, ()) if rule.get("name") not in names] + list(rules)
        merged["enableAt"] = part.get("enableAt") or merged.get("enableAt")
    return {name: part for name, part in merged.items() if part}


def version_property(metadata: Metadata | None) -> str | None:
    found: str | None = ((metadata or {}).get("properties") or {}).get(VERSION_PROPERTY)
    return found


def with_version(metadata: Metadata | None, version: int) -> Metadata:
    former = metadata or {}
    return {**former, "properties": {**(former.get("properties") or {}), VERSION_PROPERTY: str(version)}}
