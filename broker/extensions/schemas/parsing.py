"""Parses schemas of all types, and compares them.

Each type has its own modules, which are imported for the first schema of the type. JSON and Protobuf need the packages
of the extra `schemas`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from importlib.util import find_spec
from typing import Any, Protocol

from millstream.broker.extensions.schemas.errors import RegistryError, invalid_schema
from millstream.broker.extensions.schemas.records import AVRO, StoredSchema
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.extensions.schemas.subjects import qualified
from millstream.broker.installation import how_to_install_extra

JSON, PROTOBUF = "JSON", "PROTOBUF"
# The Python modules that must be installed for each schema type.
_MODULES = {AVRO: (), JSON: ("jsonschema",), PROTOBUF: ("google.protobuf", "grpc_tools")}
_FIELD_NUMBER = re.compile(r"\b(\w+)\s*=\s*(-?\d+)")
# Limits of the cache of parsed schemas: their number, and the length of each text. Producers ask for the same schemas
# at each start, but a parsed schema takes many times the memory of its text.
CACHE_MAX = 100
CACHED_TEXT_MAX = 32 * 1024
REFERENCES_MAX = 1000
FORMATS = ("resolved", "serialized")

# The names and texts of referenced schemas. Each one comes after those that it refers to.
References = tuple[tuple[str, str], ...]


class SchemaModel(Protocol):
    """What the schemas of all types have in common."""

    @property
    def text(self) -> str:
        """The canonical text."""

    def is_same(self, other: Any) -> bool:
        """Whether another schema of this type only differs in how it is written."""

    def in_format(self, name: str) -> str | None:
        """The text in one of `FORMATS`. None if the type does not have this format."""


@dataclass(frozen=True, slots=True)
class ParsedSchema:
    """A parsed schema of any type. `text` is the canonical text."""

    type: str
    text: str
    content: SchemaModel


def supported_types() -> list[str]:
    """The schema types, of AVRO, JSON and PROTOBUF, whose Python packages are installed."""
    return [name for name, modules in _MODULES.items() if all(map(_is_installed, modules))]


def _is_installed(module: str) -> bool:
    try:
        return find_spec(module) is not None
    except ModuleNotFoundError:  # the parent package of a dotted name is missing
        return False


def parse(state: RegistryState, schema: StoredSchema, *, is_new: bool = False, normalize: bool = False) -> ParsedSchema:
    """Parse a schema with its references.

    Raises RegistryError 42201. `is_new` adds checks that old schemas may not pass."""
    references: dict[str, str] = {}
    _collect(state, schema, references, may_be_deleted=not is_new)
    if schema.type == PROTOBUF:
        # These flags do not affect Protobuf. Clearing them lets all calls share a cache entry, so protoc runs once.
        is_new = normalize = False
    parser = parse_text if len(schema.text) <= CACHED_TEXT_MAX else parse_text.__wrapped__
    return parser(schema.type, schema.text, tuple(references.items()), is_new, normalize)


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


@lru_cache(maxsize=CACHE_MAX)
def parse_text(kind: str, text: str, references: References, is_new: bool, normalize: bool) -> ParsedSchema:
    """Parse a schema text. Unlike `parse`, it takes the texts of the references and needs no registry state."""
    if kind not in _MODULES:
        raise invalid_schema(f"Invalid schema type {kind}")
    if kind not in supported_types():
        raise invalid_schema(
            f"schemas of the type {kind} need more Python packages on all nodes: {how_to_install_extra('schemas')}"
        )
    content: SchemaModel
    try:
        if kind == JSON:
            from millstream.broker.extensions.schemas.json_schema import parse_json_schema

            content = parse_json_schema(text, dict(references), is_new=is_new, normalize=normalize)
        elif kind == PROTOBUF:
            from millstream.broker.extensions.schemas.protobuf_schema import parse_protobuf

            content = parse_protobuf(text, dict(references))
        else:
            from millstream.broker.extensions.schemas.avro_schema import parse_avro

            texts = [reference for _, reference in references]
            content = parse_avro(text, texts, is_new=is_new, normalize=normalize)
        # Refuse a lone surrogate: a JSON escape can produce one, but UTF-8 cannot encode it.
        content.text.encode()
    except RecursionError:
        raise invalid_schema(f"Invalid schema of type {kind}, details: it is nested too deeply") from None
    except ValueError as error:
        raise invalid_schema(f"Invalid schema of type {kind}, details: {error}") from None
    return ParsedSchema(kind, content.text, content)


def is_same(state: RegistryState, one: ParsedSchema, stored: StoredSchema, *, normalize: bool) -> bool:
    """Whether two schemas only differ in how they are written."""
    if one.type != stored.type:
        return False
    if one.type == PROTOBUF and field_numbers(one.text) != field_numbers(stored.text):
        return False  # a cheap check that avoids running protoc for each version of a subject
    try:
        other = parse(state, stored, normalize=normalize)
    except RegistryError:
        return False  # the stored schema does not parse, so it cannot equal one that does
    return one.content.is_same(other.content)


def field_numbers(text: str) -> list[tuple[str, str]]:
    """The names and numbers of fields and enum values."""
    return sorted(_FIELD_NUMBER.findall(text))


def problems(reader: ParsedSchema, writer: ParsedSchema, names: Sequence[str]) -> list[str]:
    """Messages that say why `reader` cannot read all data of `writer`.

    `names` are the words for reader and writer in the messages, such as ("new", "old")."""
    if reader.type != writer.type:
        return ["Incompatible because of different schema type"]
    found: list[tuple[str, str]]
    try:
        if reader.type == AVRO:
            return _avro_problems(reader, writer, names)
        if reader.type == JSON:
            from millstream.broker.extensions.schemas.json_compatibility import json_problems
            from millstream.broker.extensions.schemas.json_schema import JsonSchema

            assert isinstance(reader.content, JsonSchema)
            assert isinstance(writer.content, JsonSchema)
            found = json_problems(reader.content, writer.content)
        else:
            from millstream.broker.extensions.schemas.protobuf_compatibility import protobuf_problems
            from millstream.broker.extensions.schemas.protobuf_schema import ProtobufSchema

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
    from millstream.broker.extensions.schemas.avro_compatibility import avro_problems
    from millstream.broker.extensions.schemas.avro_schema import AvroSchema

    assert isinstance(reader.content, AvroSchema)
    assert isinstance(writer.content, AvroSchema)
    return [
        f"{{errorType:'{each.kind}', description:'The {names[0]} schema cannot read all data of the {names[1]} schema "
        f"(path '{each.location}')', additionalInfo:'{each.detail}'}}"
        for each in avro_problems(reader.content.root, writer.content.root)
    ]


def with_format(state: RegistryState, schema: StoredSchema, name: str) -> str:
    """The text in another format. Unknown formats are ignored, as in Confluent's registry."""
    return (parse(state, schema).content.in_format(name) if name in FORMATS else None) or schema.text
