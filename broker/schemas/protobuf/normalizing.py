"""Rewrites a .proto file so that different spellings of one schema become equal.

| | `normalized` | `reduced` |
|---|---|---|
| used for | the text that `normalize=true` stores, as in Confluent's registry | comparisons only |
| types and extensions | by their full names | the same |
| options, and the keys in them | sorted and merged, with plain numbers | the same |
| reserved and extension ranges | one in each statement, sorted | the same |
| entries of maps | replaced by `map<>` | on request |
| fields, enum values, oneofs, imports | sorted | on request |
| what a descriptor does not show | kept | removed: a usual `json_name`, digits beyond the precision of a default |
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from decimal import Decimal
from itertools import groupby
from typing import Any

from millstream.broker.schemas.protobuf.layout import kind_of
from millstream.broker.schemas.protobuf.names import Names
from millstream.broker.schemas.protobuf.parser import integer
from millstream.broker.schemas.protobuf.tree import (
    SCALARS,
    Block,
    EnumValue,
    Field,
    Import,
    Member,
    Method,
    Option,
    Ranges,
    Word,
    json_name,
    within,
)

# Longer numbers, and those with larger exponents, stay as they are written.
_DECIMAL = re.compile(r"-?(?:\d{1,40}\.?\d{0,40}|\.\d{1,40})(?:[eE][+-]?\d{1,2})?")
_FLOAT = struct.Struct("f")


def normalized(file: Block, names: Names) -> tuple[Block, list[str]]:
    """The normalized file, and the names of the types that it uses but that nothing defines."""
    rewriter = _Rewriter(names, sorts=True, joins_maps=True, reduces=False)
    return rewriter.file(file), rewriter.undefined


def reduced(file: Block, names: Names, *, sorts: bool, joins_maps: bool) -> Block:
    return _Rewriter(names, sorts=sorts, joins_maps=joins_maps, reduces=True).file(file)


@dataclass(slots=True)
class _Rewriter:
    names: Names
    sorts: bool
    joins_maps: bool
    reduces: bool
    undefined: list[str] = field(default_factory=list)
    # The fields and the `map_entry` of messages by their names, because a large one can be used very often.
    _fields: dict[str, dict[str, Field]] = field(default_factory=dict)
    _entries: dict[str, tuple[Field, Field] | None] = field(default_factory=dict)

    def file(self, file: Block) -> Block:
        return replace(self._block(file, file.name), prefix="" if file.prefix == "proto2" else file.prefix)

    def _block(self, block: Block, scope: str) -> Block:
        """`scope` is the full name of the message or package that the members are in."""
        members: list[Member] = [*self._options(block.all(Option), scope), *self._extends(block, scope)]
        for each in block.members:
            members += self._member(each, scope)
        if self.sorts:
            imports = dict.fromkeys([each for each in members if isinstance(each, Import)])
            members = [*imports, *[each for each in members if not isinstance(each, Import)]]
        return replace(block, members=tuple(sorted(members, key=self._place)))

    def _member(self, member: Member, scope: str) -> Iterator[Member]:
        match member:
            case Field():
                yield self._field(member, scope)
            case EnumValue():
                yield replace(member, options=self._options(member.options, scope))
            case Method():
                types = tuple([self._type(each, scope) for each in member.types])
                yield replace(member, types=types, options=self._options(member.options, scope))
            case Ranges():
                options = self._options(member.options, scope)
                for value in member.values:
                    is_single = isinstance(value, tuple) and value[0] == value[1]
                    yield Ranges(member.kind, (value[0] if isinstance(value, tuple) and is_single else value,), options)
            case Import() if not (self.reduces and member.kind == "weak"):  # Java's serializer leaves these out
                yield member
            case Block(kind="oneof") if member.all(Field):
                yield self._block(member, scope)
            case Block(kind="service"):
                yield self._block(member, scope)
            case Block(kind="message" | "enum") if not (self.joins_maps and member.map_entry()):
                yield self._block(member, within(scope, member.name))

    def _place(self, member: Member) -> tuple[str, float, str]:
        """The key by which members are sorted. Members with equal keys keep their order."""
        number, name = 0.0, ""
        if isinstance(member, Ranges):
            first = member.values[0][0] if isinstance(member.values[0], tuple) else member.values[0]
            number, name = (first, "") if isinstance(first, int) else (float("inf"), getattr(first, "text", str(first)))
        elif self.sorts and isinstance(member, Import):
            name = member.name
        elif self.sorts and isinstance(member, Field | EnumValue):
            number, name = member.number, member.name if isinstance(member, EnumValue) else ""
        elif self.sorts and isinstance(member, Block) and member.kind == "oneof":
            number = min(each.number for each in member.all(Field))
        return kind_of(member), number, name

    def _extends(self, block: Block, scope: str) -> list[Block]:
        """One `extend` for each message that the block extends."""
        fields: dict[str, list[Member]] = {}
        for extend in block.blocks("extend"):
            if extend.members:
                fields.setdefault(self._type(extend.name, scope), []).extend(extend.members)
        return [self._block(Block("extend", name, tuple(members)), scope) for name, members in fields.items()]

    def _field(self, old: Field, scope: str) -> Field:
        options = self._options(_reduced_options(old) if self.reduces else old.options, scope)
        if old.body is not None:
            return replace(old, options=options, body=self._block(old.body, within(scope, old.name)))
        found = None if old.type in SCALARS else self.names.type_named(old.type, scope)
        if found is None:
            if old.type not in SCALARS and not old.key:  # Confluent's registry does not check the values of maps
                self.undefined.append(old.type)
            return replace(old, options=options)
        if self.joins_maps and isinstance(found.node, Block) and found.name not in self._entries:
            self._entries[found.name] = found.node.map_entry()
        entry = self._entries.get(found.name)
        if entry is None or old.key:
            return replace(old, type=f".{found.name}", options=options)
        return Field("", self._type(entry[1].type, found.name), old.name, old.number, options, entry[0].type)

    def _type(self, name: str, scope: str) -> str:
        if name in SCALARS:
            return name
        found = self.names.type_named(name, scope)
        if found is None:
            self.undefined.append(name)
        return name if found is None else f".{found.name}"

    def _options(self, options: Iterable[Option], scope: str) -> tuple[Option, ...]:
        resolved, single = [], {}
        for option in options:
            found = self.names.extension_named(option.name, scope) if option.is_extension else None
            if found is not None and isinstance(found.node, Field):
                option = Option((f"({found.name})",), nested_value(option))
                if found.node.label != "repeated":
                    single[found.name] = found.node.type
            resolved.append(option)
        merged = []
        for name, group in groupby(sorted(resolved, key=lambda each: each.name), key=lambda each: each.name):
            same = list(group)
            if name in single:
                value = _merged([each.value for each in same])
                if self.reduces:
                    value = self._merged_inside(value, single[name], name.rpartition(".")[0])
                same = [Option(same[0].path, value)]
            merged += same
        return tuple([Option(each.path, self._value(each.value, scope)) for each in merged])

    def _merged_inside(self, value: Any, type_name: str, scope: str) -> Any:
        """The value of a message, with one value for each field that is not repeated, at all levels."""
        found = self.names.type_named(type_name, scope) if isinstance(value, dict) else None
        if found is None or not isinstance(found.node, Block):
            return value
        if found.name not in self._fields:
            self._fields[found.name] = {each.name: each for each in found.node.fields()}
        merged = dict(value)
        for key, each in value.items():
            inner, values = self._fields[found.name].get(key), each if isinstance(each, list) else [each]
            if inner is not None and not inner.key and values:
                values = values if inner.label == "repeated" else [_merged(values)]
                merged[key] = [self._merged_inside(one, inner.type, found.name) for one in values]
        return merged

    def _value(self, value: Any, scope: str) -> Any:
        if isinstance(value, dict):
            entries = {
                self._key(key, scope): self._value(
                    each[0] if isinstance(each, list) and len(each) == 1 else each, scope
                )
                for key, each in value.items()
                if each != []
            }
            return dict(sorted(entries.items()))
        if isinstance(value, list):
            return [self._value(each, scope) for each in value]
        if isinstance(value, Word) and (plain := _plain_number(value)) != value:
            self.names.expansion.add(len(plain.text))
            return plain
        return value

    def _key(self, key: str, scope: str) -> str:
        found = self.names.extension_named(key[1:-1], scope) if key.startswith("[") else None
        return key if found is None else f"[{found.name}]"


def nested_value(option: Option) -> Any:
    """The value for the first part of an option's name: `(a).b = 1` gives `a` the value `{b: 1}`."""
    value = option.value
    for part in reversed(option.path[1:]):
        value = {f"[{part[1:-1]}]" if part.startswith("(") else part: value}
    return value


