"""Paths to the fields of a JSON value, such as `customer.id`, `items[0].name` and `items[].name`.

A dot can also be part of a name. So `log.level` leads to a field of that name, and to `level` inside `log`. A name in
double quotes, as in `labels."a.b"` or `labels["a.b"]`, is exactly one name.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from itertools import compress
from typing import Any, NamedTuple

STEPS_MAX = 32
QUOTED = r'"(?>(?:[^"\\]++|\\.)*)"'
_STEP = re.compile(
    rf"\.?\[(?P<index>\d{{0,9}})\]|\.?\[(?P<in_brackets>{QUOTED})\]"
    rf'|(?:^|\.)(?:(?P<quoted>{QUOTED})|(?P<name>[^".\[\]][^.\[\]]*))',
    re.ASCII | re.DOTALL,
)
# JSONPath's and jq's signs for the whole value. Before a letter, a dollar sign is part of the name.
_ROOT = re.compile(r"^\$(?=[.\[]|$)|^\.$")


class Name(NamedTuple):
    text: str
    is_quoted: bool = False


# The name of a field, the index of an element, or None for every element.
Step = Name | int | None
Steps = tuple[Step, ...]


class Column(NamedTuple):
    """Values, each with the index of its record. A record can have any number of them."""

    rows: Sequence[int]
    values: Sequence[Any]

    def where(self, are_kept: Sequence[bool]) -> Column:
        return Column(list(compress(self.rows, are_kept)), list(compress(self.values, are_kept)))


def parse_path(text: str) -> Steps:
    """Raises ValueError."""
    text, position = _ROOT.sub("", text.strip()), 0
    steps: list[Step] = []
    while position < len(text):
        step = _STEP.match(text, position)
        if step is None or len(steps) == STEPS_MAX:
            raise ValueError(f"{text} is no path")
        if step["name"] is not None:
            steps.append(Name(step["name"].strip()))
        elif step["index"] is not None:
            steps.append(int(step["index"]) if step["index"] else None)
        else:
            steps.append(Name(unquoted(step["quoted"] or step["in_brackets"]), is_quoted=True))
        position = step.end()
    return tuple(steps)


def unquoted(text: str) -> str:
    """Decodes the escapes of JSON. If a backslash begins no such escape, all backslashes stay."""
    try:
        return str(json.loads(text, strict=False))
    except ValueError:
        return text[1:-1]


def first_names(steps: Steps) -> Iterator[tuple[str, Steps]]:
    """Each name with which the path can begin, and the steps after that name."""
    parts: list[str] = []
    for count, step in enumerate(steps, 1):
        if not isinstance(step, Name) or (step.is_quoted and parts):
            return
        parts.append(step.text)
        yield ".".join(parts), steps[count:]
        if step.is_quoted:
            return


def column_at(column: Column, steps: Steps) -> Column:
    """The values at a path inside these values."""
    if not steps or not column.rows:
        return column
    if isinstance(steps[0], Name):
        return _in_objects(column, steps)
    chosen = slice(None) if steps[0] is None else slice(steps[0], steps[0] + 1)
    rows, elements = [], []
    for row, value in zip(*column, strict=True):
        if type(value) is list:
            elements += (part := value[chosen])
            rows += [row] * len(part)
    return column_at(Column(rows, elements), steps[1:])


def values_at(documents: Sequence[object], steps: Steps) -> Sequence[object]:
    """The values at a path, in the first document in which it exists.

    `documents` has a decoded value, for Avro possibly twice: without and with the names of union branches."""
    for document in documents:
        if values := column_at(Column([0], [document]), steps).values:
            return values
    return []


def _in_objects(column: Column, steps: Steps) -> Column:
    rows: list[int] = []
    values: list[object] = []
    for name, rest in first_names(steps):
        inner = column_at(_fields_named(column, name), rest)
        rows += inner.rows
        values += inner.values
    return Column(rows, values)


def _fields_named(column: Column, name: str) -> Column:
    try:
        return Column(column.rows, [value[name] for value in column.values])
    except (KeyError, TypeError):
        objects = column.where([type(value) is dict and name in value for value in column.values])
        return Column(objects.rows, [value[name] for value in objects.values])
