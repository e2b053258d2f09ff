"""Following, searching, downloading and importing records in a real browser."""

from __future__ import annotations

import json
import re
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import Producer
from support.mirrors import connected
from support.processes.console_client import ConsoleClient, console_url
from support.toolchains.browser import Tab, UserTab
from support.waiting import wait_until

import millstream
from millstream.broker.client.reassignments import elect_leaders, reassign, running_moves
from millstream.broker.client.topics import add_partitions
from millstream.broker.extensions.console.messages.tail import BEHIND_MAX, NEWEST_SEARCHED

pytestmark = pytest.mark.toolchain

TIMEOUT_S = 60.0
FOLLOW, PAUSE = "Follow new messages", "Stop following"


@pytest.fixture(scope="module")
def tab():
    with closing(Tab()) as opened:
        yield opened


def write(cluster, topic, values, **fields):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "queue.buffering.max.messages": 10**6})
    for value in values:
        producer.produce(topic, str(value), **fields)
    assert producer.flush(TIMEOUT_S) == 0


def rows(tab):
    """The values and the marks of the list, from its top."""
    return tab.texts("#list :is(summary .value, .gap)")


def follow(tab, console, topic, query=""):
    tab.open(f"{console.url}/topics/{topic}?{query}")
    tab.click(FOLLOW)
    tab.see("Waiting for new messages.")


def test_following_shows_all_messages_of_new_partitions(cluster, console, tab, topic):
    cluster.create_topic(topic)
    follow(tab, console, topic)

    with connected(cluster.bootstrap) as client:
        add_partitions(client, topic, 4)
    for partition in range(4):
        write(cluster, topic, [f"new {partition}.{number}" for number in range(5)], partition=partition)

    for partition in range(4):
        tab.see(f"new {partition}.4")
    assert len([each for each in rows(tab) if each.startswith("new")]) == 20


def test_gaps_of_a_pause_keep_their_marks(cluster, console, tab, topic):
    cluster.create_topic(topic)
    write(cluster, topic, ["first"])
    tab.open(f"{console.url}/topics/{topic}")

    write(cluster, topic, range(1, 271))
    tab.click(FOLLOW)
    tab.see("Following.")
    tab.click(PAUSE)
    tab.see("Paused.")
    write(cluster, topic, ["deleted", "deleted", "kept"])
    console.change(f"/topics/{topic}/deletion", offsets='{"0": 273}', confirm=topic)
    tab.click(FOLLOW)
    tab.see("kept")
    tab.click(PAUSE)
    cluster.delete_topic(topic)
    cluster.create_topic(topic)
    write(cluster, topic, ["of the new topic"])
    tab.click(FOLLOW)
    tab.see("of the new topic")

    assert rows(tab) == [
        "of the new topic",
        "The topic was deleted and created again. The messages below are those of the former topic.",
        "kept",
        "Messages were deleted before they could be shown: 0:271 to 0:272 (2 offsets).",
        *map(str, range(270, 70, -1)),
        "There were too many messages to show them all: 0:1 to 0:70 (70 offsets).",
        "first",
    ]
    assert tab.run("findProblems(page)") == []


def test_file_of_the_page_gets_the_rows_that_following_adds(cluster, console, tab, topic):
    cluster.create_topic(topic)
    write(cluster, topic, ["first"])
    follow(tab, console, topic)
    write(cluster, topic, ["second"])
    tab.see("second")
    tab.click(PAUSE)
    write(cluster, topic, range(270))
    tab.click(FOLLOW)
    tab.see("too many messages")
    tab.click(PAUSE)
    write(cluster, topic, ["not shown"])

    link = tab.run("page.locator('#page-files a').first().getAttribute('href')")

    lines = console.page(link.removeprefix(console.url)).splitlines()
    assert [json.loads(line)["value"] for line in lines] == ["first", "second", *map(str, range(70, 270))]


