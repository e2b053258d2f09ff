"""Dead letters of share groups on three nodes, some of which are killed."""

from __future__ import annotations

import json
import re
import time
import urllib.request
from collections.abc import Iterator

import pytest
from support.log import records_of
from support.processes.confluent import deliver, producer
from support.processes.raw_client import RawClient
from support.processes.share_consumers import configure_group
from support.share_groups.wire import Member
from support.waiting import wait_until

import millstream
from millstream.broker.tools.cli.app import run
from millstream.protocol.errors import ErrorCode

pytestmark = pytest.mark.exhaustive

ACCEPT, REJECT = 1, 3
JOBS = 600
DEADLINE_S = 60.0


@pytest.fixture(scope="module")
def cluster() -> Iterator[millstream.Cluster]:
    with millstream.Cluster(nodes=3, settings={"admin.port": 0, "default.replication.factor": 3}) as cluster:
        yield cluster


def address(cluster: millstream.Cluster, node: int) -> str:
    return cluster.bootstrap.split(",")[node - 1]


def metric(cluster: millstream.Cluster, node: int, name: str) -> float:
    log = (cluster.directory / f"node-{node}" / "node.log").read_text()
    [*_, address] = re.findall(r"health and metrics are at (http://\S+)", log)
    with urllib.request.urlopen(f"{address}/metrics", timeout=DEADLINE_S) as response:
        lines = response.read().decode().splitlines()
    return next(float(line.removeprefix(name)) for line in lines if line.startswith(name))


def configure(cluster: millstream.Cluster, topic: str) -> None:
    """The group has the name of the topic, and reads it from the beginning."""
    run(
        [
            "groups",
            "reset-offsets",
            "-b",
            cluster.bootstrap,
            topic,
            "--share",
            "-t",
            topic,
            "--to-earliest",
            "--execute",
        ]
    )
    configure_group(
        address(cluster, cluster.leader(topic)),  # this node must know the settings before a job is rejected
        topic,
        errors_deadletterqueue_topic_name=f"dlq.{topic}",
        errors_deadletterqueue_copy_record_enable="true",
    )


def create_queue(cluster: millstream.Cluster, topic: str) -> None:
    """Returns when all nodes know the topic."""
    cluster.create_topic(f"dlq.{topic}", replication_factor=1, configs={"errors.deadletterqueue.group.enable": "true"})


def letters(cluster: millstream.Cluster, topic: str) -> list[int]:
    """The offsets of the jobs in the dead letter queue."""
    offsets: list[int] = []
    with RawClient(address(cluster, cluster.leader(f"dlq.{topic}"))) as client:
        position = 0
        while records := records_of(client.fetch(f"dlq.{topic}", position).records or b""):
            offsets += [int(dict(each.headers)["__dlq.errors.offset"] or b"") for each in records]
            position = records[-1].offset + 1
    return offsets


def test_every_job_is_accepted_or_a_dead_letter_when_leaders_are_killed(
    cluster: millstream.Cluster, topic: str
) -> None:
    cluster.create_topic(topic, replication_factor=1)
    create_queue(cluster, topic)
    deliver(producer(cluster.bootstrap), topic, ({"value": b"%d" % number} for number in range(JOBS)))
    configure(cluster, topic)
    accepted: set[int] = set()
    rejected: set[int] = set()
    repeated: list[int] = []
    kills = [JOBS // 3, 2 * JOBS // 3]
    deadline = time.monotonic() + DEADLINE_S
    members = 0
    while len(accepted | rejected) < JOBS or set(letters(cluster, topic)) < rejected:
        assert time.monotonic() < deadline, f"{len(accepted)} accepted, {len(rejected)} rejected"
        leader = cluster.leader(topic)
        members += 1
        try:
            with Member(address(cluster, leader), topic, f"m{members}", topic) as member:
                for first, last, _, code in member.take(max_records=50, is_strict=True, max_wait_ms=500):
                    assert code == ErrorCode.NONE
                    repeated += [offset for offset in range(first, last + 1) if offset in accepted | rejected]
                    types = [REJECT if offset % 2 else ACCEPT for offset in range(first, last + 1)]
                    if member.acknowledge(first, last, *types) is ErrorCode.NONE:
                        for offset, kind in zip(range(first, last + 1), types, strict=True):
                            (rejected if kind == REJECT else accepted).add(offset)
                if kills and len(accepted | rejected) >= kills[0]:
                    kills.pop(0)
                    cluster.kill(leader)  # while it writes the dead letters of the last jobs
                    cluster.start(leader)
        except (OSError, EOFError):
            continue

    assert repeated == []
    assert set(letters(cluster, topic)) == {offset for offset in range(JOBS) if offset % 2}


def test_operator_learns_why_dead_letters_are_not_written(
    cluster: millstream.Cluster, topic: str, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster.create_topic(topic, replication_factor=1)
    deliver(producer(cluster.bootstrap), topic, [{"value": b"job"}])
    configure(cluster, topic)
    leader = cluster.leader(topic)
    with Member(address(cluster, leader), topic, "m1", topic) as member:
        while not member.take(max_wait_ms=500):
            pass
        assert member.acknowledge(0, 0, REJECT) is ErrorCode.NONE
    capsys.readouterr()

    for node in (1, 2, 3):
        assert run(["groups", "describe", "-b", address(cluster, node), topic]) == 0
        assert f"1 dead letter is not written yet: topic dlq.{topic} does not exist" in capsys.readouterr().out
    labels = f'{{group="{topic}",topic="{topic}",partition="0",problem="topic dlq.{topic} does not exist"}}'
    assert metric(cluster, leader, f"millstream_dead_letters_waiting{labels}") == 1

    create_queue(cluster, topic)

    def is_nothing_waiting() -> bool:
        run(["groups", "describe", "-b", cluster.bootstrap, topic, "--json"])
        [described] = json.loads(capsys.readouterr().out)
        return bool(described["offsets"][0]["waiting_dead_letters"] == 0)

    wait_until(lambda: letters(cluster, topic) == [0], "the dead letter is written")
    wait_until(is_nothing_waiting, "the dead letter no longer counts as waiting")
    written = f'kafka_server_sharegroupmetrics_deadletterqueuerecordcount_count{{group="{topic}"}}'
    assert metric(cluster, leader, written) == 1
