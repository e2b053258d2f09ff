"""Binds a listener to its address. As in Kafka, an empty host means all interfaces, for IPv4 and IPv6."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import Callable

from millstream.broker.text.hosts import canonical_host, host_and_port, resolver_name


async def bind(
    name: str,
    host: str,
    port: int,
    new_protocol: Callable[[], asyncio.BaseProtocol],
    *,
    backlog: int,
    loop: asyncio.AbstractEventLoop,
) -> asyncio.Server:
    """Returns a server that does not accept connections yet. If `host` is "", it is bound to all interfaces.

    Raises OSError with an explanation for the user."""
    host = resolver_name(canonical_host(host))

    async def create_server(host: str) -> asyncio.Server:
        return await loop.create_server(
            new_protocol,
            **({"host": host, "port": port} if host else {"sock": _socket_on_every_interface(port)}),
            backlog=backlog,
            start_serving=False,
        )

    try:
        try:
            server = await create_server(host)
        except OSError as error:
            server = await create_server(await _other_address(host, port, error, loop))
        if len({bound.getsockname()[1] for bound in server.sockets}) > 1:
            # The host name has several addresses, and each got a different port. Use one address, as Java does.
            address = min(server.sockets, key=lambda bound: bound.family).getsockname()[0]
            server.close()
            server = await create_server(address)
        return server
    except OSError as error:
        raise cannot_listen(name, host, port, error) from error


async def start_serving(server: asyncio.Server) -> None:
    """Accept connections. Raises OSError if another process has begun to listen on the port since `bind`."""
    await server.start_serving()
    if any(each.fileno() < 0 for each in server.sockets):  # uvloop raises nothing, and closes the socket
        raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))


def cannot_listen(name: str, host: str, port: int, error: OSError) -> OSError:
    """The error of a listener, with an explanation for the user."""
    address = host_and_port(host or "0.0.0.0", port)
    return OSError(error.errno, f"listener {name} cannot listen on {address}: {_problem(error)}")


async def _other_address(host: str, port: int, error: OSError, loop: asyncio.AbstractEventLoop) -> str:
    """Returns the IPv4 address of `host`, after binding to it has failed with `error`. Raises `error` if there is none.

    In containers, localhost often resolves to ::1 although there is no IPv6. Java also uses the IPv4 address then."""
    if error.errno != errno.EADDRNOTAVAIL:
        raise error
    try:
        found = await loop.getaddrinfo(host, port, family=socket.AF_INET)
    except OSError:
        raise error from None
    address = str(found[0][4][0])
    if address == host:
        raise error
    return address


def _socket_on_every_interface(port: int) -> socket.socket:
    """One socket for IPv4 and IPv6, as Java creates it. IPv4 only if this host has no IPv6."""
    try:
        return _bound_socket(socket.AF_INET6, "::", port)
    except OSError as error:
        if error.errno not in (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL):
            raise
    return _bound_socket(socket.AF_INET, "0.0.0.0", port)


def _bound_socket(family: socket.AddressFamily, host: str, port: int) -> socket.socket:
    bound = socket.socket(family, socket.SOCK_STREAM)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family is socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        bound.bind((host, port))
    except OSError:
        bound.close()
        raise
    return bound


def _problem(error: OSError) -> str:
    """Why the address cannot be used, and what to change."""
    if error.errno == errno.EADDRINUSE:
        return (
            "another process uses this port; stop it, or choose another port, with `--port` or the setting `listeners`"
        )
    if error.errno == errno.EADDRNOTAVAIL:
        return "this host does not have that address; choose one of its own, or 0.0.0.0 for all (`listeners`)"
    if error.errno == errno.EACCES:
        return "permission denied; choose a port above 1023 (`listeners`)"
    # asyncio's own message repeats the address. A name that cannot be resolved has no errno.
    what = os.strerror(error.errno) if error.errno is not None and error.errno > 0 else error.strerror or str(error)
    return f"{what} (see `listeners`)"
