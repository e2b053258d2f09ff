"""Log lines about storage errors. They ask for a restart only where nothing else helps."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from typing import Any

import pytest
from support.log.batches import NOW_MS, batch
from support.processes.data_node import DataNode, data_node

from millstream.broker.partition import HighWatermarkCheckpoint, Partition
from millstream.broker.replication import Replication


@pytest.fixture
def node() -> Iterator[DataNode]:
    with data_node() as node:
        yield node


def append(node: DataNode, partition: Partition) -> None:
    partition.append(batch(b"x"), now_ms=NOW_MS)
    node.run_loop()


def test_full_disk_is_logged_once_and_again_when_it_has_space(node: DataNode, caplog: pytest.LogCaptureFixture) -> None:
    partition = node.create("orders")
    fault = node.disk.fail("write", errno.ENOSPC, path_part="orders-0/00000000000000000000.log", times=-1)

    append(node, partition)
    append(node, partition)

    assert caplog.text.count("orders-0 refuses writes until its disk accepts one: cannot write") == 1
    assert "; free space on that disk" in caplog.text
    fault.times = 0
    append(node, partition)
    assert "orders-0 accepts writes again" in caplog.text
    assert "restart" not in caplog.text


def test_restart_is_requested_when_a_partial_write_cannot_be_removed(
    node: DataNode, caplog: pytest.LogCaptureFixture
) -> None:
    partition = node.create("orders")
    for operation in ("write", "truncate"):
        node.disk.fail(operation, errno.ENOSPC, path_part="orders-0/00000000000000000000.log")

    append(node, partition)

    (line,) = [record.message for record in caplog.records if "accepts no records" in record.message]
    assert line.endswith("until this node is restarted or copies it again")
    assert "until its disk accepts one" not in line


def test_new_partition_is_retried_when_the_disk_is_full(node: DataNode, caplog: pytest.LogCaptureFixture) -> None:
    node.disk.fail("write", errno.ENOSPC, path_part="logs/orders-0", times=-1)

    node.metadata.run(node.metadata.auto_create_topic("orders"))

    assert "orders-0 is offline; retrying until it can be opened: cannot" in caplog.text
    assert "restart" not in caplog.text


def test_failed_high_watermark_checkpoint_is_logged_once(node: DataNode, caplog: pytest.LogCaptureFixture) -> None:
    node.create("orders")
    unused: Any = None
    replication = Replication(
        config=unused,
        connect=unused,
        partitions=node.partitions,
        publisher=node.metadata.publisher,
        channel=unused,
        high_watermarks=HighWatermarkCheckpoint(node.disk, "data/logs"),
        loop=node.metadata.loop,
    )
    fault = node.disk.fail("write", errno.ENOSPC, path_part="replication-offset-checkpoint", times=-1)

    for _ in range(2):
        node.metadata.run(replication.stop())

    assert caplog.text.count("cannot write the high watermark checkpoint, retrying periodically") == 1
    fault.times = 0
    node.metadata.run(replication.stop())
    assert "the high watermark checkpoint is written again" in caplog.text
