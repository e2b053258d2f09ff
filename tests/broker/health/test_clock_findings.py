"""Which clocks of other nodes count, and which nodes health names."""

import pytest
from support.clocks import ManualMachine

from millstream.broker.cluster.clocks import READING_KEPT_MS, ROUND_TRIP_MS_MAX, ClockComparison
from millstream.broker.health.clocks import clock_findings
from millstream.broker.health.findings import Kind
from millstream.broker.platform.clock import NOTHING_EXPIRES_MS, ExpiryClock

NOW_MS = 1_800_000_000_000
AHEAD_MS = NOW_MS + 3_600_000
WEEK_MS = 7 * 24 * 3_600_000


class Node:
    """Node 1, whose clock is right. `machines` has the machine of each other broker."""

    def __init__(self, machines):
        self.uptime_ms = 0
        machine = ManualMachine(NOW_MS, lambda: self.uptime_ms)
        self.clock = ExpiryClock(machine, machine.monotonic_ms, others=None)
        self.others = ClockComparison(
            self.clock, machines=lambda: machines, machine="a", is_only_voter=lambda: False, read_clocks=lambda: None
        )

    def read(self, times, round_trip_ms=0):
        for node_id, wall_ms in times.items():
            self.others.add(node_id, wall_ms, round_trip_ms)

    def named(self):
        return [finding.node_id for finding in clock_findings(1, self.clock, self.others)]


def test_controller_without_the_broker_role_is_named_by_the_brokers():
    node = Node({2: None})
    node.read({2: NOW_MS, 9: AHEAD_MS})
    assert (node.named(), node.clock.expiry_ms()) == ([9], NOW_MS)


def test_processes_of_one_machine_count_as_one_clock():
    node = Node({2: "b", 3: "b", 4: "b", 5: "c"})
    node.read({2: AHEAD_MS, 3: AHEAD_MS, 4: AHEAD_MS, 5: NOW_MS})
    assert (node.named(), node.clock.expiry_ms()) == ([], NOW_MS)


def test_process_on_the_same_machine_does_not_confirm_the_clock():
    node = Node({2: "a", 3: "b"})
    node.read({2: NOW_MS, 3: AHEAD_MS})
    assert (node.named(), node.clock.expiry_ms()) == ([1], NOTHING_EXPIRES_MS)


def test_slow_answers_and_old_readings_do_not_count():
    node = Node({2: None})
    node.read({2: NOW_MS})
    node.uptime_ms += READING_KEPT_MS + 1
    node.read({2: node.clock.now_ms()}, ROUND_TRIP_MS_MAX + 1)
    node.others.update()
    assert node.clock.expiry_ms() == NOTHING_EXPIRES_MS


@pytest.mark.parametrize(("passed_ms", "kinds"), [(WEEK_MS, []), (0, [Kind.CLOCK_JUMPED])])
def test_clock_has_not_jumped_when_the_machine_has_slept(passed_ms, kinds):
    wall_ms = uptime_ms = 0
    clock = ExpiryClock(ManualMachine(NOW_MS, lambda: wall_ms), lambda: uptime_ms)

    wall_ms, uptime_ms = WEEK_MS, passed_ms

    assert [finding.kind for finding in clock_findings(1, clock, Node({}).others)] == kinds
