"""Protobuf schemas: the checks, the canonical text, and whether two are the same.

A client sends either the text of a .proto file or, as the clients for Python and Go do, its descriptor in Base64. Both
are stored as text without comments.

    descriptor ─ protobuf_text ─→ text ─ protobuf_parser ─→ protobuf_tree ─┬─ protobuf_layout ──────→ canonical text
                                                                           ├─ protobuf_normalizing ─→ another tree
                                                                           └─ protobuf_descriptors ─→ descriptor
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache, cached_property
from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError

from millstream.broker.schemas.json_text import NAMES_SEARCHED_MAX
from millstream.broker.schemas.protobuf.descriptors import Descriptors
from millstream.broker.schemas.protobuf.layout import canonical_text
from millstream.broker.schemas.protobuf.names import Names
from millstream.broker.schemas.protobuf.normalizing import normalized, reduced
from millstream.broker.schemas.protobuf.parser import TEXT_IN_ERRORS_MAX, parse_proto
from millstream.broker.schemas.protobuf.text import text_of_descriptor
from millstream.broker.schemas.protobuf.tree import Block, EnumValue, Field, Member, Option

_NUMBERED_NAME = re.compile(r"\b(\w+) = -?\d+;")


class ProtobufSchema:
    """A parsed Protobuf schema. Its methods and properties raise ValueError with the reason.

    `text` is the canonical text, or with `normalize` the normalized one."""

    def __init__(self, text: str, references: Mapping[str, str], *, normalize: bool) -> None:
        self._tree, self.is_from_descriptor = _parse(text)
        self._normalize = normalize
        self._name = "schema.proto"
        while self._name in references:
            self._name = f"_{self._name}"
        self._trees = {self._name: self._tree}
        self._source_characters = sum(map(len, {text, *references.values()}))
        parse_once = cache(_parse)  # several names can refer to one schema
        for name, each in references.items():
            try:
                self._trees[name] = parse_once(each)[0]
            except ValueError as error:
                raise ValueError(f"{name}: {error}") from None
        self._reduced_trees: dict[tuple[bool, bool], Block] = {}
        self._refusal = ""
        try:
            self.text = self._plain_text = canonical_text(self._tree, len(text))
        except ValueError as error:
            if normalize or self.is_from_descriptor:
                raise
            # Only `check` refuses it, because an import stores a text as it comes, and that must stay readable.
            self.text = self._plain_text = text
            self._refusal = str(error)
        if normalize:
            self.text = canonical_text(normalized(self._tree, self._definitions())[0], len(text))

    def check(self, *, is_strict: bool) -> None:
        """Check that all types are defined. `is_strict`: also that Protobuf's library can use the schema."""
        if self._refusal:
            raise ValueError(self._refusal)
        for name in normalized(self._tree, self._definitions())[1]:
            raise ValueError(f"the type {name[:TEXT_IN_ERRORS_MAX]} is not defined in the schema or its references")
        if is_strict:
            pool = DescriptorPool()
            try:
                for file in self.files.values():
                    pool.Add(file)
            except TypeError as error:
                raise ValueError(str(error)) from None

    @property
    def spellings(self) -> tuple[str, ...]:
        """None, because `likeness` also considers the order of fields that the canonical text does not show."""
        return ()

    @cached_property
    def names(self) -> list[str]:
        return list(_member_names(self._tree))

    @cached_property
    def fingerprint(self) -> int:
        return hash(frozenset(self.names))

    def is_layout_of(self, other: ProtobufSchema) -> bool:
        """A descriptor has no layout of its own, except that the entries of maps count in the indexes of messages."""
        if self.is_from_descriptor and not self._normalize and not _has_message_beside_map(self._tree):
            return bool(self.likeness(other))
        return self.text == other._plain_text

    def may_be_in(self, text: str) -> bool:
        if not all(name in text for name in self.names[:-NAMES_SEARCHED_MAX:-1]):
            return False
        has_comments = "//" in text or "/*" in text
        return has_comments or self._words.issuperset(_NUMBERED_NAME.findall(text))

    def likeness(self, other: ProtobufSchema) -> tuple[bool, ...]:
        """Schemas are the same if their canonical texts or their descriptors are, or else their normalized texts.

        A descriptor cannot show whether a map was written with `map<>`, so it is the same as both spellings."""
        ways = [(False, self.is_from_descriptor), *([(True, True)] if self._normalize else [])]
        is_same = [self._reduced(*way) == other._reduced(*way) for way in ways]
        if not any(is_same):
            return ()
        has_same_order = self.names == other.names
        return is_same[0], has_same_order, self._plain_text == other._plain_text, self._tree == other._tree

    def has_field(self, name: str) -> bool:
        return any(field.name == name for message in self._tree.blocks("message") for field in message.fields())

    def in_format(self, name: str) -> str | None:
        if name == "ignore_extensions":
            return canonical_text(_without_extensions(self._tree), len(self._plain_text))
        return self.serialized() if name == "serialized" else None

    def serialized(self) -> str:
        """The descriptor as clients for Python expect it."""
        for problem in self._descriptors.problems:
            raise ValueError(problem)
        return base64.b64encode(self.file.SerializePartialToString(deterministic=True)).decode()

    @property
    def file(self) -> Any:
        """The descriptor."""
        return self.files[self._name]

    @property
    def files(self) -> Mapping[str, Any]:
        """The descriptors of the schema and of all that it imports, by name. Each one comes after its imports."""
        return self._descriptors.files

    @cached_property
    def _descriptors(self) -> Descriptors:
        return Descriptors(self._definitions(), self._name)

    @cached_property
    def _words(self) -> frozenset[str]:
        return frozenset(["key", "value", *re.findall(r"\w+", self._plain_text)])

    def _reduced(self, sorts: bool, joins_maps: bool) -> Block:
        if (sorts, joins_maps) not in self._reduced_trees:
            tree = reduced(self._tree, self._definitions(), sorts=sorts, joins_maps=joins_maps)
            self._reduced_trees[sorts, joins_maps] = tree
        return self._reduced_trees[sorts, joins_maps]

    def _definitions(self) -> Names:
        return Names(self._trees, self._name, self._source_characters)


