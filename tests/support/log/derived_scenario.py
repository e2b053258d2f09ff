"""One replica with timestamps, transactions, rolls, truncations, retention and compaction, which crashes at random.

After a start, `check_derived_state` compares the log with its batches. A list of all batches that were ever appended
shows the rest:

- The log has its acknowledged records. Compaction keeps the committed value of each key.
- Retention by age deletes no young record, and deleted records stay deleted.
- The log knows each producer and each open transaction, also when their records were deleted.
"""

from __future__ import annotations

import random

from simulation import SimulatedCrash, SimulatedFilesystem
from simulation.faults.stored_files import contents
from simulation.invariants.derived_state import StoredBatch, batches_in, check_derived_state, outcomes_of

from millstream.broker.log import LogCleaner, LogConfig, LogManager, apply_retention, journal_entries, remove_paths
from millstream.protocol.records import ControlType, Record, build_batch, end_transaction_marker
from millstream.wal import Journal, JournalLimits
from support.log.batches import NOW_MS
from support.log.logs import DIRECTORY, TOPIC, TOPIC_ID, append_entry, remove_checked_files, run_blocking

LIMITS = JournalLimits(commit_bytes_max=40_000, commit_entries_max=32, segment_bytes=49_152, spare_segments_max=1)
RETENTION_MS = 400


