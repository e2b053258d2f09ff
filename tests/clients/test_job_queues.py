"""Jobs run once and do not vanish, with confluent-kafka's ShareConsumer and its default settings."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from support.processes.confluent import deliver, producer
from support.processes.share_consumers import ShareConsumers, configure_group
from support.share_groups.wire import Member
from support.waiting import wait_until

import millstream
from millstream.broker.client.share_groups import share_offsets
from millstream.broker.share_partitions.record_locks import ACCEPT
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.share_groups import ShareGroupDescribeRequest, ShareGroupDescribeResponse

GUIDE = Path(__file__).parents[2] / "docs" / "guides" / "queues.md"
DEADLINE_S = 60
HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def cluster() -> Iterator[millstream.Cluster]:
    with millstream.Cluster() as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def _bootstrap(cluster: millstream.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", cluster.bootstrap)


def work(cluster, topic, count, answer=AcknowledgeType.ACCEPT):
    """A worker answers `count` jobs, and stops. Its group has the name of the topic. Returns the jobs of each poll."""
    worker = ShareConsumer(
        {"bootstrap.servers": cluster.bootstrap, "group.id": topic, "share.acknowledgement.mode": "explicit"}
    )
    worker.subscribe([topic])
    polls, deadline = [], time.monotonic() + DEADLINE_S
    try:
        while sum(map(len, polls)) < count:
            assert time.monotonic() < deadline, polls
            messages = [each for each in worker.poll(0.2) if not each.error()]
            for message in messages:
                worker.acknowledge(message, answer)
            if messages:
                polls.append([each.value() for each in messages])
        worker.commit_sync()
    finally:
        worker.close()
    return polls


class AllDone(Exception):
    pass


def test_worker_of_the_guide_holds_one_job_at_a_time_and_retries(cluster: millstream.Cluster, tmp_path: Path) -> None:
    setup, program = re.findall(r"```(?:python|yaml)?\n(.*?)```", GUIDE.read_text(), re.DOTALL)[:2]
    (tmp_path / "queue.yaml").write_text(setup)
    assert run(["apply", str(tmp_path / "queue.yaml")]) == 0
    jobs = [b"photo %d" % number for number in range(10)]
    deliver(producer(cluster.bootstrap), "photos", [{"value": job, "partition": 0} for job in (b"broken", *jobs)])
    done, failed = [], []

    def make_thumbnail(value: bytes) -> None:
        if value == b"broken":
            failed.append(value)
            raise OSError
        done.append(value)
        if len(done) == 3:
            # This job takes long. Meanwhile, another worker gets the rest of the same batch.
            other = ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": "thumbnails"})
            other.subscribe(["photos"])
            while len(done) < len(jobs):
                done.extend(each.value() for each in other.poll(0.2))
            other.close()
            raise AllDone

    names = {"make_thumbnail": make_thumbnail}
    with pytest.raises(AllDone):
        exec(program.replace("127.0.0.1:9092", cluster.bootstrap), names)
    names["worker"].close()

    assert done == jobs
    assert len(failed) == 5
    letters = wait_until(lambda: cluster.records("dlq.photos"), "a dead letter is written")
    assert [letter.value for letter in letters] == [b"broken"]


@pytest.mark.exhaustive
def test_new_worker_gets_few_jobs_and_more_when_it_is_fast(cluster: millstream.Cluster) -> None:
    configure_group(cluster.bootstrap, "starting", share_auto_offset_reset="earliest")
    cluster.create_topic("starting")
    deliver(producer(cluster.bootstrap), "starting", [{"value": b"%d" % number} for number in range(150)])

    assert list(map(len, work(cluster, "starting", 150))) == [10, 20, 40, 80]


def test_limit_of_a_member_applies_to_all_its_partitions_together(cluster: millstream.Cluster) -> None:
    cluster.create_topic("limited", partitions=3)
    configure_group(cluster.bootstrap, "limited", share_auto_offset_reset="earliest", share_member_max_record_locks="4")
    jobs = [{"value": b"%d" % number, "partition": number % 3} for number in range(30)]
    deliver(producer(cluster.bootstrap), "limited", jobs)

    polls = work(cluster, "limited", len(jobs))

    assert max(map(len, polls)) == 4
    assert sorted(value for poll in polls for value in poll) == sorted(job["value"] for job in jobs)


@pytest.mark.exhaustive
def test_running_workers_all_get_jobs_of_one_partition_when_the_group_gets_a_limit(cluster):
    cluster.create_topic("skewed", partitions=3)
    configure_group(cluster.bootstrap, "skewed", share_auto_offset_reset="earliest")
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": "skewed", "share.acknowledgement.mode": "explicit"}
    workers = [ShareConsumer(settings) for _ in range(3)]

    def assigned():
        with connected(cluster.bootstrap) as client:
            request = ShareGroupDescribeRequest(group_ids=["skewed"])
            [group] = client.send_to_any(request, ShareGroupDescribeResponse).groups
        return [len(topic.partitions) for member in group.members for topic in member.assignment.topic_partitions]

    try:
        for worker in workers:
            worker.subscribe(["skewed"])
        wait_until(lambda: not any(worker.poll(0.05) for worker in workers) and assigned() == [1, 1, 1])

        configure_group(cluster.bootstrap, "skewed", share_member_max_record_locks="1")
        wait_until(lambda: assigned() == [3, 3, 3])
        deliver(producer(cluster.bootstrap), "skewed", [{"value": b"%d" % each, "partition": 0} for each in range(3)])

        held = [job.value() for worker in workers for job in wait_until(partial(worker.poll, 0.2))]
        assert sorted(held) == [b"0", b"1", b"2"]
    finally:
        for worker in workers:
            worker.close()


@pytest.mark.exhaustive
def test_fetch_of_a_member_at_its_limit_does_not_delay_its_acknowledgement(cluster: millstream.Cluster) -> None:
    cluster.produce("ahead", [b"a", b"b"])
    configure_group(cluster.bootstrap, "ahead", share_member_max_record_locks="1")
    assert run(["groups", "reset-offsets", "ahead", "--share", "-t", "ahead", "--to-earliest", "--execute"]) == 0
    with Member(cluster.bootstrap, "ahead", "m1", "ahead") as member:
        assert member.take(max_wait_ms=HOUR_MS) == [(0, 0, 1, 0)]

        assert member.take(max_wait_ms=HOUR_MS) == []

        assert member.acknowledge(0, 0, ACCEPT) is ErrorCode.NONE


def test_jobs_in_an_added_partition_are_delivered(cluster: millstream.Cluster) -> None:
    cluster.create_topic("growing", partitions=1)
    assert run(["groups", "reset-offsets", "growing", "--share", "-t", "growing", "--to-latest", "--execute"]) == 0
    assert run(["topics", "alter", "growing", "--partitions", "2"]) == 0
    deliver(producer(cluster.bootstrap), "growing", [{"value": b"%d" % each, "partition": each} for each in (0, 1)])

    assert sorted(value for poll in work(cluster, "growing", 2) for value in poll) == [b"0", b"1"]


def test_jobs_of_a_new_group_are_counted_before_one_is_finished(cluster: millstream.Cluster) -> None:
    cluster.produce("untouched", [b"a", b"b", b"c"])
    configure_group(cluster.bootstrap, "untouched", share_auto_offset_reset="earliest", share_delivery_pause="true")
    # In its own process: librdkafka's `close` can hang if the worker has only just joined.
    with ShareConsumers(cluster.bootstrap, "untouched", "untouched") as workers, connected(cluster.bootstrap) as client:
        workers.start("paused")
        # The lag is unknown if the node could not count the jobs within a second.
        lags = wait_until(
            lambda: [each.lag for each in share_offsets(client, "untouched").values() if each.lag is not None]
        )

    assert lags == [3]


@pytest.mark.exhaustive
def test_group_may_lock_jobs_for_an_hour_and_try_them_25_times(capsys: pytest.CaptureFixture[str]) -> None:
    alter = ["configs", "alter", "group", "patient", "--set"]

    assert run([*alter, f"share.record.lock.duration.ms={HOUR_MS}", "--set", "share.delivery.count.limit=25"]) == 0
    assert run([*alter, "share.delivery.count.limit=26"]) != 0
    assert "group.share.max.delivery.count.limit" in capsys.readouterr().err


@pytest.mark.exhaustive
@pytest.mark.parametrize("kind", ["large", "clock-ahead", "delayed", "delayed-by-group"])
def test_failed_job_comes_again_at_once_after_a_redrive(cluster: millstream.Cluster, kind: str) -> None:
    now_ms = time.time_ns() // 1_000_000
    job = {"key": b"user 7", "value": b"welcome", "headers": [("trace", b"1")]} | {
        "large": {"value": b"a line\n" * 100_000},
        "clock-ahead": {"timestamp": now_ms + HOUR_MS // 2},
        "delayed": {"timestamp": now_ms - 2 * HOUR_MS, "headers": [("deliver-after", b"1h")]},
        "delayed-by-group": {"timestamp": now_ms - 2 * HOUR_MS},
    }[kind]
    cluster.create_topic(kind, configs={"max.message.bytes": 100_000})
    cluster.create_topic(f"dlq.{kind}", configs={"errors.deadletterqueue.group.enable": "true"})
    configure_group(
        cluster.bootstrap,
        kind,
        share_auto_offset_reset="earliest",
        errors_deadletterqueue_topic_name=f"dlq.{kind}",
        share_delivery_delay_enable="true",
        share_delivery_delay_ms=str(HOUR_MS if kind == "delayed-by-group" else 0),
    )
    deliver(producer(cluster.bootstrap, compression_type="lz4"), kind, [job])
    work(cluster, kind, 1, AcknowledgeType.REJECT)
    wait_until(lambda: cluster.records(f"dlq.{kind}"), "the dead letter is written after the acknowledgement")

    assert run(["groups", "redrive", kind, "--execute"]) == 0

    assert work(cluster, kind, 1) == [[job["value"]]]
