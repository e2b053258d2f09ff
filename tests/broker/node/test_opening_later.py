"""A partition that a full disk keeps offline at the start, and that is opened while the node runs."""

from __future__ import annotations

import errno
import itertools
from contextlib import nullcontext

from simulation import SimulatedFilesystem
from support.log import batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import append_entry
from support.processes.data_node import data_node

from millstream.broker.cluster import StorageFailures
from millstream.broker.log import LogConfig, LogManager, PartitionLog, journal_entries
from millstream.broker.node.housekeeping import Housekeeping
from millstream.wal import Journal

DIRECTORY = "data/logs"
TOPIC_ID = bytes(range(16))
FIRST, MEANWHILE, SECOND = batch(b"first"), batch(b"meanwhile"), batch(b"second")


def append(logs: LogManager, journal: Journal, data: bytes) -> PartitionLog:
    log = logs.get_or_create("orders", TOPIC_ID, 0)
    log.appender.append_as_leader(data, leader_epoch=1, now_ms=NOW_MS)
    journal.enqueue(journal_entries.APPEND, append_entry(log))
    journal.commit()
    return log


def test_journal_names_a_directory_that_was_put_back_and_opened_later() -> None:
    """Otherwise the next start would take later records for those of the directory that was used meanwhile."""
    disk, creation_ids = SimulatedFilesystem(seed=1), itertools.count(1)

    def start() -> tuple[LogManager, Journal]:
        config = LogConfig(retention_ms=-1)  # by the node's clock, the files of this disk are old
        logs = LogManager(disk, DIRECTORY, config_of=lambda topic: config, new_creation_id=creation_ids.__next__)
        logs.load_all()
        journal = Journal.open(disk, f"{DIRECTORY}/journal")
        logs.replay_journal(journal)
        return logs, journal

    append(*start(), FIRST)
    disk = disk.kill()
    disk.rename(f"{DIRECTORY}/orders-0", f"{DIRECTORY}/away")
    logs, journal = start()
    log = logs.get_or_create("orders", TOPIC_ID, 0)
    restarted = journal_entries.encode_restarted(TOPIC_ID, 0, 0, log.creation_id)
    journal.enqueue(journal_entries.RESTARTED, [restarted])
    append(logs, journal, MEANWHILE)
    logs.name_directories([(TOPIC_ID, 0)])

    disk = disk.kill()
    disk.remove_directory(f"{DIRECTORY}/orders-0")
    disk.rename(f"{DIRECTORY}/away", f"{DIRECTORY}/orders-0")
    disk.fail("write", errno.ENOSPC, path_part="orders-0/")
    logs, journal = start()
    assert logs.offline
    with data_node() as node:
        housekeeping = Housekeeping(
            config=lambda: node.metadata.config,
            clock=node.services.clock,
            partitions=node.partitions,
            logs=logs,
            journal=journal,
            failures=StorageFailures(),
            journal_caught_up=node.committer.catch_up,
            filesystem=disk,
            slices=node.services.slices,
            changing_files=lambda: nullcontext(True),
        )
        node.metadata.run(housekeeping._open_offline())
    assert not logs.offline
    log = append(logs, journal, SECOND)

    disk = disk.kill()
    del disk.content(log.active.log_path)[len(FIRST) :]  # as a power failure may do
    logs, _ = start()
    found = logs.get_or_create("orders", TOPIC_ID, 0).read(0, max_bytes=1 << 20, max_offset=2)
    assert [record.value for record in records_of(found.records)] == [b"first", b"second"]
