"""Asks brokers which release of Millstream they run."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace

from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.connection import Address
from millstream.broker.client.errors import ClientError
from millstream.protocol import KafkaError, ProtocolError
from millstream.protocol.messages.cluster import RELEASE_TAG, DescribeClusterRequest, DescribeClusterResponse

# A broker that hangs must not delay the description of a cluster for long.
TIMEOUT_S = 3.0
THREADS_MAX = 16


def releases_of(bootstrap: Bootstrap, addresses: Sequence[Address]) -> list[str | ClientError | None]:
    """The release of each broker, or why no connection to it works. None if it does not tell its release."""
    timeout_s = min(bootstrap.timeout_s, TIMEOUT_S)
    brokers = [replace(bootstrap, addresses=[address], timeout_s=timeout_s) for address in addresses]
    with ThreadPoolExecutor(THREADS_MAX) as pool:
        return list(pool.map(_release_of, brokers))


def _release_of(broker: Bootstrap) -> str | ClientError | None:
    request = DescribeClusterRequest(unknown_tagged_fields=[(RELEASE_TAG, b"")])
    try:
        with closing(Client(broker)) as client:
            try:
                connection = client.any()
            except ClientError as error:
                return error
            response = connection.send(request, DescribeClusterResponse)
    except (ClientError, KafkaError, ProtocolError):
        return None
    release = dict(response.unknown_tagged_fields or ()).get(RELEASE_TAG)
    return None if release is None else bytes(release).decode(errors="replace")
