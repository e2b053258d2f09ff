"""One replica that leaves a node and comes back at random, with random kills and power failures.

After each start the replica is not offline, and has all records that were acknowledged since it last came back.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from types import SimpleNamespace

from simulation import SimulatedCrash, SimulatedFilesystem

from millstream.broker.log import LogManager, PartitionLog, journal_entries, remove_paths
from millstream.broker.log.cleaning.retention import apply_retention
from millstream.broker.metadata import PartitionImage, TopicImage
from millstream.broker.partition.replica_files import ReplicaFiles
from millstream.broker.partition.replica_logs import ReplicaLogs
from millstream.wal import Journal
from support.log.batches import NOW_MS, batch, records_of
from support.log.logs import append_entry
from support.log.scenario import CONFIG, DIRECTORY, LIMITS

NODE_ID, LEADER_ID = 1, 2
TOPIC_ID = b"r" * 16
ASSIGNED = PartitionImage(0, (LEADER_ID, NODE_ID), (LEADER_ID,), LEADER_ID)
TOPIC = TopicImage("t", TOPIC_ID, (ASSIGNED,))


class SlowCommitter:
    """The journal, the event loop and a worker thread of a node. Nothing happens before `commit` and `notify`."""

    def __init__(self, journal: Journal) -> None:
        self.journal = journal
        self._waiting: deque[tuple[int, Callable[[], None]]] = deque()
        self._later: deque[Callable[[], None]] = deque()

    def append(self, kind, parts, on_durable) -> None:
        self.wait_for(self.journal.enqueue(kind, parts), on_durable)

    def append_durably(self, kind, payload, on_durable) -> None:
        self.append(kind, [payload], on_durable)

    def wait_for(self, sequence: int, on_durable: Callable[[], None]) -> None:
        self._waiting.append((sequence, on_durable))

    def add(self, callback: Callable[[], None]) -> None:
        self._later.append(callback)

    def submit(self, work: Callable[[], None]) -> SimpleNamespace:
        self.add(work)
        return SimpleNamespace(add_done_callback=lambda callback: self.add(lambda: callback(None)))

    def commit(self) -> None:
        while self.journal.commit() < self.journal.next_sequence - 1:
            continue

    def notify(self, durable_sequence: int) -> None:
        while self._waiting and self._waiting[0][0] <= durable_sequence:
            self._waiting.popleft()[1]()
        while self._later:
            self._later.popleft()()


class ReturningReplica:
    """`steps` tells what happened, for the message of a failure."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.disk = SimulatedFilesystem(self.rng.getrandbits(64))
        self.is_assigned = True
        self.acknowledged: dict[int, bytes] = {}
        self.steps: list[str] = []
        self.returns = 0
        self.log: PartitionLog | None = None
        self._values = 0

    def live(self) -> None:
        self.disk.crash_at = self.rng.randrange(1, 150)
        try:
            self.start()
            for _ in range(self.rng.randrange(25)):
                self.work()
        except SimulatedCrash:
            self.steps.append("...")
        is_killed = self.rng.random() < 0.6
        self.steps.append("KILL" if is_killed else "POWER")
        self.disk = self.disk.kill() if is_killed else self.disk.power_loss()
        if self.rng.random() < 0.2:  # while the node is down
            self.is_assigned, self.acknowledged = not self.is_assigned, {}
            self.steps.append(f"assigned={self.is_assigned}")

    def start(self) -> None:
        self.logs = LogManager(
            self.disk, DIRECTORY, config_of=lambda topic: CONFIG, new_creation_id=lambda: self.rng.randrange(1, 1 << 63)
        )
        path = f"{DIRECTORY}/journal"
        journal = Journal.open(self.disk, path, LIMITS) if self.disk.exists(path) else None
        if journal is not None:
            self.logs.find_synced(journal)
        self.logs.load_all()
        self.journal = journal or Journal.open(self.disk, path, LIMITS)
        self.logs.replay_journal(self.journal)
        self.logs.name_returned(self.journal)
        assert not self.logs.offline, (self.logs.offline, self.steps)
        self.committer = SlowCommitter(self.journal)
        self.checkpoint = None
        self.durable_sequence = 0
        self.replicas = ReplicaLogs(
            self.logs,
            ReplicaFiles(self.logs, NODE_ID, {}),
            node_id=NODE_ID,
            durability=self.committer,
            end_of_iteration=self.committer,
            checkpoint_writes=self.committer,
            on_named=lambda key: self.open(),
        )
        self.log = None
        if self.is_assigned:
            self.open()
            self.check()
        self.replicas.set_aside_strays({(TOPIC_ID, 0)} if self.is_assigned else set())

    def open(self) -> None:
        if self.is_assigned:
            self.log = self.replicas.open(TOPIC, ASSIGNED, CONFIG, None)
            assert not self.replicas.offline, self.steps

    def check(self) -> None:
        log = self.log
        for offset, value in self.acknowledged.items():
            assert log is not None, self.steps
            assert log.log_start_offset <= offset < log.log_end_offset, (offset, self.steps)
            stored = records_of(log.read(offset, max_bytes=1, max_offset=log.log_end_offset).records)
            assert stored[0].value == value, (offset, self.steps)

    def work(self) -> None:
        steps = [self.commit, self.notify, self.make_checkpoint, self.make_checkpoint, self.create_another]
        if self.log is not None:
            steps += [self.append] * 4 + [self.leave] * 2 + [self.begin_later, self.truncate, self.delete_records]
        elif self.is_assigned:
            steps += [self.commit, self.notify] * 3 + [self.leave]
        else:
            steps += [self.come_back] * 4
        step = self.rng.choice(steps)
        self.steps.append(step.__name__)
        step()

    def commit(self) -> None:
        sequence = self.journal.next_sequence - 1
        self.committer.commit()
        self.durable_sequence = sequence

    def notify(self) -> None:
        self.committer.notify(self.durable_sequence)

    def make_checkpoint(self) -> None:
        """Begin one, or end the one that has begun."""
        checkpoint, self.checkpoint = self.checkpoint, None
        if checkpoint is None:
            self.checkpoint = self.logs.begin_checkpoint(self.journal.next_sequence)
            self.checkpoint_needs = self.journal.next_sequence - 1
            return
        self.steps.append("(end)")
        if self.durable_sequence < self.checkpoint_needs:
            self.commit()
        checkpoint.run()
        self.journal.trim(checkpoint.sequence)
        remove_paths(self.disk, self.logs.take_deleted(NOW_MS))

    def create_another(self) -> None:
        """It syncs the data directory."""
        self._values += 1
        self.logs.get_or_create(f"other-{self._values}", self._values.to_bytes(16, "big"), 0).new_files.make_durable()

    def leave(self) -> None:
        self.is_assigned, self.acknowledged = False, {}
        log, self.log = self.log, None
        if log is not None:
            self.replicas.delete(log, NOW_MS)

    def come_back(self) -> None:
        self.is_assigned = True
        self.returns += 1
        self.open()

    def append(self) -> None:
        log, acknowledged, values = self.log, self.acknowledged, {}
        for _ in range(self.rng.randrange(1, 4)):
            self._values += 1
            value = values[log.log_end_offset] = b"%d " % self._values + bytes(self.rng.choice((10, 900)))
            log.appender.append_as_leader(batch(value), leader_epoch=1, now_ms=NOW_MS)
        entry = append_entry(log)
        synced = log.synced_entry() if self.rng.random() < 0.3 else None
        if synced is None:
            sequence = self.journal.enqueue(journal_entries.APPEND, entry)
        else:
            self.steps.append("(large)")
            payload, sync, is_optional = synced
            size = sum(map(len, entry))
            sequence = self.journal.enqueue_reference(
                journal_entries.SYNCED, [payload], sync, size, is_optional=is_optional
            )
        self.committer.wait_for(sequence, lambda: acknowledged.update(values))

    def begin_later(self) -> None:
        """As a follower does whose leader has deleted its first records."""
        log, self.acknowledged = self.log, {}
        offset = log.log_end_offset + self.rng.randrange(1, 20)
        log.new_files.make_durable()
        payload = journal_entries.encode_restarted(TOPIC_ID, 0, offset, log.creation_id)
        self.journal.enqueue(journal_entries.RESTARTED, [payload])
        self.commit()
        log.truncate_fully_and_start_at(offset)

    def truncate(self) -> None:
        offset = self.rng.randrange(self.log.log_start_offset, self.log.log_end_offset + 1)
        self.acknowledged = {each: value for each, value in self.acknowledged.items() if each < offset}
        self.journal.enqueue(journal_entries.TRUNCATE, [journal_entries.encode_truncate(TOPIC_ID, 0, offset)])
        self.commit()
        self.log.truncate_to(offset)

    def delete_records(self) -> None:
        log = self.log
        offset = self.rng.randrange(log.log_start_offset, log.log_end_offset + 1)
        self.acknowledged = {each: value for each, value in self.acknowledged.items() if each >= offset}
        log.advance_log_start(offset)
        self.journal.enqueue(journal_entries.LOG_START, [journal_entries.encode_log_start(TOPIC_ID, 0, offset)])
        apply_retention(log, NOW_MS, offset)


def run_returning_seed(seed: int, *, lives: int = 6) -> int:
    """Returns how often the replica came back. Raises AssertionError if a guarantee was broken."""
    scenario = ReturningReplica(seed)
    for _ in range(lives):
        scenario.live()
    scenario.start()
    return scenario.returns