def _merged(values: list[Any]) -> Any:
    """One value for an option that is set several times. The values of a repeated key become a list."""
    if len(values) == 1 or not all(isinstance(each, Mapping) for each in values):
        return values[-1]
    merged: dict[str, dict[str, Any]] = {}
    for key, value in [entry for each in values for entry in each.items()]:
        merged.setdefault(key, {}).update(
            {repr(each): each for each in (value if isinstance(value, list) else [value])}
        )
    return {key: list(distinct.values()) for key, distinct in merged.items()}


def _plain_number(word: Word) -> Word:
    """A number in decimal digits, without an exponent. Unlike Confluent's registry, this does not round."""
    with suppress(ValueError):
        return Word(str(integer(word.text))) if word.text.lstrip("-")[:1].isdigit() and word.text != "-0" else word
    if not _DECIMAL.fullmatch(word.text):
        return word
    text = f"{Decimal(word.text):f}"
    return Word(text.rstrip("0").removesuffix(".") if "." in text else text)


def _reduced_options(each: Field) -> Iterator[Option]:
    for option in each.options:
        text = option.value.text if isinstance(option.value, Word) else option.value
        if option.path == ("default",) and isinstance(text, str):
            yield Option(option.path, text if each.type in ("string", "bytes") else Word(_rounded(text, each.type)))
        elif option.path != ("json_name",) or text != json_name(each.name):
            yield option


def _rounded(text: str, type_name: str) -> str:
    """A default value with the precision of its type."""
    if type_name in ("float", "double"):
        with suppress(ValueError, OverflowError):
            number = float(_plain_number(Word(text)).text)
            return repr(_FLOAT.unpack(_FLOAT.pack(number))[0] if type_name == "float" else number)
    return text
