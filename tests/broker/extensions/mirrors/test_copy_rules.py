"""A copy loses, skips and repeats no record without a command, and reports what it lacks."""

import pytest
from support.mirrors import NAME
from support.mirrors.on_threads import TopicMirror, back_up, restore
from support.mirrors.proxy import behind_proxy
from support.processes.health import warnings_of
from support.thread_node import NOW_MS, ThreadNode
from support.waiting import wait_until

from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.client.topics import add_partitions, delete_topic
from millstream.broker.extensions.mirrors.verify.comparison import Verifier
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.broker.wire.mirror_commands import AlterMirror, ChangeTopics, DeleteMirror, PlanMirror
from millstream.broker.wire.requests import delete_records_request
from millstream.protocol import ApiKey, ErrorCode
from millstream.protocol.messages.topics import DeleteRecordsResponse


@pytest.fixture(scope="module")
def there(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("there")) as node:
        yield node


@pytest.fixture(scope="module")
def here(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("here")) as node:
        yield node


@pytest.fixture
def mirror(there, here, topic):
    with TopicMirror(there, here, topic) as created:
        yield created


def set_positions(node, topic, offset):
    commit_offsets(node.client, topic, {(topic, 0): offset})
    set_start_offsets(node.client, f"{topic}-jobs", {(topic, 0): offset})


def positions(node, topic):
    """Of a consumer group and of a share group."""
    return committed_offsets(node.client, topic)[topic, 0], share_offsets(node.client, f"{topic}-jobs")[topic, 0].start


# --- copies of another cluster ---


def test_groups_move_only_forward_and_never_beyond_the_copy(there, here, mirror, topic):
    there.create(topic, "abc")
    mirror.follow()

    for at_source, at_copy, remark in [(2, 2, ""), (1, 2, "has read up to 2"), (9, 3, "only copied up to 3")]:
        set_positions(there, topic, at_source)
        assert remark in str(mirror.sync().messages)
        assert positions(here, topic) == (at_copy, at_copy)


def test_groups_get_their_positions_in_an_empty_copy(there, here, mirror, topic):
    there.create(topic, "ab")
    there.delete_before(topic, 2)
    set_positions(there, topic, 2)
    mirror.follow()

    mirror.sync()

    assert positions(here, topic) == (2, 2)


def test_copy_that_lags_is_not_promoted_and_its_mirror_is_not_deleted(there, mirror, topic):
    there.create(topic, "a")
    mirror.follow()
    mirror.pause(topic)
    there.write(topic, "bc")
    missing = f"{topic}-0: 2 records are not copied yet"

    assert mirror.change("promote").refusals == [missing]
    assert missing in mirror.sync().messages
    with pytest.raises(ClientError, match="failover"):
        mirror.send(DeleteMirror(NAME))
    mirror.send(ChangeTopics(NAME, "failover", dry_run=True))
    assert mirror.status().topics[0].state == "PAUSED"


def test_promotion_waits_for_a_new_partition_and_takes_the_latest_offsets(there, here, mirror, topic):
    there.create(topic, "ab")
    mirror.follow()
    add_partitions(there.client, topic, 2)
    there.write(topic, "c", partition=1)
    assert mirror.change("promote").refusals == [f"{topic}-1: 1 records are not copied yet"]
    set_positions(there, topic, 2)

    mirror.stop("promote", topic)

    assert (here.read(topic, 1), positions(here, topic)) == ("c", (2, 2))


def test_late_records_are_reported_and_appended_once(there, here, mirror, topic):
    there.create(topic)
    producer = there.begin(topic, "a")
    there.commit(topic, producer)
    there.begin(topic, "b", producer)
    there.write(topic, "c")
    mirror.follow()
    mirror.stop("failover", topic)
    assert here.read(topic) == "ac"
    assert mirror.change("compare").is_partial, "the open transaction may still commit"
    there.commit(topic, producer)
    there.write(topic, "d")

    assert [each.why for each in mirror.sync().late] == ["only the source has 2 records, from offset 2 on"]
    assert [mirror.change("copy-late").appended for _ in range(2)] == [2, 0]
    wait_until(lambda: here.read(topic) == "acbd")


@pytest.mark.parametrize(("policy", "newer", "appended"), [("compact", "B", 0), ("compact", "", 1), ("delete", "B", 1)])
def test_late_record_overwrites_a_newer_value_only_on_request(there, here, mirror, topic, policy, newer, appended):
    there.create(topic, "a", configs={"cleanup.policy": policy})
    mirror.follow()
    mirror.stop("failover", topic)
    there.write(topic, "c")
    assert mirror.change("copy-late").appended == 1
    here.write(topic, newer)
    there.write(topic, "b")

    outcome = mirror.change("copy-late")

    assert (outcome.appended, "--accept-loss" in str(outcome.refusals)) == (appended, not appended)
    assert mirror.send(ChangeTopics(NAME, "copy-late", accept_loss=True)).appended == 1 - appended


