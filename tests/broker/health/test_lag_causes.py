"""Why a group lags, and that a group which is only busy gets no cause."""

from dataclasses import replace

import pytest

from millstream.broker.health.groups import (
    GroupFacts,
    HeldBack,
    deleted_unread,
    held_back,
    lag_causes,
    stuck_candidates,
)
from millstream.broker.wire.group_history import Event, Recent, Unchanged

ONE, TWO = ("orders", 0), ("orders", 1)
BUSY = GroupFacts("Stable", False, [[ONE], [TWO]], [ONE, TWO], [], {}, {}, Recent(), {})
JOINED, LEFT = Event(9000, "joins"), Event(9000, "left", is_departure=True)


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"recent": Recent((JOINED,) * 8)},
        {"recent": Recent((LEFT, JOINED))},
        {"recent": Recent((JOINED, LEFT, JOINED)), "assignments": [[ONE, TWO]]},
        {"recent": Recent((JOINED, LEFT) * 2)},
        {"state": "Empty", "assignments": [], "lagging": []},
        {"state": "Reconciling", "assignments": [[ONE], []]},
        {"is_shared": True, "assignments": [[ONE, TWO], [], []]},
        {"assignments": [[], []], "lagging": []},
    ],
    ids=[
        "slow",
        "started",
        "scaled down",
        "restarted",
        "each restarted",
        "stopped at the end",
        "moving",
        "share group",
        "Kafka Connect",
    ],
)
def test_ordinary_group_has_no_cause(changes):
    assert lag_causes(replace(BUSY, **changes)) == []


@pytest.mark.parametrize(
    ("changes", "kind", "words"),
    [
        ({"recent": Recent((JOINED, LEFT) * 3)}, "rebalances", "6 times in the last 9 s"),
        ({"recent": Recent((JOINED, replace(LEFT, reason="consumer poll timeout")))}, "rebalances", "2 times"),
        ({"recent": Recent((JOINED, LEFT) * 5)}, "rebalances", "at least 10 times"),
        ({"recent": Recent(timeouts=(Event(2000, "c was removed"),))}, "member_timeouts", "2 s ago: c was removed"),
        ({"state": "Empty", "assignments": []}, "no_members", "no members"),
        ({"state": "PreparingRebalance"}, "rebalancing", "slowest member"),
        ({"assignments": [[ONE], [TWO], []]}, "idle_members", "more members than partitions (2)"),
        ({"assignments": [[ONE, TWO], []]}, "idle_members", "the assignor"),
        ({"assignments": [[ONE]]}, "unassigned", "No member reads orders-1."),
        ({"deleted": {ONE: 7, TWO: 1}}, "records_deleted", "8 offsets of orders-0, orders-1"),
        ({"leaderless": [TWO]}, "no_leader", "orders-1"),
        ({"held_back": {ONE: HeldBack(4, 9)}}, "open_transaction", "orders-0 at offset 4, which is 5 before its end"),
    ],
)
def test_cause_is_named(changes, kind, words):
    [cause] = lag_causes(replace(BUSY, **changes))

    assert cause.kind == kind
    assert words in cause.text


@pytest.mark.parametrize(
    ("record_s", "events_s", "is_stuck"),
    [
        pytest.param(300, [], True, id="without rebalances"),
        pytest.param(300, [200], True, id="since its start"),
        pytest.param(300, [5, -10], True, id="just restarted"),
        pytest.param(300, [-5], True, id="just scaled down"),
        pytest.param(60, [], False, id="new record in a quiet partition"),
        pytest.param(300, [5], False, id="just started"),
        pytest.param(300, [5, -400], False, id="started after a pause"),
    ],
)
def test_group_is_stuck_when_members_have_left_a_record_waiting(record_s, events_s, is_stuck):
    """`events_s` are the ages of rebalances, negative for a departure."""
    events = tuple(Event(1000 * abs(each), "", is_departure=each < 0) for each in events_s)
    recent = Recent(events, unchanged=(Unchanged(*TWO, 7, 3_600_000),))

    causes = lag_causes(replace(BUSY, recent=recent, name="my group", waiting_records={TWO: (7, 1000 * record_s)}))

    assert [each.kind for each in causes] == ["stuck"] * is_stuck
    for cause in causes:
        assert "at offset 7 of orders-1 for 5 min" in cause.text
        assert "reset-offsets 'my group' --topic orders:1 --to-offset 8" in cause.text


CRASHES_S = [-2, 3, -8, 9, -14, 15]


