"""Keys and values that are big-endian numbers, as Kafka's serializers write them.

Bytes do not tell whether they are a number, so the user always chooses the type.
"""

from __future__ import annotations

import struct
from enum import StrEnum

from millstream.broker.text.printing import java_double_text


class NumberType(StrEnum):
    INT8 = "int8"
    INT16 = "int16"
    INT32 = "int32"
    INT64 = "int64"
    UINT8 = "uint8"
    UINT16 = "uint16"
    UINT32 = "uint32"
    UINT64 = "uint64"
    DOUBLE = "double"

    def read(self, data: bytes) -> str | None:
        """The number as Java prints it. None if the data has another size."""
        layout = _LAYOUTS[self]
        if len(data) != layout.size:
            return None
        (number,) = layout.unpack(data)
        return java_double_text(number) if self is NumberType.DOUBLE else str(number)

    def write(self, text: str) -> bytes:
        """Raises ValueError, whose message has no subject and does not quote the text."""
        try:
            return _LAYOUTS[self].pack(float(text) if self is NumberType.DOUBLE else int(text))
        except (ValueError, struct.error):
            raise ValueError(f"is not a number of the type {self}") from None

    def mismatch(self, side: str) -> str:
        """The note for keys or values (`side`) that `read` cannot read."""
        return f"Some {side}s are not shown as {self}, because their size is not {_LAYOUTS[self].size} B."


# The letters of Python's `struct`. kcat's -s has the same ones for integers.
TYPE_OF_LETTER = dict(zip("bhiqBHIQd", NumberType, strict=True))
_LAYOUTS = {kind: struct.Struct(f">{letter}") for letter, kind in TYPE_OF_LETTER.items()}