def test_refusals_and_headings_of_the_message_pages_can_be_read(cluster, console, tab, topic, tmp_path):
    cluster.create_topic(topic)
    write(cluster, topic, ["first"])
    (tmp_path / "large.txt").write_text("line\n" * 300_000)
    tab.open(f"{console.url}/topics/{topic}/send")
    tab.click("Send many messages at once")
    tab.run("page.getByLabel('From a file').setInputFiles(%s)", str(tmp_path / "large.txt"))
    tab.see("For a file of more than 1 MB, use millstream produce", within="[role=alert]")
    assert tab.run("page.locator('[name=lines]').evaluate((field) => field.validity.valid)")

    follow(tab, console, topic)
    tab.run("page.locator('.columns').evaluate((row) => (row.style.fontSize = '24px'))")
    # The heading must end before the next one, so no part of it lies in the space between them.
    between_headings = """page.locator('.columns > span').nth(2).evaluate((heading) => {
        heading.scrollIntoView({block: 'center'});
        const { left, top, height } = heading.getBoundingClientRect();
        return document.elementFromPoint(left - 4, top + height / 2).className;
    })"""
    assert tab.run(between_headings.replace("\n", " ")) == "columns"
    tab.click(PAUSE)
    cluster.delete_topic(topic)
    tab.click(FOLLOW)
    tab.see(f"Not following: there is no topic {topic}")


def test_more_tabs_follow_than_a_browser_has_connections(cluster, console, tab, topic):
    def wait_for(shown, text):
        wait_until(lambda: text in (shown.evaluate("document.body.innerText") or ""), text)

    cluster.create_topic(topic)
    with ExitStack() as opened:
        tabs = []
        for _ in range(7):
            tabs.append(newest := opened.enter_context(closing(UserTab(tab, f"{console.url}/topics/{topic}"))))
            wait_for(newest, FOLLOW)
            newest.evaluate("document.getElementById('follow').click()")
            wait_for(newest, "Waiting for new messages.")
        write(cluster, topic, ["while hidden"])

        for each in tabs:
            each.show()
            wait_for(each, "while hidden")
            assert each.evaluate("document.querySelectorAll('#list > *').length") == 1


def test_more_visible_windows_follow_than_a_browser_has_connections(cluster, console, topic):
    cluster.create_topic(topic)
    with closing(Tab()) as browser:
        windows = [f"page.context().pages()[{number}]" for number in range(1, 8)]
        for window in windows:
            browser.run("page.context().newPage().then((opened) => opened.setDefaultTimeout(60_000))")
            browser.run(f"{window}.goto(%s).then(() => {{}})", f"{console.url}/topics/{topic}")
            browser.run(f"{window}.getByText(%s).click()", FOLLOW)
        write(cluster, topic, ["for all"])

        for window in windows:
            browser.run(f"{window}.locator('#list summary').getByText('for all').waitFor()")
            assert browser.run(f"{window}.locator('#list > *').count()") == 1


