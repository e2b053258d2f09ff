"""Large appends that only the segments have. `test_crashes.py` has random scenarios."""

from __future__ import annotations

import errno
import itertools

import pytest
from simulation import SimulatedFilesystem
from support.log import batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import append_entry

from millstream.broker.log import EarlierRecords, LogConfig, LogManager, PartitionLog, journal_entries, remove_paths
from millstream.broker.log.cleaning.retention import apply_retention
from millstream.broker.log.producers.producer_state import ProducerStates
from millstream.broker.log.segments.leader_epochs import LeaderEpochs
from millstream.wal import Journal, StorageError, SyncFailed

DIRECTORY = "data/logs"
TOPIC_ID = bytes(range(16))
LOG_DIRECTORY = f"{DIRECTORY}/orders-0"
SEGMENT = f"{LOG_DIRECTORY}/{0:020d}.log"


class Node:
    """One log with its journal. Large appends are written once."""

    def __init__(self) -> None:
        self.disk = SimulatedFilesystem(seed=1)
        self._creation_ids = itertools.count(1)
        self.start()

    def start(self) -> None:
        self.logs = LogManager(self.disk, DIRECTORY, new_creation_id=self._creation_ids.__next__)
        path = f"{DIRECTORY}/journal"
        journal = Journal.open(self.disk, path) if self.disk.exists(path) else None
        if journal is not None:
            self.logs.find_synced(journal)
        self.logs.load_all()
        self.journal = journal or Journal.open(self.disk, path)
        self.logs.replay_journal(self.journal)

    @property
    def log(self) -> PartitionLog:
        return self.logs.get_or_create("orders", TOPIC_ID, 0, config=LogConfig())

    def append(self, value: bytes, *, is_large: bool, **fields: int) -> None:
        log = self.log
        log.appender.append_as_leader(batch(value, **fields), leader_epoch=1, now_ms=NOW_MS)
        entry = append_entry(log)
        if is_large:
            synced = log.synced_entry()
            assert synced is not None
            payload, sync, is_optional = synced
            size_bytes = sum(map(len, entry))
            self.journal.enqueue_reference(journal_entries.SYNCED, [payload], sync, size_bytes, is_optional=is_optional)
        else:
            self.journal.enqueue(journal_entries.APPEND, entry)
        self.journal.commit()

    def truncate(self, offset: int) -> None:
        payload = journal_entries.encode_truncate(TOPIC_ID, 0, offset)
        self.journal.enqueue(journal_entries.TRUNCATE, [payload])
        self.journal.commit()
        self.log.truncate_to(offset)

    def delete_old_records(self) -> None:
        """Retention deletes everything that was appended so far."""
        log = self.log
        log.roll()
        log.update_config(LogConfig(retention_bytes=0, file_delete_delay_ms=0))
        assert apply_retention(log, NOW_MS, log.log_end_offset) == 1

    def begin_directory(self) -> None:
        """Create the missing directory of the log, as `PartitionTable` does."""
        self.log.new_files.make_durable()
        payload = journal_entries.encode_restarted(TOPIC_ID, 0, 0, self.log.creation_id)
        self.journal.enqueue(journal_entries.RESTARTED, [payload])
        self.journal.commit()

    def values(self) -> list[bytes | None]:
        result = self.log.read(self.log.log_start_offset, max_bytes=1 << 20, max_offset=self.log.log_end_offset)
        return [record.value for record in records_of(result.records)]


def test_large_append_survives_a_power_failure_without_a_copy_in_the_journal() -> None:
    node = Node()
    node.append(b"small", is_large=False)
    node.append(b"large" * 100, is_large=True)
    node.append(b"later", is_large=False)
    assert all(b"large" not in bytes(entry.payload) for entry in node.journal.replay())
    node.disk = node.disk.power_loss()
    node.start()
    assert node.values() == [b"small", b"large" * 100, b"later"]


def test_earlier_truncation_is_not_repeated() -> None:
    """It would remove the large append, and the journal could not restore it."""
    node = Node()
    node.append(b"first", is_large=False)
    node.append(b"dropped", is_large=False)
    node.truncate(1)
    node.append(b"large", is_large=True)
    node.disk = node.disk.kill()
    node.start()
    assert node.values() == [b"first", b"large"]


