"""Sends logins to a listener of a node in this process, without sockets. So millions of requests take minutes.

`InMemoryLogins(listener)` runs many conversations at once and counts the frames that the login received. A frame that
arrives after the listener has closed the connection does not count, and neither does one after a successful login.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from millstream.broker.network import Listener
from millstream.broker.network.login import Login
from support.cpu_time import quiet_s
from support.network.damaged_logins import Conversation

CLIENT = ("127.0.0.1", 1)


class InMemoryTransport(asyncio.Transport):
    """`written` has what the listener has sent."""

    def __init__(self, protocol: asyncio.Protocol, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__({"peername": CLIENT})
        self.protocol: asyncio.BaseProtocol = protocol
        self.written = b""
        self._is_closing = False
        self._loop = loop

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written += bytes(data)

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        pass

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self.protocol = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        return self.protocol

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._loop.call_soon(self._lost)

    abort = close

    def _lost(self) -> None:
        self.protocol.connection_lost(None)


class InMemoryLogins:
    def __init__(self, listener: Listener) -> None:
        self.frames = 0
        # CPU time of a quiet machine, and the frame that took it.
        self.slowest_s, self.slowest_frame = 0.0, b""
        self._listener = listener
        self._loop = asyncio.get_running_loop()

    async def converse(self, conversations: Sequence[Conversation]) -> None:
        """Send the next frame of each conversation in turn. Afterwards, all connections are closed."""
        opened = [self._connect() for _ in conversations]
        sent: list[list[bytes]] = [[] for _ in conversations]
        talking = list(zip(opened, conversations, sent, strict=True))
        while talking:
            talking = [each for each in talking if self._send_next(*each)]
            await asyncio.sleep(0)  # the answers are sent at the end of the iteration
        for transport in opened:
            transport.close()
        await asyncio.sleep(0)

    def _connect(self) -> InMemoryTransport:
        _, protocol = self._listener._new_connection()
        transport = InMemoryTransport(protocol, self._loop)
        protocol.connection_made(transport)
        return transport

    def _send_next(self, transport: InMemoryTransport, conversation: Conversation, sent: list[bytes]) -> bool:
        """Returns False if the conversation has ended."""
        if transport.is_closing() or not isinstance(transport.protocol, Login):
            return False
        answer, transport.written = transport.written, b""
        try:
            sent.append(conversation.send(answer or None))
        except StopIteration:
            return False
        self.frames += 1
        took_s = _receive(transport, sent[-1])
        if took_s > self.slowest_s:
            # A virtual machine that is paused counts this as CPU time, so repeat it.
            took_s = min(took_s, *(self._repeat(sent) for _ in range(3)))
        if took_s > self.slowest_s:
            self.slowest_s, self.slowest_frame = took_s, sent[-1]
        return True

    def _repeat(self, frames: Sequence[bytes]) -> float:
        """Send the frames in a new connection. Returns the CPU time of the last one."""
        transport = self._connect()
        took_s = [_receive(transport, frame) for frame in frames if isinstance(transport.protocol, Login)]
        transport.close()
        return took_s[-1]


def _receive(transport: InMemoryTransport, frame: bytes) -> float:
    """Returns the CPU time in seconds of a quiet machine."""
    assert isinstance(transport.protocol, Login)
    began_s = time.thread_time()
    transport.protocol.data_received(frame)
    return quiet_s(time.thread_time() - began_s)
