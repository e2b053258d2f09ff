"""What the features of one run share: the cluster, the clients, the history, and the anomalies found so far."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Any, TypeVar

from histories.clients import PRODUCERS_ONLY, ClientProgram
from histories.cluster import Cluster
from histories.history import Anomaly, Event, History, Operation, Outcome, Send, Topic
from millstream.broker.client import errors
from millstream.broker.client.topics import create_topic
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

# What `Cluster.administer` raises.
ADMIN_ERRORS = (errors.ClientError, KafkaError)
# Longer than the timeouts of clients, after which a broker forgets a member or a transaction.
SETTLE_TIMEOUT_S = 150.0
POLL_S = 0.5
SENDS_BETWEEN_FAULTS_MIN = 50
SEGMENT_MS = 1000
DELETE_RETENTION_MS = 1000

T = TypeVar("T", bound=Operation)


class Stuck(Exception):
    """The run cannot go on."""

    def __init__(self, kind: str, detail: str) -> None:
        self.anomaly = Anomaly(kind, detail)


class Run:
    def __init__(self, directory: Path, cluster: Cluster, clients: Sequence[ClientProgram], pause_s: float) -> None:
        self.directory = directory
        self.cluster = cluster
        self.clients = [client for client in clients if client.name not in PRODUCERS_ONLY]
        self.producers = clients
        self.history = History()
        self.anomalies: list[Anomaly] = []
        self.topics: dict[str, Topic] = {}
        # Faults do not delete records of these topics.
        self.complete_topics: set[str] = set()
        # The limit of the consumers' fetches, if they do not use their default.
        self.fetch_bytes: int | None = None
        # Held while a node is down, or must not go down.
        self.nodes_lock = asyncio.Lock()
        self.ending = asyncio.Event()
        self._pause_s = pause_s
        self._began = time.monotonic()

    @property
    def is_active(self) -> bool:
        return not self.ending.is_set()

    def now(self) -> float:
        return time.monotonic() - self._began

    async def pause(self, random: Random) -> None:
        """The time between two operations of a client."""
        await asyncio.sleep(random.uniform(0, 2 * self._pause_s))

    async def goes_on_after(self, seconds: float) -> bool:
        """Returns False as soon as the run ends."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.ending.wait(), seconds)
        return self.is_active

    async def wait_for_progress(self) -> None:
        """Until clients write again after a fault, or the run ends. A busy computer needs long to start a node."""
        known = len(self.history.operations)
        while await self.goes_on_after(POLL_S):
            sends = [each for each in self.history.operations[known:] if isinstance(each, Send)]
            if sum(send.outcome is Outcome.OK for send in sends) >= SENDS_BETWEEN_FAULTS_MIN:
                return

    def begin(self, operation: T) -> T:
        operation.began = self.now()
        self.history.operations.append(operation)
        return operation

    @contextlib.contextmanager
    def recording(self, operation: T) -> Iterator[T]:
        """The operation is OK if the block raises nothing, and unknown otherwise."""
        try:
            yield self.begin(operation)
        except Exception as error:
            operation.error = str(error)
            raise
        operation.outcome, operation.ended = Outcome.OK, self.now()

    def event(self, what: str, process: str = "") -> contextlib.AbstractContextManager[Event]:
        return self.recording(Event(process=process, what=what))

    async def until_none(self, kind: str, problems: Callable[[], Awaitable[Any]]) -> None:
        """Wait until `problems` returns nothing. Raises Stuck with an anomaly of this kind."""
        deadline = self.now() + SETTLE_TIMEOUT_S
        while True:
            try:
                found = await problems()
            except (*ADMIN_ERRORS, FileNotFoundError) as error:
                found = repr(error)
            if not found:
                return
            if self.now() > deadline:
                raise Stuck(kind, str(found))
            await asyncio.sleep(POLL_S)

    def partitions(self, *topics: str) -> list[TopicPartition]:
        """Of these topics, or of all."""
        return [(name, index) for name in topics or self.topics for index in range(self.topics[name].partitions)]

    async def create_topic(
        self, name: str, random: Random, *, partitions: int = 2, configs: dict[str, Any] | None = None, **policy: Any
    ) -> None:
        """`policy` are fields of `Topic`. Segments are short, so that retention and compaction have work."""
        topic = Topic(name=name, partitions=partitions, **policy)
        configs = {"segment.ms": SEGMENT_MS * random.choice([1, 3]), "file.delete.delay.ms": 1000, **(configs or {})}
        configs |= {"retention.ms": topic.retention_ms or -1, "retention.bytes": topic.retention_bytes or -1}
        if topic.is_compacted:
            configs |= {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0}
            configs |= {"segment.ms": SEGMENT_MS, "delete.retention.ms": DELETE_RETENTION_MS}
        replicas = random.randint(min(2, self.cluster.replicas), self.cluster.replicas)
        texts = {setting: str(value) for setting, value in configs.items()}

        def create(client) -> None:
            try:
                create_topic(client, name, partitions=partitions, replication_factor=replicas, configs=texts)
            except KafkaError as error:
                if error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:  # by an earlier attempt
                    raise

        with self.recording(topic):
            await self.until_none("topic is not created", lambda: self.cluster.administer(create))
        self.topics[name] = topic
