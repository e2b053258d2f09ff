"""Kills nodes on both sides of a mirror under load, and checks that the copies equal their sources.

    scripts/soak mirror --seconds 200             three nodes on each side
    scripts/soak mirror --nodes 1 --seed 7        repeat the choices of a seed (not fully deterministic)

Meanwhile, producers write plain, transactional and compacted records, and a group commits offsets. A second mirror
copies a topic the other way, as a producer (`--to`). Afterwards:

- the copies have the same batches as their sources, byte by byte
- the other cluster has every committed record of the second mirror once, in order
- no offset of the group was ever set back at the copy

The first difference ends the run with exit code 1.
"""

from __future__ import annotations

import argparse
import logging
import random
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from confluent_kafka import KafkaException, TopicPartition
from support.mirrors import QUICK, Mirrored, connected, end_offsets, stored_batches
from support.processes.confluent import consumer, producer, read_partition
from support.waiting import wait_until

import millstream
from millstream.broker.client.mirrors import Outcome, send_command
from millstream.broker.wire.mirror_commands import CreateMirror

PARTITIONS = 3
KEYS = 50
GROUP = "readers"
PLAIN, TRANSACTIONS, COMPACTED, RETURNED = "plain", "transactions", "compacted", "returned"
COPIED = (PLAIN, TRANSACTIONS, COMPACTED)
# Every so many kills, the source is compacted.
KILLS_PER_COMPACTION = 5
DEADLINE_S = 120.0
CLIENT_SETTINGS = {
    "linger_ms": 5,
    "message_timeout_ms": 120_000,
    "enable_idempotence": True,
    "logger": logging.getLogger("clients"),
}
TRANSACTION_TIMEOUT_MS = 130_000


class Load:
    """Runs functions again and again, each on its own thread, until `stop`."""

    def __init__(self) -> None:
        self._is_stopped = threading.Event()
        self._threads: list[threading.Thread] = []
        self._errors: list[BaseException] = []

    def run(self, step: Callable[[], None], end: Callable[[], object]) -> None:
        thread = threading.Thread(target=self._repeat, args=(step, end), daemon=True)
        self._threads.append(thread)
        thread.start()

    def _repeat(self, step: Callable[[], None], end: Callable[[], object]) -> None:
        try:
            while not self._is_stopped.wait(0.02):
                step()
            end()
        except BaseException as error:
            self._errors.append(error)
            raise

    def stop(self) -> None:
        self._is_stopped.set()
        for thread in self._threads:
            thread.join()
        if self._errors:
            raise self._errors[0]


class PlainWriter:
    """Numbered records in all partitions of a topic. With `keys`, each record replaces an earlier one."""

    def __init__(self, bootstrap: str, topic: str, keys: int = 0) -> None:
        self._client = producer(bootstrap, **CLIENT_SETTINGS)
        self._topic, self._keys = topic, keys
        self.count = 0

    def step(self) -> None:
        key = b"%d" % (self.count % self._keys) if self._keys else None
        for partition in range(PARTITIONS):
            self._client.produce(self._topic, b"%d" % self.count, key, partition=partition)
        self.count += 1
        self._client.poll(0)

    def end(self) -> None:
        assert self._client.flush(DEADLINE_S) == 0, f"records of {self._topic} were not delivered"


