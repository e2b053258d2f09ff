"""With `flush=os`, only the segments have new records. Nothing is deleted because a part of them is missing or damaged,
and what an operator returns is read.
"""

from __future__ import annotations

import itertools
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from simulation import SimulatedCrash, SimulatedFilesystem
from support.log import batch
from support.log.batches import NOW_MS

from millstream.broker.config import BrokerConfig
from millstream.broker.log import FullTruncation, LogConfig, PartitionLog, Truncation
from millstream.broker.log.files.journal_entries import REMOVED, RESTARTED, encode_removed, encode_restarted
from millstream.broker.node.storage import Storage, open_storage
from millstream.protocol.records import iterate_batches
from millstream.wal import Filesystem, OsFilesystem

TOPIC, TOPIC_ID = "orders", bytes(range(16))
KEY = (TOPIC, 0)
SMALL = LogConfig(segment_bytes=400, index_interval_bytes=50)
RECORDS = 12


def opened(data: Path, boot_id: str = "first", flush: str = "os", disk: Filesystem | None = None) -> Storage:
    """Start a node. The former one was killed, because nothing stopped it."""
    config = BrokerConfig.from_properties({"log.dirs": str(data), "flush": flush})
    new_creation_id = itertools.count(1).__next__
    return open_storage(
        config, disk or OsFilesystem(), files_max=8, now_ms=NOW_MS, new_creation_id=new_creation_id, boot_id=boot_id
    )


def append(log: PartitionLog, count: int = RECORDS) -> None:
    for number in range(count):
        log.appender.append_as_leader(batch(b"%100d" % number), leader_epoch=1, now_ms=NOW_MS)
        log.write_out()


def filled(data: Path, config: LogConfig = SMALL) -> list[Path]:
    """Returns the segments of a log without a checkpoint."""
    log = opened(data).logs.get_or_create(TOPIC, TOPIC_ID, 0, config=config)
    append(log)
    return [Path(segment.log_path) for segment in log.segments]


def offsets(log: PartitionLog) -> tuple[int, int]:
    return log.log_start_offset, log.log_end_offset


def test_first_segment_is_read_when_it_is_returned(tmp_path: Path) -> None:
    """The log was served without it, and the next start deleted the returned file."""
    first, *_ = filled(tmp_path)
    elsewhere = first.rename(tmp_path / "elsewhere")
    for _ in range(2):
        storage = opened(tmp_path)
        assert "a segment is missing" in storage.logs.offline[KEY]
        storage.logs.checkpoint(0)
    elsewhere.rename(first)

    (log,) = opened(tmp_path).logs.logs.values()

    assert offsets(log) == (0, RECORDS)


def test_segment_is_still_missed_when_flush_has_changed(tmp_path: Path) -> None:
    """The second start with the new setting deleted the segments after it."""
    _, second, *_ = filled(tmp_path)
    elsewhere = second.rename(tmp_path / "elsewhere")
    for _ in range(2):
        assert "a segment is missing" in opened(tmp_path, flush="commit").logs.offline[KEY]
    elsewhere.rename(second)

    (log,) = opened(tmp_path, flush="commit").logs.logs.values()

    assert offsets(log) == (0, RECORDS)


def test_records_that_are_left_are_served_when_the_operator_removes_the_creation_id(tmp_path: Path) -> None:
    first, second, *_ = filled(tmp_path)
    first.unlink()
    assert "remove the line creation_id" in opened(tmp_path).logs.offline[KEY]
    metadata = first.with_name("partition.metadata")
    metadata.write_text("".join(line for line in metadata.open() if not line.startswith("creation_id")))

    (log,) = opened(tmp_path).logs.logs.values()

    assert offsets(log) == (int(second.stem), RECORDS)


def test_segments_after_a_lost_first_one_are_kept_after_a_power_failure(tmp_path: Path) -> None:
    first, *others = filled(tmp_path)
    first.unlink()
    contents = [path.read_bytes() for path in others]

    (log,) = opened(tmp_path, "second").logs.logs.values()

    assert offsets(log) == (0, 0)
    assert [path.with_name(f"{path.name}.set-aside").read_bytes() for path in others] == contents


@pytest.mark.parametrize("has_checkpoint", [False, True], ids=["", "while a checkpoint runs"])
def test_log_is_served_after_a_kill_when_it_was_restarted_at_a_higher_offset(
    tmp_path: Path, has_checkpoint: bool
) -> None:
    """A follower does this if it is too far behind. No record is missing then."""
    logs = opened(tmp_path).logs
    log = logs.get_or_create(TOPIC, TOPIC_ID, 0, config=SMALL)
    append(log)
    checkpoint = logs.begin_checkpoint(0)
    log.truncate_fully_and_start_at(500)
    if has_checkpoint:
        checkpoint.run()
    append(log)

    (log,) = opened(tmp_path).logs.logs.values()

    assert offsets(log) == (500, 500 + RECORDS)


def damage_third_batch(segment: Path) -> bytes:
    """Returns the valid batches after it."""
    content = bytearray(segment.read_bytes())
    (_, _), (_, _), (third, _), (fourth, _), *_ = iterate_batches(bytes(content))
    content[third : third + 80] = bytes(80)
    segment.write_bytes(content)
    return bytes(content[fourth:])


