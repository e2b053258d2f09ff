"""Registers schemas, finds registered ones, and checks compatibility.

These functions only read the state. They return records and a response.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any
from uuid import UUID

from millstream.broker.extensions.schemas import records
from millstream.broker.extensions.schemas.contracts import (
    merge_metadata,
    merge_rules,
    read_metadata,
    read_rules,
    version_property,
    with_version,
)
from millstream.broker.extensions.schemas.matching import (
    can_share_id,
    find_in_context,
    find_version,
    with_sorted_references,
)
from millstream.broker.extensions.schemas.records import RegistryRecord, StoredSchema, with_text
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.extensions.schemas.stored_schemas import imported_text, parse
from millstream.broker.schemas.errors import (
    RegistryError,
    incompatible_schema,
    invalid_schema,
    invalid_subject,
    not_permitted,
    schema_not_found,
    subject_not_found,
)
from millstream.broker.schemas.json_schema.engine import JsonEngine
from millstream.broker.schemas.parsing import AVRO, ParsedSchema, check, problems
from millstream.broker.schemas.subjects import DEFAULT_CONTEXT, context_of, is_valid, prefix_of, qualified

# Placeholders: the id of an unregistered schema, a version that the client did not choose, and the latest version.
NO_ID, NO_VERSION, LATEST = -1, 0, -1
# The settings of a subject that add metadata or rules to its new schemas.
ADDITIONS = {"defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"}
# Parts of a request that change the text of the schema.
_TAG_CHANGES = ("schemaTagsToAdd", "schemaTagsToRemove", "propagateSchemaTags")
_IMPORT_MODES = ("IMPORT", "FORWARD")
# The property in a schema's metadata that lists the names which no field may have, if `validateFields` is set.
_RESERVED_PROPERTY = "confluent:reserved"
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
    config = state.config_for(subject)
    requested = _with_versions(state, requested)
    mode = state.mode_for(subject)
    imports = mode in _IMPORT_MODES
    # The setting does not change an imported text: a mirror copies the settings, too.
    normalize = normalize or (bool(config.get("normalize")) and requested.id == NO_ID)
    previous = state.versions(subject)
    next_version = max(state.subjects.get(subject, {0: None})) + 1
    candidates = _candidates(requested, previous)
    has_additions = bool(config.keys() & ADDITIONS) and not imports
    existing = None if has_additions else find_version(state, requested, candidates, normalize=normalize)
    if existing is None and not imports:
        inherited = _with_inherited(state, requested, previous, next_version)
        if has_additions or inherited != requested:
            existing = find_version(state, inherited, candidates, normalize=normalize)
        requested = inherited
    if existing is not None:
        return Outcome(existing)
    _check_mode(subject, requested, mode)
    version = requested.version if requested.version > NO_VERSION else next_version
    if version != next_version and not imports:
        raise invalid_schema("Version is not one more than previous version")
    requested = replace(with_sorted_references(requested) if normalize else requested, version=version)
    if imports:
        schema = _imported(state, requested, normalize=normalize)
    else:
        parsed = _checked(state, requested, normalize=normalize)
        if not force and (messages := _compatibility_problems(state, parsed, requested, previous)):
            raise incompatible_schema(subject, messages)
        schema = _with_id(state, requested, parsed, normalize=normalize)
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


def look_up(state: RegistryState, requested: StoredSchema, *, normalize: bool, deleted: bool) -> StoredSchema:
    """The version of the subject that has this schema. A subject without a context is also found in other contexts.

    Raises RegistryError 40401, 40403 or 42201."""
    normalize = normalize or bool(state.config_for(requested.subject).get("normalize"))
    for subject in state.in_any_context(requested.subject):
        # The references of the schema need not exist in each context. If it is found nowhere, it is parsed again below.
        with suppress(RegistryError):
            found = _look_up_in_subject(
                state, replace(requested, subject=subject), normalize=normalize, deleted=deleted
            )
            if found is not None:
                return found
    if requested.text.strip():
        parsed = parse(state, _with_versions(state, requested))
        if state.mode_for(requested.subject) not in _IMPORT_MODES:
            check(parsed)
    is_known = state.versions(requested.subject, deleted=deleted)
    raise schema_not_found() if is_known else subject_not_found(requested.subject)


def _look_up_in_subject(
    state: RegistryState, requested: StoredSchema, *, normalize: bool, deleted: bool
) -> StoredSchema | None:
    requested = _with_versions(state, requested)
    versions = state.versions(requested.subject, deleted=deleted)
    found = find_version(state, requested, versions, normalize=normalize)
    if found is not None or not versions:
        return found
    # A client may have sent the schema without metadata and rules, and the registry then added inherited ones before
    # storing it. Add them here, too, and search again.
    inherited = _with_inherited(state, requested, state.versions(requested.subject))
    return None if inherited == requested else find_version(state, inherited, versions, normalize=normalize)


def _candidates(requested: StoredSchema, previous: Sequence[StoredSchema]) -> Sequence[StoredSchema]:
    """The versions that make a registration unnecessary if they have its schema."""
    if requested.version > NO_VERSION:
        return [each for each in previous if (each.version, each.id) == (requested.version, requested.id)]
    versions = previous[-1:] if requested.version == LATEST else previous
    return [each for each in versions if requested.id in (NO_ID, each.id)]


def _with_versions(state: RegistryState, requested: StoredSchema) -> StoredSchema:
    """`requested`, with each reference to the latest version of a subject replaced by that version's number."""
    references = []
    for each in requested.references:
        latest = state.latest(qualified(each.subject, requested.subject)) if each.version == LATEST else None
        references.append(each if latest is None else each._replace(version=latest.version))
    return replace(requested, references=tuple(references))


