"""Copies schemas from one registry to another, with their ids and versions.

Records contain the ids of their schemas, so the ids must stay. A registry accepts ids only in mode IMPORT, and does not
assign any itself meanwhile. So the mode says which registry is the copy. `end_import` makes it an ordinary one.

Both sides have Confluent's REST interface. This cluster's own registry is asked through its leader, and needs no
address.

A version that the source deletes permanently stays here. If the source uses its number again, the new schema gets
another version here. With a prefix, a topic's subject is copied under both names.
"""

from __future__ import annotations

import json
import random
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from typing import Any, Protocol
from urllib.parse import quote

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, check
from millstream.broker.client.registry import RegistryClient, RegistryRefused, read_answer
from millstream.broker.extensions.mirrors.sync.remarks import Skip
from millstream.broker.metadata import SCHEMAS
from millstream.broker.operations.mirror_settings import NO_REGISTRY, MirrorSettings
from millstream.broker.security.client_config import tls_context
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.messages.internal import SchemaRegistryRequest, SchemaRegistryResponse

# How many schemas one request lists. It is small, so that the response does not block the node's other clients for
# long.
PAGE_SCHEMAS = 100
# The search for subjects that a registry does not list ends after so many ids in a row that no subject has.
UNUSED_IDS_MAX = 250
ID_END = 2**31
# The fields of a schema that are copied besides its text. Confluent's registry derives the GUID from the others.
FIELDS = ("schemaType", "references", "metadata", "ruleSet", "guid")
# Settings that a registry may refuse. The others, such as the compatibility level, are then copied without them.
OPTIONAL_SETTINGS = ("validateRules", "aliasForDeks")
# How many schemas the message names when the target registry cannot be used because it has schemas of its own.
NAMED_MAX = 3
DEFAULT_CONTEXT = "."
# The URL-encoded subject prefix `:*:`, which selects all contexts.
EVERY_CONTEXT = "%3A*%3A"

# Subject and version.
Version = tuple[str, int]
Schema = Mapping[str, Any]
SubjectName = Callable[[str], str | None]


class Registry(Protocol):
    def ask(self, method: str, path: str, body: Any = None) -> Any:
        """Send a REST request, and return the decoded JSON response. None if the resource does not exist.

        Raises RegistryRefused, or ClientError if it does not answer."""


