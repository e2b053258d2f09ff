"""Writes a set-up file so that `yaml_tree.py`, and any other reader of YAML, gets the same texts back."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import yaml

from millstream.broker.setup.description import AS_WRITTEN
from millstream.broker.setup.likely_mistakes import looks_like_variable

_TEXT_TAG = "tag:yaml.org,2002:str"
_WHOLE_NUMBER = re.compile(r"0|-?[1-9][0-9]*")


class AsWritten(str):
    """A name that `apply` would refuse as a likely mistake."""

    __slots__ = ()


@dataclass(slots=True)
class Variable:
    """An environment variable for a password. `owner` identifies the password."""

    name: str
    owner: str


def yaml_text(document: Mapping[str, Any]) -> str:
    return str(yaml.dump(document, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=sys.maxsize))


class _Dumper(yaml.SafeDumper):  # type: ignore[misc]
    def ignore_aliases(self, data: Any) -> bool:
        return True

    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:
        """Indent the items of a list, as the manual does."""
        super().increase_indent(flow, indentless=False)


def _text(dumper: _Dumper, text: str) -> yaml.Node:
    tag = AS_WRITTEN if isinstance(text, AsWritten) or looks_like_variable(text) else _TEXT_TAG
    lines = text.split("\n")
    if "\\" in text or not all(line.isprintable() and line == line.rstrip() for line in lines):
        style = '"'  # escapes keep what the reader would strip or refuse
    elif len(lines) > 1:
        style = "|"
    elif "," in text:
        style = "'"  # without quotation marks, it may be meant as a list
    else:
        style = None
    return dumper.represent_scalar(tag, str(text), style)


def _mapping(dumper: _Dumper, entries: Mapping[str, Any]) -> yaml.Node:
    """The values of settings are texts, but people write numbers without quotation marks."""
    pairs = [(key, _setting_value(key, value)) for key, value in entries.items()]
    return dumper.represent_mapping("tag:yaml.org,2002:map", pairs)


def _setting_value(key: str, value: Any) -> Any:
    if "." in key and isinstance(value, str) and _WHOLE_NUMBER.fullmatch(value):
        return int(value)
    return value


def _list(dumper: _Dumper, items: list[Any]) -> yaml.Node:
    is_words = all(isinstance(item, str) for item in items)
    return dumper.represent_sequence("tag:yaml.org,2002:seq", items, flow_style=is_words)


def _variable(dumper: _Dumper, variable: Variable) -> yaml.Node:
    return dumper.represent_scalar(_TEXT_TAG, f"${{{variable.name}}}")


_Dumper.add_multi_representer(str, _text)
_Dumper.add_representer(str, _text)
_Dumper.add_representer(dict, _mapping)
_Dumper.add_representer(list, _list)
_Dumper.add_representer(Variable, _variable)
