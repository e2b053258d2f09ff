"""Avro schemas: a validated model, and the canonical text, which decides whether a schema is new.

The canonical text is that of Java's `Schema.toString()`: no white space, attributes in a fixed order, and each name in
full only where the namespace changes. The checks are those of Java's parser, too. The Avro packages for Python accept
many schemas that Java refuses, such as duplicate fields or invalid names, and then no Java client could use them.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

from millstream.broker.extensions.schemas.json_text import java_double, read_json_with_comments, sorted_keys, write_json

PRIMITIVES = frozenset({"null", "boolean", "int", "long", "float", "double", "bytes", "string"})
_TYPE_ATTRIBUTES = frozenset(
    {"type", "name", "namespace", "doc", "aliases", "fields", "items", "values", "symbols", "size"}
)
_FIELD_ATTRIBUTES = frozenset({"name", "type", "doc", "default", "order", "aliases"})
_ITEMS = {"array": "items", "map": "values"}
_NO_DEFAULT = object()
TEXT_IN_ERRORS_MAX = 100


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


@dataclass(frozen=True, slots=True)
class AvroSchema:
    """A parsed Avro schema.

    `text` mentions the types of referenced schemas by name only. `resolved_text` has their full definitions."""

    root: AvroType
    text: str
    resolved_text: str

    def is_same(self, other: AvroSchema) -> bool:
        return self.resolved_text == other.resolved_text

    def in_format(self, name: str) -> str | None:
        return self.resolved_text if name == "resolved" else None


def parse_avro(text: str, references: Iterable[str], *, is_new: bool, normalize: bool) -> AvroSchema:
    """Parse and check an Avro schema.

    `references` are the texts of the referenced schemas, each one after those that it needs itself.

    Only new schemas must have valid default values. Raises ValueError with the reason, or RecursionError."""
    names: dict[str, AvroType] = {}
    for reference in references:
        _Reader(names, checks_defaults=False).read(read_json_with_comments(reference), "")
    referenced = set(names)
    root = _Reader(names, checks_defaults=is_new).read(read_json_with_comments(text), "")
    resolved_text = _write(root, "", set(), normalize)
    return AvroSchema(root, _write(root, "", referenced, normalize) if referenced else resolved_text, resolved_text)


# --- reading -----------------------------------------------------------------------------------------------------


class _Reader:
    """Parses one schema, and adds the types that it names to `names`."""

    def __init__(self, names: dict[str, AvroType], *, checks_defaults: bool) -> None:
        self._names = names
        self._checks_defaults = checks_defaults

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
        found = self._names.get(_full_name(name, namespace)) or self._names.get(name)
        if found is None:
            raise ValueError(f"undefined name: {name}")
        return found

    def _read_union(self, nodes: list[Any], namespace: str) -> AvroType:
        branches = [self.read(each, namespace) for each in nodes]
        seen = set()
        for branch in branches:
            if branch.kind == "union":
                raise ValueError("a union must not contain another union")
            if (branch.name or branch.kind) in seen:
                raise ValueError(f"duplicate in union: {branch.name or branch.kind}")
            seen.add(branch.name or branch.kind)
        return AvroType("union", branches=branches)

    def _read_named(self, node: dict[str, Any], kind: str, namespace: str, properties: dict[str, Any]) -> AvroType:
        if not isinstance(node.get("name"), str):
            raise ValueError(f"{kind} without a name")
        name = _full_name(node["name"], node.get("namespace", namespace) or "")
        own_namespace, _, short_name = name.rpartition(".")
        _check_name(short_name)
        aliases = [_full_name(alias, own_namespace) for alias in _texts(node, "aliases")]
        result = AvroType(kind, name, node.get("doc"), aliases, properties=properties)
        former = self._names.setdefault(name, result)
        if kind == "enum":
            result.symbols = _texts(node, "symbols")
            result.default = properties.pop("default", None)
            _check_symbols(result)
        elif kind == "fixed":
            result.size = node.get("size", -1)
            if not isinstance(result.size, int) or result.size < 0:
                raise ValueError(f"{name} needs a size of 0 or more")
        else:
            if not isinstance(node.get("fields"), list):
                raise ValueError(f"record {name} has no fields")
            seen = set()
            for each in node["fields"] if former is result else ():
                result.fields.append(self._read_field(each, own_namespace))
                if result.fields[-1].name in seen:
                    raise ValueError(f"record {name} has two fields named {result.fields[-1].name}")
                seen.add(result.fields[-1].name)
        # As in Java, an enum or fixed type may be defined again in the same way, but a record may not.
        is_equal = (former.kind, former.symbols, former.size, former.properties) == (
            (result.kind, result.symbols, result.size, result.properties)
        )
        if name in PRIMITIVES or (former is not result and (kind in ("record", "error") or not is_equal)):
            raise ValueError(f"{name} is defined twice")
        return former

    def _read_field(self, node: Any, namespace: str) -> AvroField:
        if not isinstance(node, dict) or not isinstance(node.get("name"), str) or "type" not in node:
            raise ValueError(f"not a field with a name and a type: {write_json(node)[:TEXT_IN_ERRORS_MAX]}")
        _check_name(node["name"])
        field = AvroField(
            name=node["name"],
            type=self.read(node["type"], namespace),
            doc=node.get("doc"),
            default=node.get("default", _NO_DEFAULT),
            order=node.get("order", "ascending"),
            aliases=_texts(node, "aliases"),
            properties={key: value for key, value in node.items() if key not in _FIELD_ATTRIBUTES},
        )
        if field.order not in ("ascending", "descending", "ignore"):
            raise ValueError(f"field {field.name} has the unknown order {field.order}")
        field.has_valid_default = field.has_default and _is_valid_default(field.type, field.default)
        if self._checks_defaults and field.has_default and not field.has_valid_default:
            raise ValueError(f"invalid default for field {field.name}: {_json(field.default)}")
        return field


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


def _full_name(name: str, namespace: str) -> str:
    if "." in name:
        return name.removeprefix(".")
    return f"{namespace}.{name}" if namespace else name


# --- writing -----------------------------------------------------------------------------------------------------


def _write(node: AvroType, namespace: str, written: set[str], normalize: bool) -> str:
    """The canonical text of a type.

    `written` has the names of the types that are already defined, which are written by name only. This function adds
    each type that it defines."""
    if node.kind == "union":
        return "[" + ",".join([_write(each, namespace, written, normalize) for each in node.branches]) + "]"
    if node.name in written:
        return _json(_relative(node.name, namespace))
    if not node.name and not node.items and not node.properties:
        return _json(node.kind)
    parts = [f'"type":{_json(node.kind)}']
    if node.name:
        written.add(node.name)
        parts += _write_named(node, namespace, written, normalize)
    elif node.items is not None:
        parts.append(f'"{_ITEMS[node.kind]}":{_write(node.items, namespace, written, normalize)}')
    parts += _write_properties(node.properties, normalize)
    if node.aliases:
        own_namespace = node.name.rpartition(".")[0]
        parts.append(f'"aliases":{_json([_relative(alias, own_namespace) for alias in node.aliases])}')
    return "{" + ",".join(parts) + "}"


def _write_named(node: AvroType, namespace: str, written: set[str], normalize: bool) -> list[str]:
    own_namespace, _, short_name = node.name.rpartition(".")
    parts = [f'"name":{_json(short_name)}']
    if own_namespace != namespace:
        parts.append(f'"namespace":{_json(own_namespace)}')
    if node.doc is not None:
        parts.append(f'"doc":{_json(node.doc)}')
    if node.kind == "enum":
        parts.append(f'"symbols":{_json(node.symbols)}')
        if node.default is not None:
            parts.append(f'"default":{_json(node.default)}')
    elif node.kind == "fixed":
        parts.append(f'"size":{node.size}')
    else:
        fields = [_write_field(each, own_namespace, written, normalize) for each in node.fields]
        parts.append(f'"fields":[{",".join(fields)}]')
    return parts


def _write_field(node: AvroField, namespace: str, written: set[str], normalize: bool) -> str:
    parts = [f'"name":{_json(node.name)}', f'"type":{_write(node.type, namespace, written, normalize)}']
    if node.doc is not None:
        parts.append(f'"doc":{_json(node.doc)}')
    if node.has_default:
        parts.append(f'"default":{_json(node.default)}')
    if node.order != "ascending":
        parts.append(f'"order":{_json(node.order)}')
    if node.aliases:
        parts.append(f'"aliases":{_json(node.aliases)}')
    return "{" + ",".join(parts + _write_properties(node.properties, normalize)) + "}"


def _write_properties(properties: dict[str, Any], normalize: bool) -> list[str]:
    ordered = sorted_keys(properties) if normalize else properties
    return [f"{_json(key)}:{_json(value)}" for key, value in ordered.items()]


def _relative(name: str, namespace: str) -> str:
    own_namespace, _, short_name = name.rpartition(".")
    return short_name if own_namespace in ("", namespace) else name


def _json(value: Any) -> str:
    return write_json(value, java_double)
