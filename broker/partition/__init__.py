"""The partitions of this node. `Partition` is one of them; `PartitionTable` creates them from the metadata image.

Read `partition.py` first, then `leader.py` and `write_scheduler.py`. In this package, a record is "committed" when it
is below the high watermark. The "group commit" is the sync of the journal.

| module | contents |
|---|---|
| `partition.py`, `leader.py`, `follower.py` | one replica, and its two roles |
| `table.py`, `replica_logs.py` | create and delete replicas and their logs, as the metadata says |
| `write_scheduler.py`, `record_writer.py` | write the appends of an event-loop iteration, and wait for the disk |
| `drain.py`, `large_batches.py` | batches that wait before their append: in a handover, or because they are slow |
| `first_batches.py`, `sequence_gaps.py` | the error for a batch that has overtaken an earlier one of its producer |
| `isr.py`, `min_isr.py` | which replicas are in sync, and the refusal if they are too few |
| `offset_waiters.py`, `waiting_readers.py` | requests that wait for an offset, or for new records |
| `truncation.py`, `truncation_queue.py` | where a follower truncates its log, and the syncs for that |
"""

from millstream.broker.partition.bulk_records import BulkRecords
from millstream.broker.partition.drain import Drain
from millstream.broker.partition.follower import FollowerRole
from millstream.broker.partition.high_watermark_file import HIGH_WATERMARKS, HighWatermarkCheckpoint, high_watermarks_of
from millstream.broker.partition.isolation import IsolationLevel
from millstream.broker.partition.isr import FollowerProgress
from millstream.broker.partition.large_batches import LargeBatches
from millstream.broker.partition.leader import IsrState, LeaderRole, Proposal
from millstream.broker.partition.log_directory_sync import LogDirectorySync
from millstream.broker.partition.partition import Partition, refusal_of_clients
from millstream.broker.partition.remote_records import (
    Doubt,
    RemoteBatches,
    RemoteRecords,
    StoreFailure,
    StoreWork,
    TieredStorage,
)
from millstream.broker.partition.replica_files import ReplicaFiles
from millstream.broker.partition.table import PartitionTable
from millstream.broker.partition.truncation import require_accepted, restart_at, truncate_to_leader, truncation_offset
from millstream.broker.partition.truncation_queue import TruncationQueue
from millstream.broker.partition.whole_log import WholeLog

__all__ = [
    "HIGH_WATERMARKS",
    "BulkRecords",
    "Doubt",
    "Drain",
    "FollowerProgress",
    "FollowerRole",
    "HighWatermarkCheckpoint",
    "IsolationLevel",
    "IsrState",
    "LargeBatches",
    "LeaderRole",
    "LogDirectorySync",
    "Partition",
    "PartitionTable",
    "Proposal",
    "RemoteBatches",
    "RemoteRecords",
    "ReplicaFiles",
    "StoreFailure",
    "StoreWork",
    "TieredStorage",
    "TruncationQueue",
    "WholeLog",
    "high_watermarks_of",
    "refusal_of_clients",
    "require_accepted",
    "restart_at",
    "truncate_to_leader",
    "truncation_offset",
]
