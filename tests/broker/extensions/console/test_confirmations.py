"""A page shows what a change loses before it is made, and a confirmation counts only for what it showed."""

import json
import re
from contextlib import closing
from urllib.request import Request, urlopen

import pytest
from support.failed_jobs import fail_jobs
from support.processes.connect_worker import ConnectWorker
from support.processes.console_client import CHANGED, ConsoleClient, text_of
from support.processes.ports import free_ports
from support.thread_node import NOW_MS, ThreadNode

from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.share_groups import set_start_offsets

DAY_MS = 86_400_000


@pytest.fixture(scope="module")
def worker():
    with closing(ConnectWorker()) as running:
        yield running


@pytest.fixture(scope="module")
def node(tmp_path_factory, worker):
    ports = dict(zip(("admin.port", "schema.registry.port"), map(str, free_ports(2)), strict=True))
    settings = {**ports, "schema.registry.enable": "true", "connect.url": worker.url, "log.retention.hours": "240"}
    with ThreadNode(
        tmp_path_factory.mktemp("node"), settings | {"log.retention.check.interval.ms": str(DAY_MS)}
    ) as running:
        yield running


@pytest.fixture
def console(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


def aged(node, topic, **configs):
    """A topic with three records from 30 days ago, two from 3 days ago, and a new one."""
    node.create(topic, configs={name.replace("_", "."): value for name, value in configs.items()})
    for letters, days in (("abc", 30), ("de", 3), ("f", 0)):
        node.write(topic, letters, timestamp=NOW_MS - days * DAY_MS)


def own_settings(node, topic):
    return dict(node.services.metadata.image.topic_configs(topic))


@pytest.mark.parametrize(
    ("before", "name", "value", "loss"),
    [
        (
            {"retention_ms": "-1"},
            "retention.ms",
            "2d",
            r"older than 2 days .* loses 3 of its 6 offsets now.* next 3 go in 48 h",
        ),
        ({"retention_ms": "-1"}, "retention.ms", None, r"older than 10 days .* loses 3 of its 6 offsets"),
        ({"cleanup_policy": "compact"}, "cleanup.policy", None, r"older than 10 days .* loses 3 of its 6 offsets"),
        ({"cleanup_policy": "compact"}, "cleanup.policy", "compact,delete", "loses 3 of its 6 offsets"),
        ({}, "cleanup.policy", "compact", "Only the newest message of each key stays"),
        ({}, "retention.bytes", "140", "more than 140 B.* loses 3 of its 6 offsets"),
        ({"cleanup_policy": "compact"}, "delete.retention.ms", "1", "Tombstones are removed sooner"),
        ({}, "unclean.leader.election.enable", "true", "not in sync can become leader"),
        ({"min_insync_replicas": "2"}, "min.insync.replicas", "1", "fewer copies"),
    ],
)
def test_setting_that_loses_records_is_changed_after_its_effect(node, console, topic, before, name, value, loss):
    aged(node, topic, **before)
    present = own_settings(node, topic)

    shown = console.submit(f"/topics/{topic}/settings", name=name, **({"value": value} if value else {}))

    assert re.search(loss, shown.text), shown.text
    assert own_settings(node, topic) == present
    assert shown.confirm() == CHANGED
    assert own_settings(node, topic) != present


@pytest.mark.parametrize(
    ("before", "name", "value"),
    [
        ({}, "retention.ms", "30d"),
        ({}, "retention.ms", "-1"),
        ({"cleanup_policy": "compact"}, "retention.ms", "1"),
        ({}, "delete.retention.ms", "1"),
        ({}, "compression.type", "zstd"),
    ],
)
def test_setting_without_a_loss_is_changed_at_once_and_only_once(node, console, topic, before, name, value):
    aged(node, topic, **before)
    path = f"/topics/{topic}/settings"

    assert console.submit(path, name=name, value=value) == CHANGED
    assert "nothing has changed" in console.submit(path, name=name, value=value)


def test_empty_field_removes_no_setting_and_no_quota(node, console, topic):
    node.create(topic, configs={"retention.ms": "-1"})

    for path, form in [
        (f"/topics/{topic}/settings", {"name": "retention.ms"}),
        ("/nodes/1/settings", {"name": "log.retention.ms", "for": "all"}),
        ("/access/quotas", {"user": "eve", "quota": "producer_byte_rate"}),
    ]:
        assert "leave out the field value" in console.refusal(path, {**form, "value": " "})[1]

    assert own_settings(node, topic) == {"retention.ms": "-1"}


def test_setting_of_nodes_shows_the_loss_of_the_topics_that_inherit_it(tmp_path):
    with ThreadNode(tmp_path, {"admin.port": str(free_ports(1)[0]), "log.retention.hours": "240"}) as node:
        console, path = ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}"), "/nodes/1/settings"
        for_all = {"name": "log.retention.ms", "for": "all"}
        assert console.submit(path, **for_all, value="-1") == CHANGED
        aged(node, "inheriting")
        aged(node, "own", retention_ms="-1")

        typo, removal = console.submit(path, **for_all, value="7"), console.submit(path, **for_all)

        assert re.search(r"than 7 ms .* own: inheriting\. inheriting loses 6 of", typo.text)
        assert re.search("than 10 days .* loses 3 of its 6 offsets", removal.text)
        assert "nothing has changed" in console.submit(path, name="log.retention.ms", **{"for": "node"})
        assert "no longer connect" in console.submit(path, name="max.connections", value="1").text
        assert node.services.config.log_retention_ms == -1
        defaults = {each["name"]: each["default"] for each in console.view("/nodes/1")["settings"]}
        assert (defaults["log.retention.ms"], defaults["log.retention.hours"]) == (None, "168")


