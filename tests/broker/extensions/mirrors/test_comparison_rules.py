"""A copy counts as equal to its source only after a comparison. Here, both are topics of one node."""

import pytest
from support.thread_node import NOW_MS, ThreadNode

from millstream.broker.client.mirrors import PartitionStatus, TopicStatus
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.extensions.mirrors.commands.completeness import at_risk, not_sent, why_incomplete
from millstream.broker.extensions.mirrors.incoming.resuming import _Comparison
from millstream.broker.extensions.mirrors.sync.absences import Absences
from millstream.broker.extensions.mirrors.verify.comparison import Verifier
from millstream.broker.metadata import EMPTY_IMAGE
from millstream.broker.operations.mirror_settings import parse_settings

COMPACTED = {"cleanup.policy": "compact"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node")) as running:
        yield running


def create_both(node, topic, source, copy, configs=None):
    """Dots are offsets without a visible record, as after a compaction. Here, they are an aborted transaction."""
    for name, letters in ((topic, source), (f"copy.{topic}", copy)):
        before, gap, after = letters.partition("..")
        node.create(name, before, configs=configs)
        if gap:
            node.begin(name, "-")
            node.abort(name)
            node.write(name, after)


def settings(node, topic):
    texts = {"bootstrap.servers": node.bootstrap, "mirror.topic.prefix": "copy.", "groups.include": topic}
    return parse_settings(texts)


def verifier(node, topic, promoted=None):
    return Verifier("main", settings(node, topic), [topic], promoted or {}, node.client, node.client)


def compared(node, topic, samples=None, promoted=None):
    comparing = verifier(node, topic, promoted)
    comparing.check_records(samples, lambda _: None)
    return comparing.report


def assert_one(findings, text):
    """Without a text, there must be no finding."""
    assert [text in each.why for each in findings] == [True] * bool(text), findings


@pytest.mark.parametrize(
    ("source", "copy", "difference"),
    [
        ("abc", "abc", ""),
        ("abc", "aBC", "2 records differ, the first at offset 1"),
        ("abc", "a", "2 records are not copied yet"),
        ("a", "abc", "the copy ends at offset 3"),
        ("abc", "..c", "the copy lacks 2 records"),
        ("..c", "abc", "only the copy has 2 records"),
        ("a..", "abc", "only the copy has 2 records"),
    ],
)
def test_each_difference_of_records_is_found(node, topic, source, copy, difference):
    create_both(node, topic, source, copy)

    for samples in (None, 2):
        assert_one(compared(node, topic, samples).differences, difference)


@pytest.mark.parametrize(
    ("source", "copy", "is_same"),
    [("abAB", "..AB", True), ("abA", "..A", False), ("..A", "abA", False), ("aA", "AA", False)],
)
def test_compaction_only_explains_a_missing_record_whose_key_has_a_newer_one(node, topic, source, copy, is_same):
    create_both(node, topic, source, copy, COMPACTED)

    for samples in (None, 2):
        assert (not compared(node, topic, samples).differences) is is_same


@pytest.mark.parametrize(("age_days", "difference"), [(6, "the copy lacks 1 records"), (8, "")])
def test_retention_only_explains_a_missing_record_that_has_expired(node, topic, age_days, difference):
    for name in (topic, f"copy.{topic}"):
        node.create(name, configs={"retention.bytes": "1000000"})
        node.write(name, "a", timestamp=NOW_MS - age_days * 86_400_000)
        node.write(name, "b")
    node.delete_before(f"copy.{topic}", 1)

    assert_one(compared(node, topic).differences, difference)


def test_what_cannot_be_compared_is_reported(node, topic):
    assert_one(compared(node, topic).unchecked, "the source does not show it")
    node.create(topic)
    assert_one(compared(node, topic).differences, "none at the copy")
    node.create(f"copy.{topic}")
    node.begin(topic, "a")
    assert_one(compared(node, topic).unchecked, "a transaction is open")


@pytest.mark.parametrize(
    ("source", "copy", "difference", "doubt"),
    [("ab", "abx", "", ""), ("abc", "abx", "only the source has 1", ""), ("a", "ab", "", "has lost records")],
)
def test_promoted_copy_may_have_new_records_but_its_source_may_not(node, topic, source, copy, difference, doubt):
    create_both(node, topic, source, copy)

    report = compared(node, topic, promoted={(f"copy.{topic}", 0): 2})

    assert_one(report.differences, difference)
    assert_one(report.unchecked, doubt)


def test_other_setting_and_group_that_would_skip_or_repeat_records_are_differences(node, topic):
    node.create(topic, "ab", configs={"retention.ms": "-1"})
    node.create(f"copy.{topic}", "ab")

    for offset, kinds in enumerate([["setting", "offset"], ["setting"], ["setting", "offset"]]):
        commit_offsets(node.client, topic, {(topic, 0): 1, (f"copy.{topic}", 0): offset})
        comparing = verifier(node, topic)
        comparing.check_the_rest(None)
        assert [each.kind for each in comparing.report.differences] == kinds


@pytest.mark.parametrize(
    ("source", "copy", "is_same"),
    [("a..BC", "abc", True), ("a..B", "abc", False), ("abc", "a..", False), ("aB", "ab", False), ("a", "ab", False)],
)
def test_failed_copy_resumes_only_with_the_same_history_for_each_key(node, topic, source, copy, is_same):
    create_both(node, topic, source, copy, COMPACTED)
    failed = [(f"copy.{topic}", 0)]
    comparison = _Comparison(settings(node, topic), absent_before=(), compacted=[f"copy.{topic}"])

    assert comparison.equal_ones(failed, node.client, node.client) == failed * is_same


def status(state="MIRRORING", **fields):
    return TopicStatus("orders", state, partitions=[PartitionStatus(0, state, **fields)])


@pytest.mark.parametrize(("state", "end"), [("MIRRORING", 4), ("MIRRORING", 6), ("FAILED", 5), ("LOG_TRUNCATION", 5)])
def test_copy_is_incomplete_unless_it_follows_its_source_and_has_the_same_end(state, end):
    topic = status(state, end_offset=end)

    assert why_incomplete("orders-0", topic, topic.partitions[0], source_end=5)


def test_partition_is_only_sent_when_its_last_record_is():
    ends = {("orders", 0): 5}

    assert [len(not_sent([status(end_offset=end)], ends)) for end in (-1, 4, 5)] == [1, 1, 0]
    assert not_sent([], ends)


def test_failover_warns_unless_the_copy_is_known_to_be_complete():
    doubtful = [status(lag=None), status(lag=1), status(lag=0, behind_ms=5000), status("LOG_TRUNCATION", lag=0)]

    assert len(at_risk(doubtful, EMPTY_IMAGE)) == len(doubtful)
    assert not at_risk([status(lag=0)], EMPTY_IMAGE)


@pytest.mark.parametrize(("state", "lag"), [("PAUSED", None), ("STALLED", 7), ("FAILED", 7)])
def test_failover_gives_an_old_lag_only_as_the_least_that_is_missing(state, lag):
    [risk] = at_risk([status(state, lag=lag, end_offset=3, source_end_offset=10)], EMPTY_IMAGE)

    assert risk.endswith("from offset 3 on is unknown. It is at least 7")


def test_setting_or_permission_that_one_response_lacks_is_not_removed():
    assert not Absences().gone(["retention.ms"], refresh_interval_ms=60_000)
