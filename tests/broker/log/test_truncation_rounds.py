"""Truncations in rounds: the event loop syncs nothing, and a crash between or inside the steps does no harm."""

from __future__ import annotations

import itertools
from contextlib import suppress

import pytest
from simulation import SimulatedCrash, SimulatedFilesystem
from support.log.batches import batch
from support.log.logs import LogOnDisk

from millstream.broker.log import FullTruncation, LogConfig, Truncation
from millstream.wal import Entry

RECORDS = 9
# The class of the steps, their offset, and where the log starts afterwards.
CASES = {
    "in the active segment": (Truncation, 8, 2),
    "across segments": (Truncation, 3, 2),
    "below the first segment": (Truncation, 1, 1),
    "restart": (FullTruncation, 50, 50),
}


def begun(case: str, seed: int = 0) -> tuple[LogOnDisk, Truncation]:
    """A synced log with the offsets 2 to 8, two in each segment. The journal has the entry of the truncation."""
    on_disk = LogOnDisk(LogConfig(segment_bytes=2 * len(batch(b"v"))), disk=SimulatedFilesystem(seed))
    for _ in range(RECORDS):
        on_disk.append(batch(b"v"))
    on_disk.log.delete_oldest_segments(1)
    on_disk.logs.checkpoint(0)
    steps, offset, _ = CASES[case]
    truncation = steps(on_disk.log, offset)
    kind, payload = truncation.journal_entry()
    on_disk.entries = [Entry(1, kind, memoryview(payload))]
    return on_disk, truncation


@pytest.mark.parametrize("case", CASES)
def test_step_of_the_event_loop_syncs_nothing(case: str) -> None:
    on_disk, truncation = begun(case)
    synced: list[str] = []
    on_disk.disk.on_sync = synced.append

    while not truncation.is_done:
        truncation.prepare(on_disk.log.disk)
        assert truncation.is_prepared
        synced.clear()
        truncation.make()
        assert not synced
        truncation.sync(on_disk.log.disk)
        assert synced

    assert (on_disk.log.log_end_offset, on_disk.log.log_start_offset) == CASES[case][1:]


def test_truncation_is_not_prepared_when_a_checkpoint_has_raised_the_recovery_point_again() -> None:
    on_disk, truncation = begun("across segments")
    truncation.prepare(on_disk.log.disk)

    on_disk.log.mark_dirty()
    on_disk.logs.checkpoint(0)

    assert not truncation.is_prepared


@pytest.mark.parametrize("checkpoint_ends", ["never", "before the sync", "after the sync"])
@pytest.mark.parametrize("case", CASES)
def test_start_completes_a_truncation_after_a_power_failure_at_any_operation(case: str, checkpoint_ends: str) -> None:
    for count in itertools.count(1):
        on_disk, truncation = begun(case, seed=count)
        on_disk.disk.crash_at = on_disk.disk.operations + count
        try:
            while not truncation.is_done:
                on_disk.log.mark_dirty()
                checkpoint = on_disk.logs.begin_checkpoint(0)
                truncation.prepare(on_disk.log.disk)
                truncation.make()
                if checkpoint_ends == "before the sync":
                    checkpoint.run()
                truncation.sync(on_disk.log.disk)
                if checkpoint_ends == "after the sync":
                    checkpoint.run()
            return
        except SimulatedCrash:
            on_disk.kill(power_loss=True)
        assert (on_disk.log.log_end_offset, on_disk.log.log_start_offset) == CASES[case][1:], count


@pytest.mark.parametrize("journal", ["has all entries", "has the truncation", "is empty"])
def test_log_is_opened_after_a_power_failure_in_a_truncation_into_records_of_retention(journal: str) -> None:
    """The deleted segments were never synced. A checkpoint may have trimmed the journal, and `flush=os` has none."""
    for count, seed in itertools.product(range(1, 40), range(4)):
        config = LogConfig(segment_bytes=2 * len(batch(b"v")))
        on_disk = LogOnDisk(config, disk=SimulatedFilesystem(100 * count + seed))
        for _ in range(5):
            on_disk.append(batch(b"v"))
        on_disk.log.delete_oldest_segments(1)
        on_disk.logs.checkpoint(0)
        truncation = Truncation(on_disk.log, 1)
        kind, payload = truncation.journal_entry()
        on_disk.entries.append(Entry(6, kind, memoryview(payload)))
        del on_disk.entries[: {"has all entries": 0, "has the truncation": 5, "is empty": 6}[journal]]

        on_disk.disk.crash_at = on_disk.disk.operations + count
        with suppress(SimulatedCrash):
            truncation.prepare(on_disk.log.disk)
            truncation.make()
            truncation.sync(on_disk.log.disk)
        on_disk.kill(power_loss=True)

        assert not on_disk.logs.offline
        if on_disk.entries:
            assert (on_disk.log.log_start_offset, on_disk.log.log_end_offset) == (1, 1)
    assert truncation.is_done, "the last crash came after all operations"
