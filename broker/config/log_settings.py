"""Settings of partition logs: durability, segments, retention, compaction and topic defaults."""

from __future__ import annotations

from dataclasses import dataclass

from millstream.broker.config.definition import LONG_MAX, UpdateMode, boolean, double, integer, listing, long, string

COMPRESSION_TYPES = ("uncompressed", "zstd", "lz4", "snappy", "gzip", "producer")
CLEANUP_POLICIES = ("delete", "compact")
TIMESTAMP_TYPES = ("CreateTime", "LogAppendTime")
SEGMENT_BYTES_MIN = 1024 * 1024
# The default and maximum of the size limit for one record. It is the size of Java's largest array, and means no limit.
RECORD_BYTES_MAX = 2147483639

_CLUSTER_WIDE = UpdateMode.CLUSTER_WIDE


@dataclass(frozen=True, kw_only=True)
class StorageSettings:
    """Data directory and durability."""

    log_dirs: tuple[str, ...] = listing(
        None, "The data directory. Only one directory is supported so far.", derived_from=(("log.dir", 1),)
    )
    log_dir: str = string("data", "The data directory if log.dirs is not set. Kafka's default is /tmp/kafka-logs.")
    flush: str = string(
        "commit",
        "When records are synced to disk. commit: before they are acknowledged. interval: within "
        "log.flush.interval.ms or after log.flush.interval.messages. os: when the operating system decides or one "
        "of those limits is reached, as in Kafka. Kafka does not have this setting.",
        choices=("commit", "interval", "os"),
    )
    journal_profile: str = string(
        "medium",
        "How much data one WAL commit may hold. low uses the least memory; ultra allows the largest requests. "
        "Kafka does not have this setting.",
        choices=("low", "medium", "high", "ultra"),
    )
    log_flush_interval_messages: int = long(
        LONG_MAX,
        "With flush=interval or os: a partition is synced to disk after this many records, before the last of them "
        "is acknowledged.",
        unit="records",
        minimum=1,
        update=_CLUSTER_WIDE,
    )
    log_flush_interval_ms: int = long(
        None,
        "With flush=interval or os: the maximum time between acknowledging a record and syncing it to disk.",
        minimum=0,
        update=_CLUSTER_WIDE,
        derived_from=(("log.flush.scheduler.interval.ms", 1),),
    )
    log_flush_scheduler_interval_ms: int = long(
        LONG_MAX, "The value of log.flush.interval.ms if that is not set.", minimum=0
    )
    log_flush_offset_checkpoint_interval_ms: int = integer(
        60000,
        "How often segments are synced to disk and recovery points are written. Afterwards the WAL can be trimmed. "
        "Deleted records leave the WAL's files within ten such intervals.",
        minimum=0,
    )
    log_segment_delete_delay_ms: int = long(
        60000,
        "How long the files of a deleted segment remain on disk, unless space is short.",
        minimum=0,
        update=_CLUSTER_WIDE,
    )
    producer_id_expiration_ms: int = integer(
        86400000,
        "How long the broker keeps the state of an idempotent producer that has stopped writing. A node keeps at most "
        "1,000,000 of them, in about 200 MB.",
        minimum=1,
        update=_CLUSTER_WIDE,
    )
    log_check_interval_ms: int = long(
        86400000,
        "How often a node begins to read all its segments, to find and repair damaged bytes. The first check begins "
        "within ten minutes after the start. 0 turns the background check off.",
        minimum=0,
        update=_CLUSTER_WIDE,
    )
    log_check_bytes_per_second: int = long(
        8388608,
        "The most that the background check of a node reads in a second. It reads less if the batches are small.",
        unit="bytes",
        minimum=65536,
        update=_CLUSTER_WIDE,
    )