def _check_mode(subject: str, requested: StoredSchema, mode: str) -> None:
    where = f"Subject {subject} in context {prefix_of(context_of(subject))}"
    if mode.startswith("READONLY"):
        raise not_permitted(f"{where} is in read-only mode")
    if requested.id != NO_ID and mode not in _IMPORT_MODES:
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


def _checked(state: RegistryState, requested: StoredSchema, *, normalize: bool) -> ParsedSchema:
    """Parse a new schema, with the checks that the config of its subject asks for."""
    config = state.config_for(requested.subject)
    parsed = parse(state, requested, is_new=config.get("validateNewSchemas") is not False, normalize=normalize)
    check(parsed, is_strict=bool(config.get("validateFields")))
    return parsed


def _with_id(state: RegistryState, requested: StoredSchema, parsed: ParsedSchema, *, normalize: bool) -> StoredSchema:
    known = find_in_context(state, requested, parsed, normalize=normalize)
    if known is not None:
        return replace(requested, id=known.id, text=known.text, digest=known.digest)
    highest = state.highest_ids.get(context_of(requested.subject), 0)
    return with_text(replace(requested, id=highest + 1), parsed.text)


def _imported(state: RegistryState, requested: StoredSchema, *, normalize: bool) -> StoredSchema:
    """The schema as it came, with its id. It also keeps the GUID in the request, unless another schema has that."""
    if not requested.text:
        raise invalid_schema("Empty schema")
    text = parse(state, requested, normalize=True).text if normalize else imported_text(state, requested)
    schema = with_text(requested, text)
    context = context_of(requested.subject)
    for other in state.with_id(context, requested.id)[:1]:
        is_equal = with_text(other, other.text).digest == schema.digest
        if not is_equal and not can_share_id(state, schema, parse(state, schema), other):
            raise not_permitted(
                f"Overwrite new schema with id {requested.id} in context {prefix_of(context)} is not permitted."
            )
        return replace(schema, text=other.text, digest=other.digest)
    if requested.digest in (b"", schema.digest):
        return schema
    is_taken = any(each.digest == requested.digest and each.text != text for each in state.all_schemas())
    return schema if is_taken else replace(schema, digest=requested.digest)


def referring(state: RegistryState, schema: StoredSchema, *, deleted: bool = True) -> list[StoredSchema]:
    """The schemas that refer to this version. `deleted` includes those that are soft-deleted."""
    return [each for each in state.referrers(schema) if deleted or not each.deleted]


# --- compatibility -------------------------------------------------------------------------------------------------


def check_compatibility(
    state: RegistryState, requested: StoredSchema, previous: Sequence[StoredSchema], *, normalize: bool
) -> list[str]:
    """Messages that say why `requested` is incompatible with `previous`, under the subject's compatibility level."""
    if not requested.text.strip():
        raise invalid_schema("Empty schema")
    normalize = normalize or bool(state.config_for(requested.subject).get("normalize"))
    requested = _with_versions(state, requested)
    return _compatibility_problems(state, _checked(state, requested, normalize=normalize), requested, previous)


