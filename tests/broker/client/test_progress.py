"""How far a consumer has read."""

from __future__ import annotations

import pytest

from millstream.broker.client.consumer import Progress, _records
from millstream.protocol import KafkaError
from millstream.protocol.messages.fetch import PartitionData
from millstream.protocol.records import Record, build_batch


def test_remaining_offsets_are_counted_up_to_the_end() -> None:
    progress = Progress({("a", 0): 5, ("a", 1): 9}, {("a", 0): 8, ("a", 1): 7})
    assert progress.remaining() == 3


def test_remaining_offsets_are_unknown_when_a_partition_has_no_end() -> None:
    assert Progress({("a", 0): 5}).remaining() is None


def test_batches_before_a_damaged_one_are_read() -> None:
    batches = [build_batch([Record(at, 0, None, b"%d" % at)], base_offset=at) for at in range(4)]
    data = PartitionData(partition_index=0, records=b"".join(batches)[:-1] + b"\xff")
    progress = Progress({("a", 0): 1})
    blocks = _records(progress, ("a", 0), data)

    assert next(blocks)[1].values == [b"1", b"2"]
    with pytest.raises(KafkaError, match="checksum"):
        next(blocks)
    assert progress.positions == {("a", 0): 3}
