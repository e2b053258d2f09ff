"""Opening a node's storage: the effective `flush` setting, and the journal of the previous run."""

from __future__ import annotations

import itertools
import logging
from dataclasses import replace

import pytest
from simulation import SimulatedFilesystem
from support.log import batch
from support.log.batches import NOW_MS, records_of
from support.log.logs import append_entry

from millstream.broker.config import BrokerConfig
from millstream.broker.log import journal_entries
from millstream.broker.metadata import EMPTY_IMAGE, MetadataDelta, MetadataImage, PartitionRecord, TopicRecord
from millstream.broker.node.storage import MetadataOffsetCheckpoint, Storage, forget_missing_records, open_storage

TOPIC_ID = bytes(range(16))


def opened(disk: SimulatedFilesystem, flush: str, boot_id: str = "first") -> Storage:
    config = BrokerConfig.from_properties({"log.dirs": "data", "flush": flush, "log.flush.interval.ms": "100"})
    return open_storage(
        config,
        disk,
        files_max=8,
        now_ms=NOW_MS,
        new_creation_id=itertools.count(1).__next__,
        boot_id=boot_id,
    )


def killed_after_appends(partitions: int) -> SimulatedFilesystem:
    """Simulate a run with flush=commit that wrote one record to each partition and was killed."""
    disk = SimulatedFilesystem(seed=1)
    disk.make_directory("data")
    storage = opened(disk, "commit")
    for partition in range(partitions):
        log = storage.logs.get_or_create("orders", TOPIC_ID, partition)
        log.appender.append_as_leader(batch(b"kept"), leader_epoch=1, now_ms=NOW_MS)
        storage.journal.enqueue(journal_entries.APPEND, append_entry(log))
    storage.journal.commit()
    return disk.kill()


def test_journal_is_empty_after_a_start_with_flush_os() -> None:
    disk = killed_after_appends(1)

    storage = opened(disk, "os")

    assert storage.flush == "os"
    assert not list(storage.journal.replay())
    log = storage.logs.logs[TOPIC_ID, 0]
    assert [record.value for record in records_of(bytes(log.read(0, max_bytes=999, max_offset=1).records))] == [b"kept"]


def test_flush_os_acts_as_commit_while_an_offline_partition_needs_the_journal(
    caplog: pytest.LogCaptureFixture,
) -> None:
    disk = killed_after_appends(2)
    disk.content("data/orders-1/partition.metadata")[:] = b"damaged"

    with caplog.at_level(logging.WARNING):
        storage = opened(disk, "os")

    assert list(storage.logs.offline) == [("orders", 1)]
    assert storage.flush == "commit"
    assert len(list(storage.journal.replay())) == 2
    assert "flush=os is not used until the next start: 1 offline partitions need the journal" in caplog.text


@pytest.mark.parametrize("flush", ["commit", "interval"])
def test_journal_of_the_previous_run_is_continued(flush: str) -> None:
    disk = killed_after_appends(1)

    storage = opened(disk, flush)

    assert storage.flush == flush
    assert len(list(storage.journal.replay())) == 1


@pytest.mark.parametrize(
    ("flush", "boot_id", "may_lack_records"),
    [("os", "first", False), ("os", "second", True), ("interval", "second", True), ("commit", "second", False)],
)
def test_node_may_lack_records_when_the_system_was_restarted(flush: str, boot_id: str, may_lack_records: bool) -> None:
    """With flush=commit, the journal was synced before each acknowledgement."""
    disk = killed_after_appends(1)
    opened(disk, flush)
    assert opened(disk.kill(), flush, boot_id).may_lack_records is may_lack_records


@pytest.mark.parametrize("has_journal", [True, False])
def test_power_failure_outlasts_a_restart_and_does_not_explain_a_missing_journal(has_journal: bool) -> None:
    disk = killed_after_appends(1)
    opened(disk, "interval")
    if not has_journal:
        disk.remove_directory("data/journal")
    for _ in range(2):
        disk = disk.kill()
        assert opened(disk, "interval", "second").has_lost_power is has_journal


def test_node_lacks_no_records_when_it_was_stopped_before_the_system() -> None:
    storage = opened(killed_after_appends(1), "os")
    storage.logs.close()
    assert not opened(storage.logs.disk.filesystem, "os", "second").may_lack_records


def test_node_may_lack_records_when_its_journal_is_missing() -> None:
    disk = killed_after_appends(1)
    disk.remove_directory("data/journal")
    assert opened(disk, "commit").may_lack_records
    # Also after another start, until the broker has reported it.
    disk = disk.kill()
    assert opened(disk, "commit").may_lack_records
    forget_missing_records(disk, "data")
    assert not opened(disk.kill(), "commit").may_lack_records


@pytest.mark.parametrize("is_journalled", [True, False])
def test_node_may_lack_records_when_the_journal_has_a_truncation_but_not_the_records_after_it(
    is_journalled: bool,
) -> None:
    """With flush=interval, a killed process may not have written the last entries of the journal. The replay repeats
    the truncation, also if a checkpoint was made since."""
    disk = killed_after_appends(1)
    storage = opened(disk, "interval")
    (log,) = storage.logs.logs.values()
    storage.journal.enqueue(journal_entries.TRUNCATE, [journal_entries.encode_truncate(TOPIC_ID, 0, 0)])
    storage.journal.commit()
    log.truncate_to(0)
    storage.journal.trim(storage.logs.checkpoint(storage.journal.next_sequence))
    log.appender.append_as_leader(batch(b"acknowledged"), leader_epoch=2, now_ms=NOW_MS)
    storage.journal.enqueue(journal_entries.APPEND, append_entry(log))
    if is_journalled:
        storage.journal.commit()

    disk = disk.kill()
    storage = opened(disk, "interval")

    (log,) = storage.logs.logs.values()
    assert (log.log_end_offset, storage.may_lack_records) == (int(is_journalled), not is_journalled)
    # Also after another start, until the broker has reported it.
    assert opened(disk.kill(), "interval").may_lack_records is not is_journalled


TOPIC_ID = b"t" * 16


def at(offset: int) -> MetadataImage:
    return replace(EMPTY_IMAGE, metadata_offset=offset)


def checkpoint(disk: SimulatedFilesystem) -> MetadataOffsetCheckpoint:
    return MetadataOffsetCheckpoint(disk, "data", log_end=lambda: 7)


def new_disk() -> SimulatedFilesystem:
    disk = SimulatedFilesystem()
    disk.make_directory("data")
    return disk


def test_older_metadata_is_recognized_when_a_topic_was_created_after_it() -> None:
    disk = new_disk()
    delta = MetadataDelta(at(6))
    delta.replay_all([TopicRecord("orders", TOPIC_ID), PartitionRecord(TOPIC_ID, 0, [1], [1], 1)])
    image = delta.complete(7)

    checkpoint(disk).on_metadata_update(delta, image)

    assert not checkpoint(disk).is_covered_by(at(6))
    assert checkpoint(disk).is_covered_by(at(7))


def test_directory_of_an_earlier_version_trusts_its_metadata() -> None:
    assert checkpoint(new_disk()).is_covered_by(at(1))


def test_uncertainty_stays_until_all_partitions_are_assigned() -> None:
    disk = new_disk()
    checkpoint(disk).set_uncertain()
    disk = disk.power_loss()
    assert not checkpoint(disk).is_covered_by(at(10**12))
    checkpoint(disk).set_certain(at(5))
    assert checkpoint(disk).is_covered_by(at(5))
