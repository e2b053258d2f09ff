"""The cluster under test: connections with the encryption and login of `--command-config`, leaders and offsets."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any

from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.connection import Address, open_socket
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import list_offsets
from millstream.protocol import ErrorCode, KafkaError

if TYPE_CHECKING:
    from millstream.broker.security.client import ClientSecurity

CLIENT_ID = "millstream-bench"
TIMEOUT_S = 30.0
RETRY_INTERVAL_S = 0.02

# A function that connects to a broker. Takes its address and the timeout in seconds. Raises ClientError.
Connect = Callable[[Address, float], socket.socket]


class BenchError(ClientError):
    """The benchmark failed. The message is shown to the user."""


def new_client(bootstrap_servers: str, command_config: str = "", *, timeout_s: float = TIMEOUT_S) -> Client:
    """A client for the cluster under test. `command_config` is a file of client settings, or empty."""
    return Client(Bootstrap(parse_addresses(bootstrap_servers), timeout_s, _security(command_config), CLIENT_ID))


def connector(command_config: str) -> Connect:
    """Returns a function that opens sockets to brokers, with the TLS and login settings of `command_config`."""
    return partial(open_socket, security=_security(command_config), client_id=CLIENT_ID)


def _security(command_config: str) -> ClientSecurity | None:
    if not command_config:
        return None
    from millstream.broker.security.client_config import ConfigError, read_client_config

    try:
        security = read_client_config(command_config)
    except ConfigError as error:
        raise BenchError(str(error)) from None
    if security.context is not None:
        security.context.sslsocket_class = EncryptedSocket
    return security


def security_of_librdkafka(command_config: str) -> dict[str, str]:
    if not command_config:
        return {}
    from millstream.broker.security.client_config import librdkafka_settings

    return librdkafka_settings(command_config)


class EncryptedSocket(ssl.SSLSocket):
    """A TLS socket.

    Without blocking, it behaves as other sockets do: it raises BlockingIOError, and sends as much as possible."""

    def recv(self, size: int = 1024, flags: int = 0) -> bytes:
        try:
            return super().recv(size, flags)
        except ssl.SSLWantReadError:
            raise BlockingIOError from None

    def recv_into(self, buffer: Any, size: int | None = None, flags: int = 0) -> int:
        try:
            return super().recv_into(buffer, size, flags)
        except ssl.SSLWantReadError:
            raise BlockingIOError from None

    def send(self, data: Any, flags: int = 0) -> int:
        rest = memoryview(data)
        try:
            while rest:
                rest = rest[super().send(rest, flags) :]
        except ssl.SSLWantWriteError:
            if len(rest) == len(data):
                raise BlockingIOError from None
        return len(data) - len(rest)


# --- leaders and offsets ------------------------------------------------------------------------------------------


def all_leaders(client: Client, topic: str, *, create: bool = False) -> dict[int, Address]:
    """The address of each partition's leader. Raises KafkaError if a partition has none, or without the topic."""
    leaders = {}
    for partition, address in client.leaders(topic, create=create).items():
        if address is None:
            raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, f"{topic}-{partition}")
        leaders[partition] = address
    if not leaders:
        raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, topic)
    return leaders


def wait_for_leaders(
    client: Client, topic: str, *, create: bool = False, interval_s: float = RETRY_INTERVAL_S
) -> dict[int, Address]:
    return client.retry(lambda: all_leaders(client, topic, create=create), interval_s=interval_s)


def topic_offsets(client: Client, topic: str, timestamp: int) -> tuple[dict[int, Address], dict[int, int]]:
    """The leader, and the earliest or latest offset, of each partition."""
    leaders = wait_for_leaders(client, topic)
    found = list_offsets(client, [(topic, partition) for partition in leaders], timestamp)
    return leaders, {partition: found[topic, partition].offset for partition in leaders}


def by_leader(leaders: Mapping[int, Address]) -> dict[Address, list[int]]:
    """The partitions of each leader."""
    groups: dict[Address, list[int]] = {}
    for partition, address in leaders.items():
        groups.setdefault(address, []).append(partition)
    return groups
