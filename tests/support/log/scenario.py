"""Random operations on a node's journal and logs, with random crashes. A model checks the guarantees after each
restart.

- Acknowledged records exist: each record with a durable journal entry has its bytes, offset and epoch.
- There are no duplicates and no gaps: the offsets from the log's start to its end are consecutive.
- Deleted records stay deleted if the truncation or deletion is durable in the journal.
- All other records were really appended at their offset.
- Producers stay idempotent: the last batch of a producer, sent again, is a duplicate with its old offset.
"""

from __future__ import annotations

import errno
import random

from simulation import SimulatedCrash, SimulatedFilesystem
from simulation.invariants.derived_state import check_derived_state

from millstream.broker.log import Checkpoint, LogConfig, LogManager, PartitionLog, journal_entries, remove_paths
from millstream.broker.log.cleaning.retention import apply_retention
from millstream.wal import Journal, JournalLimits, StorageError
from support.log.batches import NOW_MS, batch
from support.log.logs import append_entry
from support.log.model import Operation, PartitionModel, Row

DIRECTORY = "data/logs"
LIMITS = JournalLimits(commit_bytes_max=20_000, commit_entries_max=32, segment_bytes=24_576, spare_segments_max=1)
CONFIG = LogConfig(
    segment_bytes=2500,
    index_interval_bytes=200,
    segment_index_bytes=800,
    max_message_bytes=2000,
    retention_bytes=6000,
    file_delete_delay_ms=0,
)
PRODUCER_ID = 77
NEVER = 1 << 62  # larger than the sequence of any entry

FAULTS = (
    ("datasync", errno.EIO),
    ("write", errno.ENOSPC),
    ("write", errno.EIO),
    ("rename", errno.EIO),
    ("create", errno.ENOSPC),
    ("sync_directory", errno.EIO),
    ("truncate", errno.EIO),
)


