"""POST /reset: passes a test's request for a reset on to `millstream cluster run`.

That command starts the nodes that have ended, and leads all nodes through the steps. No other program resets a cluster
for this request: `millstream serve` has no control socket, and `millstream cluster start` refuses the command.
"""

from __future__ import annotations

import asyncio
import json
from http import HTTPStatus
from pathlib import Path

import msgspec

from millstream.broker.client.control_socket import send_command
from millstream.broker.client.errors import ClientError
from millstream.broker.network.http import HttpError, HttpRequest

_USAGE = 'POST /reset has no parameters. Its body is empty, or {"keep_topics": true}'


class _Body(msgspec.Struct, forbid_unknown_fields=True):
    keep_topics: bool = False


async def reset_cluster(cluster_directory: Path, request: HttpRequest) -> None:
    """Returns when the cluster is reset. Raises HttpError."""
    try:
        body = msgspec.json.decode(request.body or b"{}", type=_Body)
    except msgspec.DecodeError:
        raise HttpError(HTTPStatus.BAD_REQUEST, _USAGE) from None
    if request.query_text:
        raise HttpError(HTTPStatus.BAD_REQUEST, _USAGE)
    command = json.dumps({"command": "reset", "keep_topics": body.keep_topics})
    try:
        answer = json.loads(await asyncio.to_thread(send_command, cluster_directory, command))
    except ClientError:
        reason = "this request resets only the cluster of `millstream cluster run`"
        raise HttpError(HTTPStatus.FORBIDDEN, reason) from None
    except (OSError, json.JSONDecodeError):
        answer = {"error": "`millstream cluster run` has not answered"}
    if "error" in answer:
        raise HttpError(HTTPStatus.INTERNAL_SERVER_ERROR, answer["error"])
