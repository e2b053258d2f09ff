"""Builds the descriptors of .proto files: what protoc would build, also for files that it refuses.

Clients for Python and Go ask for a schema in this form. Values are decoded with it, and compatibility is checked on it.

- An import that is neither a reference nor a well-known file is left out. One that a file needs but lacks is added.
- An option that nothing defines is left out, as in Confluent's registry.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from importlib import import_module
from typing import Any, NamedTuple

from google.protobuf import text_encoding, text_format
from google.protobuf.descriptor_pb2 import Edition, FieldDescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

from millstream.broker.schemas.protobuf.layout import quoted
from millstream.broker.schemas.protobuf.names import Definition, Names
from millstream.broker.schemas.protobuf.normalizing import nested_value
from millstream.broker.schemas.protobuf.parser import integer
from millstream.broker.schemas.protobuf.tree import (
    FIELD_PARTS,
    NUMBER_MAX,
    SCALARS,
    Block,
    EnumValue,
    Field,
    Import,
    Method,
    Option,
    Ranges,
    Word,
    json_name,
    within,
)

_GOOGLE_FILE = re.compile(r"google/(protobuf|type)/([a-z_]+)\.proto")
_INT_MAX = 2**31 - 1
POOLS_MAX = 16


class _CustomOption(NamedTuple):
    """`text` sets an option of `options`, in Protobuf's text format. `files` define the extensions in it."""

    options: Any
    text: str
    files: frozenset[str]


class Descriptors:
    """The descriptors of the file `main` and of all that it imports.

    `files` has them by name, each after its imports. `problems` say what is missing from them, such as a type that
    nothing defines. Raises ValueError."""

    def __init__(self, names: Names, main: str) -> None:
        self.files: dict[str, Any] = {}
        self.problems: list[str] = []
        self._names = names
        self._begun: set[str] = set()
        self._pools: dict[frozenset[str], Any] = {}
        self._add(main)

    def _add(self, name: str) -> None:
        if name in self._begun:
            return
        self._begun.add(name)
        generated = _generated_descriptor(name) if self._names.is_known_file(name) else None
        builder = _FileBuilder(self._names, name, self.problems)
        file = builder.build() if generated is None else generated
        for imported in file.dependency:
            self._add(imported)
        self.files[name] = file
        for option in builder.custom_options:
            self._set_custom_option(*option)

    def _set_custom_option(self, options: Any, text: str, files: frozenset[str]) -> None:
        try:
            pool = self._pool(files)
            message = GetMessageClass(pool.FindMessageTypeByName(options.DESCRIPTOR.full_name))()
            text_format.Merge(text, message, descriptor_pool=pool, allow_unknown_field=True)
        except (TypeError, KeyError, ValueError, text_format.Error) as error:
            # Serializers encrypt the fields that have tags in Confluent's options, so these must not get lost.
            if text.startswith("[confluent."):
                self.problems.append(f"the option {text[1 : text.index(']')]} cannot be read: {error}")
        else:
            options.MergeFromString(message.SerializePartialToString(deterministic=True))

    def _pool(self, names: frozenset[str]) -> Any:
        """A pool with these files and their imports. Raises TypeError if they are invalid."""
        if names not in self._pools:
            needed = set(names)
            for each in reversed(self.files):
                if each in needed:
                    needed.update(self.files[each].dependency)
            if len(self._pools) >= POOLS_MAX:
                self._pools.popitem()
            self._pools[names] = DescriptorPool()
            for each, file in self.files.items():
                if each in needed:
                    self._pools[names].Add(file)
        return self._pools[names]


def _generated_descriptor(name: str) -> Any:
    """The descriptor of one of Google's files, from its Python module. None if there is no such module."""
    if google := _GOOGLE_FILE.fullmatch(name):
        with suppress(ImportError):
            module = import_module(f"google.{google[1]}.{google[2]}_pb2")
            return FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
    return None


