"""Registers schemas, finds registered ones, and checks compatibility.

These functions only read the state. They return records and a response.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from millstream.broker.extensions.schemas import records
from millstream.broker.extensions.schemas.contracts import (
    merge_metadata,
    merge_rules,
    read_metadata,
    read_rules,
    version_property,
    with_version,
)
from millstream.broker.extensions.schemas.errors import (
    RegistryError,
    incompatible_schema,
    invalid_schema,
    invalid_subject,
    not_permitted,
    schema_not_found,
    subject_not_found,
)
from millstream.broker.extensions.schemas.parsing import ParsedSchema, is_same, parse, problems
from millstream.broker.extensions.schemas.records import AVRO, RegistryRecord, StoredSchema, new_schema
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.extensions.schemas.subjects import DEFAULT_CONTEXT, context_of, is_valid, prefix_of, qualified

# Placeholders: the id of an unregistered schema, a version that the client did not choose, and the latest version.
NO_ID, NO_VERSION, LATEST = -1, 0, -1
# The settings of a subject that add metadata or rules to its new schemas.
ADDITIONS = {"defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"}
# Parts of a request that change the text of the schema.
_TAG_CHANGES = ("schemaTagsToAdd", "schemaTagsToRemove", "propagateSchemaTags")
SCHEMA_IN_ERRORS_MAX = 10_000
INT_MAX = 2**31 - 1


@dataclass(slots=True)
class Outcome:
    """The result of a request. `records` are to be appended before the client gets the `response`."""

    response: Any
    records: list[RegistryRecord] = field(default_factory=list)


def register(
    state: RegistryState, subject: str, requested: StoredSchema, *, normalize: bool, force: bool = False
) -> Outcome:
    """Register a schema.

    The response is the schema with its id and version. `force`: it need not be compatible with earlier ones."""
    if not is_valid(subject):
        raise invalid_subject(subject)
    normalize = normalize or bool(state.config_for(subject).get("normalize"))
    requested = _with_versions(state, requested)
    mode = state.mode_for(subject)
    imports = mode in ("IMPORT", "FORWARD")
    previous = state.versions(subject)
    next_version = max(state.subjects.get(subject, {0: None})) + 1
    has_additions = bool(state.config_for(subject).keys() & ADDITIONS)
    existing = None if has_additions else _find(state, requested, normalize=normalize)
    if existing is None and not imports:
        inherited = _with_inherited(state, requested, previous, next_version)
        if has_additions or inherited != requested:
            existing = _find(state, inherited, normalize=normalize)
        requested = inherited
    if existing is not None and requested.id in (NO_ID, existing.id) and requested.version <= NO_VERSION:
        return Outcome(existing)
    _check_mode(subject, requested, mode)
    version = requested.version if requested.version > NO_VERSION else next_version
    if version != next_version and not imports:
        raise invalid_schema("Version is not one more than previous version")
    parsed = parse(state, requested, is_new=not imports, normalize=normalize)
    if not imports and not force:
        messages = compatibility_problems(state, subject, parsed, requested, previous)
        if messages:
            raise incompatible_schema(subject, messages)
    schema = _canonical(replace(requested, version=version), parsed, normalize=normalize)
    schema = replace(schema, id=_choose_id(state, schema, requested.id))
    written = []
    context = context_of(subject)
    if context != DEFAULT_CONTEXT and context not in state.contexts:
        written.append(records.context_record(context))
    # A deleted version of the same schema is not needed any more, unless another schema refers to it.
    written += [
        records.removal_record(each)
        for each in state.versions(subject, deleted=True)
        if each.deleted and each.id == schema.id and each.version < version and not referring(state, each)
    ]
    return Outcome(schema, [*written, records.schema_record(schema)])


def look_up(
    state: RegistryState, subject: str, requested: StoredSchema, *, normalize: bool, deleted: bool
) -> StoredSchema:
    """The version of the subject that has this schema. Raises RegistryError 40401 or 40403."""
    normalize = normalize or bool(state.config_for(subject).get("normalize"))
    if not state.versions(subject, deleted=deleted):
        parse(state, _with_versions(state, requested))
        raise subject_not_found(subject)
    requested = _with_versions(state, requested)
    found = _find(state, requested, normalize=normalize, deleted=deleted)
    if found is None:
        # A client may have sent the schema without metadata and rules, and the registry then added inherited ones
        # before storing it. Add them here, too, and search again.
        inherited = _with_inherited(state, requested, state.versions(subject))
        found = _find(state, inherited, normalize=normalize, deleted=deleted)
    if found is None:
        raise schema_not_found()
    return found


def _with_versions(state: RegistryState, requested: StoredSchema) -> StoredSchema:
    """`requested`, with each reference to the latest version of a subject replaced by that version's number."""
    references = []
    for each in requested.references:
        latest = state.latest(qualified(each.subject, requested.subject)) if each.version == LATEST else None
        references.append(each if latest is None else each._replace(version=latest.version))
    return replace(requested, references=tuple(references))


