"""Checks values against a JSON schema, with the package jsonschema. Some of its keywords are replaced:

| keyword | reason |
|---|---|
| `multipleOf` | The package divides binary floats, so 19.99 would be no multiple of 0.01. |
| all that apply a pattern | The package uses Python's `re`, which has no time limit, and lacks `\\p{L}`. |

`format` is only an annotation, so no value is compiled as a pattern.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from decimal import MAX_EMAX, MIN_EMIN, Context, Decimal, InvalidOperation
from itertools import islice
from typing import Any
from urllib.parse import urljoin

import attrs
from jsonschema.exceptions import UnknownType, ValidationError
from jsonschema.validators import Draft7Validator, extend, validator_for
from referencing import Registry, Resource, Specification
from referencing.exceptions import Unresolvable
from referencing.jsonschema import DRAFT7, lookup_recursive_ref, specification_with

from millstream.broker.client.exact_json import read_number
from millstream.broker.limited_patterns import WORKER_S_MAX, MatchingTime, PatternSet

# The limit of `$ref` and `allOf` entries that are searched for the type of a schema. They can form a cycle.
ROOT_PARTS_MAX = 100

Errors = Iterator[ValidationError]


class JsonValues:
    """Checks the values of one schema. The constructor raises ValueError if the schema cannot be used.

    `matching` limits the patterns for all values together. Without it, each value has a limit of its own.

    `root_keywords` are the keywords that apply to the whole value."""

    def __init__(self, text: str, references: Mapping[str, str], matching: MatchingTime | None) -> None:
        self.schema = schema = json.loads(text, parse_float=read_number)
        self._shared_matching = matching
        self._matching = MatchingTime(WORKER_S_MAX)
        self._patterns = PatternSet()
        self._classes: dict[Any, Any] = {}
        try:
            base, draft = schema.get("$id", "") if isinstance(schema, dict) else "", _draft_of(schema, DRAFT7)
            documents = [
                (address, _resource(json.loads(each, parse_float=read_number), draft))
                for name, each in references.items()
                for address in dict.fromkeys((name, urljoin(base, name)))
            ]
            # With a registry of its own, the validator fetches nothing from the network.
            listed: Registry[Any] = Registry().with_resources(documents)
            self._validator = self._class_for(validator_for(schema, default=Draft7Validator))(schema, registry=listed)
        except (TypeError, AttributeError):  # an imported schema was never checked
            raise ValueError("its $schema or $id is not a string") from None
        self.root_keywords: set[str] = set()
        with suppress(Unresolvable, TypeError, AttributeError, LookupError, ValueError):  # `check` reports these
            self.root_keywords.update(_root_keywords(schema, listed.resolver_with_root(DRAFT7.create_resource(schema))))

    def check(self, value: Any) -> None:
        """Raises ValueError with the reason, or RecursionError."""
        self._matching = self._shared_matching or MatchingTime(WORKER_S_MAX)
        try:
            self._validator.validate(value)
        except ValidationError as error:
            raise ValueError(f"{error.message} (at {error.json_path})") from None
        except Unresolvable as error:
            raise ValueError(f"the schema refers to {error.ref!r}, which it does not list") from None
        except OverflowError:
            raise ValueError("a number is too large to be checked") from None
        except (UnknownType, TypeError, AttributeError, ArithmeticError):
            raise ValueError("a keyword of the schema has a value of the wrong kind") from None

    def _class_for(self, draft: Any) -> Any:
        """The package's validator class `draft`, with the keywords of this module."""
        if draft in self._classes:
            return self._classes[draft]
        keywords = {
            "multipleOf": _multiple_of,
            "divisibleBy": _multiple_of,
            "pattern": self._pattern,
            "patternProperties": self._pattern_properties,
            "additionalProperties": self._additional_properties,
            "unevaluatedProperties": self._unevaluated_properties,
        }
        ours = self._classes[draft] = extend(draft, {key: keywords[key] for key in keywords.keys() & draft.VALIDATORS})
        evolve_by_package = ours.evolve

        def evolve(validator: Any, **changes: Any) -> Any:
            """For a part that has a `$schema`, the package returns to its own class of that draft."""
            evolved = evolve_by_package(validator, **changes)
            if type(evolved) is ours:
                return evolved
            fields = {each.alias: getattr(evolved, each.name) for each in attrs.fields(type(evolved)) if each.init}
            return self._class_for(type(evolved))(**fields)

        ours.evolve = evolve
        return ours

    def _is_found(self, pattern: str, text: str) -> bool:
        """A match that takes too long raises ValueError. A ValidationError would count as success below `not`."""
        return self._patterns.is_found(pattern, text, self._matching)

    # --- keywords, with the parameters that the package gives them ---------------------------------------------------

    def _pattern(self, validator: Any, pattern: str, value: Any, schema: Any) -> Errors:
        if isinstance(value, str) and not self._is_found(pattern, value):
            yield ValidationError(f"{value!r} does not match {pattern!r}")

    def _pattern_properties(self, validator: Any, parts: Any, value: Any, schema: Any) -> Errors:
        if isinstance(value, dict):
            for pattern, part in parts.items():
                for name in value:
                    if self._is_found(pattern, name):
                        yield from validator.descend(value[name], part, path=name, schema_path=pattern)

    def _additional_properties(self, validator: Any, part: Any, value: Any, schema: Any) -> Errors:
        if isinstance(value, dict) and part is not True:
            others = [name for name in value if not self._is_declared(name, schema)]
            yield from _other_properties(validator, part, value, others, "Additional")

    def _unevaluated_properties(self, validator: Any, part: Any, value: Any, schema: Any) -> Errors:
        if isinstance(value, dict):
            beside = {key: each for key, each in schema.items() if key != "unevaluatedProperties"}
            evaluated = set(self._evaluated_names(validator, value, beside))
            others = [name for name in value if name not in evaluated]
            yield from _other_properties(validator, part, value, others, "Unevaluated")

    def _is_declared(self, name: str, schema: Any) -> bool:
        patterns = schema.get("patternProperties", ())
        return name in schema.get("properties", ()) or any(self._is_found(each, name) for each in patterns)

    def _evaluated_names(self, validator: Any, value: dict[str, Any], schema: Any) -> Iterator[str]:
        """The names in `value` to which `schema` applies a schema, also through its references and combinations."""
        if not isinstance(schema, dict):
            return
        if "additionalProperties" in schema or "unevaluatedProperties" in schema:
            yield from value
            return
        yield from [name for name in value if self._is_declared(name, schema)]
        resolver = validator._resolver  # the package has no public way to follow a reference
        referred = [resolver.lookup(schema[key]) for key in ("$ref", "$dynamicRef") if key in schema]
        if "$recursiveRef" in schema:
            referred.append(lookup_recursive_ref(resolver))
        for found in referred:
            inner = validator.evolve(schema=found.contents, _resolver=found.resolver)
            yield from self._evaluated_names(inner, value, found.contents)
        for part in _applying_parts(validator, value, schema):
            yield from self._evaluated_names(validator, value, part)


