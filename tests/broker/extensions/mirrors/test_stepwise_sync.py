"""Steps before the sync of a mirror, on real files."""

import errno
import os
from pathlib import Path

import pytest

from millstream.broker.extensions.mirrors.stepwise_sync import IS_SUPPORTED, STEP_BYTES, sync_in_steps
from millstream.broker.log import Disk, SegmentSync
from millstream.broker.log.checkpoint.checkpoint_files import CheckpointFiles
from millstream.broker.log.files.disk import LogDisk
from millstream.broker.partition import UnsyncedRange
from millstream.wal import OsFilesystem, SyncFailed

pytestmark = pytest.mark.skipif(not IS_SUPPORTED, reason="only Linux syncs in steps")

NO_LIMIT_S = 3600.0
CONTENT = os.urandom(3 * STEP_BYTES + 77)


class Segment:
    """A file with its sync. `steps` has the position and size of each step."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / "0.log"
        self.path.write_bytes(CONTENT)
        self.files = CheckpointFiles(str(directory))
        self.steps = []
        disk = LogDisk(Disk(OsFilesystem()), str(directory))
        self.sync = SegmentSync(disk, lambda: self.files.sync_failure, self.files.sync_failed)

    @property
    def has_failed(self) -> bool:
        return bool(self.files.sync_failure)

    def run_part(self, path, sync_part) -> None:
        self.steps.append((sync_part.keywords["position"], sync_part.keywords["size_bytes"]))
        self.sync.run_part(path, sync_part)

    def range_from(self, start: int) -> UnsyncedRange:
        return UnsyncedRange(self, str(self.path), start, len(CONTENT))


def test_steps_cover_the_range_and_change_nothing(tmp_path: Path) -> None:
    segment = Segment(tmp_path)
    modified_ns = segment.path.stat().st_mtime_ns

    sync_in_steps([segment.range_from(STEP_BYTES + 5)], NO_LIMIT_S)

    assert segment.steps == [(STEP_BYTES, STEP_BYTES), (2 * STEP_BYTES, STEP_BYTES), (3 * STEP_BYTES, 77)]
    assert not segment.has_failed
    assert (segment.path.read_bytes(), segment.path.stat().st_mtime_ns) == (CONTENT, modified_ns)


def test_no_step_begins_when_the_time_is_up(tmp_path: Path) -> None:
    segment = Segment(tmp_path)
    sync_in_steps([segment.range_from(0)], 0.0)
    assert segment.steps == []


@pytest.mark.parametrize("size_bytes", [0, STEP_BYTES + 1])
def test_truncated_file_is_no_failure_and_keeps_its_size(tmp_path: Path, size_bytes: int) -> None:
    segment = Segment(tmp_path)
    os.truncate(segment.path, size_bytes)

    sync_in_steps([segment.range_from(0)], NO_LIMIT_S)

    assert (segment.has_failed, segment.path.stat().st_size) == (False, size_bytes)


def test_deleted_file_is_no_failure_and_is_not_created_again(tmp_path: Path) -> None:
    segment = Segment(tmp_path)
    segment.path.unlink()

    sync_in_steps([segment.range_from(0)], NO_LIMIT_S)

    assert (segment.has_failed, segment.path.exists()) == (False, False)


def test_sync_of_the_segment_fails_after_a_step_has_failed(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The system reports the error only once, so that sync would succeed without the lost records."""

    def fail(file) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    segment = Segment(tmp_path)
    with pytest.raises(SyncFailed):
        segment.sync.run_part(str(segment.path), fail)
    assert "0.log: Input/output error (EIO)" in caplog.text
    with pytest.raises(SyncFailed, match=r"0\.log: Input/output error \(EIO\)"):
        segment.sync.run()
