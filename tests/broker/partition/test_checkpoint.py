"""Finding partitions that lost records, with the high watermarks that the node wrote to its disk."""

from __future__ import annotations

import pytest
from support.log import batch
from support.log.logs import DIRECTORY, TOPIC, TOPIC_ID, LogOnDisk

from millstream.broker.log import write_checkpoint
from millstream.broker.partition import HIGH_WATERMARKS, HighWatermarkCheckpoint
from millstream.broker.partition.high_watermark_file import incomplete_partitions

OTHER_ID = b"other-topic-id.."


def lost(on_disk: LogOnDisk, high_watermarks: dict[tuple[bytes, int], int]) -> frozenset[tuple[bytes, int]]:
    """What the next start finds, if the last run wrote `high_watermarks`."""
    HighWatermarkCheckpoint(on_disk.disk, DIRECTORY).write(high_watermarks)
    return incomplete_partitions(on_disk.logs.logs, HighWatermarkCheckpoint(on_disk.disk, DIRECTORY).read())


def test_partition_lost_records_when_its_log_ends_before_its_high_watermark() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a", b"b"))
    assert lost(on_disk, {(TOPIC_ID, 0): 3}) == {(TOPIC_ID, 0)}
    assert lost(on_disk, {(TOPIC_ID, 0): 2}) == frozenset()
    assert lost(on_disk, {}) == frozenset()


def test_partition_lost_records_when_its_log_is_missing() -> None:
    on_disk = LogOnDisk()
    assert lost(on_disk, {(OTHER_ID, 0): 3, (OTHER_ID, 1): 0}) == {(OTHER_ID, 0)}


def test_high_watermarks_are_unknown_when_the_file_has_topic_names() -> None:
    on_disk = LogOnDisk()
    write_checkpoint(on_disk.logs.disk, f"{DIRECTORY}/{HIGH_WATERMARKS}", {(TOPIC, 0): 3})
    assert HighWatermarkCheckpoint(on_disk.disk, DIRECTORY).read() == {}


@pytest.mark.parametrize(
    ("flush", "isr", "record_count", "waits"),
    [("commit", [1], 1, True), ("commit", [1], 1000, False), ("commit", [1, 2], 1, False), ("os", [1], 1, False)],
)
def test_only_a_small_advance_of_an_only_synced_replica_waits(scripted_node, flush, isr, record_count, waits):
    def commit(count):
        orders.produce(batch(*[b"a"] * count))
        if 2 in isr:
            orders.follower(2, len(orders.stored()))
        node.run(0.25)

    def checkpointed():
        return sum(HighWatermarkCheckpoint(node.disk, "data").read().values())

    node = scripted_node({"flush": flush, "replica.high.watermark.checkpoint.interval.ms": "100"})
    orders = node.create("orders", replicas=isr, isr=isr)
    node.run(0.25)
    commit(1)
    assert checkpointed() == 1

    commit(record_count)

    assert checkpointed() == (1 if waits else 1 + record_count)
    node.run(1.1)
    assert checkpointed() == 1 + record_count
