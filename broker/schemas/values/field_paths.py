"""Paths to the fields of a JSON value, such as `customer.id`, `items[0].name` and `items[].name`."""

from __future__ import annotations

import re

# The name of a field, the index of an element, or None for every element.
Step = str | int | None

_STEP = re.compile(r"\[(\d{0,9})\]|\.?([^.\[\]]+)")


def parse_path(text: str) -> list[Step]:
    return [_step(found) for found in _STEP.finditer(text.strip().removeprefix("$"))]


def values_at(documents: list[object], steps: list[Step]) -> list[object]:
    """The values at a path, in the first document in which it exists.

    `documents` has a decoded value, for Avro possibly twice: without and with the names of union branches."""
    for document in documents:
        if values := _at(document, steps):
            return values
    return []


def _step(found: re.Match[str]) -> Step:
    if found[2] is not None:
        return found[2].strip()
    return int(found[1]) if found[1] else None


def _at(document: object, steps: list[Step]) -> list[object]:
    values = [document]
    for step in steps:
        if isinstance(step, str):
            values = [value[step] for value in values if isinstance(value, dict) and step in value]
        elif step is None:
            values = [each for value in values if isinstance(value, list) for each in value]
        else:
            values = [value[step] for value in values if isinstance(value, list) and step < len(value)]
    return values
