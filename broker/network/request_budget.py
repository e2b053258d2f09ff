"""The memory for the requests of all connections (`queued.max.request.bytes`, KIP-72).

A connection reserves the size of a frame before it reads the body, and holds it until the request is answered. Without
a reservation, the body stays in the socket. Frames of similar size share a lane, which serves them in order:

| a frame | is read if |
|---|---|
| of up to `FREE_BYTES_MAX`, on an idle connection | always |
| on an idle connection | it fits into the budget or into its lane's guarantee, or its lane is empty |
| behind unanswered requests | it leaves a quarter of the budget or of that guarantee to idle connections |
| of another node | it fits into `NODE_BYTES_MAX`, which clients cannot use |

Clients have four lanes, and each is guaranteed an eighth of the budget. So no frame waits for a much larger one, and
one that exceeds the whole budget is served, too.

The read that reveals the size of a frame also has a part of its body, or several whole frames. When such bytes add up,
all connections change to short reads.

While others need the memory, a slow sender loses its reservation. It keeps what has arrived, and queues again with its
next bytes. A client that does nothing for `STALLED_CHECKS_MAX` checks is disconnected only if others gain by that: it
holds a part of the budget, or such clients fill half of the memory for slow senders.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections import deque
from dataclasses import dataclass, field
from typing import Protocol

# Each connection may hold this much of its requests without a reservation. It is also the length of a short read.
FREE_BYTES_MAX = 16 * 1024
# The event loop reads at most this much at once.
READ_BYTES_MAX = 256 * 1024
# The largest frame of each lane but the last.
LANE_FRAME_BYTES_MAX = (READ_BYTES_MAX, 2 * 1024 * 1024, 16 * 1024 * 1024)
# The size of Python's objects for one unanswered request.
OVERHEAD_BYTES = 512
# Far more than nodes send. It only stops a client that poses as a node on a listener without authentication.
NODE_BYTES_MAX = 512 * 1024 * 1024
# Checks are counted instead of time, so that a pause of this node is not blamed on its clients.
CHECK_PERIOD_S = 0.25
STALLED_CHECKS_MAX = 24
# A sender is slow if less than this arrives between two checks, and less than its frame still lacks.
SLOW_BYTES_MAX = 256 * 1024
# The TLS buffers of this many connections take as much memory as one socket that has grown.
TLS_CONNECTIONS_PER_SOCKET = 4


class Reader(Protocol):
    """The receiving side of a connection. `FrameReader` implements it."""

    # What has arrived of an incomplete frame.
    received_bytes: int

    def is_node(self) -> bool: ...

    def reservation_changed(self) -> None:
        """Called when the budget has granted or withdrawn a reservation."""

    def shorten_reads(self) -> None: ...

    def client_progress(self) -> object:
        """A value that changes when the client sends or reads. None unless the connection waits for its client."""

    def drop_stalled(self) -> None: ...


@dataclass(slots=True, eq=False)
class _Lane:
    held_bytes: int = 0
    queue: dict[Account, None] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class Account:
    """What one connection holds or waits for. Only `RequestBudget` changes it."""

    reader: Reader
    # Received requests: (`request_count` after them, their lane, their size).
    charges: deque[tuple[int, _Lane, int]] = field(default_factory=deque)
    request_count: int = 0
    # The size of the incomplete frame, and the lane in which it has a reservation or waits for one.
    frame_bytes: int = 0
    reserved_in: _Lane | None = None
    queued_in: _Lane | None = None
    # What has arrived of that frame, while it has no reservation.
    unreserved_bytes: int = 0
    # What the last check found. `checked_bytes` is None if the reservation is newer.
    checked_bytes: int | None = None
    progress: object = None
    stalled_checks: int = 0

    @property
    def holds_much(self) -> bool:
        """Whether the connection holds more memory than each may have."""
        if self.reserved_in or self.unreserved_bytes:
            return True
        return bool(self.charges) and sum([size_bytes for _, _, size_bytes in self.charges]) >= FREE_BYTES_MAX


class RequestBudget:
    """Decides which connections may read. With the defaults, it suits a listener for nodes.

    `slow_bytes_max` limits what slow senders keep without a reservation.
    `growing_sockets_max` limits the connections with large frames whose socket buffers the kernel may enlarge."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        bytes_max: int = NODE_BYTES_MAX,
        *,
        slow_bytes_max: int = 0,
        growing_sockets_max: int | None = None,
    ) -> None:
        self._loop = loop
        self._bytes_max = bytes_max
        self.pipelined_bytes_max = 3 * bytes_max // 4
        self._guaranteed_bytes = bytes_max // 8
        self._slow_bytes_max = slow_bytes_max
        self._growing_sockets_max = growing_sockets_max
        self._growing_sockets: set[Account] = set()
        self._node_lane = _Lane()
        self._lanes = [*(_Lane() for _ in range(len(LANE_FRAME_BYTES_MAX) + 1)), self._node_lane]
        self._accounts: dict[Account, None] = {}
        self.held_bytes = 0
        self.queued_count = 0
        # The sum of all `Account.unreserved_bytes`, and the part of it that first reads can explain.
        self._unreserved_bytes = self._read_ahead_bytes = 0
        self.demands_short_reads = False
        # All connections share it, because they copy its contents at once.
        self.short_read_buffer = memoryview(bytearray(FREE_BYTES_MAX))
        self._will_grant = self._will_check = False

    def join(self, account: Account) -> None:
        self._accounts[account] = None

    def leave(self, account: Account) -> None:
        self._accounts.pop(account, None)
        self._growing_sockets.discard(account)
        self.end_frame(account)
        self.release(account, 0)

    @property
    def has_many_connections(self) -> bool:
        """Whether the memory is too small for further connections with full-size TLS buffers."""
        sockets_max = self._growing_sockets_max
        return sockets_max is not None and len(self._accounts) > sockets_max * TLS_CONNECTIONS_PER_SOCKET

    def lets_socket_grow(self, account: Account) -> bool:
        """Whether the socket may buffer megabytes while it waits. A control group counts them, too. Ask once."""
        if self._growing_sockets_max is not None and len(self._growing_sockets) >= self._growing_sockets_max:
            return account.reader.is_node()
        self._growing_sockets.add(account)
        return True

    # --- incomplete frames -------------------------------------------------------------------------------------

    def reserve(self, account: Account, frame_bytes: int) -> None:
        """Reserve a frame, or queue it until `reservation_changed`."""
        account.frame_bytes, lane = frame_bytes, self._lanes[bisect_left(LANE_FRAME_BYTES_MAX, frame_bytes)]
        if (lane.queue or not self._fits(lane, frame_bytes)) and account.reader.is_node():
            lane = self._node_lane
        if not lane.queue and self._fits(lane, frame_bytes):
            self._grant(account, lane)
            return
        account.queued_in, lane.queue[account] = lane, None
        self.queued_count += 1
        self._check_later()

    def may_pipeline(self, account: Account, frame_bytes: int = 0) -> bool:
        """Whether a connection with unanswered requests may read on."""
        lane = self._lanes[bisect_left(LANE_FRAME_BYTES_MAX, frame_bytes)]
        if not lane.queue and (
            self.held_bytes + frame_bytes <= self.pipelined_bytes_max
            or 4 * (lane.held_bytes + frame_bytes) <= 3 * self._guaranteed_bytes
        ):
            return True
        self._check_later()
        return self.held_bytes < self._bytes_max + NODE_BYTES_MAX and account.reader.is_node()

    def keep_unreserved(self, account: Account) -> None:
        """Count what has arrived of a frame that has no reservation."""
        self._set_unreserved(account, account.reader.received_bytes)
        self._limit_reads()

    def end_frame(self, account: Account) -> None:
        """Give up the reservation, or the place in the queue."""
        if account.reserved_in is not None:
            account.reserved_in.held_bytes -= account.frame_bytes
            self.held_bytes -= account.frame_bytes
            account.reserved_in = None
        else:
            self._leave_queue(account)
            self._set_unreserved(account, 0)
        if self.queued_count:
            self._grant_soon()

    def _fits(self, lane: _Lane, frame_bytes: int) -> bool:
        guaranteed_bytes = NODE_BYTES_MAX if lane is self._node_lane else self._guaranteed_bytes
        return (
            self.held_bytes + frame_bytes <= self._bytes_max
            or lane.held_bytes + frame_bytes <= guaranteed_bytes
            or lane.held_bytes < FREE_BYTES_MAX
        )

    def _grant(self, account: Account, lane: _Lane) -> None:
        account.reserved_in, account.checked_bytes, account.progress = lane, None, None
        lane.held_bytes += account.frame_bytes
        self.held_bytes += account.frame_bytes
        if account.unreserved_bytes:
            self._set_unreserved(account, 0)

    def _leave_queue(self, account: Account) -> None:
        if account.queued_in is not None:
            del account.queued_in.queue[account]
            account.queued_in = None
            self.queued_count -= 1

    def _set_unreserved(self, account: Account, size_bytes: int) -> None:
        self._unreserved_bytes += size_bytes - account.unreserved_bytes
        self._read_ahead_bytes += min(size_bytes, READ_BYTES_MAX) - min(account.unreserved_bytes, READ_BYTES_MAX)
        account.unreserved_bytes = size_bytes

    def _grant_soon(self) -> None:
        # Not at once: a frame that has just ended is about to be charged as a request.
        if not self._will_grant:
            self._will_grant = True
            self._loop.call_soon(self._grant_queued)

    def _grant_queued(self) -> None:
        self._will_grant = False
        for lane in self._lanes:
            while lane.queue and self._fits(lane, (first := next(iter(lane.queue))).frame_bytes):
                self._leave_queue(first)
                self._grant(first, lane)
                first.reader.reservation_changed()

    # --- received requests -------------------------------------------------------------------------------------

    def charge(self, account: Account, request_count: int, size_bytes: int, first_bytes: int) -> None:
        """Count requests that one read has completed. They stay in the lane of the first, which has `first_bytes`."""
        lane = self._lanes[bisect_left(LANE_FRAME_BYTES_MAX, first_bytes)]
        size_bytes += request_count * OVERHEAD_BYTES
        lane.held_bytes += size_bytes
        self.held_bytes += size_bytes
        account.request_count += request_count
        account.charges.append((account.request_count, lane, size_bytes))
        if self.held_bytes > self._bytes_max:
            self._limit_reads()

    def release(self, account: Account, unanswered_count: int) -> None:
        """Release all requests of a connection but the last `unanswered_count`."""
        charges, answered_count = account.charges, account.request_count - unanswered_count
        while charges and charges[0][0] <= answered_count:
            _, lane, size_bytes = charges.popleft()
            lane.held_bytes -= size_bytes
            self.held_bytes -= size_bytes
        if self.queued_count:
            self._grant_soon()

    # --- while memory is short ---------------------------------------------------------------------------------

    def _has_read_too_much(self) -> bool:
        excess_bytes = min(self.held_bytes - self._bytes_max, self._lanes[0].held_bytes)
        return self._read_ahead_bytes + max(0, excess_bytes) > self._guaranteed_bytes

    def _limit_reads(self) -> None:
        if not self.demands_short_reads and self._has_read_too_much():
            self.demands_short_reads = True
            self._check_later()
            for account in list(self._accounts):
                account.reader.shorten_reads()

    def _check_later(self) -> None:
        if not self._will_check:
            self._will_check = True
            self._loop.call_later(CHECK_PERIOD_S, self._check_periodically)

    def _check_periodically(self) -> None:
        self._will_check = False
        self.check()
        if self.queued_count or self.demands_short_reads:
            self._check_later()

    def check(self) -> None:
        """Take memory back from slow and stalled clients."""
        self.demands_short_reads &= self._has_read_too_much()
        silent_bytes = 0
        for account in [each for each in self._accounts if each.holds_much]:
            progress = account.reader.client_progress()
            is_stalled = progress is not None and progress == account.progress
            account.progress, account.stalled_checks = progress, account.stalled_checks + 1 if is_stalled else 0
            if account.stalled_checks >= STALLED_CHECKS_MAX and self.queued_count:
                kept_bytes = silent_bytes + account.unreserved_bytes
                if account.reserved_in or account.charges or 2 * kept_bytes > self._slow_bytes_max:
                    account.reader.drop_stalled()
                else:
                    silent_bytes = kept_bytes
            elif account.reserved_in is not None:
                self._withdraw_if_slow(account)

    def _withdraw_if_slow(self, account: Account) -> None:
        received_bytes = account.reader.received_bytes
        checked_bytes, account.checked_bytes = account.checked_bytes, received_bytes
        if (
            checked_bytes is not None
            and received_bytes - checked_bytes < min(SLOW_BYTES_MAX, account.frame_bytes - received_bytes)
            and self._unreserved_bytes + received_bytes <= self._slow_bytes_max
        ):
            self.end_frame(account)
            account.reader.reservation_changed()
            self.keep_unreserved(account)
