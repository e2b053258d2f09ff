"""The answers at /health, see admin_port.py. Nodes for tests also give them on their control port."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING

from millstream.broker.handler_support import Services
from millstream.broker.network.http import HttpRequest, HttpResponse, json_response

if TYPE_CHECKING:
    from millstream.broker.extensions.admin.other_processes import OtherProcesses

# Health checks close the connection, because probes are often shell scripts that read until it ends.
PROBE_HEADERS = {"Connection": "close"}


async def health_response(
    services: Services, request: HttpRequest, others: OtherProcesses | None = None
) -> HttpResponse | None:
    """None if the request is not for a health check."""
    match request.path:
        case "/health/live":
            problem = await services.health.why_not_live()
        case "/health/ready":
            problem = await _why_not_ready(services, request, others)
        case "/health/safe-to-stop":
            # Imported late, because only operators of clusters use this check.
            from millstream.broker.extensions.admin.safe_to_stop import why_not_safe_to_stop

            problem = await why_not_safe_to_stop(services)
        case _:
            return None
    if problem:
        return json_response(
            {"status": "unavailable", "reason": problem}, HTTPStatus.SERVICE_UNAVAILABLE, PROBE_HEADERS
        )
    return json_response({"status": "ok"}, headers=PROBE_HEADERS)


async def _why_not_ready(services: Services, request: HttpRequest, others: OtherProcesses | None) -> str:
    health = services.health
    of_disk = health.why_no_reads if request.query.get("writes") == "false" else health.why_no_writes
    own = await health.why_not_live() or services.state.why_not_serving() or await of_disk()
    return own or ("" if others is None else await others.why_not_ready(request.query_text))
