"""JSON schemas: the canonical text, and a model for compatibility checks.

The canonical text is the schema without white space. Its keys keep their order, unless the client asks to normalize.

The model (`JsonType`) follows the library that Confluent's registry uses. It gives each schema one kind, such as
string, object or enum. A schema with several, such as `enum` beside `type`, becomes an `allOf` with one part for each.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache, cached_property
from typing import Any

from millstream.broker.schemas.json_schema.checks import check_json_schema
from millstream.broker.schemas.json_schema.references import Documents
from millstream.broker.schemas.json_text import (
    NAMES_SEARCHED_MAX,
    read_first_json,
    sorted_keys,
    with_javas_numbers,
    words_in,
    write_json,
)

# Keywords that show the kind of a schema without a `type`.
_KEYWORDS = {
    "string": {"minLength", "maxLength", "pattern", "format"},
    "array": {"items", "additionalItems", "prefixItems", "minItems", "maxItems", "uniqueItems", "contains"},
    "object": {
        "properties", "required", "minProperties", "maxProperties", "dependencies", "dependentRequired",
        "dependentSchemas", "patternProperties", "additionalProperties", "propertyNames",
    },
    "number": {"minimum", "maximum", "minimumExclusive", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"},
}  # fmt: skip
_EMPTY: Mapping[str, Any] = {}
_CRITERIA = ("allOf", "anyOf", "oneOf")


@dataclass(slots=True, eq=False)
class JsonType:
    """The model of a JSON schema, or of a part of one.

    `kind` is any, never, enum, const, not, combined, or a type of JSON. `node` has the keywords.

    `type` is the value of the keyword `type`. For `integer`, it differs from `kind`, which is then `number`.

    `parts` are the schemas that a combination consists of, and `criterion` is allOf, anyOf or oneOf.
    """

    kind: str
    documents: Documents
    node: Mapping[str, Any] = field(default_factory=lambda: _EMPTY)
    type: str = ""
    criterion: str = ""
    parts: list[Any] = field(default_factory=list)


@dataclass(frozen=True)
class JsonSchema:
    """A parsed JSON schema. `documents` resolves the references in `content`."""

    content: Any
    text: str
    documents: Documents

    @property
    def spellings(self) -> tuple[str, ...]:
        return (self.text,)

    @cached_property
    def fingerprint(self) -> int:
        return hash(with_javas_numbers(write_json(sorted_keys(self.content))))

    @cached_property
    def names(self) -> list[str]:
        return words_in(self.text)

    def is_layout_of(self, other: JsonSchema) -> bool:
        return self.text == other.text

    def check(self, *, is_strict: bool) -> None:
        """Raises ValueError with the reason, or RecursionError."""
        check_json_schema(self.documents)
        if is_strict and any(name.startswith("$$") for name in self._properties):
            raise ValueError("the name of a property must not begin with $$")

    def may_be_in(self, text: str) -> bool:
        return "\\u" in text or all(name in text for name in self.names[:-NAMES_SEARCHED_MAX:-1])

    def likeness(self, other: JsonSchema) -> tuple[bool, ...]:
        """Schemas are the same if their canonical texts are, as Java writes them."""
        return (self.text == other.text,) if with_javas_numbers(self.text) == with_javas_numbers(other.text) else ()

    def has_field(self, name: str) -> bool:
        return name in self._properties

    def in_format(self, name: str) -> str | None:
        return None

    @property
    def _properties(self) -> Mapping[str, Any]:
        found = self.content.get("properties") if isinstance(self.content, dict) else None
        return found if isinstance(found, dict) else _EMPTY


def parse_json_schema(text: str, references: Mapping[str, str], *, normalize: bool) -> JsonSchema:
    """Parse a JSON schema, without checking it. `references` are the texts of the referenced schemas by name.

    Raises ValueError with the reason, or RecursionError."""
    content = read_first_json(text)
    if not isinstance(content, dict | bool):
        raise ValueError("a JSON schema is an object, true or false")
    read_once = cache(read_first_json)  # several names can refer to one schema
    documents = Documents(content, {name: read_once(reference) for name, reference in references.items()})
    return JsonSchema(content, write_json(sorted_keys(content) if normalize else content), documents)


def model_of(content: Any, documents: Documents) -> JsonType:
    """Convert a schema or subschema to the `JsonType` that compatibility checks compare.

    Raises ValueError for a reference that cannot be resolved."""
    content = documents.followed(content)
    if not isinstance(content, dict):
        return JsonType("never" if content is False else "any", documents)
    parts = _parts(content, documents)
    if not parts:
        return JsonType("any", documents, content)
    return parts[0] if len(parts) == 1 else JsonType("combined", documents, content, "", "allOf", parts)


def _parts(node: Mapping[str, Any], documents: Documents) -> list[JsonType]:
    parts = [JsonType(kind, documents, node) for kind in ("enum", "const", "not") if kind in node]
    parts += [JsonType("combined", documents, node, "", key, list(node[key])) for key in _CRITERIA if key in node]
    types = node.get("type")
    if isinstance(types, str):
        parts.append(_typed(types, node, documents))
    elif isinstance(types, list):
        alternatives = [_typed(each, node, documents) for each in types]
        parts.append(JsonType("combined", documents, node, "", "anyOf", alternatives))
    else:
        parts += [JsonType(kind, documents, node) for kind, keywords in _KEYWORDS.items() if keywords & node.keys()]
    return parts


def _typed(name: str, node: Mapping[str, Any], documents: Documents) -> JsonType:
    # JSON Schema's `integer` is a number with one more limit, so it is compared as a number.
    return JsonType("number" if name == "integer" else name, documents, node, name)
