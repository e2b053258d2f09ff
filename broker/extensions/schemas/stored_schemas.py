"""Parses the schemas of the registry, with the references that its state has for them."""

from __future__ import annotations

from contextlib import suppress

from millstream.broker.extensions.schemas.records import StoredSchema
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.schemas.errors import RegistryError, invalid_schema
from millstream.broker.schemas.expansion import limits
from millstream.broker.schemas.json_text import read_json
from millstream.broker.schemas.model_cache import ModelCache
from millstream.broker.schemas.parsing import (
    AVRO,
    FORMATS,
    JSON,
    ParsedSchema,
    References,
    invalid_of_type,
    parse_text,
    supported_types,
)
from millstream.broker.schemas.subjects import qualified
from millstream.broker.schemas.values.schemas import WRITTEN_WITH

# Schemas up to this length stay parsed, because producers ask for the same ones at each start.
CACHED_TEXT_MAX = 32 * 1024
REFERENCES_MAX = 1000

# By the arguments of `parse_text`.
parsed_schemas = ModelCache[tuple[str, str, References, bool, bool], ParsedSchema]()


def parse(state: RegistryState, schema: StoredSchema, *, is_new: bool = False, normalize: bool = False) -> ParsedSchema:
    """Parse a schema with its references. Raises RegistryError 42201.

    `is_new` is the setting `validateNewSchemas`: references must not be deleted, and Avro's defaults must be valid."""
    references = _references(state, schema, may_be_deleted=not is_new)
    characters = sum(len(each) for _, each in references)
    if references and characters > limits.referenced_characters and not _are_in_use(state, schema):
        limit = f"more than {limits.referenced_characters:,} characters"
        raise invalid_of_type(schema.type, f"its references are too long for the memory of the node: {limit}")
    key = schema.type, schema.text, references, is_new and schema.type == AVRO, normalize
    parsed = parsed_schemas.get(key)
    if parsed is None:
        parsed = parse_text(*key)
        if len(schema.text) <= CACHED_TEXT_MAX:
            parsed_schemas.put(key, parsed, [max(schema.text, parsed.text, key=len), *dict(references).values()])
    return parsed


def imported_text(state: RegistryState, schema: StoredSchema) -> str:
    """The text that mode IMPORT stores: the one that came, because the GUID is derived from it.

    Only a Protobuf descriptor becomes a text. Other registries can hold Avro that Java refuses today, and other clients
    can read it, so it only has to be JSON. Raises RegistryError 42201 for wrong syntax or a missing reference."""
    _references(state, schema, may_be_deleted=True)
    if schema.type in WRITTEN_WITH and schema.type not in supported_types():
        return schema.text
    with suppress(ValueError, RecursionError):
        if schema.type == AVRO and isinstance(read_json(schema.text), dict | list):
            return schema.text
    parsed = parse(state, schema)
    return parsed.text if getattr(parsed.content, "is_from_descriptor", False) else schema.text


def _references(state: RegistryState, schema: StoredSchema, *, may_be_deleted: bool) -> References:
    found: dict[str, str] = {}
    try:
        _collect(state, schema, found, may_be_deleted=may_be_deleted)
    except RecursionError:
        raise invalid_schema("the references of the schema form a circle, or are nested too deeply") from None
    return tuple(found.items())


def _collect(state: RegistryState, schema: StoredSchema, found: dict[str, str], *, may_be_deleted: bool) -> None:
    for reference in schema.references:
        if reference.name in found:
            continue
        if len(found) >= REFERENCES_MAX:
            raise invalid_schema(f"the schema needs more than {REFERENCES_MAX} others")
        subject = qualified(reference.subject, schema.subject)
        versions = state.versions(subject, deleted=may_be_deleted)
        referred = next((each for each in versions if each.version == reference.version), None)
        if referred is None:
            raise invalid_schema(f'No schema reference found for subject "{subject}" and version {reference.version}')
        _collect(state, referred, found, may_be_deleted=may_be_deleted)
        found[reference.name] = referred.text


def _are_in_use(state: RegistryState, schema: StoredSchema) -> bool:
    """Whether a stored version of the subject has all references of `schema`. Such a subject must stay usable."""
    references = set(schema.references)
    return any(references.issubset(each.references) for each in state.versions(schema.subject, deleted=True))


def may_be_same(state: RegistryState, one: ParsedSchema, stored: StoredSchema) -> bool:
    """False if `stored` is certainly another schema. That is parsed once at most, however many requests ask."""
    if one.type != stored.type or one.content is None or not one.content.may_be_in(stored.text):
        return False
    with suppress(RegistryError, ValueError, RecursionError):
        if not stored.fingerprints:
            stored.fingerprints.append(parse(state, stored).model.fingerprint)
        return one.content.fingerprint == stored.fingerprints[0]
    return True


def likeness(state: RegistryState, one: ParsedSchema, stored: StoredSchema, *, normalize: bool) -> tuple[bool, ...]:
    """Whether two schemas only differ in how they are written: see `SchemaModel.likeness`. Ask `may_be_same` first."""
    try:
        return one.model.likeness(parse(state, stored, normalize=normalize).model)
    except (RegistryError, ValueError, RecursionError):
        return ()  # the stored schema is not understood, so it cannot equal one that is


def with_format(state: RegistryState, schema: StoredSchema, name: str) -> str:
    """The text in another format. As in Confluent's registry, a format that the type lacks gives the usual text.

    Raises RegistryError 42201 if the schema is not understood well enough."""
    if name not in FORMATS or schema.type == JSON:
        return schema.text
    try:
        return parse(state, schema).model.in_format(name) or schema.text
    except (ValueError, RecursionError) as error:
        raise invalid_schema(f"The schema cannot be given in the format {name}: {error}") from None
