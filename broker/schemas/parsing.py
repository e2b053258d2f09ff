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

from millstream.broker.platform.installation import how_to_install_extra
from millstream.broker.schemas.errors import RegistryError, invalid_schema
from millstream.broker.schemas.json_schema.engine import JsonEngine
from millstream.broker.schemas.json_text import read_json
from millstream.broker.schemas.values.schemas import WRITTEN_WITH, is_installed

AVRO, JSON, PROTOBUF = "AVRO", "JSON", "PROTOBUF"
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
            raise invalid_of_type(self.type, _TOO_DEEP)
        return self.content


def supported_types() -> list[str]:
    """The schema types, of AVRO, JSON and PROTOBUF, whose Python packages are installed."""
    return [kind for kind, modules in WRITTEN_WITH.items() if all(map(is_installed, modules))]


def check(parsed: ParsedSchema, *, is_strict: bool = False) -> None:
    """Make the checks that a schema must pass unless it is imported. Raises RegistryError 42201."""
    if parsed.content is not None:
        try:
            with suppress(RecursionError):
                parsed.content.check(is_strict=is_strict)
        except ValueError as error:
            raise invalid_of_type(parsed.type, error) from None


def check_text(kind: str, text: str, references: References) -> None:
    """Check a new schema without a registry. Raises RegistryError 42201."""
    check(parse_text(kind, text, references, kind == AVRO, False))


def parse_text(kind: str, text: str, references: References, is_new: bool, normalize: bool) -> ParsedSchema:
    if kind not in WRITTEN_WITH:
        raise invalid_schema(f"Invalid schema type {kind}")
    if kind not in supported_types():
        raise invalid_schema(
            f"schemas of the type {kind} need more Python packages on all nodes: {how_to_install_extra('schemas')}"
        )
    content: SchemaModel
    try:
        if kind == JSON:
            from millstream.broker.schemas.json_schema.schema import parse_json_schema

            content = parse_json_schema(text, dict(references), normalize=normalize)
        elif kind == PROTOBUF:
            from millstream.broker.schemas.protobuf.schema import parse_protobuf

            content = parse_protobuf(text, dict(references), normalize=normalize)
        else:
            from millstream.broker.schemas.avro.schema import parse_avro

            texts = [reference for _, reference in references]
            content = parse_avro(text, texts, is_new=is_new, normalize=normalize)
        # Refuse a lone surrogate: a JSON escape can produce one, but UTF-8 cannot encode it.
        content.text.encode()
    except RecursionError:
        with suppress(RecursionError, ValueError):
            read_json(text)
            return ParsedSchema(kind, text, None)
        raise invalid_of_type(kind, _TOO_DEEP) from None
    except ValueError as error:
        raise invalid_of_type(kind, error) from None
    return ParsedSchema(kind, content.text, content)


def invalid_of_type(kind: str, reason: object) -> RegistryError:
    return invalid_schema(f"Invalid schema of type {kind}, details: {reason}")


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
            from millstream.broker.schemas.json_schema.compatibility import json_problems
            from millstream.broker.schemas.json_schema.schema import JsonSchema

            assert isinstance(reader.content, JsonSchema)
            assert isinstance(writer.content, JsonSchema)
            found = json_problems(reader.content, writer.content, is_lenient=is_lenient, engine=engine)
        else:
            from millstream.broker.schemas.protobuf.compatibility import protobuf_problems
            from millstream.broker.schemas.protobuf.schema import ProtobufSchema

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
    from millstream.broker.schemas.avro.compatibility import avro_problems
    from millstream.broker.schemas.avro.schema import AvroSchema

    assert isinstance(reader.content, AvroSchema)
    assert isinstance(writer.content, AvroSchema)
    return [
        f"{{errorType:'{each.kind}', description:'The {names[0]} schema cannot read all data of the {names[1]} schema "
        f"(path '{each.location}')', additionalInfo:'{each.detail}'}}"
        for each in avro_problems(reader.content.root, writer.content.root)
    ]
