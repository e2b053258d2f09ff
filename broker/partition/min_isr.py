"""`min.insync.replicas`: when a partition has too few in-sync replicas to accept records with acks=all.

Such records are refused with NOT_ENOUGH_REPLICAS. Those that were already appended and wait for followers get
NOT_ENOUGH_REPLICAS_AFTER_APPEND. The high watermark does not move meanwhile (KIP-966), so every record that was
acknowledged with acks=all is on at least that many replicas. Replicas on the same machine count as one, because they
fail together.
"""

from __future__ import annotations

from millstream.protocol.errors import ErrorCode, KafkaError


def not_enough_replicas(
    partition_name: str, minimum: int, source: str, *, in_sync_replicas: int, in_sync_machines: int
) -> KafkaError:
    """The refusal of acks=all. A partition below the minimum still accepts acks=0 and acks=1."""
    is_shared = in_sync_machines != in_sync_replicas
    shared = f" (counted as {in_sync_machines}, because some share a machine)" if is_shared else ""
    return KafkaError(
        ErrorCode.NOT_ENOUGH_REPLICAS,
        f"{partition_name} has {in_sync_replicas} in-sync replicas{shared}, fewer than min.insync.replicas, "
        f"which is {minimum}, from {source}",
    )
