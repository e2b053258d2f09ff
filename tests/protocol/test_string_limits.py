"""A string that grows must stay within the limit of the protocol, or it could not be read again."""

from __future__ import annotations

import pytest

from millstream.protocol import decode, encode
from millstream.protocol.errors import ProtocolError
from millstream.protocol.headers import RequestHeader, decode_request_header, encode_request_header
from millstream.protocol.messages.find_coordinator import FindCoordinatorResponse
from millstream.protocol.messages.groups import HeartbeatRequest
from millstream.protocol.primitives import STRING_SIZE_MAX


def received(sent: bytes, version: int | None) -> str:
    """Decode `sent` as a group id, or as a client id if there is no version."""
    blank = "x" * len(sent)
    if version is None:
        header = encode_request_header(RequestHeader(18, 0, 1, blank)).replace(blank.encode(), sent)
        return decode_request_header(memoryview(header))[0].client_id
    body = encode(HeartbeatRequest(group_id=blank), version).replace(blank.encode(), sent)
    return decode(HeartbeatRequest, version, body).group_id


@pytest.mark.parametrize("version", [None, 0, 4])
def test_string_is_refused_only_when_its_replacements_exceed_the_limit(version):
    assert received(b"B\xdcRO", version) == "B\ufffdRO"
    for longest in (b"a" * STRING_SIZE_MAX, b"\xff" * 10_922 + b"a"):
        assert len(received(longest, version).encode()) == STRING_SIZE_MAX
    for too_long in (b"\xff" * 10_923, b"a" * (STRING_SIZE_MAX - 2) + b"\xff"):
        with pytest.raises(ProtocolError, match="not UTF-8"):
            received(too_long, version)


@pytest.mark.parametrize("version", [1, 3])
def test_long_error_message_is_cut_between_two_characters(version):
    encoded = encode(FindCoordinatorResponse(error_message="\ufffd" * 11_000), version)

    assert decode(FindCoordinatorResponse, version, encoded).error_message == "\ufffd" * 10_922
