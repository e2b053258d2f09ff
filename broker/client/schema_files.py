"""Files with a schema, as commands, set-up files and the console accept them.

A file has the schema itself, or a wrapper: a registry's request or response, or the output of `schemas describe
--json`. As a JSON Schema, a wrapper has only unknown keywords, and would accept every value.
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from typing import Any

from millstream.broker.text.exact_json import read_exactly, write_exactly

# The types of schemas as users write them. A registry has them in capitals.
SCHEMA_TYPES = ("avro", "json", "protobuf")
# The parts of a wrapper that belong to its schema. Its subject, version and id do not.
ADDITIONS = ("references", "metadata", "ruleSet")

_TYPE_OF_SUFFIX = {".avsc": "avro", ".avro": "avro", ".proto": "protobuf"}
# Only Avro has these types, and only JSON Schema has "object".
_AVRO_TYPES = ("record", "enum", "fixed")
_JSON_SCHEMA_KEYWORDS = frozenset({"$schema", "$ref", "properties", "allOf", "anyOf", "oneOf"})

# The body of a request that registers, finds or checks a schema.
SchemaRequest = dict[str, Any]


def schema_request(text: str, path: str, kind: str | None = None) -> SchemaRequest:
    """The request for the text of a file. It lacks `schemaType` if neither `kind` nor the file states the type.

    Raises ValueError, whose message follows the file's name."""
    request = unwrapped(text) or {"schema": text}
    if kind and request.get("schemaType", kind.upper()) != kind.upper():
        raise ValueError(f"has a schema of the type {request['schemaType'].lower()}, not {kind.lower()}")
    kind = request.get("schemaType") or kind or _type_of_file(path, request["schema"])
    return request | ({"schemaType": kind.upper()} if kind else {})


def unwrapped(text: str) -> SchemaRequest | None:
    """The request for the schema in a wrapper, with `schemaType` if the wrapper has it. None for any other text."""
    found = _json_object(text)
    schema, types = found.get("schema"), [each.upper() for each in SCHEMA_TYPES]
    if not isinstance(schema, str | dict) or found.keys() & _JSON_SCHEMA_KEYWORDS:
        return None
    if "type" in found and found["type"] not in types:
        return None
    request = {"schema": schema if isinstance(schema, str) else write_exactly(schema)}
    if kind := found.get("schemaType") or found.get("type"):
        request["schemaType"] = str(kind).upper()
    return request | {name: json.loads(write_exactly(found[name])) for name in ADDITIONS if found.get(name)}


def _type_of_file(path: str, text: str) -> str | None:
    """The type that the suffix or the content states. The suffix `.json` states none: people also use it for Avro.

    Raises ValueError for what begins like JSON, but is none."""
    if kind := _TYPE_OF_SUFFIX.get(os.path.splitext(path)[1].lower()):
        return kind
    if text.lstrip().startswith(("{", "[")):
        try:
            json.loads(text)
        except json.JSONDecodeError as error:
            raise ValueError(f"is not valid JSON: {error.msg} at line {error.lineno}, column {error.colno}") from None
        except RecursionError:
            return None
    found = _json_object(text)
    if found.get("type") in _AVRO_TYPES:
        return "avro"
    return "json" if "$schema" in found or found.get("type") == "object" else None


def _json_object(text: str) -> dict[str, Any]:
    with suppress(ValueError, RecursionError):
        if isinstance(found := read_exactly(text), dict):
            return found
    return {}