class OwnRegistry:
    """The registry of the cluster that `client` is connected to, with the permissions of a node."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        path, _, query = path.partition("?")
        data = b"" if body is None else json.dumps(body).encode()
        request = SchemaRegistryRequest(method=method, path=path, query=query, body=data)

        def send() -> SchemaRegistryResponse:
            leader = self._client.leader(SCHEMAS, 0)
            if PrivateApiKey.SCHEMA_REGISTRY not in leader.api_versions:
                raise ClientError(NO_REGISTRY)
            response = leader.send(request, SchemaRegistryResponse)
            check(response.error_code, response.error_message, about="the schema registry")
            return response

        response = self._client.retry(send)
        return read_answer(response.status, bytes(response.content), "this cluster", method, path)


class OtherRegistry(RegistryClient):
    """The registry at `schema.registry.url`, which can name several nodes. The first one that answers is enough.

    Their TLS certificates are checked with the same `ssl.*` settings as those of the brokers."""

    def __init__(self, settings: MirrorSettings) -> None:
        super().__init__(
            settings.schema_registry_url,
            timeout_s=settings.request_timeout_ms / 1000,
            tls=tls_context(settings.connection),
            login=settings.schema_registry_basic_auth_user_info,
        )


def registries_of(settings: MirrorSettings, own: Client) -> tuple[Registry, Registry]:
    """The registry from which a mirror copies schemas, and the one that gets them. `own` is its cluster."""
    here, there = OwnRegistry(own), OtherRegistry(settings)
    return (here, there) if settings.mirror_direction == "out" else (there, here)


def cluster_of(registry: Registry) -> str:
    """The id of the Kafka cluster that has the schemas. Empty if the registry does not say it. Raises ClientError."""
    registry.ask("GET", "/mode")  # raises an error if the address or the login is wrong
    try:
        return str(registry.ask("GET", "/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"])
    except (RegistryRefused, KeyError, TypeError):
        return ""


def copy_schemas(
    source: Registry,
    target: Registry,
    skip: Skip,
    *,
    may_begin: Callable[[], bool],
    also_as: SubjectName = lambda subject: None,
    kept: Collection[str] = (),
) -> None:
    """Copy the schemas that the target registry lacks.

    `may_begin` says whether the target may be switched to IMPORT mode. `also_as` gives an additional name under which a
    subject is copied, or None. Deletions are not repeated in the target's subjects in `kept`.

    Raises ClientError if a registry does not answer."""
    wanted, known = _read_schemas(source), _read_schemas(target)
    originals = _second_names({subject for subject, _ in wanted}, also_as)
    seconds = {subject: second for second, subject in originals.items()}
    wanted |= {
        (seconds[subject], number): {**schema, "subject": seconds[subject]}
        for (subject, number), schema in wanted.items()
        if subject in seconds
    }
    if not _begin_import(target, wanted, known, skip, may_begin):
        return
    _copy_config(source, target, "", skip)
    new_subjects = {subject for subject, _ in wanted} - {subject for subject, _ in known}
    ordered = _after_their_references(wanted)
    numbers = _numbers_there(ordered, wanted, known)
    for version in ordered:
        schema, there = wanted[version], (version[0], numbers[version])
        if there not in known or (known[there]["deleted"] and not schema["deleted"]):
            _register(target, there, _with_references(version, schema, numbers), skip)
    # Schemas that refer to others are deleted before them.
    for version in reversed(ordered):
        there = (version[0], numbers[version])
        if version[0] in kept and there in known:
            continue
        original = originals.get(version[0], version[0]), version[1]
        if wanted[version]["deleted"] and not known.get(there, {}).get("deleted") and _is_deleted(source, original):
            _ask(target, skip, "schema deletion", there, "DELETE", _path_of(there))
    for subject in sorted(new_subjects):
        _copy_config(source, target, originals.get(subject, subject), skip, there=subject)


def why_not_copyable(source: Registry, target: Registry) -> str:
    """Why the target cannot get the schemas that it lacks. Empty if it can, or lacks none. Raises ClientError."""
    known = _read_schemas(target)
    wanted = _read_schemas(source) if known else {}
    by_id = {(_context(subject), each["id"]): _meaning(each) for (subject, _), each in known.items()}
    if all(by_id.get((_context(subject), each["id"])) == _meaning(each) for (subject, _), each in wanted.items()):
        return ""
    return _about_own_schemas(wanted, known, [each for each in _scopes(wanted) if _mode(target, each) != "IMPORT"])


def topic_subjects(settings: MirrorSettings, topics: Collection[str]) -> SubjectName:
    """Returns a function that gives a topic's subject a second name with the mirror's prefix, or None.

    Serializers name a subject after its topic, so `east.orders` needs `east.orders-value`. Only the mirrored
    `topics` get one. Otherwise mirrors in both directions would add prefixes without end."""

    def second_name(subject: str) -> str | None:
        topic, _, part = subject.rpartition("-")
        is_of_mirrored_topic = part in ("key", "value") and not _context(subject) and topic in topics
        return settings.target_name(subject) if is_of_mirrored_topic and settings.mirror_topic_prefix else None

    return second_name


def _second_names(subjects: Collection[str], also_as: SubjectName) -> dict[str, str]:
    """Maps each additional name from `also_as` to its original subject, except names that are subjects already."""
    names = {also_as(subject): subject for subject in subjects}
    return {second: subject for second, subject in names.items() if second is not None and second not in subjects}


def copy_configs(
    source: Registry,
    target: Registry,
    skip: Skip,
    *,
    subjects_max: int | None = None,
    also_as: SubjectName = lambda subject: None,
    kept: Collection[str] = (),
) -> None:
    """Copy the compatibility levels of all subjects, or of some. They matter when the target accepts new schemas again.

    Nothing is copied to a context of the target that is not in IMPORT mode, nor to its subjects in `kept`."""
    subjects: list[str] = source.ask("GET", f"/subjects?subjectPrefix={EVERY_CONTEXT}") or []
    if subjects_max is not None and len(subjects) > subjects_max:
        subjects = random.sample(subjects, subjects_max)
    importing = {scope for scope in set(map(_context, subjects)) if _mode(target, scope) == "IMPORT"}
    for subject in sorted(subjects):
        if _context(subject) in importing and subject not in kept:
            _copy_config(source, target, subject, skip)
    for second, subject in _second_names(subjects, also_as).items():
        if "" in importing and second not in kept:
            _copy_config(source, target, subject, skip, there=second)


def is_importing(registry: Registry) -> bool:
    """Whether the registry is in IMPORT mode, in which it gets its schemas from another registry."""
    return _mode(registry, "") == "IMPORT"


def end_import(target: Registry) -> None:
    """Let the registry accept new schemas, and assign ids. Raises ClientError."""
    contexts = target.ask("GET", "/contexts") or []  # older registries have only the default one
    for scope in ("", *(f":{context}:" for context in contexts if context != DEFAULT_CONTEXT)):
        if _mode(target, scope) == "IMPORT":
            target.ask("PUT", _path("mode", scope), {"mode": "READWRITE"})


# --- reading ------------------------------------------------------------------------------------------------------


def missing_schemas(source: Registry, target: Registry) -> list[str]:
    """The schemas that the target does not have with the same id and subject. Raises ClientError."""
    known = {(subject, each["id"]): _meaning(each) for (subject, _), each in _read_schemas(target).items()}
    return [
        f"version {number} of {subject}"
        for (subject, number), each in sorted(_read_schemas(source).items())
        if known.get((subject, each["id"])) != _meaning(each)
    ]


def _meaning(schema: Schema) -> object:
    """The content of a schema without its formatting, in which registries differ."""
    text = str(schema.get("schema", ""))
    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        return "".join(text.split())


def _read_schemas(registry: Registry) -> dict[Version, dict[str, Any]]:
    """All schemas of all contexts. `deleted` says if a schema is soft-deleted: records can still refer to it."""
    try:
        found = _read_all(registry, "&deleted=true")
        if not found:
            return _read_by_subject(registry)
        visible = _read_all(registry, "")
    except (KeyError, TypeError):
        raise ClientError("a schema registry has answered with something else than schemas") from None
    return {version: {**schema, "deleted": version not in visible} for version, schema in found.items()}


def _read_all(registry: Registry, parameters: str) -> dict[Version, Schema]:
    """List all schemas, page by page.

    Empty if the registry cannot list them, such as that of Redpanda, or does not know contexts."""
    found: dict[Version, Schema] = {}
    while True:
        page = registry.ask(
            "GET", f"/schemas?subjectPrefix={EVERY_CONTEXT}&offset={len(found)}&limit={PAGE_SCHEMAS}{parameters}"
        )
        count = len(found)
        found |= {(schema["subject"], schema["version"]): schema for schema in page or ()}
        if len(found) == count:
            return found


def _read_by_subject(registry: Registry) -> dict[Version, dict[str, Any]]:
    subjects, may_be_cut = _list_subjects(registry)
    found = _read_subjects(registry, subjects)
    if may_be_cut:
        ids = {schema["id"] for schema in found.values()}
        highest = max(ids, default=0)
        for numbers in (range(highest, 0, -1), range(highest + 1, ID_END)):
            others = _subjects_of_ids(registry, (each for each in numbers if each not in ids))
            found |= _read_subjects(registry, set(others).difference(subjects))
    return found


def _list_subjects(registry: Registry) -> tuple[Collection[str], bool]:
    """The subjects, and whether the list may be cut, because it is long and the registry has no pages.

    Apicurio 2 ignores `offset` and `limit`, and ends the list after 1,000 subjects without a sign."""
    subjects: dict[str, None] = {}
    while page := registry.ask("GET", f"/subjects?deleted=true&offset={len(subjects)}&limit={PAGE_SCHEMAS}"):
        if subjects.keys() >= set(page):
            return subjects, len(subjects) >= PAGE_SCHEMAS
        subjects |= dict.fromkeys(page)
    return subjects, False


def _subjects_of_ids(registry: Registry, numbers: Iterable[int]) -> Iterator[str]:
    unused = 0
    for number in numbers:
        versions = registry.ask("GET", f"/schemas/ids/{number}/versions") or ()
        yield from (each["subject"] for each in versions)
        if (unused := 0 if versions else unused + 1) >= UNUSED_IDS_MAX:
            return


def _read_subjects(registry: Registry, subjects: Iterable[str]) -> dict[Version, dict[str, Any]]:
    found = {}
    for subject in subjects:
        path = f"{_path('subjects', subject)}/versions"
        visible = registry.ask("GET", path) or ()
        for version in registry.ask("GET", f"{path}?deleted=true") or ():
            schema = registry.ask("GET", f"{path}/{version}?deleted=true")
            if schema is not None:
                found[subject, version] = {**schema, "deleted": version not in visible}
    return found


def _is_deleted(registry: Registry, version: Version) -> bool:
    """Whether this version is really deleted.

    Absence from the list of schemas is no proof, because paging skips an entry if another is deleted meanwhile."""
    found = registry.ask("GET", _path_of(version))
    # The registry may answer with a subject of the same name in another context, which is a different subject.
    return found is None or found["subject"] != version[0]


def _after_their_references(schemas: Mapping[Version, Schema]) -> list[Version]:
    """The versions in an order in which they can be registered.

    A schema can only be registered after those that it refers to."""
    by_id = sorted(schemas, key=lambda version: (schemas[version]["id"], version))
    references = {version: _references(version, schemas[version]) for version in by_id}
    try:
        return [version for version in TopologicalSorter(references).static_order() if version in schemas]
    except CycleError:  # the references form a cycle: the target will refuse those schemas, which is reported
        return by_id


def _references(version: Version, schema: Schema) -> list[Version]:
    context = _context(version[0])
    return [
        (each["subject"] if _context(each["subject"]) else context + each["subject"], each["version"])
        for each in schema.get("references") or ()
    ]


def _numbers_there(
    ordered: Iterable[Version], wanted: Mapping[Version, Schema], known: Mapping[Version, Schema]
) -> dict[Version, int]:
    """The version that each schema has at the target, or will get.

    The version differs from the source's if the source permanently deleted a schema and reused its version number. The
    target keeps the old schema, because records can still have its id."""
    by_id = {(subject, schema["id"]): number for (subject, number), schema in known.items()}
    numbers, last = {}, dict[str, int]()
    for subject, number in sorted({*wanted, *known}):
        last[subject] = number
    for version in ordered:
        subject, schema_id = version[0], wanted[version]["id"]
        numbers[version] = version[1]
        if version in known and known[version]["id"] != schema_id:
            if (subject, schema_id) not in by_id:
                last[subject] += 1
                by_id[subject, schema_id] = last[subject]
            numbers[version] = by_id[subject, schema_id]
    return numbers


def _with_references(version: Version, schema: Schema, numbers: Mapping[Version, int]) -> Schema:
    """The schema with the versions that the references have at the target."""
    references = schema.get("references") or ()
    changed = [
        {**each, "version": numbers.get(referenced, each["version"])}
        for each, referenced in zip(references, _references(version, schema), strict=True)
    ]
    return {**schema, "references": changed}


# --- the mode -----------------------------------------------------------------------------------------------------


def _context(subject: str) -> str:
    """The prefix of the subject's context, such as `:.orders:`. Empty for the default one."""
    return subject[: subject.index(":", 1) + 1] if subject.startswith(":.") and ":" in subject[1:] else ""


