"""Checks a new JSON schema as the libraries in Confluent's registry do.

They check no meta-schema. They read the keywords of the schema's draft that they need, and refuse a value of the wrong
kind or a reference to nothing. So they accept harmless flaws, such as an empty `required` or one example without a
list. Definitions that nothing refers to do not count.

Each document has its own draft, or else that of the schema that lists it. The tables also accept what only the
meta-schema of a draft allows, such as a list in `items` in draft 2019-09.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any

from millstream.broker.schemas.json_schema.references import PARTS_BY_NAME, Documents, Place
from millstream.broker.schemas.json_text import write_json

TEXT_IN_ERRORS_MAX = 100
_TYPES = ("array", "boolean", "integer", "null", "number", "object", "string")

_Test = Callable[[Any], bool]
_Tables = tuple[Mapping[str, _Test], Mapping[str, _Test]]


def _is(*kinds: type) -> _Test:
    return lambda value: type(value) in kinds


def _list_of(test: _Test) -> _Test:
    return lambda value: isinstance(value, list) and all(map(test, value))


def _object_of(test: _Test) -> _Test:
    return lambda value: isinstance(value, dict) and all(map(test, value.values()))


def _either(*tests: _Test) -> _Test:
    return lambda value: any(test(value) for test in tests)


_SCHEMA, _NUMBER, _NAMES = _is(dict, bool), _is(int, float, Decimal), _list_of(_is(str))
# The keywords that are read, each with the test for its value: those with schemas in them, and the others.
_PARTS: Mapping[str, _Test] = {
    **dict.fromkeys(("additionalProperties", "not"), _SCHEMA),
    **dict.fromkeys(("allOf", "anyOf", "oneOf"), _list_of(_SCHEMA)),
    **dict.fromkeys(("properties", "patternProperties"), _object_of(_SCHEMA)),
}
_PARTS_4: Mapping[str, _Test] = {
    **_PARTS,
    "additionalItems": _SCHEMA,
    "items": _either(_SCHEMA, _list_of(_SCHEMA)),
    "dependencies": _object_of(_either(_SCHEMA, _NAMES)),
}
_PARTS_6 = {**_PARTS_4, "contains": _SCHEMA, "propertyNames": _SCHEMA}
_PARTS_7 = {**_PARTS_6, **dict.fromkeys(("if", "then", "else"), _SCHEMA)}
_PARTS_2019: Mapping[str, _Test] = {
    **_PARTS,
    **dict.fromkeys(("items", "contains", "propertyNames", "if", "then", "else"), _SCHEMA),
    **dict.fromkeys(("unevaluatedItems", "unevaluatedProperties"), _SCHEMA),
    "prefixItems": _list_of(_SCHEMA),
    "dependentSchemas": _object_of(_SCHEMA),
}
_VALUES: Mapping[str, _Test] = {
    **dict.fromkeys(("$ref", "title", "description", "pattern", "format"), _is(str)),
    **dict.fromkeys(("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"), _NUMBER),
    **dict.fromkeys(("minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"), _NUMBER),
    "type": _either(_TYPES.__contains__, _list_of(_TYPES.__contains__)),
    "multipleOf": lambda value: _NUMBER(value) and value != 0,
    "enum": _is(list),
    "required": _NAMES,
    "uniqueItems": _is(bool),
}
_VALUES_4 = {**_VALUES, "id": _is(str), "exclusiveMinimum": _is(bool), "exclusiveMaximum": _is(bool)}
_VALUES_6 = {**_VALUES, "$id": _is(str)}
_VALUES_7 = {**_VALUES_6, "readOnly": _is(bool), "writeOnly": _is(bool)}
_VALUES_2019: Mapping[str, _Test] = {
    **_VALUES,
    **dict.fromkeys(("readOnly", "writeOnly", "deprecated"), _is(bool)),
    "dependentRequired": _object_of(_NAMES),
}
_ANY_LIMITS = dict.fromkeys(("exclusiveMinimum", "exclusiveMaximum"), _either(_NUMBER, _is(bool)))
# By a part of the address in `$schema`. Any other schema is read as draft 7.
_DRAFTS: Mapping[str, _Tables] = {
    "draft-04": (_PARTS_4, _VALUES_4),
    "json-schema.org/schema": (_PARTS_4, {**_VALUES, **_ANY_LIMITS}),
    "draft-06": (_PARTS_6, _VALUES_6),
    "draft/2019-09": ({**_PARTS_2019, "items": _PARTS_4["items"]}, _VALUES_2019),
    "draft/2020-12": (_PARTS_2019, _VALUES_2019),
    "": (_PARTS_7, _VALUES_7),
}


def check_json_schema(documents: Documents) -> None:
    """Raises ValueError with the reason, or RecursionError."""
    root = documents.roots[0]
    if isinstance(root.content, dict) and not isinstance(root.content.get("$schema"), str | None):
        raise ValueError("$schema must be a string")
    root_tables = _tables_at(root, _DRAFTS[""])
    waiting, seen = [(root.content, root_tables)], set()
    while waiting:
        content, tables = waiting.pop()
        if not isinstance(content, dict) or id(content) in seen:
            continue
        seen.add(id(content))
        parts, values = tables
        if isinstance(content.get("$ref"), str):
            target = documents.look_up(content)
            waiting.append((target.content, _tables_at(target, root_tables)))
            if values is not _VALUES_2019:  # the earlier drafts ignore everything beside a reference
                continue
        for key, value in content.items():
            test = parts.get(key) or values.get(key)
            if test is not None and not test(value):
                text = repr(value) if isinstance(value, str) else write_json(value)
                raise ValueError(f"{text[:TEXT_IN_ERRORS_MAX]} is not valid as the value of {key}")
            if key in parts:
                inner = value.values() if key in PARTS_BY_NAME else value if isinstance(value, list) else [value]
                waiting += [(each, tables) for each in inner]


def _tables_at(place: Place | None, otherwise: _Tables) -> _Tables:
    """The tables for the nearest `$schema` around `place`."""
    while place is not None:
        if isinstance(place.content, dict) and isinstance(draft := place.content.get("$schema"), str):
            return next(tables for name, tables in _DRAFTS.items() if name in draft)
        place = place.parent
    return otherwise
