"""The admin port without a node: its paths, and what it refuses."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from http import HTTPStatus
from types import SimpleNamespace
from typing import Any

from simulation.machines.filesystem import SimulatedFilesystem
from support.network.http_exchange import exchange, get

from millstream.broker.cluster import Cause
from millstream.broker.config import BrokerConfig
from millstream.broker.extensions.admin.admin_port import AdminPort
from millstream.broker.extensions.admin.sources import MetricsSources
from millstream.broker.extensions.admin.text_format import family, labels
from millstream.broker.health.disk import Disk
from millstream.broker.health.node import NodeHealth, NodeState
from millstream.broker.network.http import HttpRequest, HttpResponse, json_response
from millstream.broker.network.http_server import CONNECTIONS_MAX, HttpServer
from millstream.broker.platform.clock import SystemClock
from millstream.broker.tools.cli.health import HEALTHY, UNHEALTHY, check


@asynccontextmanager
async def admin_port(state: NodeState | None = None) -> AsyncIterator[int]:
    """That of a node which has started, or is in `state`."""
    state = state or NodeState(has_started=True, serves_clients=True)
    disk = Disk(SimulatedFilesystem(), "/", monotonic_ms=SystemClock().monotonic_ms)
    absent: Any = None
    services: Any = SimpleNamespace(
        config=BrokerConfig.from_properties({}),
        state=state,
        health=NodeHealth(1, disk, state, offline_count=lambda: 0, certificates=list, now_ms=SystemClock().now_ms),
    )
    admin = AdminPort(MetricsSources(services, [], absent, absent, absent), lambda: None, import_console=absent)
    port = await admin.start("127.0.0.1", 0)
    yield port
    admin.stop()


def test_node_is_live_and_not_ready_while_it_waits_for_a_controller() -> None:
    async def run() -> None:
        async with admin_port(NodeState(waits_for_controller=True)) as port:
            assert await get(port, "/health/live") == (200, b'{"status": "ok"}\n')
            status, body = await get(port, "/health/ready")
            assert (status, json.loads(body)["reason"]) == (503, "the node is starting, or waits for a controller")
            assert (await get(port, "/metrics"))[0] == 503

    asyncio.run(run())


def test_node_is_neither_live_nor_ready_when_its_disk_failed() -> None:
    async def run() -> None:
        state = NodeState()
        state.failures.failed(Cause.JOURNAL, "the disk failed")
        async with admin_port(state) as port:
            assert (await get(port, "/health/live"))[0] == 503
            assert (await get(port, "/health/ready"))[0] == 503
            assert (await get(port, "/health/ready?writes=false"))[0] == 503

    asyncio.run(run())


def test_unknown_paths_and_methods_are_refused() -> None:
    async def run() -> None:
        async with admin_port() as port:
            assert (await get(port, "/other"))[0] == 404
            assert (await get(port, "*"))[0] == 404
            assert (await exchange(port, b"POST /metrics HTTP/1.1\r\nHost: a\r\n\r\n"))[0] == 405
            assert (await exchange(port, b"\x00\x00\x00\x10garbage\r\n\r\n"))[0] == 400

    asyncio.run(run())


def test_cookie_cannot_replace_the_host() -> None:
    """Browsers send cookies of an attacker's site after DNS rebinding. They may contain the character U+0085."""

    async def run() -> None:
        async with admin_port() as port:
            cookie = "Cookie: a=\u0085Host: localhost".encode()
            request = b"GET / HTTP/1.1\r\nHost: attacker.example\r\n" + cookie + b"\r\n\r\n"
            assert (await exchange(port, request))[0] == 403

    asyncio.run(run())


def test_silent_clients_do_not_lock_out_health_checks() -> None:
    async def run() -> None:
        async with admin_port() as port:
            silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(CONNECTIONS_MAX)]
            assert (await get(port, "/health/live"))[0] == 200
            assert await silent[0][0].read() == b"", "the oldest is closed"
            for _, writer in silent:
                writer.close()

    asyncio.run(run())


def test_health_command_waits_until_the_node_is_healthy() -> None:
    statuses = [HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.OK, HTTPStatus.SERVICE_UNAVAILABLE]

    async def answer(request: HttpRequest) -> HttpResponse:
        assert request.path == "/health/safe-to-stop"
        return json_response({}, statuses.pop(0))

    async def run() -> None:
        server = HttpServer(answer)
        port = await server.start("127.0.0.1", 0)
        node = ("127.0.0.1", port, "/health/safe-to-stop")
        assert await asyncio.to_thread(check, *node, wait_s=60) == HEALTHY
        assert await asyncio.to_thread(check, *node) == UNHEALTHY
        server.stop()

    asyncio.run(run())


def test_label_values_are_escaped() -> None:
    lines = "".join(family("a_total", "Text.", [(labels(group='x"\\\n'), 1)]))

    assert lines == '# HELP a_total Text.\n# TYPE a_total counter\na_total{group="x\\"\\\\\\n"} 1\n'
