"""Reads partitions to their ends, and passes every batch to a check.

If a leader moves, reading continues at the new leader. If there is no progress for STALL_LIMIT_S, it fails with an
error.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Protocol

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import fetch
from millstream.broker.client.errors import Unreachable, check
from millstream.broker.tools.bench.cluster import BenchError, topic_offsets
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import PartitionData
from millstream.protocol.messages.list_offsets import LATEST
from millstream.protocol.records import BatchHeader, read_batch_header

FETCH_BYTES = 16 << 20
STALL_LIMIT_S = 60.0


class BatchCheck(Protocol):
    def take(self, buffer: memoryview, position: int, header: BatchHeader) -> None: ...


class ReadBack:
    """Reads partitions of one topic from their start offsets. Each batch goes to its partition's entry in `checks`."""

    def __init__(
        self,
        client: Client,
        topic: str,
        start_offsets: Mapping[int, int],
        checks: Mapping[int, BatchCheck],
        on_progress: Callable[[], None],
    ) -> None:
        self._client = client
        self._topic = topic
        self._positions = dict(start_offsets)
        self._checks = checks
        self._on_progress = on_progress

    def read_to_end(self) -> None:
        """Read until every partition is at its current end offset."""
        self._stalled_at = time.monotonic() + STALL_LIMIT_S
        while True:
            _, ends = topic_offsets(self._client, self._topic, LATEST)
            positions = self._positions
            behind = {index: end for index, end in ends.items() if index in positions and positions[index] < end}
            if not behind:
                return
            try:
                self._read(behind)
            except Unreachable as error:
                self._wait_for_leaders(str(error))
            except KafkaError as error:
                if not error.code.retriable:
                    raise
                self._wait_for_leaders(str(error))

    def _wait_for_leaders(self, why: str) -> None:
        self._client.disconnect()
        self._require_progress(why)
        time.sleep(0.05)

    def _require_progress(self, why: str) -> None:
        if time.monotonic() > self._stalled_at:
            raise BenchError(f"no progress while reading topic {self._topic} for {STALL_LIMIT_S:.0f} s: {why}")

    def _read(self, ends: Mapping[int, int]) -> None:
        """Read the partitions in `ends` up to these offsets."""
        positions = self._positions
        for connection, partitions in self._client.by_leader([(self._topic, index) for index in ends]):
            while unread := [index for _, index in partitions if positions[index] < ends[index]]:
                # Brokers fill a response in the order of the partitions, so the one with the most unread records is
                # first.
                unread.sort(key=lambda index: positions[index] - ends[index])
                before = sum(positions.values())
                wanted = {(self._topic, index): positions[index] for index in unread}
                for _, partition in fetch(connection, wanted, partition_bytes=FETCH_BYTES):
                    check(partition.error_code, None, about=f"{self._topic}-{partition.partition_index}")
                    self._take(partition)
                if sum(positions.values()) > before:
                    self._stalled_at = time.monotonic() + STALL_LIMIT_S
                    self._on_progress()
                else:
                    self._require_progress("fetch responses are empty before the end of the partition")

    def _take(self, partition: PartitionData) -> None:
        """Check the batches of a response.

        It may start before the requested offset, and end with an incomplete batch.
        """
        index = partition.partition_index
        view = memoryview(partition.records or b"")
        position = 0
        while position < len(view):
            try:
                header = read_batch_header(view, position)
            except KafkaError as error:
                if error.code is not ErrorCode.CORRUPT_MESSAGE or position == 0:
                    raise
                break
            if header.next_offset > self._positions[index]:
                self._checks[index].take(view, position, header)
                self._positions[index] = header.next_offset
            position += header.size_bytes
