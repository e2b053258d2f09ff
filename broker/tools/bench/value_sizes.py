"""Estimates the size of the values in fetched batches, which every mode counts.

Decoding all batches would make the consumer slower than the broker. So a sample gives the ratio of the values to the
fetched bytes. The worker chooses the sample, and the parent process decodes it.
"""

from __future__ import annotations

import bisect
import random
from collections.abc import Callable, Iterator
from contextlib import suppress

from millstream.broker.tools.bench.fetch_frames import count_records
from millstream.protocol import KafkaError
from millstream.protocol.records import read_batch_header, read_records

# No larger batch is decoded.
SAMPLE_BYTES_MAX = 64 << 20
# The wait after a sample grows with its cost, so that sampling needs only a small share of a core.
_WAIT_NS_MIN, _WAIT_NS_PER_RECORD, _WAIT_NS_PER_BYTE = 5_000_000, 50_000, 200
# Each further sample improves the estimate less, so the wait is multiplied by their number, up to this factor.
_WAIT_FACTOR_MAX = 16
_COPY_BYTES_MAX = 1 << 17


class BatchSampler:
    """Passes copies of random batches to `on_sample`, each as a list of its parts."""

    def __init__(self, on_sample: Callable[[list[memoryview]], None]) -> None:
        self._on_sample = on_sample
        self._wait_factor = 0
        self.due_ns = 0

    def sample(self, buffer: bytearray | bytes, positions: list[int], now: int) -> Iterator[None]:
        """Copy one of the batches at `positions`, as `walk_batches` returns them. Yields after each short step."""
        # Any byte is as likely to be sampled, so that small batches such as transaction markers do not dominate.
        place = bisect.bisect(positions, random.randrange(positions[0], positions[-1]))
        start, end = positions[place - 1], positions[place]
        records = count_records(buffer, [start, end])
        wait_ns = _WAIT_NS_MIN + records * _WAIT_NS_PER_RECORD + (end - start) * _WAIT_NS_PER_BYTE
        self._wait_factor = min(self._wait_factor + 1, _WAIT_FACTOR_MAX)
        self.due_ns = now + wait_ns * self._wait_factor
        parts = []
        for position in range(start, end, _COPY_BYTES_MAX):
            parts.append(memoryview(buffer[position : min(position + _COPY_BYTES_MAX, end)]))
            yield
        self._on_sample(parts)


class ValueShare:
    """The ratio of the values to the bytes of the sampled batches. It is 1 without a sample."""

    def __init__(self) -> None:
        self._value_bytes = self._batch_bytes = 0

    def add_sample(self, batch: bytes) -> None:
        with suppress(KafkaError):  # a batch that cannot be decoded is no sample
            header = read_batch_header(batch)
            if not header.is_control:
                records = read_records(batch, 0, header, decompressed_bytes_max=SAMPLE_BYTES_MAX)
                self._value_bytes += sum([len(record.value or b"") for record in records])
                self._batch_bytes += len(batch)

    def value_bytes(self, fetched_bytes: int) -> int:
        return round(fetched_bytes * self._value_bytes / self._batch_bytes) if self._batch_bytes else fetched_bytes