class LogScenario:
    """One data directory with any number of restarts. `rng` chooses the operations. The disk's own generator decides
    which writes survive a crash.

    With `writes_once`, the journal has no copy of some appends.

    With `opens_later`, logs that a fault took offline at the start are opened while the others are served. Otherwise
    the node restarts."""

    def __init__(
        self, seed: int, *, opens_later: bool = False, works_between_steps: bool = False, writes_once: bool = False
    ) -> None:
        self.writes_once = writes_once
        self.written_once = 0
        # The last journal entry that was acknowledged since the last start.
        self.acknowledged = 0
        self.opens_later = opens_later
        self.works_between_steps = works_between_steps
        self.opened_later = 0
        self.rng = random.Random(seed)
        self.disk = SimulatedFilesystem(self.rng.getrandbits(64))
        self.models: list[PartitionModel] = []
        self.removed: dict[bytes, int] = {}  # topic id -> sequence of its REMOVED entry
        self.topics = 0
        self.values = 0
        self.epoch = 1
        self.crashes = 0
        self.faults = 0
        self.faulty = False
        self.checkpoint_begins = False

    # --- restarts --------------------------------------------------------------------------------------------------

    def live(self, *, operations_max: int) -> None:
        """Start, check and work until a crash within `operations_max` changes of the disk."""
        self.disk.crash_at = self.rng.randrange(1, operations_max + 1)
        self.faulty = self.rng.random() < (0.7 if self.opens_later else 0.2)
        if self.faulty:
            operation, error = self.rng.choice(FAULTS)
            self.disk.fail(operation, error, skip=self.rng.randrange(10 if self.opens_later else operations_max // 2))
        try:
            self.start()
            while True:
                self.work()
                if self.rng.random() < 0.02:
                    self.stop()
                    self.start()
        except StorageError:
            self.faults += 1
            self.disk = self.disk.kill()
        except SimulatedCrash:
            self.crashes += 1
            self.disk = self.disk.power_loss() if self.rng.random() < 0.7 else self.disk.kill()

    def start(self) -> None:
        self.checkpoint_begins = False
        self.logs = LogManager(
            self.disk,
            DIRECTORY,
            config_of=lambda topic: CONFIG,
            open_files_max=5,
            new_creation_id=lambda: self.rng.randrange(1, 1 << 63),
        )
        path = f"{DIRECTORY}/journal"
        journal = Journal.open(self.disk, path, LIMITS) if self.writes_once and self.disk.exists(path) else None
        if journal is not None:
            self.logs.find_synced(journal)
        self.logs.load_all()
        self.journal = journal or Journal.open(self.disk, path, LIMITS)
        self.logs.replay_journal(self.journal)
        self.logs.journal_returned(self.journal)
        self.check()

    def stop(self) -> None:
        self.commit()
        self.logs.close()
        self.journal.close()

    def check(self) -> None:
        # An acknowledged entry may be missing if the segments have its records.
        durable = max(self.journal.durable_sequence, self.acknowledged)
        self.acknowledged = 0
        if self.logs.offline and self.faulty and not self.opens_later:
            # A fault occurred while a log was opened. It stays offline until the next start.
            raise StorageError(str(self.logs.offline))
        late = [model for model in self.models if (model.topic, 0) in self.logs.offline]
        self.check_those([model for model in self.models if model not in late], durable)
        if self.faulty and self.logs.offline:
            self.never_durable(late, durable)
            self.open_later()
            self.opened_later += len(late)
        assert not self.logs.offline, self.logs.offline
        self.check_those(late, durable)

    def check_those(self, models: list[PartitionModel], durable: int) -> None:
        # The node's metadata removes a topic before its logs are deleted. So it also knows which logs a crash restored.
        back = [log for log in self.logs.logs.values() if self.removed.get(log.topic_id, durable + 1) <= durable]
        assert not back, f"{back} exist again although their deletion was durable"
        self.logs.set_aside_strays({(model.topic_id, 0) for model in self.models if model.topic_id not in self.removed})
        for model in models:
            log = self.logs.find(model.topic_id, 0)
            if model.topic_id in self.removed:
                del self.removed[model.topic_id]
                self.models.remove(model)
                continue
            if log is None:
                # The log was not durable. The node creates it again, as for any assigned partition without a log.
                log = self.logs.get_or_create(model.topic, model.topic_id, 0, config=CONFIG)
                if self.writes_once:  # the known seeds of other scenarios depend on the number of entries
                    restarted = journal_entries.encode_restarted(log.topic_id, 0, 0, log.creation_id)
                    self.journal.enqueue(journal_entries.RESTARTED, [restarted])
            assert log.topic == model.topic
            model.check(log, durable)
            check_derived_state(log)
            self.check_producer(log)

    def never_durable(self, late: list[PartitionModel], durable: int) -> None:
        """Mark the operations that a crash lost before they were durable.

        New journal entries reuse their sequence numbers, so the numbers no longer identify them."""
        for operation in [operation for model in late for operation in model.operations]:
            if operation.sequence > durable:
                operation.sequence = NEVER
        self.removed |= {topic_id: NEVER for topic_id, sequence in self.removed.items() if sequence > durable}

    def open_later(self) -> None:
        """Open the offline logs and replay the journal while the others are served."""
        for key in self.logs.reopenable_partitions():
            self.serve_the_others()
            self.logs.reopen(*key)
        if self.logs.is_replaying:
            for entry in self.journal.replay():
                if self.rng.random() < 0.1:
                    self.serve_the_others()
                self.logs.replay_entry(entry)
            self.logs.finish_reopening(NOW_MS)
        if self.logs.offline:
            raise StorageError(str(self.logs.offline))  # offline until a restart, or because of another fault

    def serve_the_others(self) -> None:
        served = [(log, model) for model in self.models if (log := self.logs.find(model.topic_id, 0)) is not None]
        for log, model in served:
            self.append(log, model)
        if self.rng.random() < 0.5:
            self.checkpoint_of_what_is_there()

    def checkpoint_of_what_is_there(self) -> None:
        checkpoint = self.logs.begin_checkpoint(self.journal.next_sequence)
        self.commit()
        checkpoint.run()
        self.journal.trim(checkpoint.sequence)

    def check_producer(self, log: PartitionLog) -> None:
        """The producer state of the log must match its records."""
        last: tuple[int, bytes] | None = None
        model = self.model_of(log)
        for offset, row in model.rows.items():
            if row.value.startswith(b"idempotent "):
                last = offset, row.value
        if last is None or log.log_start_offset > 0:
            return
        sequence = int(last[1].split()[1])
        again = batch(last[1], producer_id=PRODUCER_ID, producer_epoch=0, base_sequence=sequence)
        result = log.appender.append_as_leader(again, leader_epoch=self.epoch, now_ms=NOW_MS)
        assert result.is_duplicate and result.base_offset == last[0], f"{log}: sending {last} again returned {result}"

    # --- work ------------------------------------------------------------------------------------------------------

    def work(self) -> None:
        choice = self.rng.random()
        model = self.a_partition()
        log = self.logs.find(model.topic_id, 0)
        assert log is not None
        if choice < 0.62:
            self.append(log, model)
        elif choice < 0.80:
            self.commit()
        elif choice < 0.86:
            if not self.checkpoint_begins:
                self.checkpoint()
        elif choice < 0.90:
            self.truncate(log, model)
        elif choice < 0.93:
            self.delete_records(log, model)
        elif choice < 0.96:
            apply_retention(log, NOW_MS, log.log_end_offset)
            model.retained_from = max(model.retained_from, log.log_start_offset)
            remove_paths(self.disk, self.logs.take_deleted(NOW_MS))
        elif choice < 0.97:
            self.restart_log(log, model)
        elif choice < 0.985:
            self.epoch += 1
        else:
            self.remove(log, model)

    def a_partition(self) -> PartitionModel:
        alive = [model for model in self.models if model.topic_id not in self.removed]
        if len(alive) < 2 or (len(alive) < 4 and self.rng.random() < 0.02):
            name = f"topic-{self.rng.randrange(3)}"
            if all(model.topic != name for model in alive):
                self.topics += 1
                model = PartitionModel(name, self.topics.to_bytes(16, "big"))
                self.models.append(model)
                self.logs.get_or_create(model.topic, model.topic_id, 0, config=CONFIG)
                return model
        return self.rng.choice(alive) if alive else self.a_partition()

    def model_of(self, log: PartitionLog) -> PartitionModel:
        return next(model for model in self.models if model.topic_id == log.topic_id)

    def append(self, log: PartitionLog, model: PartitionModel) -> None:
        """Some batches, one write and one journal entry, like one event-loop iteration."""
        # Added before the first write, because a crash may keep any part of it.
        operation = Operation(self.journal.next_sequence)
        model.operations.append(operation)
        for _ in range(self.rng.randrange(1, 4)):
            if self.rng.random() < 0.3:
                sequence = next((p.last_sequence for p in log.producers()), -1) + 1
                values = [b"idempotent %d %d" % (sequence, self._next_value())]
                data = batch(*values, producer_id=PRODUCER_ID, producer_epoch=0, base_sequence=sequence)
            else:
                size = self.rng.choice((1, 30, 30, 200, 900))
                values = [b"%d " % self._next_value() + bytes(size) for _ in range(self.rng.randrange(1, 3))]
                data = batch(*values)
            base_offset = log.log_end_offset
            operation.rows |= {base_offset + index: Row(value, self.epoch) for index, value in enumerate(values)}
            result = log.appender.append_as_leader(data, leader_epoch=self.epoch, now_ms=NOW_MS)
            assert not result.is_duplicate and result.base_offset == base_offset
        if self.writes_once and operation.sequence % 3 == 0:
            log.write_pending()  # as a mirror does
            if (ahead := log.begin_sync()) is not None:
                ahead.run()
        entry = append_entry(log)
        synced = log.synced_entry() if self.writes_once and self.rng.random() < 0.4 else None
        if synced is None:
            assert self.journal.enqueue(journal_entries.APPEND, entry) == operation.sequence
        else:
            payload, sync, is_optional = synced
            sequence = self.journal.enqueue_reference(
                journal_entries.SYNCED, [payload], sync, sum(map(len, entry)), is_optional=is_optional
            )
            assert sequence == operation.sequence
            self.written_once += 1

    def _next_value(self) -> int:
        self.values += 1
        return self.values

    def commit(self) -> None:
        self.acknowledged = self.journal.commit()

    def checkpoint(self) -> None:
        """Like the node: the journal is durable up to the checkpoint before the recovery points are written."""
        checkpoint = self.begin_checkpoint()
        self.commit()
        if self.rng.random() < 0.3:
            self.work_beside(checkpoint.run)
        else:
            checkpoint.run()
        self.journal.trim(checkpoint.sequence)

    def begin_checkpoint(self) -> Checkpoint:
        steps = self.logs.begin_checkpoint_steps(self.journal.next_sequence)
        while True:
            try:
                next(steps)
            except StopIteration as end:
                self.checkpoint_begins = False
                checkpoint: Checkpoint = end.value
                return checkpoint
            self.checkpoint_begins = True
            if self.works_between_steps:
                self.work()

    def work_beside(self, run: object) -> None:
        """Append and truncate between the begin of a checkpoint and its syncs."""
        model = self.a_partition()
        log = self.logs.find(model.topic_id, 0)
        assert log is not None and callable(run)
        self.append(log, model)
        if self.rng.random() < 0.3:
            self.truncate(log, model)
        run()

    def truncate(self, log: PartitionLog, model: PartitionModel) -> None:
        offset = self.rng.randrange(log.log_start_offset, log.log_end_offset + 1)
        # Batches are truncated completely, so the log may end before this offset.
        offset = log.truncation_offset(offset)
        model.operations.append(Operation(self.journal.next_sequence, truncated_to=offset))
        self.journal.enqueue(journal_entries.TRUNCATE, [journal_entries.encode_truncate(log.topic_id, 0, offset)])
        self.commit()
        log.truncate_to(offset)
        assert log.log_end_offset == offset

    def delete_records(self, log: PartitionLog, model: PartitionModel) -> None:
        offset = self.rng.randrange(log.log_start_offset, log.log_end_offset + 1)
        if offset == log.log_start_offset:
            return
        model.operations.append(Operation(self.journal.next_sequence, started_at=offset))
        log.advance_log_start(offset)
        self.journal.enqueue(journal_entries.LOG_START, [journal_entries.encode_log_start(log.topic_id, 0, offset)])

    def restart_log(self, log: PartitionLog, model: PartitionModel) -> None:
        offset = self.rng.randrange(log.log_end_offset + 1, log.log_end_offset + 50)
        log.new_files.make_durable()
        model.operations.append(Operation(self.journal.next_sequence, restarted_at=offset))
        restarted = journal_entries.encode_restarted(log.topic_id, 0, offset, log.creation_id)
        self.journal.enqueue(journal_entries.RESTARTED, [restarted])
        self.commit()
        log.truncate_fully_and_start_at(offset)

    def remove(self, log: PartitionLog, model: PartitionModel) -> None:
        self.removed[model.topic_id] = self.journal.next_sequence
        self.journal.enqueue(journal_entries.REMOVED, [journal_entries.encode_removed(log.topic_id, 0)])
        self.logs.delete(log)


def run_log_seed(seed: int, *, lives: int = 4, operations_max: int = 120) -> int:
    """Run one scenario. Returns the number of crashes and faults. Raises AssertionError if a guarantee was broken."""
    scenario = _run(LogScenario(seed), lives, operations_max)
    return scenario.crashes + scenario.faults


def run_checkpoint_steps_seed(seed: int, *, lives: int = 8, operations_max: int = 200) -> int:
    """Run one scenario in which logs change while a checkpoint begins. Returns the number of crashes and faults."""
    scenario = _run(LogScenario(seed, works_between_steps=True), lives, operations_max)
    return scenario.crashes + scenario.faults


def run_synced_seed(seed: int, *, lives: int = 8, operations_max: int = 200) -> int:
    """Run one scenario in which the journal has no copy of some appends. Returns how many."""
    choices = random.Random(seed)
    opens_later, between_steps = choices.random() < 0.2, choices.random() < 0.4
    scenario = LogScenario(seed, opens_later=opens_later, works_between_steps=between_steps, writes_once=True)
    return _run(scenario, lives, operations_max).written_once


def run_late_opening_seed(seed: int, *, lives: int = 8, operations_max: int = 120) -> int:
    """Run one scenario in which offline logs are opened later. Returns how many were."""
    return _run(LogScenario(seed, opens_later=True), lives, operations_max).opened_later


def _run(scenario: LogScenario, lives: int, operations_max: int) -> LogScenario:
    for _ in range(lives):
        scenario.live(operations_max=operations_max if scenario.rng.random() < 0.8 else 20)
    scenario.faulty = False
    scenario.start()
    scenario.stop()
    scenario.start()
    return scenario
