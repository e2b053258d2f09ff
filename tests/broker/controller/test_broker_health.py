"""Transcripts of the controller's state machine, with three brokers and the default timeouts."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.processes.images import cluster_of

from millstream.broker.cluster import DiskReport
from millstream.broker.config import BrokerConfig
from millstream.broker.controller import Heartbeat
from millstream.broker.controller.broker_health import REPORTS_APART_MS, BrokerHealth, DiskVerdict, Occasion
from millstream.broker.metadata import NO_LEADER

CONFIG = BrokerConfig.from_properties({})
TICK_MS = 250
FAST = DiskReport(worst_ms=2, is_measured=True)
SLOW = DiskReport(worst_ms=600, is_measured=True, delay_ms=600)


class Controller:
    """`transcript` has the time of each change of the state of broker 2. `reports` are the fields of heartbeats."""

    def __init__(self):
        self.image = cluster_of(3)
        self.health = BrokerHealth(
            session_timeout_ms=CONFIG.broker_session_timeout_ms,
            heartbeat_interval_ms=CONFIG.broker_heartbeat_interval_ms,
        )
        self.health.reset(dict.fromkeys(self.image.brokers, 0))
        self.reports = {node_id: {"disk": FAST, "has_handed_over": False} for node_id in self.image.brokers}
        self.now_ms, self.transcript, self._last = 0, [], "HEALTHY"
        self.run(1)

    def run(self, seconds, *, silent=(), responsive=()):
        for _ in range(int(1000 * seconds / TICK_MS)):
            self.now_ms += TICK_MS
            self.health.tick(TICK_MS, responsive)
            for node_id in self.reports.keys() - silent:
                self.health.heartbeat(Heartbeat(node_id, 0, 0, **self.reports[node_id]), self.image)
            if (state := self.health.state(2).name) != self._last:
                self._last = state
                self.transcript.append(f"{self.now_ms / 1000:g} {state}")

    def relapse(self, times=2):
        for _ in range(times):
            self.run(3)
            self.health.relapsed(2)

    def report(self, node_id, **fields):
        self.reports[node_id].update(fields)
        self.run(0.25)


@pytest.fixture
def controller():
    return Controller()


@pytest.mark.parametrize(
    ("seconds", "responsive", "expected"),
    [
        (3.75, (), ["2.5 BUSY", "7 HEALTHY"]),
        (5, (), ["2.5 BUSY", "5.25 FAILED", "6.25 BUSY", "7.25 HEALTHY"]),
        (15, (2,), ["2.5 BUSY", "18.25 HEALTHY"]),
        (30, (2,), ["2.5 BUSY", "21 FAILED", "31.25 HEALTHY"]),
    ],
)
def test_broker_without_heartbeats_fails_later_if_its_node_responds(controller, seconds, responsive, expected):
    controller.run(seconds, silent={2}, responsive=responsive)
    controller.run(3)

    assert controller.transcript == expected


def test_new_controller_counts_the_silence_of_the_former_one(controller):
    controller.health.reset({1: 0, 2: 1000, 3: 0})
    controller.run(4, silent={2, 3})

    assert controller.transcript == ["1.25 SILENT", "4.25 FAILED"]
    assert list(controller.health.to_fence()) == [2]
    assert [controller.health.has_valid_session(each) for each in (2, 3)] == [False, True]


def test_wait_for_leadership_doubles_and_outlasts_the_controller(controller):
    controller.relapse(2)
    controller.run(11)
    controller.relapse(1)
    controller.health.reset({})
    controller.run(21)

    assert controller.transcript == ["7.25 RELAPSED", "17 HEALTHY", "21.25 RELAPSED", "41 HEALTHY"]


# For each `Occasion`, broker 2 is elected before broker 3 (+), only without it (?), or never (-).
CANDIDATES = {
    "healthy": (lambda it: None, "++++"),
    "busy": (lambda it: it.run(2, silent={2}), "+---"),
    "relapsed": (Controller.relapse, "???-"),
    "unreachable": (lambda it: it.report(3, unreachable_leaders={2}), "?---"),
    "unreachable only for the leader": (lambda it: it.report(1, unreachable_leaders={2}), "++++"),
    "sick": (lambda it: it.report(2, disk=SLOW), "??--"),
    "silent": (lambda it: it.health.missed_probe(2), "----"),
    "failed": (lambda it: it.health.failed(2, "ended"), "----"),
}


@pytest.mark.parametrize(("happen", "expected"), CANDIDATES.values(), ids=CANDIDATES)
def test_successors_follow_the_table(controller, happen, expected):
    happen(controller)

    choices = [controller.health.successors(occasion, controller.image, 1).choose for occasion in Occasion]

    signs = {(2, 2): "+", (3, 2): "?", (3, NO_LEADER): "-"}
    assert "".join(signs[choose([2, 3], [2, 3]), choose([2, 3], [2])] for choose in choices) == expected


@pytest.mark.parametrize(("late", "expected"), [((), {3: {2}}), ({2}, {}), ({3}, {})])
def test_link_is_broken_only_if_both_ends_send_their_heartbeats_in_time(controller, late, expected):
    controller.report(3, unreachable_leaders={2})
    assert not controller.health.broken_links(REPORTS_APART_MS)

    controller.run(2, silent=late)
    controller.run(1)

    assert controller.health.broken_links(REPORTS_APART_MS) == expected


@pytest.mark.parametrize(
    ("own", "others", "expected"),
    [
        (SLOW, FAST, DiskVerdict.FALLS_BEHIND),
        (SLOW, SLOW, DiskVerdict.KEEPS_UP),
        (SLOW, DiskReport(), DiskVerdict.KEEPS_UP),
        (replace(SLOW, load_bytes=1 << 30), FAST, DiskVerdict.KEEPS_UP),
        (replace(SLOW, load_bytes=1 << 30), replace(FAST, load_bytes=1 << 30), DiskVerdict.FALLS_BEHIND),
        (replace(SLOW, load_bytes=1 << 30, hangs=True), FAST, DiskVerdict.FALLS_BEHIND),
    ],
)
def test_disk_falls_behind_only_if_others_are_faster_with_the_same_load(controller, own, others, expected):
    for node_id, disk in ((1, others), (2, own), (3, others)):
        controller.report(node_id, disk=disk)

    assert controller.health.disk_verdict(2, controller.image) is expected


def test_demoted_broker_returns_after_two_seconds_however_often_it_has_failed(controller):
    controller.relapse(10)
    controller.image, verdicts = cluster_of(3, shutting_down={2}), []

    for _ in range(2):
        controller.run(1.5)
        verdicts.append(controller.health.disk_verdict(2, controller.image))

    assert verdicts == [DiskVerdict.STILL_SICK, DiskVerdict.RECOVERED]


@pytest.mark.parametrize(
    "end",
    [
        lambda it: it.report(2, has_handed_over=True),
        lambda it: it.report(2, disk=DiskReport(delay_ms=4000, hangs=True)),
        lambda it: it.health.fenced(2),
    ],
    ids=["confirmed", "hangs and sends nothing", "fenced"],
)
def test_handover_needs_a_new_confirmation_of_a_leader_that_can_give_it(controller, end):
    controller.report(2, has_handed_over=True)
    controller.health.begin_handover(2)
    assert not controller.health.may_move_leadership(2)
    controller.report(2, has_handed_over=False)
    controller.report(3, unreachable_leaders={2})
    assert not controller.health.may_move_leadership(2)

    end(controller)

    assert controller.health.may_move_leadership(2)


def test_new_controller_waits_for_a_handover_until_the_session_of_a_silent_leader_ends(controller):
    controller.health.reset(dict.fromkeys(controller.image.brokers, 0))
    controller.health.begin_handover(2)

    controller.run(3, silent={2})
    assert not controller.health.may_move_leadership(2)
    controller.run(2, silent={2})
    assert controller.health.may_move_leadership(2)
