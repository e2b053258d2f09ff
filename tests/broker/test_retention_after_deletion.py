"""Retention runs in steps, so a partition of its list may be deleted in between."""

from __future__ import annotations

from support.log import batch
from support.log.batches import NOW_MS
from support.processes.data_node import data_node
from support.processes.raw_client import produce_request

from millstream.broker.handlers import produce
from millstream.broker.log import LogConfig
from millstream.wal import Journal


def test_retention_creates_no_segment_when_the_topic_was_deleted_and_created_again() -> None:
    """A segment of the old log in the new log's directory would keep the new log offline after a restart."""
    with data_node() as node:
        old = node.create("orders")
        node.begin(produce.handle, produce_request("orders", batch(b"x", timestamp=NOW_MS), acks=1), version=8)
        node.commit()
        node.metadata.run(node.metadata.controller.delete_topics(names=["orders"]))
        new = node.create("orders")
        old.log.update_config(LogConfig(retention_ms=1))
        housekeeping = node.housekeeping(Journal.open(node.disk, "data/other-journal"))

        node.metadata.run(housekeeping._retain(old))

        logs = [name for name in node.disk.list(new.log.directory) if name.endswith(".log")]
        assert logs == ["00000000000000000000.log"]
