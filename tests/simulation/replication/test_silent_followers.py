"""acks=1 while followers are silent: a leader that is cut off stops acknowledging. A healthy one refuses nothing."""

from __future__ import annotations

import asyncio
import logging

import pytest

from millstream.broker.config import MIN_ISR
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.clients import Connection
from simulation.faults.scarce_resources import NarrowLink
from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.cluster import CLIENT_PORT
from simulation.machines.world import World
from simulation.remedies.site import TOPIC, Site
from simulation.replication.test_transaction_scenarios import run

PAUSE_S = 0.1
# The records of one second, and of the tick that notices the silence.
LOST_MAX = 13


@pytest.fixture
def site():
    world = World(seed=1)
    with InternalErrors(world, level=logging.WARNING) as log:
        site = Site(world)
        site.warnings = []
        log.echo = site.warnings.append
        yield site
    world.close()


def start(site, replicas, settings=None, **arguments):
    """The first replica leads. Returns when the partition is idle."""
    site.start(settings, replicas=replicas, **arguments)
    site.world.run_for(2)


def start_with_voters(site, leader, **layout):
    """Nodes with both roles. Returns the leader and its followers, the active controller first."""
    start(site, "1:2:3", **layout)
    nodes = sorted(site.nodes.values(), key=lambda each: not each.quorum.is_leader)
    chosen = nodes.pop(0 if leader == "controller" else 1)
    site.run(f"millstream topics delete {TOPIC} --yes")
    assignment = ":".join(str(each.node_id) for each in (chosen, *nodes))
    site.run(f"millstream topics create {TOPIC} --replica-assignment {assignment}")
    site.world.run_for(2)
    return chosen, *nodes


def write_for(site, leader, seconds, timeout_ms=30_000):
    """Send a record with acks=1 after each pause. Returns the code and the simulated duration of each request."""

    async def write():
        loop, answers = asyncio.get_running_loop(), []
        connection = await Connection.open((leader.machine.name, CLIENT_PORT), "client", 0)
        end_s = loop.time() + seconds
        while (sent_s := loop.time()) < end_s:
            data = PartitionProduceData(index=0, records=build_batch([Record(0, 0, None, b"acks=1", [])]))
            topic = TopicProduceData(name=TOPIC, partition_data=[data])
            request = ProduceRequest(acks=1, timeout_ms=timeout_ms, topic_data=[topic])
            response = await connection.call(request, version=9, within_s=30)
            answers.append((ErrorCode(response.responses[0].partition_responses[0].error_code), loop.time() - sent_s))
            await asyncio.sleep(PAUSE_S)
        connection.close()
        return answers

    return run(site.cluster, write(), seconds + 30)


def acknowledged(answers):
    return sum(code is ErrorCode.NONE for code, _ in answers)


def longest_wait_s(answers):
    """All requests must have succeeded."""
    assert {code for code, _ in answers} == {ErrorCode.NONE}
    return max(seconds for _, seconds in answers)


def has_warned(site):
    return any("may be cut off" in line for line in site.warnings)


def cut(site, one_side, other_side):
    for one in one_side:
        for other in other_side:
            site.world.network.cut(one.machine.name, other.machine.name)


@pytest.mark.parametrize("role", ["voter", "controller"])
@pytest.mark.exhaustive
def test_leader_that_is_cut_off_acknowledges_for_about_a_second(site, role):
    leader, *followers = start_with_voters(site, role)
    write_for(site, leader, 1)

    cut(site, [leader], followers)
    answers = write_for(site, leader, 6)

    assert 0 < acknowledged(answers) <= LOST_MAX
    assert {code for code, _ in answers[acknowledged(answers) :]} == {ErrorCode.NOT_LEADER_OR_FOLLOWER}
    assert has_warned(site)


def test_leader_waits_when_it_reaches_only_the_controller(site):
    start(site, "1:2:3", controllers=1)

    cut(site, [site.nodes[1]], [site.nodes[2], site.nodes[3]])

    assert acknowledged(write_for(site, site.nodes[1], 3, timeout_ms=1000)) <= LOST_MAX


@pytest.mark.exhaustive
def test_leader_waits_when_it_is_cut_off_with_one_of_its_followers(site):
    start(site, "1:2:3", controllers=1)

    cut(site, [site.nodes[1], site.nodes[2]], [site.nodes[3], site.nodes[4]])

    assert acknowledged(write_for(site, site.nodes[1], 6)) <= LOST_MAX