def parse_protobuf(text: str, references: Mapping[str, str], *, normalize: bool = False) -> ProtobufSchema:
    """Parse a Protobuf schema.

    `references` are the texts of imported schemas by the name of the import. Raises ValueError with the reason."""
    return ProtobufSchema(text, references, normalize=normalize)


def decode_descriptor(text: str) -> Any:
    """Decode a file descriptor in Base64. None if `text` is something else, such as the source of a .proto file."""
    try:
        return FileDescriptorProto.FromString(base64.b64decode(text, validate=True))
    except (binascii.Error, DecodeError, ValueError):
        return None


def _parse(text: str) -> tuple[Block, bool]:
    """The tree of a text or a descriptor, and whether it was a descriptor."""
    descriptor = decode_descriptor(text)
    if descriptor is None:
        return parse_proto(text), False
    try:
        return parse_proto(text_of_descriptor(descriptor)), True
    except (LookupError, TypeError, AttributeError, DecodeError):
        raise ValueError("it is a damaged descriptor") from None


def _member_names(block: Block) -> Iterator[str]:
    """The names of all types, fields and enum values, except those in the entries of maps."""
    yield from [each.name for each in block.fields()]
    yield from [each.name for each in block.all(EnumValue)]
    for inner in sorted(block.types(), key=lambda each: each.kind):
        if not inner.map_entry():
            yield inner.name
            yield from _member_names(inner)


def _has_message_beside_map(block: Block) -> bool:
    messages = block.blocks("message")
    return len({each.map_entry() is None for each in messages}) > 1 or any(map(_has_message_beside_map, messages))


def _without_extensions(member: Any) -> Any:
    """A block or a statement without extensions, extension ranges, and custom options other than Confluent's."""

    def is_kept(each: Member) -> bool:
        if isinstance(each, Option):
            return not each.is_extension or each.name.startswith("confluent.")
        return getattr(each, "kind", "") not in ("extend", "extensions")

    if isinstance(member, Block):
        return replace(member, members=tuple([_without_extensions(each) for each in member.members if is_kept(each)]))
    if isinstance(member, Field) and member.body is not None:
        member = replace(member, body=_without_extensions(member.body))
    return replace(member, options=tuple(filter(is_kept, member.options))) if hasattr(member, "options") else member
