"""A topic keeps what its limits ask and about a quarter more, with the default segments and check interval."""

from __future__ import annotations

import logging
from itertools import pairwise

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.faults.stored_files import contents
from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.world import World
from simulation.remedies.site import TOPIC, Site
from simulation.remedies.test_compaction import log_of, send
from simulation.workloads.tiered_topics import TIERED_SETTINGS

MB = 1_000_000
INTERVAL = "log.retention.check.interval.ms"
DEFAULTS = {"log.segment.bytes": None, INTERVAL: None, "log.segment.delete.delay.ms": None}
TIERED = TIERED_SETTINGS | DEFAULTS


@pytest.fixture
def site():
    world = World(seed=1)
    with InternalErrors(world):
        yield Site(world)
    world.close()
    assert not world.faults


def start(site, topic, settings=DEFAULTS, nodes=1):
    site.start(settings, nodes=nodes, replicas=":".join(map(str, range(1, nodes + 1))), topic=topic)


def logs(site):
    return [node.node._partitions.find(TOPIC, 0).log for node in site.nodes.values()]


def now_ms(site):
    return site.world.machine("client").clock.now_ms()


def kept_s(site, log):
    """The age of the oldest record on the disk."""
    return (now_ms(site) - next(log.segments[0].scan())[1].max_timestamp) / 1000


def trickle(site, seconds):
    for _ in range(seconds):
        assert site.accepts_writes()
        site.world.run_for(1)


