"""How much memory a node may use, and how it divides that.

The limit is that of the control group: `docker run --memory`, `limits.memory` in Kubernetes, or `MemoryMax` and
`MemoryHigh` of systemd.

A process keeps `IDLE_BYTES`, and divides the rest into equal shares. With 256 MiB, each of these uses gets 32 MiB:

| use | without a limit |
|---|---|
| requests of clients (`queued.max.request.bytes`) | 64 MiB |
| incomplete requests of slow senders | 128 MiB |
| fetch responses that are sent from memory, as with TLS | 4 MiB for each consumer |
| freed memory that the allocator keeps | 64 MiB |
| compaction's map of keys (`log.cleaner.dedupe.buffer.size`) | 128 MiB |
| the kernel's socket buffers, which grow for busy clients | what the kernel allows |

Tiered storage adds two shares. The schema registry, the admin port and telemetry add one each. With all of them, each
of the eleven shares has 17 MiB.

Mirrors, and the records that wait for their sync with `flush=interval`, each take up to one share's size in addition.
No share covers a schema that is being parsed, unread HTTP responses, seed files, or decompressed batches and metrics.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from millstream.broker.platform.control_groups import group_directories

_MIB = 1024 * 1024
# What an idle node takes, with its caches.
IDLE_BYTES = 64 * _MIB
# The rest has a share each for requests, slow senders, responses, sockets, compaction, and freed memory that is kept.
SHARE_COUNT = 6
SHARE_BYTES_MIN = 4 * _MIB
# More would not keep the disk busier, but only make requests wait longer.
REQUEST_BYTES_MAX = 64 * _MIB
SLOW_SENDER_BYTES_MAX = 128 * _MIB
# What the kernel typically buffers for a fast producer that has to wait.
GROWN_SOCKET_BYTES = 2 * _MIB

# Without a limit, cgroup v2 says `max`, and v1 has a number near 2**63.
_UNLIMITED_BYTES_MIN = 2**60


@dataclass(frozen=True, slots=True)
class MemoryShares:
    """Divides `limit_bytes`, the memory of one node. None means that there is no limit.

    `extension_shares` is the number of further shares, for the extensions that are on."""

    limit_bytes: int | None = None
    extension_shares: int = 0

    @classmethod
    def of_process(cls, process_count: int = 1, root: Path = Path("/")) -> MemoryShares:
        """The shares of one of `process_count` nodes in the control group of this process."""
        limit_bytes = min(_limits(root), default=_UNLIMITED_BYTES_MIN)
        return cls(limit_bytes // process_count if limit_bytes < _UNLIMITED_BYTES_MIN else None)

    @property
    def usable_bytes(self) -> int:
        """All memory beyond that of an idle node. Without a limit, the machine's memory counts."""
        machine_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        return min(self.limit_bytes or machine_bytes, machine_bytes) - IDLE_BYTES

    @property
    def share_bytes(self) -> int | None:
        """What one use of memory gets at most."""
        if self.limit_bytes is None:
            return None
        return max(SHARE_BYTES_MIN, (self.limit_bytes - IDLE_BYTES) // (SHARE_COUNT + self.extension_shares))

    def share(self, wanted_bytes: int, part: float = 1) -> int:
        """The size of a buffer that gets this part of a share."""
        return wanted_bytes if self.share_bytes is None else min(wanted_bytes, int(self.share_bytes * part))

    def request_bytes(self, configured_bytes: int) -> int:
        """The budget for requests. `configured_bytes` is queued.max.request.bytes."""
        return configured_bytes if configured_bytes > 0 else self.share(REQUEST_BYTES_MAX)

    @property
    def slow_sender_bytes(self) -> int:
        return self.share(SLOW_SENDER_BYTES_MAX)

    @property
    def growing_sockets(self) -> int | None:
        return None if self.share_bytes is None else self.share_bytes // GROWN_SOCKET_BYTES


UNLIMITED = MemoryShares()


def _limits(root: Path) -> Iterator[int]:
    for group in group_directories("memory", root):
        for name in ("memory.max", "memory.high", "memory.limit_in_bytes"):
            with suppress(OSError, ValueError):
                yield int((group / name).read_text())
        # cgroup v1 also reports the limit of groups that a container cannot see.
        with suppress(OSError, ValueError):
            words = (group / "memory.stat").read_text().split()
            yield int(words[words.index("hierarchical_memory_limit") + 1])
