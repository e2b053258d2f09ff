"""Checks values against a JSON schema. `format` and the keywords about content are only annotations.

The engine is stricter about schemas than the registry, so it gets a copy in which each reference is a plain pointer.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from graphlib import TopologicalSorter
from itertools import islice
from typing import Any
from urllib.parse import quote

from jsonschema_rs import RegexOptions

from millstream.broker.schemas.expansion import Expansion
from millstream.broker.schemas.json_schema.engine import UNLISTED, JsonEngine, Texts, compile_schema
from millstream.broker.schemas.json_schema.java_patterns import for_engine
from millstream.broker.schemas.json_schema.references import Documents, Place
from millstream.broker.schemas.json_text import read_first_json, write_json

# The limit of `$ref` and `allOf` entries that are searched for the type of a schema. They can form a cycle.
ROOT_PARTS_MAX = 100
# What a command checks in its own process: the keys and items of the schema, the memory of each pattern, the bytes of
# the value, and those times the keys and items.
FAST_SIZE_MAX, FAST_PATTERN_BYTES_MAX, FAST_VALUE_BYTES_MAX, FAST_STEPS_MAX = 2000, 256 * 1024, 32 * 1024, 2_000_000
_TYPES = frozenset(("null", "boolean", "number", "string", "array", "object"))
_TYPE_NAMES = {type(None): "null", bool: "boolean", str: "string", list: "array", dict: "object"}


class JsonValues:
    """Checks the values of one schema. The constructor raises ValueError or RecursionError.

    `engine` limits all values together. Without it, each value has a limit of its own, and the usual ones are checked
    in this process, which only a command can afford.

    `root_keywords` are the keywords that apply to the whole value."""

    def __init__(self, text: str, references: Mapping[str, str], engine: JsonEngine | None) -> None:
        self.schema = read_first_json(text)
        documents = Documents(self.schema, {name: read_first_json(each) for name, each in references.items()})
        documents.followed(self.schema)  # the engine would accept everything if this is a circle
        self.root_keywords: set[str] = set()
        self._types = _TYPES
        with suppress(TypeError, AttributeError, ValueError, RecursionError):  # `check` reports these
            self.root_keywords.update(_root_keywords(documents))
            self._types = _allowed_types(documents, documents.roots[0].content, {})
        self._texts = _texts_for_engine(documents)
        self._engine = engine or JsonEngine()
        self._is_for_command = engine is None
        size = sum(text.count(",") + text.count(":") for _, text in self._texts) + 1
        self._fast = _fast_validator(documents, self._texts) if engine is None and size <= FAST_SIZE_MAX else None
        self._fast_bytes_max = min(FAST_VALUE_BYTES_MAX, FAST_STEPS_MAX // size)

    @property
    def takes_list(self) -> bool:
        return "array" in self._types

    def takes_literal(self, value: float | bool | None) -> bool:
        """False if the schema allows strings, but no value of the type of `value`."""
        return _type_of(value) in self._types or "string" not in self._types

    def check(self, value: bytes) -> None:
        """Raises ValueError with the reason if the JSON text `value` is not valid."""
        if self._fast and len(value) <= self._fast_bytes_max:
            # Only the engine explains, because the reasons of nested alternatives multiply.
            with suppress(ValueError):
                if self._fast.is_valid(value):
                    return
        self._engine.allow_for(self._texts, value, is_new_request=self._is_for_command)
        if problem := self._engine.problem(self._texts, value):
            raise ValueError(problem)


def is_found(pattern: str, name: str, engine: JsonEngine) -> bool:
    """Whether a part of `name` matches. Raises ValueError if that cannot be checked."""
    if (pattern, name) not in engine.found:
        schema = json.dumps({"pattern": for_engine(pattern)})
        engine.found[pattern, name] = not engine.problem((("urn:pattern", schema),), json.dumps(name).encode())
    return engine.found[pattern, name]


def _fast_validator(documents: Documents, texts: Texts) -> Any:
    """None for what can need exponential time or a deep stack: recursion, lookarounds, and the keywords named here."""
    targets = {_pointer(each): each.content["$ref"] for each in documents.parts.values() if "$ref" in each.content}
    keywords = [found for _, text in texts for found in re.findall(r'"(\$\w*[rR]ef|unevaluated\w+)":', text)]
    if keywords != ["$ref"] * len(targets):
        return None
    with suppress(ValueError, TypeError):
        inside = {each: [targets[at] for at in targets if f"{at}/".startswith(each + "/")] for each in targets.values()}
        TopologicalSorter(inside).prepare()
        return compile_schema(texts, RegexOptions(size_limit=FAST_PATTERN_BYTES_MAX))
    return None


def _root_keywords(documents: Documents) -> Iterator[str]:
    """The keywords that apply to the whole value, also through `$ref` and `allOf`."""
    parts = [documents.roots[0].content]
    for part in islice(parts, ROOT_PARTS_MAX):
        if isinstance(part, dict):
            yield from part
            parts += part.get("allOf", [])[:ROOT_PARTS_MAX]
            if "$ref" in part:
                parts.append(documents.look_up(part).content)


def _allowed_types(documents: Documents, part: Any, known: dict[int, frozenset[str]]) -> frozenset[str]:
    """The types that `type`, `enum` and `const` leave for a value. An integer counts as a number."""
    if not isinstance(part, dict):
        return frozenset() if part is False else _TYPES
    if id(part) not in known:
        types = known[id(part)] = _TYPES
        if "type" in part:
            names = part["type"] if isinstance(part["type"], list) else [part["type"]]
            types &= {"number" if name == "integer" else name for name in names}
        if "enum" in part or "const" in part:
            types &= set(map(_type_of, [part["const"]] if "const" in part else part["enum"]))
        for each in [*part.get("allOf", ()), *([documents.look_up(part).content] if "$ref" in part else ())]:
            types &= _allowed_types(documents, each, known)
        for keyword in part.keys() & {"anyOf", "oneOf"}:
            types &= {name for each in part[keyword] for name in _allowed_types(documents, each, known)}
        known[id(part)] = types
    return known[id(part)]


def _type_of(value: Any) -> str:
    return _TYPE_NAMES.get(type(value), "number")


def _texts_for_engine(documents: Documents) -> Texts:
    """Rewrite the documents in place."""
    expansion = Expansion("its references are too long")
    for place in list(documents.parts.values()):
        part = place.content
        if isinstance(part.get("$ref"), str):
            try:
                part["$ref"] = expansion.counted(_pointer(documents.look_up(part)))
            except ValueError:  # the engine refuses this pointer, unless nothing uses the part
                part["$ref"] = f"urn:document:0#/{UNLISTED}{quote(part['$ref'], safe='')}"
        for key in ("$id", "id", "$schema", "contentEncoding", "contentMediaType"):
            if isinstance(part.get(key), str):
                del part[key]
        if place.parent is None or place.draft != place.parent.draft:
            part["$schema"] = place.draft
        if place.parent is None or place.bases[0] != place.parent.bases[0]:  # for `$dynamicRef`
            part["id" if "draft-04" in place.draft else "$id"] = quote(place.bases[0], safe="%/:?=&+")
        if isinstance(part.get("pattern"), str):
            part["pattern"] = for_engine(part["pattern"])
        if isinstance(part.get("patternProperties"), dict):
            part["patternProperties"] = {for_engine(key): each for key, each in part["patternProperties"].items()}
    return tuple((root.key, write_json(root.content)) for root in documents.roots)


def _pointer(place: Place) -> str:
    steps = []
    while place.parent is not None:
        steps.append("/" + quote(place.key.replace("~", "~0").replace("/", "~1")))
        place = place.parent
    return f"{place.key}#{''.join(reversed(steps))}"
