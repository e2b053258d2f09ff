"""Checkpoints wait while a backup copies the files, because the copy would begin again after each one."""

from __future__ import annotations

from support.log import batch
from support.log.batches import NOW_MS
from support.processes.data_node import data_node

from millstream.broker.node.housekeeping import JOURNAL_BYTES_DURING_BACKUP_MAX
from millstream.wal import Journal

GIB = 1024**3


def test_backup_postpones_checkpoints_after_any_number_of_large_appends() -> None:
    """The journal counts large appends until it begins its next file, although a checkpoint has synced them."""
    with data_node() as node:
        log = node.create("orders").log
        journal, is_backup = Journal.open(node.disk, "data/other-journal"), False
        housekeeping = node.housekeeping(journal, is_backup=lambda: is_backup)

        def append(size_bytes: int) -> int:
            """Returns the recovery point afterwards."""
            log.appender.append_as_leader(batch(b"x"), leader_epoch=1, now_ms=NOW_MS)
            log.write_out()
            journal.enqueue_reference(7, [b"about records"], lambda: None, size_bytes)
            journal.commit()
            node.metadata.run(housekeeping._maintain_journal())
            return node.services.logs.files.recovery_points["orders", 0]

        assert append(2 * JOURNAL_BYTES_DURING_BACKUP_MAX) == 1
        is_backup = True
        assert append(GIB) == 1
        is_backup = False
        assert append(GIB) == 3