def _find(
    state: RegistryState, requested: StoredSchema, *, normalize: bool, deleted: bool = False
) -> StoredSchema | None:
    """The newest version of the subject that has this schema."""
    versions = state.versions(requested.subject, deleted=deleted)[::-1]
    if not requested.text.strip():
        return None
    parsed = parse(state, requested, normalize=normalize)
    digest = _canonical(requested, parsed, normalize=normalize).digest
    for each in versions:
        if each.digest == digest:
            return each
    for each in versions:
        if _fits(requested, each) and is_same(state, parsed, each, normalize=normalize):
            return each
    return None


def _fits(requested: StoredSchema, stored: StoredSchema) -> bool:
    """Whether two schemas have the same references, metadata and rules. Their texts are not compared.

    `requested` may leave out the references, and either schema may lack the property `confluent:version`."""
    metadata, number = requested.metadata, str(stored.version)
    if version_property(metadata) is None and version_property(stored.metadata) is not None:
        metadata = with_version(metadata, stored.version)
    has_number = version_property(metadata) == number and version_property(stored.metadata) is None
    former = with_version(stored.metadata, stored.version) if has_number else stored.metadata
    return (
        requested.references in (stored.references, ())
        and merge_metadata(metadata) == merge_metadata(former)
        and merge_rules(requested.rule_set) == merge_rules(stored.rule_set)
    )


def _check_mode(subject: str, requested: StoredSchema, mode: str) -> None:
    where = f"Subject {subject} in context {prefix_of(context_of(subject))}"
    if mode.startswith("READONLY"):
        raise not_permitted(f"{where} is in read-only mode")
    if requested.id != NO_ID and mode not in ("IMPORT", "FORWARD"):
        raise not_permitted(f"{where} is not in import mode")
    if requested.id == NO_ID and mode != "READWRITE":
        raise not_permitted(f"{where} is not in read-write mode")


def _with_inherited(
    state: RegistryState, requested: StoredSchema, previous: Sequence[StoredSchema], version: int | None = None
) -> StoredSchema:
    """The requested schema, completed from the last version of its subject.

    The config of the subject adds metadata and rules.

    `version` is the number that the new version gets."""
    former = previous[-1] if previous else None
    if not requested.text.strip():
        if former is None:
            raise invalid_schema("Empty schema")
        requested = replace(requested, text=former.text, type=former.type, references=former.references)
    metadata, rule_set = requested.metadata, requested.rule_set
    if former is not None:
        metadata = former.metadata if metadata is None else metadata
        rule_set = former.rule_set if rule_set is None else rule_set
    config = state.config_for(requested.subject)
    metadata = merge_metadata(config.get("defaultMetadata"), metadata, config.get("overrideMetadata"))
    rule_set = merge_rules(config.get("defaultRuleSet"), rule_set, config.get("overrideRuleSet"))
    if version is not None and (requested.version != NO_VERSION or version_property(metadata) is not None):
        metadata = with_version(metadata, version)
    return replace(requested, metadata=metadata, rule_set=rule_set)


def _canonical(requested: StoredSchema, parsed: ParsedSchema, *, normalize: bool) -> StoredSchema:
    references = requested.references
    return new_schema(
        subject=requested.subject,
        version=requested.version,
        id=requested.id,
        type=requested.type,
        text=parsed.text,
        references=tuple(sorted(set(references))) if normalize else references,
        metadata=requested.metadata,
        rule_set=requested.rule_set,
    )


