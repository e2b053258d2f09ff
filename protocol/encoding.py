"""Compiler for message encoders. It generates one function per message class and version.

An encoder is straight-line code that appends to a bytearray. A sliced encoder is the same code as a generator that
yields after a few array items, so that a large response does not block the event loop.

Fields that do not exist in the version are not sent. An invalid message is a bug of the caller: a null in a field
that is not nullable or a number out of range raises TypeError, AttributeError or struct.error.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Callable, Generator, Mapping
from functools import cache, partial
from typing import Any, Protocol, TypeVar, cast

from millstream.protocol import primitives
from millstream.protocol.error_versions import substitutes
from millstream.protocol.fields import UNSET, Blob, Field, Fixed, Schema, StructOf, Text, Wire
from millstream.protocol.schema import Message, Struct
from millstream.protocol.source import FunctionSource

M = TypeVar("M", bound=Message)
Contra = TypeVar("Contra", contravariant=True)
# Records that were not copied into the output, and the position where they belong.
Detached = tuple[int, bytes | memoryview]
# Shorter records are copied into the output, because an additional buffer makes the system call slower.
DETACHED_BYTES_MIN = 16 * 1024
# As in Kafka's metrics, a second error code of the same struct does not count.
_COUNTED_FIELDS = ("error_code", "partition_error_code")


class OnError(Protocol):
    def __call__(self, code: int, /, *owners: Any) -> None:
        """Gets each error code that an encoder writes, with its struct and those around it, the innermost first."""


class Encoder(Protocol[Contra]):
    def __call__(
        self, message: Contra, out: bytearray, detached: list[Detached] | None = None, on_error: OnError = ..., /
    ) -> None:
        """Append `message` to `out`.

        With `detached`, long records are not copied. They are appended to that list, and the caller sends them from
        there. `out` then contains only their length.
        """


class SlicedEncoder(Protocol[Contra]):
    def __call__(
        self, message: Contra, out: bytearray, detached: list[Detached] | None = None, on_error: OnError = ..., /
    ) -> Generator[None, None, None]: ...


_ENCODERS: dict[tuple[type, int], object] = {}
_SLICED_ENCODERS: dict[tuple[type, int], object] = {}


def encoder(cls: type[M], version: int) -> Encoder[M]:
    """The encoder of a message class."""
    compiled = _ENCODERS.get((cls, version))
    if compiled is None:
        compiled = _ENCODERS[cls, version] = _compile_encoder(cls, version)
    return cast("Encoder[M]", compiled)


def sliced_encoder(cls: type[M], version: int) -> SlicedEncoder[M]:
    """Like `encoder`, but a generator that yields after a few array items."""
    compiled = _SLICED_ENCODERS.get((cls, version))
    if compiled is None:
        compiled = _SLICED_ENCODERS[cls, version] = _compile_encoder(cls, version, in_slices=True)
    return cast("SlicedEncoder[M]", compiled)


@cache
def response_encoder(cls: type[Message], version: int) -> Encoder[Any]:
    """Like `encoder`, for a server: it replaces the error codes that the version does not have."""
    codes = _substitutes_in(cls, version)
    return cast("Encoder[Any]", _compile_encoder(cls, version, codes=codes)) if codes else encoder(cls, version)


@cache
def sliced_response_encoder(cls: type[Message], version: int) -> SlicedEncoder[Any]:
    """Like `response_encoder`, but a generator that yields after a few array items."""
    codes = _substitutes_in(cls, version)
    if not codes:
        return sliced_encoder(cls, version)
    return cast("SlicedEncoder[Any]", _compile_encoder(cls, version, in_slices=True, codes=codes))


def counting_encoder(cls: type[Message], version: int, errors: Counter[int]) -> Encoder[Any]:
    """Compile a `response_encoder` that adds the errors that it writes to `errors`, on all levels of the response."""
    return cast("Encoder[Any]", _compile_encoder(cls, version, codes=_substitutes_in(cls, version), errors=errors))


def sliced_counting_encoder(cls: type[Message], version: int, errors: Counter[int]) -> SlicedEncoder[Any]:
    codes = _substitutes_in(cls, version)
    return cast("SlicedEncoder[Any]", _compile_encoder(cls, version, in_slices=True, codes=codes, errors=errors))


def element_encoder(response: type[Message], element: type[Struct], version: int) -> Encoder[Any]:
    """Compile the part of `response_encoder` that writes one of the structs in the response."""
    codes = _substitutes_in(response, version)
    return cast("Encoder[Any]", _compile_encoder(response, version, codes=codes, element=element))


def _substitutes_in(response: type[Message], version: int) -> Mapping[int, int]:
    api = response.__schema__.api
    assert api is not None, f"{response.__name__} is no response"
    return substitutes(api, version)


def encode(message: Message, version: int) -> bytes:
    out = bytearray()
    encoder(type(message), version)(message, out)
    return bytes(out)


def _check_uuid(value: bytes) -> None:
    # struct would truncate or pad the value without an error. A truncated topic id could be that of another topic.
    assert len(value) == 16, f"a UUID has 16 bytes: {value!r}"


def _pack_uuids(values: list[bytes]) -> bytes:
    for value in values:
        _check_uuid(value)
    return b"".join(values)


def _count_error(errors: Counter[int], code: int) -> int:
    errors[code] += 1
    return code


_NAMESPACE = {
    "DETACHED_BYTES_MIN": DETACHED_BYTES_MIN,
    "pack_array": struct.pack,
    "uvarint": primitives.uvarint,
    "put_tagged_fields": primitives.put_tagged_fields,
    "shorten_string": primitives.shorten_string,
    "check_uuid": _check_uuid,
    "pack_uuids": _pack_uuids,
    "ignore": lambda *error: None,
}


def _compile_encoder(
    cls: type[Message],
    version: int,
    *,
    in_slices: bool = False,
    codes: Mapping[int, int] | None = None,
    element: type[Struct] | None = None,
    errors: Counter[int] | None = None,
) -> object:
    """Generate the encoder of a message class. `codes` are error codes, each with the one to write in its place."""
    schema = cls.__schema__
    schema.require_version(version)
    src = FunctionSource(_NAMESPACE)
    with src.block("def encode(message, out, detached=None, on_error=ignore):"):
        writer = _EncoderWriter(src, version, version >= schema.flexible_since, in_slices, codes, errors)
        if in_slices:
            src.begin_slices()
        else:
            src.line("pass")  # a function needs a body even if the message has no fields
        writer.struct((element or cls).__schema__, "message")
    kind = "counting " if errors is not None else "response " if codes else ""
    return src.compile("encode", f"<{kind}encoder of {(element or cls).__name__} v{version}>")


class _EncoderWriter:
    def __init__(
        self,
        src: FunctionSource,
        version: int,
        flexible: bool,
        in_slices: bool,
        codes: Mapping[int, int] | None,
        errors: Counter[int] | None,
    ) -> None:
        self.src = src
        self.version = version
        self.flexible = flexible
        self.in_slices = in_slices
        self.codes = codes
        self.count_error = None if errors is None else partial(_count_error, errors)
        self._out = "out"
        self._owners: list[str] = []
        self._pending: list[
            tuple[str, str]
        ] = []  # Fixed-size values that are not written yet: (struct code, expression).

    def struct(self, schema: Schema, owner: str) -> None:
        self._owners.insert(0, owner)
        tagged = []
        for field in schema.fields:
            if not field.in_version(self.version):
                continue
            if field.tag is None:
                self._value(field.wire, field.nullable_in(self.version), self._read(owner, field))
            else:
                tagged.append(field)
        if not self.flexible:
            self._flush()
        elif tagged:
            self._flush()
            self._tagged_fields(tagged, owner)
        else:
            self._pending.append(("x", ""))  # A zero byte: no tagged fields.
            self._flush()
            with self.src.block(f"if {owner}.unknown_tagged_fields is not None:"):
                self.src.line(f"del {self._out}[-1:]")
                self.src.line(f"put_tagged_fields({self._out}, (), {owner}.unknown_tagged_fields)")
        del self._owners[0]

    def _read(self, owner: str, field: Field) -> str:
        """The Python expression that reads a field of `owner`, and substitutes error codes that the version lacks."""
        sent = value = f"{owner}.{field.name}"
        if field.name.endswith("error_message"):  # it may quote a name that has the maximum length itself
            return f"({value} and shorten_string({value}))"
        if not field.name.endswith("error_code"):
            return value
        if self.codes:
            sent = f"{self.src.bind('codes', self.codes)}.get({value}, {value})"
        if self.count_error is not None and field.name in _COUNTED_FIELDS:
            sent = f"{self.src.bind('count_error', self.count_error)}({sent})"
        if field.name == "topic_config_error_code":  # the topic was created, and only its settings are not shown
            return sent
        return f"({value} and (on_error({value}, {', '.join(self._owners)}) or {sent}))"

    def _flush(self) -> None:
        """Generate one `pack` for the pending fixed-size values."""
        codes = "".join(code for code, _ in self._pending)
        if codes == "x":
            self.src.line(f"{self._out}.append(0)")
        elif codes:
            self.src.line(f"{self._out} += {self._packed()}")
        self._pending.clear()

    def _packed(self, *more: tuple[str, str]) -> str:
        """The expression that packs the pending values and `more`."""
        values = [*self._pending, *more]
        pack = self.src.bind("pack", _pack(">" + "".join(code for code, _ in values)))
        return f"{pack}({', '.join(value for code, value in values if code != 'x')})"

    def _length(self, length: str, code: str) -> None:
        """Write a length, together with the pending fixed-size values.

        `code` is its struct code in versions that are not flexible. In flexible versions it is a varint, usually of
        one byte.
        """
        if not self.flexible:
            self._pending.append((code, length))
            self._flush()
        elif self._pending:
            one_byte = f"{self._packed(('B', length))} if {length} < 128"
            more = f"{self._packed()} + uvarint({length})"
            if code == "i":  # Bytes and arrays are often longer, so also inline the two-byte varint.
                both = self._packed(("B", f"{length} & 127 | 128"), ("B", f"{length} >> 7"))
                more = f"{both} if {length} < 16384 else {more}"
            self.src.line(f"{self._out} += {one_byte} else {more}")
            self._pending.clear()
        else:
            with self.src.block(f"if {length} < 128:"):
                self.src.line(f"{self._out}.append({length})")
            with self.src.block("else:"):
                self.src.line(f"{self._out} += uvarint({length})")

    def _value(self, wire: Wire, nullable: bool, value: str) -> None:
        src = self.src
        if isinstance(wire, Fixed):
            if wire.format == "16s":
                src.line(f"check_uuid({value})")
            self._pending.append((wire.format, value))
        elif isinstance(wire, StructOf):
            self._struct_value(wire, nullable, value)
        elif isinstance(wire, Text):
            self._text(nullable, value)
        else:
            local, length = src.name("value"), src.name("length")
            src.line(f"{local} = {value}")
            measured = self._measure(f"len({local})")
            src.line(
                f"{length} = {self._null_length} if {local} is None else {measured}"
                if nullable
                else f"{length} = {measured}"
            )
            if isinstance(wire, Blob):
                self._length(length, "i")
                if wire.view and self._out == "out":
                    with src.block(f"if detached is not None and {local} and len({local}) >= DETACHED_BYTES_MIN:"):
                        src.line(f"detached.append((len(out), {local}))")
                    src.line(f"elif {local}: out += {local}")
                else:
                    src.line(f"if {local}: {self._out} += {local}")
            else:
                self._items(wire.item, local, length)

    @property
    def _null_length(self) -> str:
        return "0" if self.flexible else "-1"

    def _measure(self, length: str) -> str:
        """The expression for an encoded length. Flexible versions write the length plus 1, because 0 means null."""
        return f"{length} + 1" if self.flexible else length

    def _struct_value(self, wire: StructOf, nullable: bool, value: str) -> None:
        if not nullable:
            self.struct(wire.schema, value)
            return
        src, local = self.src, self.src.name("value")
        src.line(f"{local} = {value}")
        self._flush()
        with src.block(f"if {local} is None:"):
            src.line(f"{self._out}.append(255)")  # -1 as int8
        with src.block("else:"):
            self._pending.append(("b", "1"))
            self.struct(wire.schema, local)
            self._flush()

    def _text(self, nullable: bool, value: str) -> None:
        src, encoded, length = self.src, self.src.name("encoded"), self.src.name("length")
        if nullable:
            local = src.name("value")
            src.line(f"{local} = {value}")
            with src.block(f"if {local} is None:"):
                src.line(f"{encoded} = b''; {length} = {self._null_length}")
            with src.block("else:"):
                src.line(f"{encoded} = {local}.encode(); {length} = {self._measure(f'len({encoded})')}")
        else:
            src.line(f"{encoded} = {value}.encode(); {length} = {self._measure(f'len({encoded})')}")
        self._length(length, "h")
        src.line(f"{self._out} += {encoded}")

    def _items(self, item: Wire, values: str, length: str) -> None:
        """Generate code for an array. `length` is its encoded length, and `values` may be None."""
        src = self.src
        self._length(length, "i")
        with src.block(f"if {values}:"):
            if isinstance(item, Fixed) and item.format == "16s":
                src.line(f"{self._out} += pack_uuids({values})")
            elif isinstance(item, Fixed):
                packs, count = src.bind("packs", _array_packs(item.format)), self.src.name("count")
                src.line(f"{count} = len({values})")
                short, long = f"{packs}[{count}](*{values})", f"pack_array(f'>{{{count}}}{item.format}', *{values})"
                src.line(f"{self._out} += {short} if {count} < {SHORT_ARRAY_ITEMS} else {long}")
            else:
                element = src.name("element")
                with src.block(f"for {element} in {values}:"):
                    self._value(item, False, element)
                    self._flush()
                    if self.in_slices:
                        src.count_item()

    def _tagged_fields(self, known: list[Field], owner: str) -> None:
        """Generate code for tagged fields.

        Only those that differ from their default are written, which are usually none.
        """
        src, gathered, outer = self.src, self.src.name("tagged"), self._out
        src.line(f"{gathered} = ()")
        for field in sorted(known, key=lambda field: field.tag or 0):
            value = src.name("value")
            src.line(f"{value} = {self._read(owner, field)}")
            with src.block(f"if {self._differs(field, value)}:"):
                self._out = src.name("part")
                src.line(f"{self._out} = bytearray()")
                self._value(field.wire, field.nullable_in(self.version), value)
                self._flush()
                src.line(f"{gathered} += (({field.tag}, {self._out}),)")
                self._out = outer
        with src.block(f"if {gathered} or {owner}.unknown_tagged_fields is not None:"):
            src.line(f"put_tagged_fields({outer}, {gathered}, {owner}.unknown_tagged_fields)")
        with src.block("else:"):
            src.line(f"{outer}.append(0)")

    def _differs(self, field: Field, value: str) -> str:
        """The condition for writing a tagged field."""
        if field.default is None:
            return f"{value} is not None"
        if field.default is UNSET:  # An empty list.
            return f"{value} is None or {value}" if field.nullable_in(self.version) else f"{value}"
        default = field.default_source(self.src)
        if isinstance(field.wire, StructOf):
            names = [each.name for each in field.wire.schema.fields] + ["unknown_tagged_fields"]
            differences = " or ".join(f"{value}.{name} != {default}.{name}" for name in names)
            return f"{value} is not {default} and ({value} is None or {differences})"
        return f"{value} != {default}"


SHORT_ARRAY_ITEMS = 16
"""Shorter arrays use a cached `Struct`. `struct.pack` is slower, because it looks up the format on each call."""
_PACKS: dict[str, Callable[..., bytes]] = {}
_ARRAY_PACKS: dict[str, list[Callable[..., bytes]]] = {}


def _array_packs(code: str) -> list[Callable[..., bytes]]:
    if code not in _ARRAY_PACKS:
        _ARRAY_PACKS[code] = [struct.Struct(f">{count}{code}").pack for count in range(SHORT_ARRAY_ITEMS)]
    return _ARRAY_PACKS[code]


def _pack(format: str) -> Callable[..., bytes]:
    return _PACKS.setdefault(format, struct.Struct(format).pack)