@dataclass(frozen=True, kw_only=True)
class RetentionSettings:
    """Retention and compaction."""

    log_retention_ms: int = long(
        None,
        "How long records are kept. They go up to about a quarter later. -1 means no limit.",
        minimum=-1,
        update=_CLUSTER_WIDE,
        derived_from=(("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)),
    )
    log_retention_minutes: int | None = integer(
        None, "log.retention.ms in minutes. Used if log.retention.ms is not set.", minimum=-1
    )
    log_retention_hours: int = integer(
        168,
        "log.retention.ms in hours. Used if neither log.retention.ms nor log.retention.minutes is set.",
        minimum=-1,
    )
    log_retention_bytes: int = long(
        -1,
        "How much a partition keeps of its newest records. It has up to about a quarter more. -1 means no limit.",
        minimum=-1,
        update=_CLUSTER_WIDE,
    )
    log_retention_check_interval_ms: int = long(
        300000,
        "How often the broker checks all partitions for segments to delete. It checks those that reach a limit sooner, "
        "unless this is a day or more.",
        minimum=1,
    )
    log_cleanup_policy: tuple[str, ...] = listing(
        ("delete",),
        "What happens to old records. delete removes old segments. compact keeps the latest record of each key. "
        "Both can be combined. An empty list keeps everything.",
        choices=CLEANUP_POLICIES,
        update=_CLUSTER_WIDE,
    )
    log_cleaner_enable: bool = boolean(True, "Whether compaction is enabled.")
    log_cleaner_backoff_ms: int = long(
        15000,
        "How long the log cleaner waits when no log needs compaction.",
        minimum=0,
        update=_CLUSTER_WIDE,
    )
    log_cleaner_dedupe_buffer_size: int = long(
        134217728,
        "The most memory for the keys of one compaction pass, which needs 27 bytes for each. Keys that do not fit are "
        "compacted in the next pass. A node in a control group with little memory uses less.",
        unit="bytes",
        minimum=1048576,
        update=_CLUSTER_WIDE,
    )
    log_cleaner_min_cleanable_ratio: float = double(
        0.5,
        "The fraction of a log that must be uncompacted before the log is compacted.",
        minimum=0,
        maximum=1,
        update=_CLUSTER_WIDE,
    )
    log_cleaner_delete_retention_ms: int = long(
        86400000,
        "How long a tombstone is kept after compaction, so that slow consumers can still read it. It stays longer "
        "while a replica is not in sync.",
        minimum=0,
        update=_CLUSTER_WIDE,
    )
    log_cleaner_min_compaction_lag_ms: int = long(
        0,
        "The minimum age of a record before it can be compacted.",
        minimum=0,
        update=_CLUSTER_WIDE,
    )
    log_cleaner_max_compaction_lag_ms: int = long(
        LONG_MAX,
        "The age of an uncompacted record at which its log is compacted even if min.cleanable.dirty.ratio is not "
        "reached, and no further record arrives. With this limit, expired tombstones also cause a compaction.",
        minimum=1,
        update=_CLUSTER_WIDE,
    )


@dataclass(frozen=True, kw_only=True)
class TopicDefaultSettings:
    """Defaults for new topics and for topics that do not override a setting."""

    num_partitions: int = integer(1, "The default number of partitions of a new topic.", unit="partitions", minimum=1)
    default_replication_factor: int | None = integer(
        None,
        "The default replication factor of a new topic. If not set, it is the number of brokers, up to 3.",
        unit="replicas",
        minimum=1,
    )
    min_insync_replicas: int | None = integer(
        None,
        "How many in-sync replicas a partition needs to accept a write with acks=all. If not set, it is 2 for three or "
        "more replicas, and otherwise 1.",
        unit="replicas",
        minimum=1,
        update=_CLUSTER_WIDE,
    )
    unclean_leader_election_enable: bool = boolean(
        False,
        "Whether a replica that is not in sync may become leader if no in-sync replica is available. This loses "
        "records.",
        update=_CLUSTER_WIDE,
    )
    message_max_bytes: int = integer(
        1048588,
        "The maximum size of a record batch after compression, including its 61-byte header.",
        minimum=0,
        update=_CLUSTER_WIDE,
    )
    max_decompressed_message_bytes: int = integer(
        RECORD_BYTES_MAX,
        "The maximum size of one record of a compressed batch, after it is unpacked. A batch with a larger one is "
        "refused with INVALID_RECORD.",
        minimum=1,
        maximum=RECORD_BYTES_MAX,
        update=_CLUSTER_WIDE,
    )
    compression_type: str = string(
        "producer",
        "The codec for stored batches. producer keeps the codec that the producer used.",
        choices=COMPRESSION_TYPES,
        update=_CLUSTER_WIDE,
    )
    compression_gzip_level: int = integer(
        -1,
        "The gzip level if the broker compresses batches: 1 to 9, or -1 for gzip's default.",
        minimum=-1,
        maximum=9,
        update=_CLUSTER_WIDE,
    )
    compression_lz4_level: int = integer(
        9, "The lz4 level if the broker compresses batches.", minimum=1, maximum=17, update=_CLUSTER_WIDE
    )
    compression_zstd_level: int = integer(
        3,
        "The zstd level if the broker compresses batches.",
        minimum=-131072,
        maximum=22,
        update=_CLUSTER_WIDE,
    )
    log_message_timestamp_type: str = string(
        "CreateTime",
        "The timestamp of a record: CreateTime is set by the producer, LogAppendTime by the broker.",
        choices=TIMESTAMP_TYPES,
        update=_CLUSTER_WIDE,
    )
    log_message_timestamp_before_max_ms: int = long(
        LONG_MAX,
        "How far a record's timestamp may be behind the broker's clock. Older records are rejected with "
        "INVALID_TIMESTAMP.",
        minimum=0,
        update=_CLUSTER_WIDE,
    )
    log_message_timestamp_after_max_ms: int = long(
        3600000,
        "How far a record's timestamp may be ahead of the broker's clock. Later records are rejected with "
        "INVALID_TIMESTAMP.",
        minimum=0,
        update=_CLUSTER_WIDE,
    )


_CLUSTER_WIDE = UpdateMode.CLUSTER_WIDE


@dataclass(frozen=True, kw_only=True)
class SegmentSettings:
    """Segment and index files."""

    log_segment_bytes: int = integer(
        1073741824,
        "The maximum size of a segment file. A segment also ends at a quarter of retention.bytes.",
        minimum=SEGMENT_BYTES_MIN,
        update=_CLUSTER_WIDE,
    )
    log_roll_ms: int = long(
        None,
        "The maximum time that records are appended to a segment. A segment also ends at a quarter of retention.ms.",
        minimum=1,
        update=_CLUSTER_WIDE,
        derived_from=(("log.roll.hours", 3_600_000),),
    )
    log_roll_hours: int = integer(168, "log.roll.ms in hours. Used if log.roll.ms is not set.", minimum=1)
    log_roll_jitter_ms: int = long(
        None,
        "The maximum random time by which log.roll.ms is shortened, so that segments do not all roll at once.",
        minimum=0,
        update=_CLUSTER_WIDE,
        derived_from=(("log.roll.jitter.hours", 3_600_000),),
    )
    log_roll_jitter_hours: int = integer(
        0, "log.roll.jitter.ms in hours. Used if log.roll.jitter.ms is not set.", minimum=0
    )
    log_index_size_max_bytes: int = integer(
        10485760,
        "The maximum size of an index file. Afterwards a new segment is created.",
        minimum=4,
        update=_CLUSTER_WIDE,
    )
    log_index_interval_bytes: int = integer(
        4096,
        "The number of bytes of records between two index entries.",
        minimum=0,
        update=_CLUSTER_WIDE,
    )
    log_preallocate: bool = boolean(
        False,
        "Only false is accepted. Preallocation would not help, because appends are made durable in the WAL.",
        update=_CLUSTER_WIDE,
        unsupported="preallocated segments",
    )
