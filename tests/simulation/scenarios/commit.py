"""A committer with its threads on one simulated machine, which gets entries at random times."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from millstream.broker.durability import SEGMENT_ONLY_BYTES_MIN, Committer, Reference
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.platform.platform import Platform
from millstream.wal import PROFILES, Journal, JournalPoisoned, StorageError
from simulation.machines.process_loop import SimulatedWorker
from simulation.machines.world import World

LARGE = bytes(SEGMENT_ONLY_BYTES_MIN)


class Source:
    def __init__(self, reference: Reference) -> None:
        self.reference = lambda: reference


class CommitScenario:
    def __init__(self, seed: int, *, is_salted: bool = True, segment_bytes: int = 1 << 20) -> None:
        self.world = World(seed)
        self.machine = self.world.machine("node")
        self.machine.disk_slowness = 0.05  # a thread wakes within 0.1 ms
        self.process = self.machine.start_process()
        self.journal = Journal.open(self.machine.disk, "journal", replace(PROFILES["low"], segment_bytes=segment_bytes))
        if is_salted:
            self.journal.use_salts(b"the seed")
        self.failures: list[StorageError] = []
        self.commits_s: list[float] = []
        # How long each acknowledged entry has waited.
        self.waits_s: list[float] = []
        self.running_max = 0
        self.reference_share = 0.0
        self._payloads: list[bytes] = []
        self._unsynced_references: set[int] = set()
        self._optional: set[int] = set()
        loop = self.process.loop
        self.committer = Committer(
            self.journal,
            loop=loop,
            end_of_iteration=EndOfIteration(loop),
            on_failure=self.failures.append,
            platform=Platform(monotonic_s=loop.time, new_worker=lambda name: SimulatedWorker(loop)),
            on_timed=self.commits_s.append,
        )
        self.committer.start()

    def load(self, duration_s: float, *, per_s: int = 500) -> None:
        end_s = self.world.now_s + duration_s
        while self.world.now_s < end_s:
            self.process.loop.call_soon(self._append)
            self.world.run_for(self.world.rng.expovariate(per_s))
            self.running_max = max(self.running_max, len(self.journal._running))
            assert not self.process.loop.is_in_iteration, "the event loop waits for the disk"

    def cut_power_and_check(self) -> None:
        assert not self.world.faults
        self.machine.power_loss()
        found = [bytes(entry.payload) for entry in Journal.open(self.machine.disk, "journal").replay()]
        assert found == self._payloads[: len(found)], "an entry has changed"
        assert set(range(len(found), len(self.waits_s))) <= self._optional, "an acknowledged entry is lost"
        assert all(index >= len(found) for index in self._unsynced_references), "an entry refers to unsynced data"
        self.world.close()

    def _append(self) -> None:
        rng, index = self.world.rng, len(self._payloads)
        payload = rng.randbytes(rng.choice((10, 300, 300, 3000)))
        on_durable = partial(self._acknowledged, index, self.world.now_s)
        try:
            if rng.random() < self.reference_share:
                self._append_reference(index, payload, on_durable)
            else:
                self.committer.append(1, [payload], on_durable)
        except JournalPoisoned:
            return
        self._payloads.append(payload)
        self.committer.wake()

    def _append_reference(self, index, payload, on_durable) -> None:
        def sync() -> None:
            self.machine.disk.step("datasync", "records")
            self._unsynced_references.discard(index)

        self._unsynced_references.add(index)
        if self.world.rng.random() < 0.5:
            self._optional.add(index)
        source = Source(Reference(2, payload, sync, is_optional=index in self._optional))
        self.committer.append(1, [LARGE], on_durable, source=source)

    def _acknowledged(self, index: int, began_s: float) -> None:
        if index != len(self.waits_s) or index in self._unsynced_references:
            self.world.faults.append(f"entry {index} was acknowledged out of order, or before its data was synced")
        self.waits_s.append(self.world.now_s - began_s)