class TransactionalWriter:
    """Transactions of ten records. Each third one is aborted."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        self._bootstrap, self._topic = bootstrap, topic
        self.committed: list[int] = []
        # Nobody knows whether they were committed, because the answer was lost.
        self.unknown: set[int] = set()
        self._count = 0
        self._open()

    def _open(self) -> None:
        """A new producer ends the open transaction of the former one."""
        self._client = producer(
            self._bootstrap,
            transactional_id=f"soak-{self._topic}",
            transaction_timeout_ms=TRANSACTION_TIMEOUT_MS,
            **CLIENT_SETTINGS,
        )
        deadline = time.monotonic() + DEADLINE_S
        while True:
            try:
                self._client.init_transactions(10)
                return
            except KafkaException:
                if time.monotonic() > deadline:
                    raise

    def step(self) -> None:
        number, self._count = self._count, self._count + 1
        is_ending = False
        try:
            self._client.begin_transaction()
            for each in range(10):
                self._client.produce(self._topic, b"%d" % (number * 10 + each), partition=number % PARTITIONS)
            if number % 3 == 2:
                self._client.abort_transaction(DEADLINE_S)
                return
            is_ending = True
            self._client.commit_transaction(DEADLINE_S)
            self.committed.append(number)
        except KafkaException:
            if is_ending:
                self.unknown.add(number)
            self._open()

    def check(self, found: dict[int, list[bytes]]) -> None:
        """`found`: the values of all committed records, by partition."""
        for partition, values in found.items():
            numbers = [int(value) for value in values]
            assert numbers == sorted(set(numbers)), f"{self._topic}-{partition}: repeated, or not in order"
            transactions = {number // 10 for number in numbers}
            expected = {number for number in self.committed if number % PARTITIONS == partition}
            assert expected <= transactions <= expected | self.unknown, f"{self._topic}-{partition}: other transactions"
            assert len(numbers) == 10 * len(transactions), f"{self._topic}-{partition}: a part of a transaction"


class Group:
    """Reads the source and commits there. `check` compares its offsets at the copy, where it has no members."""

    def __init__(self, source: str, target: str) -> None:
        self._reader = consumer(source, group_id=GROUP, logger=logging.getLogger("clients"))
        self._reader.subscribe([PLAIN])
        self._copy = consumer(target, group_id=GROUP, logger=logging.getLogger("clients"))
        self._highest = [-1] * PARTITIONS

    def step(self) -> None:
        if self._reader.consume(100, 0.2):
            with suppress(KafkaException):  # the next commit has this offset, too
                self._reader.commit(asynchronous=False)

    def end(self) -> None:
        self._reader.close()

    def check(self) -> None:
        try:
            found = self._copy.committed([TopicPartition(PLAIN, index) for index in range(PARTITIONS)], 10)
        except KafkaException:
            return  # a node is missing just now
        for index, each in enumerate(found):
            highest = self._highest[index]
            assert each.offset >= highest or each.offset < 0 > highest, (
                f"the group was set back from {highest} to {each.offset} in {PLAIN}-{index}"
            )
            self._highest[index] = max(highest, each.offset)

    def close(self) -> int:
        self._copy.close()
        return sum(self._highest)


def committed_values(bootstrap: str, topic: str) -> dict[int, list[bytes]]:
    read = {}
    for partition in range(PARTITIONS):
        records = read_partition(bootstrap, topic, partition, isolation_level="read_committed")
        read[partition] = [record.value() for record in records]
    return read


def newest_values(bootstrap: str, topic: str, partition: int) -> dict[bytes, tuple[int, bytes]]:
    return {record.key(): (record.offset(), record.value()) for record in read_partition(bootstrap, topic, partition)}


def soak(source: millstream.Cluster, target: millstream.Cluster, options: argparse.Namespace) -> None:
    for topic in COPIED:
        configs = {"cleanup.policy": "compact"} if topic == COMPACTED else {}
        source.create_topic(topic, partitions=PARTITIONS, configs=configs)
    target.create_topic(RETURNED, partitions=PARTITIONS)
    mirrored = Mirrored(source.bootstrap, target.bootstrap)
    mirrored.create("|".join(COPIED))
    texts = {"bootstrap.servers": source.bootstrap, "topics.include": RETURNED, "mirror.direction": "out", **QUICK}
    with connected(target.bootstrap) as client:
        send_command(client, CreateMirror("back", texts), Outcome)

    load = Load()
    plain, compacted = PlainWriter(source.bootstrap, PLAIN), PlainWriter(source.bootstrap, COMPACTED, KEYS)
    transactions = TransactionalWriter(source.bootstrap, TRANSACTIONS)
    returned = TransactionalWriter(target.bootstrap, RETURNED)
    group = Group(source.bootstrap, target.bootstrap)
    for each in (plain, compacted, group):
        load.run(each.step, each.end)
    for writer in (transactions, returned):
        load.run(writer.step, lambda: None)

    choose, kills = random.Random(options.seed), 0
    end_s = time.monotonic() + options.seconds
    while time.monotonic() < end_s:
        cluster, node = choose.choice((source, target)), choose.randint(1, options.nodes)
        cluster.kill(node)
        time.sleep(choose.choice((0, 0, 2)))  # with a longer pause, the other nodes elect new leaders
        cluster.start(node)
        kills += 1
        group.check()
        if kills % KILLS_PER_COMPACTION == 0:
            source.compact()
    load.stop()

    for topic in COPIED:
        mirrored.wait_until_copied(topic)
    for topic in (PLAIN, TRANSACTIONS):
        for partition in range(PARTITIONS):
            batches = [stored_batches(each.bootstrap, topic, partition) for each in (source, target)]
            assert batches[0] == batches[1], f"{topic}-{partition}: the batches differ"
    for partition in range(PARTITIONS):
        newest = [newest_values(each.bootstrap, COMPACTED, partition) for each in (source, target)]
        assert newest[0] == newest[1], f"{COMPACTED}-{partition}: the newest values differ"
        assert len(newest[0]) == min(KEYS, compacted.count)
    assert all(
        values == [b"%d" % n for n in range(plain.count)]
        for values in committed_values(target.bootstrap, PLAIN).values()
    )
    transactions.check(committed_values(target.bootstrap, TRANSACTIONS))

    sent = committed_values(target.bootstrap, RETURNED)
    returned.check(sent)
    wait_until(lambda: committed_values(source.bootstrap, RETURNED) == sent, f"{RETURNED}: the records differ")
    group.check()
    mirrored.stop("promote", PLAIN)
    records = sum(sum(end_offsets(source.bootstrap, topic)) for topic in (*COPIED, RETURNED))
    print(f"{kills} kills, {records} offsets compared, group at {group.close()}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=200, help="how long nodes are killed (default 200)")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3, help="nodes on each side (default 3)")
    parser.add_argument("--seed", type=int, default=0, help="seed of the kills")
    options = parser.parse_args()
    logging.disable(logging.CRITICAL)  # the clients log every refused connection
    with millstream.Cluster(nodes=options.nodes) as source, millstream.Cluster(nodes=options.nodes) as target:
        soak(source, target, options)


if __name__ == "__main__":
    main()
