"""Rows for the logs of one node, on a simulated disk."""

from __future__ import annotations

from support.log.batches import batch
from support.log.logs import LogOnDisk

from growth.rows import SAME, Row


def write_of_new_producer(producers, meter):
    stored = LogOnDisk()
    for producer_id in range(producers):
        stored.append(batch(b"value", producer_id=producer_id, producer_epoch=0, base_sequence=0))
    first = batch(b"value", producer_id=producers, producer_epoch=0, base_sequence=0)
    with meter.counting(stored.disk):
        stored.append(first)
    assert stored.log.log_end_offset == producers + 1


ROWS = [
    Row("first write", "producers", SAME, write_of_new_producer, size=50, essential=True),
]
