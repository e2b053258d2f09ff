"""Kills the workers of a job queue and the nodes of its cluster, and checks that every job has one result.

    scripts/soak queues                    for ten minutes
    scripts/soak queues --minutes 2 --seed 7

Some jobs are delayed, and some fail. In the end, each job is finished, waits until it is due, or is a dead letter. None
was delivered early, and none was finished twice. A failure ends the run with exit code 1. The directory of the cluster
is then kept.
"""

from __future__ import annotations

import argparse
import random
import subprocess
import sys
import threading
import time
from collections import Counter, defaultdict
from pathlib import Path

from confluent_kafka import Producer
from support.processes.share_consumers import configure_group

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.share_groups import describe_queue

WORKER = Path(__file__).parents[2] / "tests" / "support" / "processes" / "job_worker.py"
TOPIC, GROUP, QUEUE = "jobs", "workers", "dlq.jobs"
PARTITIONS, WORKERS = 3, 3
JOBS_PER_SECOND = 20
DELAYS_MS = (0, 0, 0, 1_000, 5_000, 20_000)
# These still wait at the end.
LATER_MS = 24 * 3600 * 1000
LATER_SHARE = 0.03
# The mean pauses between two kills.
WORKER_KILL_S, NODE_KILL_S = 7, 20
END_TIMEOUT_S = 180
SETTINGS = {"group.share.min.record.lock.duration.ms": 1000, "min.insync.replicas": 2}
GROUP_SETTINGS = {
    "share.auto.offset.reset": "earliest",
    "share.record.lock.duration.ms": "5000",
    "share.delivery.count.limit": "10",
    "share.delivery.delay.enable": "true",
    "share.release.backoff.mode": "exponential",
    "share.release.backoff.ms": "500",
    "errors.deadletterqueue.topic.name": QUEUE,
    "errors.deadletterqueue.copy.record.enable": "true",
}


class Workers:
    """`results` has the lines of all workers, by job."""

    def __init__(self, bootstrap: str) -> None:
        self._command = [sys.executable, str(WORKER), bootstrap, GROUP, TOPIC]
        self._running: list[tuple[subprocess.Popen[str], threading.Thread]] = []
        self.results: defaultdict[str, Counter[str]] = defaultdict(Counter)

    def start(self) -> None:
        worker = subprocess.Popen(self._command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        reader = threading.Thread(target=self._read, args=(worker,), daemon=True)
        reader.start()
        self._running.append((worker, reader))

    def _read(self, worker: subprocess.Popen[str]) -> None:
        assert worker.stdout is not None
        for line in worker.stdout:
            result, job = line.rstrip("\n").split(" ", 1)
            self.results[job][result] += 1

    def kill(self) -> None:
        worker, reader = self._running.pop(0)
        worker.kill()
        worker.wait()
        reader.join()

    def kill_all(self) -> None:
        while self._running:
            self.kill()


def run(cluster: millstream.Cluster, workers: Workers, rng: random.Random, seconds: float) -> None:
    cluster.create_topic(TOPIC, partitions=PARTITIONS)
    cluster.create_topic(QUEUE, configs={"errors.deadletterqueue.group.enable": "true"})
    configure_group(
        cluster.bootstrap, GROUP, **{name.replace(".", "_"): value for name, value in GROUP_SETTINGS.items()}
    )
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "linger.ms": 50})
    for _ in range(WORKERS):
        workers.start()
    written: list[str] = []
    began = time.monotonic()
    next_worker, next_node, kills = began + WORKER_KILL_S, began + NODE_KILL_S, Counter[str]()
    while time.monotonic() < began + seconds:
        for _ in range(JOBS_PER_SECOND):
            delay_ms = LATER_MS if rng.random() < LATER_SHARE else rng.choice(DELAYS_MS)
            due_ms = time.time_ns() // 1_000_000 + delay_ms
            job = f"{len(written)} {due_ms}"
            producer.produce(TOPIC, job, headers={"deliver-at": str(due_ms)} if delay_ms else None)
            written.append(job)
        producer.poll(0)
        time.sleep(1)
        if time.monotonic() > next_worker:
            workers.kill()
            workers.start()
            kills["workers"] += 1
            next_worker = time.monotonic() + rng.expovariate(1 / WORKER_KILL_S)
        if time.monotonic() > next_node:
            node = rng.choice(cluster.nodes)
            cluster.kill(node)
            producer.poll(rng.uniform(0, 3))
            cluster.start(node)
            for topic in (TOPIC, QUEUE, "__share_group_state"):
                cluster.wait_until_in_sync(topic)
            kills["nodes"] += 1
            next_node = time.monotonic() + rng.expovariate(1 / NODE_KILL_S)
    assert producer.flush(60) == 0, "all jobs are written"
    print(f"{len(written)} jobs, {kills['workers']} workers and {kills['nodes']} nodes killed", flush=True)
    check(cluster, workers, written)


def check(cluster: millstream.Cluster, workers: Workers, written: list[str]) -> None:
    now_ms = time.time_ns() // 1_000_000
    later = {job for job in written if int(job.split()[1]) > now_ms + LATER_MS // 2}
    wait_for_workers(cluster, len(later))
    workers.kill_all()
    dead = Counter((record.value or b"").decode() for record in cluster.records(QUEUE))
    for job in written:
        results = workers.results[job]
        if job in later:
            assert not results and not dead[job], f"job {job} of tomorrow has a result: {dict(results)}"
            continue
        assert results["tried"] or dead[job], f"job {job} is lost"
        assert not results["early"], f"job {job} was delivered early"
        finished = results["accept"] + results["reject"]
        assert finished <= 1, f"job {job} was finished {finished} times: {dict(results)}"
        assert not (results["accept"] and dead[job]), f"job {job} was accepted, and is a dead letter"
        assert dead[job] or not results["reject"], f"job {job} was rejected, but is no dead letter"
    accepted = sum(results["accept"] for results in workers.results.values())
    print(
        f"{accepted} jobs accepted, {len(written) - len(later) - len(dead) - accepted} accepted by a worker that was "
        f"killed, {len(dead)} dead letters and {sum(dead.values()) - len(dead)} copies of them, {len(later)} wait",
        flush=True,
    )


def wait_for_workers(cluster: millstream.Cluster, later_count: int) -> None:
    """Until only the jobs of tomorrow are unfinished."""
    client = Client(Bootstrap(parse_addresses(cluster.bootstrap), END_TIMEOUT_S))
    deadline = time.monotonic() + END_TIMEOUT_S
    while True:
        queue = describe_queue(client, GROUP).partitions.values()
        if sum(each.lag or 0 for each in queue) == later_count == sum(each.delayed for each in queue):
            client.close()
            return
        assert time.monotonic() < deadline, f"only {later_count} jobs wait in the end, but the queue is {list(queue)}"
        time.sleep(0.5)  # polls other processes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--seed", type=int, default=0, help="of the kills and delays (not fully deterministic)")
    arguments = parser.parse_args()
    with millstream.Cluster(nodes=3, settings=SETTINGS) as cluster:
        workers = Workers(cluster.bootstrap)
        print(f"three nodes in {cluster.directory}", flush=True)
        try:
            run(cluster, workers, random.Random(arguments.seed), arguments.minutes * 60)
        finally:
            workers.kill_all()


if __name__ == "__main__":
    main()
