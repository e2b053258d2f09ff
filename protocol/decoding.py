"""Compiler for message decoders. It generates one function per message class and version.

A decoder is straight-line code over a memoryview. A sliced decoder is the same code as a generator that yields after
a few array items, so that a large request does not block the event loop.

Adjacent fixed-size fields and the length that follows them are read with one `unpack_from`. A slice beyond the end of
the buffer is silently shorter, so the decoder compares the position with the end of the buffer once, after the last
field. Array counts are checked at once, because they determine how much memory is allocated. The number of elements
per request is limited, because an element of two bytes becomes an object of 200 bytes.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Generator
from typing import Any, NoReturn, TypeVar, cast

from millstream.protocol import primitives
from millstream.protocol.errors import ProtocolError
from millstream.protocol.fields import ArrayOf, Blob, Field, Fixed, Schema, StructOf, Text, Wire
from millstream.protocol.schema import Message, Request, Struct
from millstream.protocol.source import FunctionSource

M = TypeVar("M", bound=Message)
S = TypeVar("S", bound=Struct)
Decoder = Callable[[memoryview, int], tuple[M, int]]
SlicedDecoder = Callable[[memoryview, int], Generator[None, None, tuple[M, int]]]

# The total number of array elements and tagged fields in a request, including nested ones. It allows to reassign 20,000
# partitions at once, each in its own topic and with three replicas. Kafka allows a million elements in each array, but
# to free so many objects would block the event loop.
REQUEST_ELEMENTS_MAX = 100_000


def _refuse_elements() -> NoReturn:
    raise ProtocolError(f"more than {REQUEST_ELEMENTS_MAX} elements in one request")


_MALFORMED = (IndexError, struct.error)
_NAMESPACE = {
    "new": object.__new__,
    "MALFORMED": _MALFORMED,
    "ProtocolError": ProtocolError,
    "unpack_array": struct.unpack_from,
    "uvarint": primitives.read_uvarint,
    "unknown_tags": primitives.read_unknown_tagged_fields,
    "tagged_value": primitives.read_tagged_value,
    "refuse_length": primitives.refuse_length,
    "refuse_count": primitives.refuse_count,
    "refuse_elements": _refuse_elements,
    "check_tagged_count": primitives.check_tagged_count,
    "refuse_presence": primitives.refuse_presence,
    "refuse_tagged_size": primitives.refuse_tagged_size,
    "decode_string": primitives.decode_string,
    "long_string": primitives.read_long_string,
    "long_nullable_string": primitives.read_long_nullable_string,
    "long_bytes": primitives.read_long_bytes,
    "long_nullable_bytes": primitives.read_long_nullable_bytes,
    "long_view": primitives.read_long_view,
    "long_nullable_view": primitives.read_long_nullable_view,
}
# functools.cache would lose the message type in the signature.
_DECODERS: dict[tuple[type, int], object] = {}
_SLICED_DECODERS: dict[tuple[type, int], object] = {}


def decoder(cls: type[M], version: int) -> Decoder[M]:
    """The decoder of a message class: `(buffer, position) -> (message, next position)`. It raises ProtocolError."""
    compiled = _DECODERS.get((cls, version))
    if compiled is None:
        compiled = _DECODERS[cls, version] = _compile_decoder(cls, version)
    return cast("Decoder[M]", compiled)


def sliced_decoder(cls: type[M], version: int) -> SlicedDecoder[M]:
    """Like `decoder`, but a generator that yields after a few array items and returns the decoder's result."""
    compiled = _SLICED_DECODERS.get((cls, version))
    if compiled is None:
        compiled = _SLICED_DECODERS[cls, version] = _compile_decoder(cls, version, in_slices=True)
    return cast("SlicedDecoder[M]", compiled)


def element_decoder(cls: type[Message], element: type[S], version: int) -> Callable[[memoryview, int], tuple[S, int]]:
    """Compile the part of `decoder` that reads one of the structs in the message."""
    return cast("Callable[[memoryview, int], tuple[S, int]]", _compile_decoder(cls, version, element=element))