def test_program_needs_no_second_step(node, console, topic):
    aged(node, topic, retention_ms="-1")

    console.change(f"/topics/{topic}/settings", name="retention.ms")

    assert own_settings(node, topic) == {}


def test_confirmation_is_a_page_for_a_browser_without_scripts(node, console, topic):
    node.create(topic, "ab")

    page = console._send(f"/topics/{topic}/delete", {"shown": ""}, {"Accept": "text/html"})

    assert f"<title>Delete the topic {topic}" in page
    assert node.read(topic) == "ab"


def test_deletion_of_a_topic_shows_its_records_and_groups(node, console, topic):
    node.create(topic, "abc")
    commit_offsets(node.client, f"{topic}-readers", {(topic, 0): 1})

    shown = console.submit(f"/topics/{topic}/delete")

    assert f"Offsets in its 1 partition: 3. Offsets that {topic}-readers has not finished: 2." in shown.text
    assert shown.confirm(confirm=topic) == CHANGED
    assert console.refusal(f"/topics/{topic}")[0] == 404


def test_confirmation_does_not_count_for_another_topic_with_the_name_or_for_a_new_group(node, console, topic):
    node.create(topic, "a")
    shown = console.submit(f"/topics/{topic}/delete")
    console.change(f"/topics/{topic}/delete", confirm=topic)
    node.create(topic, "b")

    again = shown.confirm(confirm=topic)
    commit_offsets(node.client, topic, {(topic, 0): 1})

    assert "become another one" in again.text
    assert "These groups lose" in again.confirm(confirm=topic).text
    assert node.read(topic) == "b"


def test_busy_topic_can_be_deleted(node, console, topic):
    node.create(topic, "a")
    shown = console.submit(f"/topics/{topic}/delete")
    node.write(topic, "b" * 20)

    assert shown.confirm(confirm=topic) == CHANGED


def test_deletion_of_records_keeps_those_that_came_after_its_preview(node, console, topic):
    node.create(topic, "ab")
    shown = console.preview(f"/topics/{topic}/deletion")
    node.write(topic, "cde")

    assert shown.confirm(confirm=topic) == CHANGED
    assert node.read(topic) == "cde"
    assert "nothing has changed" in shown.confirm(confirm=topic)


def test_markers_of_transactions_are_not_called_messages(node, console, topic):
    node.create(topic)
    for letter in "ab":
        node.commit(topic, node.begin(topic, letter))
    commit_offsets(node.client, topic, {(topic, 0): 0})

    for path in (f"/topics/{topic}/deletion", f"/groups/{topic}/reset?to=latest"):
        assert re.findall(r"\b4 (\w+)", console.preview(path).text)[0] == "offsets"
    assert "Offsets 4" in text_of(console.page(f"/topics/{topic}"))


