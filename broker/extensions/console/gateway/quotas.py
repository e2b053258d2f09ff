"""Applies the byte rate quotas of users to the records that they read and write in the console.

The console shares the meters of this node with the user's Kafka clients. A client that exceeds a quota is muted for the
throttle time. A browser cannot wait that long, so its requests are refused for that time.
"""

from __future__ import annotations

import math
from enum import StrEnum
from http import HTTPStatus

from millstream.broker.handler_support import Services
from millstream.broker.network.http import HttpError
from millstream.broker.network.request import Session
from millstream.protocol import Request, Response
from millstream.protocol.messages.fetch import FetchRequest, FetchResponse
from millstream.protocol.messages.produce import ProduceRequest

# A change of several requests may exceed a quota by this much, so that it does not stop halfway. The user then waits
# that much longer for the next one.
OVERDRAFT_BYTES_MAX = 4 * 1024 * 1024


class Usage(StrEnum):
    READING = "reading"
    WRITING = "writing"


class QuotaUsedUp(HttpError):
    def __init__(self, usage: Usage, wait_s: int) -> None:
        reason = f"your quota for {usage} is used up. Try again in {wait_s} seconds"
        super().__init__(HTTPStatus.TOO_MANY_REQUESTS, reason, {"Retry-After": str(wait_s)})


class Throttles:
    """Which users have exceeded a quota, and until when."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._quotas = services.metadata.image.client_quotas
        # Monotonic times, by principal. Only users that have logged in have an entry.
        self._until_ms: dict[tuple[str, Usage], int] = {}

    def wait_ms(self, session: Session, usage: Usage) -> int:
        quotas = self._services.metadata.image.client_quotas
        if quotas is not self._quotas:
            self._quotas, self._until_ms = quotas, {}
        # The user's clients may have used up the quota.
        self.charge(session, usage, 0)
        until_ms = self._until_ms.get((session.principal, usage))
        return 0 if until_ms is None else max(0, until_ms - self._services.clock.monotonic_ms())

    def charge(self, session: Session, usage: Usage, size_bytes: int) -> None:
        quotas = self._services.quotas
        if not quotas.are_set:
            return
        if usage is Usage.READING:
            throttle_ms = quotas.shared_records_throttle_ms(session, size_bytes)
        else:
            throttle_ms = quotas.produce_throttle_ms(session, size_bytes)
        key, now_ms = (session.principal, usage), self._services.clock.monotonic_ms()
        until_ms = self._until_ms.get(key, now_ms)
        if throttle_ms and (size_bytes or until_ms <= now_ms):
            self._until_ms[key] = max(until_ms, now_ms + throttle_ms)


class Allowance:
    """Admits and counts the requests of one client. Once admitted, it may exceed a quota by `overdraft_bytes`."""

    def __init__(self, throttles: Throttles, session: Session, overdraft_bytes: int) -> None:
        self._throttles = throttles
        self._session = session
        self._overdraft_bytes = overdraft_bytes
        self._left_bytes = dict.fromkeys(Usage, 0)

    def admit(self, request: Request) -> None:
        """Raises QuotaUsedUp."""
        if isinstance(request, FetchRequest):
            self._require(Usage.READING)
        elif isinstance(request, ProduceRequest):
            self._require(Usage.WRITING)
            sizes = (len(each.records or b"") for topic in request.topic_data for each in topic.partition_data)
            self._charge(Usage.WRITING, sum(sizes))

    def count(self, response: Response) -> None:
        if isinstance(response, FetchResponse):
            sizes = (len(each.records or b"") for topic in response.responses for each in topic.partitions)
            self._charge(Usage.READING, sum(sizes))

    def _require(self, usage: Usage) -> None:
        wait_ms = self._throttles.wait_ms(self._session, usage)
        if not wait_ms:
            self._left_bytes[usage] = self._overdraft_bytes
        elif self._left_bytes[usage] <= 0:
            raise QuotaUsedUp(usage, math.ceil(wait_ms / 1000))

    def _charge(self, usage: Usage, size_bytes: int) -> None:
        self._left_bytes[usage] -= size_bytes
        self._throttles.charge(self._session, usage, size_bytes)