def test_compaction_during_a_pause_gets_a_mark(cluster, console, tab, topic):
    cluster.create_topic(topic, configs={"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0})
    tab.open(f"{console.url}/topics/{topic}")
    write(cluster, topic, ["replaced", "latest"], key="a")
    cluster.compact()

    tab.click(FOLLOW)

    tab.see("Compaction has removed some messages")
    assert rows(tab)[0] == "latest"
    assert console.page(f"/topics/{topic}/download").count("\n") == 1


def test_following_one_key_searches_a_whole_pause_or_marks_what_it_skips(cluster, console, tab, topic):
    cluster.create_topic(topic)
    tab.open(f"{console.url}/topics/{topic}?key=wanted")
    write(cluster, topic, ["the match"], key="wanted")
    write(cluster, topic, ["x" * 2000] * 8000, key="other")
    write(cluster, topic, ["the last one"], key="wanted")

    tab.click(FOLLOW)
    tab.see("the last one")
    assert rows(tab) == ["the last one", "the match"]

    tab.click(PAUSE)
    write(cluster, topic, ["skipped"], key="wanted")
    write(cluster, topic, range(BEHIND_MAX), key="other")
    tab.click(FOLLOW)
    tab.see(f"too many messages to search them all: 0:8002 to 0:{8002 + BEHIND_MAX - NEWEST_SEARCHED}")
    tab.open(console.url + tab.run("page.locator('.gap a').getAttribute('href')"))
    assert rows(tab) == ["skipped"]


def test_followed_messages_show_how_their_transactions_end(cluster, console, tab, topic):
    cluster.create_topic(topic)
    producers = {}

    def begin(value):
        producer = producers[value] = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": value})
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
        producer.produce(topic, value)
        assert producer.flush(TIMEOUT_S) == 0

    begin("cancelled")
    follow(tab, console, topic)
    begin("paid")
    tab.see("not committed yetpaid")

    producers["paid"].commit_transaction(TIMEOUT_S)
    producers["cancelled"].abort_transaction(TIMEOUT_S)

    tab.run("page.waitForSelector('[data-undecided]', { state: 'detached' })")
    assert rows(tab) == ["paid", "abortedcancelled"]


def test_relative_time_stays_in_the_form_and_can_be_shared_as_a_fixed_one(cluster, console, tab, topic):
    cluster.create_topic(topic)
    write(cluster, topic, ['{"status": "failed"}'], key="a", timestamp=int(time.time() - 3600) * 1000)
    for key in "ab":
        values = [json.dumps({"status": status, "n": n}) for n in range(30) for status in ("failed", "paid")]
        write(cluster, topic, values, key=key)
    tab.open(f"{console.url}/topics/{topic}")

    def shown():
        return [json.loads(each)["n"] for each in rows(tab)]

    for name, text in (("key", "a"), ("find", "status=failed"), ("time", "-5m")):
        tab.fill(f"#messages [name={name}]", text)
    tab.go("Show")
    tab.go("Search newer messages →")
    assert shown() == list(range(25, 30))
    tab.choose("[name=count]", "50")
    tab.go("Show")
    assert shown() == list(range(30))

    tab.go("Link with a fixed time")
    assert re.search(r"time=\d{4}-\d\d-\d\dT", tab.run("page.url()"))
    assert shown() == list(range(30))
    assert Path(tab.download("JSON lines")).read_text().count("\n") == 30

    tab.fill("#messages [name=find]", "status='failed'")
    tab.go("Show")
    tab.see("encloses a text")


def lead_from(cluster, topic, *replicas):
    """Let the first of these nodes lead partition 0."""
    with connected(cluster.bootstrap) as client:
        reassign(client, {(topic, 0): replicas})
        wait_until(lambda: not running_moves(client))
        elect_leaders(client, [(topic, 0)], unclean=False)
        wait_until(lambda: cluster.leader(topic) == replicas[0])


def test_leader_changes_during_following_and_during_an_import_lose_nothing(tab):
    with millstream.Cluster(nodes=3, settings={"admin.port": 0}) as cluster:
        console = ConsoleClient(console_url(cluster.directory / "node-1" / "node.log"))
        for topic in ("orders", "copy"):
            cluster.create_topic(topic, replication_factor=3)
        lead_from(cluster, "orders", 2, 1, 3)
        follow(tab, console, "orders")
        write(cluster, "orders", range(20))
        cluster.kill(2)
        write(cluster, "orders", range(20, 40))
        tab.see("0:39")
        assert rows(tab) == [str(number) for number in reversed(range(40))]

        cluster.start(2)
        cluster.wait_until_in_sync("copy")
        lead_from(cluster, "copy", 3, 1, 2)
        write(cluster, "orders", range(40, 4000))
        tab.open(f"{console.url}/topics/orders")
        file = tab.download("JSON lines")
        tab.open(f"{console.url}/topics/copy/send")
        tab.click("Send many messages at once")
        tab.run("page.getByLabel('From a file').setInputFiles(%s)", file)
        tab.run("page.waitForFunction(() => document.querySelector('[name=lines]').value)")
        # The import's first batch goes to a leader that hangs, and the next leader gets it again.
        cluster.pause(3)
        tab.click("Send all")

        tab.see("The lines are a download")
        tab.see(" messages to ", within=".fine[role=status]")
        copied, originals = [[(r.value, r.timestamp) for r in cluster.records(each)] for each in ("copy", "orders")]
        assert (len(copied), copied) == (4000, originals)


def test_search_download_and_following_say_that_the_registry_fails(tab):
    settings = {"admin.port": 0, "schema.registry.enable": "true", "schema.registry.port": 0}
    with millstream.Cluster(nodes=3, settings=settings) as cluster:
        console = ConsoleClient(console_url(cluster.directory / "node-1" / "node.log"))
        cluster.create_topic("orders", replication_factor=3)
        console.change("/schemas", subject="orders-value", schema='"long"')
        lead_from(cluster, "_schemas", 2)
        follow(tab, console, "orders", "find=987654")
        cluster.stop(2)
        console.change("/topics/orders/messages", value="00 00 00 00 01 8c c8 78", value_format="hex")

        tab.see("Some messages could not be read or searched: 0:0")
        tab.open(f"{console.url}/topics/orders?find=987654")
        tab.see("the schema registry does not answer")
        tab.see("Nothing was found, but some messages could not be read.")
        tab.open(f"{console.url}/topics/orders")
        tab.go("JSON lines")
        tab.see('For the bytes alone, choose "Hexadecimal"')
        assert console.page("/topics/orders/download?as=hex").count("\n") == 1

        cluster.start(2)
        cluster.wait_until_in_sync("_schemas")
        tab.open(f"{console.url}/topics/orders?find=987654")
        assert rows(tab) == ["987654"]
