"""The rules of `wal.filesystem`, tested on the real and on the simulated file system."""

from __future__ import annotations

import os
import random
import resource
import subprocess
import sys
import textwrap
from contextlib import closing
from pathlib import Path

import pytest
from simulation import SimulatedFilesystem
from support.log.cold_files import evict

from millstream.wal import Filesystem, Journal, JournalLimits, OsFilesystem, filesystem_type, linux
from millstream.wal.filesystem import BLOCK_BYTES, BUFFERS_PER_WRITE_MAX


@pytest.fixture(params=["real", "simulated"])
def root_directory(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[Filesystem, str]:
    if request.param == "real":
        return OsFilesystem(), str(tmp_path)
    disk = SimulatedFilesystem()
    disk.make_directory("/data")
    return disk, "/data"


def test_open_creates_a_missing_file_only_with_create(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    with pytest.raises(FileNotFoundError):
        filesystem.open(f"{root}/file")
    assert not filesystem.exists(f"{root}/file")
    filesystem.open(f"{root}/file", create=True).close()
    assert filesystem.exists(f"{root}/file")
    assert filesystem.size(f"{root}/file") == 0


def test_append_writes_at_the_end_of_the_file(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    file = filesystem.open(f"{root}/file", create=True)
    assert file.append([b"one", bytearray(b"two"), memoryview(b"three")]) == 11
    assert file.append([]) == 0
    assert file.append([b"!"]) == 1
    assert (file.size(), file.pread(100, 0)) == (12, b"onetwothree!")
    file.close()
    reopened = filesystem.open(f"{root}/file")
    reopened.append([b"?"])
    assert reopened.pread(3, 10) == b"e!?"


def test_writes_are_complete_when_there_are_more_buffers_than_iov_max(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    file = filesystem.open(f"{root}/file", create=True)
    buffers = [b"%05d" % number for number in range(BUFFERS_PER_WRITE_MAX * 2 + 7)]
    assert file.append(buffers) == 5 * len(buffers)
    assert file.write_durably(buffers, 5) == 5 * len(buffers)
    assert file.pread(1 << 20, 0) == b"00000" + b"".join(buffers)


def test_writes_change_only_their_own_bytes_when_they_share_blocks(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    file, expected, rng = filesystem.open(f"{root}/file", create=True), bytearray(), random.Random(1)
    for _ in range(300):
        position = rng.randint(max(0, len(expected) - BLOCK_BYTES - 100), len(expected))
        data = rng.randbytes(-position % BLOCK_BYTES + rng.choice([0, 0, 7, BLOCK_BYTES]))
        match rng.randrange(6):
            case 0:
                file.pwrite(data, position)
            case 1:
                file.truncate(position)
                del expected[position:]
                file.append([data])
            case _:
                cut = rng.randint(0, len(data))
                assert file.write_durably([data[:cut], memoryview(data)[cut:], b""], position) == len(data)
        expected[position : position + len(data)] = data
        assert file.pread(file.size(), 0) == expected


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux counts the disk reads of a thread")
def test_commits_read_nothing_when_the_journal_leaves_the_page_cache(tmp_path: Path) -> None:
    limits = JournalLimits(commit_bytes_max=1 << 16, commit_entries_max=9, segment_bytes=1 << 18, spare_segments_max=1)
    journal = Journal.open(OsFilesystem(), str(tmp_path), limits)
    journal.enqueue(1, [bytes(100_000)])
    journal.commit()
    while journal.wants_spare:
        journal.prepare()
    reading_commits = 0
    for _ in range(20):
        evict(str(tmp_path))
        journal.enqueue(1, [bytes(1000)])
        before = resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
        journal.commit()
        reading_commits += resource.getrusage(resource.RUSAGE_THREAD).ru_inblock > before
    journal.close()
    assert reading_commits < 5, "a few may read the file system's own data, or code"


def test_write_durably_writes_at_the_given_position(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    file = filesystem.open(f"{root}/file", create=True)
    file.append([b"0123456789"])
    assert file.write_durably([b"ab", b"cd"], 2) == 4
    assert (file.size(), file.pread(100, 0)) == (10, b"01abcd6789")
    assert file.write_durably([b"xyz"], 12) == 3
    assert (file.size(), file.pread(100, 9)) == (15, b"9\0\0xyz")


def test_size_changes_with_pwrite_and_truncate(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    file = filesystem.open(f"{root}/file", create=True)
    file.pwrite(b"abc", 1000)
    assert file.size() == 1003
    file.truncate(1001)
    assert (file.size(), file.pread(10, 999)) == (1001, b"\0a")
    file.truncate(1005)
    assert file.pread(10, 1000) == b"a\0\0\0\0"
    file.append([b"end"])
    assert filesystem.size(f"{root}/file") == 1008


def test_pread_returns_fewer_bytes_at_the_end_of_the_file(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    file = filesystem.open(f"{root}/file", create=True)
    file.append([b"abc"])
    assert (file.pread(10, 1), file.pread(10, 3), file.pread(10, 50)) == (b"bc", b"", b"")


def test_list_returns_sorted_names_without_the_directory(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    filesystem.make_directory(f"{root}/a/b")
    filesystem.make_directory(f"{root}/a/b")
    for name in ("z", "m", "c"):
        filesystem.open(f"{root}/a/{name}", create=True).close()
    assert filesystem.list(f"{root}/a") == ["b", "c", "m", "z"]
    with pytest.raises(FileNotFoundError):
        filesystem.list(f"{root}/missing")
    with pytest.raises(NotADirectoryError):
        filesystem.list(f"{root}/a/z")


def test_open_fails_when_the_directory_does_not_exist(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    with pytest.raises(FileNotFoundError):
        filesystem.open(f"{root}/missing/file", create=True)


def test_rename_replaces_the_target_and_keeps_open_files_unchanged(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    old = filesystem.open(f"{root}/target", create=True)
    old.append([b"old"])
    filesystem.open(f"{root}/source", create=True).append([b"new"])
    filesystem.rename(f"{root}/source", f"{root}/target")
    assert filesystem.list(root) == ["target"]
    assert filesystem.open(f"{root}/target").pread(10, 0) == b"new"
    assert old.pread(10, 0) == b"old"
    with pytest.raises(FileNotFoundError):
        filesystem.rename(f"{root}/source", f"{root}/target")


def test_directories_are_renamed_and_removed_with_their_content(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    filesystem.make_directory(f"{root}/a/b")
    filesystem.open(f"{root}/a/b/file", create=True).append([b"x"])
    filesystem.rename(f"{root}/a", f"{root}/c")
    assert filesystem.open(f"{root}/c/b/file").pread(10, 0) == b"x"
    filesystem.remove_directory(f"{root}/c")
    assert filesystem.list(root) == []


def test_file_does_not_exist_after_remove(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    filesystem.open(f"{root}/file", create=True).close()
    filesystem.remove(f"{root}/file")
    assert not filesystem.exists(f"{root}/file")
    with pytest.raises(FileNotFoundError):
        filesystem.remove(f"{root}/file")
    with pytest.raises(FileNotFoundError):
        filesystem.size(f"{root}/file")


def test_modification_time_can_be_set_and_changes_with_a_write(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    file = filesystem.open(f"{root}/file", create=True)
    filesystem.set_modified_ms(f"{root}/file", 1_234)
    assert filesystem.modified_ms(f"{root}/file") == 1_234
    file.append([b"x"])
    assert filesystem.modified_ms(f"{root}/file") != 1_234
    with pytest.raises(FileNotFoundError):
        filesystem.modified_ms(f"{root}/missing")


def test_sync_and_free_bytes_succeed(root_directory: tuple[Filesystem, str]) -> None:
    filesystem, root = root_directory
    file = filesystem.open(f"{root}/file", create=True)
    file.append([b"x"])
    file.datasync()
    filesystem.sync_directory(root)
    assert filesystem.free_bytes(root) > 0
    with pytest.raises(FileNotFoundError):
        filesystem.sync_directory(f"{root}/missing")


SHORT_WRITE = """
import resource, signal, sys
from millstream.wal import OsFilesystem
signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
resource.setrlimit(resource.RLIMIT_FSIZE, (10_000, 10_000))
file = OsFilesystem().open(sys.argv[1], create=True)
for write in (file.append, lambda buffers: file.write_durably(buffers, 0)):
    try:
        write([bytes(6000), bytes(6000)])
        print("written")
    except OSError as error:
        print(error.errno)
    file.truncate(0)
print(file.append([bytes(5000)] * 2))
"""


@pytest.mark.slow
def test_write_raises_or_continues_when_the_kernel_writes_fewer_bytes(tmp_path: Path) -> None:
    """The file size limit makes Linux write the first 10,000 of 12,000 bytes and reject the rest."""
    result = subprocess.run(
        [sys.executable, "-c", textwrap.dedent(SHORT_WRITE), str(tmp_path / "file")],
        capture_output=True,
        text=True,
        check=True,
        cwd=Path(__file__).parents[2],
    )
    assert result.stdout.split() == ["27", "27", "10000"]


def system_calls(work) -> list[str]:
    calls = []
    sys.setprofile(lambda frame, event, function: calls.append(function) if event == "c_call" else None)
    try:
        work()
    finally:
        sys.setprofile(None)
    return [function.__name__ for function in calls if function.__module__ == "posix"]


@pytest.mark.skipif(not hasattr(os, "RWF_DSYNC"), reason="this Python has no RWF_DSYNC")
def test_durable_write_is_one_call_only_on_a_known_file_system(tmp_path: Path, monkeypatch) -> None:
    def calls_of_a_write() -> list[str]:
        with closing(OsFilesystem().open(f"{tmp_path}/file", create=True)) as file:
            return system_calls(lambda: file.write_durably([b"x"], 0))

    with (tmp_path / "file").open("wb") as file:
        if not filesystem_type(file.fileno()):
            pytest.skip("the temporary directory is not on ext4, XFS, btrfs or tmpfs")
    assert calls_of_a_write() == ["pwritev"]
    monkeypatch.setattr(linux, "_FILESYSTEM_TYPES", {})
    assert calls_of_a_write() == ["pwritev", "fdatasync"]


@pytest.mark.skipif(not linux.IS_LINUX, reason="only Linux needs to watch closed files")
def test_file_is_synced_only_when_it_cannot_be_watched(tmp_path: Path, monkeypatch) -> None:
    with closing(OsFilesystem().open(f"{tmp_path}/file", create=True)) as file:
        assert "fdatasync" not in system_calls(file.watch)
        monkeypatch.setattr(linux, "MAPPED_FILES_MAX", 0)
        assert system_calls(file.watch) == ["fdatasync"]


def test_failed_close_is_not_repeated(tmp_path: Path) -> None:
    file = OsFilesystem().open(f"{tmp_path}/file", create=True)
    os.close(file.descriptor())
    with pytest.raises(OSError):
        file.close()
    assert system_calls(file.close) == []
