"""What the log of changes says about a request that changes the registry. It contains no text of a schema."""

from __future__ import annotations

import json
from http import HTTPStatus
from urllib.parse import parse_qs, unquote

from millstream.broker.extensions.schemas.routes import RegistryRequest
from millstream.broker.network.change_log import OK, ChangeLog, Result
from millstream.broker.network.request import Session

# The fields of a response that a line repeats. Others, such as rules and metadata, can contain secrets.
_SHOWN_FIELDS = ("id", "version", "compatibility", "mode", "alias", "normalize")
_FLAGS = ("force", "permanent")


def log_change(log: ChangeLog, sender: Session, request: RegistryRequest, status: int, content: bytes) -> None:
    """`status` and `content` are those of the response."""
    if not log.is_enabled:
        return
    parameters = parse_qs(request.query)
    details: dict[str, object] = {flag: True for flag in _FLAGS if parameters.get(flag, [""])[0].lower() == "true"}
    if status >= HTTPStatus.BAD_REQUEST:
        result = Result("unknown" if status >= HTTPStatus.INTERNAL_SERVER_ERROR else "failed", f"HTTP {status}")
    else:
        result = OK
        answer = json.loads(content) if content.startswith(b"{") else {}
        details |= {name: answer.get(name) for name in _SHOWN_FIELDS}
    log.write(sender, _action_of(request), result, path=unquote(request.path), **details)


def _action_of(request: RegistryRequest) -> str:
    if request.method == "POST":
        return "register-schema"
    if request.segments[:1] in (["config"], ["mode"]):
        return "alter-schema-settings" if request.method == "PUT" else "delete-schema-settings"
    return "delete-schemas" if request.method == "DELETE" else "alter-schemas"
