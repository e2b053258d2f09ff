"""Random operations on a journal, with random crashes of its simulated disk, compared with a model.

`JournalScenario` checks these guarantees after every restart:

- Every entry that was committed and not trimmed exists with its original payload.
- `replay` returns consecutive sequences, without gaps or duplicates.
- Uncommitted entries exist only directly after the committed ones.
- Every entry is the one that was enqueued with its sequence.
- Recovery is idempotent: opening the journal again changes nothing, even if recovery itself crashes.
"""

from __future__ import annotations

import errno
import random
from collections import deque
from dataclasses import dataclass, replace

from millstream.wal import SALT_BYTES, CorruptionError, Journal, JournalLimits, StorageError
from millstream.wal.entry_format import ENTRY_HEADER_BYTES, FRAME_HEADER_BYTES, SECTOR_BYTES, encode_frame, take_entries
from simulation.machines.filesystem import SimulatedCrash, SimulatedFilesystem

DIRECTORY = "data/journal"

# Small limits, so that a few dozen operations fill several segments and reuse one.
TINY_LIMITS = JournalLimits(commit_bytes_max=3000, commit_entries_max=8, segment_bytes=6144, spare_segments_max=1)
# Overlapping commits take a block each.
ROOMY_LIMITS = replace(TINY_LIMITS, segment_bytes=40_000, busy_spares_max=3)

FAULTS = (
    ("datasync", errno.EIO),
    ("write", errno.ENOSPC),
    ("write", errno.EIO),
    ("rename", errno.EIO),
    ("create", errno.ENOSPC),
    ("sync_directory", errno.EIO),
)


@dataclass(frozen=True, slots=True)
class Sent:
    kind: int
    payload: bytes


