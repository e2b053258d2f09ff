"""Request headers v1 and v2, and response headers v0 and v1.

    request   api key int16 · api version int16 · correlation id int32 · client id nullable string (never
              compact) · v2: tagged fields
    response  correlation id int32 · v1: tagged fields

From the first flexible version of an API on, requests have header v2 and responses header v1. ApiVersions responses
are the exception: they always have header v0, so that a client can read them even if the broker does not support its
version (KIP-511).
"""

from __future__ import annotations

import struct

from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ProtocolError
from millstream.protocol.messages import REQUESTS
from millstream.protocol.primitives import decode_string, read_unknown_tagged_fields, read_uvarint

_API_VERSIONS = int(ApiKey.API_VERSIONS)
_NEVER_FLEXIBLE = 1 << 15  # Greater than any version: requests for an unknown API are read with header v1.


class _FlexibleSince(dict[int, int]):
    """The first flexible version by API key. It is looked up in the message class at the first request."""

    def __missing__(self, api_key: int) -> int:
        if api_key not in REQUESTS:
            return _NEVER_FLEXIBLE
        since = self[api_key] = REQUESTS[ApiKey(api_key)].__schema__.flexible_since
        return since


_FLEXIBLE_SINCE = _FlexibleSince()

_REQUEST = struct.Struct(">hhih")
_CORRELATION_ID = struct.Struct(">i")
_FLEXIBLE_RESPONSE = struct.Struct(">ix")


class RequestHeader:
    __slots__ = ("api_key", "api_version", "client_id", "correlation_id")

    def __init__(self, api_key: int, api_version: int, correlation_id: int, client_id: str | None) -> None:
        self.api_key = api_key
        self.api_version = api_version
        self.correlation_id = correlation_id
        self.client_id = client_id

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, RequestHeader):
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in self.__slots__)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return (
            f"RequestHeader(api_key={self.api_key}, api_version={self.api_version}, "
            f"correlation_id={self.correlation_id}, client_id={self.client_id!r})"
        )


def request_header_is_flexible(api_key: int, api_version: int) -> bool:
    """Whether requests of this version have header v2. Also valid for unknown versions."""
    return api_version >= _FLEXIBLE_SINCE[api_key]


def response_header_is_flexible(api_key: int, api_version: int) -> bool:
    return api_key != _API_VERSIONS and api_version >= _FLEXIBLE_SINCE[api_key]


def decode_request_header(buf: memoryview) -> tuple[RequestHeader, int]:
    """Decode the header at the start of a frame (without its size).

    Returns the header and the position of the message.
    """
    try:
        api_key, api_version, correlation_id, length = _REQUEST.unpack_from(buf)
        pos = 10
        if length >= 0:
            client_id = decode_string(buf[10 : 10 + length])
            pos += length
        elif length == -1:
            client_id = None
        else:
            raise ProtocolError(f"client id has the negative length {length}")
        if api_version >= _FLEXIBLE_SINCE[api_key]:  # Inlined, because every request passes here.
            pos = pos + 1 if buf[pos] == 0 else _skip_tagged_fields(buf, pos)
    except (struct.error, IndexError) as error:
        raise ProtocolError(f"malformed request header: {error}") from error
    if pos > len(buf):
        raise ProtocolError("request header is truncated")
    return RequestHeader(api_key, api_version, correlation_id, client_id), pos


def encoded_client_id(buf: memoryview) -> bytes:
    """The client id of a valid request header as it was sent, with its length."""
    return bytes(buf[8 : 10 + max(_REQUEST.unpack_from(buf)[3], 0)])


def encode_request_header(header: RequestHeader) -> bytes:
    client_id = None if header.client_id is None else header.client_id.encode()
    length = -1 if client_id is None else len(client_id)
    fixed = _REQUEST.pack(header.api_key, header.api_version, header.correlation_id, length)
    tagged = b"\0" if request_header_is_flexible(header.api_key, header.api_version) else b""
    return fixed + (client_id or b"") + tagged


def response_header(api_key: int, api_version: int, correlation_id: int) -> bytes:
    if response_header_is_flexible(api_key, api_version):
        return _FLEXIBLE_RESPONSE.pack(correlation_id)
    return _CORRELATION_ID.pack(correlation_id)


def decode_response_header(buf: memoryview, api_key: int, api_version: int) -> tuple[int, int]:
    """Decode the header of a response. Returns the correlation id and the position of the message."""
    try:
        (correlation_id,) = _CORRELATION_ID.unpack_from(buf)
        pos = 4
        if response_header_is_flexible(api_key, api_version):
            pos = pos + 1 if buf[pos] == 0 else _skip_tagged_fields(buf, pos)
    except (struct.error, IndexError) as error:
        raise ProtocolError(f"malformed response header: {error}") from error
    return correlation_id, pos


def _skip_tagged_fields(buf: memoryview, pos: int) -> int:
    count, pos = read_uvarint(buf, pos)
    return read_unknown_tagged_fields(buf, pos, count)[1]
