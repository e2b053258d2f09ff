"""A flipped bit in a batch header never makes recovery or a read lose or move records."""

from __future__ import annotations

import itertools
from contextlib import suppress

import pytest
from simulation import SimulatedFilesystem
from support.exhaustive import mostly_exhaustive
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import append_entry

from millstream.broker.config import BrokerConfig
from millstream.broker.log import journal_entries
from millstream.broker.log.segments.segment_check import ExpectedSegment, SegmentCheck, report_damage
from millstream.broker.node.storage import open_storage
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import MAGIC_POSITION, RECORD_BATCH_HEADER_SIZE, iterate_batches
from millstream.wal import CorruptionError

TOPIC_ID = bytes(range(16))
CONFIGS = {flush: BrokerConfig.from_properties({"log.dirs": "data", "flush": flush}) for flush in ("commit", "os")}


def start(disk, flush):
    return open_storage(CONFIGS[flush], disk, files_max=8, now_ms=NOW_MS, new_creation_id=lambda: 1, boot_id="same")


def written(steps, flush="commit"):
    """Returns the disk and the log after these steps.

    s, L: a small or large append. c: a checkpoint. e: a new leader epoch. r: a new segment. g: a gap in the offsets."""
    disk, epoch, offset = SimulatedFilesystem(seed=1), 2, 0
    storage = start(disk, flush)
    log, journal = storage.logs.get_or_create("orders", TOPIC_ID, 0), storage.journal
    for step in steps:
        if step in "sL":
            value = b"v" * (2100 if step == "L" else 10)
            data = batch(value, value, base_offset=offset, producer_id=7, producer_epoch=0, base_sequence=offset)
            log.appender.append_as_follower(data[:12] + epoch.to_bytes(4) + data[16:])
            entry = append_entry(log)
            if step == "L":
                payload, sync, _ = log.synced_entry()
                journal.enqueue_reference(journal_entries.SYNCED, [payload], sync, 1)
            elif flush == "commit":
                journal.enqueue(journal_entries.APPEND, entry)
            journal.commit()
        elif step == "c":
            storage.logs.checkpoint(0)
        elif step == "r":
            log.roll()
        epoch += step == "e"
        offset += 2 * (step in "sLg")
    return disk, log


def files_of(disk, log):
    return {segment.log_path: bytes(disk.content(segment.log_path)) for segment in log.segments}


def batches_in(files):
    return [(path, at, header) for path, data in files.items() for at, header in iterate_batches(data)]


def state_of(log):
    return log.log_end_offset, log.size_bytes, log.leader_epochs.entries, list(log.producers())


@pytest.mark.parametrize("mask", mostly_exhaustive([0x01, 0x82]))
@pytest.mark.parametrize("steps", mostly_exhaustive(["scLeL", "LLc", "sscss", "seLLs", "LsrsLcL", "LLreL", "LLcL"]))
def test_flipped_header_is_corrected_or_found_as_damage(steps, mask):
    original, log = written(steps)
    files, state = files_of(original, log), state_of(log)
    for (path, at, header), byte in itertools.product(batches_in(files), range(RECORD_BATCH_HEADER_SIZE)):
        disk, case = original.kill(), f"byte {byte} of offset {header.base_offset}"
        disk.damage(path, at + byte, bytes([files[path][at + byte] ^ mask]))

        logs = start(disk, "commit").logs

        assert not logs.offline, case
        log = logs.find(TOPIC_ID, 0)
        assert state_of(log) == state, case
        if files_of(disk, log) != files:
            segment = log.segments[log.segments.index_of(header.base_offset)]
            assert segment.damage or header.base_offset < log.recovery_point, case
            [damage] = SegmentCheck(ExpectedSegment.of(log, segment)).run(log.disk)
            assert damage.start_offset <= header.base_offset < damage.end_offset, case
        log.appender.append_as_leader(batch(b"next"), leader_epoch=9, now_ms=NOW_MS)


@pytest.mark.parametrize("byte", [0, 6, 7, 8, 11, 14, 15, 16])
def test_neighbours_correct_a_header_when_there_is_no_journal(byte):
    disk, log = written("ssss", "os")
    files = files_of(disk, log)
    path, at, _ = batches_in(files)[1]
    disk.content(path)[at + byte] ^= 2

    log = start(disk := disk.kill(), "os").logs.find(TOPIC_ID, 0)

    assert files_of(disk, log) == files


