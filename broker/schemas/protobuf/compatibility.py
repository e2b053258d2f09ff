"""Whether a reader with one Protobuf schema can read what was written with another.

The rules and the names of the problems are those of Confluent's registry. Fields are compared by their numbers.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field

from millstream.broker.schemas.expansion import Expansion
from millstream.broker.schemas.protobuf.schema import ProtobufSchema

# The limit of comparisons in one check. An incompatible imported message is compared again for each field that uses it.
COMPARISONS_MAX = 100_000
# The length of the message about a problem, without its path.
MESSAGE_CHARACTERS = 130
# A problem: its name, and the path to it in the schema.
ProtobufProblem = tuple[str, str]

# Groups of scalar types. A field may change its type within a group and stay compatible.
_NUMBER, _TEXT = "number", "text"
_SCALARS = {
    **dict.fromkeys(
        (Field.TYPE_INT32, Field.TYPE_INT64, Field.TYPE_UINT32, Field.TYPE_UINT64, Field.TYPE_BOOL, Field.TYPE_ENUM),
        _NUMBER,
    ),
    **dict.fromkeys((Field.TYPE_SINT32, Field.TYPE_SINT64), "signed number"),
    **dict.fromkeys((Field.TYPE_STRING, Field.TYPE_BYTES), _TEXT),
    **dict.fromkeys((Field.TYPE_FIXED32, Field.TYPE_SFIXED32), "fixed32"),
    **dict.fromkeys((Field.TYPE_FIXED64, Field.TYPE_SFIXED64), "fixed64"),
    Field.TYPE_FLOAT: "float",
    Field.TYPE_DOUBLE: "double",
}


def protobuf_problems(reader: ProtobufSchema, writer: ProtobufSchema) -> list[ProtobufProblem]:
    """The incompatibilities of two Protobuf schemas. Empty if the reader can read all data of the writer.

    Raises ValueError if the schemas are too complex to compare."""
    old, new = _Types(writer), _Types(reader)
    problems = [("PACKAGE_CHANGED", "#/")] if old.package != new.package else []
    comparison = _Comparison(old, new)
    expansion = Expansion("the schemas have too many differences")
    for kind, path in comparison.messages(writer.file.message_type, reader.file.message_type, "#"):
        expansion.add(MESSAGE_CHARACTERS + len(path))
        problems.append((kind, path))
    return problems


class _Types:
    """The messages of a schema and of its imports, by full name with a leading dot."""

    def __init__(self, schema: ProtobufSchema) -> None:
        self.package: str = schema.file.package
        self.messages: dict[str, Any] = {}
        # The package of each message, and whether the schema itself defines it.
        self._packages: dict[str, str] = {}
        self._own: set[str] = set()
        for file in schema.files.values():
            prefix = f".{file.package}" if file.package else ""
            for message in file.message_type:
                self._add(message, prefix, file.package, is_own=file is schema.file)

    def _add(self, message: Any, prefix: str, package: str, *, is_own: bool) -> None:
        name = f"{prefix}.{message.name}"
        self.messages[name] = message
        self._packages[name] = package
        if is_own:
            self._own.add(name)
        for nested in message.nested_type:
            self._add(nested, name, package, is_own=is_own)

    def is_own(self, name: str) -> bool:
        return name in self._own

    def local_name(self, name: str) -> str:
        return name.removeprefix(f".{self._packages.get(name, '')}.").removeprefix(".")

    def map_entry(self, each: Any) -> Any:
        """The message with the key and the value of a map, or None for other fields."""
        message = self.messages.get(each.type_name) if each.type == Field.TYPE_MESSAGE else None
        return message if message is not None and message.options.map_entry else None


@dataclass(slots=True)
class _Comparison:
    old: _Types
    new: _Types
    # Pairs of imported messages that are compatible or still being compared. So a recursive use counts as compatible.
    passed: set[tuple[str, str]] = field(default_factory=set)
    count: int = 0

    def messages(self, old: Any, new: Any, path: str) -> Iterator[ProtobufProblem]:
        now = {message.name: message for message in new}
        for message in old:
            if message.options.map_entry:
                continue
            if message.name not in now:
                yield "MESSAGE_REMOVED", f"{path}/{message.name}"
            else:
                yield from self.message(message, now[message.name], f"{path}/{message.name}")

    def message(self, old: Any, new: Any, path: str) -> Iterator[ProtobufProblem]:
        self.count += 1
        if self.count > COMPARISONS_MAX:
            raise ValueError("the schemas are too complex to compare")
        before, now = ({each.number: each for each in message.field} for message in (old, new))
        yield from _new_exclusions(old, new, before, path)
        for number in sorted({*before, *now}):
            if number not in now:
                yield from _removed(old, before[number], now, path)
            elif number not in before:
                if now[number].label == Field.LABEL_REQUIRED:
                    yield "REQUIRED_FIELD_ADDED", f"{path}/{number}"
            else:
                yield from self.field(before[number], now[number], f"{path}/{number}")
        yield from self.messages(old.nested_type, new.nested_type, path)

    def field(self, old: Any, new: Any, path: str) -> Iterator[ProtobufProblem]:
        old_entry, new_entry = self.old.map_entry(old), self.new.map_entry(new)
        if (old_entry is None) != (new_entry is None) or (old.type in _SCALARS) != (new.type in _SCALARS):
            yield "FIELD_KIND_CHANGED", path
        elif old_entry is not None:
            for before, now in zip(old_entry.field, new_entry.field, strict=True):
                yield from self.field(before, now, path)
        elif old.type not in _SCALARS:
            yield from self._message_field(old.type_name, new.type_name, path)
        elif _SCALARS[old.type] != _SCALARS[new.type]:
            yield "FIELD_SCALAR_KIND_CHANGED", path
        elif _SCALARS[old.type] != _TEXT and self._has_other_label(old, new):
            yield "FIELD_NUMERIC_LABEL_CHANGED", path

    @staticmethod
    def _has_other_label(old: Any, new: Any) -> bool:
        return bool((old.label == Field.LABEL_REPEATED) != (new.label == Field.LABEL_REPEATED))

    def _message_field(self, old: str, new: str, path: str) -> Iterator[ProtobufProblem]:
        if self.old.local_name(old) != self.new.local_name(new):
            yield "FIELD_NAMED_TYPE_CHANGED", path
        elif old not in self.old.messages or new not in self.new.messages:
            return  # an imported schema can use a type that nothing defines, so that only its name is known
        elif not (self.old.is_own(old) and self.new.is_own(new)) and (old, new) not in self.passed:
            # Only imported messages are compared here. Those that the schema defines are compared by name elsewhere.
            self.passed.add((old, new))
            problems = list(self.message(self.old.messages[old], self.new.messages[new], path))
            if problems:
                self.passed.discard((old, new))
                yield from problems
                yield "FIELD_NAMED_TYPE_CHANGED", path


def _oneof(message: Any, each: Any) -> str:
    """The name of the oneof that a field is in, or an empty text."""
    if not each.HasField("oneof_index") or each.proto3_optional:
        return ""
    name: str = message.oneof_decl[each.oneof_index].name
    return name


def _new_exclusions(old: Any, new: Any, before: Mapping[int, Any], path: str) -> Iterator[ProtobufProblem]:
    """A problem for each oneof of `new` that joins fields which `old` allowed to be set at the same time."""
    members: dict[str, list[Any]] = {}
    for each in new.field:
        if _oneof(new, each) and each.number in before:
            members.setdefault(_oneof(new, each), []).append(before[each.number])
    for name, fields in members.items():
        alone = [each for each in fields if not _oneof(old, each)]
        groups = {_oneof(old, each) for each in fields if _oneof(old, each)}
        if len(alone) + len(groups) > 1:
            kind = "MULTIPLE_FIELDS_MOVED_TO_ONEOF" if len(alone) > 1 else "FIELD_MOVED_TO_EXISTING_ONEOF"
            yield kind, f"{path}/{name}"


def _removed(message: Any, each: Any, now: Mapping[int, Any], path: str) -> Iterator[ProtobufProblem]:
    name = _oneof(message, each)
    if name:
        # Removing a field of a oneof is only compatible if all fields of that oneof are removed.
        if any(other.number in now for other in message.field if _oneof(message, other) == name):
            yield "ONEOF_FIELD_REMOVED", f"{path}/{name}/{each.number}"
    elif each.label == Field.LABEL_REQUIRED:
        yield "REQUIRED_FIELD_REMOVED", f"{path}/{each.number}"
