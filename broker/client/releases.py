"""Asks brokers which release of Millstream they run, and which feature levels they support."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from typing import TypeVar

from millstream import __version__
from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.connection import CLIENT_ID, Address, Connection
from millstream.broker.client.errors import ClientError
from millstream.protocol import KafkaError, ProtocolError
from millstream.protocol.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from millstream.protocol.messages.metadata import MetadataResponseBroker

# A broker that hangs must not delay the description of a cluster for long.
TIMEOUT_S = 3.0
THREADS_MAX = 16

T = TypeVar("T")


def releases_of(bootstrap: Bootstrap, addresses: Sequence[Address]) -> list[str | ClientError | None]:
    """The release of each broker, or why no connection to it works. None if it does not tell its release."""
    return _ask_each(bootstrap, addresses, release_of)


def release_of(connection: Connection) -> str | None:
    """None if the broker is not Millstream."""
    return connection.release


def known_releases(bootstrap: Bootstrap, brokers: Sequence[MetadataResponseBroker]) -> dict[int, str]:
    """The releases of those brokers that answer and name theirs, by node id."""
    found = zip(brokers, releases_of(bootstrap, [(each.host, each.port) for each in brokers]), strict=True)
    return {broker.node_id: release for broker, release in found if isinstance(release, str)}


def known_features(bootstrap: Bootstrap, brokers: Sequence[MetadataResponseBroker]) -> dict[int, ApiVersionsResponse]:
    """The features of those brokers that answer, by node id."""
    found = zip(brokers, _ask_each(bootstrap, [(each.host, each.port) for each in brokers], features_of), strict=True)
    return {broker.node_id: features for broker, features in found if isinstance(features, ApiVersionsResponse)}


def features_of(connection: Connection) -> ApiVersionsResponse:
    """The levels that a broker supports, and those of its cluster."""
    request = ApiVersionsRequest(client_software_name=CLIENT_ID, client_software_version=__version__)
    return connection.send(request, ApiVersionsResponse)


def _ask_each(
    bootstrap: Bootstrap, addresses: Sequence[Address], question: Callable[[Connection], T]
) -> list[T | ClientError | None]:
    """The answer of each broker, or why no connection to it works. None if it refuses, or is not understood."""

    def ask(address: Address) -> T | ClientError | None:
        broker = replace(bootstrap, addresses=[address], timeout_s=min(bootstrap.timeout_s, TIMEOUT_S))
        with closing(Client(broker)) as client:
            try:
                return question(client.any())
            except ClientError as error:
                return error
            except (KafkaError, ProtocolError):
                return None

    with ThreadPoolExecutor(THREADS_MAX) as pool:
        return list(pool.map(ask, addresses))
