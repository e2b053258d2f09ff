"""Transcripts of a node's state machine, with the default timeouts."""

from __future__ import annotations

import math

import pytest

from millstream.broker.cluster import DiskActivity, NodeStatus, Observation, Status
from millstream.broker.cluster.node_status import Answer
from millstream.broker.config import BrokerConfig

CONFIG = BrokerConfig.from_properties({})
TICK_S = 0.25


class Node:
    """`transcript` has the time of each change of the state or of the disk's condition."""

    def __init__(self):
        self.status = NodeStatus(
            session_timeout_ms=CONFIG.broker_session_timeout_ms, fetch_wait_ms=CONFIG.replica_fetch_wait_max_ms
        )
        self.status.joined(0)
        self.now_s, self.transcript, self._last = 0.0, [], "SERVING"
        self._probe_s, self._commit_s, self._commits = None, 0.0, 0

    def run(self, seconds, *, answers=True, probe_s=0.0, commit_s=0.0, commit_bytes=0, **seen):
        """`probe_s` and `commit_s` are how long the disk takes for each. One commit follows the other."""
        for _ in range(int(seconds / TICK_S)):
            self.now_s += TICK_S
            self.status.tick(Observation(self.now_s, self._disk(probe_s, commit_s, commit_bytes), **seen))
            if self.status.must_probe and self._probe_s is None:
                self._probe_s = self.now_s
            self.note()
            if answers:
                self.answer()

    def answer(self, **fields):
        self.status.controller_answered(Answer(self.now_s, **fields))
        self.note()

    def catch_up(self):
        self.status.caught_up(self.status.doubts)
        self.note()

    def note(self):
        disk = self.status.disk
        now = self.status.state.name + (" hangs" if disk.hangs else " slow" if disk.delay_ms else "")
        if now != self._last:
            self._last = now
            self.transcript.append(f"{self.now_s:g} {now}")

    def _disk(self, probe_s, commit_s, commit_bytes):
        probe_ms = None
        if self._probe_s is not None and self.now_s - self._probe_s >= probe_s:
            probe_ms, self._probe_s = int(1000 * max(probe_s, self.now_s - TICK_S - self._probe_s)), None
        if self.now_s - self._commit_s >= commit_s:
            self._commit_s, self._commits = self.now_s, self._commits + 1
        commit_ms = int(1000 * (self.now_s - self._commit_s))
        return DiskActivity(commit_ms, commit_bytes, commit_count=self._commits, probe_ms=probe_ms)


@pytest.fixture
def node():
    return Node()


def test_node_doubts_before_its_session_ends_is_isolated_after_it_and_serves_with_current_metadata(node):
    node.run(1)
    node.run(5, answers=False)
    node.status.leases_checked(False)
    node.catch_up()
    node.answer(is_fenced=True)
    node.catch_up()
    node.run(1)
    node.catch_up()

    assert node.transcript == ["4.75 UNCONFIRMED", "5.25 ISOLATED", "6 CUT_OFF", "7 SERVING"]


def test_pause_suspends_acks_1_but_blames_nobody(node):
    node.status.received({2: 0})
    node.run(1, probe_s=math.inf, commit_s=math.inf)
    node.now_s += 60
    node.run(0.5, answers=False, probe_s=math.inf, commit_s=math.inf)
    node.answer()
    node.run(1.5)
    node.catch_up()

    assert node.transcript == ["61.25 UNCONFIRMED", "63 SERVING"]
    assert not node.status.unreachable_leaders


def test_pause_does_not_extend_the_session(node):
    node.run(1)
    node.now_s += 60
    assert node.status.is_waking(node.now_s), "a request may precede the first tick"

    node.run(0.75, answers=False)

    assert node.transcript == ["61.25 UNCONFIRMED", "61.75 ISOLATED"]
    assert node.status.leases_since_s > 1 and not node.status.is_waking(node.now_s)


