"""Tests for the checks that run during a simulation."""

from __future__ import annotations

import pytest

from simulation.invariants.watchers import (
    InvariantViolation,
    MonotonicValue,
    OneLeaderPerEpoch,
    check_ends,
    check_in_sync,
)

PARTITION = ("orders", 0)


class TestMonotonicValue:
    def test_valid_when_the_value_grows_or_stays_the_same(self) -> None:
        watcher = MonotonicValue("the high watermark")
        for value in (3, 3, 5):
            watcher.observe("orders-0", "a life", value)

    def test_violation_when_the_value_decreases(self) -> None:
        watcher = MonotonicValue("the high watermark")
        watcher.observe("orders-0", "a life", 3)
        with pytest.raises(InvariantViolation, match="the high watermark never decreases: 3 to 2 of orders-0"):
            watcher.observe("orders-0", "a life", 2)

    def test_valid_when_the_value_is_lower_after_a_restart_or_in_another_partition(self) -> None:
        watcher = MonotonicValue("the high watermark")
        watcher.observe("orders-0", "a life", 3)
        watcher.observe("orders-0", "the next life", 0)
        watcher.observe("orders-1", "a life", 0)


class TestOneLeaderPerEpoch:
    def test_valid_when_leaders_change_with_the_epoch_or_topic(self) -> None:
        watcher = OneLeaderPerEpoch()
        for topic_id, epoch, node_id in ((b"t", 1, 1), (b"t", 1, 1), (b"t", 2, 2), (b"u", 1, 3)):
            watcher.observe(topic_id, PARTITION, epoch, node_id)

    def test_violation_when_an_epoch_has_two_leaders(self) -> None:
        watcher = OneLeaderPerEpoch()
        watcher.observe(b"t", PARTITION, 1, 1)
        with pytest.raises(
            InvariantViolation, match="one leader per epoch: nodes 1 and 2 both lead orders-0 in epoch 1"
        ):
            watcher.observe(b"t", PARTITION, 1, 2)


def test_violation_when_the_high_watermark_is_after_the_log_end() -> None:
    check_ends(PARTITION, 1, high_watermark=5, log_end_offset=5)
    with pytest.raises(InvariantViolation, match="the high watermark is within the log: it is 6 of orders-0 on node 1"):
        check_ends(PARTITION, 1, high_watermark=6, log_end_offset=5)


def test_violation_when_an_in_sync_replica_misses_committed_records() -> None:
    check_in_sync(PARTITION, 1, 5, {1: 5, 2: 7})
    with pytest.raises(InvariantViolation, match="node 2 is in sync with records up to 4"):
        check_in_sync(PARTITION, 1, 5, {1: 5, 2: 4})