class DerivedScenario:
    def __init__(self, seed: int, *, has_checksums: bool = True) -> None:
        self.rng = rng = random.Random(seed)
        self.disk = SimulatedFilesystem(rng.getrandbits(64))
        self.has_checksums = has_checksums
        # Large segments are too large to be read instead of their indexes.
        self.scale = rng.choice((1, 1, 20))
        self.disorder_ms = rng.choice((1, 30, 1000))
        self.config = LogConfig(
            segment_bytes=rng.choice((900, 2000, 5000)) * self.scale,
            index_interval_bytes=rng.choice((60, 400)) * self.scale,
            cleanup_policy=rng.choice((("delete",), ("delete",), ("compact",), ("compact", "delete"))),
            retention_ms=RETENTION_MS,
            retention_bytes=rng.choice((-1, -1, 0, 2500 * self.scale)),
            delete_retention_ms=40,
            min_cleanable_dirty_ratio=0.01,
            file_delete_delay_ms=0,
        )
        self.appended: list[StoredBatch] = []
        self.now_ms, self.epoch = NOW_MS, 0
        self.acknowledged_end = self.high_watermark = self.start_min = self.start_max = 0
        # What each file beside the records contained after each checkpoint.
        self.versions: list[dict[str, bytes]] = []

    # --- restarts ---

    def live(self, operations_max: int) -> None:
        self.disk.crash_at = self.rng.randrange(1, self.rng.choice((25, operations_max, 2 * operations_max)))
        try:
            self.start()
            # A check loads everything, which would hide the mistakes of a first use.
            if self.rng.random() < 0.6:
                self.check()
            while True:
                self.work()
        except SimulatedCrash:
            self.disk = self.disk.power_loss() if self.rng.random() < 0.6 else self.disk.kill()

    def open(self) -> None:
        if not self.has_checksums:
            remove_checked_files(self.disk, DIRECTORY)
        self.logs = LogManager(
            self.disk,
            DIRECTORY,
            config_of=lambda _: self.config,
            new_creation_id=lambda: self.rng.randrange(1, 1 << 63),
        )
        self.journal = Journal.open(self.disk, f"{DIRECTORY}/journal", LIMITS)
        self.logs.find_synced(self.journal)
        self.logs.load_all()
        self.logs.replay_journal(self.journal)

    def start(self) -> None:
        self.open()
        self.serve()

    def serve(self) -> None:
        assert not self.logs.offline, self.logs.offline
        self.log = log = self.logs.get_or_create(TOPIC, TOPIC_ID, 0)
        self.cleaner = LogCleaner(self.logs)
        assert log.log_end_offset >= self.acknowledged_end, "acknowledged records are lost"
        assert self.start_min <= log.log_start_offset <= self.start_max, "the log has a wrong start"
        self._forget_from(log.log_end_offset)
        self.acknowledged_end = log.log_end_offset

    def stop(self) -> None:
        self.commit()
        self.logs.close()
        self.journal.close()

    def restart(self) -> None:
        self.stop()
        self.start()

    def check_records(self) -> None:
        outcomes = outcomes_of(self.appended)
        found = self._visible(check_derived_state(self.log), outcomes)
        assert found == self._visible(self.appended, outcomes), "the log has other records"

    def check(self) -> None:
        self.check_records()
        log, outcomes = self.log, outcomes_of(self.appended)
        sequences = {each.producer_id: each.last_sequence for each in log.producers() if each.last_sequence >= 0}
        assert sequences == self._sequences(), "producers are forgotten"
        first_open = min((offset for offset, outcome in outcomes.items() if outcome is None), default=None)
        assert log.producer_states.first_ongoing_offset == first_open, "transactions are forgotten"

    def _visible(self, batches, outcomes):
        records = [
            record
            for header, records, _ in batches
            if not header.is_control and outcomes.get(header.base_offset, ControlType.COMMIT) is ControlType.COMMIT
            for record in records
            if record.offset >= self.log.log_start_offset
        ]
        if not self.config.compact:
            return records
        return {key: value for key, value in {each.key: each.value for each in records}.items() if value is not None}

    def _sequences(self) -> dict[int, int]:
        headers = [each.header for each in self.appended if each.header.base_sequence >= 0]
        return {each.producer_id: each.base_sequence + each.last_offset_delta for each in headers}

    def _forget_from(self, offset: int) -> None:
        self.appended = [each for each in self.appended if each.header.base_offset < offset]
        self.epoch += 1

    def side_files(self) -> dict[str, bytes]:
        """All files but the segments and the journal, by path."""
        files = contents(self.disk)
        return {
            path: data for path, data in files.items() if not path.endswith((".log", "/")) and "/journal" not in path
        }

    # --- work ---

    def work(self, *, is_beside_thread: bool = False) -> None:
        weights = {self.append: 55, self.commit: 15, self.delete_records: 2}
        if not self.log.segments.is_swapping:
            weights |= {self.truncate: 5, self.retain: 5}
        if not is_beside_thread:
            weights |= {self.checkpoint: 8, self.compact: 6, self.restart: 1}
        self.rng.choices(list(weights), list(weights.values()))[0]()

    def _work_beside_thread(self) -> None:
        while self.rng.random() < 0.45:
            self.work(is_beside_thread=True)

    def append(self) -> None:
        for _ in range(self.rng.randint(1, 3)):
            self.now_ms += self.rng.choice((0, 5, 20))
            data = self._next_batch()
            self.appended += batches_in(data)
            self.log.appender.append_as_follower(data)
        entry = append_entry(self.log)
        if self.rng.random() < 0.15 and (synced := self.log.synced_entry()):
            payload, sync, is_optional = synced
            self.journal.enqueue_reference(journal_entries.SYNCED, [payload], sync, 1, is_optional=is_optional)
        else:
            self.journal.enqueue(journal_entries.APPEND, entry)

    def _next_batch(self) -> bytes:
        rng, offset, choice = self.rng, self.log.log_end_offset, self.rng.random()
        fields = {"base_offset": offset, "partition_leader_epoch": self.epoch}
        if choice < 0.8:
            # Idempotent producers fall silent, so that all their records get deleted.
            producer_id = rng.randrange(3) if choice < 0.6 else 100 + offset // 12
            fields |= {"producer_id": producer_id, "producer_epoch": 0}
            if choice < 0.25:
                outcome = rng.choice((ControlType.ABORT, ControlType.COMMIT))
                return end_transaction_marker(outcome, coordinator_epoch=0, timestamp_ms=self.now_ms, **fields)
            fields |= {"base_sequence": self._sequences().get(producer_id, -1) + 1, "transactional": choice < 0.6}
        values = [rng.randbytes(rng.choice((0, 5, 40, 180)) * self.scale) or None for _ in range(rng.randint(1, 2))]
        records = [
            Record(offset + index, self.now_ms - rng.randrange(self.disorder_ms), b"%d" % rng.randrange(10), value)
            for index, value in enumerate(values)
        ]
        return build_batch(records, **fields)

    def commit(self) -> None:
        self._sync_journal()
        self.acknowledged_end = self.log.log_end_offset
        if self.rng.random() < 0.3:
            self.high_watermark = self.acknowledged_end

    def _sync_journal(self) -> None:
        while self.journal.commit() < self.journal.next_sequence - 1:
            continue

    def truncate(self) -> None:
        offset = self.log.truncation_offset(self.rng.randint(self.high_watermark, self.log.log_end_offset))
        self.acknowledged_end = min(self.acknowledged_end, offset)
        self.journal.enqueue(journal_entries.TRUNCATE, [journal_entries.encode_truncate(TOPIC_ID, 0, offset)])
        self._sync_journal()
        self._forget_from(offset)
        self.log.truncate_to(offset)

    def delete_records(self) -> None:
        if self.config.delete and self.log.log_start_offset < self.high_watermark:
            offset = self.rng.randint(self.log.log_start_offset + 1, self.high_watermark)
            self.start_max = max(self.start_max, offset)
            self.log.advance_log_start(offset)
            self.journal.enqueue(journal_entries.LOG_START, [journal_entries.encode_log_start(TOPIC_ID, 0, offset)])
            self.commit()
            self.start_min = offset

    def retain(self) -> None:
        log, start = self.log, self.log.log_start_offset
        apply_retention(log, self.now_ms, self.high_watermark)
        self.start_max = max(self.start_max, log.log_start_offset)
        if self.config.retention_bytes < 0 and not self.config.compact:
            deleted = [r for each in self.appended for r in each.records if start <= r.offset < log.log_start_offset]
            assert all(self.now_ms - each.timestamp > RETENTION_MS for each in deleted), "young records are deleted"

    def checkpoint(self) -> None:
        checkpoint = self.logs.begin_checkpoint(self.journal.next_sequence)
        self._work_beside_thread()
        self.commit()
        checkpoint.run()
        if self.rng.random() < 0.7:
            self.journal.trim(checkpoint.sequence)
        remove_paths(self.disk, self.logs.take_deleted(self.now_ms, at_once=True))
        self.versions.append(self.side_files())

    def compact(self) -> None:
        if work := self.cleaner.choose(self.now_ms, lambda _: self.high_watermark):
            compaction = self.cleaner.begin(work, self.now_ms, expiry_ms=self.now_ms, is_replicated=True)
            compaction.run()
            self._work_beside_thread()
            run_blocking(self.cleaner.swap(compaction), self._work_beside_swap)

    def _work_beside_swap(self) -> None:
        self._work_beside_thread()
        if self.rng.random() < 0.1:
            self.rng.choice((self.checkpoint, self.check_records))()


def run_derived_seed(seed: int, *, lives: int = 6, operations_max: int = 200) -> int:
    """Run one scenario, and return the number of crashes. Some begin with files without checksums."""
    scenario = DerivedScenario(seed, has_checksums=seed % 3 > 0)
    for _ in range(lives):
        scenario.live(operations_max)
        scenario.has_checksums |= scenario.rng.random() < 0.15
    scenario.start()
    scenario.check()
    return lives
