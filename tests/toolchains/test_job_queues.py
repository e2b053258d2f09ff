"""Three workers run jobs of mixed length with the set-up of the guide to queues, and each job runs once.

The clients keep their defaults. Without the group's limit, they would get more jobs than they can run before their
locks expire.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from support.processes.confluent import deliver, producer
from support.processes.share_consumers import configure_group
from support.toolchains.client_process import Client
from support.waiting import wait_until

import millstream
from millstream.broker.client.share_groups import share_offsets
from millstream.broker.tools.cli.options import connected

pytestmark = pytest.mark.toolchain

JOBS, WORKERS = 1000, 3
# The shortest that a group may choose. A third of the jobs together take longer.
LOCK_MS = 15_000
# How many jobs take how many ms.
LENGTHS = {0: 300, 10: 300, 100: 385, 1000: 14, 4000: 1}
# Workers give up when no job has run for so long.
STALL_S = 60
# Only a failing test reaches this.
ALL_JOBS_S = 600


@pytest.fixture(scope="module")
def bootstrap() -> Iterator[str]:
    with millstream.Cluster(settings={"num.partitions": 3}) as cluster:
        yield cluster.bootstrap


@pytest.fixture
def jobs(bootstrap: str, topic: str) -> list[str]:
    """Each is a number and a duration in ms. The group has the name of the topic."""
    lengths = list(Counter(LENGTHS).elements())
    Random(1).shuffle(lengths)
    jobs = [f"{number} {ms}" for number, ms in enumerate(lengths)]
    records = [{"key": job.encode(), "value": job.encode(), "headers": [("trace", b"1")]} for job in jobs]
    deliver(producer(bootstrap), topic, records)
    configure_group(
        bootstrap,
        topic,
        share_auto_offset_reset="earliest",
        share_member_max_record_locks="1",
        share_record_lock_duration_ms=str(LOCK_MS),
    )
    return jobs


def assert_each_ran_once(bootstrap: str, group: str, jobs: list[str], by_worker: list[list[str]]) -> None:
    assert Counter(job for ran in by_worker for job in ran) == dict.fromkeys(jobs, 1)
    assert len(jobs) == JOBS
    assert [bool(ran) for ran in by_worker] == [True] * WORKERS
    # Nothing is left that a later worker would run again.
    with connected(bootstrap) as client:
        # A client may close before its last acknowledgement is stored.
        wait_until(lambda: {each.lag for each in share_offsets(client, group).values()} == {0})
        assert not any(each.expired_locks for each in share_offsets(client, group).values())


@pytest.mark.parametrize("client", ["java", "franz-go"], indirect=True)
def test_each_job_runs_once(client: Client, topic: str, jobs: list[str]) -> None:
    by_worker = client.ask("work", topic=topic, group=topic, count=JOBS, workers=WORKERS, response_timeout_s=ALL_JOBS_S)

    assert_each_ran_once(client.bootstrap, topic, jobs, by_worker)


def test_each_job_runs_once_with_confluent_kafka(bootstrap: str, topic: str, jobs: list[str]) -> None:
    done: dict[str, float] = {"": time.monotonic()}

    def work(_: int) -> list[str]:
        settings = {"bootstrap.servers": bootstrap, "group.id": topic, "share.acknowledgement.mode": "explicit"}
        worker, ran = ShareConsumer(settings), []
        worker.subscribe([topic])
        while len(done) <= JOBS and time.monotonic() < max(list(done.values())) + STALL_S:
            for message in worker.poll(0.2):
                assert not message.error()
                job = message.value().decode()
                time.sleep(int(job.split()[1]) / 1000)  # the job's work
                ran.append(job)
                done[job] = time.monotonic()
                worker.acknowledge(message, AcknowledgeType.ACCEPT)
        worker.close()
        return ran

    with ThreadPoolExecutor(WORKERS) as threads:
        by_worker = list(threads.map(work, range(WORKERS)))

    assert_each_ran_once(bootstrap, topic, jobs, by_worker)
