"""Warnings about hanging transactions. Consumers with isolation.level=read_committed cannot read past them.

A coordinator ends each transaction within transaction.max.timeout.ms. So one hangs if this node has seen it open for
longer. The timestamps of its records do not count: they are old if the producer copies old records.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import NamedTuple

from millstream.broker.config import BrokerConfig
from millstream.broker.health.findings import Finding
from millstream.broker.health.replicas import hanging_transaction_findings
from millstream.broker.log import awaited
from millstream.broker.partition import Partition, PartitionTable
from millstream.broker.platform.clock import Clock
from millstream.protocol import TopicIdPartition
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# Partitions checked for hanging transactions before the event loop serves requests again.
PARTITIONS_PER_STEP = 500
CHECKS_PER_TIMEOUT = 20
CHECK_S_MIN = 1.0
CHECK_S_MAX = 300.0


class _Open(NamedTuple):
    partition: TopicIdPartition
    producer_id: int
    first_offset: int


class LateTransactionWatch:
    """Followers watch too, so that the time of a transaction does not begin again with a new leader."""

    def __init__(self, *, config: Callable[[], BrokerConfig], clock: Clock, partitions: PartitionTable) -> None:
        self._config = config
        self._clock = clock
        self._partitions = partitions
        # When a check first saw each open transaction.
        self._since_ms: dict[_Open, int] = {}
        self._logged: set[_Open] = set()

    def period_s(self) -> float:
        """The time between two checks. A coordinator also has this time for its markers."""
        return min(max(self._config().transaction_max_timeout_ms / 1000 / CHECKS_PER_TIMEOUT, CHECK_S_MIN), CHECK_S_MAX)

    async def check(self) -> None:
        since_ms = {}
        for count, partition in enumerate(list(self._partitions), 1):
            if partition.leading:
                with suppress(StorageError):  # the clients of that partition get the error
                    await awaited(partition.log.load_producers())
            # The transactions of a mirrored partition are those of its source, and stay open while the mirror pauses.
            if not partition.mirror:
                for ongoing in partition.log.known_transactions.items():
                    key = _Open((partition.topic_id, partition.index), *ongoing)
                    since_ms[key] = self._since_ms.get(key, self._clock.monotonic_ms())
            if not count % PARTITIONS_PER_STEP:
                await asyncio.sleep(0)
        self._since_ms = since_ms
        hanging = self._hanging()
        for partition, transaction in hanging.items():
            if transaction not in self._logged:
                _warn(partition, transaction)
        self._logged = set(hanging.values())

    def findings(self) -> Iterator[Finding]:
        offsets = {partition: each.first_offset for partition, each in self._hanging().items()}
        return hanging_transaction_findings(self._partitions.node_id, offsets)

    def _hanging(self) -> dict[Partition, _Open]:
        """The oldest hanging transaction of each partition that this node leads."""
        limit_ms = self._clock.monotonic_ms() - self._config().transaction_max_timeout_ms - 1000 * self.period_s()
        found: dict[Partition, _Open] = {}
        for each, since_ms in self._since_ms.items():
            partition = self._partitions.find_by_id(*each.partition) if since_ms < limit_ms else None
            # Below min.insync.replicas, a partition accepts no marker. That has its own finding.
            if partition is None or partition.leading is None or partition.leading.under_min_isr:
                continue
            if partition.log.known_transactions.get(each.producer_id) == each.first_offset:
                found.setdefault(partition, each)
        return found


def _warn(partition: Partition, transaction: _Open) -> None:
    logger.warning(
        "hanging transaction of producer id %d in partition %s: it is open for longer than transaction.max.timeout.ms. "
        "Consumers with read_committed cannot read past it. If `millstream transactions find-hanging "
        "--max-transaction-timeout 0` lists it, run: millstream transactions abort %s --partition %d --start-offset %d",
        transaction.producer_id,
        str(partition),
        partition.topic,
        partition.index,
        transaction.first_offset,
    )