@pytest.mark.parametrize(("is_emptied", "age_days", "appended"), [(True, 8, 0), (True, 6, 1), (False, 8, 1)])
def test_late_record_that_retention_deletes_is_appended_only_on_request(
    there, here, mirror, topic, is_emptied, age_days, appended
):
    there.create(topic, "a")
    mirror.follow()
    mirror.stop("failover", topic)
    if is_emptied:
        here.client.send_to_any(delete_records_request({(topic, 0): -1}, timeout_ms=9999), DeleteRecordsResponse)
    there.write(topic, "b", timestamp=NOW_MS - age_days * 86_400_000)

    outcome = mirror.change("copy-late")

    assert (outcome.appended, "retention.ms=-1" in str(outcome.refusals)) == (appended, not appended)
    assert mirror.send(ChangeTopics(NAME, "copy-late", accept_loss=True)).appended == 1 - appended


def is_healthy(node):
    return all(finding.is_advisory for finding in warnings_of(node.bootstrap))


@pytest.mark.parametrize("as_new_cluster", [False, True])
def test_restored_mirror_continues_when_that_deletes_no_restored_record(there, tmp_path, topic, as_new_cluster):
    with ThreadNode(tmp_path) as node, TopicMirror(there, node, topic) as mirror:
        there.create(topic, "abc")
        there.delete_before(topic, 1)
        mirror.follow()
        wait_until(lambda: node.start_offset(topic) == 1)
        node.stop()
        back_up(node)
        there.write(topic, "d")

        restore(node, as_new_cluster=as_new_cluster)

        wait_until(lambda: node.read(topic) == "bcd" and is_healthy(node))


@pytest.mark.parametrize(("as_new_cluster", "was_paused"), [(True, False), (False, False), (False, True)])
def test_restored_mirror_deletes_restored_records_only_on_request(there, tmp_path, topic, as_new_cluster, was_paused):
    with ThreadNode(tmp_path) as node, TopicMirror(there, node, topic) as mirror:
        there.create(topic, "abc")
        mirror.follow()
        if was_paused:
            mirror.pause(topic)
        back_up(node)
        node.stop()
        there.write(topic, "d")
        there.delete_before(topic, 2)
        restore(node, as_new_cluster=as_new_cluster)

        if not was_paused:
            wait_until(lambda: "loses the offsets 0 to 1" in mirror.remarks())
            assert not is_healthy(node)
            mirror.pause(topic)
        wait_until(lambda: is_healthy(node))
        with pytest.raises(ClientError, match=r"loses the offsets 0 to 1.*--accept-loss"):
            mirror.change("resume")
        assert node.read(topic) == "abc"
        mirror.send(ChangeTopics(NAME, "resume", accept_loss=True))

        wait_until(lambda: node.start_offset(topic) == 2 and node.read(topic) == "cd")
        node.stop()
        there.write(topic, "e")
        node.start()
        wait_until(lambda: node.read(topic) == "cde")


def test_restored_mirror_waits_while_its_source_lacks_the_topic(there, tmp_path, topic):
    with ThreadNode(tmp_path) as node, TopicMirror(there, node, topic) as mirror:
        there.create(topic, "abc")
        mirror.follow()
        back_up(node)
        node.stop()
        delete_topic(there.client, topic)

        restore(node)

        wait_until(lambda: "the source does not show it" in mirror.remarks())
        assert (node.read(topic), is_healthy(node)) == ("abc", False)


def test_restored_mirror_waits_only_until_its_topic_can_be_compared(tmp_path, topic):
    def without_epochs(_, ask):
        response = ask()
        response.topics[0].partitions[0].error_code = ErrorCode.UNKNOWN_SERVER_ERROR
        return response

    source = ThreadNode(tmp_path / "source")
    with (
        behind_proxy(source) as proxy,
        ThreadNode(tmp_path / "node") as node,
        TopicMirror(proxy, node, topic) as mirror,
    ):
        source.create(topic, "abc")
        mirror.follow()
        back_up(node)
        node.stop()
        source.write(topic, "d")
        proxy.changes[ApiKey.OFFSET_FOR_LEADER_EPOCH] = without_epochs

        restore(node)

        wait_until(lambda: "could not be compared with the source yet" in mirror.remarks())
        assert (mirror.status().topics[0].state, node.read(topic), is_healthy(node)) == ("PAUSED", "abc", False)
        proxy.changes.clear()
        wait_until(lambda: node.read(topic) == "abcd" and is_healthy(node))


