"""The canonical text of a .proto file, in the layout of Confluent's registry.

The members of a block are grouped by their kind, with an empty line between the groups. So the place of a oneof among
the fields does not matter, for example.

Where Confluent's text loses something, this one does not. It keeps weak imports, the escapes of bytes, and the order of
nested messages and maps.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Any

from millstream.broker.schemas.expansion import Expansion, limits
from millstream.broker.schemas.protobuf.tree import (
    FIELD_PARTS,
    NUMBER_MAX,
    Block,
    EnumValue,
    Field,
    Import,
    Member,
    Method,
    Option,
    Ranges,
    Word,
)

# Twice what a request can have.
TEXT_CHARACTERS_MIN = 4 * 1024 * 1024
# The text is stored, and no node loads a batch of more than 128 MiB. A character can take four bytes.
TEXT_CHARACTERS_MAX = 30_000_000
# The groups of members in their order. Within a group, the kinds have an order, too.
_FILE_GROUPS = (
    ("import", "import public", "import weak", "import option"), ("option",), ("message", "enum"), ("extend",),
    ("service",),
)  # fmt: skip
_ENUM_GROUPS = (("reserved", "option", "value"),)
_GROUPS = (
    ("reserved",), ("option",), ("field",), ("oneof",), ("group",), ("extensions",), ("extend",), ("message", "enum"),
    ("rpc",),
)  # fmt: skip
_WORD = re.compile(r"[\w.-]+", re.ASCII)
_ESCAPES = {
    **{code: f"\\{code & 0xFF:03o}" for code in (*range(0x20), *range(0xDC80, 0xDD00))},
    **{ord(each): f"\\{name}" for each, name in zip("\a\b\f\n\r\t\v\\'\"", "abfnrtv\\'\"", strict=True)},
}


def canonical_text(file: Block, source_characters: int) -> str:
    """Raises ValueError if the text would be too long. It may always be as long as its source, which may be stored."""
    fitting = min(limits.referenced_characters // 2, TEXT_CHARACTERS_MAX)  # a comparison parses two such texts
    characters_max = max(TEXT_CHARACTERS_MIN, fitting, source_characters)
    _measure(file.members, 0, Expansion("its canonical text is too long", characters_max))
    head = f'{"edition" if file.prefix.isdigit() else "syntax"} = "{file.prefix}";\n' if file.prefix else ""
    head += f"package {file.name};\n" if file.name else ""
    groups = ["\n" + "".join(map(_statement, group)) for group in _grouped(file.members, _FILE_GROUPS)]
    return head + "".join(groups) or "\n"


def quoted(text: str) -> str:
    return f'"{text.translate(_ESCAPES)}"'


def kind_of(member: Member) -> str:
    """The kind of a member, as the tables of groups call it."""
    match member:
        case Block() | Ranges():
            return member.kind
        case Import():
            return f"import {member.kind}".strip()
        case Field():
            return "field" if member.body is None else "group"
    return {Option: "option", EnumValue: "value", Method: "rpc"}[type(member)]


def _measure(parts: Iterable[Any], depth: int, expansion: Expansion) -> None:
    """Count a lower bound of the text of members or values: their indentation, and all that can be repeated."""
    for part in parts:
        expansion.add(2 * depth)
        _measure_inside(part, depth, expansion)


def _measure_inside(part: Any, depth: int, expansion: Expansion) -> None:
    match part:
        case Word(text) | (str() as text):
            expansion.add(len(text))
        case list():
            _measure(part, depth + 1, expansion)
        case dict():
            expansion.add(sum(map(len, part)))
            _measure(part.values(), depth + 1, expansion)
        case Option(path, [value] | value):
            expansion.add(sum(map(len, path)))
            _measure_inside(value, depth, expansion)
        case Block():
            expansion.add(len(part.name))
            _measure(part.members, depth + 1, expansion)
        case Field() | EnumValue() | Method() | Ranges():
            for each in (*part.options[:1], *getattr(part, "types", ())):
                _measure_inside(each, depth, expansion)
            _measure(part.options[1:], depth + 1, expansion)
            if isinstance(part, Field):
                _measure_inside(part.body or part.type, depth, expansion)


def _grouped(members: Iterable[Member], groups: Iterable[Iterable[str]]) -> list[list[Member]]:
    by_kind: dict[str, list[Member]] = {}
    for member in members:
        by_kind.setdefault(kind_of(member), []).append(member)
    found = [[member for kind in kinds for member in by_kind.get(kind, ())] for kinds in groups]
    return [group for group in found if group]


def _body(block: Block) -> str:
    early = _up_to_last_map(block.members)
    rest = [each for index, each in enumerate(block.members) if index not in early]
    groups = _grouped(rest, _ENUM_GROUPS if block.kind == "enum" else _GROUPS)
    if early:
        groups.insert(0, list(early.values()))
    return "{" + "".join(["\n" + "".join([_indented(_statement(each)) for each in group]) for group in groups]) + "}\n"


def _up_to_last_map(members: Sequence[Member]) -> dict[int, Member]:
    """The fields and nested messages up to the last map by their index, if there is a message among them.

    They keep their order. A record names its message type by an index, and a descriptor counts each map as a nested
    message, so moving a message behind a map would change its index."""
    last = max([index for index, each in enumerate(members) if isinstance(each, Field) and each.key], default=-1)
    early = {index: each for index, each in enumerate(members[: last + 1]) if kind_of(each) in ("field", "message")}
    return early if any(isinstance(each, Block) for each in early.values()) else {}


def _statement(member: Member) -> str:
    match member:
        case Block():
            return f"{member.prefix} {member.kind} {member.name} ".lstrip() + _body(member)
        case Field():
            return _field(member)
        case EnumValue():
            return f"{member.name} = {member.number}{_in_brackets(member.options)};\n"
        case Option():
            return f"option {_option(member)};\n"
        case Import():
            return f"{kind_of(member)} {quoted(member.name)};\n"
        case Ranges():
            return f"{member.kind} {', '.join(map(_range, member.values))}{_in_brackets(member.options)};\n"
    request, response = (
        f"stream {name}" if is_stream else name for name, is_stream in zip(member.types, member.streams, strict=True)
    )
    options = "".join([_indented(_statement(each)) for each in member.options])
    return f"rpc {member.name} ({request}) returns ({response})" + (f" {{\n{options}}};\n" if options else ";\n")


def _field(field: Field) -> str:
    ending = _in_brackets([_as_its_type(field, each) if each.path in FIELD_PARTS else each for each in field.options])
    type_name = "group" if field.body else f"map<{field.key}, {field.type}>" if field.key else field.type
    text = f"{field.label} {type_name} {field.name} = {field.number}{ending}".lstrip()
    return f"{text} {_body(field.body)}" if field.body else f"{text};\n"


def _as_its_type(field: Field, option: Option) -> Option:
    """A default value or a JSON name, with quotation marks only if it is a string."""
    value = option.value
    if option.name == "json_name" or field.type == "string":
        value = value.text if isinstance(value, Word) else value
    elif field.type != "bytes" and isinstance(value, str) and _WORD.fullmatch(value):
        value = Word(value)
    return Option(option.path, value)


def _range(value: int | tuple[int, int] | str | Word) -> str:
    if isinstance(value, tuple):
        return f"{value[0]} to {'max' if value[1] == NUMBER_MAX else value[1]}"
    return str(value) if isinstance(value, int) else _value(value)


def _in_brackets(options: Sequence[Option]) -> str:
    return f" {_short_list([_option(each) for each in options])}" if options else ""


def _option(option: Option) -> str:
    value = option.value
    text = _short_list([_value(each) for each in value]) if isinstance(value, list) else _value(value)
    return f"{'.'.join(option.path)} = {text}"


def _value(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + _lines([f"{key}: {_value(each)}" for key, each in value.items()]) + "}"
    if isinstance(value, list):
        return f"[{_lines([_value(each) for each in value])}]"
    return value.text if isinstance(value, Word) else quoted(value)


def _short_list(texts: Sequence[str]) -> str:
    return f"[{texts[0] if len(texts) == 1 else _lines(texts)}]"


def _lines(texts: Sequence[str]) -> str:
    return "\n" + _indented(",\n".join(texts)) if texts else "\n"


def _indented(text: str) -> str:
    """Empty lines are indented, too."""
    return "  " + text.removesuffix("\n").replace("\n", "\n  ") + "\n"
