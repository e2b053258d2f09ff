"""Limits for the transactional ids and open transactions of a broker, so that no client can block or fill it.

| limit | a client that exceeds it |
|---|---|
| `transaction.max.timeout.ms` | cannot start with a longer timeout: INVALID_TRANSACTION_TIMEOUT |
| `max.transactional.ids` | replaces the oldest idle id, waits for one, or is refused with POLICY_VIOLATION |
| `max.open.transaction.partitions` | waits before its next transaction, or aborts the one that grows |
| `max.transaction.partitions` | aborts its transaction |
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Protocol

from millstream.broker.config import BrokerConfig
from millstream.broker.network import LimitedWarnings
from millstream.broker.platform.clock import ExpiryClock
from millstream.broker.transactions.transaction import V2, Transaction, TransactionState, is_expired
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError

logger = logging.getLogger(__name__)

# How long an id with a complete transaction must be idle before a new id may replace it. Its producer may still repeat
# its last request, or begin the next transaction. The time grows with the limit, so that a low limit lets clients
# through, and a flood of new ids cannot quickly empty a large table.
IDLE_MS_MIN = 5_000
IDLE_MS_PER_ID = 2


class CountedTransactions(Protocol):
    """The transactional ids of one partition of `__transaction_state`."""

    index: int
    transactions: dict[str, Transaction]
    # The total number of partitions in all of `transactions` that are not complete.
    open_partition_count: int
    # The ids whose transaction is complete, and those whose producer has not begun one. The longest idle comes first.
    complete: dict[str, Transaction]
    empty: dict[str, Transaction]


class TransactionLimits:
    """Enforces the limits on transactional ids, and on the timeouts and partitions of transactions.

    `counted` returns the transactional ids of this broker."""

    def __init__(
        self, config: BrokerConfig, clock: ExpiryClock, counted: Callable[[], Iterable[CountedTransactions]]
    ) -> None:
        self._config = config
        self._clock = clock
        self._counted = counted
        self._warnings = LimitedWarnings(logger, clock)
        self._forgotten = LimitedWarnings(logger, clock)

    def check_timeout(self, timeout_ms: int) -> None:
        """Raises INVALID_TRANSACTION_TIMEOUT if the producer's `transaction.timeout.ms` is too long, or not above 0."""
        limit = self._config.transaction_max_timeout_ms
        if not 0 < timeout_ms <= limit:
            raise KafkaError(
                ErrorCode.INVALID_TRANSACTION_TIMEOUT,
                f"transaction.timeout.ms is {timeout_ms}, and transaction.max.timeout.ms of the broker is {limit}",
            )

    @property
    def is_full(self) -> bool:
        """Whether a new transactional id must replace another one."""
        return sum(len(each.transactions) for each in self._counted()) >= self._config.max_transactional_ids

    def oldest_idle_id(self) -> tuple[int, str] | None:
        """The partition and name of the id that a new one may replace. None if none has been idle for long enough.

        A producer that has not begun a transaction yet may take as long as the longest transaction."""
        complete_ms = max(IDLE_MS_MIN, IDLE_MS_PER_ID * self._config.max_transactional_ids)
        empty_ms, now_ms = max(complete_ms, self._config.transaction_max_timeout_ms), self._clock.expiry_ms()
        candidates = [
            (transaction.updated_ms, each.index, transactional_id)
            for each in self._counted()
            for idle, idle_ms in ((each.complete, complete_ms), (each.empty, empty_ms))
            for transactional_id, transaction in islice(idle.items(), 1)
            if is_expired(transaction, now_ms, idle_ms, self._clock.dated_by_node)
        ]
        return min(candidates)[1:] if candidates else None

    def refusal_of(self, transactional_id: str) -> KafkaError:
        """The error for a new id that can replace none. Clients retry it if an id only needs to stay idle."""
        self._warn(transactional_id, "max.transactional.ids", self._config.max_transactional_ids)
        may_wait = any(each.complete for each in self._counted())
        code = ErrorCode.CONCURRENT_TRANSACTIONS if may_wait else ErrorCode.POLICY_VIOLATION
        return KafkaError(code, "this broker has too many transactional ids")

    def report_forgotten(self, transactional_id: str) -> None:
        self._forgotten.write(
            "forgetting the idle transactional id %r before it expires, because of max.transactional.ids=%d. "
            "A producer that still uses it must be restarted. If clients reuse their ids, raise that setting",
            transactional_id[:100],
            self._config.max_transactional_ids,
        )

    def check_partitions(
        self, transactional_id: str, before: Transaction | None, after: Transaction
    ) -> KafkaError | None:
        """Check the limits for a transaction that gets more partitions: `after` is its new state.

        Returns an error if there are too many. The client then waits or aborts."""
        is_open = before is not None and before.state is TransactionState.ONGOING
        known: frozenset[TopicPartition] = before.partitions if before is not None else frozenset()
        limit = self._config.max_transaction_partitions
        if len(after.partitions) > limit:
            self._warn(transactional_id, "max.transaction.partitions", limit)
            return _must_abort(after, "the transaction has too many partitions")
        total = sum([each.open_partition_count for each in self._counted()]) + len(after.partitions) - len(known)
        limit = self._config.max_open_transaction_partitions
        if total > limit:
            self._warn(transactional_id, "max.open.transaction.partitions", limit)
            if is_open:
                return _must_abort(after, "the open transactions of this broker have too many partitions")
            return KafkaError(
                ErrorCode.CONCURRENT_TRANSACTIONS, "this broker has too many open transactions; try again"
            )
        return None

    def _warn(self, transactional_id: str, setting: str, limit: int) -> None:
        self._warnings.write(
            "a transactional producer exceeds a limit: %r was refused because of %s=%d; see `millstream transactions "
            "list`",
            transactional_id[:100],
            setting,
            limit,
        )


def _must_abort(transaction: Transaction, why: str) -> KafkaError:
    """The error that makes the producer abort its transaction.

    V1 clients do not know TRANSACTION_ABORTABLE. They abort after any unknown error."""
    is_v2 = transaction.client_version == V2
    return KafkaError(ErrorCode.TRANSACTION_ABORTABLE if is_v2 else ErrorCode.POLICY_VIOLATION, why)
