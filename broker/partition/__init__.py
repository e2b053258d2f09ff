"""The partitions of this node. `Partition` is one of them; `PartitionTable` creates them from the metadata image."""

from millstream.broker.partition.bulk_records import BulkRecords
from millstream.broker.partition.follower import FollowerRole
from millstream.broker.partition.high_watermark_file import HIGH_WATERMARKS, HighWatermarkCheckpoint, high_watermarks_of
from millstream.broker.partition.isolation import IsolationLevel
from millstream.broker.partition.isr import FollowerProgress
from millstream.broker.partition.large_batches import LargeBatches
from millstream.broker.partition.leader import IsrState, LeaderRole, Proposal
from millstream.broker.partition.log_directory_sync import LogDirectorySync
from millstream.broker.partition.partition import Partition
from millstream.broker.partition.remote_records import RemoteBatches, RemoteRecords, TieredStorage
from millstream.broker.partition.replica_files import ReplicaFiles
from millstream.broker.partition.table import PartitionTable
from millstream.broker.partition.truncation import require_accepted, restart_at, truncate_to_leader
from millstream.broker.partition.truncation_queue import TruncationQueue
from millstream.broker.partition.whole_log import WholeLog

__all__ = [
    "HIGH_WATERMARKS",
    "BulkRecords",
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
    "TieredStorage",
    "TruncationQueue",
    "WholeLog",
    "high_watermarks_of",
    "require_accepted",
    "restart_at",
    "truncate_to_leader",
]
