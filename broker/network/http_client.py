"""An asyncio HTTP client that opens a new connection for each request. The caller must set a timeout.

It uses no proxy and follows no redirect. Commands and worker threads use blocking_http.py.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping
from functools import partial

import h11

from millstream.broker.platform.host_names import HostNames
from millstream.broker.text.hosts import certificate_name

PART_BYTES = 64 * 1024

# The event loop's own look-ups would use threads that the whole node shares, and delay its stop.
_NAMES = HostNames()


async def exchange(
    address: tuple[str, int],
    method: str,
    path: str,
    *,
    headers: Mapping[str, str],
    response_bytes_max: int,
    body: bytes = b"",
    tls: ssl.SSLContext | None = None,
) -> tuple[int, bytes]:
    """Send one HTTP request, and return the status and content of the response. `headers` must include Host.

    Raises OSError, also if the response is too large, incomplete or not HTTP."""
    reader, writer = await _connect(*address, tls)
    try:
        protocol = h11.Connection(h11.CLIENT)
        all_headers = [*headers.items(), ("Connection", "close"), ("Content-Length", str(len(body)))]
        events = (
            h11.Request(method=method, target=path, headers=all_headers),
            *((h11.Data(data=body),) if body else ()),
            h11.EndOfMessage(),
        )
        writer.write(b"".join([protocol.send(event) or b"" for event in events]))
        return await _receive(reader, protocol, response_bytes_max)
    except h11.RemoteProtocolError as error:
        raise OSError(None, str(error)) from None
    finally:
        writer.close()


async def _connect(
    host: str, port: int, tls: ssl.SSLContext | None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to the first address of `host` that accepts a connection."""
    name = None if tls is None else certificate_name(host)
    connect = partial(asyncio.open_connection, port=port, ssl=tls, server_hostname=name)
    *others, last = await asyncio.wrap_future(_NAMES.refresh(host))
    for ip_address in others:
        try:
            return await connect(ip_address)
        except ssl.SSLError:
            raise
        except OSError:
            continue
    return await connect(last)


async def _receive(reader: asyncio.StreamReader, protocol: h11.Connection, bytes_max: int) -> tuple[int, bytes]:
    status, parts, size = 0, [], 0
    while True:
        event = protocol.next_event()
        if event is h11.NEED_DATA:
            protocol.receive_data(await reader.read(PART_BYTES))
        elif isinstance(event, h11.Response):
            status = event.status_code
        elif isinstance(event, h11.Data):
            parts.append(bytes(event.data))
            size += len(event.data)
            if size > bytes_max:
                raise OSError(None, "the response is too large")
        elif isinstance(event, h11.EndOfMessage | h11.ConnectionClosed):
            return status, b"".join(parts)
