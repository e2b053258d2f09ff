"""The rule for the topic in which an outgoing mirror notes what it has sent. The mirror and its centre apply it."""

from __future__ import annotations

from millstream.protocol import ErrorCode, KafkaError


def require_lasting(topic: str, deletes: bool, retention_ms: int, retention_bytes: int) -> None:
    """Raises KafkaError if retention can delete records of the topic. `deletes`: its cleanup.policy has `delete`."""
    if deletes and max(retention_ms, retention_bytes) >= 0:
        raise table_expires(topic)


def table_expires(topic: str) -> KafkaError:
    return KafkaError(
        ErrorCode.POLICY_VIOLATION,
        "nothing is sent, because the mirror would send its records again when the entries of its table expire. Run "
        f"this at the target: millstream configs alter topic {topic} --set cleanup.policy=compact",
    )
