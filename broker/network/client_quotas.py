"""Enforces the quotas of clients on this node (broker/security/quotas.py has the rules).

A client that exceeds a quota is still served, and the response names the throttle time. Its connection is muted for
that time (KIP-219). Nothing is refused or lost.

A request must count before the next one of its connection starts. Produce requests and offset commits overlap, so they
mute the connection when they are admitted. For all other requests, the response is early enough.

Usage is counted on each node for itself. Requests of other nodes are exempt.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf

from millstream.broker.network.login_settings import NodeUsers
from millstream.broker.network.request import Session
from millstream.broker.platform.clock import Clock
from millstream.broker.security import (
    CLIENT_KEYS,
    CLUSTER_NAME,
    WINDOW_S,
    Authorizer,
    Operation,
    Payer,
    QuotaKey,
    Quotas,
    RateMeter,
    Resource,
    TokenBucket,
    find_ip_quota,
    find_quota,
)

# The most usage meters that are kept, because clients can invent any number of client ids. At the limit, meters are
# dropped, and the recent usage of their clients is forgotten.
METERS_MAX = 10_000
# The longest throttle time for the `request_percentage` quota and for connection rate quotas, as in Kafka.
SHORT_THROTTLE_MS_MAX = 1000
_PERCENT_PER_NS = 100 / 1e9


@dataclass(frozen=True, slots=True)
class _Limit:
    """A quota that applies to a client: the allowed rate, and the meter of all clients that share this quota."""

    key: QuotaKey
    rate: float
    meter: RateMeter

    def throttle_ms(self, session: Session, now_ms: int) -> int:
        throttle_ms = self.meter.throttle_ms(self.rate, now_ms)
        if throttle_ms:
            session.activity.quotas[self.key] = self.rate
        return throttle_ms


class ClientQuotas:
    """Measures the usage of clients, and computes their throttle times.

    Without quotas, `are_set` and `limit_time` are False, and requests are not counted."""

    def __init__(
        self,
        clock: Clock,
        *,
        authorizer: Authorizer | None = None,
        node_users: NodeUsers | None = None,
        node_listener: str | None = None,
        working_ns: Callable[[], int] = time.perf_counter_ns,
    ) -> None:
        """Begin without any quotas.

        `node_listener` is the listener to which other nodes connect. Without an authorizer, `node_users` identifies
        these nodes.

        `working_ns` is a monotonic clock that advances while handlers run."""
        # Whether any user or client id has a quota.
        self.are_set = False
        # Whether any user or client id has a `request_percentage` quota, so that handlers must be timed.
        self.limit_time = False
        self.working_ns = working_ns
        self._clock = clock
        self._authorizer = authorizer
        self._node_users = node_users
        self._node_listener = node_listener
        self._quotas: Quotas = {}
        # A cache of each client's quota, by kind of quota, principal and client id. It is cleared when quotas change,
        # while the measured usage in `_meters` is kept.
        self._limits: dict[tuple[QuotaKey, str, str], _Limit | None] = {}
        self._meters: dict[tuple[QuotaKey, Payer], _Limit] = {}
        self._buckets: dict[Payer, TokenBucket] = {}
        self._subscribers: list[Callable[[Callable[[Session], bool]], None]] = []

    def subscribe(self, on_change: Callable[[Callable[[Session], bool]], None]) -> None:
        """After each change, `on_change` gets a function that says whether a client has other quotas now."""
        self._subscribers.append(on_change)

    def update(self, quotas: Quotas) -> None:
        """Apply the quotas of a metadata image, also to clients that are throttled already."""
        if quotas is self._quotas:
            return
        former, self._quotas = self._quotas, quotas
        self._limits.clear()
        self.are_set = any(entity.ip is None for entity in quotas)
        self.limit_time = any(QuotaKey.REQUEST_PERCENTAGE in values for values in quotas.values())
        for on_change in self._subscribers:
            on_change(partial(self._differs, former))

    def _differs(self, former: Quotas, session: Session) -> bool:
        user = session.principal.partition(":")[2]
        return any(find_quota(former, key, user, session.client_id) != self._find(session, key) for key in CLIENT_KEYS)

    def response_throttle_ms(self, session: Session, response: object) -> int:
        """For how long the client of a complete response is throttled.

        The result is never below a throttle time that the response already has. A fetch response gets such a time
        before it is encoded. A response to a topic change gets it from the controller."""
        if self.is_node(session):
            return 0
        return max(getattr(response, "throttle_time_ms", 0), self.time_throttle_ms(session))

    # --- produce requests --------------------------------------------------------------------------------------

    def produce_throttle_ms(self, session: Session, request_bytes: int) -> int:
        """Count the bytes of a produce request that is being admitted, and return the throttle time."""
        return 0 if self.is_node(session) else self._record(session, QuotaKey.PRODUCER_BYTE_RATE, request_bytes)

    def produce_rate(self, session: Session) -> float:
        """The bytes per second that the client may produce. Infinite without such a quota."""
        is_exempt = not self.are_set or self.is_node(session)
        limit = None if is_exempt else self._limit(session, QuotaKey.PRODUCER_BYTE_RATE)
        return inf if limit is None else limit.rate

    # --- fetches -----------------------------------------------------------------------------------------------

    def fetch_bytes_max(self, session: Session, bytes_max: int) -> int:
        """Return `bytes_max`, lowered to the bytes that the client's fetch quota allows in one window.

        A larger response would exceed the quota even after a long pause."""
        limit = None if self.is_node(session) else self._limit(session, QuotaKey.CONSUMER_BYTE_RATE)
        return bytes_max if limit is None else min(bytes_max, int(limit.rate * WINDOW_S))

    def fetch_throttle_ms(self, session: Session, response_bytes: int) -> int:
        """Count the bytes of a fetch response for the client's quota, and return the throttle time.

        If the client is throttled, the bytes are not counted, and the caller must not send the records."""
        if self.is_node(session):
            return 0
        limit = self._limit(session, QuotaKey.CONSUMER_BYTE_RATE)
        throttle_ms = self.time_throttle_ms(session)
        if limit is None or not response_bytes:
            return throttle_ms
        now_ms = self._clock.monotonic_ms()
        # A single batch may be larger than `fetch_bytes_max`. It is sent if nothing else was sent in the window.
        is_first = limit.meter.is_idle(now_ms)
        limit.meter.record(response_bytes, now_ms)
        if not is_first:
            throttle_ms = max(throttle_ms, limit.throttle_ms(session, now_ms))
        if throttle_ms:
            limit.meter.record(-response_bytes, now_ms)
        return throttle_ms

    def shared_records_throttle_ms(self, session: Session, response_bytes: int) -> int:
        """Count the bytes of a share fetch for the client's quota, and return the throttle time.

        The records are sent even if the quota is exceeded, because the member has already acquired them."""
        return 0 if self.is_node(session) else self._record(session, QuotaKey.CONSUMER_BYTE_RATE, response_bytes)

    # --- the time of handlers ----------------------------------------------------------------------------------

    def record_time(self, session: Session, began_ns: int) -> None:
        """Count the time that a handler worked for this session since `began_ns`.

        A quota of 100 % is all the time of the event loop."""
        limit = None if self.is_node(session) else self._limit(session, QuotaKey.REQUEST_PERCENTAGE)
        if limit is not None:
            limit.meter.record((self.working_ns() - began_ns) * _PERCENT_PER_NS, self._clock.monotonic_ms())

    def time_throttle_ms(self, session: Session) -> int:
        """The throttle time for what `record_time` has counted so far."""
        if not self.limit_time or self.is_node(session):
            return 0
        limit = self._limit(session, QuotaKey.REQUEST_PERCENTAGE)
        if limit is None:
            return 0
        return min(limit.throttle_ms(session, self._clock.monotonic_ms()), SHORT_THROTTLE_MS_MAX)

    # --- changes of topics -------------------------------------------------------------------------------------

    def mutation_throttle_ms(self, session: Session) -> int:
        """How long this client must wait before it may create, extend or delete topics."""
        found = None if self.is_node(session) else self._find(session, QuotaKey.CONTROLLER_MUTATION_RATE)
        if found is None:
            return 0
        rate, payer = found
        throttle_ms = self._bucket(payer).throttle_ms(rate, self._clock.monotonic_ms())
        if throttle_ms:
            session.activity.quotas[QuotaKey.CONTROLLER_MUTATION_RATE] = rate
        return throttle_ms

    def record_mutations(self, session: Session, partitions: int) -> None:
        found = None if self.is_node(session) else self._find(session, QuotaKey.CONTROLLER_MUTATION_RATE)
        if found is not None:
            rate, payer = found
            self._bucket(payer).take(partitions, rate, self._clock.monotonic_ms())

    # --- new connections ---------------------------------------------------------------------------------------

    def refusal_delay_ms(self, ip: str) -> int:
        """Count a new connection for the connection rate quota of `ip`. Returns 0 if the quota allows it.

        Otherwise the connection is not counted, and the caller must close it after the returned time."""
        rate = find_ip_quota(self._quotas, ip)
        if rate is None:
            return 0
        now_ms = self._clock.monotonic_ms()
        meter = self._shared_limit(QuotaKey.CONNECTION_CREATION_RATE, rate, (ip, None)).meter
        meter.record(1, now_ms)
        throttle_ms = meter.throttle_ms(rate, now_ms)
        if throttle_ms:
            meter.record(-1, now_ms)
        return min(throttle_ms, SHORT_THROTTLE_MS_MAX)

    # --- meters ------------------------------------------------------------------------------------------------

    def _record(self, session: Session, key: QuotaKey, amount: float) -> int:
        limit = self._limit(session, key)
        if limit is None:
            return 0
        now_ms = self._clock.monotonic_ms()
        limit.meter.record(amount, now_ms)
        return limit.throttle_ms(session, now_ms)

    def _limit(self, session: Session, key: QuotaKey) -> _Limit | None:
        client = key, session.principal, session.client_id
        if client in self._limits:
            return self._limits[client]
        if len(self._limits) >= METERS_MAX:
            self._limits.clear()
        found = self._find(session, key)
        limit = self._limits[client] = None if found is None else self._shared_limit(key, *found)
        return limit

    def _find(self, session: Session, key: QuotaKey) -> tuple[float, Payer] | None:
        user = session.principal.partition(":")[2]
        return find_quota(self._quotas, key, user, session.client_id)

    def _shared_limit(self, key: QuotaKey, rate: float, payer: Payer) -> _Limit:
        former = self._meters.get((key, payer))
        if former is None and len(self._meters) >= METERS_MAX:
            self._drop_meters()
        # A lowered quota begins without usage. What the higher one allowed could otherwise cause a pause of an hour.
        meter = RateMeter() if former is None or rate < former.rate else former.meter
        limit = self._meters[key, payer] = _Limit(key, rate, meter)
        return limit

    def _drop_meters(self) -> None:
        """Make space for new usage meters: drop the meters of idle clients, or all meters if no client is idle."""
        now_ms = self._clock.monotonic_ms()
        self._limits.clear()
        self._meters = {payer: limit for payer, limit in self._meters.items() if not limit.meter.is_idle(now_ms)}
        if len(self._meters) >= METERS_MAX:
            self._meters.clear()

    def _bucket(self, payer: Payer) -> TokenBucket:
        bucket = self._buckets.get(payer)
        if bucket is None:
            if len(self._buckets) >= METERS_MAX:
                self._buckets.clear()
            bucket = self._buckets[payer] = TokenBucket()
        return bucket

    def is_node(self, session: Session) -> bool:
        """Whether the request comes from a node of the cluster, to which no quota applies.

        A client can send a node's software name, too. So the listener and the sender's permissions are also checked."""
        if session.is_internal:
            return True
        if not session.software.is_node:
            return False
        if session.listener_name != self._node_listener and not (
            self._node_users is not None and self._node_users.is_registered_broker(session)
        ):
            return False
        if self._authorizer is None:
            return self._node_users is None or self._node_users.include(session)
        return self._authorizer.allows(
            session.principal, session.client_host, Operation.CLUSTER_ACTION, Resource.CLUSTER, CLUSTER_NAME
        )