@pytest.mark.exhaustive
def test_active_controller_waits_when_it_is_cut_off_with_one_of_its_followers(site):
    leader, follower, *majority = start_with_voters(site, "controller", nodes=5)

    cut(site, [leader, follower], majority)

    # The last heartbeat that the majority has confirmed may be answered only after the cut.
    assert acknowledged(write_for(site, leader, 6)) <= LOST_MAX + 5


@pytest.mark.exhaustive
def test_wait_ends_at_the_timeout_of_its_request(site):
    start(site, "1:2:3", controllers=1)
    cut(site, [site.nodes[1]], [site.nodes[2], site.nodes[3], site.nodes[4]])
    site.world.run_for(1.5)

    assert [code for code, _ in write_for(site, site.nodes[1], 0.1, timeout_ms=300)] == [ErrorCode.REQUEST_TIMED_OUT]


def test_busy_followers_only_delay_the_producer(site):
    start(site, "1:2:3", controllers=1)
    for node_id in (2, 3):
        site.nodes[node_id].pause()
    assert longest_wait_s(write_for(site, site.nodes[1], 0.3)) < PAUSE_S
    for node_id in (2, 3):
        site.world.after(2, site.nodes[node_id].resume)

    answers = write_for(site, site.nodes[1], 5)

    assert 0.5 < longest_wait_s(answers) < 2
    assert longest_wait_s(answers[-10:]) < PAUSE_S


@pytest.mark.parametrize("replicas", ["1:2", "1:2:3"])
@pytest.mark.exhaustive
def test_no_write_fails_when_all_followers_are_dead_and_the_isr_falls_below_the_minimum(site, replicas):
    start(site, replicas, {MIN_ISR: "2"}, controllers=1)
    site.nodes[2].pause()
    site.nodes[3].pause()

    answers = write_for(site, site.nodes[1], 8)

    assert site.partition.isr == (1,)
    assert longest_wait_s(answers) < 4
    assert longest_wait_s(answers[-10:]) < PAUSE_S


@pytest.mark.exhaustive
def test_dead_follower_delays_nothing_while_another_one_and_the_controller_are_heard(site):
    start(site, "1:2:3", controllers=1)
    site.nodes[2].pause()

    assert longest_wait_s(write_for(site, site.nodes[1], 8)) < PAUSE_S


@pytest.mark.exhaustive
def test_dead_follower_delays_nothing_when_it_was_the_active_controller(site):
    leader, controller, _ = start_with_voters(site, "voter")
    controller.pause()

    assert longest_wait_s(write_for(site, leader, 8)) < PAUSE_S
    assert not has_warned(site)


@pytest.mark.parametrize("wait_ms", ["500", "3000"])
@pytest.mark.exhaustive
def test_idle_followers_are_not_silent(site, wait_ms):
    start(site, "1:2:3", {"replica.fetch.wait.max.ms": wait_ms}, controllers=1)

    for _ in range(4):
        site.world.run_for(1.7)
        assert longest_wait_s(write_for(site, site.nodes[1], 0.05)) < PAUSE_S
    assert not has_warned(site)


@pytest.mark.parametrize("transfer_s", [0.4, 2.5])
def test_followers_behind_a_slow_link_are_not_silent_after_a_long_fetch_wait(site, transfer_s):
    start(site, "1:2:3", {"replica.fetch.wait.max.ms": "3000"}, controllers=1)
    leader, *followers = (site.nodes[node_id].machine.name for node_id in (1, 2, 3))
    site.world.network.narrow_links = {(leader, name): NarrowLink(site.world, 50_000) for name in followers}

    for _ in range(2):
        site.world.run_for(1.7)
        assert not site.write(int(50_000 * transfer_s)).error_code

    assert not has_warned(site)


def test_leader_with_a_long_fetch_wait_notices_that_it_is_cut_off(site):
    start(site, "1:2:3", {"replica.fetch.wait.max.ms": "3000"}, controllers=1)

    cut(site, [site.nodes[1]], [site.nodes[2], site.nodes[3]])

    assert acknowledged(write_for(site, site.nodes[1], 2, timeout_ms=1000)) <= LOST_MAX
    assert has_warned(site)


@pytest.mark.exhaustive
def test_pause_of_the_leader_is_no_silence_of_its_followers(site):
    start(site, "1:2:3", controllers=1)
    site.nodes[1].pause()
    site.world.run_for(1.5)
    site.nodes[1].resume()

    assert longest_wait_s(write_for(site, site.nodes[1], 1)) < PAUSE_S
    assert not has_warned(site)
