"""HTTP requests to a node that was started for tests (broker/extensions/faults/control.py)."""

from __future__ import annotations

import http.client
import json
from collections.abc import Mapping
from typing import Any

from millstream.broker.client.errors import ClientError

TIMEOUT_S = 60.0


def call_node(address: str, method: str, path: str, body: Mapping[str, object] | None = None) -> Any:
    """The decoded response. `address` is `host:port`. Raises ClientError if the request fails or is refused."""
    connection = http.client.HTTPConnection(address.removeprefix("http://").rstrip("/"), timeout=TIMEOUT_S)
    try:
        connection.request(method, path, None if body is None else json.dumps(body))
        response = connection.getresponse()
        answer = json.loads(response.read())
    except (OSError, ValueError, http.client.HTTPException) as error:
        reason = getattr(error, "strerror", None) or error
        raise ClientError(
            f"no node for tests responds at {address} ({reason}). Start one with "
            "`millstream serve --set test.control.port=9099`, or give another address with --control"
        ) from None
    finally:
        connection.close()
    if response.status != http.client.OK:
        raise ClientError(answer["error"])
    return answer