def test_later_truncation_is_repeated() -> None:
    node = Node()
    node.append(b"first", is_large=True)
    node.append(b"dropped", is_large=True)
    before = node.disk.names.copy_after_kill()
    node.truncate(1)
    node.append(b"new", is_large=False)
    # The segment still has the former records, as if the process had been killed before the truncation.
    segment = bytes(before.content(SEGMENT).visible)
    node.disk = node.disk.kill()
    node.disk.content(SEGMENT)[:] = segment
    node.start()
    assert node.values() == [b"first", b"new"]


@pytest.mark.parametrize("damage", ["torn", "header", "missing"])
def test_damaged_large_append_takes_the_log_offline_and_changes_no_file(damage: str) -> None:
    """It was acknowledged, so the log must not become shorter."""
    node = Node()
    node.append(b"first", is_large=True)
    node.append(b"large" * 100, is_large=True)
    node.append(b"later", is_large=False)
    node.disk = node.disk.kill()
    content = node.disk.content(SEGMENT)
    if damage == "torn":
        del content[300:]
    elif damage == "header":
        second = 12 + int.from_bytes(content[8:12])
        content[second + 8 : second + 17] = bytes(9)
    else:
        node.disk.remove(SEGMENT)
    before = bytes(content)
    for _ in range(2):
        node.start()
        assert "although it was synced up to offset 2" in node.logs.offline["orders", 0]
        if damage != "missing":
            assert bytes(node.disk.content(SEGMENT)) == before


def test_large_append_with_a_wrong_checksum_stays_in_the_log_as_a_damage() -> None:
    node = Node()
    node.append(b"first", is_large=True)
    node.append(b"large" * 100, is_large=True)
    node.append(b"later", is_large=False)
    node.disk = node.disk.kill()
    node.disk.content(SEGMENT)[300] ^= 1
    before = bytes(node.disk.content(SEGMENT))
    for _ in range(2):
        node.start()
        assert [(each.start_offset, each.end_offset) for each in node.log.active.damage] == [(1, 2)]
        assert node.log.log_end_offset == 3
        assert bytes(node.disk.content(SEGMENT)) == before


def producer_with_damaged_batch(sequence: int, position: int, mask: bytes) -> Node:
    """Returns the node after a kill. The log has two large batches of one producer."""
    node = Node()
    for each in range(2):
        node.append(b"large" * 100, is_large=True, producer_id=7, producer_epoch=0, base_sequence=each)
    size_bytes = node.log.size_bytes // 2
    node.append(b"later", is_large=False)
    node.disk = node.disk.kill()
    content = node.disk.content(SEGMENT)
    for at, bits in enumerate(mask, start=sequence * size_bytes + position):
        content[at] ^= bits
    node.start()
    return node


@pytest.mark.parametrize("sequence", [0, 1])
@pytest.mark.parametrize(
    ("position", "mask"),
    [(22, b"\x10"), (36, b"\x01"), (43, b"\x80"), (50, b"\xff"), (52, b"\x01"), (56, b"\x01")],
    ids=["transactional", "timestamp", "no producer", "producer id", "epoch", "sequence"],
)
def test_damaged_header_of_a_large_append_does_not_become_producer_state(
    sequence: int, position: int, mask: bytes
) -> None:
    node = producer_with_damaged_batch(sequence, position, mask)
    assert list(node.log.producers()) == list(producer_with_damaged_batch(0, 0, b"").log.producers())
    assert not node.log.active.damage


@pytest.mark.parametrize("sequence", [0, 1])
def test_header_with_many_damaged_bytes_takes_the_log_offline(sequence: int) -> None:
    node = producer_with_damaged_batch(sequence, 50, b"\x01" * 20)
    assert "although it was synced up to offset 2" in node.logs.offline["orders", 0]


@pytest.mark.parametrize("sequence", [0, 1])
@pytest.mark.parametrize("position", [18, 300], ids=["checksum", "value"])
def test_producer_is_known_from_a_damaged_large_append_with_an_intact_header(sequence: int, position: int) -> None:
    node = producer_with_damaged_batch(sequence, position, b"\x01")
    assert node.log.active.damage
    assert [(each.producer_id, each.last_sequence) for each in node.log.producers()] == [(7, 1)]


