"""`controller_mutation_rate`: how many partitions a client may create, add and delete per second (KIP-599).

A client above its quota gets THROTTLING_QUOTA_EXCEEDED for each topic, and may try again after the throttle time. Older
versions of the requests do not know this error: the change is made, and the client is throttled afterwards.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.network.request import RequestContext
from millstream.protocol.errors import ErrorCode, KafkaError

T = TypeVar("T")


class Mutations:
    """Charges the partitions that one request creates or deletes to the client's `controller_mutation_rate` quota.

    `throttle_time_ms` is the throttle time to put into the response."""

    def __init__(self, services: Services, context: RequestContext, *, strict_since: int = 0) -> None:
        """Versions before `strict_since` do not know THROTTLING_QUOTA_EXCEEDED.

        Their changes are made, and the client is throttled afterwards."""
        self._quotas = services.quotas
        self._quorum = services.quorum
        self._session = context.session
        self._is_controller = services.controller.is_active
        self._num_partitions = services.config.num_partitions
        self._is_strict = context.api_version >= strict_since
        self.throttle_time_ms = 0

    def split(
        self, topics: Sequence[T], partitions_of: Callable[[T], int]
    ) -> Steps[tuple[Sequence[T], list[tuple[T, KafkaError]]]]:
        """Count the partitions of the topics. Returns the topics to change, and the refused ones with their error."""
        # During a change of the controller, the request fails and is repeated. Such attempts must not use up the quota.
        if not self._quotas.are_set or not self._quorum.accepts_proposals:
            return topics, []
        accepted = []
        refused = []
        for topic in topics:
            if self._is_strict and self._throttle():
                refused.append((topic, self._error()))
            else:
                self._quotas.record_mutations(self._session, partitions_of(topic))
                accepted.append(topic)
            yield
        if not self._is_strict:
            self._throttle()
        return accepted, refused

    def split_missing(self, names: Sequence[str]) -> Steps[tuple[Sequence[str], list[tuple[str, KafkaError]]]]:
        """Charge the quota for topics to create automatically. Returns the accepted names, and the refused ones.

        Only the controller charges the quota for them, so other nodes accept all names."""
        if not self._is_controller:
            return names, []
        return (yield from self.split(names, lambda name: self._num_partitions))

    def _throttle(self) -> int:
        self.throttle_time_ms = self._quotas.mutation_throttle_ms(self._session)
        return self.throttle_time_ms

    def _error(self) -> KafkaError:
        return KafkaError(
            ErrorCode.THROTTLING_QUOTA_EXCEEDED,
            f"the client exceeds its quota controller_mutation_rate: try again in {self.throttle_time_ms} ms",
        )
