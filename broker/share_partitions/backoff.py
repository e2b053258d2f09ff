"""How long released records wait before they are delivered again (KIP-1395)."""

from __future__ import annotations

from millstream.broker.config.group_configs import GroupConfig

NO_BACKOFF = "off"
# Jitter makes a backoff shorter or longer by up to this fraction.
JITTER = 0.2
# The source of jitter, in place of random numbers: the fractional parts of this number's multiples are spread evenly
# between 0 and 1.
_GOLDEN_RATIO = 0.6180339887498949


def shortest_deadline_ms(config: GroupConfig) -> float:
    """The shortest duration that a new lock or backoff can have with these settings."""
    if config.share_release_backoff_mode == NO_BACKOFF:
        return config.share_record_lock_duration_ms
    backoff_ms = min(config.share_release_backoff_ms, config.share_release_backoff_max_ms)
    return min(config.share_record_lock_duration_ms, backoff_ms * (1 - JITTER))


def backoff_end_ms(first_offset: int, delivery_count: int, config: GroupConfig, now_ms: int) -> int:
    """When records that are released now can be acquired again. 0 means at once."""
    if config.share_release_backoff_mode == NO_BACKOFF:
        return 0
    backoff_ms = config.share_release_backoff_ms
    if config.share_release_backoff_mode == "exponential":
        backoff_ms <<= delivery_count - 1
    # The jitter depends on the offset, so that records which failed together are not all delivered again together.
    place = (first_offset + delivery_count) * _GOLDEN_RATIO % 1
    jittered_ms = backoff_ms * (1 + JITTER * (2 * place - 1))
    return now_ms + max(1, round(min(jittered_ms, config.share_release_backoff_max_ms)))