def test_copy_deletes_like_its_source_and_reports_records_that_it_never_got(there, here, mirror, topic):
    there.create(topic, "ab")
    mirror.follow()
    there.delete_before(topic, 1)
    wait_until(lambda: here.start_offset(topic) == 1)
    mirror.pause(topic)
    there.write(topic, "cde")
    there.delete_before(topic, 4)

    mirror.change("resume")
    mirror.wait_until_readable(topic)

    assert (here.read(topic), mirror.wait_for_events(topic)) == ("e", [("expired", 2, 4)])
    assert "lacks 2 records" in str(mirror.sync().messages)


def test_copy_keeps_its_records_when_the_source_deletes_the_topic(there, here, mirror, topic):
    there.create(topic, "ab")
    mirror.follow()

    delete_topic(there.client, topic)
    mirror.send(AlterMirror(NAME, {"mirror.metadata.refresh.interval.ms": "100"}))

    assert "deleted at the source" in mirror.failure()
    assert here.read(topic) == "ab"


def test_copy_does_not_continue_with_another_topic_of_the_same_name(there, here, mirror, topic):
    there.create(topic, "ab")
    mirror.follow()
    mirror.pause(topic)
    delete_topic(there.client, topic)
    there.create(topic, "xb")
    with pytest.raises(ClientError, match="1 records differ"):
        mirror.change("promote")
    there.write(topic, "c")

    mirror.change("resume")

    assert "created again" in mirror.failure()
    assert here.read(topic) == "ab"


def test_unrelated_topic_is_not_replaced_by_a_copy(there, here, mirror, topic):
    there.create(topic, "ab")
    here.create(topic, "xyz")

    outcome = mirror.begin(existing=True)

    assert (outcome.is_partial, outcome.topics, here.read(topic)) == (True, [], "xyz")


def test_mirror_keeps_its_cluster_direction_and_prefix(there, here, mirror, topic):
    there.create(topic)
    mirror.follow()

    for change in ({"bootstrap.servers": here.bootstrap}, {"mirror.direction": "out"}, {"mirror.topic.prefix": "x."}):
        with pytest.raises(ClientError, match="create another mirror"):
            mirror.send(AlterMirror(NAME, change))


def test_failback_announces_its_cut_and_rewinds_groups_before_new_records_arrive(there, here, mirror, topic):
    here.create(topic, "ab")
    with TopicMirror(here, there, topic) as away:
        away.follow()
        with pytest.raises(ClientError, match="from this cluster"):
            mirror.begin(existing=True)
    here.write(topic, "cd")
    set_positions(here, topic, 4)
    there.write(topic, "xyz")
    plan = mirror.send(PlanMirror(NAME, {"bootstrap.servers": there.bootstrap, "topics.include": topic}, existing=True))
    assert plan.messages == [f"{topic}-0 loses the offsets 2 to 3, whose records the source lacks."]

    mirror.follow(existing=True)

    assert (here.read(topic), positions(here, topic)) == ("abxyz", (2, 2))
    set_positions(there, topic, 1)
    mirror.sync()
    assert positions(here, topic) == (1, 1), "the results of their work may have been cut, too"


@pytest.fixture
def shortened(here, tmp_path, topic):
    """A source that is back at its first record, and its mirror. That has copied two records, and has failed."""
    with ThreadNode(tmp_path) as source, TopicMirror(source, here, topic) as mirror:
        source.create(topic, "a")
        back_up(source)
        source.write(topic, "b")
        back_up(source, "whole")
        mirror.follow()
        restore(source)
        assert "has lost the 1 records from offset 1 on" in mirror.failure()
        yield source, mirror


def test_records_that_the_source_has_lost_stay_until_recover(here, shortened, topic):
    source, mirror = shortened
    source.write(topic, "xy")
    assert "has failed" in str(mirror.sync().differences)
    assert "loses the offsets 1 to 1" in str(mirror.send(ChangeTopics(NAME, "recover", dry_run=True)).messages)
    assert here.read(topic) == "ab"

    mirror.change("recover")
    mirror.wait_until_readable(topic)

    assert here.read(topic) == "axy"