def _draft_of(content: Any, default: Specification[Any]) -> Specification[Any]:
    address = content.get("$schema") if isinstance(content, dict) else None
    return specification_with(address, default=default) if isinstance(address, str) else default


def _resource(content: Any, default: Specification[Any]) -> Resource[Any]:
    """A listed schema. Its parts are found by the ids and anchors of its own draft, and by those of draft 7."""
    drafts = (DRAFT7, _draft_of(content, default))

    def from_each(find: Callable[[Specification[Any]], Iterable[Any]]) -> list[Any]:
        found: dict[int, Any] = {}
        for draft in drafts:
            with suppress(TypeError, AttributeError):  # a keyword has a form that only the other draft knows
                found |= {id(each): each for each in find(draft) if each is not None}
        return list(found.values())

    def id_of(part: Any) -> str | None:
        ids = from_each(lambda draft: [draft.id_of(part)])
        return next((each for each in ids if isinstance(each, str) and not each.startswith("#")), None)

    both: Specification[Any] = Specification(  # type: ignore[call-arg]  # see references.py
        name=drafts[1].name,
        id_of=id_of,
        subresources_of=lambda part: from_each(lambda draft: draft.subresources_of(part)),
        anchors_in=lambda _, part: from_each(lambda draft: draft.anchors_in(part)),
        maybe_in_subresource=drafts[1].maybe_in_subresource,
    )
    return both.create_resource(content)


def _applying_parts(validator: Any, value: dict[str, Any], schema: dict[str, Any]) -> list[Any]:
    """The parts of a schema that apply to the whole of this value. Alternatives count if the value fits them."""

    def fits(part: Any) -> bool:
        return next(validator.descend(value, part), None) is None

    parts = [part for key in ("allOf", "anyOf", "oneOf") for part in schema.get(key, ()) if fits(part)]
    parts += [part for name, part in schema.get("dependentSchemas", {}).items() if name in value]
    if "if" in schema:
        parts += [schema["if"], schema.get("then")] if fits(schema["if"]) else [schema.get("else")]
    return parts


def _other_properties(validator: Any, part: Any, value: dict[str, Any], names: list[str], kind: str) -> Errors:
    if isinstance(part, dict):
        for name in names:
            yield from validator.descend(value[name], part, path=name)
    elif names and not part:
        listed, verb = ", ".join(map(repr, sorted(names))), "was" if len(names) == 1 else "were"
        yield ValidationError(f"{kind} properties are not allowed ({listed} {verb} unexpected)")


def _multiple_of(validator: Any, step: Any, value: Any, schema: Any) -> Errors:
    if validator.is_type(value, "number") and not _is_multiple(value, step):
        yield ValidationError(f"{value!r} is not a multiple of {step}")


def _is_multiple(value: float, step: float) -> bool:
    """Divide the numbers as they were written. The time does not depend on their exponents."""
    _, step_digits, step_exponent = Decimal(str(step)).as_tuple()
    try:
        _, digits, exponent = Decimal(str(value)).as_tuple()
    except InvalidOperation:
        raise OverflowError from None
    if not isinstance(exponent, int) or not isinstance(step_exponent, int):
        raise ArithmeticError
    # Further zeros change nothing: the step has fewer than four factors 2 or 5 for each of its digits.
    shift = max(-len(digits) - 1, min(exponent - step_exponent, 4 * len(step_digits)))
    exact = Context(prec=len(digits) + 4 * len(step_digits) + 1, Emin=MIN_EMIN, Emax=MAX_EMAX)
    return not exact.remainder(Decimal((0, digits, shift)), Decimal((0, step_digits, 0)))


def _root_keywords(schema: Any, resolver: Any) -> Iterator[str]:
    """The keywords that apply to the whole value, also through `$ref` and `allOf`."""
    parts = [(schema, resolver)]
    for part, scope in islice(parts, ROOT_PARTS_MAX):
        if isinstance(part, dict):
            yield from part
            parts += [(each, scope) for each in part.get("allOf", [])[:ROOT_PARTS_MAX]]
            if "$ref" in part:
                found = scope.lookup(part["$ref"])
                parts.append((found.contents, found.resolver))
