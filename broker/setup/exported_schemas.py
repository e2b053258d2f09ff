"""The section `schemas` of an export: every version of each subject, and the subject's own compatibility level.

A file has no ids and no numbers of versions, because the registry that gets it assigns them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, UnknownTopic
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.registry import RegistryClient, quoted
from millstream.broker.text.topic_names import SCHEMAS

_EVERY_CONTEXT = ":*:"


def require_no_registry(client: Client) -> None:
    """Raises ClientError if a registry has stored something in this cluster."""
    try:
        partitions = [(SCHEMAS, index) for index in client.partitions(SCHEMAS)]
    except UnknownTopic:
        return
    if any(end_offsets(client, partitions).values()):
        raise ClientError("the cluster has a schema registry. Give its address with --schema-registry URL")


def exported_schemas(registry: RegistryClient) -> dict[str, Any]:
    """Raises ClientError."""
    # A registry without contexts takes the prefix literally.
    names = {*registry.get("/subjects"), *(registry.get(f"/subjects?subjectPrefix={_EVERY_CONTEXT}") or ())}
    numbers = {name: sorted(_get(registry, f"/subjects/{quoted(name)}/versions")) for name in sorted(names)}
    entries: dict[str, Any] = {}
    for name, versions in numbers.items():
        answers = [_get(registry, f"/subjects/{quoted(name)}/versions/{number}") for number in versions]
        *earlier, entry = [_version(name, answer, numbers) for answer in answers]
        if level := (registry.get(f"/config/{quoted(name)}") or {}).get("compatibilityLevel"):
            entry["compatibility"] = level.lower()
        if earlier:
            entry["earlier_versions"] = earlier
        entries[name] = entry
    return entries


def _get(registry: RegistryClient, path: str) -> Any:
    answer = registry.get(path)
    if answer is None:
        raise ClientError("a schema was deleted during the export. Run it again")
    return answer


def _version(subject: str, answer: Mapping[str, Any], numbers: Mapping[str, Sequence[int]]) -> dict[str, Any]:
    if answer.get("metadata") or answer.get("ruleSet"):
        raise ClientError(f"subject {subject} has metadata or rules, which no set-up file can have")
    entry = {"type": answer.get("schemaType", "AVRO").lower(), "schema": answer["schema"]}
    references = {}
    for reference in answer.get("references") or ():
        referred, version = reference["subject"], reference["version"]
        if version not in numbers.get(referred, ()):
            raise ClientError(f"subject {subject} refers to version {version} of {referred}, which is not listed")
        references[reference["name"]] = referred
        if version != numbers[referred][-1]:
            references[reference["name"]] = {"subject": referred, "version": numbers[referred].index(version) + 1}
    return entry | ({"references": references} if references else {})
