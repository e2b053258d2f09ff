"""Queues over the wire, and their commands: delays, pauses, and where a group begins."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.log import records_of
from support.processes.share_consumers import configure_group
from support.share_groups.wire import Leader, Member, values_of
from support.waiting import pause

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.tools.cli.app import run
from millstream.protocol.errors import ErrorCode
from millstream.protocol.records import Record, build_batch

pytestmark = pytest.mark.slow

ACCEPT, RENEW = 1, 4
HOUR_MS = 3_600_000
MAX_WAIT_MS = 10_000


@pytest.fixture(scope="module")
def cluster() -> Iterator[millstream.Cluster]:
    with millstream.Cluster() as cluster:
        yield cluster


class Jobs:
    """A topic, and a group of the same name that delays jobs and reads from the beginning."""

    def __init__(self, cluster: millstream.Cluster, topic: str) -> None:
        self.topic = topic
        cluster.create_topic(topic)
        self.leader = Leader(cluster.bootstrap, topic, topic)
        while self.leader.initialize(0) is not ErrorCode.NONE:
            pause()  # The coordinator does not know the topic yet.
        assert run(["groups", "reset-offsets", topic, "--share", "-t", topic, "--to-earliest", "--execute"]) == 0
        configure_group(cluster.bootstrap, topic, share_delivery_delay_enable="true")
        self.member = Member(cluster.bootstrap, topic, "m1", topic)

    def write(self, *jobs: tuple[bytes, int | None]) -> int:
        """Each job has a value and a delay. Returns the time of the write."""
        now_ms = time.time_ns() // 1_000_000
        records = [
            Record(place, now_ms, None, value, [] if delay is None else [("deliver-at", b"%d" % (now_ms + delay))])
            for place, (value, delay) in enumerate(jobs)
        ]
        assert self.leader.produce(self.topic, build_batch(records)).error_code == ErrorCode.NONE
        return now_ms

    def take(self, max_wait_ms: int = MAX_WAIT_MS) -> list[bytes]:
        """Waits for a job, and accepts it."""
        response = self.member.share_fetch(max_wait_ms=max_wait_ms)
        for topic in response.responses:
            for data in topic.partitions:
                for each in data.acquired_records:
                    self.member.acknowledge(each.first_offset, each.last_offset, 1)
        return values_of(response)


@pytest.fixture(autouse=True)
def _bootstrap(cluster: millstream.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", cluster.bootstrap)


@pytest.mark.exhaustive
def test_long_poll_ends_when_the_delayed_job_is_due(cluster: millstream.Cluster) -> None:
    jobs = Jobs(cluster, "images")
    jobs.write((b"next hour", HOUR_MS), (b"now", None))
    assert jobs.take() == [b"now"]

    due_ms = jobs.write((b"soon", 1000)) + 1000

    assert jobs.take(max_wait_ms=HOUR_MS // 2) == [b"soon"]
    assert time.time_ns() // 1_000_000 >= due_ms
    stored = [each.value for each in records_of(jobs.leader.fetch("images", 0).records or b"")]
    assert stored == [b"next hour", b"now", b"soon"]


@pytest.mark.exhaustive
def test_jobs_for_later_do_not_stop_a_job_for_now_and_survive_a_restart(
    cluster: millstream.Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    jobs = Jobs(cluster, "mails")
    for _ in range(10):
        jobs.write(*[(b"later", HOUR_MS)] * 1000)
    jobs.write((b"soon", HOUR_MS // 6), (b"now", None))

    assert jobs.take() == [b"now"]
    capsys.readouterr()
    assert run(["groups", "describe", "mails"]) == 0
    assert "mails-0: 10001 records are delayed, the next one until " in capsys.readouterr().out

    cluster.kill()
    cluster.start()
    jobs.member = Member(cluster.bootstrap, "mails", "m2", "mails")
    assert jobs.take(max_wait_ms=100) == []
    cluster.pass_queue_time(600)
    assert jobs.take() == [b"soon"]


def test_paused_group_gets_nothing_until_it_is_resumed(
    cluster: millstream.Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    jobs = Jobs(cluster, "reports")
    jobs.write((b"job", None))

    assert run(["groups", "pause", "reports"]) == 0

    assert jobs.member.take(max_wait_ms=100) == []
    capsys.readouterr()
    assert run(["groups", "describe", "reports", "--json"]) == 0
    [described] = json.loads(capsys.readouterr().out)
    assert described["paused"] is True
    assert run(["groups", "resume", "reports"]) == 0
    assert jobs.take() == [b"job"]


def test_only_share_groups_can_be_paused(cluster: millstream.Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["groups", "pause", "unknown"]) != 0

    assert "there is no share group unknown" in capsys.readouterr().err


def test_tests_can_let_time_pass_for_locks_pauses_and_delays(cluster: millstream.Cluster) -> None:
    jobs = Jobs(cluster, "tested")
    configure_group(cluster.bootstrap, "tested", share_release_backoff_mode="fixed", share_release_backoff_ms="30000")
    jobs.write((b"later", HOUR_MS))
    assert jobs.member.take(max_wait_ms=100) == []

    cluster.pass_queue_time(3600)
    assert jobs.member.take(max_wait_ms=MAX_WAIT_MS) == [(0, 0, 1, 0)]
    cluster.pass_queue_time(30)
    assert jobs.member.take(max_wait_ms=100) == [], "a released record waits"
    cluster.pass_queue_time(40)
    assert jobs.member.take(max_wait_ms=MAX_WAIT_MS) == [(0, 0, 2, 0)]

    jobs.write((b"much later", HOUR_MS))
    assert jobs.member.take(max_wait_ms=100) == [], "time has passed only for older records"


def test_record_is_delivered_once_when_its_lock_is_renewed(cluster: millstream.Cluster) -> None:
    jobs = Jobs(cluster, "renewed")
    jobs.write((b"slow", None))
    assert jobs.member.take(max_wait_ms=MAX_WAIT_MS) == [(0, 0, 1, 0)]

    cluster.pass_queue_time(25)
    assert jobs.member.acknowledge(0, 0, RENEW, is_renewal=True) is ErrorCode.NONE
    cluster.pass_queue_time(25)

    other = Member(cluster.bootstrap, "renewed", "m2", "renewed")
    assert other.take(max_wait_ms=100) == []
    assert jobs.member.acknowledge(0, 0, ACCEPT) is ErrorCode.NONE


def test_share_group_begins_where_a_consumer_group_stands(
    cluster: millstream.Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    jobs = Jobs(cluster, "moved")
    jobs.write(*((b"%d" % number, None) for number in range(6)))
    reset = ["groups", "reset-offsets"]
    assert run([*reset, "old", "-t", "moved", "--to-offset", "3", "--execute"]) == 0

    assert run([*reset, "queue", "--share", "--from-group", "old", "--execute"]) == 0
    capsys.readouterr()
    assert run([*reset, "old", "--all-topics", "--to-current", "--export"]) == 0
    file = tmp_path / "offsets.csv"
    file.write_text(capsys.readouterr().out)
    assert run([*reset, "other", "--share", "--from-file", str(file), "--execute"]) == 0

    for group in ("queue", "other"):
        assert Member(cluster.bootstrap, "moved", "m1", group).take(max_wait_ms=MAX_WAIT_MS) == [(3, 5, 1, 0)]


def test_progress_of_a_redrive_is_not_deleted_with_all_groups(
    cluster: millstream.Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    Jobs(cluster, "letters")
    connected = Client(Bootstrap(parse_addresses(cluster.bootstrap), 30.0))
    for group, metadata in (("letters-redrive", '{"redrive": true}'), ("billing", "")):
        commit_offsets(connected, group, {("letters", 0): 0}, metadata=metadata)
    connected.close()

    assert run(["groups", "delete", "--all-groups"]) == 0

    assert "letters-redrive has the progress" in capsys.readouterr().err
    assert run(["groups", "list", "--names"]) == 0
    names = capsys.readouterr().out.split()
    assert "letters-redrive" in names
    assert "billing" not in names


def test_member_gets_fewer_jobs_after_its_locks_expired_and_more_when_it_is_fast(cluster: millstream.Cluster) -> None:
    jobs = Jobs(cluster, "slow")
    configure_group(cluster.bootstrap, "slow", share_delivery_delay_enable="false")
    jobs.write(*[(b"job", None)] * 40)
    member = jobs.member
    assert member.take(max_wait_ms=MAX_WAIT_MS) == [(0, 39, 1, ErrorCode.NONE)]

    cluster.pass_queue_time(60)

    assert member.take(max_wait_ms=MAX_WAIT_MS) == [(0, 9, 2, ErrorCode.NONE)]
    assert member.take() == []
    assert member.acknowledge(0, 9, ACCEPT) is ErrorCode.NONE
    assert member.take() == [(10, 29, 2, ErrorCode.NONE)]


@pytest.mark.exhaustive
def test_settings_refuse_renewals_and_further_sessions(monkeypatch: pytest.MonkeyPatch) -> None:
    with millstream.Cluster(settings={"group.share.max.share.sessions": 1, "group.share.max.size": 1}) as limited:
        monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", limited.bootstrap)
        jobs = Jobs(limited, "slow")
        configure_group(limited.bootstrap, "slow", share_renew_acknowledge_enable="false")
        jobs.write((b"slow", None))
        assert jobs.member.take(max_wait_ms=MAX_WAIT_MS)

        assert jobs.member.acknowledge(0, 0, RENEW, is_renewal=True) is ErrorCode.INVALID_RECORD_STATE
        with Member(limited.bootstrap, "slow", "m2", "slow") as other:
            assert other.share_fetch().error_code == ErrorCode.SHARE_SESSION_LIMIT_REACHED
