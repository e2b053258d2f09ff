"""HTTP requests to a node that was started for tests (broker/extensions/faults/control.py)."""

from __future__ import annotations

import json
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

from millstream.broker.client.errors import ClientError
from millstream.broker.platform.blocking_http import FAILURES, HttpClient, reason_of

TIMEOUT_S = 60.0
RESPONSE_BYTES_MAX = 64 * 1024 * 1024


def call_node(address: str, method: str, path: str, body: Mapping[str, object] | None = None) -> Any:
    """The decoded response. `address` is `host:port`. Raises ClientError if the request fails or is refused."""
    url = f"http://{address.removeprefix('http://').rstrip('/')}{path}"
    content = None if body is None else json.dumps(body).encode()
    try:
        with HttpClient(timeout_s=TIMEOUT_S).request(method, url, body=content) as response:
            answer = json.loads(response.read(RESPONSE_BYTES_MAX))
    except FAILURES as error:
        raise ClientError(
            f"no node for tests responds at {address} ({reason_of(error)}). Start one with "
            "`millstream serve --set test.control.port=9099`, or give another address with --control"
        ) from None
    if response.status != HTTPStatus.OK:
        raise ClientError(answer["error"])
    return answer
