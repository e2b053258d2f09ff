"""Clients begin at Apache Kafka, move to the cluster with a mirror, and a second mirror sends their records back.

Kafka has quotas for the mirrors, a small limit for batches, and a slow line. The copies have Kafka's offsets, so both
halves are one history, and all checks apply to it.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Iterator

from histories import ending
from histories.actors import fork, records_for, together, transact, transactional, write
from histories.cluster import Broker, Cluster, Shape
from histories.groups import Group
from histories.history import Anomaly, FinalLog, Outcome
from histories.log_model import LogModel
from histories.plan import Feature
from histories.proxy import Disturbance, SlowLine
from histories.run import Run
from histories.session import Draft

KAFKA = Broker(kafka_version="4.4.0")
KAFKA_SETTINGS = {"message.max.bytes": "40000", "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000"}
# Other features change these, and `mirrors verify` fails if Kafka has other values.
VERIFIED_SETTINGS = ("group.share.min.record.lock.duration.ms",)
CLIENT_ID = "millstream-mirror"
QUOTAS = ("producer_byte_rate=6000", "consumer_byte_rate=6000")
# `verify` reads everything again, which would take minutes.
LAST_QUOTAS = ("producer_byte_rate=60000", "consumer_byte_rate=60000")
# Committed on each side at once, however busy the computer is. It is more than a quota allows in its window of 11 s.
BURST_BYTES = 120_000
BURST_RECORD_BYTES = 3000
LINE_BYTES_PER_S = (8_000, 16_000, 32_000)
DELAY_S_MAX = 0.05
LOG, TABLE = "moved", "moved-table"
QUEUE = "share-movers"
OF_MIRRORS = ("--topics", "moved.*", "--set=mirror.failed.retry.max.backoff.ms=2000")


class Migration(Feature):
    share = 0.25
    _old: Run | None = None

    @staticmethod
    def fits(shape: Shape, broker: Broker) -> bool:
        """Not with backups: a restored cluster does not go on with its mirrors."""
        return shape.nodes > 1 and not broker.kafka_version

    async def prepare(self) -> None:
        run, random = self.run, self.random
        ours = run.cluster.members[0].settings
        settings = KAFKA_SETTINGS | {name: ours[name] for name in VERIFIED_SETTINGS if name in ours}
        kafka = Cluster(run.directory / "kafka", KAFKA, Shape(1), settings)
        self._old = old = Run(run.directory, kafka, run.clients, pause_s=0.3)
        old.history, old.now = run.history, run.now
        kafka.begin()
        await ending.wait_until_in_sync(old)
        await old.create_topic(LOG, random)
        await old.create_topic(TABLE, random, is_compacted=True)
        # A mirror that is away for longer misses tombstones. The end of the run waits until they have expired.
        await self._succeed(old, "configs", "alter", "topic", TABLE, "--set=delete.retention.ms=60000")
        queue = ("--set=share.auto.offset.reset=earliest", "--set=share.isolation.level=read_committed")
        await self._succeed(old, "configs", "alter", "group", QUEUE, *queue)
        await self._succeed(old, "quotas", "set", *QUOTAS, "--client", CLIENT_ID)
        kafka.proxy.disturb = lambda *_: Disturbance(random.uniform(0, DELAY_S_MAX))
        kafka.proxy.line = SlowLine(CLIENT_ID, random.choice(LINE_BYTES_PER_S))
        self._groups = [
            Group.chosen(old, random, "movers", LOG),
            Group(old, QUEUE, LOG, [client for client in run.clients if client.name != "librdkafka"], ["share"]),
        ]
        await self._succeed(run, "mirrors", "create", "main", "--from", kafka.bootstrap, *OF_MIRRORS)

    async def work(self) -> None:
        run, old = self.run, self._old
        await together([self._use(old), self._stop_clients_of(old)])
        with run.event("promote"):
            await self._succeed(run, "mirrors", "promote", "main", "--wait", "5")
        run.topics |= old.topics
        run.complete_topics |= old.topics.keys()
        for group in self._groups:
            group.run = run
        await together([self._use(run), self._write_burst(run), self._create_way_back()])

    async def finish(self) -> None:
        run, old = self.run, self._old
        await ending.wait_for_transactions(run)
        await ending.append_to(run, run.partitions(LOG, TABLE))
        await together(group.catch_up(fork(self.random)) for group in self._groups)
        await self._succeed(run, "mirrors", "sync", "back")
        await self._succeed(old, "quotas", "set", *LAST_QUOTAS, "--client", CLIENT_ID)
        old.cluster.proxy.line = None

        async def differences() -> object:
            for command in (("sync", "back"), ("verify", "back"), ("verify", "main")):
                if failure := await self._failure(run, "mirrors", *command):
                    return failure
            return None

        await run.until_none("mirror differs", differences)
        await self._succeed(run, "mirrors", "delete", "back")
        # Kafka has other offsets for what was sent back, so this is no part of the history.
        self._reading = Run(run.directory, old.cluster, run.clients, pause_s=0)
        self._reading.topics = {LOG: old.topics[LOG]}
        await ending.read_all(self._reading, self.random)
        old.cluster.close()

    def check(self, model: LogModel) -> Iterator[Anomaly]:
        for there in self._reading.history.of(FinalLog):
            here = next(log for log in model.final_logs if log.partition == there.partition)
            ours, theirs = (
                [(each.id, each.value) for each in log.records if each.key != "end"] for log in (here, there)
            )
            if ours != theirs:
                only = sorted({id for id, _ in set(ours) ^ set(theirs)})
                yield Anomaly("mirror differs", f"{there.partition} has {len(theirs)} of {len(ours)} records: {only}")

    async def close(self) -> None:
        if self._old is not None:
            self._old.cluster.close()

    async def _use(self, run: Run) -> None:
        random = self.random
        producers = [act(run, fork(random), random.choice(run.clients), [LOG, TABLE]) for act in (write, transact)]
        await together([*producers, *(group.consume(fork(random)) for group in self._groups)])

    async def _write_burst(self, run: Run) -> None:
        """Not compressed, in transactions. Each third one is aborted."""
        random, drafts = fork(self.random), records_for(run, LOG, TABLE)
        id, commits, committed_bytes = f"burst-{random.getrandbits(32)}", itertools.cycle([False, True, True]), 0
        while committed_bytes < BURST_BYTES:
            async with transactional(run, random.choice(run.clients), id) as session:
                while committed_bytes < BURST_BYTES:
                    await session.begin()
                    sends = []
                    for _ in range(3):
                        sends += await session.send(list(map(_enlarged, drafts(random))))
                    await session.end(commit=next(commits))
                    if sends[0].transaction.outcome is Outcome.OK:
                        committed_bytes += sum(len(each.value or "") for each in sends)
            await run.pause(random)

    async def _stop_clients_of(self, old: Run) -> None:
        await self._write_burst(old)
        await asyncio.sleep(self.random.uniform(8, 15))
        old.ending.set()

    async def _create_way_back(self) -> None:
        """Meanwhile, compaction can replace the last record that both sides have."""
        await asyncio.sleep(self.random.uniform(0, 5))
        address = self._old.cluster.bootstrap

        async def missing() -> object:
            failure = await self._failure(self.run, "mirrors", "create", "back", "--to", address, *OF_MIRRORS)
            return None if "there is a mirror back already" in failure else failure

        await self.run.until_none("command fails", missing)

    async def _succeed(self, at: Run, *command: str) -> None:
        await self.run.until_none("command fails", lambda: self._failure(at, *command))

    async def _failure(self, at: Run, *command: str) -> str:
        """Empty if the command succeeds. It bypasses the proxy."""
        addresses = ",".join(f"127.0.0.1:{node.port}" for node in at.cluster.members)
        status, output = await self.run.cluster.command(*command, "-b", addresses)
        return f"{' '.join(command)}: {output}" if status else ""


def _enlarged(draft: Draft) -> Draft:
    return draft if draft.size is None else draft._replace(size=BURST_RECORD_BYTES)
