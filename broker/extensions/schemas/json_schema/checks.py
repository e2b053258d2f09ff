"""Checks a new JSON schema as the libraries in Confluent's registry do.

They check no meta-schema. They read the keywords of the schema's draft that they need, and refuse a value of the wrong
kind or a reference to nothing. So they accept harmless flaws, such as an empty `required` or one example without a
list. Definitions that nothing refers to do not count.

A schema that the meta-schema of its draft allows is accepted, too.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from decimal import Decimal
from typing import Any

from jsonschema import FormatChecker
from jsonschema.exceptions import SchemaError
from jsonschema.validators import Draft7Validator, validator_for

from millstream.broker.extensions.schemas.json_schema.references import entered, look_up
from millstream.broker.extensions.schemas.json_text import write_json

TEXT_IN_ERRORS_MAX = 100
_TYPES = ("array", "boolean", "integer", "null", "number", "object", "string")
# Turns off format checks when a schema is validated: its patterns are JavaScript's, which Python may refuse.
_NO_FORMATS = FormatChecker(())

_Test = Callable[[Any], bool]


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
_PARTS_BY_NAME = ("dependencies", "dependentSchemas", "patternProperties", "properties")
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
# By a part of the address in `$schema`. Any other schema is read as draft 7.
_DRAFTS = {
    "draft-04": (_PARTS_4, _VALUES_4),
    "json-schema.org/schema": (_PARTS_4, _VALUES_4),
    "draft-06": (_PARTS_6, _VALUES_6),
    "draft/2019-09": (_PARTS_2019, _VALUES_2019),
    "draft/2020-12": (_PARTS_2019, _VALUES_2019),
    "": (_PARTS_7, _VALUES_7),
}


def check_json_schema(content: Any, scope: Any) -> None:
    """Raises ValueError with the reason, or RecursionError."""
    if not isinstance(content, dict):
        return
    draft = content.get("$schema", "")
    if not isinstance(draft, str | None):
        raise ValueError("$schema must be a string")
    parts, values = next(tables for name, tables in _DRAFTS.items() if name in (draft or ""))
    flaws = list(_flaws(content, entered(content, scope), parts, values))
    if flaws and not _meta_schema_allows(content):
        raise ValueError(flaws[0])


def _flaws(root: Any, root_scope: Any, parts: Mapping[str, _Test], values: Mapping[str, _Test]) -> Iterator[str]:
    """The keywords with a wrong value. Raises ValueError for a reference to nothing."""
    waiting, seen = [(root, root_scope)], set()
    while waiting:
        content, scope = waiting.pop()
        if not isinstance(content, dict) or id(content) in seen:
            continue
        seen.add(id(content))
        if isinstance(content.get("$ref"), str):
            waiting.append(look_up(content["$ref"], scope))
            if parts is not _PARTS_2019:  # the earlier drafts ignore everything beside a reference
                continue
        for key, value in content.items():
            test = parts.get(key) or values.get(key)
            if test is not None and not test(value):
                text = repr(value) if isinstance(value, str) else write_json(value)
                yield f"{text[:TEXT_IN_ERRORS_MAX]} is not valid as the value of {key}"
            if key in parts:
                is_by_name = key in _PARTS_BY_NAME and isinstance(value, dict)
                inner = value.values() if is_by_name else value if isinstance(value, list) else [value]
                waiting += [(each, entered(each, scope)) for each in inner]


def _meta_schema_allows(content: Any) -> bool:
    plain = json.loads(write_json(content))
    try:
        validator_for(plain, default=Draft7Validator).check_schema(plain, format_checker=_NO_FORMATS)
    except (SchemaError, AttributeError):  # the second one for a `$schema` of null
        return False
    return True