def fill(site, megabytes):
    for _ in range(4 * megabytes):
        assert not site.write(MB // 4).error_code
        site.world.run_for(0.1)


def deleted_bytes(site):
    return sum(len(data) for path, data in contents(site.broker.machine.disk).items() if path.endswith(".deleted"))


@pytest.mark.parametrize("nodes", mostly_exhaustive([1, 3]))
def test_busy_topic_keeps_its_bytes_and_a_quarter_more(site, nodes):
    start(site, {"retention.bytes": 8 * MB}, nodes=nodes)
    fill(site, 8)

    for _ in range(5):
        fill(site, 1)
        assert all(8 * MB <= log.size_bytes <= 10.5 * MB for log in logs(site))


@pytest.mark.parametrize("nodes", mostly_exhaustive([1, 3]))
def test_busy_topic_keeps_its_time_and_a_quarter_more(site, nodes):
    start(site, {"retention.ms": 16_000}, nodes=nodes)
    trickle(site, 18)

    for _ in range(8):
        trickle(site, 1)
        leader, *followers = logs(site)
        assert 15 <= kept_s(site, leader) <= 22
        assert all(15 <= kept_s(site, log) <= 27 for log in followers)


@pytest.mark.parametrize("restarts", [False, True])
def test_quiet_topic_empties_in_time_and_needs_no_segment_before(site, restarts):
    start(site, {"retention.ms": 10_000})
    if restarts:
        site.restart(1)

    site.world.run_for(7)
    assert [(len(log.segments), log.log_start_offset) for log in logs(site)] == [(1, 0)]
    site.world.run_for(5)
    assert logs(site)[0].size_bytes == 0


def test_segments_end_although_the_node_restarts_more_often(site):
    start(site, {"retention.ms": 16_000})

    for _ in range(12):
        site.restart(1)
        site.until(site.accepts_writes)
        trickle(site, 2)

    assert 15 <= kept_s(site, logs(site)[0]) <= 23


def test_restart_ends_no_young_segment(site):
    start(site, {})
    site.restart(1)
    site.until(site.accepts_writes)
    assert len(logs(site)[0].segments) == 1


def test_import_lasts_until_its_newest_record_expires(site):
    start(site, {"retention.ms": 20_000})
    for age_s in (600, 300, 15, 0):
        send(site, build_batch([Record(0, now_ms(site) - 1000 * age_s, b"key", b"old")]))

    site.world.run_for(18)

    assert [(len(log.segments), log.log_start_offset) for log in logs(site)] == [(1, 0)]


def test_import_of_expired_records_is_left_to_the_regular_check(site):
    start(site, {}, DEFAULTS | {INTERVAL: "15000"})
    site.run(f"millstream topics create old --replica-assignment 1 -c retention.ms=1000 -c retention.bytes={MB}")
    send(site, build_batch([Record(0, now_ms(site) - 60_000, b"key", b"old")]), "old")
    log = log_of(site, "old")

    site.world.run_for(10)
    assert log.log_start_offset == 0
    site.world.run_for(6)
    assert log.log_start_offset == 1


def test_late_records_do_not_keep_later_ones_until_the_regular_check(site):
    start(site, {"retention.ms": 4000})
    send(site, build_batch([Record(0, now_ms(site) - 60_000, b"key", b"delayed by an outage")]))
    site.world.run_for(3)

    trickle(site, 12)

    assert kept_s(site, logs(site)[0]) <= 8


def test_new_limit_of_time_keeps_the_existing_segment_until_its_last_record_expires(site):
    start(site, {})
    trickle(site, 10)

    site.run(f"millstream configs alter topic {TOPIC} --set retention.ms=6000")

    trickle(site, 4)
    assert logs(site)[0].log_start_offset == 0
    trickle(site, 4)
    assert kept_s(site, logs(site)[0]) <= 9


def test_lower_limit_of_size_shortens_a_quiet_topic(site):
    start(site, {"retention.bytes": 8 * MB})
    fill(site, 6)

    site.run(f"millstream configs alter topic {TOPIC} --set retention.bytes={2 * MB}")

    site.world.run_for(1)
    assert 2 * MB <= logs(site)[0].size_bytes <= 4 * MB


def test_tiny_limits_make_no_tiny_segments_and_refuse_no_batch(site):
    start(site, {"retention.bytes": 1, "retention.ms": 1, "max.message.bytes": 3 * MB})
    for _ in range(20):
        assert site.accepts_writes()
    assert len(logs(site)[0].segments) <= 2

    assert not site.write(2 * MB).error_code
    site.world.run_for(3)
    assert 2 * MB < logs(site)[0].size_bytes < 2 * MB + 1000


def test_segments_get_longer_while_none_can_be_deleted(site):
    start(site, {"retention.ms": 1000})
    for _ in range(40):
        send(site, build_batch([Record(0, now_ms(site) + 600_000, b"key", b"ahead")]))
        site.world.run_for(1)
    assert 10 < len(logs(site)[0].segments) < 20


def test_interval_of_a_day_suspends_the_early_checks(site):
    start(site, {"retention.ms": 1000}, DEFAULTS | {INTERVAL: "86400000"})
    trickle(site, 7)
    assert logs(site)[0].log_start_offset == 0


@pytest.mark.parametrize(("free_bytes", "waits"), [(10_000 * MB, True), (25 * MB, False)])
def test_deleted_files_wait_only_if_the_disk_has_plenty_of_room(site, free_bytes, waits):
    start(site, {"retention.bytes": MB})
    machine = site.broker.machine
    machine.capacity_bytes = machine.disk.names.used_bytes() + free_bytes

    fill(site, 6)

    assert (deleted_bytes(site) > 3 * MB) == waits


@pytest.mark.parametrize("nodes", mostly_exhaustive([1, 3]))
def test_tiered_topic_with_short_segments_keeps_its_local_time(site, nodes):
    start(site, {"remote.storage.enable": "true", "local.retention.ms": 8000, "segment.ms": 2000}, TIERED, nodes)
    trickle(site, 18)
    assert all(7 <= kept_s(site, log) <= 14 for log in logs(site))
    assert site.broker.node._partitions.find(TOPIC, 0).log_start_offset == 0


def test_tiered_topic_with_small_segments_keeps_its_local_bytes(site):
    start(site, {"remote.storage.enable": "true", "local.retention.bytes": 4 * MB, "segment.bytes": 1 << 20}, TIERED)
    fill(site, 8)
    site.world.run_for(3)
    assert 4 * MB <= logs(site)[0].size_bytes <= 5.25 * MB
    assert site.broker.node._partitions.find(TOPIC, 0).log_start_offset == 0


def test_tiny_local_limits_end_no_small_segment(site):
    start(site, {"remote.storage.enable": "true", "local.retention.bytes": 1, "local.retention.ms": 1}, TIERED)

    for _ in range(2):
        fill(site, 1)
        site.world.run_for(6)

    assert [segment.base_offset for segment in logs(site)[0].segments] == [0]


def test_quiet_tiered_topic_leaves_the_disk_once_its_segment_may_end(site):
    start(site, {"remote.storage.enable": "true", "local.retention.ms": 1, "segment.ms": 8000}, TIERED)
    site.world.run_for(7)
    assert logs(site)[0].active.size_bytes

    site.world.run_for(7)

    assert logs(site)[0].size_bytes == 0


def write_to_all(site, topic, count):
    batch = build_batch([Record(0, now_ms(site), b"key", b"value")])
    data = [PartitionProduceData(index=index, records=batch) for index in range(count)]
    request = ProduceRequest(acks=1, timeout_ms=5000, topic_data=[TopicProduceData(name=topic, partition_data=data)])
    assert not any(answer.error_code for answer in site.call(site.broker, request, 9).responses[0].partition_responses)


def start_many(site, count, options, settings=DEFAULTS):
    """Returns the logs of the topic `many`, which each have a record."""
    start(site, {}, settings)
    site.run(f"millstream topics create many -p {count} -r 1 {options}")
    site.world.run_for(1)
    write_to_all(site, "many", count)
    return [site.broker.node._partitions.find("many", index).log for index in range(count)]


def test_partitions_that_are_written_together_end_their_segments_at_different_moments(site):
    many, ended_counts = start_many(site, 50, "-c retention.ms=8000"), [0]

    for _ in range(21):
        site.world.run_for(0.1)
        write_to_all(site, "many", len(many))
        ended_counts.append(sum(len(log.segments) - 1 for log in many))

    assert ended_counts[14] == 0 and {len(log.segments) for log in many} == {2}
    assert max(later - earlier for earlier, later in pairwise(ended_counts)) <= 20


@pytest.mark.parametrize(("count", "delay_ms", "waits"), [(40, 60_000, True), (40, 10_000, False), (3, 60_000, False)])
def test_round_of_retention_logs_one_line_and_many_logs_share_the_next_checkpoint(site, caplog, count, delay_ms, waits):
    def first_segment_count():
        return sum("/many-" in path and path.endswith(f"/{0:020}.log") for path in contents(site.broker.machine.disk))

    settings = DEFAULTS | {"log.flush.offset.checkpoint.interval.ms": "15000"}
    many = start_many(site, count, f"-c retention.ms=4000 -c file.delete.delay.ms={delay_ms}", settings)
    with caplog.at_level(logging.INFO, "millstream"):
        site.world.run_for(7)

    assert {log.log_start_offset for log in many} == {1}
    [line] = [line for line in caplog.messages if line.startswith("retention")]
    assert line.startswith(f"retention deletes {count} segments of many-")
    assert first_segment_count() == (count if waits else 0)
    site.world.run_for(9)
    assert first_segment_count() == 0


def test_compaction_merges_no_old_key_into_newer_segments(site):
    topic = {"cleanup.policy": "compact,delete", "retention.ms": 12_000, "min.cleanable.dirty.ratio": 0}
    start(site, topic, DEFAULTS | {"log.cleaner.backoff.ms": "500"})
    send(site, build_batch([Record(0, now_ms(site), b"once", b"value")]))

    trickle(site, 18)

    [log] = logs(site)
    assert log.compaction_count > 0
    assert log.log_start_offset > 1
