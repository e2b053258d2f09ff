"""A list that is too long for a message still names the topics of users."""

from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.metadata import name_partitions, name_some

OFFSETS = [f"__consumer_offsets-{index}" for index in range(50)]


def test_each_topic_gets_a_place_before_any_gets_a_second():
    names = [*OFFSETS, *(f"orders-{index}" for index in range(9)), "pay-ments-4", "users-1"]

    assert name_partitions(names, 4) == "orders-0, orders-1, pay-ments-4, users-1 and 57 more"
    assert name_partitions(names, 2) == "orders-0, pay-ments-4 and 59 more"


def test_internal_partitions_get_the_places_that_are_left():
    assert name_partitions([*OFFSETS, "orders-1"], 2) == "orders-1, __consumer_offsets-0 and 49 more"
    assert name_partitions([*OFFSETS, "orders-1"]).endswith("__consumer_offsets-2 and 47 more")
    assert name_partitions(OFFSETS[:2], 2) == "__consumer_offsets-0, __consumer_offsets-1"


def test_texts_about_internal_topics_are_left_out_first():
    assert name_some(["__consumer_offsets-3: cut", "orders-0: cut"], 1) == "orders-0: cut and 1 more"


def test_finding_names_the_partitions_of_users_with_their_details():
    names = (*OFFSETS, "orders-0")
    details = (*["old"] * len(OFFSETS), "from offset 7")
    finding = Finding(Kind.REPLICAS_DAMAGED, Severity.WARNING, "Damaged", partitions=names, count=51, details=details)

    assert finding.sentence.startswith("Damaged (51 partitions): orders-0 (from offset 7), __consumer_offsets-0 (old)")
    assert finding.sentence.endswith(" and 46 more.")