def test_journal_has_the_records_until_a_checkpoint_knows_where_a_log_began_again() -> None:
    """The entry that began it also has the leader epochs and producers of earlier records (KIP-405)."""
    node = Node()
    log = node.log
    epochs = LeaderEpochs()
    epochs.assign(1, 0)
    earlier = EarlierRecords(50, epochs, ProducerStates())
    payload = journal_entries.encode_continued(TOPIC_ID, 0, 50, earlier.encode())
    log.new_files.make_durable()
    node.journal.enqueue(journal_entries.CONTINUED, [payload])
    node.journal.commit()
    checkpoint = node.logs.begin_checkpoint(0)
    log.truncate_fully_and_start_at(50)
    log.continue_after(earlier.leader_epochs, earlier.producers)
    assert log.synced_entry() is None
    checkpoint.run()  # it began before
    assert log.synced_entry() is None
    node.logs.checkpoint(0)
    assert log.synced_entry() is not None


def test_journal_has_the_records_after_a_failed_sync() -> None:
    """The system may have dropped earlier records from its cache. The journal still has them, and must be replayed."""
    node = Node()
    node.append(b"first", is_large=False)
    node.disk.fail("datasync", errno.EIO, path_part="orders-0")
    with pytest.raises(StorageError):
        node.logs.checkpoint(0)
    assert node.log.synced_entry() is None


def test_large_append_is_not_acknowledged_when_a_checkpoint_fails_at_the_same_time() -> None:
    """The system reports a failed sync only once, so the sync of the commit succeeds without the lost records."""
    node = Node()
    node.append(b"first", is_large=True)
    node.log.appender.append_as_leader(batch(b"second"), leader_epoch=1, now_ms=NOW_MS)
    node.log.write_out()
    synced = node.log.synced_entry()
    assert synced is not None
    node.disk.fail("datasync", errno.EIO, path_part="orders-0")
    with pytest.raises(StorageError):
        node.logs.checkpoint(0)
    with pytest.raises(SyncFailed):
        synced[1]()


def test_sync_includes_a_file_that_the_one_before_it_could_not_open() -> None:
    """A mirror syncs its records first, and ignores errors, because the commit syncs them again."""
    node = Node()
    node.append(b"first", is_large=True)
    node.log.appender.append_as_leader(batch(b"second"), leader_epoch=1, now_ms=NOW_MS)
    node.log.write_out()
    synced = node.log.synced_entry()
    assert synced is not None
    node.log.disk.forget(node.log.active.log_path)
    node.disk.fail("open", errno.EMFILE, path_part="orders-0")
    with pytest.raises(StorageError):
        synced[1]()
    node.disk.fail("datasync", errno.EIO, path_part="orders-0")
    with pytest.raises(SyncFailed):
        synced[1]()


def test_large_append_is_not_acknowledged_after_an_unexpected_error_of_its_sync() -> None:
    """The thread that syncs ahead of the commit may be the only one that sees the error."""
    node = Node()
    node.append(b"first", is_large=True)
    node.log.appender.append_as_leader(batch(b"second"), leader_epoch=1, now_ms=NOW_MS)
    node.log.write_out()
    synced = node.log.synced_entry()
    assert synced is not None

    def fail_once(operation: str, path: str) -> None:
        node.disk.before_operation = None
        raise MemoryError

    node.disk.before_operation = fail_once
    with pytest.raises(MemoryError):
        synced[1]()
    with pytest.raises(SyncFailed):
        synced[1]()


def test_large_append_is_not_acknowledged_when_a_failed_write_cannot_be_removed() -> None:
    """As after a failed checkpoint: the error was reported to the sync that came first."""
    node = Node()
    node.append(b"first", is_large=True)
    node.log.appender.append_as_leader(batch(b"second"), leader_epoch=1, now_ms=NOW_MS)
    node.log.write_out()
    synced = node.log.synced_entry()
    assert synced is not None
    node.disk.fail("write", errno.EIO, path_part="orders-0")
    node.disk.fail("datasync", errno.EIO, path_part="orders-0")
    node.log.appender.append_as_leader(batch(b"third"), leader_epoch=1, now_ms=NOW_MS)
    with pytest.raises(StorageError):
        node.log.write_out()
    with pytest.raises(SyncFailed):
        synced[1]()


def test_large_append_is_journalled_until_a_checkpoint_when_retention_deleted_unsynced_records() -> None:
    node = Node()
    node.append(b"first", is_large=True)
    node.append(b"second", is_large=False)
    node.delete_old_records()
    assert node.log.synced_entry() is None
    node.logs.checkpoint(0)
    node.append(b"large" * 100, is_large=True)
    node.disk = node.disk.power_loss()
    node.start()
    assert node.values() == [b"large" * 100]


