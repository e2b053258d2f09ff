"""Mirrors in the console: how far they are, and their control."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest
from confluent_kafka import Producer
from support import waiting
from support.mirrors.on_threads import TopicMirror
from support.processes.console_client import CHANGED, ConsoleClient, console_url, text_of
from support.processes.ports import free_ports
from support.thread_node import ThreadNode

import millstream
from millstream.broker.client.mirrors import Event, MirrorStatus, PartitionStatus, Skipped, TopicStatus, Totals
from millstream.broker.extensions.console.mirror_pages import MirrorPlan, mirror_page, mirrors_page, plan_page
from millstream.broker.extensions.mirrors.commands import promotion
from millstream.broker.tools.cli.app import run


def test_thousands_of_partitions_are_on_several_pages() -> None:
    partitions = [PartitionStatus(number, "MIRRORING") for number in range(200)]
    topics = [TopicStatus("orders", "MIRRORING", partitions=partitions)]
    mirror = MirrorStatus("main", topics=topics, totals=Totals(partitions=10_000, states={"MIRRORING": 1}))

    page = mirror_page(mirror, skip=200)

    assert "Partitions 201 to 400 of 10,000." in page
    assert 'href="/mirrors/main?skip=0"' in page
    assert 'href="/mirrors/main?skip=400"' in page
    assert len(page.encode()) < 200_000


def test_pages_say_what_failed_and_what_the_copy_lacks() -> None:
    event = Event("lost", 0, 5, 9, "4 records <b>were deleted</b> at the source.")
    failed = PartitionStatus(0, "FAILED", reason="Two histories.", retry_in_ms=5000, lost_records=4, events=[event])
    behind = PartitionStatus(1, "MIRRORING", lag=1200, behind_ms=90_000, end_offset=10, source_end_offset=1210)
    mirror = MirrorStatus(
        "main",
        "kafka.example:9092",
        problem="No answer from kafka.example.",
        skipped=[Skipped("topic", "odd/name", "Its name is not valid here.")],
        topics=[TopicStatus("orders", "FAILED", partitions=[failed, behind])],
        totals=Totals(1, 2, {"FAILED": 1}, 1200, 90_000, 4),
    )

    listed, page = mirrors_page([mirror]), mirror_page(mirror)

    assert "source not reachable" in listed
    assert "1,200" in listed
    assert "Two histories. The next attempt is in 5 s." in page
    assert "&lt;b&gt;were deleted" in page
    assert "Its name is not valid here." in page


def test_page_of_a_site_shows_its_warning_and_offers_no_promotion() -> None:
    settings = {"mirror.direction": "out", "mirror.merge": "true"}
    mirror = MirrorStatus("north", "centre:9092", warning="two sites have the same name", settings=settings)

    page = mirror_page(mirror)

    assert "wo sites have the same name" in page
    assert ("Target" in page, "Source" in page, "promote" in page) == (True, False, False)
    assert "name used twice" in mirrors_page([mirror])


def test_totals_are_not_exact_while_a_partition_is_unknown() -> None:
    def shown(*partitions: tuple[int | None, int | None], stopped: int = 0) -> str:
        totals, of_node = Totals(partitions=len(partitions) + stopped, stopped_partitions=stopped), Totals()
        for lag, behind_ms in partitions:
            of_node.add(lag, behind_ms)
        totals.add_progress(of_node)
        return text_of(mirror_page(MirrorStatus("main", totals=totals)))

    assert "Lag unknown Behind unknown" in shown((0, 0), (None, None))
    assert "Lag 500 Behind unknown" in shown((0, 0), (500, None))
    assert "Lag at least 7 Behind at least 3 s" in shown((7, 3000), (None, None))
    assert "Lag 0 Behind 0 s" in shown((0, 0), stopped=2)


@pytest.fixture
def nodes(tmp_path):
    """A node with its console, and another node."""
    [port] = free_ports(1)
    with ThreadNode(tmp_path / "here", {"admin.port": str(port)}) as here, ThreadNode(tmp_path / "there") as there:
        yield here, ConsoleClient(f"http://127.0.0.1:{port}"), there


def test_paused_mirror_has_an_unknown_lag_and_its_previews_say_so(nodes) -> None:
    here, console, there = nodes
    there.create("orders", "ab")
    with TopicMirror(there, here, "orders") as mirror:
        mirror.follow()
        assert "Lag 0" in text_of(console.page("/mirrors/main"))
        mirror.pause("orders")
        waiting.wait_until(lambda: "Lag unknown" in text_of(console.page("/mirrors/main")))
        there.write("orders", "cde")

        failover = console.preview("/mirrors/main/change?action=failover")
        promotion = console.preview("/mirrors/main/change?action=promote")

    assert "the number of missing records from offset 2 on is unknown" in failover.text
    assert "Promote is not possible now orders-0: 3 records are not copied yet" in promotion.text
    assert "Copying ends" not in promotion.text


def test_preview_of_a_promotion_notices_a_producer_and_the_page_confirms_the_promotion(nodes, monkeypatch) -> None:
    monkeypatch.setattr(promotion, "QUIET_S", 3.0)  # a busy machine must not look like a stopped producer
    here, console, there = nodes
    there.create("orders", "ab")
    with TopicMirror(there, here, "orders") as mirror:
        mirror.follow()
        with ThreadPoolExecutor(1) as pool:
            preview = pool.submit(console.preview, "/mirrors/main/change?action=promote")
            while not wait([preview], timeout=0.2).done:  # so rarely that the copy has no lag
                there.write("orders", "c")
        assert "Promote is not possible now" in preview.result().text

        mirror.stop("failover", "orders")
        there.stop()

        page = waiting.wait_until(lambda: "is complete" in (text := text_of(console.page("/mirrors/main"))) and text)
        assert ("Lag none" in page, "Resume" in page) == (True, False)
        assert "nothing to resume" in console.refusal("/mirrors/main", {"action": "resume"})[1]


def test_promoted_mirror_does_not_need_its_source() -> None:
    mirror = MirrorStatus("main", "old:9092", problem="no answer", totals=Totals(1, 1, {"STOPPED": 1}))
    assert "old:9092 promoted 1 none none" in text_of(mirrors_page([mirror]))


def test_first_copy_is_behind_since_its_beginning(nodes) -> None:
    here, _, there = nodes
    there.create("orders", "abcdefgh")
    with TopicMirror(there, here, "orders") as mirror:
        mirror.begin(fetch_max_bytes="1", mirror_replication_throttled_rate="1")
        partition = waiting.wait_until(lambda: next((it for it in mirror.partitions("orders") if it.lag), None))
        assert (partition.behind_ms is not None, partition.state) == (True, "MIRRORING")


def test_centre_lists_its_sites_and_a_site_shows_its_failed_partition(nodes) -> None:
    here, console, there = nodes
    there.create("readings", "a")
    assert not run(
        ["mirrors", "create", "north", "--to", here.bootstrap, "--merge", "-t", "readings", "-b", there.bootstrap]
    )
    waiting.wait_until(lambda: any(each["sent_ms"] for each in console.view("/mirrors")["sites"]))
    assert "north ok 20" in text_of(console.page("/mirrors"))

    there.create("large", configs={"max.message.bytes": "50"})
    here.create("large", "a")
    back = ["mirrors", "create", "back", "--to", there.bootstrap, "--merge", "--topics", "large", "-b", here.bootstrap]
    assert not run(back)
    waiting.wait_until(lambda: f"back {there.bootstrap} failed" in text_of(console.page("/mirrors")))
    assert not run(["mirrors", "delete", "back", "-b", here.bootstrap])


@pytest.mark.parametrize("action", ["promote", "failover", "recover"])
def test_change_that_is_final_needs_the_name_of_the_mirror(action: str) -> None:
    page = plan_page(MirrorPlan("main", action, ".*", ["orders"], [], [], 0))

    assert 'name="confirm"' in page
    assert 'name="confirm"' not in plan_page(MirrorPlan("main", "pause", ".*", ["orders"], [], [], 0))


@pytest.mark.exhaustive
def test_mirror_is_shown_paused_and_resumed(tmp_path: Path) -> None:
    settings = {"admin.port": 0}
    with millstream.Cluster() as source, millstream.Cluster(settings=settings) as target:
        console = ConsoleClient(console_url(Path(target.directory) / "node-1" / "node.log"))
        assert console.view("/mirrors")["mirrors"] == []
        source.create_topic("orders", partitions=1)
        producer = Producer({"bootstrap.servers": source.bootstrap})
        producer.produce("orders", "first")
        assert producer.flush(60) == 0
        create = ["mirrors", "create", "main", "-b", target.bootstrap, "--from", source.bootstrap, "--topics", "orders"]
        assert run(create) == 0

        def state() -> tuple[str, int]:
            [mirror] = console.view("/mirrors/main")["mirrors"]
            [partition] = mirror["topics"][0]["partitions"]
            return partition["state"], partition.get("end_offset", -1)

        while state() != ("MIRRORING", 1):
            waiting.pause()
        assert "orders" in console.page("/mirrors/main")
        plan = console.view("/mirrors/main/change?action=pause")
        assert (plan["refusals"], plan["concerned"]) == ([], ["orders"])
        console.change("/mirrors/main", action="pause")
        while state()[0] != "PAUSED":
            waiting.pause()
        console.change("/mirrors/main", action="resume", topics="orders")
        while state()[0] != "MIRRORING":
            waiting.pause()
        assert "action must be one of" in console.refusal("/mirrors/main", {"action": "x"})[1]
        for action in ("promote", "failover", "recover"):
            assert "type its name: main" in console.refusal("/mirrors/main", {"action": action})[1]
        assert console.refusal("/mirrors/missing")[0] == 404
        assert "Copying ends" in console.submit("/mirrors/main", action="failover", confirm="main").text
        assert console.preview("/mirrors/main/change?action=failover").confirm(confirm="main") == CHANGED


def test_page_says_when_it_leaves_out_some_of_what_was_not_copied() -> None:
    skipped = [Skipped("topic", f"topic-{number}", "It exists here.") for number in range(201)]

    assert "The first 200 of 201." in mirror_page(MirrorStatus("main", skipped=skipped, totals=Totals()))