def test_pause_counts_only_when_no_follower_is_receiving_a_response_from_before_it(node):
    node.run(1)
    node.now_s += 60

    node.run(2, answers=False, receiving_since_s=1)
    assert node.status.is_waking(node.now_s)
    node.run(TICK_S, answers=False, receiving_since_s=61.25)

    assert node.transcript == ["61.25 UNCONFIRMED", "63.25 ISOLATED"]
    assert node.status.leases_since_s > 1 and not node.status.is_waking(node.now_s)


def test_endless_response_delays_the_end_of_old_leases_by_at_most_a_session_without_offsets(node):
    node.run(1)
    node.now_s += 60

    for _ in range(17):
        node.run(TICK_S, answers=False, receiving_since_s=1)
        assert node.status.is_waking(node.now_s)

    assert node.status.is_isolated and node.status.leases_since_s > 1


def test_node_whose_ticks_are_only_late_is_not_isolated_sooner(node):
    for _ in range(16):
        node.now_s += 1
        node.run(TICK_S, answers=False)
        assert not node.status.is_waking(node.now_s)

    assert node.transcript == ["3.75 UNCONFIRMED"]


def test_only_broker_needs_no_controller(node):
    node.run(60, answers=False, has_successors=False)

    assert node.transcript == []


def test_handover_ends_only_with_the_metadata_from_after_its_last_request(node):
    node.answer(wants_handover=True)
    node.catch_up()
    node.run(1)
    began = node.status.doubts
    node.answer(wants_handover=True)
    node.run(1)
    node.status.caught_up(began)
    node.status.demotion_changed(True)
    node.run(1)
    node.catch_up()

    assert node.transcript == ["0 HANDING_OVER", "3 DEMOTED"]


def test_stopping_node_never_acknowledges_alone_again(node):
    node.status.stop_requested()
    node.answer(wants_handover=True)
    node.run(1)
    node.catch_up()
    node.status.demotion_changed(True)
    node.run(5, answers=False)
    node.answer(wants_handover=True)
    node.catch_up()

    assert node.transcript == ["0 STOPPING", "4.75 UNCONFIRMED", "5.25 ISOLATED", "6 STOPPING"]
    assert node.status.is_provisional and not node.status.must_catch_up


def test_failed_storage_is_final(node):
    node.status.storage_failed()
    node.run(10, answers=False)
    node.answer()
    node.catch_up()

    assert node.status.state is Status.FAILED


DISKS = {
    "hangs": (10, {"probe_s": math.inf, "commit_s": math.inf}, ["4.25 SERVING hangs", "10.25 SERVING"]),
    "only commits hang": (10, {"commit_s": math.inf}, ["6 SERVING hangs", "10.25 SERVING"]),
    "slow": (10, {"probe_s": 0.5, "commit_s": 0.5}, ["4.25 SERVING slow", "10.5 SERVING"]),
    "very slow": (10, {"probe_s": 3, "commit_s": 3}, ["4.25 SERVING slow", "10.5 SERVING"]),
    "short stall": (3, {"probe_s": math.inf, "commit_s": math.inf}, []),
    "commits overtake the probe": (30, {"probe_s": math.inf, "commit_s": 1}, []),
    "one large commit": (12, {"probe_s": math.inf, "commit_s": math.inf, "commit_bytes": 100 << 20}, []),
}


@pytest.mark.parametrize(("seconds", "disk", "expected"), DISKS.values(), ids=DISKS)
def test_disk_is_sick_only_without_progress_or_if_it_stays_slow(node, seconds, disk, expected):
    node.run(seconds, **disk)
    node.run(3)

    assert node.transcript == expected
    assert not node.status.must_probe


def test_single_node_finds_a_disk_that_hangs_without_probes(node):
    node.run(7, commit_s=math.inf, has_peers=False)

    assert node.transcript == ["6 SERVING hangs"]
    assert not node.status.must_probe and not node.status.must_refuse_writes


@pytest.mark.parametrize(("bytes_per_s", "expected"), [(0, {2}), (1, set())])
def test_leader_is_unreachable_only_if_no_byte_arrives(node, bytes_per_s, expected):
    for second in range(6):
        node.status.received({2: second * bytes_per_s})
        node.run(1)

    assert node.status.unreachable_leaders == expected