def test_failed_copy_resumes_when_the_source_has_its_records_again(here, shortened, topic):
    source, mirror = shortened
    restore(source, "whole")
    source.write(topic, "c")

    mirror.send(AlterMirror(NAME, {"fetch.backoff.ms": "40"}))  # any change causes a refresh
    mirror.wait_until_readable(topic)

    assert here.read(topic) == "abc"


@pytest.mark.parametrize(("is_restored", "reason"), [(True, "other records"), (False, "another cluster")])
def test_copy_fails_when_its_source_was_replaced_unnoticed(here, tmp_path, topic, is_restored, reason):
    """After two restores of one backup, even the leader epochs are the same."""
    with ThreadNode(tmp_path) as source, TopicMirror(source, here, topic) as mirror:
        source.create(topic)
        back_up(source)
        restore(source)
        source.write(topic, "ab")
        mirror.follow()
        here.stop()
        restore(source, as_new_cluster=not is_restored)
        source.write(topic, "xyz")

        here.start()

        assert reason in mirror.failure()
        assert here.read(topic) == "ab"


# --- copies in another cluster ---


def send_all(mirror, target, topic):
    """Returns the records at the target when `sync` says that none is missing."""
    mirror.begin(mirror_direction="out")
    mirror.wait(lambda status: status.topics and status.topics[0].partitions[0].lag == 0, "all is sent")
    wait_until(lambda: not mirror.sync().refusals)
    target.wait_for_marker(topic)
    return target.read(topic)


def test_committed_records_are_sent_once_and_groups_continue_at_the_same_record(there, here, mirror, topic):
    here.create(topic)
    here.begin(topic, "x")
    here.abort(topic)
    here.write(topic, "ab")
    commit_offsets(here.client, topic, {(topic, 0): 3})
    assert send_all(mirror, there, topic) == "ab"
    assert committed_offsets(there.client, topic) == {(topic, 0): 1}
    mirror.end()

    here.write(topic, "c")

    assert send_all(mirror, there, topic) == "abc"


def test_groups_keep_their_positions_in_an_empty_partition(there, here, mirror, topic):
    """A group without a position begins at the latest offset by default. It would skip the next records."""
    here.create(topic, "ab")
    here.delete_before(topic, 2)
    send_all(mirror, there, topic)
    set_positions(here, topic, 2)

    assert not mirror.sync().refusals

    assert positions(there, topic) == (0, 0)
    assert not differences_of_groups(here, there, topic)

    # The mirror leaves these groups out. It could copy the others at any time.
    commit_offsets(here.client, f"other-{topic}", {(topic, 0): 2})
    set_start_offsets(here.client, f"other-{topic}-jobs", {(topic, 0): 2})
    assert len(differences_of_groups(here, there, topic)) == 2


def differences_of_groups(source, target, topic):
    settings = parse_settings({"bootstrap.servers": target.bootstrap, "mirror.direction": "out"})
    verifier = Verifier(NAME, settings, [topic], {}, source.client, target.client)
    verifier.check_the_rest(None)
    return [each for each in verifier.report.differences if each.kind == "offset"]


def test_records_that_the_target_has_are_not_sent_again_and_its_retention_stays(there, here, mirror, topic):
    there.create(topic, "ab", configs={"retention.ms": "-1"})
    here.create(topic, "abc")

    assert send_all(mirror, there, topic) == "abc"
    assert "would delete more" in mirror.remarks()


def test_nothing_is_sent_to_a_topic_with_other_records(there, here, mirror, topic):
    there.create(topic, "xy")
    here.create(topic, "abc")
    commit_offsets(here.client, topic, {(topic, 0): 1})

    mirror.begin(mirror_direction="out")

    assert "other records at the target" in mirror.remarks()
    assert mirror.sync().refusals
    assert (there.read(topic), committed_offsets(there.client, topic)) == ("xy", {})


def test_sending_leaves_no_gap_when_the_target_loses_its_records(there, here, mirror, topic):
    here.create(topic, "ab")
    send_all(mirror, there, topic)
    delete_topic(there.client, topic)
    there.create(topic)

    here.write(topic, "c")

    wait_until(lambda: "c" in there.read(topic))
    assert there.read(topic) == "abc"


def test_sending_stops_when_this_cluster_has_lost_records_that_were_sent(there, tmp_path, topic):
    with ThreadNode(tmp_path) as node, TopicMirror(there, node, topic) as mirror:
        node.create(topic, "a")
        back_up(node)
        node.write(topic, "b")
        send_all(mirror, there, topic)
        mirror.end()
        restore(node)
        node.write(topic, "xy")

        mirror.begin(mirror_direction="out")

        wait_until(lambda: "has lost some of the records" in str(mirror.status()))
        assert there.read(topic) == "ab"