def _choose_id(state: RegistryState, schema: StoredSchema, requested_id: int) -> int:
    context = context_of(schema.subject)
    if requested_id == NO_ID:
        known = state.id_of(context, schema.digest)
        return known if known is not None else state.highest_ids.get(context, 0) + 1
    others = state.with_id(context, requested_id)
    if others and others[0].digest != schema.digest:
        raise not_permitted(
            f"Overwrite new schema with id {requested_id} in context {prefix_of(context)} is not permitted."
        )
    return requested_id


def referring(state: RegistryState, schema: StoredSchema, *, deleted: bool = True) -> list[StoredSchema]:
    """The schemas that refer to this version. `deleted` includes those that are soft-deleted."""
    return [
        each
        for each in state.all_schemas()
        if (deleted or not each.deleted) and any(_refers_to(each, reference, schema) for reference in each.references)
    ]


def _refers_to(referrer: StoredSchema, reference: records.Reference, schema: StoredSchema) -> bool:
    is_version = reference.version == schema.version
    return is_version and qualified(reference.subject, referrer.subject) == schema.subject


# --- compatibility -------------------------------------------------------------------------------------------------


def check(
    state: RegistryState, subject: str, requested: StoredSchema, previous: Sequence[StoredSchema], *, normalize: bool
) -> list[str]:
    """Messages that say why `requested` is incompatible with `previous`, under the subject's compatibility level."""
    if not requested.text.strip():
        raise invalid_schema("Empty schema")
    normalize = normalize or bool(state.config_for(subject).get("normalize"))
    requested = _with_versions(state, requested)
    parsed = parse(state, requested, is_new=True, normalize=normalize)
    return compatibility_problems(state, subject, parsed, requested, previous)


def compatibility_problems(
    state: RegistryState,
    subject: str,
    parsed: ParsedSchema,
    requested: StoredSchema,
    previous: Sequence[StoredSchema],
) -> list[str]:
    config = state.config_for(subject)
    level: str = config["compatibilityLevel"]
    group = config.get("compatibilityGroup")
    if group:
        previous = [each for each in previous if _property(each, group) == _property(requested, group)]
    if level == "NONE":
        return []
    for former in reversed(previous if level.endswith("_TRANSITIVE") else previous[-1:]):
        found = []
        try:
            old = parse(state, former)
        except RegistryError as error:
            return [f"version {former.version} cannot be compared: {error}"]
        if level.startswith(("FORWARD", "FULL")):
            found += problems(old, parsed, ("old", "new"))
        if level.startswith(("BACKWARD", "FULL")):
            found += problems(parsed, old, ("new", "old"))
        if found:
            text = former.text[:SCHEMA_IN_ERRORS_MAX]
            return [
                *dict.fromkeys(found),
                f"{{oldSchemaVersion: {former.version}}}",
                f"{{oldSchema: '{text}'}}",
                f"{{compatibility: '{level}'}}",
            ]
    return []


def _property(schema: StoredSchema, name: str) -> Any:
    return ((schema.metadata or {}).get("properties") or {}).get(name)


def requested_schema(subject: str, request: Mapping[str, Any]) -> StoredSchema:
    """The schema in the body of a request.

    Raises RegistryError, KeyError, TypeError, ValueError or msgspec.ValidationError."""
    for name in _TAG_CHANGES:
        if request.get(name):
            raise RegistryError(422, f"{name} is not supported: tags in the text of schemas cannot be changed")
    version = _number(request.get("version"), NO_VERSION)
    schema_id = _number(request.get("id"), NO_ID)
    text = request.get("schema") or ""
    if not isinstance(text, str):
        raise ValueError("schema must be a string")
    return StoredSchema(
        subject=subject,
        version=version,
        id=schema_id,
        type=request.get("schemaType") or AVRO,
        text=text.removeprefix("\ufeff"),  # a byte order mark, from a file that was saved on Windows
        references=records.read_references(request.get("references")),
        metadata=read_metadata(request.get("metadata")),
        rule_set=read_rules(request.get("ruleSet")),
    )


def _number(value: Any, default: int) -> int:
    if value is None:
        return default
    if not isinstance(value, int) or not -1 <= value <= INT_MAX:
        raise ValueError(f"{value!r} is not a valid id or version")
    return value
