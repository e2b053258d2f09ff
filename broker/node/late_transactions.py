"""Warnings about hanging transactions."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from millstream.broker.config import BrokerConfig
from millstream.broker.log import LateTransaction, awaited
from millstream.broker.partition import PartitionTable
from millstream.broker.platform.clock import Clock

logger = logging.getLogger(__name__)

# Partitions checked for hanging transactions before the event loop serves requests again.
PARTITIONS_PER_STEP = 500


class LateTransactionWatch:
    """Warns about hanging transactions. Consumers with isolation.level=read_committed cannot read past them.

    A transaction is logged once, when two checks in a row have found it.

    One check is not enough: it uses the timestamps of records, which are old if the producer copies old records."""

    def __init__(self, *, config: Callable[[], BrokerConfig], clock: Clock, partitions: PartitionTable) -> None:
        self._config = config
        self._clock = clock
        self._partitions = partitions
        # The hanging transactions that the last check found, by topic, partition and first offset. The value says
        # whether a warning was logged.
        self._late: dict[tuple[str, int, int], bool] = {}

    async def check(self) -> None:
        known, self._late = self._late, {}
        now_ms, timeout_max_ms = self._clock.now_ms(), self._config().transaction_max_timeout_ms
        for count, partition in enumerate(list(self._partitions), 1):
            if partition.leading:
                await awaited(partition.log.load_producers())
            late = partition.log.producer_states.late_transaction(now_ms, timeout_max_ms) if partition.leading else None
            if late is not None:
                key = (partition.topic, partition.index, late.first_offset)
                if known.get(key) is False:
                    _warn(partition.topic, partition.index, late)
                self._late[key] = key in known
            if not count % PARTITIONS_PER_STEP:
                await asyncio.sleep(0)


def _warn(topic: str, index: int, late: LateTransaction) -> None:
    logger.warning(
        "hanging transaction of producer id %d (epoch %d) in partition %s-%d: it began at offset %d and wrote nothing "
        "for %d minutes. Consumers with read_committed cannot read past it. To abort it: "
        "millstream transactions abort %s --partition %d --start-offset %d",
        late.producer_id,
        late.producer_epoch,
        topic,
        index,
        late.first_offset,
        late.silent_ms // 60_000,
        topic,
        index,
        late.first_offset,
    )
