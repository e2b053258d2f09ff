"""The ports of a cluster on this machine.

All nodes get the same settings, but each needs its own port for every HTTP server:

| the setting is | node 1 | node 2 | node 3 |
|---|---|---|---|
| N | N | N + 1 | N + 2 |
| 0 | any free port | any free port | any free port |
| not set | the usual port | the ports after it, but not that of Kafka Connect | |
"""

from __future__ import annotations

import errno
from collections.abc import Collection, Mapping
from contextlib import ExitStack, suppress

from millstream.broker.client.errors import ClientError, InvalidArgument
from millstream.broker.config import BrokerConfig, ConfigError, local_host
from millstream.broker.platform.ports import Reservation, reserve_if_free, reserve_port
from millstream.broker.text.hosts import PORT_MAX, host_and_port

REGISTRY_PORT, CONSOLE_PORT, CONTROL_PORT = "schema.registry.port", "admin.port", "test.control.port"
CONSOLE_FIRST_PORT = 9644
CONNECT_PORT = 8083


class ReservedPorts:
    """Keeps ports reserved for as long as it exists, also those of nodes that are stopped.

    A request for any free port gets none of `chosen`, which will be reserved later."""

    def __init__(self, chosen: Collection[int]) -> None:
        self._chosen = chosen
        self._reservations: dict[int, Reservation] = {}

    def reserve(self, port: int, advice: str) -> int:
        """Reserve `port`, or any free port for 0, and return it.

        Raises ClientError, which ends with `advice`, if the port is in use."""
        if port in self._reservations:
            raise InvalidArgument(f"this cluster would use port {port} twice; {advice}")
        try:
            return self._keep(reserve_port(port) if port else self._reserve_any())
        except OSError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE):
                raise
            raise ClientError(f"port {port} is in use; stop the program that uses it, or {advice}") from None

    def reserve_if_free(self, port: int) -> int:
        """Reserve and return `port`, or any free port for 0 or if another program or cluster has that one."""
        wanted = reserve_if_free(port) if port else None
        return self._keep(wanted or self._reserve_any())

    def _reserve_any(self) -> Reservation:
        with ExitStack() as skipped:  # they stay reserved meanwhile, so that none is offered twice
            while (reservation := reserve_port(0)).port in self._chosen:
                skipped.callback(reservation.close)
        return reservation

    def _keep(self, reservation: Reservation) -> int:
        self._reservations[reservation.port] = reservation
        return reservation.port

    def close(self) -> None:
        for each in self._reservations.values():
            each.close()


class HttpPorts:
    """Reserves the ports of the HTTP servers.

    Without `uses_usual_ports`, the servers without a chosen port get any free one. If `has_console`, each node has an
    admin port, unless the user turns it off. Raises ClientError if a port is in use."""

    def __init__(self, reserved: ReservedPorts, *, node_count: int, uses_usual_ports: bool, has_console: bool) -> None:
        self._reserved = reserved
        self._node_count = node_count
        self._uses_usual_ports = uses_usual_ports
        self._has_console = has_console
        # The port of each node, by setting.
        self._ports: dict[str, list[int]] = {}
        # The settings whose servers are on. The ports of the others stay reserved.
        self._used: set[str] = set()

    def reserve_for(self, config: BrokerConfig, chosen: Collection[str]) -> None:
        """Reserve ports for the servers that have none yet. `chosen` are the settings that the user has set."""
        self._config = config
        self._used = {CONSOLE_PORT} if self._has_console else set()
        node_count, uses_usual_ports = self._node_count, self._uses_usual_ports
        first_ports = {CONSOLE_PORT: config.admin_port, CONTROL_PORT: config.test_control_port}
        if config.schema_registry_enable:
            first_ports[REGISTRY_PORT] = config.schema_registry_port
        for key, first in first_ports.items():
            if key in chosen and first >= 0:
                self._reserve(key, _following(key, first, node_count))
        if config.schema_registry_enable and REGISTRY_PORT not in chosen:
            usual = usual_registry_ports(config.schema_registry_port, node_count)
            self._reserve(REGISTRY_PORT, usual if uses_usual_ports else [0] * node_count)
        if self._has_console and CONSOLE_PORT not in (*chosen, *self._ports):
            wanted = _following(CONSOLE_PORT, CONSOLE_FIRST_PORT if uses_usual_ports else 0, node_count)
            self._ports[CONSOLE_PORT] = [self._reserved.reserve_if_free(port) for port in wanted]

    def _reserve(self, key: str, wanted: list[int]) -> None:
        self._used.add(key)
        if key not in self._ports:
            self._ports[key] = [self._reserved.reserve(port, f"give the first node another {key}") for port in wanted]

    def settings_of(self, index: int) -> dict[str, str]:
        """The port settings of one node. `index` is the place of the node in the cluster."""
        return {key: str(ports[index]) for key, ports in self._ports.items() if key in self._used}

    @property
    def registry_urls(self) -> list[str]:
        config = self._config
        if not config.schema_registry_enable:
            return []
        return self._urls(REGISTRY_PORT, config.schema_registry_host, uses_tls=config.schema_registry_ssl_enable)

    @property
    def console_urls(self) -> list[str]:
        return self._urls(CONSOLE_PORT, self._config.admin_host, uses_tls=self._config.admin_ssl_enable)

    def _urls(self, key: str, host: str, *, uses_tls: bool) -> list[str]:
        scheme = "https" if uses_tls else "http"
        return [f"{scheme}://{host_and_port(local_host(host), port)}" for port in self._ports.get(key, [])]


def chosen_http_ports(settings: Mapping[str, str], node_count: int) -> set[int]:
    """The ports that `settings` choose for the HTTP servers of all nodes."""
    ports: set[int] = set()
    for key in settings.keys() & {REGISTRY_PORT, CONSOLE_PORT, CONTROL_PORT}:
        with suppress(ValueError):  # BrokerConfig reports it
            first = int(settings[key])
            ports.update(range(first, first + node_count))
    return ports


def usual_registry_ports(first: int, node_count: int) -> list[int]:
    """The schema registry port of each node, counting from `first`.

    Kafka Connect's port is left free: the node that would get it takes the port after the last one."""
    return [first + node_count if port == CONNECT_PORT else port for port in range(first, first + node_count)]


def _following(key: str, first: int, node_count: int) -> list[int]:
    if first + node_count - 1 > PORT_MAX:
        raise ConfigError(f"{key}={first} is too high: the other nodes use the ports after it", key=key)
    return [first and first + index for index in range(node_count)]
