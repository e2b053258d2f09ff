"""From an append to its acknowledgement: when entries of the journal become durable.

Read `committer.py` first. In this package, a "commit" is one write and sync of the journal.

| module | contents |
|---|---|
| `modes.py` | what each value of the setting `flush` waits for |
| `committer.py` | collects entries for the next commit, and runs the callbacks that wait for it |
| `sync_overlap.py` | how many commits may run at once. No I/O |
| `copy_or_sync.py` | which records a commit copies. No I/O |
| `commit_threads.py` | writes and syncs the journal |
| `segment_syncs.py` | syncs the segments of records that the journal only refers to |
| `write_back.py` | writes all other records to the disk in small steps, so that a checkpoint finds little left |
"""

from millstream.broker.durability.commit_threads import CommitActivity
from millstream.broker.durability.committer import Committer, Reference, resume_all
from millstream.broker.durability.copy_or_sync import SEGMENT_ONLY_BYTES_MIN
from millstream.broker.durability.modes import Durability, IntervalCommitter, PageCache, durability_of

__all__ = [
    "SEGMENT_ONLY_BYTES_MIN",
    "CommitActivity",
    "Committer",
    "Durability",
    "IntervalCommitter",
    "PageCache",
    "Reference",
    "durability_of",
    "resume_all",
]
