"""Calls a handler with an encoded and decoded request, and encodes and decodes its response."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator
from types import GeneratorType
from typing import Any, TypeVar, overload

from simulation import SimulatedFilesystem

from millstream.broker.cluster import Departures
from millstream.broker.handler_support import Services
from millstream.broker.log import LogManager
from millstream.broker.network import ClientQuotas
from millstream.broker.platform.clock import ExpiryClock, SystemClock, read_uptime_ms
from millstream.broker.request import RequestContext, Session
from millstream.protocol import Message, decode, encode, response_encoder
from millstream.protocol.messages import REQUESTS, RESPONSES
from support.processes.metadata_node import LISTENER, NODE_ID, MetadataNode
from support.processes.partition_table import partition_table

Request = TypeVar("Request", bound=Message)
Response = TypeVar("Response", bound=Message)


def services_of(node: MetadataNode) -> Services:
    """The services that metadata handlers use. Access to the others fails the test."""
    absent: Any = None
    return Services(
        config=node.config.with_dynamic(
            default=node.image.default_broker_configs(), broker=node.image.broker_configs(NODE_ID)
        ),
        clock=ExpiryClock(SystemClock(), read_uptime_ms),
        slices=node.slices,
        metadata=node.publisher,
        controller=node.controller,
        partitions=partition_table(node, LogManager(SimulatedFilesystem(seed=1), "data/logs")),
        large_batches=absent,
        logs=absent,
        groups=absent,
        transactions=absent,
        transaction_verifier=absent,
        share_coordinator=absent,
        share_partitions=absent,
        share_partitions_in_use=absent,
        connect=absent,
        fetch_sessions=absent,
        waiting_fetches=absent,
        replica_sessions=absent,
        quorum=node.quorum,
        members=absent,
        raft_transport=absent,
        brokers=absent,
        voters=absent,
        features=absent,
        tokens=absent,
        forwarder=absent,
        departures=departures_of(node),
        node_id=NODE_ID,
        identity=node.identity,
        quotas=ClientQuotas(SystemClock()),
        health=absent,
        log_checks=absent,
    )


def departures_of(node: MetadataNode) -> Departures:
    """Every other broker is reachable."""

    async def probe(node_id: int) -> None:
        return

    return Departures(node.publisher, node_id=NODE_ID, probe=probe, listed_ms=lambda: 9000, loop=node.loop)


@overload
def call(
    node: MetadataNode,
    handle: Callable[
        [Services, RequestContext, Request], Coroutine[Any, Any, Response] | Generator[None, None, Response]
    ],
    request: Request,
    *,
    version: int,
    listener: str = LISTENER,
) -> Response: ...


@overload
def call(
    node: MetadataNode,
    handle: Callable[[Services, RequestContext, Request], Response | Coroutine[Any, Any, Response]],
    request: Request,
    *,
    version: int,
    listener: str = LISTENER,
) -> Response: ...


def call(
    node: MetadataNode,
    handle: Callable[[Services, RequestContext, Request], Any],
    request: Request,
    *,
    version: int,
    listener: str = LISTENER,
) -> Any:
    request_type = type(request)
    key = next(key for key, message in REQUESTS.items() if message is request_type)
    arrived = decode(request_type, version, encode(request, version))
    context = RequestContext(key, version, 1, Session(listener, "127.0.0.1", "client"))
    services = services_of(node)
    answer = handle(services, context, arrived)
    if isinstance(answer, GeneratorType):
        answer = services.slices.run(answer)
    if isinstance(answer, Coroutine):
        answer = node.run(answer)
    assert type(answer) is RESPONSES[key]
    return as_received(answer, version)


def as_received(response: Response, version: int) -> Response:
    """The response after the dispatcher has encoded it, and a client has decoded it."""
    encoded = bytearray()
    response_encoder(type(response), version)(response, encoded)
    return decode(type(response), version, bytes(encoded))
