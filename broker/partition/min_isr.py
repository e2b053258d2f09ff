"""`min.insync.replicas`: when a partition has too few in-sync replicas to accept records with acks=all.

Such records are refused with NOT_ENOUGH_REPLICAS. Those that were already appended and wait for followers get
NOT_ENOUGH_REPLICAS_AFTER_APPEND. The high watermark does not move meanwhile (KIP-966), so every record that was
acknowledged with acks=all is on at least that many replicas. Replicas on the same machine count as one, because they
fail together.

Retention stops at the high watermark, too. So acks=0 and acks=1 are accepted only until retention would delete an
uncommitted segment. The log is then as large or as old as it would be with all replicas.
"""

from __future__ import annotations

from millstream.broker.log import PartitionLog
from millstream.broker.platform.clock import ExpiryClock
from millstream.protocol.errors import ErrorCode, KafkaError


def reached_limit(log: PartitionLog, high_watermark: int, clock: ExpiryClock) -> str:
    """The retention setting that would delete the first segment with uncommitted records, or "".

    The active segment does not count, because it may be nearly empty. Raises StorageError."""
    segments, config = log.segments, log.config
    index = segments.index_of(high_watermark)
    if index == len(segments) - 1:
        return ""
    prefix = "local." if config.is_tiered else ""
    if 0 <= config.disk_retention_bytes <= segments.size_from(segments[index + 1].base_offset):
        return f"{prefix}retention.bytes"
    if 0 <= config.disk_retention_ms < clock.expiry_ms() - clock.dated(segments[index].age_timestamp):
        return f"{prefix}retention.ms"
    return ""


def not_enough_replicas(
    partition_name: str, minimum: int, source: str, *, in_sync_replicas: int, in_sync_machines: int, limit: str
) -> KafkaError:
    """The refusal of a batch. `limit` is the result of `reached_limit`, if that is the reason."""
    is_shared = in_sync_machines != in_sync_replicas
    shared = f" (counted as {in_sync_machines}, because some share a machine)" if is_shared else ""
    reached = f". Its uncommitted records have reached {limit}" if limit else ""
    return KafkaError(
        ErrorCode.NOT_ENOUGH_REPLICAS,
        f"{partition_name} has {in_sync_replicas} in-sync replicas{shared}, fewer than min.insync.replicas, "
        f"which is {minimum}, from {source}{reached}",
    )
