"""The rate of the replication throttle, and which replicas it covers. tests/simulation has it in a cluster."""

from __future__ import annotations

import pytest
from support.clocks import ManualMachine
from support.processes.images import cluster_of

from millstream.broker.config import BrokerConfig
from millstream.broker.log import LogConfigs
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.platform.clock import SystemClock
from millstream.broker.replication import FOLLOWER, LEADER, ReplicationThrottle, ThrottleSettings
from millstream.broker.replication.throttle import PAUSE_S_MAX, PAUSE_S_MIN, Rate


def test_rate_is_averaged_since_the_oldest_sample_and_over_at_least_one_window() -> None:
    rate = Rate(samples_max=11, window_ms=1000)
    rate.record(500, now_ms=0)
    assert rate.bytes_per_second(now_ms=10) == 500
    rate.record(500, now_ms=500)
    assert rate.bytes_per_second(now_ms=500) == 1000
    assert rate.bytes_per_second(now_ms=4000) == 250
    rate.record(3000, now_ms=4000)
    assert rate.bytes_per_second(now_ms=5000) == 800


def test_sample_is_dropped_when_all_windows_have_passed() -> None:
    rate = Rate(samples_max=3, window_ms=1000)
    rate.record(9000, now_ms=0)
    rate.record(1000, now_ms=1500)
    assert rate.bytes_per_second(now_ms=2999) == pytest.approx(10_000 / 2.999)
    assert rate.bytes_per_second(now_ms=3000) == pytest.approx(1000 / 1.5)
    assert rate.bytes_per_second(now_ms=5000) == 0


def test_time_until_the_rate_is_low_enough() -> None:
    rate = Rate(samples_max=11, window_ms=1000)
    rate.record(3000, now_ms=0)
    assert rate.ms_until_at_most(1000, now_ms=0) == 2000
    assert rate.bytes_per_second(now_ms=2999) > 1000
    assert rate.bytes_per_second(now_ms=3000) == 1000


def throttle_of(settings: ThrottleSettings, node_id: int = 2) -> ReplicationThrottle:
    image = cluster_of(3, partitions=[((1, 2), (1, 2), 1), ((1, 2), (1,), 1)])
    config = BrokerConfig.from_properties({"node.id": str(node_id), "follower.replication.throttled.rate": "0"})
    return ReplicationThrottle(
        settings, config, config=lambda: config, publisher=MetadataPublisher(image), clock=SystemClock()
    )


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize(
    ("replicas", "covered"),
    [(None, []), ("", []), ("*", [0, 1]), ("1:2", [1]), ("0:1,1:3", []), (" 0:2 , 1:2 ", [0, 1])],
)
def test_throttle_covers_the_replicas_in_the_topic_config(role, replicas, covered):
    overrides = {} if replicas is None else {f"{role}.replication.throttled.replicas": replicas}
    config = LogConfigs(config=lambda: BrokerConfig.from_properties({}), overrides_of=lambda _: overrides).of("orders")
    for index in (0, 1):
        assert config.throttles(index, 2) == [index in covered and role == each for each in ("leader", "follower")]


def test_replica_is_in_sync_when_the_image_says_so() -> None:
    throttle = throttle_of(FOLLOWER)
    assert throttle.is_in_sync("orders", 0)
    assert not throttle.is_in_sync("orders", 1)
    assert not throttle.is_in_sync("payments", 0)


def test_rate_of_zero_is_exceeded_by_the_first_byte() -> None:
    throttle = throttle_of(FOLLOWER)
    assert not throttle.is_exceeded
    throttle.record(1)
    assert throttle.is_exceeded
    assert PAUSE_S_MIN <= throttle.pause_s <= PAUSE_S_MAX


def test_throttle_is_never_exceeded_without_a_rate() -> None:
    throttle = throttle_of(LEADER)
    throttle.record(1 << 60)
    assert not throttle.is_exceeded


@pytest.mark.parametrize(("count", "seconds", "is_exceeded"), [("2", "1", False), ("4", "1", True), ("2", "2", True)])
def test_bytes_count_until_all_windows_have_passed(count, seconds, is_exceeded):
    windows = {"replication.quota.window.num": count, "replication.quota.window.size.seconds": seconds}
    config, now_ms = BrokerConfig.from_properties(windows | {"follower.replication.throttled.rate": "1"}), 0
    publisher, clock = MetadataPublisher(cluster_of(1)), ManualMachine(0, lambda: now_ms)
    throttle = ReplicationThrottle(FOLLOWER, config, config=lambda: config, publisher=publisher, clock=clock)
    throttle.record(1000)

    now_ms = 3000

    assert throttle.is_exceeded is is_exceeded
