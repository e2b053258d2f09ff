"""Parses schemas of all types, and compares them.

Each type has its own modules, which are imported for the first schema of the type. JSON and Protobuf need the packages
of the extra `schemas`.

Two schemas are the same, and get one id, if they differ only in white space and in these details:

| type | always ignored | also ignored with `normalize=true` |
|---|---|---|
| Avro | the order of properties and aliases | an empty `doc`; `1` for `1.0` as the default of a double |
| JSON | | the order of keys |
| Protobuf | comments; the position of oneofs and enums | the order of fields, enum values and imports |
| | the order of options; short or full names; text or descriptor | `map<>` or a nested entry message |

Mode IMPORT never normalizes a schema.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Protocol

from millstream.broker.extensions.schemas.errors import RegistryError, invalid_schema
from millstream.broker.extensions.schemas.expansion import limits
from millstream.broker.extensions.schemas.json_schema.engine import JsonEngine
from millstream.broker.extensions.schemas.json_text import read_json
from millstream.broker.extensions.schemas.model_cache import ModelCache
from millstream.broker.extensions.schemas.records import AVRO, StoredSchema
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.extensions.schemas.subjects import qualified
from millstream.broker.extensions.schemas.values.schemas import WRITTEN_WITH, is_installed
from millstream.broker.platform.installation import how_to_install_extra

JSON, PROTOBUF = "JSON", "PROTOBUF"
# Schemas up to this length stay parsed, because producers ask for the same ones at each start.
CACHED_TEXT_MAX = 32 * 1024
REFERENCES_MAX = 1000
FORMATS = ("resolved", "serialized", "ignore_extensions")
_TOO_DEEP = "it is nested too deeply"

# The names and texts of referenced schemas. Each one comes after those that it refers to.
References = tuple[tuple[str, str], ...]


class SchemaModel(Protocol):
    """What the schemas of all types have in common. The methods raise ValueError with the reason."""

    @property
    def text(self) -> str:
        """The canonical text."""

    @property
    def spellings(self) -> tuple[str, ...]:
        """Texts with which a stored schema is certainly this one, the preferred one first."""

    @property
    def names(self) -> list[str]:
        """Words that every layout of this schema has in its text."""

    @property
    def fingerprint(self) -> int:
        """Equal for schemas that can be the same, with or without `normalize`."""

    def is_layout_of(self, other: Any) -> bool:
        """Whether this schema can get the id of another one, whose text is then served for it."""

    def check(self, *, is_strict: bool) -> None:
        """Make the checks that a schema must pass unless it is imported. `is_strict`: the setting `validateFields`."""

    def may_be_in(self, text: str) -> bool:
        """False if a stored text is certainly another schema. Much faster than parsing it."""

    def likeness(self, other: Any) -> tuple[bool, ...]:
        """Decide whether another schema of this type is the same. Empty if it is not.

        A subject can have several versions that are the same. The one with the greatest result is the closest."""

    def has_field(self, name: str) -> bool:
        """Whether a field at the top level has this name."""

    def in_format(self, name: str) -> str | None:
        """The text in one of `FORMATS`. None if the type does not have this format."""


@dataclass(frozen=True, slots=True)
class ParsedSchema:
    """A parsed schema of any type. `text` is the canonical text.

    Without `content`, the schema is nested too deeply to be understood. It is then stored and served as it came."""

    type: str
    text: str
    content: SchemaModel | None

    @property
    def model(self) -> SchemaModel:
        """Raises RegistryError 42201 if the schema is not understood."""
        if self.content is None:
            raise _invalid(self.type, _TOO_DEEP)
        return self.content


# By the arguments of `_parse_text`.
parsed_schemas = ModelCache[tuple[str, str, References, bool, bool], ParsedSchema]()


def supported_types() -> list[str]:
    """The schema types, of AVRO, JSON and PROTOBUF, whose Python packages are installed."""
    return [kind for kind, modules in WRITTEN_WITH.items() if all(map(is_installed, modules))]


def parse(state: RegistryState, schema: StoredSchema, *, is_new: bool = False, normalize: bool = False) -> ParsedSchema:
    """Parse a schema with its references. Raises RegistryError 42201.

    `is_new` is the setting `validateNewSchemas`: references must not be deleted, and Avro's defaults must be valid."""
    references = _references(state, schema, may_be_deleted=not is_new)
    characters = sum(len(each) for _, each in references)
    if references and characters > limits.referenced_characters and not _are_in_use(state, schema):
        limit = f"more than {limits.referenced_characters:,} characters"
        raise _invalid(schema.type, f"its references are too long for the memory of the node: {limit}")
    key = schema.type, schema.text, references, is_new and schema.type == AVRO, normalize
    parsed = parsed_schemas.get(key)
    if parsed is None:
        parsed = _parse_text(*key)
        if len(schema.text) <= CACHED_TEXT_MAX:
            parsed_schemas.put(key, parsed, [max(schema.text, parsed.text, key=len), *dict(references).values()])
    return parsed


