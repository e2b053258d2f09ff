"""Reads partitions to their ends, and passes every batch to a check.

If a leader moves, reading continues at the new leader. If retention deletes the next records, it continues at the log
start. If there is no progress for STALL_LIMIT_S, it fails with an error.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Protocol

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import fetch, pause_for_quota
from millstream.broker.client.errors import ClientError, Unreachable, check
from millstream.broker.client.offsets import committed_end, end_offsets, first_offsets
from millstream.broker.tools.bench.cluster import BenchError, topic_offsets
from millstream.protocol import ApiKey, ErrorCode, KafkaError
from millstream.protocol.messages.fetch import PartitionData
from millstream.protocol.messages.list_offsets import LATEST
from millstream.protocol.records import BatchHeader, read_batch_header

FETCH_BYTES = 16 << 20
STALL_LIMIT_S = 60.0


class BatchCheck(Protocol):
    def take(self, buffer: memoryview, position: int, header: BatchHeader, offset_count: int) -> None:
        """`offset_count` is the distance from the end of the previous batch to the end of this one."""

    def skip_deleted(self, offset_count: int) -> None:
        """The next offsets are below the log start."""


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
        self.unfinished = set(start_offsets)  # the partitions that may have further records

    def read_to_end(self) -> None:
        """Read until every partition is at its current end offset.

        Raises ClientError or KafkaError if one cannot be read. The partitions that are available are read first."""
        self.unfinished = set(self._positions)
        try:
            self._read_with_retries()
        except (ClientError, KafkaError):
            with suppress(ClientError, KafkaError):  # the first error is reported
                self._read_available()
            if self.unfinished:
                raise

    def wait_for_replicas(self) -> None:
        """Wait until all records are committed, because those that wait for a slow follower are not lost.

        Raises KafkaError if they wait for too long."""
        self.unfinished = set(self._positions)
        if ApiKey.OFFSET_FOR_LEADER_EPOCH in self._client.retry(self._client.any).api_versions:
            for partition in self._positions:
                committed_end(self._client, (self._topic, partition))

    def _read_available(self) -> None:
        self._client.disconnect()
        self._stalled_at = time.monotonic() + STALL_LIMIT_S
        leaders = self._client.leaders(self._topic)
        led = [(self._topic, index) for index in self.unfinished if leaders.get(index)]
        reachable = set(led) - self._client.unreachable(led).keys()
        self._read({index: end for (_, index), end in end_offsets(self._client, reachable).items()})

    def _read_with_retries(self) -> None:
        self._stalled_at = time.monotonic() + STALL_LIMIT_S
        while self.unfinished:
            _, ends = topic_offsets(self._client, self._topic, LATEST)
            try:
                self._read({index: ends.get(index, 0) for index in self.unfinished})
            except Unreachable as error:
                self._wait_for_leaders(str(error))
            except KafkaError as error:
                # After a truncation, the end offset that was looked up is out of range.
                if not error.code.retriable and error.code is not ErrorCode.OFFSET_OUT_OF_RANGE:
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
        """Read the partitions in `ends` up to these offsets. An error of one partition is raised after the others."""
        positions = self._positions
        errors: dict[int, KafkaError] = {}
        for connection, partitions in self._client.by_leader([(self._topic, index) for index in ends]):
            while unread := [
                index for _, index in partitions if positions[index] < ends[index] and index not in errors
            ]:
                # Brokers fill a response in the order of the partitions, so the one with the most unread records is
                # first.
                unread.sort(key=lambda index: positions[index] - ends[index])
                before = sum(positions.values())
                wanted = {(self._topic, index): positions[index] for index in unread}
                fetched = fetch(connection, wanted, partition_bytes=FETCH_BYTES)
                for _, partition in fetched:
                    try:
                        self._take(partition)
                    except KafkaError as error:
                        errors[partition.partition_index] = error
                if sum(positions.values()) > before:
                    self._stalled_at = time.monotonic() + STALL_LIMIT_S
                    self._on_progress()
                elif not fetched:
                    self._require_progress("a quota holds the fetches back")
                    pause_for_quota(STALL_LIMIT_S - (self._stalled_at - time.monotonic()))
                elif errors.keys().isdisjoint(unread):
                    self._require_progress("fetch responses are empty before the end of the partition")
            self.unfinished -= {index for _, index in partitions if index not in errors}
        if errors:
            raise errors[min(errors)]

    def _skip_deleted(self, index: int) -> bool:
        """Continue at the log start, if it has passed the position. Returns whether it has."""
        [start_offset] = first_offsets(self._client, [(self._topic, index)]).values()
        if start_offset <= self._positions[index]:
            return False
        self._checks[index].skip_deleted(start_offset - self._positions[index])
        self._positions[index] = start_offset
        return True

    def _take(self, partition: PartitionData) -> None:
        """Check the batches of a response.

        It may start before the requested offset, and end with an incomplete batch.
        """
        index = partition.partition_index
        if partition.error_code == ErrorCode.OFFSET_OUT_OF_RANGE and self._skip_deleted(index):
            return
        check(partition.error_code, None, about=f"{self._topic}-{index}")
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
                self._checks[index].take(view, position, header, header.next_offset - self._positions[index])
                self._positions[index] = header.next_offset
            position += header.size_bytes
