"""Limits for the transactional ids and open transactions of a broker, so that no client can block or fill it.

| limit | a client that exceeds it |
|---|---|
| `transaction.max.timeout.ms` | cannot start with a longer timeout: INVALID_TRANSACTION_TIMEOUT |
| `max.transactional.ids` | a new transactional id is refused with POLICY_VIOLATION |
| `max.open.transaction.partitions` | waits before its next transaction, or aborts the one that grows |
| `max.transaction.partitions` | aborts its transaction |
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import Protocol

from millstream.broker.config import BrokerConfig
from millstream.broker.network import LimitedWarnings
from millstream.broker.platform.clock import Clock
from millstream.broker.transactions.transaction import V2, Transaction, TransactionState
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError

logger = logging.getLogger(__name__)


class CountedTransactions(Protocol):
    """The transactional ids of one partition of `__transaction_state`."""

    transactions: dict[str, Transaction]
    # The total number of partitions in all of `transactions` that are not complete.
    open_partition_count: int


class TransactionLimits:
    """Enforces the limits on transactional ids, and on the timeouts and partitions of transactions.

    `counted` returns the transactional ids of this broker."""

    def __init__(
        self, config: BrokerConfig, clock: Clock, counted: Callable[[], Iterable[CountedTransactions]]
    ) -> None:
        self._config = config
        self._counted = counted
        self._warnings = LimitedWarnings(logger, clock)

    def check_timeout(self, timeout_ms: int) -> None:
        """Raises INVALID_TRANSACTION_TIMEOUT if the producer's `transaction.timeout.ms` is too long, or not above 0."""
        limit = self._config.transaction_max_timeout_ms
        if not 0 < timeout_ms <= limit:
            raise KafkaError(
                ErrorCode.INVALID_TRANSACTION_TIMEOUT,
                f"transaction.timeout.ms is {timeout_ms}, and transaction.max.timeout.ms of the broker is {limit}",
            )

    def check_new_id(self, transactional_id: str) -> None:
        """Raises POLICY_VIOLATION if the broker has too many transactional ids."""
        count = sum(len(each.transactions) for each in self._counted())
        limit = self._config.max_transactional_ids
        if count >= limit:
            self._warn(transactional_id, "max.transactional.ids", limit)
            raise KafkaError(ErrorCode.POLICY_VIOLATION, "this broker has too many transactional ids")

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
        total = sum(each.open_partition_count for each in self._counted()) + len(after.partitions) - len(known)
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