def decode(cls: type[M], version: int, data: bytes | bytearray | memoryview) -> M:
    """Decode `data` as one message. Raises ProtocolError if it is malformed or longer than the message."""
    message, pos = decoder(cls, version)(memoryview(data), 0)
    if pos != len(data):
        raise ProtocolError(f"{len(data) - pos} bytes after the end of {cls.__name__} v{version}")
    return message


def _compile_decoder(
    cls: type[Message], version: int, *, in_slices: bool = False, element: type[Struct] | None = None
) -> object:
    schema = cls.__schema__
    schema.require_version(version)
    src = FunctionSource(_NAMESPACE)
    with src.block("def decode(buf, pos):"):
        with src.block("try:"):
            src.line("end = len(buf)")
            limits_elements = issubclass(cls, Request)
            if limits_elements:
                src.line("elements = 0")
            if in_slices:
                src.begin_slices()
            flexible = version >= schema.flexible_since
            message = _DecoderWriter(src, version, flexible, limits_elements, in_slices).struct(
                (element or cls).__schema__
            )
            with src.block("if pos <= end:"):
                src.line(f"return {message}, pos")
        with src.block("except MALFORMED as error:"):
            src.line(f"raise ProtocolError(f'malformed {cls.__name__} v{version}: {{error}}') from error")
        src.line(f"raise ProtocolError('{cls.__name__} v{version} is truncated')")
    return src.compile("decode", f"<decoder of {(element or cls).__name__} v{version}>")


