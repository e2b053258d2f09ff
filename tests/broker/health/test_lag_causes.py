"""Why a group lags, and that a group which is only busy gets no cause."""

from dataclasses import replace

import pytest

from millstream.broker.group_history import Event, Recent
from millstream.broker.health.groups import GroupFacts, HeldBack, held_back, lag_causes

ONE, TWO = ("orders", 0), ("orders", 1)
BUSY = GroupFacts("Stable", False, [[ONE], [TWO]], [ONE, TWO], [], {}, {}, Recent())
JOINED, LEFT = Event(9000, "joins"), Event(9000, "left", is_departure=True)


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"recent": Recent((JOINED,) * 8)},
        {"recent": Recent((LEFT, JOINED))},
        {"state": "Empty", "assignments": [], "lagging": []},
        {"state": "Reconciling", "assignments": [[ONE], []]},
        {"is_shared": True, "assignments": [[ONE, TWO], [], []]},
        {"assignments": [[], []], "lagging": []},
    ],
    ids=["slow", "started", "scaled down", "stopped at the end", "moving", "share group", "Kafka Connect"],
)
def test_ordinary_group_has_no_cause(changes):
    assert lag_causes(replace(BUSY, **changes)) == []


@pytest.mark.parametrize(
    ("changes", "kind", "words"),
    [
        ({"recent": Recent((JOINED, LEFT))}, "rebalances", "2 times in the last 9 s"),
        ({"recent": Recent((JOINED, LEFT) * 5)}, "rebalances", "at least 10 times"),
        ({"recent": Recent(timeouts=(Event(2000, "c was removed"),))}, "member_timeouts", "2 s ago: c was removed"),
        ({"state": "Empty", "assignments": []}, "no_members", "no members"),
        ({"state": "PreparingRebalance"}, "rebalancing", "slowest member"),
        ({"assignments": [[ONE], [TWO], []]}, "idle_members", "more members than partitions (2)"),
        ({"assignments": [[ONE, TWO], []]}, "idle_members", "the assignor"),
        ({"assignments": [[ONE]]}, "unassigned", "No member reads orders-1."),
        ({"leaderless": [TWO]}, "no_leader", "orders-1"),
        ({"held_back": {ONE: HeldBack(4, 9)}}, "open_transaction", "orders-0 at offset 4, which is 5 before its end"),
    ],
)
def test_cause_is_named(changes, kind, words):
    [cause] = lag_causes(replace(BUSY, **changes))

    assert cause.kind == kind
    assert words in cause.text


def test_transaction_holds_back_only_groups_that_have_not_passed_it():
    keys = [("orders", index) for index in range(4)]
    positions = dict(zip(keys, (4, None, 5, 0), strict=True))
    stable = dict(zip(keys, (4, 0, 4, 9), strict=True))

    assert list(held_back(positions, stable, dict.fromkeys(keys, 9))) == [keys[1], keys[0]]