def test_more_partitions_need_a_confirmation(node, console, topic):
    node.create(topic, "a", configs={"cleanup.policy": "compact"})

    shown = console.submit(f"/topics/{topic}/partitions", partitions=2)

    assert "the earlier value of such a key stays" in shown.text
    assert node.client.partitions(topic) == [0]
    assert shown.confirm(confirm=topic) == CHANGED


def test_stale_preview_of_a_reset_is_shown_again(node, console, topic):
    node.create(topic, "a")
    commit_offsets(node.client, topic, {(topic, 0): 1})
    shown = console.preview(f"/groups/{topic}/reset?to=latest")
    assert "nothing has changed" in shown.confirm()
    node.write(topic, "bc")
    commit_offsets(node.client, topic, {(topic, 0): 3})

    again = shown.confirm()

    assert "reads the messages of 2 offsets again" in again.text
    assert committed_offsets(node.client, topic) == {(topic, 0): 3}
    assert again.confirm() == CHANGED


def test_reset_counts_what_a_partition_without_an_offset_skips(node, console, topic):
    node.create(topic, "a", partitions=2)
    node.write(topic, "bcd", partition=1)
    commit_offsets(node.client, topic, {(topic, 0): 1})

    shown = console.preview(f"/groups/{topic}/reset?to=latest")
    node.write(topic, "e", partition=1)

    assert "skips the messages of 3 offsets" in shown.text
    assert shown.confirm() == CHANGED
    assert committed_offsets(node.client, topic) == {(topic, 0): 1, (topic, 1): 3}


def test_deletion_of_offsets_shows_what_is_not_finished(node, console, topic):
    node.create(topic, "abc")
    commit_offsets(node.client, topic, {(topic, 0): 1})
    set_start_offsets(node.client, queue := f"{topic}-jobs", {(topic, 0): 0})

    assert "has not read: 2." in console.submit(f"/groups/{topic}/forget", topic=topic).text
    assert "has not read: 2." in console.submit(f"/groups/{topic}/delete").text
    assert committed_offsets(node.client, topic) == {(topic, 0): 1}
    shown = console.submit(f"/groups/{queue}/delete")
    assert "Unfinished jobs, counted in offsets: 3." in shown.text
    assert shown.confirm(confirm=queue) == CHANGED


def test_redrive_shows_how_many_jobs_go_to_whom(node, console, topic):
    node.create(topic, "abc")
    commit_offsets(node.client, f"{topic}-audit", {(topic, 0): 3})
    fail_jobs(node, topic, [(topic, 0)])
    shown = console.submit(f"/groups/{topic}/redrive")
    fail_jobs(node, topic, [(topic, 1), (topic, 2)])

    assert f"get them again: {topic}-audit. Jobs that are sent at once: 1." in shown.text
    assert node.read(topic) == "abc"
    assert shown.confirm() == CHANGED
    assert node.read(topic) == "abca"
    assert console.submit(f"/groups/{topic}/redrive").confirm() == CHANGED
    assert node.read(topic) == "abcabc"


def test_progress_of_redrives_is_a_part_of_its_queue(node, console, topic):
    node.create(topic, "ab")
    fail_jobs(node, topic, [(topic, 0), (topic, 1)])
    assert console.submit(f"/groups/{topic}/redrive", letter=f"dlq.{topic}-0@0") == CHANGED
    commit_offsets(node.client, f"{topic}-other-redrive", {(topic, 0): 0})
    progress = f"{topic}-redrive"

    queues = {each["group"]: each["redrive_of"] for each in console.view(f"/groups?filter={topic}")["groups"]}

    assert queues == {topic: None, progress: topic, f"{topic}-other-redrive": None}
    assert f"{progress} Part of the queue {topic}" in text_of(console.page(f"/groups?filter={topic}"))
    assert console.view(f"/topics/dlq.{topic}/groups")["groups"] == []
    assert "a redrive repeats them" in console.submit(f"/groups/{progress}/delete").text


