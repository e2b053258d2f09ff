"""When a copy may be promoted: it must equal its source."""

from __future__ import annotations

import pytest

from millstream.broker.client.mirrors import PartitionStatus, TopicStatus
from millstream.broker.extensions.mirrors.commands.completeness import why_incomplete
from millstream.broker.extensions.mirrors.commands.producer_pauses import rhythm_of
from millstream.broker.extensions.mirrors.commands.promotion import name_topics


@pytest.mark.parametrize(
    ("state", "end_offset", "why"),
    [
        ("MIRRORING", 20, ""),
        ("MIRRORING", 15, "5 records are not copied yet"),
        ("MIRRORING", -1, "20 records are not copied yet"),
        ("MIRRORING", 25, "has records that the source lacks"),
        ("LOG_TRUNCATION", 20, "is still being compared with it"),
        ("FAILED", 20, "has failed: lost"),
    ],
)
def test_copy_is_complete_only_when_it_equals_its_source(state: str, end_offset: int, why: str) -> None:
    copy = PartitionStatus(0, state, end_offset=end_offset, reason="lost")
    found = why_incomplete("orders-0", TopicStatus("orders", state), copy, source_end=20)
    assert why in found
    assert bool(found) == bool(why)


@pytest.mark.parametrize(
    ("times", "waits_s"),
    [
        ([96, 99], 5),
        ([87, 90, 93, 96, 99], 5),
        ([93, 94, 95, 96, 99], 5),
        ([-3600, 93, 96, 99], 5),
        ([70, 73, 76, 79], 0),
        ([60, 99], 0),
        ([203, 206, 209], 6),
    ],
    ids=["twice", "steady", "after a fast one", "after old records", "stopped", "one long pause", "clock ahead"],
)
def test_promotion_waits_for_two_pauses_of_a_slow_producer(times, waits_s):
    rhythm = rhythm_of(times, 100)
    assert (rhythm.undecided_s if rhythm.is_worth_waiting else 0) == waits_s


def test_error_names_the_topics_of_users_before_those_of_tools():
    names = [*(f"_tool-{number}" for number in range(5)), "orders"]
    assert name_topics(names) == "orders, _tool-0, _tool-1, _tool-2, _tool-3 and 1 more"