def test_log_is_offline_when_a_batch_before_valid_ones_is_damaged(tmp_path: Path) -> None:
    """They were cut, although a killed process leaves at most an incomplete last write."""
    (segment,) = filled(tmp_path, LogConfig())
    saved = segment.read_bytes()
    damage_third_batch(segment)
    for _ in range(2):
        assert "offsets 2 to 2" in opened(tmp_path).logs.offline[KEY]
    segment.write_bytes(saved)

    (log,) = opened(tmp_path).logs.logs.values()

    assert offsets(log) == (0, RECORDS)


def test_valid_batches_after_a_damaged_one_are_kept_after_a_power_failure(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (segment,) = filled(tmp_path, LogConfig())
    valid = damage_third_batch(segment)

    (log,) = opened(tmp_path, "second").logs.logs.values()

    assert offsets(log) == (0, 2)
    kept = segment.with_name(f"{3:020d}.log.set-aside")
    assert kept.read_bytes() == valid
    assert str(kept) in caplog.text


def test_incomplete_last_write_is_removed(tmp_path: Path) -> None:
    (segment,) = filled(tmp_path, LogConfig())
    segment.write_bytes(segment.read_bytes()[:-10])

    (log,) = opened(tmp_path).logs.logs.values()

    assert offsets(log) == (0, RECORDS - 1)
    assert not list(tmp_path.rglob("*.set-aside"))


def test_log_is_offline_when_the_first_batch_of_several_segments_is_damaged(tmp_path: Path) -> None:
    first, *_ = filled(tmp_path)
    saved = first.read_bytes()
    first.write_bytes(bytes(80) + saved[80:])
    for _ in range(2):
        assert "offsets 0 to" in opened(tmp_path).logs.offline[KEY]
    first.write_bytes(saved)

    (log,) = opened(tmp_path).logs.logs.values()

    assert offsets(log) == (0, RECORDS)


@pytest.mark.parametrize("is_journalled", [False, True])
def test_replica_that_came_back_is_opened_after_a_power_failure(tmp_path: Path, is_journalled: bool) -> None:
    """The last checkpoint names its former directory. The new one was taken for a damaged one that was put back."""
    storage = opened(tmp_path, flush="commit")
    former = storage.logs.get_or_create(TOPIC, TOPIC_ID, 0, config=SMALL)
    storage.logs.checkpoint(0)
    storage.logs.delete(former)
    storage.journal.enqueue(REMOVED, [encode_removed(TOPIC_ID, 0)])
    log = storage.logs.get_or_create(TOPIC, TOPIC_ID, 0, config=SMALL)
    if is_journalled:
        storage.journal.enqueue(RESTARTED, [encode_restarted(TOPIC_ID, 0, 0, log.creation_id)])
    storage.journal.commit()
    append(log)
    with open(log.segments[0].log_path, "r+b") as file:
        file.write(bytes(100))  # the disk only has later parts of the file

    logs = opened(tmp_path, flush="commit").logs

    assert not logs.offline
    assert offsets(logs.get_or_create(TOPIC, TOPIC_ID, 0)) == (0, 0)


def test_log_is_served_after_a_second_kill_when_the_first_came_before_its_new_start_was_recorded(
    tmp_path: Path,
) -> None:
    log = opened(tmp_path).logs.get_or_create(TOPIC, TOPIC_ID, 0, config=SMALL)
    log.restart_unrecorded(500)
    (log,) = opened(tmp_path).logs.logs.values()
    append(log)

    (log,) = opened(tmp_path).logs.logs.values()

    assert offsets(log) == (500, 500 + RECORDS)


@pytest.mark.parametrize("steps", [Truncation, FullTruncation])
@pytest.mark.parametrize("count", range(1, 10))
def test_log_is_served_after_a_kill_during_a_truncation_below_its_first_segment(tmp_path: Path, steps, count) -> None:
    logs = opened(tmp_path).logs
    log = logs.get_or_create(TOPIC, TOPIC_ID, 0, config=SMALL)
    append(log)
    log.delete_oldest_segments(2)
    logs.checkpoint(0)
    truncation = steps(log, 1, refuses_gaps=True)
    one_round = [partial(truncation.prepare, log.disk), truncation.make, partial(truncation.sync, log.disk)]
    for step in (3 * one_round)[:count]:
        step()

    restarted = opened(tmp_path).logs

    assert not restarted.offline
    assert offsets(restarted.find(TOPIC_ID, 0)) == offsets(log)
    assert truncation.is_done is (offsets(log) == (1, 1)) is (count >= 8)


@pytest.mark.parametrize("steps", [Truncation, FullTruncation])
@pytest.mark.parametrize("offset", [1, 7])
def test_log_is_served_after_a_kill_at_any_operation_of_a_truncation(steps, offset) -> None:
    """Its first segment begins between these offsets."""
    data = Path("data")
    for count in itertools.count(1):
        disk = SimulatedFilesystem(count)
        logs = opened(data, disk=disk).logs
        log = logs.get_or_create(TOPIC, TOPIC_ID, 0, config=SMALL)
        append(log)
        log.delete_oldest_segments(2)
        logs.checkpoint(0)
        truncation = steps(log, offset, refuses_gaps=True)
        disk.crash_at = disk.operations + count
        with suppress(SimulatedCrash):
            while not truncation.is_done:
                truncation.prepare(log.disk)
                truncation.make()
                truncation.sync(log.disk)
            break

        assert not opened(data, disk=disk.kill()).logs.offline, count
    assert offsets(log)[1] == offset
