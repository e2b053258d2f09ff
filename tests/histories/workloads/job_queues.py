"""A queue with delayed, failing and deleted jobs, whose workers are slow, absent or killed. See job_sum.py.

The sum is checked three times after the faults: with slow workers, without workers, and when a last one has finished.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import sys
from collections.abc import AsyncIterator
from random import Random
from typing import ClassVar

from confluent_kafka import Producer
from support.toolchains.installs import SOURCES

from histories.actors import fork, together
from histories.cluster import Broker, Shape
from histories.history import Anomaly
from histories.job_sum import Ledger, Shown, sum_anomalies
from histories.plan import Feature
from histories.run import ADMIN_ERRORS, Stuck
from millstream.broker.client.configs import Alterations, alter_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.client.records import delete_records
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.client.topics import create_topic
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.config_numbers import ResourceType

GROUP, TOPIC, LETTERS = "job-workers", "jobs", "dlq.jobs"
# Records are deleted only in the second one, so the bounds of the first one are close.
PARTITIONS = [(TOPIC, 0), (TOPIC, 1)]
WORKERS = 2
LOCK_S = 3
CONFIGS = {
    "share.delivery.delay.enable": "true",
    "share.record.lock.duration.ms": str(LOCK_S * 1000),
    "errors.deadletterqueue.topic.name": LETTERS,
}
# The values of jobs, and their header deliver-after.
KINDS = {"plain": None, "failing": None, "soon": "2s", "far ahead": "1d", "unreadable": "tomorrow"}
WEIGHTS = (10, 2, 4, 2, 1)
LOST = re.compile(rf"share group {GROUP} in {TOPIC}-(\d+) has lost (?:up to )?(\d+) ")


class JobQueues(Feature):
    share = 0.3
    settings: ClassVar = {"group.share.min.record.lock.duration.ms": "1000"}

    @staticmethod
    def fits(shape: Shape, broker: Broker) -> bool:
        return not broker.kafka_version

    async def prepare(self) -> None:
        run = self.run
        self._ledgers = [Ledger() for _ in PARTITIONS]
        configs = CONFIGS | {"share.member.max.record.locks": self.random.choice(["0", "5"])}

        def create(client) -> None:
            for name, own in {TOPIC: {}, LETTERS: {"errors.deadletterqueue.group.enable": "true"}}.items():
                try:
                    create_topic(client, name, partitions=2, replication_factor=run.cluster.replicas, configs=own)
                except KafkaError as error:
                    if error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:  # by an earlier attempt
                        raise
            alter_configs(client, ResourceType.GROUP, GROUP, Alterations(configs), validate_only=False)
            set_start_offsets(client, GROUP, dict.fromkeys(PARTITIONS, 0))

        await run.until_none("queue is not created", lambda: run.cluster.administer(create))
        # It bypasses the proxy. Other workloads test producers.
        direct = ",".join(f"127.0.0.1:{node.port}" for node in run.cluster.members)
        self._producer = Producer({"bootstrap.servers": direct, "enable.idempotence": True, "log_level": 0})

    async def work(self) -> None:
        workers = [self._come_and_go(fork(self.random)) for _ in range(WORKERS)]
        await together([self._keep_producing(fork(self.random)), *workers])

    async def finish(self) -> None:
        random = self.random
        ran_before = sum(len(each.ran) for each in self._ledgers)

        async def idle() -> object:
            return sum(len(each.ran) for each in self._ledgers) == ran_before and "a new worker runs no job"

        await self._produce(random, 50)
        async with self._worker(random, slow_s=2 * LOCK_S):
            await self.run.until_none("job stalls", idle)
            await self._check("with a slow worker", is_drained=False)
        await self._produce(random, 50)
        await self.run.until_none("records are not deleted", lambda: self._delete(random))
        await self._check("without workers", is_drained=False)
        async with self._worker(random, slow_s=0):
            await self._check("at the end", is_drained=True)

    # --- producers and workers ---------------------------------------------------------------------------------

    async def _keep_producing(self, random: Random) -> None:
        while await self.run.goes_on_after(random.uniform(0, 1)):
            await self._produce(random, random.randint(1, 10))
            if random.random() < 0.05:
                with contextlib.suppress(*ADMIN_ERRORS):
                    await self._delete(random)

    async def _produce(self, random: Random, count: int) -> None:
        results = []
        for kind in random.choices(list(KINDS), WEIGHTS, k=count):
            self._producer.produce(
                TOPIC,
                kind,
                key="job",
                partition=random.randrange(len(PARTITIONS)),
                headers={"deliver-after": KINDS[kind]} if KINDS[kind] else {},
                on_delivery=lambda error, message: results.append((error, message)),
            )
        while len(results) < count:
            await asyncio.to_thread(self._producer.flush, 1)
        for error, message in results:
            if error is not None:
                raise Stuck("no writes", f"a job was not written: {error}")
            ledger = self._ledgers[message.partition()]
            # If a batch times out and the next one succeeds, librdkafka reports the first without an offset.
            # Reports keep their order, and this is the only producer of the topic.
            offset = len(ledger.produced) if message.offset() is None else message.offset()
            ledger.produced.add(offset)
            if message.value() == b"far ahead":
                ledger.far_ahead.add(offset)

    async def _delete(self, random: Random) -> object:
        """Like retention, it does not ask whether the jobs are finished. Returns what was refused."""
        offset = max(0, len(self._ledgers[1].produced) - random.randint(0, 20))
        with self.run.event(f"deletion of jobs before {offset}"):
            _, refused = await self.run.cluster.administer(lambda client: delete_records(client, {(TOPIC, 1): offset}))
        return refused

    async def _come_and_go(self, random: Random) -> None:
        while self.run.is_active:
            async with self._worker(random, slow_s=random.choice([0, 2 * LOCK_S])):
                await self.run.goes_on_after(random.uniform(5, 20))
            await self.run.goes_on_after(random.uniform(0, 10))

    @contextlib.asynccontextmanager
    async def _worker(self, random: Random, *, slow_s: int) -> AsyncIterator[None]:
        """It is killed at the end of the block."""
        run = self.run
        arguments = map(str, (run.cluster.bootstrap, GROUP, TOPIC, random.getrandbits(32), slow_s))
        with (run.directory / "job-workers.log").open("ab") as log:
            process = await asyncio.create_subprocess_exec(
                sys.executable,
                SOURCES / "python" / "job_worker.py",
                *arguments,
                stdout=asyncio.subprocess.PIPE,
                stderr=log,
            )
        reading = asyncio.create_task(self._read_results(process.stdout))
        try:
            with run.event(f"worker whose slow jobs take {slow_s} s"):
                yield
            if process.returncode is not None:
                run.anomalies.append(Anomaly("worker ended", f"see {log.name}"))
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await reading
            await process.wait()

    async def _read_results(self, lines: asyncio.StreamReader) -> None:
        while (line := await lines.readline()).endswith(b"\n"):
            result, partition, offset = line.split()
            ledger = self._ledgers[int(partition)]
            (ledger.ran if result == b"ran" else ledger.finished).add(int(offset))

    # --- the sum -----------------------------------------------------------------------------------------------

    async def _check(self, when: str, *, is_drained: bool) -> None:
        """The parts are not read at the same moment, and some jobs become due. So the sum has time to settle."""

        async def anomalies() -> list[Anomaly]:
            shown = await self.run.cluster.administer(self._observe)
            found[:] = [
                Anomaly(each.kind, f"{TOPIC}-{index} {when}: {each.detail}")
                for index, ledger in enumerate(self._ledgers)
                for each in sum_anomalies(ledger, shown[index], is_drained=is_drained)
            ]
            return found

        found: list[Anomaly] = []
        try:
            await self.run.until_none("jobs are not shown", anomalies)
        except Stuck as stuck:
            raise Stuck(*(found or [stuck.anomaly])[0]) from None
        counts = [
            {name: len(value) if isinstance(value, set) else value for name, value in vars(ledger).items()}
            for ledger in self._ledgers
        ]
        with self.run.event(f"sum of jobs {when}: {counts}"):
            pass

    def _observe(self, client) -> list[Shown]:
        """Also adds the dead letters, deletions and warnings to the ledgers."""
        queues = [(LETTERS, index) for index in range(2)]
        for _, letters in consume(client, Progress(first_offsets(client, queues), end_offsets(client, queues))):
            for headers in (dict(letter.headers) for letter in letters):
                ledger = self._ledgers[int(headers["__dlq.errors.partition"])]
                ledger.dead_letters.add(int(headers["__dlq.errors.offset"]))
        logs = "".join(node.log_path.read_text(errors="replace") for node in self.run.cluster.members)
        starts, offsets, shown = first_offsets(client, PARTITIONS), share_offsets(client, GROUP), []
        for partition, ledger in zip(PARTITIONS, self._ledgers, strict=True):
            ledger.log_start = starts[partition]
            ledger.reported_lost = sum(int(count) for index, count in LOST.findall(logs) if int(index) == partition[1])
            each = offsets[partition]
            shown.append(Shown((each.lag or 0) - each.delayed - each.in_work, each.delayed, each.in_work))
        return shown