def _scopes(schemas: Iterable[Version]) -> list[str]:
    return sorted({"", *(_context(subject) for subject, _ in schemas)})


def _mode(registry: Registry, scope: str) -> str:
    found = registry.ask("GET", f"{_path('mode', scope)}?defaultToGlobal=true")
    return "" if found is None else str(found["mode"])


def _begin_import(
    target: Registry,
    wanted: Mapping[Version, Schema],
    known: Mapping[Version, Schema],
    skip: Skip,
    may_begin: Callable[[], bool],
) -> bool:
    """Switch the target to IMPORT mode if necessary. Returns whether it now accepts schemas with given ids.

    A target with schemas of its own is not switched, because their ids could collide with the source's."""
    scopes = [scope for scope in _scopes(wanted) if _mode(target, scope) != "IMPORT"]
    if not scopes:
        return True
    if not may_begin():
        missing = len(wanted.keys() - known.keys())
        if missing:
            skip("schemas", f"{missing} versions", "the registry that they are copied to accepts new schemas itself")
        return False
    if why := _about_own_schemas(wanted, known, scopes):
        skip("schemas", "all", why)
        return False
    for scope in scopes:
        try:
            target.ask("PUT", f"{_path('mode', scope)}?force=true", {"mode": "IMPORT"})
        except RegistryRefused as error:
            skip("schemas", "all", f"the registry does not accept ids (mode IMPORT): {error}")
            return False
    return True


