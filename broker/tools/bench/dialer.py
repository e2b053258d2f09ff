"""Opens connections in the background, so that an I/O loop never waits for TCP, TLS or a login."""

from __future__ import annotations

import socket
import threading
from collections import Counter, deque
from queue import SimpleQueue
from typing import Generic, TypeVar

from millstream.broker.client.connection import Address
from millstream.broker.client.errors import ClientError
from millstream.broker.tools.bench.cluster import Connect
from millstream.protocol import KafkaError, ProtocolError

# Short, because the partitions may get another leader meanwhile.
_CONNECT_TIMEOUT_S = 1.0

Owner = TypeVar("Owner")


class Dialer(Generic[Owner]):
    """Has a thread for each broker, so that one which hangs delays no other. An owner dials once at a time."""

    def __init__(self, connect: Connect) -> None:
        self._connect = connect
        self._queues: dict[Address, SimpleQueue[Owner | None]] = {}
        self._threads: list[threading.Thread] = []
        self._finished: deque[tuple[Owner, Address, socket.socket | None]] = deque()
        self._is_closed = False
        self.attempts: Counter[Address] = Counter()  # those that `take` has not returned yet

    def dial(self, owner: Owner, address: Address) -> None:
        is_first = address not in self._queues
        self._queues.setdefault(address, SimpleQueue()).put(owner)
        self.attempts[address] += 1
        if is_first:
            self._threads.append(threading.Thread(target=self._run, args=(address,), name="bench-dialer", daemon=True))
            self._threads[-1].start()

    def take(self) -> tuple[Owner, Address, socket.socket | None] | None:
        """A finished attempt, if there is one. Its socket is None if it has failed."""
        if not self._finished:
            return None
        owner, address, connected = self._finished.popleft()
        self.attempts[address] -= 1
        return owner, address, connected

    def close(self) -> None:
        self._is_closed = True
        for queue in self._queues.values():
            queue.put(None)
        for thread in self._threads:
            thread.join()
        for _, _, connected in self._finished:
            if connected is not None:
                connected.close()

    def _run(self, address: Address) -> None:
        queue = self._queues[address]
        while not self._is_closed and (owner := queue.get()) is not None:
            try:
                self._finished.append((owner, address, self._connect(address, _CONNECT_TIMEOUT_S)))
            except (ClientError, KafkaError, ProtocolError, OSError):
                # The queued attempts fail too, instead of waiting for one timeout each.
                failed = [owner, *[queue.get() for _ in range(queue.qsize())]]
                self._finished += [(each, address, None) for each in failed if each is not None]
