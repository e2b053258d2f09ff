"""Partition logs on disk: segments, indexes, recovery, compaction and checkpoints.

Public interface: `PartitionLog` is the log of one replica, `LogManager` has all logs of a node, and `journal_entries`
defines what the logs write to the node's journal.

Read `replica/partition_log.py` first, then `replica/appending.py`. Imports point down this table.

| package or module | contents |
|---|---|
| `dump.py` | readable contents of a log's files |
| `cleaning/` | retention, compaction, and the repair of damaged segments |
| `log_manager.py` | all logs of a node |
| `recovery/` | opens logs at a start, and applies the journal |
| `checkpoint/` | records how far each log is on the disk |
| `replica/` | `PartitionLog`: appends and truncations |
| `producers/` | duplicates, open transactions and idle producers |
| `segments/` | segments and indexes; validation, reads and checks of batches |
| `files/`, `log_config.py` | file access, which files are ours, and the formats of entries; the settings of a log |
"""

from millstream.broker.log.checkpoint.checkpoint_files import (
    ALL_TABLES,
    BOOT_ID,
    CREATION_ID_END,
    CREATION_IDS,
    KEEP_OLD_RECORDS,
    LIFTED_RETENTION,
    LOG_START_OFFSETS,
    MAY_LACK_RECORDS,
    OLD_PRODUCER_IDS,
    PAUSE_MIRRORS,
    RECOVERY_POINTS,
    RESTORED,
    REWIND_GROUPS,
    find_partitions,
    has_damaged_checkpoint_version,
    read_recovery_points,
)
from millstream.broker.log.checkpoint.checkpointing import Checkpoint
from millstream.broker.log.checkpoint.log_checkpoint import check_in_place
from millstream.broker.log.cleaning.backlogs import Backlogs
from millstream.broker.log.cleaning.compaction import Compaction
from millstream.broker.log.cleaning.compaction_trigger import Cleanable, has_outgrown
from millstream.broker.log.cleaning.diverged_records import save_records
from millstream.broker.log.cleaning.former_directory import CopyComparison, record_files
from millstream.broker.log.cleaning.log_cleaner import LogCleaner
from millstream.broker.log.cleaning.rescue import rescue_segments
from millstream.broker.log.cleaning.retention import (
    apply_retention,
    dated_segment,
    earliest_begin_ms,
    read_retention_timestamps,
)
from millstream.broker.log.cleaning.segment_repair import DamageFilling, NewSegment, looks_compacted, swap_repaired
from millstream.broker.log.dump import dump_file, dump_journal_entry, is_log_file
from millstream.broker.log.files import journal_entries
from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.log.files.checkpoint_format import FORMAT_VERSION as CHECKPOINT_VERSION
from millstream.broker.log.files.checkpoint_format import read_by_topic_id, write_by_topic_id, write_checkpoint
from millstream.broker.log.files.cold_reads import ColdRead, awaited, until_cached
from millstream.broker.log.files.disk import Disk, NotCached
from millstream.broker.log.files.leftovers import DIVERGED_SUFFIX, UNCOMPARED_SUFFIX, leftover_partition, used_bytes
from millstream.broker.log.files.own_files import (
    METADATA_FILE,
    classify_names,
    is_deleted_partition,
    is_node_file,
    is_partition_file,
    name_foreign,
    parse_directory_name,
    partition_files,
)
from millstream.broker.log.files.partition_directory import decode_metadata, has_damaged_metadata_version, remove_paths
from millstream.broker.log.log_config import LogConfig, LogConfigs
from millstream.broker.log.log_manager import LogManager
from millstream.broker.log.producers.producer_entry import ActiveProducer, is_later_sequence
from millstream.broker.log.producers.producer_snapshots import replay_batches
from millstream.broker.log.producers.producer_state import ProducerStates, SequenceGap, earlier_batch_missing
from millstream.broker.log.replica.appending import AppendResult
from millstream.broker.log.replica.partition_log import LogState, PartitionLog
from millstream.broker.log.replica.pending_batches import NOT_PLAIN
from millstream.broker.log.replica.segment_source import KnownProducers, OpenSegment, SegmentSource, closed_segments
from millstream.broker.log.replica.truncation import (
    EarlierRecords,
    FullTruncation,
    Truncation,
    prepare_together,
    sync_together,
)
from millstream.broker.log.segments.batch_files import verified_batches
from millstream.broker.log.segments.indexes import (
    OFFSET_ENTRY,
    TIME_ENTRY,
    AbortedTransaction,
    decode_aborted,
    encode_aborted,
)
from millstream.broker.log.segments.leader_epochs import LeaderEpochs
from millstream.broker.log.segments.reading import ReadResult, time_in_batch, whole_batches
from millstream.broker.log.segments.segment import Damage, Segment, TimestampOffset, offsets_text
from millstream.broker.log.segments.segment_check import STEP_BYTES, check_segment, is_damaged_at, sync_damage_markers
from millstream.broker.log.segments.stored_slices import NEVER_STORED, StoredSlice
from millstream.broker.log.segments.validation import (
    AppendOrigin,
    InvalidRecords,
    Validated,
    limits_of,
    stored_outlines,
    validate,
)
from millstream.protocol import TopicIdPartition