class JournalScenario:
    """One journal over several process runs. `rng` chooses the operations, and the disk's own generator the crash
    results.
    """

    def __init__(
        self,
        seed: int,
        *,
        limits: JournalLimits = TINY_LIMITS,
        disk: SimulatedFilesystem | None = None,
        prepares: bool = False,
        salts: bool = False,
    ) -> None:
        self.rng = random.Random(seed)
        self.disk = disk or SimulatedFilesystem(self.rng.getrandbits(64))
        self.limits = limits
        self.prepares = prepares
        # Whether the journal becomes salted at some time. Commits then overlap, and some payloads contain frames of
        # another journal.
        self.salts = salts
        self._is_salted = False
        self.sent: dict[int, Sent] = {}
        self.committed = 0
        self.trimmed_below = 1
        self.crashes = 0
        self.faults = 0

    def run_until_crash(self, *, operations_max: int) -> None:
        """Open, check and use the journal until the disk crashes, after at most `operations_max` disk operations.

        In some runs, a disk operation fails earlier. The process must then stop.
        """
        self.disk.crash_at = self.rng.randrange(1, operations_max + 1)
        if self.rng.random() < 0.3:
            operation, error = self.rng.choice(FAULTS)
            self.disk.fail(operation, error, skip=self.rng.randrange(operations_max // 2))
        try:
            journal = self._open_and_check()
            while True:
                self._work(journal)
                if self.rng.random() < 0.02:
                    journal.close()
                    journal = self._open_and_check()
        except CorruptionError:
            raise
        except StorageError:
            self.faults += 1
            self.disk = self.disk.kill()
        except SimulatedCrash:
            self.crash()

    def crash(self) -> None:
        self.crashes += 1
        self.disk = self.disk.power_loss() if self.rng.random() < 0.8 else self.disk.kill()

    def check(self) -> None:
        """Open the journal twice without crashes. The second time must give the same entries."""
        journal = self._open_and_check()
        found = self._found(journal)
        journal.close()
        journal = self._open_and_check()
        assert self._found(journal) == found, "a second recovery changed the journal"
        journal.close()

    def _open_and_check(self) -> Journal:
        journal = Journal.open(self.disk, DIRECTORY, self.limits)
        self._is_salted = False
        found = self._found(journal)
        sequences = [sequence for sequence, _ in found]
        last = journal.durable_sequence
        first = sequences[0] if sequences else last + 1
        assert sequences == list(range(first, last + 1)), f"gaps or duplicates: {sequences}"
        assert first <= max(self.trimmed_below, 1), f"entries {self.trimmed_below} to {first - 1} are missing"
        assert last >= self.committed, f"entries {last + 1} to {self.committed} were committed and are missing"
        for sequence, entry in found:
            assert entry == self.sent[sequence], f"entry {sequence} differs from the enqueued entry"
        # Lost entries were never acknowledged. Their sequences are used again.
        self.sent = {sequence: entry for sequence, entry in self.sent.items() if sequence <= last}
        self.committed = last
        return journal

    @staticmethod
    def _found(journal: Journal) -> list[tuple[int, Sent]]:
        return [(entry.sequence, Sent(entry.kind, bytes(entry.payload))) for entry in journal.replay()]

    def _work(self, journal: Journal) -> None:
        if self.salts and self.rng.random() < 0.3:
            journal.use_salts(self.rng.randbytes(SALT_BYTES))
            self._is_salted = True
        self._enqueue_some(journal)
        if self.salts and self.rng.random() < 0.5:
            self._commit_with_overlap(journal)
        else:
            self.committed = journal.commit()
        self._maintain(journal)

    def _commit_with_overlap(self, journal: Journal) -> None:
        running = []
        for begins_left in range(self.rng.randrange(8), -1, -1):
            if commit := journal.begin_commit(self.rng.choice((1, 3, 8, 8))):
                running.append(commit)
            self._enqueue_some(journal)
            while running and (not begins_left or self.rng.random() < 0.3):
                commit = running.pop(self.rng.randrange(len(running)))
                journal.write_commit(commit)
                self.committed = journal.end_commit(commit)
                self._maintain(journal)

    def _enqueue_some(self, journal: Journal) -> None:
        for _ in range(self.rng.randrange(6)):
            kind = self.rng.randrange(256)
            payload = self.rng.randbytes(self._payload_bytes())
            if self._is_salted and self.rng.random() < 0.3:
                payload = forged_frames(self.rng.randbytes(self.rng.choice((0, SALT_BYTES))))
            cut = self.rng.randrange(len(payload) + 1)
            sequence = journal.enqueue(kind, [payload[:cut], memoryview(payload)[cut:]])
            assert sequence not in self.sent, f"sequence {sequence} was returned twice"
            self.sent[sequence] = Sent(kind, payload)

    def _maintain(self, journal: Journal) -> None:
        if self.rng.random() < 0.1 and self.committed:
            below = self.rng.randrange(1, self.committed + 2)
            self.trimmed_below = max(self.trimmed_below, below)
            journal.trim(below)
        if self.prepares and journal.wants_spare:
            self._prepare(journal)

    def _prepare(self, journal: Journal) -> None:
        try:
            journal.prepare()
        except StorageError:
            self.faults += 1
            assert not journal.wants_spare, "a failed preparation must not be repeated"

    def _payload_bytes(self) -> int:
        return self.rng.choice((0, 1, 100, 350, 350, 600, 1500, self.rng.randrange(9000)))


def frame_of(sequence: int, salt: bytes, durable_sequence: int, payload: bytes = b"entry") -> bytes:
    body = take_entries(deque([(1, [payload])]), bytes_max=1, entries_max=1)
    return b"".join(encode_frame(body, sequence, salt, durable_sequence)[0])


def forged_frames(salt: bytes) -> bytes:
    """A payload with intact frames of a high sequence. They begin on sectors if it is the first of a salted commit."""
    return bytes(SECTOR_BYTES - FRAME_HEADER_BYTES - ENTRY_HEADER_BYTES) + 2 * frame_of(10**9, salt, 10**9 - 1)


def run_journal_seed(
    seed: int, *, runs: int = 4, operations_max: int = 60, prepares: bool = False, salts: bool = False
) -> int:
    """Run a complete scenario. Returns the number of crashes and faults. Raises an error if a guarantee is violated."""
    limits = ROOMY_LIMITS if salts and seed % 3 == 0 else TINY_LIMITS
    scenario = JournalScenario(seed, limits=limits, prepares=prepares, salts=salts)
    for _ in range(runs):
        scenario.run_until_crash(operations_max=operations_max if scenario.rng.random() < 0.8 else 8)
    scenario.check()
    return scenario.crashes + scenario.faults