def test_queue_counts_all_failed_jobs_and_invents_no_value(node, console, topic):
    node.create(topic, "a")
    fail_jobs(node, topic, [(topic, 0)] * 72, with_copies=False)

    text = text_of(console.page(f"/groups/{topic}/queue"))

    assert "Failed 72 " in text
    assert "has no copy" in text
    assert "null" not in text


def test_pause_of_a_paused_queue_is_no_change(node, console, topic):
    node.create(topic)
    set_start_offsets(node.client, topic, {(topic, 0): 0})

    answers = [console.submit(f"/groups/{topic}/pause", paused="true") for _ in range(2)]

    assert [each.partition(":")[0] for each in answers] == [CHANGED, "nothing has changed"]


def test_subject_gets_no_twin_and_is_deleted_after_its_versions_were_shown(console, topic):
    schema = {"subject": topic, "type": "AVRO", "schema": '"int"'}
    assert console.submit("/schemas", **schema) == CHANGED
    assert "nothing has changed" in console.submit("/schemas", **schema)
    assert "nothing has changed" in console.submit(f"/schemas/{topic}/compatibility", level="BACKWARD")
    assert "ends with a space" in console.refusal("/schemas", {**schema, "subject": f"{topic} "})[1]
    shown = console.submit(f"/schemas/{topic}/delete")
    console.change("/schemas", **{**schema, "schema": '"long"'})

    again = shown.confirm(confirm=topic)

    assert "It loses 2 versions: 1, 2." in again.text
    assert again.confirm(confirm=topic) == CHANGED


def test_subject_that_has_a_space_already_gets_new_versions(node, console):
    versions = f"http://127.0.0.1:{node.settings['schema.registry.port']}/subjects/spaced%20/versions"
    urlopen(Request(versions, json.dumps({"schema": '"int"'}).encode(), {"Content-Type": "application/json"})).close()

    assert console.change("/schemas", subject="spaced ", schema='"long"') == "/schemas/spaced%20"
    assert '"spaced "' in text_of(console.page("/schemas"))


def test_connector_shows_what_it_loses(worker, console, topic):
    worker.add(topic, "STOPPED", file="a", topics="orders")
    path = f"/connect/{worker.address}/{topic}"
    fewer = {"action": "settings", "settings": "connector.class=org.example.FileSink\nfile=b"}

    assert "These settings are removed: topics." in console.submit(path, **fewer).text
    assert "loses its offsets" in console.submit(path, action="forget").text
    assert "loses its 4 settings" in console.submit(path, action="delete").text
    assert "nothing has changed" in console.submit(path, action="stop")
    assert not [each for each in worker.requests if topic in each]


def test_null_in_the_settings_of_a_connector_stays_null(worker, console, topic):
    worker.add(topic, "RUNNING", file="a", limit=None)
    path = f"/connect/{worker.address}/{topic}"
    [text] = re.findall("(?s)<textarea[^>]*>(.*?)</textarea>", console.page(path))

    edited = json.dumps(json.loads(text_of(text)) | {"file": "b"})

    assert console.submit(path, action="settings", settings=edited) == CHANGED
    assert {"file": "b", "limit": None}.items() <= worker.connectors[topic]["info"]["config"].items()


def test_quota_accepts_the_number_that_its_table_prints(console, topic):
    quota = {"user": topic, "quota": "producer_byte_rate"}
    for text in ("1,048,576", "10,737,418,240"):
        assert console.submit("/access/quotas", **quota, value=text) == CHANGED
        assert f" {text} " in text_of(console.page("/access"))

    assert "nothing has changed" in console.submit("/access/quotas", **quota, value="10737418240")
    assert console.refusal("/access/quotas", {**quota, "value": "1,5"})[0] == 400
    assert console.submit("/access/quotas", **quota) == CHANGED


def test_new_topic_gets_a_retention_with_a_unit(node, console, topic):
    for form in ({"retention": "7"}, {"retention": "7d", "settings": "retention.ms=1"}):
        assert console.refusal("/topics", {"name": topic, **form})[0] == 400

    console.change("/topics", name=topic, retention="2d")

    assert own_settings(node, topic) == {"retention.ms": str(2 * DAY_MS)}