@pytest.mark.parametrize("steps", ["gLgLgL", "LgLcgL", "gsgsgsc"])
def test_gaps_of_a_compacted_log_are_no_damage(steps):
    disk, log = written(steps)
    files = files_of(disk, log)

    log = start(disk := disk.kill(), "commit").logs.find(TOPIC_ID, 0)

    assert files_of(disk, log) == files


@pytest.mark.parametrize(("steps", "flush"), [("LgLgL", "commit"), ("sgsgsc", "commit"), ("sgsgs", "os")])
def test_log_is_offline_and_unchanged_when_nothing_proves_the_right_offset(steps, flush):
    disk, log = written(steps, flush)
    path, at, _ = batches_in(files_of(disk, log))[1]
    disk.content(path)[at + 6] ^= 1
    files = files_of(disk, log)

    logs = start(disk := disk.kill(), flush).logs

    assert "damaged offsets" in logs.offline["orders", 0]
    assert files_of(disk, log) == files


def test_older_copy_of_a_segment_keeps_its_epochs():
    older, (disk, _) = files_of(*written("LLL")), written("LeLL")
    for path, data in older.items():
        disk.damage(path, 0, data)

    log = start(disk := disk.kill(), "commit").logs.find(TOPIC_ID, 0)

    assert files_of(disk, log) == older


def read_from(log, offset, **limits):
    """Returns the bytes that a consumer gets before the end of the log, or before an error."""
    found = b""
    with suppress(KafkaError):
        while offset < log.log_end_offset:
            read = log.read(offset, max_offset=log.log_end_offset, **limits)
            assert read.end_offset > offset
            found, offset = found + bytes(read.records if read.stored is None else read.stored.read()), read.end_offset
    return found


@pytest.mark.parametrize("limits", mostly_exhaustive([{"max_bytes": 10**6, "stored_bytes_min": 1}, {"max_bytes": 1}]))
@pytest.mark.parametrize("steps", mostly_exhaustive(["sLLrseLc", "sssrsessc", "LLLLrsc"]))
def test_flipped_header_below_the_checkpoint_is_never_read(steps, limits):
    files = files_of(*written(steps))
    batches = [files[path][at : at + header.size_bytes] for path, at, header in batches_in(files)]
    flips = [(byte, 0x81) for byte in range(MAGIC_POSITION + 1)] + [
        (byte, bit) for byte in (7, 11, 15) for bit in (1, 2, 4)
    ]
    for (index, (path, at, header)), (byte, mask) in itertools.product(enumerate(batches_in(files)), flips):
        (disk, log), case = written(steps), f"byte {byte} ^ {mask} of offset {header.base_offset}"
        disk.damage(path, at + byte, bytes([files[path][at + byte] ^ mask]))
        suspected = {}
        log.on_damage = suspected.__setitem__

        for offset in range(header.last_offset, -1, -1):
            assert b"".join(batches[offset // 2 : index]).startswith(read_from(log, offset, **limits)), case

        segment = log.segments[log.segments.index_of(suspected[log])]
        report_damage(log, segment, SegmentCheck(ExpectedSegment.of(log, segment)).run(log.disk))
        [damage] = segment.damage
        assert read_from(log, 0, **limits) == b"".join(batches[:index]), case
        assert read_from(log, damage.end_offset, **limits) == b"".join(batches[damage.end_offset // 2 :]), case


@pytest.mark.parametrize("max_bytes", [1, 300, 10**6])
def test_gaps_below_the_checkpoint_are_read_from_any_offset(max_bytes):
    disk, log = written("gsgsgLegLsrgsgesgsgsgsgsc")
    files = files_of(disk, log)

    for offset in range(log.log_end_offset):
        rest = [
            files[path][at : at + each.size_bytes] for path, at, each in batches_in(files) if each.next_offset > offset
        ]
        assert read_from(log, offset, max_bytes=max_bytes) == b"".join(rest)


def test_search_by_time_does_not_return_a_flipped_offset():
    disk, log = written("ssssc")
    disk.damage(log.active.log_path, 7, b"\x04")

    with pytest.raises(CorruptionError):
        log.offset_for_timestamp(0, max_offset=8)
