"""HTTP on a loopback port of a node that was started for tests.

    GET    /faults         the rules: [{"id": "...", "applied": 2, "rule": {...}}]
    POST   /faults         add a rule, see FaultRule: {"action": "error", "api": "Produce", "error": "NOT_COORDINATOR"}
    DELETE /faults         remove all rules
    DELETE /faults/ID      remove one
    GET    /consumers      when consumers got their partitions, and began to read them (consumer_starts.py)
    GET    /health/...     the health checks of the admin port, for `millstream health` in a test
    POST   /retention      delete expired records now
    POST   /compaction     compact all compacted topics now
    POST   /queue-time/MS  let time pass for the records that share groups have not finished
    POST   /reset          reset the cluster of `millstream cluster run` (reset_request.py): {"keep_topics": true}
    POST   /reset/STEP/N   a step of a reset, when the metadata has reached offset N (setup/node_reset.py)
    DELETE /reset          serve clients again after a reset that has failed

Rules and POST /reset apply to all nodes of the cluster, the others to this node. Bodies are JSON. An error is
{"error": "why"}. Browsers get no answer but an error at the paths of a reset.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from pathlib import Path

import msgspec

from millstream.broker.extensions.faults.consumer_starts import ConsumerStarts
from millstream.broker.extensions.faults.holding import ClientHold
from millstream.broker.extensions.faults.injection import Faults
from millstream.broker.extensions.faults.members import OpenMembers
from millstream.broker.extensions.faults.rules import (
    RESET_FILE,
    RULES_DIRECTORY,
    FaultRules,
    InvalidRule,
    ResetOptions,
    address_file,
    parse_rule,
)
from millstream.broker.network import Api
from millstream.broker.network.http import HttpError, HttpRequest, HttpResponse, is_expected_host, json_response
from millstream.broker.network.http_server import HttpServer

logger = logging.getLogger(__name__)

HOST = "127.0.0.1"

Actions = Mapping[str, Callable[[], Awaitable[str | None]]]
HealthCheck = Callable[[HttpRequest], Awaitable[HttpResponse | None]]
ResetStep = Callable[[str, int, ResetOptions, OpenMembers], Awaitable[Mapping[str, object]]]


class FaultControl:
    """The fault rules of a node, and the HTTP server that changes them.

    All nodes of a cluster share `directory`. It contains the rules, and a file `node-ID` with each node's address.
    `actions` are run by a POST request to their name, and return their problem, if any. `pass_queue_time` is called for
    POST /queue-time/MS, with the milliseconds that share groups should treat as passed. `reset_step` answers
    POST /reset/STEP/N.
    """

    def __init__(
        self,
        directory: str,
        node_id: int,
        actions: Actions,
        pass_queue_time: Callable[[int], None],
        reset_step: ResetStep,
        check_health: HealthCheck,
    ) -> None:
        self._cluster_directory = Path(directory).parent
        self._reset_path = os.path.join(directory, RESET_FILE)
        self._reset_step = reset_step
        self._check_health = check_health
        self._hold = ClientHold()
        self._starts = ConsumerStarts()
        self._address_path = os.path.join(directory, address_file(node_id))
        self._rules = FaultRules(os.path.join(directory, RULES_DIRECTORY))
        self._faults = Faults(self._rules, node_id)
        self._members = OpenMembers(self._rules.exist)
        self._actions = actions
        self._pass_queue_time = pass_queue_time
        self._server = HttpServer(self._serve)

    def apis(self, apis: Mapping[int, Api]) -> Mapping[int, Api]:
        """`apis` with handlers that apply the fault rules."""
        return self._hold.apis(self._members.apis(self._faults.apis(self._starts.apis(apis))))

    async def start(self, port: int) -> None:
        """Listen on `port`, or on any free one if it is 0."""
        self._publish_address(f"{HOST}:{await self._server.start(HOST, port)}")

    def _publish_address(self, address: str) -> None:
        Path(self._address_path).write_text(address, encoding="ascii")
        logger.warning("this node is for tests: http://%s can make its requests fail (test.control.port)", address)

    def stop(self) -> None:
        """Close the connections of requests that wait because of a rule, and stop listening."""
        self._faults.stop()
        self._release()
        self._server.stop()

    def _release(self) -> None:
        self._hold.end()
        self._members.admit()
        self._starts.note_reset()

    async def _serve(self, request: HttpRequest) -> HttpResponse:
        return await self._check_health(request) or json_response(await self._answer(request))

    async def _answer(self, request: HttpRequest) -> object:
        method, path = request.method, request.path
        name, _, rule_id = path.strip("/").partition("/")
        if name == "reset" and _is_from_browser(request):
            raise HttpError(HTTPStatus.FORBIDDEN, "a web page cannot reset the cluster")
        match method, name:
            case "GET", "faults":
                return [
                    {"id": each, "applied": self._rules.applied(each, rule), "rule": rule.as_json()}
                    for each, rule in self._rules.read().items()
                ]
            case "POST", "faults":
                try:
                    return {"id": self._rules.add(parse_rule(request.body, self._has_node))}
                except InvalidRule as error:
                    raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from None
            case "DELETE", "faults" if not rule_id:
                self._rules.clear()
            case "DELETE", "faults":
                if not self._rules.remove(rule_id):
                    raise HttpError(HTTPStatus.NOT_FOUND, f"there is no fault {rule_id}")
            case "GET", "consumers":
                return self._starts.as_json()
            case "POST", "queue-time" if rule_id.isdecimal():
                self._pass_queue_time(int(rule_id))
            case "POST", "reset" if not rule_id:
                from millstream.broker.extensions.faults.reset_request import reset_cluster

                await reset_cluster(self._cluster_directory, request)
            case "POST", "reset":
                return await self._reset(rule_id)
            case "DELETE", "reset":
                self._release()
            case "POST", _ if name in self._actions:
                if problem := await self._actions[name]():
                    raise HttpError(HTTPStatus.CONFLICT, problem)
            case _:
                known = ", ".join(("faults", *self._actions, "queue-time/MS", "reset"))
                raise HttpError(HTTPStatus.NOT_FOUND, f"{method} {path} is unknown; the paths are {known}")
        return {}

    def _has_node(self, node_id: int) -> bool:
        return Path(self._address_path).with_name(address_file(node_id)).exists()

    async def _reset(self, path: str) -> object:
        step, _, offset = path.partition("/")
        if not offset.isdecimal() or (options := self._reset_options()) is None:
            raise HttpError(HTTPStatus.FORBIDDEN, "only the program that has started a node can reset it")
        if step == "hold":
            self._hold.begin()
        answer = await self._reset_step(step, int(offset), options, self._members)
        if step == "release" and "problem" not in answer:
            self._release()
        return answer

    def _reset_options(self) -> ResetOptions | None:
        try:
            return msgspec.json.decode(Path(self._reset_path).read_bytes(), type=ResetOptions)
        except FileNotFoundError:
            return None


def _is_from_browser(request: HttpRequest) -> bool:
    """Browsers send Origin with each POST and DELETE. This server has no pages, so no origin is its own."""
    headers = request.headers
    return "origin" in headers or "sec-fetch-site" in headers or not is_expected_host(headers.get("host", HOST), HOST)