def _about_own_schemas(wanted: Mapping[Version, Schema], known: Mapping[Version, Schema], scopes: list[str]) -> str:
    """A sentence about the target's schemas in `scopes` that are not the source's. Empty if there are none."""
    own = [
        version
        for version, schema in known.items()
        if _context(version[0]) in scopes
        and not schema["deleted"]
        and (schema["id"] != wanted.get(version, {}).get("id") or _meaning(schema) != _meaning(wanted[version]))
    ]
    if not own:
        return ""
    names = ", ".join("version {1} of {0}".format(*version) for version in sorted(own)[:NAMED_MAX])
    return (
        f"the registry that they are copied to has {len(own)} schemas of its own ({names}). Their ids could be the "
        "same. Delete them there permanently, or copy to an empty registry"
    )


# --- writing ------------------------------------------------------------------------------------------------------


def _register(target: Registry, version: Version, schema: Schema, skip: Skip) -> None:
    body = {"id": schema["id"], "version": version[1], "schema": schema["schema"]}
    body |= {name: schema[name] for name in FIELDS if schema.get(name) not in (None, [])}
    answer = _ask(target, skip, "schema", version, "POST", f"{_path('subjects', version[0])}/versions", body)
    if answer is not None and answer.get("id") != schema["id"]:
        why = f"the registry has given it the id {answer.get('id')}, and records have the id {schema['id']}"
        skip("schema", "version {1} of {0}".format(*version), why)
    elif answer is not None and "guid" in body and answer.get("guid", body["guid"]) != body["guid"]:
        why = f"the registry has given it the GUID {answer['guid']}, and records can have the GUID {body['guid']}"
        skip("schema", "version {1} of {0}".format(*version), why)


