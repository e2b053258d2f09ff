"""The loss that a plan states is what the broker then deletes. Without reports of segments, its bounds hold."""

import random

import pytest
from support.thread_node import NOW_MS, ThreadNode
from support.waiting import wait_until

from millstream.broker.client.configs import Alterations
from millstream.broker.client.offsets import available_offsets, first_offsets, offset_ranges, segment_reports
from millstream.broker.client.producer import Producer
from millstream.broker.operations.setting_losses import Comparison, Loss, count_losses
from millstream.broker.operations.settings import plan_settings
from millstream.broker.wire.requests import delete_records_request
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.list_offsets import EARLIEST_LOCAL
from millstream.protocol.messages.topics import DeleteRecordsResponse

HOUR_MS = 3_600_000
KEEPS_ALL = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Only a test applies its retention."""
    with ThreadNode(tmp_path_factory.mktemp("node"), {"log.retention.check.interval.ms": str(24 * HOUR_MS)}) as node:
        yield node


def fill(node, topic, rng, **settings):
    """Two partitions with small segments. The ages are whole hours, and not always in order."""
    node.create(topic, partitions=2, configs={**KEEPS_ALL, "internal.segment.bytes": "700", **settings})
    producer = Producer(node.client, topic)
    for step in range(rng.randrange(1, 16), 0, -1):
        for _ in range(rng.randrange(1, 4)):
            timestamp = NOW_MS - (step if rng.random() < 0.85 else rng.randrange(16)) * HOUR_MS
            producer.add(b"k", rng.randbytes(rng.randrange(150)), [], partition=rng.randrange(2), timestamp=timestamp)
        producer.flush()
    return [(topic, 0), (topic, 1)]


def random_limits(rng):
    limits = {"retention.ms": rng.randrange(14) * HOUR_MS + HOUR_MS * 3 // 4, "retention.bytes": rng.randrange(1, 1800)}
    return {name: str(limits[name]) for name in rng.sample(sorted(limits), rng.choice([1, 1, 2]))}


def deleted(node, partitions):
    return sum(first_offsets(node.client, partitions).values())


def plan_and_apply(node, topic, limits):
    plan = plan_settings(node.client, ResourceType.TOPIC, topic, Alterations(set=limits))
    plan.apply(node.client)
    return plan


@pytest.mark.parametrize("seed", range(24))
def test_plan_counts_what_the_broker_deletes(node, topic, seed):
    rng = random.Random(seed)
    partitions = fill(node, topic, rng)
    ends = {one: each.stop for one, each in offset_ranges(node.client, partitions).items()}
    if seed % 3 == 1:
        request = delete_records_request({one: rng.randint(0, end // 2) for one, end in ends.items()}, timeout_ms=9999)
        node.client.send_to_any(request, DeleteRecordsResponse)
    unsent = {index: rng.randint(0, end) if seed % 3 == 2 else None for (_, index), end in ends.items()}
    node.services.partitions.find_unsent_with(lambda log: unsent.get(log.partition))
    before = deleted(node, partitions)

    plan = plan_and_apply(node, topic, random_limits(rng))
    node.apply_retention()

    assert plan.lost == deleted(node, partitions) - before
    assert plan.deleting or not plan.lost


def test_plan_counts_remote_and_local_segments_once(tmp_path):
    often = dict.fromkeys(("remote.log.manager.task.interval.ms", "log.retention.check.interval.ms"), "20")
    store = {"remote.log.storage.system.enable": "true", "rsm.config.url": (tmp_path / "store").as_uri()}
    with ThreadNode(tmp_path, often | store) as node:
        for seed in range(5):
            rng, topic = random.Random(seed), f"tiered{seed}"
            partitions = fill(node, topic, rng, **{"remote.storage.enable": "true"})

            plan = plan_and_apply(node, topic, random_limits(rng))

            wait_until(lambda: deleted(node, partitions) >= plan.lost)  # noqa: B023
            node.apply_retention()
            assert deleted(node, partitions) == plan.lost

        partitions = fill(
            node, "remote", random.Random(0), **{"remote.storage.enable": "true", "local.retention.bytes": "1"}
        )
        last = {one: each.segments[:-1][-1:] for one, each in segment_reports(node.client, partitions).items()}
        local = {one: each[0].end_offset if each else 0 for one, each in last.items()}
        wait_until(lambda: available_offsets(node.client, partitions, EARLIEST_LOCAL) == local)
        off = Alterations(set={"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
        assert plan_settings(node.client, ResourceType.TOPIC, "remote", off).lost == sum(local.values()) > 0


@pytest.mark.parametrize("seed", range(6))
def test_bounds_contain_the_loss_when_a_leader_reports_no_segments(node, topic, monkeypatch, seed):
    monkeypatch.setattr("millstream.broker.client.offsets.SEGMENTS_TAG", 10_999)  # ignored, as by Apache Kafka
    rng = random.Random(seed)
    partitions, limits = fill(node, topic, rng), random_limits(rng)

    [loss] = count_losses(node.client, {topic: Comparison(KEEPS_ALL, KEEPS_ALL | limits)})
    plan_and_apply(node, topic, limits)
    node.apply_retention()

    assert loss.certain <= deleted(node, partitions) <= loss.possible
    assert ("unknown" in loss.sentence()) == loss.is_caused == bool(loss.possible)
    harmless = {"retention.ms": str(99 * HOUR_MS), "retention.bytes": "99999"}
    assert not count_losses(node.client, {topic: Comparison(KEEPS_ALL, KEEPS_ALL | harmless)})[0].is_caused


def test_plan_says_when_a_segment_with_a_new_record_goes(node, topic):
    node.create(topic)
    node.services.partitions.find_unsent_with(lambda log: None)
    node.write(topic, "abc", timestamp=NOW_MS - 40 * HOUR_MS)
    node.write(topic, "d")

    plan = plan_and_apply(node, topic, {"retention.ms": str(20 * HOUR_MS)})
    node.apply_retention()

    assert "loses none of its 4 offsets now" in plan.counts[0] and "next 4 go in 20 h" in plan.counts[0]
    assert plan.deleting == ["retention.ms"] and node.read(topic) == "abcd"


def test_sentence_names_one_next_offset_in_the_singular():
    loss = Loss("orders", offsets=1, next_offsets=1, next_ms=20 * HOUR_MS)

    assert loss.sentence().endswith("so the next one goes in 20 h at the earliest.")
