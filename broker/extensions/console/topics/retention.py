"""How long the records of a topic stay."""

from __future__ import annotations

from dataclasses import dataclass

from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.operations.retention import POLICY, RETENTION, RETENTION_BYTES, Limits


@dataclass(frozen=True, slots=True)
class Retention:
    """The settings in effect, as Kafka writes them: -1 is no limit, and `retention_bytes` counts for each partition."""

    cleanup_policy: str
    retention_ms: int
    retention_bytes: int

    @property
    def is_compacted(self) -> bool:
        return "compact" in self.cleanup_policy

    def limits(self) -> Limits:
        texts = self.cleanup_policy, str(self.retention_ms), str(self.retention_bytes)
        return Limits.of(dict(zip((POLICY, RETENTION, RETENTION_BYTES), texts, strict=True)))


def topic_retention(visitor: Visitor, topic: str) -> Retention | None:
    """The retention settings of a topic. None if the visitor may not see the settings."""
    settings = visitor.view.topic_settings(topic)
    if settings is None:
        return None
    policy = settings.value("cleanup.policy")
    time_ms = settings.value("retention.ms")
    size_bytes = settings.value("retention.bytes")
    assert isinstance(policy, tuple)
    assert isinstance(time_ms, int)
    assert isinstance(size_bytes, int)
    return Retention(",".join(policy), time_ms, size_bytes)