def _ask(target: Registry, skip: Skip, kind: str, version: Version, method: str, path: str, body: Any = None) -> Any:
    try:
        return target.ask(method, path, body)
    except RegistryRefused as error:
        skip(kind, "version {1} of {0}".format(*version), str(error))
        return None


def _copy_config(source: Registry, target: Registry, subject: str, skip: Skip, *, there: str | None = None) -> None:
    """Copy the settings of one subject.

    An empty `subject` means the global settings. `there` is the subject's name at the target, if that differs."""
    path = _path("config", subject if there is None else there)
    config, known = source.ask("GET", _path("config", subject)), target.ask("GET", path)
    if config is None or config == known:
        return
    # Responses call the field `compatibilityLevel`, but requests must call it `compatibility`.
    changes = {"compatibility" if name == "compatibilityLevel" else name: value for name, value in config.items()}
    try:
        target.ask("PUT", path, changes)
    except RegistryRefused as error:
        skip("schema setting", subject or "of all subjects", str(error))
        others = {name: value for name, value in changes.items() if name not in OPTIONAL_SETTINGS}
        if others != changes and any(
            (known or {}).get(name) != config[name] for name in config.keys() - OPTIONAL_SETTINGS
        ):
            with suppress(RegistryRefused):
                target.ask("PUT", path, others)


def _path_of(version: Version) -> str:
    return "{}/versions/{}".format(_path("subjects", version[0]), version[1])


def _path(kind: str, name: str) -> str:
    return f"/{kind}/{quote(name, safe='')}" if name else f"/{kind}"