def check(parsed: ParsedSchema, *, is_strict: bool = False) -> None:
    """Make the checks that a schema must pass unless it is imported. Raises RegistryError 42201."""
    if parsed.content is not None:
        try:
            with suppress(RecursionError):
                parsed.content.check(is_strict=is_strict)
        except ValueError as error:
            raise _invalid(parsed.type, error) from None


def check_text(kind: str, text: str, references: References) -> None:
    """Check a new schema without a registry. Raises RegistryError 42201."""
    check(_parse_text(kind, text, references, kind == AVRO, False))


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


def _parse_text(kind: str, text: str, references: References, is_new: bool, normalize: bool) -> ParsedSchema:
    if kind not in WRITTEN_WITH:
        raise invalid_schema(f"Invalid schema type {kind}")
    if kind not in supported_types():
        raise invalid_schema(
            f"schemas of the type {kind} need more Python packages on all nodes: {how_to_install_extra('schemas')}"
        )
    content: SchemaModel
    try:
        if kind == JSON:
            from millstream.broker.extensions.schemas.json_schema.schema import parse_json_schema

            content = parse_json_schema(text, dict(references), normalize=normalize)
        elif kind == PROTOBUF:
            from millstream.broker.extensions.schemas.protobuf.schema import parse_protobuf

            content = parse_protobuf(text, dict(references), normalize=normalize)
        else:
            from millstream.broker.extensions.schemas.avro.schema import parse_avro

            texts = [reference for _, reference in references]
            content = parse_avro(text, texts, is_new=is_new, normalize=normalize)
        # Refuse a lone surrogate: a JSON escape can produce one, but UTF-8 cannot encode it.
        content.text.encode()
    except RecursionError:
        with suppress(RecursionError, ValueError):
            read_json(text)
            return ParsedSchema(kind, text, None)
        raise _invalid(kind, _TOO_DEEP) from None
    except ValueError as error:
        raise _invalid(kind, error) from None
    return ParsedSchema(kind, content.text, content)


def _invalid(kind: str, reason: object) -> RegistryError:
    return invalid_schema(f"Invalid schema of type {kind}, details: {reason}")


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


def problems(
    reader: ParsedSchema, writer: ParsedSchema, names: Sequence[str], engine: JsonEngine, *, is_lenient: bool
) -> list[str]:
    """Messages that say why `reader` cannot read all data of `writer`.

    `names` are the words for reader and writer in the messages, such as ("new", "old"). `is_lenient`: the setting
    `compatibilityPolicy` is LENIENT."""
    if reader.type != writer.type:
        return ["Incompatible because of different schema type"]
    if reader.content is None or writer.content is None:
        return [f"the schemas cannot be compared: {_TOO_DEEP}"]
    found: list[tuple[str, str]]
    try:
        if reader.type == AVRO:
            return _avro_problems(reader, writer, names)
        if reader.type == JSON:
            from millstream.broker.extensions.schemas.json_schema.compatibility import json_problems
            from millstream.broker.extensions.schemas.json_schema.schema import JsonSchema

            assert isinstance(reader.content, JsonSchema)
            assert isinstance(writer.content, JsonSchema)
            found = json_problems(reader.content, writer.content, is_lenient=is_lenient, engine=engine)
        else:
            from millstream.broker.extensions.schemas.protobuf.compatibility import protobuf_problems
            from millstream.broker.extensions.schemas.protobuf.schema import ProtobufSchema

            assert isinstance(reader.content, ProtobufSchema)
            assert isinstance(writer.content, ProtobufSchema)
            found = protobuf_problems(reader.content, writer.content)
    except (RecursionError, ValueError) as error:
        return [f"the schemas cannot be compared: {error}"]
    return [
        f'{{errorType:"{kind}", description:"The {names[0]} schema cannot read all data of the {names[1]} schema '
        f"(path '{path}')\"}}"
        for kind, path in found
    ]


def _avro_problems(reader: ParsedSchema, writer: ParsedSchema, names: Sequence[str]) -> list[str]:
    from millstream.broker.extensions.schemas.avro.compatibility import avro_problems
    from millstream.broker.extensions.schemas.avro.schema import AvroSchema

    assert isinstance(reader.content, AvroSchema)
    assert isinstance(writer.content, AvroSchema)
    return [
        f"{{errorType:'{each.kind}', description:'The {names[0]} schema cannot read all data of the {names[1]} schema "
        f"(path '{each.location}')', additionalInfo:'{each.detail}'}}"
        for each in avro_problems(reader.content.root, writer.content.root)
    ]


def with_format(state: RegistryState, schema: StoredSchema, name: str) -> str:
    """The text in another format. As in Confluent's registry, a format that the type lacks gives the usual text.

    Raises RegistryError 42201 if the schema is not understood well enough."""
    if name not in FORMATS or schema.type == JSON:
        return schema.text
    try:
        return parse(state, schema).model.in_format(name) or schema.text
    except (ValueError, RecursionError) as error:
        raise invalid_schema(f"The schema cannot be given in the format {name}: {error}") from None
