"""Quotas of clients: to whom a quota applies, how usage is measured, and how long a client is throttled.

| level | the quota is set for | and shared by |
|---|---|---|
| 1 | this user with this client id | its connections |
| 2 | this user, default client id | the connections with the same client id |
| 3 | this user | all connections of the user |
| 4 | default user with this client id | the connections of the same user |
| 5 | default user, default client id | the connections of the same user with the same client id |
| 6 | default user | all connections of the same user |
| 7 | this client id | all connections with it, of any user |
| 8 | default client id | all connections with the same client id |

Only the first level with a quota counts, also if a later one is lower. Each key has its own search. Quotas of IP
addresses are separate from these levels.

Everything here is pure: callers pass the time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from enum import StrEnum
from math import inf

import msgspec

# The name that stands for the default user, client id or IP address of a quota. Kafka's protocol uses null.
DEFAULT = ""

# Kafka's `quota.window.num` and `quota.window.size.seconds`: ten complete samples, and the current one.
SAMPLES = 11
SAMPLE_MS = 1000
WINDOW_S = SAMPLES - 1
# The longest throttle time. Only usage of hundreds of times the quota reaches it.
THROTTLE_MS_MAX = 3_600_000


class QuotaKey(StrEnum):
    """What a quota limits, with Kafka's names."""

    PRODUCER_BYTE_RATE = "producer_byte_rate"
    CONSUMER_BYTE_RATE = "consumer_byte_rate"
    REQUEST_PERCENTAGE = "request_percentage"
    CONTROLLER_MUTATION_RATE = "controller_mutation_rate"
    CONNECTION_CREATION_RATE = "connection_creation_rate"


CLIENT_KEYS = frozenset(QuotaKey) - {QuotaKey.CONNECTION_CREATION_RATE}
IP_KEYS = frozenset([QuotaKey.CONNECTION_CREATION_RATE])
# The quotas whose values may be fractions. All others must be whole numbers.
FRACTIONAL_KEYS = frozenset([QuotaKey.REQUEST_PERCENTAGE, QuotaKey.CONTROLLER_MUTATION_RATE])


class QuotaEntity(msgspec.Struct, frozen=True, array_like=True):
    """To whom a quota applies: a user, a client id or both, or an IP address. None if that part is not named."""

    user: str | None = None
    client_id: str | None = None
    ip: str | None = None


Quotas = Mapping[QuotaEntity, Mapping[str, float]]
# The (user, client id) whose connections share one quota. None means any user, or any client id.
Payer = tuple[str | None, str | None]


def find_quota(quotas: Quotas, key: QuotaKey, user: str, client_id: str) -> tuple[float, Payer] | None:
    """The quota that applies to this client, and whose usage counts for it. None if there is none."""
    for entity, payer in (
        (QuotaEntity(user, client_id), (user, client_id)),
        (QuotaEntity(user, DEFAULT), (user, client_id)),
        (QuotaEntity(user), (user, None)),
        (QuotaEntity(DEFAULT, client_id), (user, client_id)),
        (QuotaEntity(DEFAULT, DEFAULT), (user, client_id)),
        (QuotaEntity(DEFAULT), (user, None)),
        (QuotaEntity(None, client_id), (None, client_id)),
        (QuotaEntity(None, DEFAULT), (None, client_id)),
    ):
        limit = quotas.get(entity, {}).get(key)
        if limit is not None:
            return limit, payer
    return None


def find_ip_quota(quotas: Quotas, ip: str) -> float | None:
    """The number of new connections per second for this address."""
    for name in (ip, DEFAULT):
        limit = quotas.get(QuotaEntity(ip=name), {}).get(QuotaKey.CONNECTION_CREATION_RATE)
        if limit is not None:
            return limit
    return None


class RateMeter:
    """The average of a rate, as Kafka measures it: over the last ten seconds, and the part of the current one."""

    __slots__ = ("_samples", "_total")

    def __init__(self) -> None:
        # (start, amount) of each sample.
        self._samples: deque[tuple[int, float]] = deque()
        self._total = 0.0

    def record(self, amount: float, now_ms: int) -> None:
        """Add usage. A negative amount takes back what was recorded at the same time."""
        self._forget_old(now_ms)
        start_ms = now_ms
        if self._samples:
            latest_ms, so_far = self._samples[-1]
            start_ms = now_ms - (now_ms - latest_ms) % SAMPLE_MS
            if start_ms == latest_ms:
                self._samples.pop()
                amount += so_far
                self._total -= so_far
        self._samples.append((start_ms, amount))
        self._total += amount

    def throttle_ms(self, limit: float, now_ms: int) -> int:
        """How long nothing must be recorded until the average is `limit` per second again. 0 if it is not exceeded."""
        self._forget_old(now_ms)
        if not self._samples:
            return 0
        window_ms = now_ms - self._samples[0][0]
        # Average over at least WINDOW_S seconds. Over a shorter time, a client's first request could exceed any quota.
        window_ms += max(WINDOW_S - window_ms // SAMPLE_MS, 0) * SAMPLE_MS
        return round(min(max(self._total * 1000 / limit - window_ms, 0), THROTTLE_MS_MAX))

    def is_idle(self, now_ms: int) -> bool:
        """Whether nothing was recorded in the whole window."""
        self._forget_old(now_ms)
        return not self._samples

    def _forget_old(self, now_ms: int) -> None:
        while self._samples and now_ms - self._samples[0][0] >= SAMPLES * SAMPLE_MS:
            self._total -= self._samples.popleft()[1]


class TokenBucket:
    """Allows bursts (KIP-599). It fills by `rate` tokens per second, up to `SAMPLES` seconds' worth.

    It may fall below zero: a request is accepted as a whole, and the next one waits."""

    __slots__ = ("_tokens", "_updated_ms")

    def __init__(self) -> None:
        self._tokens = inf  # The bucket starts full: `_fill` lowers this to its capacity.
        self._updated_ms = 0

    def take(self, tokens: float, rate: float, now_ms: int) -> None:
        self._fill(rate, now_ms)
        self._tokens -= tokens

    def throttle_ms(self, rate: float, now_ms: int) -> int:
        """How long until the bucket is no longer below zero."""
        self._fill(rate, now_ms)
        return round(min(max(-self._tokens * 1000 / rate, 0), THROTTLE_MS_MAX))

    def is_idle(self, rate: float, now_ms: int) -> bool:
        """Whether the bucket is full, as a new one would be."""
        self._fill(rate, now_ms)
        return self._tokens >= rate * SAMPLES

    def _fill(self, rate: float, now_ms: int) -> None:
        elapsed_s = (now_ms - self._updated_ms) / 1000
        self._tokens = min(self._tokens + rate * elapsed_s, rate * SAMPLES)
        self._updated_ms = now_ms