class _DecoderWriter:
    def __init__(
        self, src: FunctionSource, version: int, flexible: bool, limits_elements: bool, in_slices: bool
    ) -> None:
        self.src = src
        self.version = version
        self.flexible = flexible
        self.limits_elements = limits_elements
        self.in_slices = in_slices
        self._pending: list[tuple[str, str]] = []  # Fixed-size fields that are not read yet: (struct code, target).

    def struct(self, schema: Schema) -> str:
        """Generate code that reads one struct into a new object without calling __init__.

        Returns the variable's name.
        """
        src = self.src
        obj = src.name(schema.cls.__name__.lower())
        src.line(f"{obj} = new({src.bind(schema.cls.__name__, schema.cls)})")
        src.line(f"{obj}.unknown_tagged_fields = None")
        tagged = []
        for field in schema.fields:
            target = f"{obj}.{field.name}"
            if not field.in_version(self.version):
                src.line(f"{target} = {field.default_source(src)}")
            elif field.tag is None:
                self._value(field.wire, field.nullable_in(self.version), target)
            else:
                assert self.flexible, f"{schema.cls.__name__}.{field.name} is tagged in a version without tags"
                src.line(f"{target} = {field.default_source(src)}")
                tagged.append(field)
        if self.flexible:
            self._tagged_fields(obj, tagged)
        else:
            self._flush()
        return obj

    def _flush(self) -> None:
        """Generate one `unpack_from` for the pending fixed-size fields."""
        pending = self._pending
        if not pending:
            return
        targets = ", ".join(target for _, target in pending)
        if len(pending) == 1 and pending[0][0] == "B":
            self.src.line(f"{targets} = buf[pos]; pos += 1")
        else:
            packed = _struct(">" + "".join(code for code, _ in pending))
            self.src.line(f"{targets}, = {self.src.bind('unpack', packed.unpack_from)}(buf, pos)")
            self.src.line(f"pos += {packed.size}")
        pending.clear()

    def _read(self, code: str, stem: str) -> str:
        """Read one fixed-size value, together with the pending ones, into a local variable. Returns its name."""
        name = self.src.name(stem)
        self._pending.append((code, name))
        self._flush()
        return name

    def _value(self, wire: Wire, nullable: bool, target: str) -> None:
        if isinstance(wire, Fixed):
            self._pending.append((wire.format, target))
        elif isinstance(wire, Text):
            self._sized(target, "h", "string", "str(buf[{slice}], 'utf-8', 'replace')", nullable)
        elif isinstance(wire, Blob):
            kind, expression = ("view", "buf[{slice}]") if wire.view else ("bytes", "bytes(buf[{slice}])")
            self._sized(target, "i", kind, expression, nullable)
        elif isinstance(wire, ArrayOf):
            self._array(wire, nullable, target)
        elif nullable:
            self._nullable_struct(wire, target)
        else:
            self.src.line(f"{target} = {self.struct(wire.schema)}")

    def _sized(self, target: str, code: str, kind: str, expression: str, nullable: bool) -> None:
        """Generate code for a string or bytes. Null and long values are read by a function in `primitives`."""
        src = self.src
        if self.flexible:
            length = self._read("B", "length")
            value = expression.format(slice=f"pos:(pos := pos + {length} - 1)")
            with src.block(f"if 0 < {length} < 128:"):
                src.line(f"{target} = {value}")
            with src.block("else:"):
                src.line(f"{target}, pos = long_{'nullable_' if nullable else ''}{kind}(buf, pos - 1)")
            return
        length = self._read(code, "length")
        if kind == "string":
            expression += f" if {length} <= {primitives.SHORT_STRING_SIZE_MAX} else decode_string(buf[{{slice}}])"
        with src.block(f"if {length} >= 0:"):
            src.line(f"{target} = {expression.format(slice=f'pos:(pos := pos + {length})')}")
        self._null(length, nullable, target)

    def _null(self, length: str, nullable: bool, target: str) -> None:
        src = self.src
        if nullable:
            with src.block(f"elif {length} == -1:"):
                src.line(f"{target} = None")
        with src.block("else:"):
            src.line(f"refuse_length({length})")

    def _array(self, wire: ArrayOf, nullable: bool, target: str) -> None:
        """Generate code for an array.

        Before it reads any item, the code refuses a count of items that cannot fit into the remaining bytes.
        """
        src, item = self.src, wire.item
        count = self._read("B" if self.flexible else "i", "count")
        size = _size_min(item, self.version, self.flexible)
        with src.block(f"if {count} == {1 if self.flexible else 0}:"):
            src.line(f"{target} = []")
        with src.block(f"elif {count} > 0:"):
            if self.flexible:
                with src.block(f"if {count} > 127:"):
                    src.line(f"{count}, pos = uvarint(buf, pos - 1)")
                src.line(f"{count} -= 1")
            with src.block(f"if not 0 <= {count} * {size} <= end - pos:"):
                src.line(f"refuse_count({count}, end - pos)")
            self._count_elements(count)
            self._items(item, count, target)
        if nullable:
            with src.block(f"elif {count} == {0 if self.flexible else -1}:"):
                src.line(f"{target} = None")
        with src.block("else:"):
            src.line(f"refuse_length({-1 if self.flexible else count})")

    def _count_elements(self, count: str) -> None:
        if self.limits_elements:
            self.src.line(f"elements += {count}")
            with self.src.block(f"if elements > {REQUEST_ELEMENTS_MAX}:"):
                self.src.line("refuse_elements()")

    def _items(self, item: Wire, count: str, target: str) -> None:
        src = self.src
        if isinstance(item, Fixed):
            if item.format == "16s":
                src.line(f"{target} = [bytes(buf[at:at + 16]) for at in range(pos, pos + 16 * {count}, 16)]")
            else:
                unpacks = src.bind("unpacks", _array_unpacks(item.format))
                short = f"[*{unpacks}[{count}](buf, pos)]"
                long = f"[*unpack_array(f'>{{{count}}}{item.format}', buf, pos)]"
                src.line(f"{target} = {short} if {count} < {SHORT_ARRAY_ITEMS} else {long}")
            src.line(f"pos += {item.size_bytes} * {count}")
            return
        items = src.name("items")
        src.line(f"{target} = {items} = []")
        with src.block(f"for _ in range({count}):"):
            self._append_item(item, items)
            if self.in_slices:
                src.count_item()

    def _append_item(self, item: Wire, items: str) -> None:
        if isinstance(item, StructOf):
            self.src.line(f"{items}.append({self.struct(item.schema)})")
        else:
            element = self.src.name("element")
            self._value(item, False, element)
            self.src.line(f"{items}.append({element})")

    def _nullable_struct(self, wire: StructOf, target: str) -> None:
        src = self.src
        presence = self._read("b", "presence")
        with src.block(f"if {presence} == 1:"):
            src.line(f"{target} = {self.struct(wire.schema)}")
        with src.block(f"elif {presence} == -1:"):
            src.line(f"{target} = None")
        with src.block("else:"):
            src.line(f"refuse_presence({presence})")

    def _tagged_fields(self, obj: str, known: list[Field]) -> None:
        src = self.src
        count = self._read("B", "tags")
        with src.block(f"if {count}:"):
            with src.block(f"if {count} > 127:"):
                src.line(f"{count}, pos = uvarint(buf, pos - 1)")
            self._count_elements(count)
            if not known:
                src.line(f"{obj}.unknown_tagged_fields, pos = unknown_tags(buf, pos, {count})")
                return
            src.line(f"check_tagged_count({count})")
            tag, unknown = src.name("tag"), src.name("unknown")
            src.line(f"{unknown} = []")
            with src.block(f"for _ in range({count}):"):
                src.line(f"{tag}, pos = uvarint(buf, pos)")
                for index, field in enumerate(known):
                    with src.block(f"{'elif' if index else 'if'} {tag} == {field.tag}:"):
                        self._known_tagged_field(obj, field)
                with src.block("else:"):
                    value = src.name("value")
                    src.line(f"{value}, pos = tagged_value(buf, pos)")
                    src.line(f"{unknown}.append(({tag}, {value}))")
            src.line(f"{obj}.unknown_tagged_fields = {unknown} or None")

    def _known_tagged_field(self, obj: str, field: Field) -> None:
        src, stop = self.src, self.src.name("stop")
        src.line(f"{stop}, pos = uvarint(buf, pos); {stop} += pos")
        self._value(field.wire, field.nullable_in(self.version), f"{obj}.{field.name}")
        self._flush()
        with src.block(f"if pos != {stop}:"):
            src.line(f"refuse_tagged_size({field.tag})")


