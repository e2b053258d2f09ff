"""One end of a simulated TCP connection, as an asyncio transport. Bytes arrive in order, after a delay.

    write -> in flight (the sender's kernel, the network, the receiver's kernel) -> read by the peer's protocol

The first `SOCKET_BYTES` in flight are in the sender's socket buffer; the rest counts as asyncio's write buffer. When a
process ends, its kernel still delivers the data in flight. After a power loss, this data is lost.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any
from zlib import crc32

if TYPE_CHECKING:
    from simulation.machines.network import Network
    from simulation.machines.process import Process

SOCKET_BYTES = 256 * 1024
HIGH_BYTES = 64 * 1024
# When a write is split, the second part arrives up to this much later.
SPLIT_DELAY_S_MAX = 0.02

# When the kernel of a proxy resets a connection that the proxy has closed.
RESET_AFTER_CLOSE_S = 0.05

# Marks the end of the stream in one direction.
_END = b""


class Endpoint(asyncio.Transport):
    def __init__(self, network: Network, process: Process, port: int) -> None:
        super().__init__()
        self.machine = process.machine
        self.process = process
        self.port = port
        # The port that the other end sees, which differs behind a proxy.
        self.seen_port = port
        self.peer: Endpoint | None = None
        # The socket is closed here: the kernel responds to further data with a reset.
        self.is_gone = False
        # A firewall drops all packets of this connection, and notifies neither side.
        self.is_forgotten = False
        self.last_sent_s = network.world.now_s
        self.held_since_s = 0.0
        self._boot = self.machine.boot
        self._network = network
        self._world = network.world
        self._protocol: asyncio.Protocol | None = None
        self._is_closing = False
        self._arrives_s = 0.0
        self._held: deque[bytes] = deque()
        self._inbox: deque[bytes] = deque()
        self._will_read = False
        self._is_reading = True
        self._under_way_bytes = 0
        self._high, self._low = HIGH_BYTES, HIGH_BYTES // 4
        self._is_writing_paused = False
        process.endpoints[self] = None

    # --- opening ---

    def open(self, factory: Callable[[], asyncio.BaseProtocol]) -> None:
        self.process.loop.call_soon(self.open_now, factory)

    def open_now(self, factory: Callable[[], asyncio.BaseProtocol]) -> asyncio.BaseProtocol:
        protocol = factory()
        self._protocol = protocol  # type: ignore[assignment]
        protocol.connection_made(self)
        if self.is_gone:
            self._lost(ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET)))
        elif self._inbox:
            self._read_soon()
        return protocol

    # --- asyncio.Transport ---

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "peername" and self.peer is not None:
            return self.peer.machine.name, self.peer.seen_port
        if name == "sockname":
            return self.machine.name, self.port
        return default

    def is_closing(self) -> bool:
        return self._is_closing

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol  # type: ignore[assignment]

    def get_protocol(self) -> asyncio.BaseProtocol:
        assert self._protocol is not None
        return self._protocol

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._is_closing or self.process.is_dead or not data:
            return
        data = bytes(data)
        rng = self._network.rng
        if rng.random() < self._network.split_probability and len(data) > 1:
            cut = rng.randrange(1, len(data))
            self._send(data[:cut])
            self._arrives_s += rng.uniform(0, SPLIT_DELAY_S_MAX)
            self._send(data[cut:])
        else:
            self._send(data)
        if not self._is_writing_paused and self.get_write_buffer_size() > self._high:
            self._is_writing_paused = True
            assert self._protocol is not None
            self._protocol.pause_writing()

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        self.write(b"".join(list_of_data))

    def can_write_eof(self) -> bool:
        return False

    def get_write_buffer_size(self) -> int:
        return max(self._under_way_bytes - SOCKET_BYTES, 0)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low, self._high

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high = HIGH_BYTES if high is None else high
        self._low = self._high // 4 if low is None else low

    def is_reading(self) -> bool:
        return self._is_reading and not self._is_closing

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        if self._inbox:
            self._read_soon()

    def close(self) -> None:
        """Deliver the data in flight, then end the stream. The protocol is notified when the write buffer is empty."""
        if self._is_closing or self.process.is_dead:
            return
        self._is_closing = True
        self._send(_END)
        if not self.get_write_buffer_size():
            self._close_socket(None)

    def abort(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._send(_END)
        self._close_socket(None)

    # --- closing ---

    def _close_socket(self, error: Exception | None) -> None:
        """Close the socket and notify the protocol."""
        if not self.is_gone:
            self.is_gone = True
            self._is_closing = True
            self._inbox.clear()
            self.process.endpoints.pop(self, None)
            if self._protocol is not None:
                self.process.loop.call_soon(self._lost, error)

    def _lost(self, error: Exception | None) -> None:
        protocol, self._protocol = self._protocol, None
        if protocol is not None:
            protocol.connection_lost(error)

    def reset(self) -> None:
        """The peer's kernel does not know this connection."""
        if not self.process.is_dead:
            self._close_socket(ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET)))
        self.is_gone = True

    def lose_proxy(self, *, resets: bool) -> None:
        """A proxy has ended this connection. Its data in flight is lost."""
        self.is_forgotten = True
        if not resets and not self.is_gone:
            self._inbox.append(_END)
            self._read_soon()
        self._world.after(0 if resets else RESET_AFTER_CLOSE_S, self.reset)

    def on_process_killed(self) -> None:
        """The kernel closes the sockets of a killed process."""
        if not self._is_closing:
            self._is_closing = True
            self._send(_END)
        self._forget()

    def on_power_loss(self) -> None:
        """The machine lost power. Its data in flight is lost, and the peer is not notified."""
        self._is_closing = True
        self._held.clear()
        self._forget()

    def _forget(self) -> None:
        self.is_gone = True
        self._inbox.clear()
        self._protocol = None
        self.process.endpoints.pop(self, None)

    # --- data in flight ---

    def _send(self, data: bytes) -> None:
        assert self.peer is not None
        self._under_way_bytes += len(data)
        self.last_sent_s = self._world.now_s
        link = self._network.narrow_links.get((self.machine.name, self.peer.machine.name))
        if link is None:
            self.transmit(data)
        else:
            link.send(self, data)

    def transmit(self, data: bytes) -> None:
        latency_s = self._network.latency_s(self.machine, self.peer.machine)
        if delays_s := self._network.delays_s:
            latency_s += delays_s.get((self.machine.name, self.peer.machine.name, min(self.port, self.peer.port)), 0)
        self._arrives_s = max(self._arrives_s, self._world.now_s + latency_s)
        self._world.at(self._arrives_s, self._arrive, data)

    def _arrive(self, data: bytes) -> None:
        peer = self.peer
        assert peer is not None
        if self._boot != self.machine.boot or self.is_forgotten:
            return  # it was lost in a power loss, or at the firewall
        if self._held or not self._network.reaches(self.machine, peer.machine, peer.port):
            if not self._held:
                self.held_since_s = self._world.now_s
                self._network.hold(self)
            self._held.append(data)
            return
        self._deliver(data)

    def send_held(self) -> None:
        peer, held = self.peer, self._held
        assert peer is not None
        while held and not self.is_forgotten:
            if not self._network.reaches(self.machine, peer.machine, peer.port):
                self._network.hold(self)
                return
            self._deliver(held.popleft())

    def _deliver(self, data: bytes) -> None:
        peer = self.peer
        assert peer is not None
        self._world.note(self.port, peer.port, crc32(data))
        if peer.is_gone:
            if data and self._network.reaches(peer.machine, self.machine, self.port):
                self._world.after(self._network.latency_s(peer.machine, self.machine), self.reset)
            return
        peer._inbox.append(data)
        peer._read_soon()

    # --- reading ---

    def _read_soon(self) -> None:
        if not self._will_read and self._is_reading and self._protocol is not None:
            self._will_read = True
            self.process.loop.call_soon(self._read)

    def _read(self) -> None:
        self._will_read = False
        if not self._is_reading or self._protocol is None or not self._inbox:
            return
        inbox = self._inbox
        if inbox[0] == _END:
            inbox.clear()
            if not self._protocol.eof_received():
                self.close()
            return
        data = inbox.popleft()
        while inbox and inbox[0] != _END:
            data += inbox.popleft()
        buffer = self._protocol.get_buffer(-1) if isinstance(self._protocol, asyncio.BufferedProtocol) else None
        if buffer is not None and len(data) > len(buffer):
            inbox.appendleft(data[len(buffer) :])
            data = data[: len(buffer)]
        if inbox:
            self._read_soon()
        assert self.peer is not None
        self.peer._on_read(len(data))
        if self._is_closing:
            return
        if buffer is None:
            self._protocol.data_received(data)
        else:
            buffer[: len(data)] = data
            self._protocol.buffer_updated(len(data))

    def _on_read(self, size: int) -> None:
        self._under_way_bytes -= size
        if (cpu := self.peer.machine.cpu) is not None:
            cpu.receive(size)
        if self.is_gone or self.process.is_dead:
            return
        left = self.get_write_buffer_size()
        if self._is_writing_paused and left <= self._low:
            self._is_writing_paused = False
            self.process.loop.call_soon(self._resume_writing)
        if self._is_closing and not left:
            self._close_socket(None)

    def _resume_writing(self) -> None:
        if self._protocol is not None and not self._is_writing_paused:
            self._protocol.resume_writing()
