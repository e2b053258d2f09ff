"""Which connection of a pool a request takes."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest
from support.network.served import LIMITS, Served, serve, until

from millstream.broker.network import Api, ConnectionPool, PeerConnection, PeerUnreachable
from millstream.broker.network.connection_pool import CONNECTIONS_MAX
from millstream.broker.network.peer_versions import identity_field
from millstream.broker.network.request import Deferred
from millstream.protocol import ApiKey
from millstream.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from millstream.protocol.messages.produce import ProduceRequest, ProduceResponse


class Node(Served):
    """Keeps the client's port and the open response of each request."""

    def apis(self):
        self.ports, self.responses = [], []
        versions = ApiVersionsResponse(api_keys=[ApiVersion(api_key=ApiKey.PRODUCE, min_version=8, max_version=8)])
        versions.unknown_tagged_fields = identity_field(2, "")
        return {
            ApiKey.API_VERSIONS: Api(ApiKey.API_VERSIONS, 0, 5, lambda *_: versions),
            ApiKey.PRODUCE: Api(ApiKey.PRODUCE, 8, 8, self._keep),
        }

    def _keep(self, services, context, request):
        self.ports.append(context.session.client_port)
        self.responses.append(Deferred())
        return self.responses[-1]


def send(pool, waits_for):
    return pool.send(ProduceRequest(), ProduceResponse, version=8, timeout_ms=60_000, waits_for=waits_for)


def with_pool(scenario):
    async def run(node):
        node.listener.limit_connections(replace(LIMITS, connections_max=100, connections_per_ip_max=100))
        loop, tasks = asyncio.get_running_loop(), []
        pool = ConnectionPool(
            lambda: PeerConnection(lambda: ("127.0.0.1", node.listener.port), client_id="", loop=loop)
        )

        async def begin(waits_for):
            tasks.append(asyncio.create_task(send(pool, waits_for)))
            await until(lambda: len(node.ports) == len(tasks))
            return tasks[-1]

        await scenario(node, begin)
        pool.close()
        await asyncio.gather(*tasks, return_exceptions=True)
        with pytest.raises(PeerUnreachable):
            await send(pool, "too late")
        for response in node.responses:
            if not response.resolved:
                response.resolve(None)

    serve(Node(), run)


def test_request_takes_an_idle_connection_unless_another_one_waits_for_the_same():
    async def scenario(node, begin):
        await begin("slow")
        prompt = await begin("prompt")
        node.responses[1].resolve(ProduceResponse())
        await prompt
        await begin("slow")
        await begin("other")
        assert node.ports[2:] == node.ports[:2]

    with_pool(scenario)


def test_connection_stays_busy_when_its_caller_gives_up():
    async def scenario(node, begin):
        (await begin("slow")).cancel()
        await begin("other")
        assert len(set(node.ports)) == 2

    with_pool(scenario)


def test_requests_share_connections_evenly_at_the_limit():
    async def scenario(node, begin):
        for number in range(2 * CONNECTIONS_MAX):
            await begin(number)
        assert {node.ports.count(port) for port in node.ports} == {2}

    with_pool(scenario)