__all__ = [
    "ALL_TABLES",
    "BOOT_ID",
    "CHECKPOINT_VERSION",
    "CREATION_IDS",
    "CREATION_ID_END",
    "DIVERGED_SUFFIX",
    "KEEP_OLD_RECORDS",
    "LIFTED_RETENTION",
    "LOG_START_OFFSETS",
    "MAY_LACK_RECORDS",
    "METADATA_FILE",
    "NEVER_STORED",
    "NOT_PLAIN",
    "OFFSET_ENTRY",
    "OLD_PRODUCER_IDS",
    "PAUSE_MIRRORS",
    "RECOVERY_POINTS",
    "RESTORED",
    "REWIND_GROUPS",
    "STEP_BYTES",
    "TIME_ENTRY",
    "UNCOMPARED_SUFFIX",
    "AbortedTransaction",
    "ActiveProducer",
    "AppendOrigin",
    "AppendResult",
    "BackgroundDisk",
    "Backlogs",
    "Checkpoint",
    "Cleanable",
    "ColdRead",
    "Compaction",
    "CopyComparison",
    "Damage",
    "DamageFilling",
    "Disk",
    "EarlierRecords",
    "FullTruncation",
    "InvalidRecords",
    "KnownProducers",
    "LeaderEpochs",
    "LogCleaner",
    "LogConfig",
    "LogConfigs",
    "LogManager",
    "LogState",
    "NewSegment",
    "NotCached",
    "OpenSegment",
    "PartitionLog",
    "ProducerStates",
    "ReadResult",
    "Segment",
    "SegmentSource",
    "SequenceGap",
    "StoredSlice",
    "TimestampOffset",
    "TopicIdPartition",
    "Truncation",
    "Validated",
    "apply_retention",
    "awaited",
    "check_in_place",
    "check_segment",
    "classify_names",
    "closed_segments",
    "dated_segment",
    "decode_aborted",
    "decode_metadata",
    "dump_file",
    "dump_journal_entry",
    "earlier_batch_missing",
    "earliest_begin_ms",
    "encode_aborted",
    "find_partitions",
    "has_damaged_checkpoint_version",
    "has_damaged_metadata_version",
    "has_outgrown",
    "is_damaged_at",
    "is_deleted_partition",
    "is_later_sequence",
    "is_log_file",
    "is_node_file",
    "is_partition_file",
    "journal_entries",
    "leftover_partition",
    "limits_of",
    "looks_compacted",
    "name_foreign",
    "offsets_text",
    "parse_directory_name",
    "partition_files",
    "prepare_together",
    "read_by_topic_id",
    "read_recovery_points",
    "read_retention_timestamps",
    "record_files",
    "remove_paths",
    "replay_batches",
    "rescue_segments",
    "save_records",
    "stored_outlines",
    "swap_repaired",
    "sync_damage_markers",
    "sync_together",
    "time_in_batch",
    "until_cached",
    "used_bytes",
    "validate",
    "verified_batches",
    "whole_batches",
    "write_by_topic_id",
    "write_checkpoint",
]
