"""Write-ahead log with group commit, and atomic replacement of small files.

Public interface:
- `Journal`: a log of opaque entries. One write and one sync make a batch of entries durable (a commit).
- `write_atomically`: replaces a small file as a whole.
- `Filesystem`: the interface through which both access the disk.
- `dump`: lists the content of a journal for diagnosis.
- `read_committed`: reads a journal for a backup while it is written. `committed_kinds` checks it before a start.

Read `journal.py` first, then `segment_file.py` and `recovery.py`.

This package knows nothing about Kafka. It has no clock, starts no threads and blocks only on disk I/O.

File format. A journal is a directory of segment files named `<sequence of the first entry, 20 digits>.wal`:

    0        512                                                            integers are big-endian
    +--------+----------------------+------------------+---- ... ---+-------------------------+
    | header | frame: one commit    | frame            |            | rest of a reused file   |
    +--------+----------------------+------------------+---- ... ---+-------------------------+
             every frame begins on a 512-byte sector

    header   format version, sequence of the first entry, salt
    frame    CRC-32C, sizes, sequence of the first entry, salt, last durable sequence | body | padding
    body     entries back to back:  4 payload bytes | 1 kind | payload

`wal.segment_file` and `wal.entry_format` define the layout in detail. Sequences are 64-bit and start at 1. Two durable
entries never have the same sequence. `wal.kept_entries` has the files for entries that outlast their segment.

Valid frames. A frame is valid if its magic, length, salt and CRC are correct, its sequence continues the frame before
it, and all earlier frames in the segment are valid. `wal.recovery` explains how a torn commit is distinguished from
damage.

Guarantees after a crash at any moment:
- Every entry covered by a successful `commit` is present, once, in order and without gaps.
- Each commit that was in progress is either completely present, after all earlier ones, or completely absent.
- Opening the journal a second time gives the same result.

Assumptions about the disk:
1. After a datasync, the content and size of the file are durable. After `sync_directory`, its file names are durable.
2. Before that, each 512-byte sector of a write may be old or new, in any order. Each file name may be old or new. A
   rename is atomic.
3. A write does not damage sectors that it does not change. A commit writes the start of its 4 KiB block again, with the
   same bytes. Drives with 4 KiB physical sectors therefore need what SQLite calls "powersafe overwrite".
4. A CRC-32C detects accidental damage. It does not protect against deliberate changes.

Known limitations:
- Damage to the last acknowledged frame looks like a torn commit, so recovery truncates it. If syncs overlapped, this
  applies to each frame that was still running when the last one began.
- An entry is at most 4 GiB.
- Only one process may use a directory. The caller holds the lock.
- After a failed write or sync, the journal must be reopened. A failed fsync is never retried.
- Damage in older segments is detected when they are replayed, not when the journal opens.
"""

from millstream.wal.atomic_file import read_atomic, read_checked, write_atomically, write_checked
from millstream.wal.directory import (
    PIECE_BYTES,
    is_journal_file,
    is_journal_leftover,
    make_directory_durably,
    remove_own_files,
)
from millstream.wal.dump import DumpedEntry, DumpProblem, committed_kinds, dump, read_committed
from millstream.wal.entry_format import SALT_BYTES, Entry
from millstream.wal.errors import (
    CorruptionError,
    JournalPoisoned,
    OutOfSpace,
    StorageError,
    SyncFailed,
    is_out_of_space,
    storage_error,
    sync_error,
    syncing,
)
from millstream.wal.filesystem import Buffer, File, Filesystem, OsFile, OsFilesystem, WriteWatch, sync_data
from millstream.wal.journal import RUNNING_COMMITS_MAX, Commit, Journal, replace_journal
from millstream.wal.limits import PROFILES, JournalLimits
from millstream.wal.linux import IS_LINUX, filesystem_type, sync_filesystem, write_range

__all__ = [
    "IS_LINUX",
    "PIECE_BYTES",
    "PROFILES",
    "RUNNING_COMMITS_MAX",
    "SALT_BYTES",
    "Buffer",
    "Commit",
    "CorruptionError",
    "DumpProblem",
    "DumpedEntry",
    "Entry",
    "File",
    "Filesystem",
    "Journal",
    "JournalLimits",
    "JournalPoisoned",
    "OsFile",
    "OsFilesystem",
    "OutOfSpace",
    "StorageError",
    "SyncFailed",
    "WriteWatch",
    "committed_kinds",
    "dump",
    "filesystem_type",
    "is_journal_file",
    "is_journal_leftover",
    "is_out_of_space",
    "make_directory_durably",
    "read_atomic",
    "read_checked",
    "read_committed",
    "remove_own_files",
    "replace_journal",
    "storage_error",
    "sync_data",
    "sync_error",
    "sync_filesystem",
    "syncing",
    "write_atomically",
    "write_checked",
    "write_range",
]
