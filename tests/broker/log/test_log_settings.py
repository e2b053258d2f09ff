"""Settings of the broker reach its logs, and change what they store."""

from __future__ import annotations

import random

import pytest
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.internal_topics import internal_topic
from millstream.broker.log.cleaning.retention import apply_retention
from millstream.broker.log.log_config import LogConfigs
from millstream.broker.metadata import EMPTY_IMAGE

HOUR_MS = 3_600_000


def log_with(settings, overrides=None):
    config = BrokerConfig.from_properties(settings)
    return LogOnDisk(LogConfigs(config=lambda: config, overrides_of=lambda topic: overrides or {}).of("orders"))


@pytest.mark.parametrize("name", ["compression.gzip.level", "compression.lz4.level", "compression.zstd.level"])
def test_higher_level_of_compression_stores_fewer_bytes(name):
    text = b" ".join(random.Random(1).choices([b"word%d" % number for number in range(30)], k=5000))
    low, high = (log_with({"compression.type": name.split(".")[1], name: level}) for level in ("1", "8"))
    for each in (low, high):
        each.append(batch(text))

    assert high.log.size_bytes < low.log.size_bytes


@pytest.mark.parametrize(
    ("settings", "segments"),
    [({}, 1), ({"log.roll.hours": "167"}, 2), ({"log.roll.jitter.hours": "1"}, 2), ({"log.roll.jitter.ms": "999"}, 2)],
)
def test_segment_ends_before_a_week(settings, segments):
    on_disk = log_with(settings)
    on_disk.append(batch(b"first", timestamp=NOW_MS - 168 * HOUR_MS))
    on_disk.append(batch(b"second"))

    assert len(on_disk.log.segments) == segments


@pytest.mark.parametrize(("minutes", "deleted"), [("59", 1), ("61", 0)])
def test_retention_in_minutes(minutes, deleted):
    on_disk = log_with({"log.retention.minutes": minutes})
    on_disk.append(batch(b"old"))

    assert apply_retention(on_disk.log, NOW_MS + HOUR_MS, 1) == deleted


@pytest.mark.parametrize(
    ("topic", "name"),
    [
        ("__consumer_offsets", "offsets.topic.segment.bytes"),
        ("__transaction_state", "transaction.state.log.segment.bytes"),
        ("__share_group_state", "share.coordinator.state.topic.segment.bytes"),
    ],
)
def test_internal_topic_is_created_with_its_own_size_of_segments(topic, name):
    created = internal_topic(topic, BrokerConfig.from_properties({name: "2000000"}), EMPTY_IMAGE)

    assert log_with({}, created.configs).log.config.segment_bytes == 2_000_000
