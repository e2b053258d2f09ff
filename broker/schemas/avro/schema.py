"""Avro schemas: a validated model, and the canonical text, which decides whether a schema is new.

The canonical text is that of Java's `Schema.toString()`: no white space, attributes in a fixed order, and each name in
full only where the namespace changes. The checks are those of Java's parser, too. The Avro packages for Python accept
many schemas that Java refuses, such as duplicate fields or invalid names, and then no Java client could use them.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from decimal import Decimal
from enum import Enum, auto
from functools import cached_property
from typing import Any

from millstream.broker.schemas.expansion import Expansion
from millstream.broker.schemas.json_text import (
    NAMES_SEARCHED_MAX,
    java_double,
    read_json_with_comments,
    sorted_keys,
    words_in,
    write_json,
)

PRIMITIVES = frozenset({"null", "boolean", "int", "long", "float", "double", "bytes", "string"})
_TYPE_ATTRIBUTES = frozenset(
    {"type", "name", "namespace", "doc", "aliases", "fields", "items", "values", "symbols", "size"}
)
_FIELD_ATTRIBUTES = frozenset({"name", "type", "doc", "default", "order", "aliases"})
_ITEMS = {"array": "items", "map": "values"}
_LOGICAL_TYPES = {
    "int": ("date", "time-millis"),
    "long": (
        "time-micros", "timestamp-millis", "timestamp-micros", "timestamp-nanos", "local-timestamp-millis",
        "local-timestamp-micros", "local-timestamp-nanos",
    ),
    "string": ("uuid",),
    "bytes": ("big-decimal",),
    "fixed": ("uuid", "duration"),
}  # fmt: skip
# Floats that are written as strings, because JSON has no numbers for them.
NOT_FINITE = ("NaN", "Infinity", "-Infinity")
_JAVA_NUMBER = re.compile(
    r"[+-]?(?:NaN|Infinity)|(?P<decimal>[+-]?(?:\d++\.?\d*+|\.\d+)(?:[eE][+-]?\d+)?)[fFdD]?|"
    r"(?P<hexadecimal>[+-]?0[xX][0-9a-fA-F]{1,16}(?:\.[0-9a-fA-F]*)?[pP][+-]?\d{1,2})[fFdD]?"
)
_NO_DEFAULT = object()
TEXT_IN_ERRORS_MAX = 100
# The memory of an `AvroType`. A few characters are enough to name an undefined one.
TYPE_BYTES = 500


@dataclass(slots=True)
class AvroField:
    name: str
    type: AvroType
    doc: Any
    default: Any
    order: str
    aliases: list[str]
    properties: dict[str, Any]
    has_valid_default: bool = False

    @property
    def has_default(self) -> bool:
        return self.default is not _NO_DEFAULT


@dataclass(slots=True, eq=False)
class AvroType:
    """A type. References to a named type are the same object, so a recursive schema is a circle.

    `name` and `aliases` are full names. `items` is the type of the elements of an array, or of the values of a map.
    """

    kind: str
    name: str = ""
    doc: Any = None
    aliases: list[str] = field(default_factory=list)
    fields: list[AvroField] = field(default_factory=list)
    items: AvroType | None = None
    branches: list[AvroType] = field(default_factory=list)
    symbols: list[str] = field(default_factory=list)
    default: str | None = None
    size: int = 0
    properties: dict[str, Any] = field(default_factory=dict)


class _Style(Enum):
    """How `_write` writes what can be written in several ways."""

    AS_WRITTEN = auto()
    # Properties by name. Release 0.6 has stored normalized schemas in this way.
    SORTED = auto()
    # As Confluent's registry normalizes: like COMPARED, but a logical type comes first, an empty `doc` of a type is
    # left out, and the default of a float has a decimal point.
    NORMALIZED = auto()
    # Properties, aliases and the keys in default values by name, so that equal schemas have one text.
    COMPARED = auto()


@dataclass(frozen=True)
class AvroSchema:
    """A parsed Avro schema.

    `text` mentions the types of referenced schemas by name only. `resolved_text` has their full definitions."""

    root: AvroType
    text: str
    spellings: tuple[str, ...]
    normalize: bool

    @cached_property
    def resolved_text(self) -> str:
        return _write(self.root, "", set(), _Style.SORTED if self.normalize else _Style.AS_WRITTEN)

    @cached_property
    def _compared_text(self) -> str:
        return _write(self.root, "", set(), _Style.NORMALIZED if self.normalize else _Style.COMPARED)

    @property
    def names(self) -> list[str]:
        return [word for word in words_in(self.text) if word != "namespace"]  # a full name can stand for it

    @cached_property
    def fingerprint(self) -> int:
        return hash(_write(self.root, "", set(), _Style.NORMALIZED))

    def is_layout_of(self, other: AvroSchema) -> bool:
        return self.text == other.text

    def check(self, *, is_strict: bool) -> None:
        """Does nothing: `parse_avro` has made all checks."""

    def may_be_in(self, text: str) -> bool:
        """A text without "fields" can be the name of a referenced record."""
        fields = self.root.fields[:-NAMES_SEARCHED_MAX:-1]
        return "\\u" in text or '"fields"' not in text or all(each.name in text for each in fields)

    def likeness(self, other: AvroSchema) -> tuple[bool, ...]:
        """Schemas are the same if they only differ in the order of properties, aliases and the keys of defaults."""
        return (self.resolved_text == other.resolved_text,) if self._compared_text == other._compared_text else ()

    def has_field(self, name: str) -> bool:
        return any(each.name == name for each in self.root.fields)

    def in_format(self, name: str) -> str | None:
        return self.resolved_text if name == "resolved" else None


def parse_avro(text: str, references: Iterable[str], *, is_new: bool, normalize: bool) -> AvroSchema:
    """Parse and check an Avro schema.

    `references` are the texts of the referenced schemas, each one after those that it needs itself.

    Only new schemas must have valid default values. Raises ValueError with the reason, or RecursionError."""
    names: dict[str, AvroType] = {}
    expansion = Expansion("its names are too long, or too many are undefined")
    for reference in references:
        _Reader(names, expansion).read_schema(read_json_with_comments(reference), checks_defaults=False)
    content, reader = read_json_with_comments(text), _Reader(dict(names), expansion)
    root = reader.read_schema(content, checks_defaults=is_new)
    styles = (_Style.SORTED, _Style.NORMALIZED) if normalize else (_Style.AS_WRITTEN,)
    spellings = [_write(root, "", set(names), style) for style in styles]
    if reader.has_odd_namespace:
        # Release 0.6 read null as the empty namespace, and the schemas that it has stored must be found.
        with suppress(ValueError):
            former = _Reader(dict(names), expansion, inherits_odd_namespaces=False).read_schema(
                content, checks_defaults=False
            )
            spellings.insert(0, _write(former, "", set(names), styles[0]))
    return AvroSchema(root, spellings[-1], tuple(spellings), normalize)


# --- reading -----------------------------------------------------------------------------------------------------


class _Reader:
    """Parses one schema, and adds the types that it names to `names`.

    An odd namespace is one that is not a string, such as null. Java treats it like a missing one."""

    def __init__(
        self, names: dict[str, AvroType], expansion: Expansion, *, inherits_odd_namespaces: bool = True
    ) -> None:
        self.has_odd_namespace = False
        self._names = names
        self._expansion = expansion
        self._inherits_odd_namespaces = inherits_odd_namespaces
        # Types that were used before their definition, which fills them in.
        self._undefined: dict[str, AvroType] = {}
        self._with_invalid_default: list[AvroField] = []

    def read_schema(self, node: Any, *, checks_defaults: bool) -> AvroType:
        root = self.read(node, "")
        for name in self._undefined:
            raise ValueError(f"undefined name: {name}")
        for each in self._with_invalid_default:  # their types may have been undefined at first
            each.has_valid_default = _is_valid_default(each.type, each.default)
            if checks_defaults and not each.has_valid_default:
                raise ValueError(f"invalid default for field {each.name}: {_json(each.default)}")
        return root

    def read(self, node: Any, namespace: str) -> AvroType:
        if isinstance(node, str):
            return self._by_name(node, namespace)
        if isinstance(node, list):
            return self._read_union(node, namespace)
        if not isinstance(node, dict) or "type" not in node:
            raise ValueError(f"not a schema: {write_json(node)[:TEXT_IN_ERRORS_MAX]}")
        kind = node["type"]
        if not isinstance(kind, str):
            return self.read(kind, namespace)
        properties = {key: value for key, value in node.items() if key not in _TYPE_ATTRIBUTES}
        if kind in ("record", "error", "enum", "fixed"):
            return self._read_named(node, kind, namespace, properties)
        if kind in _ITEMS:
            if _ITEMS[kind] not in node:
                raise ValueError(f"{kind} without {_ITEMS[kind]}")
            return AvroType(kind, items=self.read(node[_ITEMS[kind]], namespace), properties=properties)
        return AvroType(kind, properties=properties) if kind in PRIMITIVES else self._by_name(kind, namespace)

    def _by_name(self, name: str, namespace: str) -> AvroType:
        if name in PRIMITIVES:
            return AvroType(name)
        full_name = self._full_name(name, namespace)
        found = self._names.get(full_name) or self._names.get(name)
        if found is None and full_name not in self._undefined:
            self._expansion.add(TYPE_BYTES)
            self._undefined[full_name] = AvroType("undefined", full_name)
        return found or self._undefined[full_name]

    def _full_name(self, name: str, namespace: str) -> str:
        is_full = "." in name or not namespace
        return self._expansion.counted(name.removeprefix(".") if is_full else f"{namespace}.{name}")

    def _read_union(self, nodes: list[Any], namespace: str) -> AvroType:
        branches, seen = [], set()
        for each in nodes:
            branches.append(branch := self.read(each, namespace))
            if branch.kind == "union":
                raise ValueError("a union must not contain another union")
            if (branch.name or branch.kind) in seen:
                raise ValueError(f"duplicate in union: {branch.name or branch.kind}")
            seen.add(branch.name or branch.kind)
        return AvroType("union", branches=branches)

    def _read_named(self, node: dict[str, Any], kind: str, namespace: str, properties: dict[str, Any]) -> AvroType:
        if not isinstance(node.get("name"), str):
            raise ValueError(f"{kind} without a name")
        if isinstance(node.get("namespace"), str):
            namespace = node["namespace"]
        elif "namespace" in node:
            self.has_odd_namespace = True
            namespace = namespace if self._inherits_odd_namespaces else str(node["namespace"] or "")
        name = self._full_name(node["name"], namespace)
        own_namespace, _, short_name = name.rpartition(".")
        _check_name(short_name)
        result = self._undefined.pop(name, None) or AvroType(kind, name)
        result.kind, result.doc, result.properties = kind, _text(node.get("doc")), properties
        result.aliases = list(
            dict.fromkeys([self._full_name(alias, own_namespace) for alias in _texts(node, "aliases")])
        )
        former = self._names.setdefault(name, result)
        if kind == "enum":
            result.symbols = _texts(node, "symbols")
            result.default = _text(properties.pop("default", None))
            _check_symbols(result)
        elif kind == "fixed":
            result.size = node.get("size", -1)
            if not isinstance(result.size, int) or result.size < 0:
                raise ValueError(f"{name} needs a size of 0 or more")
        else:
            if not isinstance(node.get("fields"), list):
                raise ValueError(f"record {name} has no fields")
            seen = set()
            for each in node["fields"]:
                result.fields.append(self._read_field(each, own_namespace))
                if result.fields[-1].name in seen:
                    raise ValueError(f"record {name} has two fields named {result.fields[-1].name}")
                seen.add(result.fields[-1].name)
        # As in Java, a type may be defined again in the same way. Its documentation and aliases may differ.
        if name in PRIMITIVES or (former is not result and _definition(former) != _definition(result)):
            raise ValueError(f"{name} is defined twice")
        return former

    def _read_field(self, node: Any, namespace: str) -> AvroField:
        if not isinstance(node, dict) or not isinstance(node.get("name"), str) or "type" not in node:
            raise ValueError(f"not a field with a name and a type: {write_json(node)[:TEXT_IN_ERRORS_MAX]}")
        _check_name(node["name"])
        field = AvroField(
            name=node["name"],
            type=self.read(node["type"], namespace),
            doc=_text(node.get("doc")),
            default=node.get("default", _NO_DEFAULT),
            order=str(node.get("order", "ascending")).lower(),
            aliases=list(dict.fromkeys(_texts(node, "aliases"))),
            properties={key: value for key, value in node.items() if key not in _FIELD_ATTRIBUTES},
        )
        if field.order not in ("ascending", "descending", "ignore"):
            raise ValueError(f"field {field.name} has the unknown order {field.order}")
        if field.type.kind in ("float", "double") and isinstance(field.default, str):
            field.default = _number_in(field.default)
            field.has_valid_default = field.default in NOT_FINITE
        if field.has_default and not field.has_valid_default:
            field.has_valid_default = _is_valid_default(field.type, field.default)
            if not field.has_valid_default:
                self._with_invalid_default.append(field)
        return field


def _definition(node: AvroType) -> Any:
    """What must be equal in two definitions of a named type. Other named types count by their names."""

    def used(each: AvroType | None) -> Any:
        return each and (each.name or (each.kind, each.properties, used(each.items), list(map(used, each.branches))))

    fields = [(each.name, used(each.type), each.default, each.order, each.properties) for each in node.fields]
    return node.kind, node.symbols, node.size, node.properties, fields


def _text(value: Any) -> str | None:
    """Java ignores an optional attribute that is not a string."""
    return value if isinstance(value, str) else None


def _number_in(text: str) -> Decimal | str:
    """The default of a float or double that is written as a string. It stays one if it is not a finite number."""
    match = _JAVA_NUMBER.fullmatch(text.strip())
    if match is None:
        return text
    number = float.fromhex(match["hexadecimal"]) if match["hexadecimal"] else float(match["decimal"] or match[0])
    return Decimal(repr(number)) if math.isfinite(number) else json.dumps(number)


def _check_name(name: str) -> None:
    # Java accepts all letters and digits of Unicode.
    if not name or not (name[0].isalpha() or name[0] == "_") or not name.replace("_", "a").isalnum():
        raise ValueError(f"illegal name: {name!r}")


def _check_symbols(enum: AvroType) -> None:
    for symbol in enum.symbols:
        _check_name(symbol)
    if len(set(enum.symbols)) < len(enum.symbols):
        raise ValueError(f"enum {enum.name} has a duplicate symbol")
    if enum.default is not None and enum.default not in enum.symbols:
        raise ValueError(f"the default of enum {enum.name} is not one of its symbols")


def _texts(node: dict[str, Any], key: str) -> list[str]:
    texts = node.get(key, [])
    if not isinstance(texts, list) or not all(isinstance(each, str) for each in texts):
        raise ValueError(f"{key} must be a list of strings")
    return texts


def _is_valid_default(node: AvroType, value: Any) -> bool:
    match node.kind:
        case "null":
            return value is None
        case "boolean":
            return isinstance(value, bool)
        case "int" | "long":
            limit = 2 ** (31 if node.kind == "int" else 63)
            return isinstance(value, int) and not isinstance(value, bool) and -limit <= value < limit
        case "float" | "double":
            return isinstance(value, int | Decimal) and not isinstance(value, bool)
        case "bytes" | "string" | "enum" | "fixed":
            return isinstance(value, str)
        case "array":
            assert node.items is not None
            return isinstance(value, list) and all(_is_valid_default(node.items, each) for each in value)
        case "map":
            assert node.items is not None
            return isinstance(value, dict) and all(_is_valid_default(node.items, each) for each in value.values())
        case "union":
            return any(_is_valid_default(branch, value) for branch in node.branches)
    return isinstance(value, dict) and all(
        _is_valid_default(each.type, value[each.name]) if each.name in value else each.has_valid_default
        for each in node.fields
    )


# --- writing -----------------------------------------------------------------------------------------------------


def _write(node: AvroType, namespace: str, written: set[str], style: _Style) -> str:
    """The canonical text of a type.

    `written` has the names of the types that are already defined, which are written by name only. This function adds
    each type that it defines."""
    if node.kind == "union":
        return "[" + ",".join([_write(each, namespace, written, style) for each in node.branches]) + "]"
    if node.name in written:
        return _json(_relative(node.name, namespace))
    if not node.name and not node.items and not node.properties:
        return _json(node.kind)
    # Java does not distinguish an error from a record when it compares schemas.
    kind = "record" if node.kind == "error" and style in (_Style.NORMALIZED, _Style.COMPARED) else node.kind
    parts = [f'"type":{_json(kind)}']
    if node.name:
        written.add(node.name)
        parts += _write_named(node, namespace, written, style)
    elif node.items is not None:
        parts.append(f'"{_ITEMS[node.kind]}":{_write(node.items, namespace, written, style)}')
    parts += _write_properties(node.properties, style, _logical_keys(node) if style is _Style.NORMALIZED else ())
    if node.aliases:
        own_namespace = node.name.rpartition(".")[0]
        parts.append(f'"aliases":{_json([_relative(alias, own_namespace) for alias in _aliases(node, style)])}')
    return "{" + ",".join(parts) + "}"


def _write_named(node: AvroType, namespace: str, written: set[str], style: _Style) -> list[str]:
    own_namespace, _, short_name = node.name.rpartition(".")
    parts = [f'"name":{_json(short_name)}']
    if own_namespace != namespace:
        parts.append(f'"namespace":{_json(own_namespace)}')
    if node.doc or (node.doc is not None and style is not _Style.NORMALIZED):
        parts.append(f'"doc":{_json(node.doc)}')
    if node.kind == "enum":
        parts.append(f'"symbols":{_json(node.symbols)}')
        if node.default is not None:
            parts.append(f'"default":{_json(node.default)}')
    elif node.kind == "fixed":
        parts.append(f'"size":{node.size}')
    else:
        fields = [_write_field(each, own_namespace, written, style) for each in node.fields]
        parts.append(f'"fields":[{",".join(fields)}]')
    return parts


def _write_field(node: AvroField, namespace: str, written: set[str], style: _Style) -> str:
    parts = [f'"name":{_json(node.name)}', f'"type":{_write(node.type, namespace, written, style)}']
    if node.doc is not None:
        parts.append(f'"doc":{_json(node.doc)}')
    if node.has_default:
        parts.append(f'"default":{_json(_default(node, style))}')
    if node.order != "ascending":
        parts.append(f'"order":{_json(node.order)}')
    if node.aliases:
        parts.append(f'"aliases":{_json(_aliases(node, style))}')
    return "{" + ",".join(parts + _write_properties(node.properties, style)) + "}"


def _default(node: AvroField, style: _Style) -> Any:
    kind = node.type.branches[0].kind if node.type.branches else node.type.kind
    if style is _Style.NORMALIZED and kind in ("float", "double") and type(node.default) is int:
        return Decimal(node.default)
    return node.default if style in (_Style.AS_WRITTEN, _Style.SORTED) else sorted_keys(node.default)


def _aliases(node: AvroType | AvroField, style: _Style) -> list[str]:
    return node.aliases if style in (_Style.AS_WRITTEN, _Style.SORTED) else sorted(node.aliases)


def _logical_keys(node: AvroType) -> tuple[str, ...]:
    """The properties that make up a logical type which Java knows."""
    name = node.properties.get("logicalType")
    if name == "decimal" and node.kind in ("bytes", "fixed") and "precision" in node.properties:
        return ("logicalType", "precision", "scale") if node.properties.get("scale") else ("logicalType", "precision")
    return ("logicalType",) if isinstance(name, str) and name in _LOGICAL_TYPES.get(node.kind, ()) else ()


def _write_properties(properties: dict[str, Any], style: _Style, first: Iterable[str] = ()) -> list[str]:
    ordered = properties if style is _Style.AS_WRITTEN else dict.fromkeys(first) | sorted_keys(properties)
    return [f"{_json(key)}:{_json(value)}" for key, value in ordered.items()]


def _relative(name: str, namespace: str) -> str:
    own_namespace, _, short_name = name.rpartition(".")
    return short_name if own_namespace in ("", namespace) else name


def _json(value: Any) -> str:
    return write_json(value, java_double)