def _compatibility_problems(
    state: RegistryState, parsed: ParsedSchema, requested: StoredSchema, previous: Sequence[StoredSchema]
) -> list[str]:
    config = state.config_for(requested.subject)
    if config.get("validateFields") and (found := _reserved_field_problems(parsed, requested, previous)):
        return found
    level: str = config["compatibilityLevel"]
    is_lenient = config.get("compatibilityPolicy") == "LENIENT"
    group = config.get("compatibilityGroup")
    if group:
        previous = [each for each in previous if _property(each, group) == _property(requested, group)]
    if level == "NONE":
        return []
    engine = JsonEngine()
    for former in reversed(previous if level.endswith("_TRANSITIVE") else previous[-1:]):
        found = []
        try:
            old = parse(state, former)
        except RegistryError as error:
            return [f"version {former.version} cannot be compared: {error}"]
        if level.startswith(("FORWARD", "FULL")):
            found += problems(old, parsed, ("old", "new"), engine, is_lenient=is_lenient)
        if level.startswith(("BACKWARD", "FULL")):
            found += problems(parsed, old, ("new", "old"), engine, is_lenient=is_lenient)
        if found:
            text = former.text[:SCHEMA_IN_ERRORS_MAX]
            return [
                *dict.fromkeys(found),
                f"{{oldSchemaVersion: {former.version}}}",
                f"{{oldSchema: '{text}'}}",
                f"{{compatibility: '{level}'}}",
            ]
    return []


def _reserved_field_problems(
    parsed: ParsedSchema, requested: StoredSchema, previous: Sequence[StoredSchema]
) -> list[str]:
    def reserved(schema: StoredSchema) -> set[str]:
        return {name.strip() for name in (_property(schema, _RESERVED_PROPERTY) or "").split(",")} - {""}

    names = reserved(requested)
    removed = reserved(previous[-1]) - names if previous else ()
    return [
        *[f"The field {name} is reserved in the old schema, but not in the new one." for name in sorted(removed)],
        *[f"The new schema has the reserved field {name}." for name in sorted(names) if parsed.model.has_field(name)],
    ]


def _property(schema: StoredSchema, name: str) -> Any:
    return ((schema.metadata or {}).get("properties") or {}).get(name)


def requested_schema(subject: str, request: Mapping[str, Any]) -> StoredSchema:
    """The schema in the body of a request.

    Raises RegistryError, KeyError, TypeError, ValueError, OverflowError or msgspec.ValidationError."""
    for name in _TAG_CHANGES:
        if request.get(name):
            raise RegistryError(422, f"{name} is not supported: tags in the text of schemas cannot be changed")
    version = _number(request.get("version"), NO_VERSION)
    schema_id = _number(request.get("id"), NO_ID)
    text, kind = request.get("schema") or "", request.get("schemaType") or AVRO
    if not isinstance(text, str) or not isinstance(kind, str):
        raise ValueError("schema and schemaType must be strings")
    references = records.read_references(request.get("references"))
    if any(abs(each.version) > INT_MAX for each in references):
        raise invalid_schema("the version of a reference does not fit into 32 bits")
    return StoredSchema(
        subject=subject,
        version=version,
        id=schema_id,
        type=kind,
        text=text.removeprefix("\ufeff"),  # a byte order mark, from a file that was saved on Windows
        references=references,
        metadata=read_metadata(request.get("metadata")),
        rule_set=read_rules(request.get("ruleSet")),
        digest=_guid(request.get("guid")),
    )


def _number(value: Any, default: int) -> int:
    """An id or a version, which may be in a string. All negative numbers mean -1."""
    if value in (None, ""):
        return default
    number = int(value) if isinstance(value, str) else value
    if not isinstance(number, int) or abs(number) > INT_MAX:
        raise ValueError(f"{value!r} is not a valid id or version")
    return max(number, -1)


def _guid(value: Any) -> bytes:
    """The digest that a GUID stands for. Empty if the value is no GUID."""
    with suppress(ValueError):
        return UUID(str(value)).bytes
    return b""