def _size_min(wire: Wire, version: int, flexible: bool) -> int:
    """The minimum encoded size of a value of this type."""
    if isinstance(wire, Fixed):
        return wire.size_bytes
    if isinstance(wire, Text):
        return 1 if flexible else 2
    if isinstance(wire, Blob | ArrayOf):
        return 1 if flexible else 4
    size = 1 if flexible else 0
    for field in wire.schema.fields:
        if field.tag is None and field.in_version(version):
            optional_struct = isinstance(field.wire, StructOf) and field.nullable_in(version)
            size += 1 if optional_struct else _size_min(field.wire, version, flexible)
    assert size > 0, f"{wire.schema.cls.__name__} takes no bytes in version {version}"
    return size


SHORT_ARRAY_ITEMS = 16
"""Shorter arrays use a cached `Struct`. `struct.unpack` is slower, because it looks up the format on each call."""
_STRUCTS: dict[str, struct.Struct] = {}
_ARRAY_UNPACKS: dict[str, list[Callable[..., tuple[Any, ...]]]] = {}


def _array_unpacks(code: str) -> list[Callable[..., tuple[Any, ...]]]:
    if code not in _ARRAY_UNPACKS:
        _ARRAY_UNPACKS[code] = [struct.Struct(f">{count}{code}").unpack_from for count in range(SHORT_ARRAY_ITEMS)]
    return _ARRAY_UNPACKS[code]


def _struct(format: str) -> struct.Struct:
    return _STRUCTS.setdefault(format, struct.Struct(format))