def stuck_texts(events_s, *, record_s=300, assignments=(), advanced=()):
    """The causes `stuck` of a group that has stayed at offset 7 of ONE, where a marker precedes the next record."""
    events = tuple(Event(1000 * abs(each), "", is_departure=each < 0) for each in events_s)
    recent = Recent(events, unchanged=(Unchanged(*ONE, 7, 3_600_000),))
    group = replace(BUSY, assignments=assignments, lagging=[ONE], recent=recent)
    candidates = stuck_candidates(group, {ONE: 7, **dict.fromkeys(advanced, 50)})
    causes = lag_causes(replace(group, waiting_records=dict.fromkeys(candidates, (8, 1000 * record_s))))
    return [each.text for each in causes if each.kind == "stuck"]


@pytest.mark.parametrize(
    "given",
    [{}, {"assignments": [[]]}, {"assignments": [[ONE]]}, {"advanced": [TWO]}],
    ids=["between two runs", "joining", "running", "another partition advances"],
)
def test_group_is_stuck_when_its_member_crashes_at_each_start(given):
    [text] = stuck_texts(CRASHES_S, **given)

    assert "at offset 8 of orders-0 for 5 min" in text


@pytest.mark.parametrize(
    ("events_s", "given"),
    [
        pytest.param([-200, 900], {}, id="stopped"),
        pytest.param([-200, -201, -202, -203, 900, 901, 902, 903], {}, id="four members stopped"),
        pytest.param(CRASHES_S[:4], {}, id="two runs"),
        pytest.param(CRASHES_S, {"record_s": 60}, id="new record"),
        pytest.param([-290, 295, -590, 595, -890, 895], {"record_s": 280}, id="job that ran before the record"),
        pytest.param(CRASHES_S, {"advanced": [("payments", 0)]}, id="job that reads another topic"),
    ],
)
def test_group_without_members_is_not_stuck_unless_they_keep_failing(events_s, given):
    assert stuck_texts(events_s, **given) == []


@pytest.mark.parametrize(
    "changes",
    [{"assignments": [[TWO]]}, {"lagging": [TWO]}, {"held_back": {ONE: HeldBack(7, 9)}}, {"deleted": {ONE: 1}}],
)
def test_unchanged_offset_counts_only_while_a_member_could_read_further(changes):
    group = replace(BUSY, recent=Recent(unchanged=(Unchanged(*ONE, 7, 100_000),)))

    assert stuck_candidates(group, {ONE: 7}) == {ONE: 7}
    assert stuck_candidates(group, {ONE: 8}) == {}
    assert stuck_candidates(replace(group, **changes), {ONE: 7}) == {}


def test_transaction_holds_back_only_groups_that_have_not_passed_it():
    keys = [("orders", index) for index in range(4)]
    positions = dict(zip(keys, (4, None, 5, 0), strict=True))
    stable = dict(zip(keys, (4, 0, 4, 9), strict=True))

    assert list(held_back(positions, {}, stable, dict.fromkeys(keys, 9))) == [keys[1], keys[0]]


@pytest.mark.parametrize(
    ("committed", "first", "stable", "end", "waits"),
    [
        pytest.param(20_000, 0, 20_000, 20_001, True, id="at the transaction"),
        pytest.param(19_999, 0, 20_000, 20_001, True, id="before a marker"),
        pytest.param(19_992, 0, 20_000, 20_500, True, id="before the markers of eight producers"),
        pytest.param(None, 20_000, 20_000, 20_001, True, id="nothing else is left"),
        pytest.param(5, 0, 20_000, 20_001, False, id="slow"),
        pytest.param(5, 0, 10, 11, False, id="slow in a short partition"),
        pytest.param(5, 0, 20_000, 90_000, False, id="slow before a large transaction"),
        pytest.param(None, 0, 20_000, 20_001, False, id="not begun"),
    ],
)
def test_transaction_holds_back_only_groups_that_have_reached_it(committed, first, stable, end, waits):
    assert bool(held_back({ONE: committed}, {ONE: first}, {ONE: stable}, {ONE: end})) == waits


@pytest.mark.parametrize(
    ("committed", "first", "deleted"),
    [
        pytest.param(5, 6, 1, id="one"),
        pytest.param(0, 100, 100, id="all"),
        pytest.param(50, 50, None, id="only what was read"),
        pytest.param(None, 50, None, id="before the group began"),
        pytest.param(99, 100, None, id="the last marker"),
    ],
)
def test_deleted_records_count_only_when_they_were_unread(committed, first, deleted):
    assert deleted_unread({ONE: committed}, {ONE: first}, {ONE: 100}).get(ONE) == deleted
