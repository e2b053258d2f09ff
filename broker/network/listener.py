"""A listener: accepts connections up to their limits, closes idle ones, and drains them at shutdown."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from operator import itemgetter

from millstream.broker.network.binding import bind, cannot_listen, start_serving
from millstream.broker.network.connection import Connection
from millstream.broker.network.dispatch import Dispatcher
from millstream.broker.network.login import Login, Logins
from millstream.broker.network.login_settings import LoginRules
from millstream.broker.network.request import Session
from millstream.broker.network.tls import TlsAcceptor, TlsRules
from millstream.broker.security import RateMeter

logger = logging.getLogger(__name__)

# How many checks for idle connections run within `connections.max.idle.ms`. A connection exceeds that limit by at most
# a tenth.
IDLE_CHECKS_PER_LIMIT = 10
# Connections that the kernel queues before they are accepted. Kafka's default of 50 is too few when hundreds of clients
# connect at once.
BACKLOG = 1024
# Refused connections are counted, and logged once in this period.
REFUSALS_LOG_PERIOD_MS = 60_000
# How long a stopping listener continues to read new requests from busy connections.
DRAIN_READING_S = 0.2
# How long a listener that stops waits for unanswered requests.
DRAIN_TIMEOUT_S = 5.0


@dataclass(slots=True)
class OpenConnections:
    """The number of connections of all listeners of a node. They share its file descriptors."""

    count: int = 0


@dataclass(frozen=True, slots=True)
class ListenerLimits:
    """The limits of a listener. `connections_max` limits the connections of all listeners together."""

    frame_bytes_max: int
    connections_max: int
    connections_per_ip_max: int
    connection_idle_ms_max: int
    # New connections per second. None if there is no limit.
    creation_rate_max: int | None = None
    # The limit for the connections of this listener alone. None if there is no limit.
    own_connections_max: int | None = None
    # Replaces `connections_per_ip_max` for these addresses.
    connections_per_ip_overrides: Mapping[str, int] = field(default_factory=dict)


class Listener:
    """A listener with the connections that it accepted. If `host` is "", it listens on all interfaces (IPv4, IPv6)."""

    def __init__(
        self,
        name: str,
        host: str,
        port: int,
        *,
        dispatcher: Dispatcher,
        limits: ListenerLimits,
        loop: asyncio.AbstractEventLoop,
        login_rules: LoginRules | None = None,
        tls_rules: TlsRules | None = None,
        open_connections: OpenConnections | None = None,
    ) -> None:
        """Clients must log in if there are `login_rules`, and use TLS if there are `tls_rules`."""
        self.name = name
        self.host = host
        self.port = port
        self.frame_bytes_max = limits.frame_bytes_max
        self._limits = limits
        self._dispatcher = dispatcher
        self._loop = loop
        self._logins = None if login_rules is None else Logins(name, login_rules, dispatcher)
        self._acceptor = (
            None
            if tls_rules is None
            else TlsAcceptor(name, tls_rules, self._new_connection, clock=dispatcher.clock, loop=loop)
        )
        self._server: asyncio.Server | None = None
        # A dict, not a set: the simulation needs the same order in every run.
        self._connections: dict[Connection, None] = {}
        self._connections_of: Counter[str] = Counter()
        self._open = open_connections or OpenConnections()
        self._creation = RateMeter()
        self._refused = 0
        self._next_refusal_log_ms = 0
        self._idle_check: asyncio.TimerHandle | None = None
        self._drained: asyncio.Future[None] | None = None
        self._is_stopping = False

    async def bind(self) -> None:
        """Bind to the address without accepting connections yet. If `port` is 0, it is set to the port that was chosen.

        Raises OSError with an explanation for the user."""
        self._server = await bind(
            self.name, self.host, self.port, lambda: self._new_connection()[1], backlog=BACKLOG, loop=self._loop
        )
        self.port = self._server.sockets[0].getsockname()[1]
        for bound in self._server.sockets:
            # Accepted connections inherit it. As in Kafka, the system's settings decide when probes are sent.
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)

    def _new_connection(self) -> tuple[Connection, asyncio.Protocol]:
        """A connection, and the protocol that receives its data first."""
        connection = Connection(self, self._dispatcher)
        return connection, connection.as_protocol() if self._logins is None else Login(
            connection, self._logins, self._loop
        )

    async def start(self) -> None:
        assert self._server is not None, "bind comes first"
        self._dispatcher.quotas.subscribe(self._quotas_changed)
        try:
            if self._acceptor is None:
                await start_serving(self._server)
            else:
                self._acceptor.start(self._server.sockets, BACKLOG)
        except OSError as error:
            raise cannot_listen(self.name, self.host, self.port, error) from error
        self._schedule_idle_check()

    async def stop(self) -> None:
        """Stop accepting connections, answer the requests that were received, then close all connections."""
        self._is_stopping = True
        if self._idle_check is not None:
            self._idle_check.cancel()
        if self._acceptor is not None:
            self._acceptor.stop()
        if self._server is not None:
            self._server.close()
        for connection in list(self._connections):
            connection.drain()
        if self._connections:
            self._drained = self._loop.create_future()
            self._loop.call_later(DRAIN_READING_S, self._stop_reading)
            try:
                await asyncio.wait_for(self._drained, DRAIN_TIMEOUT_S)
            except TimeoutError:
                busy = len(self._connections)
                logger.info(
                    "listener %s: closing %d connections with unanswered requests after %d s",
                    self.name,
                    busy,
                    DRAIN_TIMEOUT_S,
                )
        for connection in list(self._connections):
            connection.abort()

    def _stop_reading(self) -> None:
        for connection in self._connections:
            connection.stop_reading()

    @property
    def connections(self) -> Collection[Connection]:
        return self._connections.keys()

    @property
    def uses_tls(self) -> bool:
        return self._acceptor is not None

    @property
    def tls_context(self) -> ssl.SSLContext:
        """The TLS context for new connections. Only a listener with TLS has one."""
        assert self._acceptor is not None
        return self._acceptor.rules.context

    def set_security(self, login_rules: LoginRules | None, tls_rules: TlsRules | None) -> None:
        """Use changed users, mechanisms or certificates from now on. Cannot turn SASL or TLS on or off."""
        if self._logins is not None and login_rules is not None:
            self._logins.rules = login_rules
        if self._acceptor is not None and tls_rules is not None:
            self._acceptor.rules = tls_rules

    def close_revoked(self) -> None:
        """Close the connections of users and delegation tokens that were deleted."""
        for connection in tuple(self._connections):
            login = connection.session.revocable_login
            if login is not None and login.is_revoked():
                connection.close_with_warning(f"the login of {connection.session.principal} was deleted")

    def _quotas_changed(self, concerns: Callable[[Session], bool]) -> None:
        for connection in self._connections:
            connection.quotas_changed(concerns)

    def limit_connections(self, limits: ListenerLimits) -> None:
        """Apply new limits on the number of connections. Open connections are kept."""
        self._limits = limits

    # --- called by connections ---------------------------------------------------------------------------------

    def admit(self, connection: Connection) -> bool:
        """Whether the new connection is within the limits. If not, the caller closes it silently, as Kafka does."""
        if self._is_stopping:
            return False  # the connection was accepted just before `stop`, which would not drain it
        if connection in self._connections:
            return True  # with TLS, connections are admitted before the handshake
        host = connection.session.client_host
        is_full = self._open.count >= self._limits.connections_max
        if is_full and not self._abort_oldest():
            return self._refuse(
                connection, f"{self._open.count} connections are open (max.connections, or the open files limit)"
            )
        own_max = self._limits.own_connections_max
        if own_max is not None and len(self._connections) >= own_max and not self._abort_oldest():
            return self._refuse(connection, f"this listener has {own_max} connections (its own max.connections)")
        per_ip_max = self._limits.connections_per_ip_overrides.get(host, self._limits.connections_per_ip_max)
        if self._connections_of[host] >= per_ip_max:
            return self._refuse(connection, f"it has {self._connections_of[host]} connections (max.connections.per.ip)")
        self._connections[connection] = None
        self._connections_of[host] += 1
        self._open.count += 1
        return True

    def _abort_oldest(self) -> bool:
        """Close the connection that has waited longest for its handshake or login. Returns False if none waits."""
        stages = [stage for stage in (self._acceptor, self._logins) if stage is not None]
        began = [(stage.oldest_began_s, stage) for stage in stages if stage.oldest_began_s is not None]
        if not began:
            return False
        min(began, key=itemgetter(0))[1].abort_oldest()
        return True

    def creation_delay_ms(self) -> int:
        """Count a new connection. Returns how long it must wait before it is served (max.connection.creation.rate)."""
        rate = self._limits.creation_rate_max
        if rate is None:
            return 0
        now_ms = self._dispatcher.clock.monotonic_ms()
        self._creation.record(1, now_ms)
        return self._creation.throttle_ms(rate, now_ms)

    def _refuse(self, connection: Connection, why: str) -> bool:
        """Count a refused connection, and return False.

        Logs at most once in `REFUSALS_LOG_PERIOD_MS`, because refused clients keep reconnecting."""
        connection.note_closing(f"its connection was refused: {why}")
        self._refused += 1
        now_ms = self._dispatcher.clock.monotonic_ms()
        if now_ms >= self._next_refusal_log_ms:
            logger.warning(
                "listener %s: refused %d connections since the last such message, the latest from %s: %s",
                self.name,
                self._refused,
                connection.session.client_host,
                why,
            )
            self._refused = 0
            self._next_refusal_log_ms = now_ms + REFUSALS_LOG_PERIOD_MS
        return False

    def remove(self, connection: Connection) -> None:
        """Called when a connection has ended."""
        if connection not in self._connections:
            return
        del self._connections[connection]
        self._open.count -= 1
        self._connections_of[connection.session.client_host] -= 1
        if not self._connections_of[connection.session.client_host]:
            del self._connections_of[connection.session.client_host]
        if self._drained is not None and not self._drained.done() and not self._connections:
            self._drained.set_result(None)

    # --- idle connections --------------------------------------------------------------------------------------

    def _schedule_idle_check(self) -> None:
        period_s = self._limits.connection_idle_ms_max / 1000 / IDLE_CHECKS_PER_LIMIT
        self._idle_check = self._loop.call_later(period_s, self._close_idle)

    def _close_idle(self) -> None:
        oldest_ms = self._dispatcher.clock.monotonic_ms() - self._limits.connection_idle_ms_max
        for connection in list(self._connections):
            if connection.close_if_idle_since(oldest_ms):
                logger.info(
                    "closed the idle connection of %s (connections.max.idle.ms)", connection.session.client_host
                )
        self._schedule_idle_check()
