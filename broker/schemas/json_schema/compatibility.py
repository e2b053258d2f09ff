"""Whether everything that is valid for one JSON schema is valid for a newer one.

The rules and the names of the problems are those of Confluent's registry. Its most surprising one: if objects may have
unknown properties, as by default, a new property is incompatible, because old data may have it with another type.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import Any

from millstream.broker.schemas.expansion import Expansion
from millstream.broker.schemas.json_schema.engine import JsonEngine
from millstream.broker.schemas.json_schema.schema import JsonSchema, JsonType, model_of
from millstream.broker.schemas.json_schema.values import is_found
from millstream.broker.schemas.json_text import sorted_keys, write_json

# How many pairs of subschemas one check may compare. Nested allOf, anyOf and oneOf can need very many.
COMPARISONS_MAX = 30_000
# A comparison gives up after this many problems. They can multiply, because a type's problems count at each use of it.
PROBLEMS_MAX = 100_000
# A longer name is cut in a path, because each problem below it repeats it.
PATH_STEP_CHARACTERS_MAX = 200
# A problem: its name, and the path to it in the schema.
JsonProblem = tuple[str, str]
_Identity = tuple[int, str, str, str, int]
# The problems that the compatibility policy LENIENT allows.
_LENIENT = frozenset({
    "ADDITIONAL_PROPERTIES_NARROWED", "ADDITIONAL_PROPERTIES_REMOVED", "UNEVALUATED_PROPERTIES_NARROWED",
    "UNEVALUATED_PROPERTIES_REMOVED", "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL",
    "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
})  # fmt: skip


def json_problems(
    reader: JsonSchema, writer: JsonSchema, *, is_lenient: bool = False, engine: JsonEngine | None = None
) -> list[JsonProblem]:
    """The incompatibilities of two JSON schemas. Empty if all data that is valid for `writer` is valid for `reader`.

    `is_lenient` lets optional properties come and go. `engine` matches the patterns, if several comparisons share its
    time. Raises ValueError if the schemas cannot be compared."""
    comparison = _Comparison(_LENIENT if is_lenient else frozenset(), engine or JsonEngine())
    try:
        return comparison.compare(
            model_of(writer.content, writer.documents), model_of(reader.content, reader.documents)
        )
    except (TypeError, AttributeError, LookupError, ArithmeticError):  # an imported schema was never checked
        raise ValueError("a keyword has a value of the wrong kind") from None


class _Comparison:
    """Compares two JSON schemas.

    `old` is the schema of the writer, and `new` that of the reader. None stands for a missing schema."""

    def __init__(self, allowed: frozenset[str], engine: JsonEngine) -> None:
        self._allowed = allowed
        self.engine = engine
        # Cached results by the `_identity` of the old and the new schema. None marks a pair that is still being
        # compared, so that a recursive reference to it counts as compatible.
        self._results: dict[tuple[_Identity, _Identity], list[JsonProblem] | None] = {}
        self._problem_count = 0
        self._expansion = Expansion("the schemas have too many differences")

    def part(self, old: JsonType, old_content: Any, new: JsonType, new_content: Any, path: str) -> list[JsonProblem]:
        """Compare a part of `old` with a part of `new`. None is a missing part."""
        if new_content is None:
            return []
        if old_content is None:
            return [("SCHEMA_ADDED", path)]
        return _below(path, self.compare(model_of(old_content, old.documents), model_of(new_content, new.documents)))

    def compare(self, old: JsonType, new: JsonType) -> list[JsonProblem]:
        """The problems of reading data of `old` with `new`. Their paths are relative to these parts."""
        pair = (_identity(old), _identity(new))
        if pair not in self._results:
            if len(self._results) >= COMPARISONS_MAX:
                raise ValueError("the schemas are too complex to compare")
            self._results[pair] = None
            self._results[pair] = [each for each in self._compare(old, new) if each[0] not in self._allowed]
        problems = self._results[pair] or []
        self._problem_count += len(problems)
        if self._problem_count > PROBLEMS_MAX:
            raise ValueError("the schemas have too many differences")
        self._expansion.add(sum([len(path) for _, path in problems]))
        return problems

    def _compare(self, old: JsonType, new: JsonType) -> list[JsonProblem]:
        if self._is_covered(old, new):
            return []
        if old.kind != new.kind:
            is_bytes = old.node.get("connect.type") == new.node.get("connect.type") == "bytes"
            return [] if old.kind == "never" or new.kind == "any" or is_bytes else [("TYPE_CHANGED", "")]
        compare = _BY_KIND.get(old.kind)
        return [] if compare is None else compare(self, old, new)

    def _is_covered(self, old: JsonType, new: JsonType) -> bool:
        """Whether a combination (allOf, anyOf or oneOf) and a simple schema are compatible through a single part.

        It is enough that one alternative of `new` accepts all data of `old`, or that `new` accepts all data of one part
        of an allOf in `old`. False if both or neither are combinations."""
        if old.kind != "combined" and new.kind == "combined" and (new.criterion != "allOf" or len(new.parts) == 1):
            return any(not self.compare(old, each) for each in parts_of(new))
        if old.kind == "combined" and new.kind != "combined" and (old.criterion == "allOf" or len(old.parts) == 1):
            return any(not self.compare(each, new) for each in parts_of(old))
        return False


def _identity(each: JsonType) -> _Identity:
    """A cache key. It is equal for models of the same part of a schema, which are created again for each comparison."""
    return id(each.node), each.kind, each.type, each.criterion, len(each.parts)


def parts_of(combined: JsonType) -> list[JsonType]:
    return [each if isinstance(each, JsonType) else model_of(each, combined.documents) for each in combined.parts]


def _below(path: str, problems: list[JsonProblem]) -> list[JsonProblem]:
    path = path[:PATH_STEP_CHARACTERS_MAX]
    return [(name, f"{path}/{inner}" if inner else path) for name, inner in problems]


# --- values --------------------------------------------------------------------------------------------------------


def _limits(old: Mapping[str, Any], new: Mapping[str, Any], upper: str, lower: str) -> list[JsonProblem]:
    """The problems from limits that `new` adds or tightens.

    `upper` and `lower` are the keywords of the two limits, such as maxLength and minLength."""
    problems = []
    for key, is_stricter, change in ((upper, Decimal.__lt__, "DECREASED"), (lower, Decimal.__gt__, "INCREASED")):
        before, now = _number(old.get(key)), _number(new.get(key))
        if now is not None and before is None:
            problems.append((f"{_constant(key)}_ADDED", key))
        elif now is not None and before is not None and is_stricter(now, before):
            problems.append((f"{_constant(key)}_{change}", key))
    return problems


def _number(value: Any) -> Decimal | None:
    return Decimal(value) if isinstance(value, int | Decimal) and not isinstance(value, bool) else None


def _constant(keyword: str) -> str:
    return re.sub(r"([A-Z])", r"_\1", keyword).upper()


def _strings(_: _Comparison, old: JsonType, new: JsonType) -> list[JsonProblem]:
    problems = _limits(old.node, new.node, "maxLength", "minLength")
    before, now = old.node.get("pattern"), new.node.get("pattern")
    if now is not None and now != before:
        problems.append(("PATTERN_ADDED" if before is None else "PATTERN_CHANGED", "pattern"))
    return problems


def _numbers(_: _Comparison, old: JsonType, new: JsonType) -> list[JsonProblem]:
    problems = _limits(old.node, new.node, "maximum", "minimum")
    problems += _limits(old.node, new.node, "exclusiveMaximum", "exclusiveMinimum")
    before, now = _number(old.node.get("multipleOf")), _number(new.node.get("multipleOf"))
    if now and before is None:
        problems.append(("MULTIPLE_OF_ADDED", "multipleOf"))
    elif now and before and before % now:
        problems.append(("MULTIPLE_OF_CHANGED" if now % before else "MULTIPLE_OF_EXPANDED", "multipleOf"))
    if new.type == "integer" != old.type:
        problems.append(("TYPE_NARROWED", ""))
    return problems


def _enums(_: _Comparison, old: JsonType, new: JsonType) -> list[JsonProblem]:
    before, now = ({write_json(sorted_keys(each)) for each in node["enum"]} for node in (old.node, new.node))
    if before <= now:
        return []
    return [("ENUM_ARRAY_NARROWED" if now < before else "ENUM_ARRAY_CHANGED", "enum")]


def _constants(_: _Comparison, old: JsonType, new: JsonType) -> list[JsonProblem]:
    return [] if old.node["const"] == new.node["const"] else [("ENUM_ARRAY_CHANGED", "const")]


def _negations(comparison: _Comparison, old: JsonType, new: JsonType) -> list[JsonProblem]:
    # The roles are exchanged: the new schema must exclude no more than the old one.
    is_wider = comparison.part(new, new.node["not"], old, old.node["not"], "not")
    return [("NOT_TYPE_EXTENDED", "not")] if is_wider else []


# --- objects -------------------------------------------------------------------------------------------------------


def _objects(comparison: _Comparison, old: JsonType, new: JsonType) -> list[JsonProblem]:
    problems = _required(old.node, new.node)
    before, now = old.node.get("properties", {}), new.node.get("properties", {})
    for name in {**before, **now}:
        path = f"properties/{name}"
        if name not in now:
            allowed = _content_for(comparison, new.node, name)
            problems += _removed(comparison, old, new, before[name], allowed, path, "PROPERTY")
        elif name not in before:
            problems += _added_property(comparison, old, new, name, path)
        else:
            problems += comparison.part(old, before[name], new, now[name], path)
    problems += _dependencies(comparison, old, new)
    problems += _others(comparison, old, new, "additionalProperties")
    problems += _unevaluated(comparison, old, new, "unevaluatedProperties")
    return problems + _limits(old.node, new.node, "maxProperties", "minProperties")


def _required(old: Mapping[str, Any], new: Mapping[str, Any]) -> list[JsonProblem]:
    """A problem for each property that both schemas have and only the new one requires, unless it has a default."""
    before, now = old.get("properties", {}), new.get("properties", {})
    return [
        ("REQUIRED_ATTRIBUTE_ADDED", f"required/{name}")
        for name in new.get("required", ())
        if name in before and name in now and name not in old.get("required", ()) and not _has_default(now[name])
    ]


def _added_property(comparison: _Comparison, old: JsonType, new: JsonType, name: str, path: str) -> list[JsonProblem]:
    content = new.node["properties"][name]
    is_required, has_default = name in new.node.get("required", ()), _has_default(content)
    allowed = _content_for(comparison, old.node, name)
    if allowed is True:
        if model_of(content, new.documents).kind == "any":
            return []
        if not is_required:
            return [("OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", path)]
        with_default = "_WITH_DEFAULT" if has_default else ""
        return [(f"REQUIRED_PROPERTY{with_default}_ADDED_TO_OPEN_CONTENT_MODEL", path)]
    problems = []
    if allowed is not False:
        problems = comparison.part(old, allowed, new, content, path)
        if problems:
            problems.append(("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", path))
    if is_required and not has_default:
        problems.append(("REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL", path))
    return problems


def _has_default(content: Any) -> bool:
    return isinstance(content, dict) and "default" in content


def _content_for(comparison: _Comparison, node: Mapping[str, Any], name: str) -> Any:
    """The schema for a property that `properties` does not name. True if everything is valid, False if nothing is."""
    patterns = node.get("patternProperties", {})
    for pattern, content in patterns.items():
        if is_found(pattern, name, comparison.engine):
            return content
    additional = node.get("additionalProperties", node.get("unevaluatedProperties", True))
    # As in Confluent's registry, an object with `patternProperties` counts as refusing other names, unless it has a
    # schema that restricts their values.
    return False if patterns and additional in (True, {}) else True if additional == {} else additional


def _dependencies(comparison: _Comparison, old: JsonType, new: JsonType) -> list[JsonProblem]:
    problems = []
    before, now = (
        {**node.get("dependencies", {}), **node.get("dependentRequired", {}), **node.get("dependentSchemas", {})}
        for node in (old.node, new.node)
    )
    for name, needed in now.items():
        path = f"dependencies/{name}"
        former = before.get(name)
        if not isinstance(needed, list):
            has_schema = former is not None and not isinstance(former, list)
            problems += (
                comparison.part(old, former, new, needed, path) if has_schema else [("DEPENDENCY_SCHEMA_ADDED", path)]
            )
        elif not isinstance(former, list):
            problems.append(("DEPENDENCY_ARRAY_ADDED", path))
        elif set(needed) - set(former):
            is_extended = set(needed) > set(former)
            problems.append(("DEPENDENCY_ARRAY_EXTENDED" if is_extended else "DEPENDENCY_ARRAY_CHANGED", path))
    return problems


# --- properties and items that are not named -----------------------------------------------------------------------


def _removed(
    comparison: _Comparison, old: JsonType, new: JsonType, content: Any, allowed: Any, path: str, what: str
) -> list[JsonProblem]:
    """A property or an item was removed. `allowed` is what the new schema accepts in its place."""
    if allowed is True or (allowed is False and content is False):
        return []
    if allowed is False:
        return [(f"{what}_REMOVED_FROM_CLOSED_CONTENT_MODEL", path)]
    problems = comparison.part(old, content, new, allowed, path)
    if problems:
        problems.append((f"{what}_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", path))
    return problems


def _others(comparison: _Comparison, old: JsonType, new: JsonType, key: str) -> list[JsonProblem]:
    """Compare `additionalProperties` or `additionalItems`."""
    before, now = old.node.get(key, True), new.node.get(key, True)
    if now is True or before is False:
        return []
    if now is False:
        return [(f"{_constant(key)}_REMOVED", key)]
    if before is True:
        return [(f"{_constant(key)}_NARROWED", key)]
    return comparison.part(old, before, new, now, key)


def _unevaluated(comparison: _Comparison, old: JsonType, new: JsonType, key: str) -> list[JsonProblem]:
    """Compare `unevaluatedProperties` or `unevaluatedItems`."""
    if key not in new.node:
        return []
    if key not in old.node and new.node[key] is not False:
        return [(f"{_constant(key)}_NARROWED", key)]
    return _others(comparison, old, new, key)


# --- arrays and combinations ---------------------------------------------------------------------------------------


def _arrays(comparison: _Comparison, old: JsonType, new: JsonType) -> list[JsonProblem]:
    (before, old_each, old_others), (now, new_each, new_others) = _items(old.node), _items(new.node)
    problems = comparison.part(old, old_each, new, new_each, "items")
    for index in range(max(len(before), len(now))):
        path = f"items/{index}"
        if index >= len(now):
            problems += _removed(comparison, old, new, before[index], new_others, path, "ITEM")
        elif index >= len(before):
            problems += _added_item(comparison, old, new, old_others, now[index], path)
        else:
            problems += comparison.part(old, before[index], new, now[index], path)
    problems += _others(comparison, old, new, "additionalItems")
    problems += _unevaluated(comparison, old, new, "unevaluatedItems")
    if new.node.get("uniqueItems") and not old.node.get("uniqueItems"):
        problems.append(("UNIQUE_ITEMS_ADDED", "uniqueItems"))
    problems += _limits(old.node, new.node, "maxItems", "minItems")
    return problems + _limits(old.node, new.node, "maxContains", "minContains")


def _items(node: Mapping[str, Any]) -> tuple[list[Any], Any, Any]:
    """The item schemas of an array: (one per leading position, one for all items or None, one for further items)."""
    if "prefixItems" in node:
        return node["prefixItems"], None, node.get("items", node.get("unevaluatedItems", True))
    others = node.get("additionalItems", node.get("unevaluatedItems", True))
    others = True if others == {} else others
    items = node.get("items")
    return (items, None, others) if isinstance(items, list) else ([], items, others)


def _added_item(
    comparison: _Comparison, old: JsonType, new: JsonType, allowed: Any, content: Any, path: str
) -> list[JsonProblem]:
    if allowed is False or model_of(content, new.documents).kind == "any":
        return []
    if allowed is True:
        return [("ITEM_ADDED_TO_OPEN_CONTENT_MODEL", path)]
    problems = comparison.part(old, allowed, new, content, path)
    if problems:
        problems.append(("ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", path))
    return problems


def _combinations(comparison: _Comparison, old: JsonType, new: JsonType) -> list[JsonProblem]:
    is_single, was_single = len(new.parts) == 1, len(old.parts) == 1
    if old.criterion != new.criterion and not (
        new.criterion == "anyOf"
        or (was_single and (is_single or new.criterion == "oneOf"))
        or (is_single and old.criterion == "allOf")
    ):
        return [("COMBINED_TYPE_CHANGED", "")]
    before, now = _distinct(old), _distinct(new)
    problems = []
    if len(before) < len(now) and new.criterion == "allOf":
        problems.append(("PRODUCT_TYPE_EXTENDED", ""))
    elif len(before) > len(now) and old.criterion != "allOf":
        problems.append(("SUM_TYPE_NARROWED", ""))
    partners = [[index for index, each in enumerate(now) if not comparison.compare(part, each)] for part in before]
    if _count_pairs(partners) < min(len(before), len(now)):
        problems.append(("COMBINED_TYPE_SUBSCHEMAS_CHANGED", ""))
    return problems


def _distinct(combined: JsonType) -> list[JsonType]:
    by_text: dict[tuple[str, str], JsonType] = {}
    for original, part in zip(combined.parts, parts_of(combined), strict=True):
        if isinstance(original, JsonType):
            by_text.setdefault((part.kind, part.type), part)
        else:
            by_text.setdefault(("", write_json(original)), part)
    return list(by_text.values())


def _count_pairs(partners: list[list[int]]) -> int:
    """The size of a maximum matching. `partners` has, for each old part, the new parts that are compatible with it."""
    chosen: dict[int, int] = {}

    def find(one: int, tried: set[int]) -> bool:
        for other in partners[one]:
            if other not in tried:
                tried.add(other)
                if other not in chosen or find(chosen[other], tried):
                    chosen[other] = one
                    return True
        return False

    return sum(find(one, set()) for one in range(len(partners)))


_BY_KIND: Mapping[str, Callable[[_Comparison, JsonType, JsonType], list[JsonProblem]]] = {
    "string": _strings,
    "number": _numbers,
    "enum": _enums,
    "const": _constants,
    "not": _negations,
    "object": _objects,
    "array": _arrays,
    "combined": _combinations,
}
