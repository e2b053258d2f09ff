"""The console deletes only what was confirmed, and reports no change that has not happened."""

import json
from contextlib import closing
from http.client import HTTPConnection

import pytest
from support.failed_jobs import fail_jobs
from support.processes.console_client import ConsoleClient
from support.processes.ports import free_ports
from support.thread_node import NOW_MS, ThreadNode
from support.waiting import DEADLINE_S, wait_until

from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.extensions.console.cluster.cluster_views import DuplicateProgress
from millstream.broker.extensions.console.topics.duplicates import progress_section
from millstream.broker.tools.cli.app import run
from millstream.protocol import KafkaError

COMPACTED = {"cleanup.policy": "compact"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    ports = dict(zip(("admin.port", "schema.registry.port"), map(str, free_ports(2)), strict=True))
    settings = {**ports, "schema.registry.enable": "true"}
    with ThreadNode(tmp_path_factory.mktemp("node"), settings) as running:
        yield running


@pytest.fixture
def console(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


@pytest.fixture
def orders(node, topic):
    """A topic with three records and with one. Only the first is from 1970. Its group has read that one."""
    node.create(topic, partitions=2, configs={"retention.ms": "-1"})
    node.write(topic, "a", timestamp=1000)
    node.write(topic, "bc")
    node.write(topic, "d", partition=1)
    commit_offsets(node.client, topic, {(topic, 0): 1})
    return topic


def test_change_that_cannot_be_undone_needs_the_name(node, console, orders):
    console.change("/access/users", name=orders, password="password")
    changes = [(f"/{kind}/{orders}/delete", {}) for kind in ("topics", "groups", "schemas")]
    changes += [(f"/mirrors/{orders}", {"action": action}) for action in ("promote", "failover", "recover")]
    changes += [(f"/topics/{orders}/deletion", {"offsets": '{"0": 3}'}), ("/access/users/delete", {"name": orders})]

    for path, form in changes:
        assert "type its name" in console.refusal(path, {**form, "confirm": orders[:-1]})[1], path

    assert (node.read(orders), committed_offsets(node.client, orders)) == ("abc", {(orders, 0): 1})


def test_change_with_a_field_that_it_would_not_use_is_refused(node, console, orders):
    for path, form, reason in [
        ("settings", {"name": "retention.ms", "valeu": "-1"}, "valeu is unknown. Use name, value"),
        ("settings?value=-1", {"name": "retention.ms"}, "not in the address"),
        ("settings", [("name", "retention.ms"), ("value", "-1"), ("value", "1")], "value was sent twice"),
        ("messages", {"vaule": "a"}, "vaule is unknown"),
        ("messages", {"is_null": "flase"}, "neither true nor false"),
        ("copies", {"topic": "other"}, "topic is unknown"),
    ]:
        assert reason in console.refusal(f"/topics/{orders}/{path}", form)[1]

    assert (node.read(orders), node.services.metadata.image.topic_configs(orders)) == ("abc", {"retention.ms": "-1"})


def test_only_fields_for_records_may_be_very_long(node, console, topic):
    long = "1s" * 20_000
    assert "more than 32,767" in console.refusal("/topics", {"name": topic, "settings": f"retention.ms={long}"})[1]
    node.create(topic)

    console.change(f"/topics/{topic}/messages", value=long)

    assert node.read(topic) == long


def test_preview_of_a_deletion_has_exactly_the_chosen_records(node, console, orders):
    for query, before, emptied, is_everything in [
        ("before=end", {0: 3, 1: 1}, [0, 1], True),
        ("before=end&partition=1", {1: 1}, [1], False),
        ("before=offset&offset=1", {0: 1, 1: 1}, [1], False),
        ("before=time&time=2000-01-01", {0: 1}, [], False),
    ]:
        plan = console.view(f"/topics/{orders}/deletion?{query}")
        assert {each["partition"]: each["before"] for each in plan["lost"]} == before
        assert (plan["emptied"], plan["is_everything"]) == (emptied, is_everything)

    assert node.read(orders) == "abc"


def test_unclear_choice_is_not_taken_for_all_records(console, orders):
    for query in ("offset=1", "before=never", "before=time", "before=offset&offset=2", "partition=2"):
        assert console.refusal(f"/topics/{orders}/deletion?{query}")[0] == 400, query


def test_records_are_only_deleted_when_all_offsets_exist(node, console, orders):
    path = f"/topics/{orders}/deletion"
    for offsets in ('{"0": 3, "1": 2}', '{"0": 3, "2": 0}', '{"0": -1}'):
        assert console.refusal(path, {"offsets": offsets, "confirm": orders})[0] == 400

    console.change(path, offsets='{"0": 2}', confirm=orders)

    assert (node.read(orders), node.read(orders, 1)) == ("c", "d")


def test_preview_of_a_reset_stays_within_the_records(node, console, orders):
    for query, offsets in {"earliest": [0, 0], "offset&offset=2": [2, 1], "time&time=2000-01-01": [1, 0]}.items():
        plan = console.view(f"/groups/{orders}/reset?to={query}")
        assert [each["after"] for each in plan["offsets"]] == offsets

    assert committed_offsets(node.client, orders) == {(orders, 0): 1}


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("path", "changes"), [("/topics/{}/deletion?before", "lost"), ("/groups/{}/reset?to", "offsets")]
)
def test_preview_does_not_choose_the_end_when_the_time_cannot_be_looked_up(node, console, topic, path, changes):
    node.create(topic, "ab")
    commit_offsets(node.client, topic, {(topic, 0): 0})
    [segment] = node.data.glob(f"{topic}-0/*.log")
    segment.write_bytes(bytes(wait_until(lambda: segment.stat().st_size)))

    plan = console.view(f"{path.format(topic)}=time&time=2000-01-01")

    assert plan["notes"]
    assert plan[changes] == []


def test_group_forgets_only_the_chosen_topic(node, console, orders):
    node.create(other := f"{orders}-other", partitions=2)
    commit_offsets(node.client, orders, {(other, 1): 0})

    console.change(f"/groups/{orders}/forget", topic=other)

    assert committed_offsets(node.client, orders) == {(orders, 0): 1}


@pytest.mark.parametrize(
    ("policy", "letters", "asks"), [("compact", "a", True), ("compact", "", False), ("delete", "a", False)]
)
def test_program_moves_keys_of_a_compacted_topic_only_on_request(node, console, topic, policy, letters, asks):
    node.create(topic, letters, configs={"cleanup.policy": policy})
    path = f"/topics/{topic}/partitions"

    if asks:
        assert f"add confirm={topic}" in console.refusal(path, {"partitions": 2})[1]
    console.change(path, partitions=2, **({"confirm": topic} if asks else {}))

    assert len(node.client.topics([topic])[0].partitions) == 2


def test_change_that_the_broker_refuses_is_not_reported_as_done(node, console, orders):
    set_start_offsets(node.client, f"{orders}-jobs", {(orders, 0): 1})

    for path, form in [
        ("/topics", {"name": orders}),
        (f"/topics/{orders}/partitions", {"partitions": 1}),
        (f"/topics/{orders}/settings", {"name": "retention.ms", "value": "long"}),
        (f"/topics/{orders}/duplicate", {"to": orders, "messages": "true"}),
        (f"/groups/{orders}/offsets", {"offsets": json.dumps({orders: {9: 0}})}),
        (f"/groups/{orders}-jobs/offsets", {"offsets": json.dumps({orders: {9: 0}})}),
        (f"/groups/{orders}/forget", {"topic": "unknown"}),
    ]:
        assert console.refusal(path, form)[0] in range(400, 500), path


def test_nothing_is_sent_when_a_part_of_the_form_is_wrong(node, console, topic):
    node.create(topic, configs=COMPACTED)
    line = '{"key": "k", "value": "v"}\n'

    for what, form in [
        ("messages", {"key": "k", "value": "v", "is_null": "true", "value_format": "text"}),
        ("messages", {"key": "k", "value": "v", "value_format": "hex"}),
        ("messages", {"value": "without a key"}),
        ("copies", {"offset": 0}),
        ("lines", {"lines": "without a key"}),
        ("lines", {"lines": line + "{", "format": "json"}),
        ("lines", {"lines": line + '{"key": "k", "value": "v", "partition": 1}', "format": "json"}),
        ("lines", {"lines": line, "format": "json", "key_separator": ":"}),
    ]:
        assert console.refusal(f"/topics/{topic}/{what}", form)[0] == 400, form

    assert node.end_offset(topic) == 0


def test_redrive_gives_back_only_the_chosen_jobs_and_each_once(node, console, topic):
    node.create(topic, "abc")
    fail_jobs(node, topic, [(topic, offset) for offset in range(3)])
    path, second = f"/groups/{topic}/redrive", f"dlq.{topic}-0@1"

    console.change(path, letter=second)
    assert "given back already" in console.refusal(path, {"letter": second})[1]
    console.change(path)

    assert node.read(topic) == "abc" + "bac"


def test_two_redrives_at_once_give_each_job_back_once(node, console, topic):
    node.create(topic, "ab")
    fail_jobs(node, topic, [(topic, 0), (topic, 1)])
    first, second = (HTTPConnection(console.url.removeprefix("http://"), timeout=DEADLINE_S) for _ in range(2))
    headers = {"Accept": "application/json", "Content-Type": "application/x-www-form-urlencoded"}

    with closing(first), closing(second):
        for each in (first, second):
            each.request("POST", f"/groups/{topic}/redrive", headers=headers)
        errors = sorted(json.load(each.getresponse()).get("error", "") for each in (first, second))

    assert (errors[0], node.read(topic)) == ("", "abab")
    assert "given back already" in errors[1]


def test_redrive_reports_and_keeps_a_job_that_cannot_go_back(node, console, topic):
    node.create(topic, "a")
    node.create(unread := f"{topic}-unread", "x")
    fail_jobs(node, topic, [(unread, 0), (topic, 0)])

    for returned in (1, 0):
        assert f"given back: {returned}, refused: 1" in console.refusal(f"/groups/{topic}/redrive", {})[1]

    assert (node.read(topic), node.read(unread)) == ("aa", "x")


def duplicate(console, topic):
    """Returns the error of the copy, which is empty after a success."""
    path = console.change(f"/topics/{topic}/duplicate", to=f"{topic}-copy", messages="true")
    wait_until(lambda: not console.view(path)["copying"]["is_running"])
    return console.view(path)["copying"]["error"]


def test_duplicate_has_the_committed_records_in_their_partitions(node, console, orders):
    node.begin(orders, "x")
    node.abort(orders)
    node.write(orders, "e")
    node.begin(orders, "y")

    assert duplicate(console, orders) == ""
    assert [node.read(f"{orders}-copy", index) for index in (0, 1)] == ["abce", "d"]


def test_duplicate_is_incomplete_when_a_record_is_refused(console, orders):
    console.change(f"/topics/{orders}/settings", name="message.timestamp.before.max.ms", value=NOW_MS // 2)

    assert "refused the message" in duplicate(console, orders)
    assert "first change that setting of the source" in console.page(f"/topics/{orders}-copy")


def test_duplicate_that_has_ended_without_a_refusal_may_simply_be_repeated():
    progress = DuplicateProgress("orders", is_running=False, error="somebody stopped it")

    assert "somebody stopped it. Delete this topic, and copy it again." in str(progress_section("copy", progress))


def test_registry_needs_a_topic_that_keeps_its_schemas_and_has_no_other_writer(node, console):
    console.change("/schemas", subject="first", type="AVRO", schema='"int"')
    with pytest.raises(KafkaError):
        node.write("_schemas", "a")

    console.change("/topics/_schemas/settings", name="cleanup.policy", value="delete")
    _, reason = console.refusal("/schemas", {"subject": "second", "type": "AVRO", "schema": '"long"'})
    console.change("/topics/_schemas/settings", name="cleanup.policy", value="compact")

    assert "deletes old schemas" in reason


def test_records_of_a_topic_without_a_cleanup_policy_can_be_deleted(node, console, topic):
    node.create(topic, "abc", configs={"cleanup.policy": ""})

    node.delete_before(topic, 1)
    assert console.view(f"/topics/{topic}/deletion")["lost"] == [{"partition": 0, "first": 1, "before": 3}]
    assert run(["topics", "empty", topic, "--yes", "-b", node.bootstrap]) == 0

    assert node.start_offset(topic) == 3
