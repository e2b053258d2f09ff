"""Listens for HTTP clients, such as browsers, monitoring systems and serializers. Imported only by nodes that use it.

`http_connection.py` reads the requests and writes the responses of one connection.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING

from millstream.broker.event_loop.load_limit import LoadLimit
from millstream.broker.network.http import HttpError, HttpRequest, HttpResponse, json_response
from millstream.broker.platform.program_files import PROGRAM_CHANGED, has_program_changed
from millstream.broker.text.hosts import host_and_port

if TYPE_CHECKING:
    import ssl

    from millstream.broker.network.http_connection import HttpConnection

logger = logging.getLogger(__name__)

CONNECTIONS_MAX = 64
BODY_BYTES_MAX = 64 * 1024
TLS_HANDSHAKE_TIMEOUT_S = 10.0


class HttpServer:
    """An HTTP server on the event loop.

    `answer` returns the response, or raises HttpError. `error_content` returns the JSON of an error response. Large
    bodies wait in their sockets while others take `all_bodies_bytes_max`."""

    def __init__(
        self,
        answer: Callable[[HttpRequest], Awaitable[HttpResponse]],
        *,
        connections_max: int = CONNECTIONS_MAX,
        body_bytes_max: int = BODY_BYTES_MAX,
        all_bodies_bytes_max: int = sys.maxsize,
        error_content: Callable[[HTTPStatus, str], object] = lambda status, reason: {"error": reason},
    ) -> None:
        self._answer = answer
        self._error_content = error_content
        self._connections_max = connections_max
        self._body_bytes_max = body_bytes_max
        self._bodies = LoadLimit(lambda: all_bodies_bytes_max)
        self._server: asyncio.Server | None = None
        self._connections: set[asyncio.StreamWriter] = set()
        # Connections without a complete request: idle ones, and slow or silent clients. The longest wait comes first.
        self._waiting: dict[asyncio.StreamWriter, None] = {}

    async def start(self, host: str, port: int, tls: ssl.SSLContext | None = None) -> int:
        """Listen on `port`, or on any free one if it is 0. Returns the port. Raises OSError."""
        timeout_s = None if tls is None else TLS_HANDSHAKE_TIMEOUT_S
        self._server = await asyncio.start_server(self._serve, host, port, ssl=tls, ssl_handshake_timeout=timeout_s)
        bound: int = self._server.sockets[0].getsockname()[1]
        return bound

    def stop(self) -> None:
        """Stop listening, and drop all connections, also idle ones."""
        if self._server is not None:
            self._server.close()
        for connection in self._connections:
            connection.transport.abort()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not self._make_way(writer):
            return
        # Imported only when the first client connects: in tests, every node has an HTTP port, but few are ever used.
        from millstream.broker.network.http_connection import HttpConnection

        self._connections.add(writer)
        connection = HttpConnection(reader, writer, self._body_bytes_max)
        try:
            # A client that disconnects or does not read its response is not worth a message.
            with suppress(ConnectionError, TimeoutError):
                while await self._serve_next(connection, writer):
                    pass
                self._waiting[writer] = None
                with suppress(OSError):  # also ENOTCONN, if the client has left before its request was refused
                    await connection.close()
        except asyncio.CancelledError:
            # The node stops during the response. Python 3.11 would log a cancelled task as an error.
            pass
        except Exception:
            logger.exception("an HTTP response could not be completed")
        finally:
            self._waiting.pop(writer, None)
            self._connections.discard(writer)
            writer.transport.abort()

    def _make_way(self, writer: asyncio.StreamWriter) -> bool:
        """Make space for the new connection `writer` if the server is at its limit. Returns whether it can be served.

        Closes the connection that has waited longest for a request, so that silent clients cannot lock out health
        checks. If none is waiting, it closes `writer`."""
        if len(self._connections) < self._connections_max:
            return True
        oldest = next(iter(self._waiting), writer)
        self._waiting.pop(oldest, None)
        oldest.transport.abort()
        return oldest is not writer

    async def _serve_next(self, connection: HttpConnection, writer: asyncio.StreamWriter) -> bool:
        """Answer one request. Returns whether another one can follow on this connection."""
        self._waiting[writer] = None
        async with AsyncExitStack() as reserved:
            try:
                request = await connection.receive(lambda size: reserved.enter_async_context(self._bodies.taking(size)))
            except HttpError as error:
                await connection.send(self._error(error))
                return False
            finally:
                self._waiting.pop(writer, None)
            if request is None:
                return False
            response = await self._respond(request)
            del request  # a client may be slow to read the response
        await connection.send(response)
        return connection.is_reusable

    async def _respond(self, request: HttpRequest) -> HttpResponse:
        try:
            return await self._answer(request)
        except HttpError as error:
            return self._error(error)
        except Exception:
            logger.exception("%s %s failed", request.method, request.path)
        reason = "internal error; the log has the details"
        if await asyncio.to_thread(has_program_changed):
            reason += f". {PROGRAM_CHANGED}: restart this node, or the whole local cluster"
            logger.warning("%s: restart this node", PROGRAM_CHANGED)
        return self._error(HttpError(HTTPStatus.INTERNAL_SERVER_ERROR, reason))

    def _error(self, error: HttpError) -> HttpResponse:
        return json_response(self._error_content(error.status, str(error)), error.status, error.headers)


def cannot_listen(error: OSError, what: str, host: str, port: int, settings: str) -> OSError:
    """Build the error for an HTTP server that cannot listen. `settings` names the settings that the user can change."""
    # Use a text of our own for a port in use, because asyncio's message would repeat the address.
    reason = "another process uses this port" if error.errno == errno.EADDRINUSE else error.strerror
    return OSError(
        error.errno, f"{what} cannot listen on {host_and_port(host, port)}: {reason}; choose another {settings}"
    )


async def check_address(what: str, host: str, port: int, settings: str) -> None:
    """Check that an `HttpServer` could listen on `host` and `port` now. Raises OSError if not."""
    try:
        loop = asyncio.get_running_loop()
        server = await loop.create_server(asyncio.Protocol, host, port, start_serving=False)
    except UnicodeError:
        raise cannot_listen(OSError(errno.EINVAL, "invalid host name"), what, host, port, settings) from None
    except OSError as error:
        raise cannot_listen(error, what, host, port, settings) from error
    server.close()
