"""Messages with seeded random values, for every class and version of the protocol."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any, TypeVar

from millstream.protocol.fields import ArrayOf, Blob, Field, Fixed, Schema, StructOf, Text, Wire
from millstream.protocol.messages import (
    REQUESTS,
    RESPONSES,
    consumer_protocol,
    group_records,
    transaction_records,
)
from millstream.protocol.schema import Message, Struct

M = TypeVar("M", bound=Message)
LETTERS = "abcXYZ019._-äß漢\U0001f40d"
INTEGER_BITS = {"b": 8, "h": 16, "i": 32, "q": 64}


def internal_messages() -> list[type[Message]]:
    """The message classes that are neither requests nor responses."""
    return [
        declared
        for module in (consumer_protocol, group_records, transaction_records)
        for declared in vars(module).values()
        if isinstance(declared, type) and issubclass(declared, Message) and declared is not Message
    ]


def all_messages() -> list[type[Message]]:
    return [*REQUESTS.values(), *RESPONSES.values(), *internal_messages()]


def versions_of(cls: type[Message]) -> range:
    """The versions of a message class, including an unstable one."""
    first, last = cls.__schema__.versions
    return range(first, (cls.__schema__.latest_unstable or last) + 1)


class Generator:
    """Generator of random messages. `tame` limits it to known error codes and plausible times, which some codecs
    require.
    """

    def __init__(self, seed: object, *, tame: bool = False) -> None:
        self.random = random.Random(repr(seed))
        self.tame = tame

    def message(self, cls: type[M], version: int) -> M:
        message = self._struct(cls.__schema__, version)
        assert isinstance(message, cls)
        return message

    def _struct(self, schema: Schema, version: int) -> Struct:
        struct: Struct = schema.cls()
        for field in schema.fields:
            if not field.in_version(version) or (field.tag is not None and self.random.random() < 0.5):
                continue
            if field.nullable_in(version) and self.random.random() < 0.2:
                setattr(struct, field.name, None)
            else:
                setattr(struct, field.name, self._value(field.name, field.wire, version))
        return struct

    def _value(self, name: str, wire: Wire, version: int) -> Any:
        if isinstance(wire, Fixed):
            return self._fixed(name, wire.format)
        if isinstance(wire, Text):
            return self._text()
        if isinstance(wire, Blob):
            return self.random.randbytes(self._length(300))
        if isinstance(wire, ArrayOf):
            return [self._value(name, wire.item, version) for _ in range(self._length(3))]
        return self._struct(wire.schema, version)

    def _fixed(self, name: str, code: str) -> int | float | bool | bytes:
        if code == "?":
            return self.random.random() < 0.5
        if code == "d":
            return self.random.randrange(-1000, 1000) / 8
        if code == "16s":
            return self.random.randbytes(16)
        if code in "HI":
            return self.random.getrandbits(16 if code == "H" else 32)
        if self.tame and name.endswith("error_code"):
            return self.random.randrange(-1, 120)
        if self.tame and ("time" in name or name.endswith("_ms")):
            return self.random.randrange(1 << (30 if code == "i" else 41))
        bits = self.random.choice([1, 4, 7, INTEGER_BITS[code] - 1])
        return self.random.randrange(-(1 << bits), 1 << bits)

    def _text(self) -> str:
        return "".join(self.random.choices(LETTERS, k=self._length(40)))

    def _length(self, usual: int) -> int:
        """Usually a small length; sometimes one whose compact form takes two bytes."""
        return self.random.randrange(126, 131) if self.random.random() < 0.01 else self.random.randrange(usual + 1)


def fields_sent(struct: Struct, version: int) -> Iterator[tuple[Field, Any]]:
    """The fields that are sent in this version, with their values. Tagged fields with default values are not sent."""
    for field in struct.__schema__.fields:
        value = getattr(struct, field.name)
        if field.in_version(version) and (field.tag is None or value != default_of(field)):
            yield field, value


def default_of(field: Field) -> Any:
    if isinstance(field.wire, ArrayOf) and field.default is not None:
        return []
    if isinstance(field.wire, StructOf) and field.default is not None:
        return field.wire.schema.cls()
    return field.default
