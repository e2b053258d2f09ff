"""Replication throttle: limits the bytes per second of replicas that are catching up (Kafka's ReplicationQuotaManager).

An operator names replicas in topic configs and sets a rate in broker configs, so that a reassignment does not slow down
clients. Only replicas that are not in sync are throttled, because producers wait for in-sync replicas. The bytes of all
named replicas count, in sync or not. A partition learns whether it is named when its config changes.

The rate is the average over the last `replication.quota.window.num` windows of `replication.quota.window.size.seconds`.
It is checked before records are read, so one fetch may exceed it. Fetches then pause until the average is low enough.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from millstream.broker.config import BrokerConfig
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.platform.clock import Clock

UNLIMITED = 2**63 - 1
# Pause of a throttled fetch: long enough to avoid a busy loop, short enough to reach the rate.
PAUSE_S_MIN, PAUSE_S_MAX = 0.02, 1.0


class Rate:
    """Average bytes per second. The oldest sample began at most `samples_max` windows ago."""

    def __init__(self, samples_max: int, window_ms: int) -> None:
        self._samples_max = samples_max
        self._window_ms = window_ms
        # (start time, bytes) of each sample.
        self._samples: deque[tuple[int, int]] = deque()
        self._total = 0

    def record(self, size_bytes: int, now_ms: int) -> None:
        self._forget_old(now_ms)
        self._total += size_bytes
        if self._samples and now_ms - self._samples[-1][0] < self._window_ms:
            began_ms, so_far = self._samples.pop()
            self._samples.append((began_ms, so_far + size_bytes))
        else:
            self._samples.append((now_ms, size_bytes))

    def bytes_per_second(self, now_ms: int) -> float:
        self._forget_old(now_ms)
        return self._total * 1000 / self._elapsed_ms(now_ms)

    def ms_until_at_most(self, bytes_per_second: int, now_ms: int) -> int:
        """Return the ms until the average has fallen to `bytes_per_second`, if nothing more is recorded."""
        self._forget_old(now_ms)
        if not self._samples or not bytes_per_second:
            return self._window_ms
        return -(-self._total * 1000 // bytes_per_second) - self._elapsed_ms(now_ms)

    def _elapsed_ms(self, now_ms: int) -> int:
        # At least one window: over a shorter time, the first fetch alone would exceed any rate.
        return max(now_ms - self._samples[0][0], self._window_ms) if self._samples else self._window_ms

    def _forget_old(self, now_ms: int) -> None:
        while self._samples and now_ms - self._samples[0][0] >= self._samples_max * self._window_ms:
            self._total -= self._samples.popleft()[1]


# Returns the rate of one throttle.
ThrottleSettings = Callable[[BrokerConfig], int]
LEADER: ThrottleSettings = lambda config: config.leader_replication_throttled_rate  # noqa: E731
FOLLOWER: ThrottleSettings = lambda config: config.follower_replication_throttled_rate  # noqa: E731


class ReplicationThrottle:
    """Limits the replication rate in one direction: what this broker sends as a leader, or fetches as a follower.

    `started` is the broker's config at startup. `config` is read at every check, so changes apply immediately.
    """

    def __init__(
        self,
        settings: ThrottleSettings,
        started: BrokerConfig,
        *,
        config: Callable[[], BrokerConfig],
        publisher: MetadataPublisher,
        clock: Clock,
    ) -> None:
        self._rate_of = settings
        self._node_id = started.node_id
        self._config = config
        self._publisher = publisher
        self._clock = clock
        self._measured = Rate(
            started.replication_quota_window_num, started.replication_quota_window_size_seconds * 1000
        )

    def is_in_sync(self, topic: str, partition: int) -> bool:
        """Whether this broker's replica is in sync, according to its image."""
        found = self._publisher.image.partition(topic, partition)
        return found is not None and self._node_id in found.isr

    @property
    def is_exceeded(self) -> bool:
        rate = self._rate_of(self._config())
        return rate < UNLIMITED and self._measured.bytes_per_second(self._clock.monotonic_ms()) > rate

    def record(self, size_bytes: int) -> None:
        """Count bytes that were sent or fetched for a replica to which this throttle applies."""
        self._measured.record(size_bytes, self._clock.monotonic_ms())

    @property
    def pause_s(self) -> float:
        """How long to pause throttled fetches."""
        rate = self._rate_of(self._config())
        wait_s = self._measured.ms_until_at_most(rate, self._clock.monotonic_ms()) / 1000
        return min(max(wait_s, PAUSE_S_MIN), PAUSE_S_MAX)