def test_large_append_of_an_earlier_release_survives_when_retention_deleted_unsynced_records_before_it() -> None:
    """Only the entry about it says that the log starts after them."""
    node = Node()
    node.append(b"first", is_large=True)
    node.append(b"second", is_large=False)
    node.delete_old_records()
    node.append(b"large" * 100, is_large=False)
    entry = journal_entries.encode_synced(TOPIC_ID, 0, 3, 2, node.log.creation_id)
    node.journal.enqueue_reference(journal_entries.SYNCED, [entry], node.log.prepare_sync(), 1, is_optional=False)
    node.journal.commit()
    node.disk.damage(SEGMENT, node.disk.size(SEGMENT) - 5, bytes(5))
    node.disk = node.disk.power_loss()
    node.start()
    assert node.values() == [b"large" * 100]


def test_producer_is_restored_from_a_deleted_segment_that_no_checkpoint_has_covered() -> None:
    node = Node()
    node.append(b"deleted", is_large=False, producer_id=7, producer_epoch=0, base_sequence=0)
    node.log.roll()
    node.log.advance_log_start(1)
    node.append(b"large", is_large=True)
    node.disk.remove(f"{LOG_DIRECTORY}/{1:020d}.snapshot")  # it was not synced
    node.disk = node.disk.kill()
    node.start()
    assert (node.log.log_start_offset, [each.producer_id for each in node.log.producers()]) == (1, [7])


def test_entries_of_a_lost_directory_are_not_kept() -> None:
    """They are only worth a directory of their own if the log did not lose them."""
    node = Node()
    node.append(b"first", is_large=True)
    node.append(b"second", is_large=False)
    node.disk = node.disk.kill()
    node.disk.remove_directory(LOG_DIRECTORY)
    node.start()
    node.begin_directory()
    node.append(b"new", is_large=False)
    node.disk = node.disk.kill()
    node.start()
    assert node.values() == [b"new"]
    assert not [name for name in node.disk.list(DIRECTORY) if name.endswith("-stray")]
    assert not node.logs.replaced_ends


def test_directory_can_be_put_back_after_retention_has_deleted_large_appends() -> None:
    node = Node()
    node.append(b"first", is_large=True)
    node.delete_old_records()
    node.append(b"second", is_large=False)
    node.logs.checkpoint(0)
    remove_paths(node.disk, node.logs.take_deleted(NOW_MS))
    node.disk = node.disk.kill()
    node.disk.rename(LOG_DIRECTORY, f"{DIRECTORY}/away")
    node.start()
    node.begin_directory()
    node.logs.name_directories([(TOPIC_ID, 0)])
    node.disk = node.disk.kill()
    node.disk.remove_directory(LOG_DIRECTORY)
    node.disk.rename(f"{DIRECTORY}/away", LOG_DIRECTORY)
    node.start()
    assert node.values() == [b"second"]


def test_shutdown_is_not_clean_after_a_large_append_could_not_be_synced() -> None:
    """The segment may have lost earlier records, which the last checkpoint would cover. The journal still has them."""
    node = Node()
    node.append(b"small", is_large=False)
    node.disk.fail("datasync", errno.EIO, path_part=SEGMENT)
    with pytest.raises(SyncFailed):
        node.append(b"large", is_large=True)
    with pytest.raises(StorageError, match="not clean"):
        node.logs.close()
    node.disk = node.disk.power_loss()
    node.start()
    assert node.values()[0] == b"small"


def test_large_append_is_synced_while_a_checkpoint_ends_that_began_before_a_truncation() -> None:
    """For a moment, the recovery point is then above records that are not synced."""
    node = Node()
    for value in (b"first", b"dropped", b"dropped"):
        node.append(value, is_large=False)
    former_end = node.logs.begin_checkpoint(0).work[0].end_offset
    node.truncate(1)
    node.append(b"second", is_large=False)
    node.log.roll()
    node.log.recovery.offset = former_end
    node.append(b"large", is_large=True)
    node.disk = node.disk.power_loss()
    node.start()
    assert not node.logs.offline
    result = node.log.read(1, max_bytes=1, max_offset=2)
    assert [record.value for record in records_of(result.records)] == [b"second"]
