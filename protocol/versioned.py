"""Messages that start with an int16: their version or their type.

The embedded consumer protocol and the record values of `__consumer_offsets` and `__transaction_state` start with
their version. The record keys of these topics start with their type.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import Generic, TypeVar

from millstream.protocol.decoding import decoder
from millstream.protocol.encoding import encoder
from millstream.protocol.errors import ProtocolError
from millstream.protocol.schema import Message

M = TypeVar("M", bound=Message)

_PREFIX = struct.Struct(">h")
VERSION_BYTES = _PREFIX.size


def encode_prefixed(prefix: int, message: Message, version: int) -> bytes:
    out = bytearray(_PREFIX.pack(prefix))
    encoder(type(message), version)(message, out)
    return bytes(out)


def read_prefix(data: bytes | memoryview) -> int:
    if len(data) < VERSION_BYTES:
        raise ProtocolError(f"{len(data)} bytes are too short for a version and a message")
    prefix: int = _PREFIX.unpack_from(data)[0]
    return prefix


def encode_versioned(message: Message, version: int) -> bytes:
    return encode_prefixed(version, message, version)


def decode_versioned(cls: type[M], data: bytes | memoryview) -> M:
    """Decode a message that starts with its version. Raises ProtocolError for an unknown version or extra bytes."""
    return decode_body(cls, read_prefix(data), data)


class RecordKeys(Generic[M]):
    """The keys of an internal topic's records: the record type, then the fields of version 0."""

    def __init__(self, classes: Mapping[int, type[M]]) -> None:
        """`classes` has the message class of each record type."""
        self.classes = classes
        self._types = {cls: record_type for record_type, cls in classes.items()}

    def encode(self, key: M) -> bytes:
        return encode_prefixed(self._types[type(key)], key, 0)

    def decode(self, data: bytes | memoryview) -> M | None:
        """Decode a key.

        Returns None for an unknown type, which a newer Kafka may have written. Raises ProtocolError."""
        cls = self.classes.get(read_prefix(data))
        return None if cls is None else decode_body(cls, 0, data)


def decode_body(cls: type[M], version: int, data: bytes | memoryview) -> M:
    """Decode a message whose int16 prefix the caller has read already."""
    message, pos = decoder(cls, version)(memoryview(data), VERSION_BYTES)
    if pos != len(data):
        raise ProtocolError(f"{len(data) - pos} bytes after the end of {cls.__name__} v{version}")
    return message
