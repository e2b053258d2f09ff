"""The syntax tree of a .proto file. It has everything but comments, in the order of the text, and is never changed."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, TypeVar

T = TypeVar("T")

# The highest field number. The end of a range is written as `max` from here on, also in an enum.
NUMBER_MAX = 536_870_911
SCALARS = frozenset({
    "bool", "bytes", "double", "fixed32", "fixed64", "float", "int32", "int64", "sfixed32", "sfixed64", "sint32",
    "sint64", "string", "uint32", "uint64",
})  # fmt: skip
# These are written like options, but are parts of a field. In the tree they follow its options, in this order.
FIELD_PARTS: dict[tuple[str, ...], int] = {("default",): 1, ("json_name",): 2}


@dataclass(frozen=True, slots=True)
class Word:
    """A value without quotation marks: a number, a boolean, or the name of an enum value."""

    text: str


@dataclass(frozen=True, slots=True)
class Option:
    """`path` is the name in parts, such as ("(validate.rules)", "string", "min_len").

    `value` is a Word, a str, or a list or dict of values. In a str, bytes that are not UTF-8 are lone surrogates."""

    path: tuple[str, ...]
    value: Any

    @property
    def name(self) -> str:
        return self.path[0].strip("()")

    @property
    def is_extension(self) -> bool:
        return self.path[0].startswith("(")


@dataclass(frozen=True, slots=True)
class Field:
    """A field. A map has a `key` type, and `type` is that of its values. A group has a `body`."""

    label: str
    type: str
    name: str
    number: int
    options: tuple[Option, ...] = ()
    key: str = ""
    body: Block | None = None


@dataclass(frozen=True, slots=True)
class EnumValue:
    name: str
    number: int
    options: tuple[Option, ...] = ()


@dataclass(frozen=True, slots=True)
class Ranges:
    """A statement of the `kind` reserved or extensions.

    A value is a number, a pair of the first and the last number, or a name: a str, or a Word in an edition."""

    kind: str
    values: tuple[int | tuple[int, int] | str | Word, ...]
    options: tuple[Option, ...] = ()


@dataclass(frozen=True, slots=True)
class Import:
    """`kind` is empty, public, weak or option."""

    kind: str
    name: str


@dataclass(frozen=True, slots=True)
class Method:
    """`types` are those of the request and the response, and `streams` says which of them is a stream."""

    name: str
    types: tuple[str, ...]
    streams: tuple[bool, ...]
    options: tuple[Option, ...] = ()


@dataclass(frozen=True, slots=True)
class Block:
    """Statements in braces. `kind` is file, message, enum, oneof, extend or service.

    The `name` of a file is its package. Its `prefix` is its syntax or edition, such as proto3 or 2023. That of a
    message or enum is its visibility in an edition: export or local."""

    kind: str
    name: str
    members: tuple[Member, ...]
    prefix: str = ""

    def all(self, kind: type[T]) -> list[T]:
        return [each for each in self.members if isinstance(each, kind)]

    def blocks(self, *kinds: str) -> list[Block]:
        return [each for each in self.members if isinstance(each, Block) and each.kind in kinds]

    def fields(self) -> Iterator[Field]:
        """The fields in the order of the text, also those in oneofs."""
        for each in self.members:
            if isinstance(each, Field):
                yield each
            elif isinstance(each, Block) and each.kind == "oneof":
                yield from each.all(Field)

    def types(self) -> Iterator[Block]:
        """The messages and enums that are directly in this scope, also the bodies of groups."""
        for each in self.members:
            if isinstance(each, Field) and each.body is not None:
                yield each.body
            elif isinstance(each, Block) and each.kind in ("message", "enum"):
                yield each
            elif isinstance(each, Block):
                yield from each.types()

    def map_entry(self) -> tuple[Field, Field] | None:
        """The key and the value, if this message is the entry of a map, as in a descriptor."""
        if Option(("map_entry",), Word("true")) not in self.members:
            return None
        fields = {each.name: each for each in self.all(Field)}
        return (fields["key"], fields["value"]) if fields.keys() >= {"key", "value"} else None


Member = Option | Field | EnumValue | Ranges | Import | Method | Block


def within(scope: str, name: str) -> str:
    return f"{scope}.{name}" if scope else name


def json_name(name: str) -> str:
    """The name that a field has in JSON unless an option gives another."""
    first, *rest = name.split("_")
    return first + "".join([word[:1].upper() + word[1:] for word in rest])
