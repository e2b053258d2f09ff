"""acks=0 and acks=1 below min.insync.replicas, where retention cannot delete new records. Broker 1 is left alone."""

from __future__ import annotations

import asyncio

import pytest

from millstream.broker.config import MIN_ISR
from millstream.broker.health.findings import Kind
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.clients import Connection
from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.cluster import CLIENT_PORT
from simulation.machines.world import World
from simulation.remedies.site import TOPIC, Site
from simulation.replication.test_transaction_scenarios import run

RECORD_BYTES, SEGMENT_BYTES, LIMIT_BYTES = 1000, 4000, 16_000
# More than the limit and a segment.
RECORDS = 30
BY_SIZE = {"retention.bytes": LIMIT_BYTES}


@pytest.fixture
def site():
    world = World(seed=1)
    with InternalErrors(world):
        yield Site(world)
    world.close()


def start(site, topic):
    settings = {MIN_ISR: None, "log.retention.check.interval.ms": "1000"}
    site.start(settings, controllers=1, topic={"internal.segment.bytes": SEGMENT_BYTES, **topic})


def lose_followers(site):
    site.lose(3, 2)
    site.until(lambda: site.partition.isr == (1,))


def accepted(site, count=RECORDS):
    codes = [site.write(RECORD_BYTES, acks=1).error_code for _ in range(count)]
    assert set(codes) <= {ErrorCode.NONE, ErrorCode.NOT_ENOUGH_REPLICAS}
    return codes.count(ErrorCode.NONE)


def is_near_limit(site):
    stored_bytes = site.nodes[1].table.find(TOPIC, 0).log.segments.size_bytes
    return LIMIT_BYTES <= stored_bytes <= LIMIT_BYTES + SEGMENT_BYTES + 2 * RECORD_BYTES


def warnings(site):
    return [each.text for each in site.findings() if each.kind == Kind.RETENTION_BLOCKED]


def test_acks_1_is_refused_when_uncommitted_records_reach_retention_bytes(site):
    start(site, BY_SIZE)
    lose_followers(site)

    assert LIMIT_BYTES / RECORD_BYTES <= accepted(site) < RECORDS

    assert is_near_limit(site)
    assert "have reached retention.bytes" in site.write(acks=1).error_message
    [warning] = warnings(site)
    assert f"{TOPIC}-0 (retention.bytes)" in warning


@pytest.mark.exhaustive
def test_committed_records_make_room_for_new_ones(site):
    start(site, BY_SIZE)
    assert accepted(site) == RECORDS
    lose_followers(site)

    assert accepted(site, 14) == 14
    assert not warnings(site)
    accepted(site)
    site.until(lambda: is_near_limit(site))


@pytest.mark.exhaustive
def test_limit_holds_after_a_restart_of_the_leader(site):
    start(site, BY_SIZE)
    lose_followers(site)
    accepted(site)

    site.restart(1)
    site.until(lambda: site.nodes[1].leads(TOPIC, 0))

    assert accepted(site, 3) == 0


@pytest.mark.exhaustive
def test_acks_0_stops_at_retention_bytes(site):
    start(site, BY_SIZE)
    lose_followers(site)
    records = build_batch([Record(0, site.world.machine("client").clock.now_ms(), None, bytes(RECORD_BYTES), [])])
    topic = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=0, records=records)])

    async def write():
        connection = await Connection.open((site.nodes[1].machine.name, CLIENT_PORT), "client", 0)
        for _ in range(RECORDS):
            connection.send(ProduceRequest(acks=0, timeout_ms=5000, topic_data=[topic]), version=9)
        await asyncio.sleep(1)
        connection.close()

    run(site.cluster, write())

    assert is_near_limit(site)


@pytest.mark.exhaustive
def test_acks_1_is_refused_when_uncommitted_records_reach_retention_ms(site):
    start(site, {"retention.ms": 20_000})
    lose_followers(site)
    assert accepted(site, 10) == 10
    site.world.run_for(15)
    assert accepted(site, 1) == 1

    site.world.run_for(10)

    assert "have reached retention.ms" in site.write(acks=1).error_message
    assert warnings(site)


@pytest.mark.parametrize("topic", [{}, {**BY_SIZE, "cleanup.policy": "compact"}], ids=["defaults", "compacted"])
@pytest.mark.exhaustive
def test_acks_1_is_accepted_where_retention_would_delete_nothing(site, topic):
    start(site, topic)
    lose_followers(site)

    assert accepted(site) == RECORDS
    assert not warnings(site)


@pytest.mark.parametrize("remedy", [None, f"{MIN_ISR}=1", "retention.bytes=-1"], ids=["follower", "minimum", "limit"])
@pytest.mark.exhaustive
def test_writes_resume_after_each_remedy_of_the_warning(site, remedy):
    start(site, BY_SIZE)
    lose_followers(site)
    count = accepted(site)
    assert warnings(site)

    if remedy:
        site.run(f"millstream configs alter topic {TOPIC} --set {remedy}")
    else:
        site.restart(2)

    site.until(lambda: not warnings(site))
    assert site.write(acks=1).base_offset == 1 + count
    assert accepted(site) == RECORDS