class _FileBuilder:
    """Builds the descriptor of one file, except for `custom_options`, which need the descriptors of its imports."""

    def __init__(self, names: Names, name: str, problems: list[str]) -> None:
        tree = names.file(name)
        assert tree is not None
        self.custom_options: list[_CustomOption] = []
        self._names = names
        self._tree = tree
        self._problems = problems
        self._file = FileDescriptorProto(name=name)
        # The files whose definitions this one can use with the imports that it has so far.
        self._visible = {name}

    def build(self) -> Any:
        tree, file = self._tree, self._file
        if tree.name:
            file.package = tree.name
        if tree.prefix.isdigit():
            file.syntax, file.edition = "editions", Edition.Value(f"EDITION_{tree.prefix}")
        elif tree.prefix == "proto3":
            file.syntax = tree.prefix
        for each in tree.all(Import):
            if self._names.file(each.name) is not None and each.name not in (file.name, *file.dependency):
                if each.kind in ("public", "weak"):
                    getattr(file, f"{each.kind}_dependency").append(len(file.dependency))
                self._import(each.name)
        self._members(tree, file, file.message_type, tree.name)
        return file

    def _import(self, name: str) -> None:
        self._file.dependency.append(name)
        waiting = [name]
        while waiting:
            name = waiting.pop()
            if name not in self._visible and (tree := self._names.file(name)) is not None:
                self._visible.add(name)
                waiting += [each.name for each in tree.all(Import) if each.kind == "public"]

    def _members(self, block: Block, target: Any, messages: Any, scope: str) -> None:
        """Fill the descriptor of a file or message. `messages` is its list of messages."""
        self._options(target, block.all(Option), scope)
        for member in block.members:
            match member:
                case Field():
                    self._field(member, target.field.add(), messages, scope)
                case Ranges():
                    self._ranges(member, target, scope)
                case Block(kind="message"):
                    self._message(member, messages, scope)
                case Block(kind="enum"):
                    self._enum(member, target.enum_type.add(name=member.name), scope)
                case Block(kind="service"):
                    self._service(member, target.service.add(name=member.name), scope)
                case Block(kind="oneof") if member.all(Field):
                    for each in member.all(Field):
                        self._field(each, target.field.add(oneof_index=len(target.oneof_decl)), messages, scope)
                    self._options(target.oneof_decl.add(name=member.name), member.all(Option), scope)
                case Block(kind="extend"):
                    for each in member.all(Field):
                        extendee = self._type(member.name, scope)[0]
                        self._field(each, target.extension.add(extendee=extendee), messages, scope)

    def _message(self, block: Block, messages: Any, scope: str) -> None:
        message = messages.add(name=block.name)
        self._members(block, message, message.nested_type, within(scope, block.name))
        # An optional field of proto3 is alone in a oneof. These come after the real ones.
        taken = {each.name for each in (*message.field, *message.oneof_decl)}
        for each in message.field:
            if each.proto3_optional:
                name = each.name if each.name.startswith("_") else f"_{each.name}"
                while name in taken:
                    name = f"X{name}"
                taken.add(self._names.expansion.counted(name))
                each.oneof_index = len(message.oneof_decl)
                message.oneof_decl.add(name=name)

    def _field(self, field: Field, target: Any, messages: Any, scope: str) -> None:
        target.name, target.number = field.name, field.number
        target.label = FieldDescriptorProto.Label.Value(f"LABEL_{(field.label or 'optional').upper()}")
        if field.label == "optional" and self._tree.prefix == "proto3":
            target.proto3_optional = True
        if field.body is not None:
            self._message(field.body, messages, scope)
            target.name, target.type = field.name.lower(), FieldDescriptorProto.TYPE_GROUP
            target.type_name = f".{within(scope, field.name)}"
        elif field.key:
            name = json_name(field.name)
            entry = messages.add(name=f"{name[:1].upper()}{name[1:]}Entry", options={"map_entry": True})
            for each in (Field("", field.key, "key", 1), Field("", field.type, "value", 2)):
                self._field(each, entry.field.add(), messages, scope)
            target.label, target.type = FieldDescriptorProto.LABEL_REPEATED, FieldDescriptorProto.TYPE_MESSAGE
            target.type_name = f".{within(scope, entry.name)}"
        elif field.type in SCALARS:
            target.type = FieldDescriptorProto.Type.Value(f"TYPE_{field.type.upper()}")
        else:
            target.type_name, kind = self._type(field.type, scope)
            target.type = FieldDescriptorProto.Type.Value(f"TYPE_{kind.upper()}")
        for option in field.options:
            text = option.value.text if isinstance(option.value, Word) else str(option.value)
            if option.path == ("json_name",):
                target.json_name = text
            elif option.path == ("default",) and self._tree.prefix != "proto3":
                target.default_value = _default(text, field.type)
        self._options(target, [each for each in field.options if each.path not in FIELD_PARTS], scope)

    def _type(self, name: str, scope: str) -> tuple[str, str]:
        """The full name of a type with a leading dot, and whether it is a message or an enum."""
        found = self._names.type_named(name, scope)
        if found is None:
            self._problems.append(f"the type {name} is not defined")
            return name, "message"
        assert isinstance(found.node, Block)
        self._need(found)
        return f".{found.name}", found.node.kind

    def _need(self, definition: Definition) -> None:
        if definition.file not in self._visible:
            self._import(definition.file)

    def _enum(self, block: Block, target: Any, scope: str) -> None:
        self._options(target, block.all(Option), scope)
        for each in block.all(EnumValue):
            self._options(target.value.add(name=each.name, number=each.number), each.options, scope)
        for ranges in block.all(Ranges):
            for first, last in _numbers(ranges):
                target.reserved_range.add(start=first, end=_INT_MAX if last == NUMBER_MAX else last)
            target.reserved_name.extend(_reserved_names(ranges))

    def _ranges(self, ranges: Ranges, message: Any, scope: str) -> None:
        for first, last in _numbers(ranges):
            end = min(last, NUMBER_MAX) + 1
            if ranges.kind == "reserved":
                message.reserved_range.add(start=first, end=end)
            else:
                self._options(message.extension_range.add(start=first, end=end), ranges.options, scope)
        message.reserved_name.extend(_reserved_names(ranges))

    def _service(self, block: Block, target: Any, scope: str) -> None:
        self._options(target, block.all(Option), scope)
        for each in block.all(Method):
            method = target.method.add(name=each.name)
            method.input_type, method.output_type = (self._type(name, scope)[0] for name in each.types)
            for side, is_stream in zip(("client", "server"), each.streams, strict=True):
                if is_stream:
                    setattr(method, f"{side}_streaming", True)
            self._options(method, each.options, scope)

    def _options(self, target: Any, options: Iterable[Option], scope: str) -> None:
        for option in options:
            first = [f"[{option.name}]"] if option.is_extension else option.name.split(".")
            value = nested_value(Option((*first, *option.path[1:]), option.value))
            files: set[str] = set()
            text = self._text_format(first[0], value, scope, files)
            if files:
                self.custom_options.append(_CustomOption(target.options, text, frozenset(files)))
            elif text:
                with suppress(text_format.Error, ValueError):
                    text_format.Merge(text, target.options)

    def _text_format(self, key: str, value: Any, scope: str, files: set[str]) -> str:
        """One entry of a message in Protobuf's text format. Adds the files that it needs to `files`.

        An option can set extensions of its own type, which any file can define, and name them relative to `scope`."""
        if key.startswith("["):
            address, slash, name = key[1:-1].rpartition("/")  # the type in an Any has an address
            found = self._names.type_named(name, "") if slash else self._names.extension_named(name, scope)
            if found is None:
                return ""
            self._need(found)
            files.add(found.file)
            key = f"[{address}{slash}{found.name}]"
        return self._entry(key, value, scope, files)

    def _entry(self, key: str, value: Any, scope: str, files: set[str]) -> str:
        counted = self._names.expansion.counted
        if isinstance(value, list):
            return " ".join([self._entry(key, each, scope, files) for each in value])
        if isinstance(value, dict):
            entries = [self._text_format(name, each, scope, files) for name, each in value.items()]
            return counted(f"{key} {{ ") + " ".join(entries) + " }"
        return counted(f"{key}: {value.text if isinstance(value, Word) else quoted(value)}")


def _numbers(ranges: Ranges) -> Iterator[tuple[int, int]]:
    for each in ranges.values:
        if isinstance(each, int | tuple):
            yield (each, each) if isinstance(each, int) else each


def _reserved_names(ranges: Ranges) -> list[str]:
    return [each.text if isinstance(each, Word) else each for each in ranges.values if isinstance(each, str | Word)]


def _default(text: str, type_name: str) -> str:
    """A default value as a descriptor has it."""
    if type_name == "bytes":
        escaped: str = text_encoding.CEscape(text.encode(errors="surrogateescape"), as_utf8=False)
        return escaped
    if type_name in SCALARS and type_name != "string":
        with suppress(ValueError):
            return str(integer(text))
    return text
