"""Accepts encrypted connections.

A socket is accepted first, and counts in the limits of its listener. Then the TLS handshake begins, with the current
context. So a new certificate takes effect without a restart, and failed handshakes are logged. A connection
that ends without a byte is not: load balancers and Kubernetes check a port in that way.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import ssl
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.network.connection import Connection, client_host
from millstream.broker.network.limited_warnings import LimitedWarnings
from millstream.broker.platform.clock import Clock

logger = logging.getLogger(__name__)

HANDSHAKE_TIMEOUT_S = 10.0
# How long a connection that the broker closes waits for the client to close its side too.
SHUTDOWN_TIMEOUT_S = 2.0
_DISCARDED_BYTES = 64 * 1024
# After an error such as too many open files, accepting pauses.
ACCEPT_PAUSE_S = 0.5
_NO_DESCRIPTORS = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
# The reasons in OpenSSL's errors that mean that the client's first bytes are not a TLS handshake.
_NOT_TLS = frozenset(
    ["HTTP_REQUEST", "WRONG_VERSION_NUMBER", "UNKNOWN_PROTOCOL", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG"]
)


@dataclass(frozen=True, slots=True)
class TlsRules:
    """The TLS context of a listener, and how a certificate names a user.

    `user_of` receives the certificate of a client, or b"" if the client has none. It returns the name of the user, or
    None to refuse the client."""

    context: ssl.SSLContext
    user_of: Callable[[bytes], str | None]


class TlsAcceptor:
    """Accepts the connections of one listener. `rules` may be replaced at any time, for later connections.

    `new_protocol` returns a connection, and the protocol that receives its data first: the connection or its login."""

    def __init__(
        self,
        listener_name: str,
        rules: TlsRules,
        new_protocol: Callable[[], tuple[Connection, asyncio.Protocol]],
        *,
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self.rules = rules
        self._listener_name = listener_name
        self._new_protocol = new_protocol
        self._loop = loop
        self._warnings = LimitedWarnings(logger, clock)
        self._tasks: set[asyncio.Task[None]] = set()
        # Unfinished handshakes with the time when they began, the oldest first.
        self._handshakes: dict[asyncio.Task[None], float] = {}

    def start(self, bound: Iterable[socket.socket], backlog: int) -> None:
        for each in bound:
            listening = socket.socket(fileno=socket.dup(each.fileno()))
            listening.setblocking(False)
            listening.listen(backlog)
            self._begin(self._accept(listening), TaskKind.VITAL, "tls-accept")

    def stop(self) -> None:
        """Stop accepting, and end unfinished handshakes."""
        for task in tuple(self._tasks):
            task.cancel()

    @property
    def oldest_began_s(self) -> float | None:
        """When the oldest unfinished handshake began, in the time of the event loop."""
        return next(iter(self._handshakes.values()), None)

    def abort_oldest(self) -> None:
        task = next(iter(self._handshakes))
        del self._handshakes[task]
        task.cancel()
        self._warnings.write(
            "listener %s: a TLS handshake is not finished, and others wait for a connection (max.connections, or the "
            "open files limit)",
            self._listener_name,
        )

    def _begin(self, work: Coroutine[Any, Any, None], kind: TaskKind, name: str) -> asyncio.Task[None]:
        return start_task(work, kind, name=name, loop=self._loop, kept_in=self._tasks)

    async def _accept(self, listening: socket.socket) -> None:
        with listening:
            while True:
                try:
                    client, address = await self._loop.sock_accept(listening)
                except OSError as error:
                    if error.errno in _NO_DESCRIPTORS:
                        self._warnings.write("listener %s cannot accept connections: %s", self._listener_name, error)
                        await asyncio.sleep(ACCEPT_PAUSE_S)  # meanwhile, other connections may free descriptors
                    continue
                connection, protocol = self._new_protocol()
                connection.session.client_host = client_host(address)
                if connection.listener.admit(connection):
                    handshake = self._begin(
                        self._encrypt(client, connection, protocol), TaskKind.ROUTINE, "tls-handshake"
                    )
                    self._handshakes[handshake] = self._loop.time()
                    handshake.add_done_callback(partial(self._handshake_ended, client, connection))
                else:
                    client.close()
                    connection.connection_lost(None)

    def _handshake_ended(self, client: socket.socket, connection: Connection, handshake: asyncio.Task[None]) -> None:
        self._handshakes.pop(handshake, None)
        if handshake.cancelled():
            client.close()
            connection.connection_lost(None)

    async def _encrypt(self, client: socket.socket, connection: Connection, protocol: asyncio.Protocol) -> None:
        rules = self.rules
        handshake = _Handshake(rules.context)
        try:
            # Keep a duplicate of the socket for sending the TLS alert: the event loop closes `client` if the handshake
            # fails.
            with client.dup() as copy:
                try:
                    await self._loop.connect_accepted_socket(
                        lambda: _Identification(connection, protocol, rules, self._refused),
                        client,
                        ssl=cast(ssl.SSLContext, handshake),
                        ssl_handshake_timeout=HANDSHAKE_TIMEOUT_S,
                        ssl_shutdown_timeout=SHUTDOWN_TIMEOUT_S,
                    )
                except ssl.SSLError as error:
                    if handshake.has_begun:
                        self._refused(connection, _handshake_problem(error))
                    await self._send_alert(copy, handshake.alert)
                    connection.connection_lost(None)
        except OSError as error:  # includes the TimeoutError of a slow handshake
            if handshake.has_begun or error.errno in _NO_DESCRIPTORS:
                self._refused(connection, _handshake_problem(error))
            connection.connection_lost(None)
        finally:
            handshake.end()

    async def _send_alert(self, client: socket.socket, alert: bytes) -> None:
        """Send the TLS alert that says why the handshake failed.

        Without the alert, a client only sees a closed connection, as when a broker restarts, and retries."""
        with suppress(OSError, TimeoutError):
            async with asyncio.timeout(SHUTDOWN_TIMEOUT_S):
                await self._loop.sock_sendall(client, alert)
                client.shutdown(socket.SHUT_WR)
                # Read until the client closes. Closing a socket with unread data resets the connection, and the alert
                # could be lost.
                while await self._loop.sock_recv(client, _DISCARDED_BYTES):
                    pass

    def _refused(self, connection: Connection, reason: str) -> None:
        connection.note_closing(reason)
        host = connection.session.client_host
        self._warnings.write("listener %s, client %s: %s", self._listener_name, host, reason)


class _Handshake:
    """Stands in for `context` during one handshake, and keeps the TLS alert if it fails.

    The event loop would drop the alert, and the client would not learn the reason."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context
        self._encrypted: ssl.SSLObject | None = None
        self._outgoing: ssl.MemoryBIO | None = None
        self._incoming: ssl.MemoryBIO | None = None
        # The client has sent something.
        self.has_begun = False
        self.alert = b""

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Pretend to be an `SSLContext`, because uvloop checks that with `isinstance`."""
        return ssl.SSLContext

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, **arguments: Any) -> ssl.SSLObject:
        self._incoming, self._outgoing = incoming, outgoing
        self._encrypted = self._context.wrap_bio(incoming, outgoing, **arguments)
        self._encrypted.do_handshake = self._do_handshake  # type: ignore[method-assign]
        return self._encrypted

    def _do_handshake(self) -> None:
        assert self._encrypted and self._incoming and self._outgoing, "the handshake has ended"
        self.has_begun |= self._incoming.pending > 0
        try:
            ssl.SSLObject.do_handshake(self._encrypted)
        except ssl.SSLWantReadError:
            raise
        except ssl.SSLError:
            self.alert = self._outgoing.read()
            raise

    def end(self) -> None:
        """Break the reference cycle with the encrypted connection."""
        self._encrypted = self._incoming = self._outgoing = None


class _Identification(asyncio.Protocol):
    """A temporary protocol that sets the session's user from the client's certificate after the TLS handshake.

    It then hands the transport over to `protocol`."""

    def __init__(
        self,
        connection: Connection,
        protocol: asyncio.Protocol,
        rules: TlsRules,
        refused: Callable[[Connection, str], None],
    ) -> None:
        self._connection = connection
        self._protocol = protocol
        self._rules = rules
        self._refused = refused

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        encrypted: ssl.SSLObject = transport.get_extra_info("ssl_object")
        user = self._rules.user_of(encrypted.getpeercert(binary_form=True) or b"")
        if user is None:
            self._refused(self._connection, "no rule in ssl.principal.mapping.rules matches its certificate")
            transport.close()
            return
        self._connection.session.principal = f"User:{user}"
        cast(asyncio.Transport, transport).set_protocol(self._protocol)
        self._protocol.connection_made(transport)

    def connection_lost(self, error: Exception | None) -> None:
        self._connection.connection_lost(error)


def _handshake_problem(error: OSError) -> str:
    reason = str(getattr(error, "reason", None) or "")
    if reason in _NOT_TLS:
        return (
            "the client does not use TLS, but this listener does: set security.protocol=SSL or SASL_SSL in the client"
        )
    if reason == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
        return "the client has no certificate, but this listener needs one (ssl.client.auth)"
    refusal = getattr(error, "verify_message", None)
    if refusal:
        # Imported late: nodes without TLS do not need this module.
        from millstream.broker.security.tls import WEAK_CERTIFICATES

        hint = f": allow it with ssl.cipher.suites={WEAK_CERTIFICATES}" if "too weak" in refusal else ""
        return f"the client's certificate is refused: {refusal}{hint}"
    detail = reason.lower().replace("_", " ") or str(error) or "the client closed the connection"
    return f"the TLS handshake failed: {detail}"
