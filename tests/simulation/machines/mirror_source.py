"""The source of a mirror: another cluster, which exists only as a list of batches.

It gets new records and new leaders, and is away for some time. It loses nothing. The mirrors of a node read it on
threads, with blocking sockets and the real time. `use_simulated_sources` runs the same code without these: each request
of a thread is one event of the simulation, and is answered at once.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from collections.abc import Callable
from random import Random
from types import ModuleType, SimpleNamespace
from typing import TYPE_CHECKING, Any

from millstream.broker.client.errors import ClientError, Unreachable
from millstream.broker.extensions.mirrors import mirrors
from millstream.broker.extensions.mirrors.incoming import link, source_reader
from millstream.broker.extensions.mirrors.source import Source, SourceMetadata
from millstream.protocol import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchableTopicResponse, FetchRequest, FetchResponse, PartitionData
from millstream.protocol.messages.list_offsets import (
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from millstream.protocol.messages.metadata import MetadataResponsePartition, MetadataResponseTopic
from millstream.protocol.messages.offset_for_leader_epoch import (
    EpochEndOffset,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
)
from millstream.protocol.records import Record, build_batch
from simulation.invariants.history import History

if TYPE_CHECKING:
    from simulation.machines.world import World

CLUSTER_ID = "source"
ADDRESS = ("source", 9092)
BROKER_ID = 1
TOPIC_ID = bytes([*b"copied topic", 0, 0, 0, 1])
TIMESTAMP_MS = 1_700_000_000_000
WRITE_PAUSE_S = 0.1
ELECTION_SHARE = 0.03
ABSENCE_SHARE = 0.01
ABSENCE_S = (0.3, 2.0, 5.0)
# How long a thread takes for one request.
REQUEST_S = (0.001, 0.01, 0.01, 0.1)
# The producers have ids that the cluster under test gives to its own producers, too. The last one never ends its
# transactions.
PRODUCERS = 3


class SourcePartition:
    def __init__(self) -> None:
        self.leader_epoch = 0
        # Leader epoch, base offset, next offset and content.
        self.batches: list[tuple[int, int, int, bytes]] = []
        self.sequences = [0] * PRODUCERS

    @property
    def end_offset(self) -> int:
        return self.batches[-1][2] if self.batches else 0

    def end_of_epoch(self, leader_epoch: int) -> tuple[int, int]:
        """The newest epoch up to this one that has records, and the offset after them."""
        known = [(epoch, end) for epoch, _, end, _ in self.batches if epoch <= leader_epoch]
        return known[-1] if known else (-1, -1)


class SimulatedSource:
    """One topic. It is written from the start until `stop`."""

    def __init__(self, world: World, history: History, rng: Random, topic: str, partitions: int) -> None:
        self.topic = topic
        self.partitions = [SourcePartition() for _ in range(partitions)]
        self.is_away = False
        self._world = world
        self._history = history
        self._rng = rng
        self._values = 0
        self._is_stopped = False
        self._write()

    def stop(self) -> None:
        self._is_stopped = True

    def _write(self) -> None:
        if self._is_stopped:
            return
        index = self._rng.randrange(len(self.partitions))
        partition = self.partitions[index]
        if self._rng.random() < ELECTION_SHARE:
            partition.leader_epoch += self._rng.choice((1, 1, 15))
        if self._rng.random() < ABSENCE_SHARE and not self.is_away:
            self.is_away = True
            self._world.after(self._rng.choice(ABSENCE_S), setattr, self, "is_away", False)
        values = tuple(b"source %d" % (self._values + number) for number in range(self._rng.randint(1, 3)))
        self._values += len(values)
        self._history.begin_send("source", (self.topic, index), values)
        producer, base_offset = self._rng.randrange(PRODUCERS), partition.end_offset
        records = build_batch(
            [Record(base_offset + number, TIMESTAMP_MS, None, value, []) for number, value in enumerate(values)],
            base_offset=base_offset,
            partition_leader_epoch=partition.leader_epoch,
            producer_id=producer,
            producer_epoch=0,
            base_sequence=partition.sequences[producer],
            transactional=producer == PRODUCERS - 1,
        )
        partition.sequences[producer] += len(values)
        partition.batches.append((partition.leader_epoch, base_offset, base_offset + len(values), bytes(records)))
        self._world.after(self._rng.expovariate(1 / WRITE_PAUSE_S), self._write)

    # --- answers ----------------------------------------------------------------------------------------------------

    def metadata(self) -> SourceMetadata:
        partitions = [
            MetadataResponsePartition(partition_index=index, leader_id=BROKER_ID, leader_epoch=partition.leader_epoch)
            for index, partition in enumerate(self.partitions)
        ]
        topic = MetadataResponseTopic(name=self.topic, topic_id=TOPIC_ID, partitions=partitions)
        return SourceMetadata(CLUSTER_ID, {BROKER_ID: ADDRESS}, {self.topic: topic}, {})

    def answer(self, request: Any) -> Any:
        if isinstance(request, FetchRequest):
            return FetchResponse(
                responses=[
                    FetchableTopicResponse(
                        topic=topic.topic, partitions=[self._fetch(each) for each in topic.partitions]
                    )
                    for topic in request.topics
                ]
            )
        if isinstance(request, OffsetForLeaderEpochRequest):
            return OffsetForLeaderEpochResponse(
                topics=[
                    OffsetForLeaderTopicResult(
                        topic=topic.topic, partitions=[self._compare(each) for each in topic.partitions]
                    )
                    for topic in request.topics
                ]
            )
        assert isinstance(request, ListOffsetsRequest)
        [topic] = request.topics
        [wanted] = topic.partitions
        end_offset = self.partitions[wanted.partition_index].end_offset if wanted.timestamp == -1 else 0
        found = ListOffsetsPartitionResponse(partition_index=wanted.partition_index, offset=end_offset)
        return ListOffsetsResponse(topics=[ListOffsetsTopicResponse(name=topic.name, partitions=[found])])

    def _refusal(self, index: int, leader_epoch: int) -> ErrorCode:
        if leader_epoch < self.partitions[index].leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        return ErrorCode.NONE

    def _fetch(self, wanted: Any) -> PartitionData:
        partition = self.partitions[wanted.partition]
        if error := self._refusal(wanted.partition, wanted.current_leader_epoch):
            return PartitionData(partition_index=wanted.partition, error_code=error)
        if wanted.fetch_offset > partition.end_offset:
            return PartitionData(partition_index=wanted.partition, error_code=ErrorCode.OFFSET_OUT_OF_RANGE)
        batches = [data for _, _, end, data in partition.batches if end > wanted.fetch_offset]
        records = b"".join(batches[: self._rng.randint(1, 10)])
        return PartitionData(
            partition_index=wanted.partition,
            high_watermark=partition.end_offset,
            log_start_offset=0,
            records=records,
        )

    def _compare(self, wanted: Any) -> EpochEndOffset:
        if error := self._refusal(wanted.partition, wanted.current_leader_epoch):
            return EpochEndOffset(partition=wanted.partition, error_code=error)
        epoch, end_offset = self.partitions[wanted.partition].end_of_epoch(wanted.leader_epoch)
        return EpochEndOffset(partition=wanted.partition, leader_epoch=epoch, end_offset=end_offset)


# --- in the nodes ---------------------------------------------------------------------------------------------------


def _source() -> SimulatedSource:
    loop: Any = asyncio.get_running_loop()
    source: SimulatedSource = loop.world.mirror_source
    return source


def _request_s() -> float:
    loop: Any = asyncio.get_running_loop()
    pause_s: float = loop.process.rng.choice(REQUEST_S)
    return pause_s


class _Connection:
    """What a thread of a mirror does with its connection."""

    api_versions = {ApiKey.OFFSET_FOR_LEADER_EPOCH: (0, 4)}  # noqa: RUF012 - never changed

    def version(self, api_key: ApiKey) -> int:
        return 12  # topics by name

    def send(self, request: Any, response_type: type, **options: object) -> Any:
        if _source().is_away:
            raise Unreachable("the source is away")
        return _source().answer(request)

    def has_moved(self) -> bool:
        return False

    def interrupt(self) -> None:
        pass

    def close(self) -> None:
        pass


class _Source(Source):
    """Without its thread. Only records and their topics are copied."""

    def __init__(self, name: str, settings: object) -> None:
        self.forget()
        self.copying_schemas = asyncio.Lock()
        self.schemas_read_s = self.reading_schemas_s = 0.0

    async def ask(self, work: Callable[[Any], Any]) -> Any:
        await asyncio.sleep(_request_s())
        raise ClientError("this is not simulated")

    async def metadata(self, topics: list[str] | None = None) -> SourceMetadata:
        await asyncio.sleep(_request_s())
        if _source().is_away:
            raise Unreachable("the source is away")
        return _source().metadata()

    def connection_to(self, address: object) -> Any:
        return _Connection()

    def stop(self) -> None:
        pass


class _Thread:
    """The thread of a `SourceReader`, whose loop waits for nothing."""

    def __init__(self, *, args: list[Callable[[], None]], **options: object) -> None:
        self._reader: Any = args[0].__self__  # type: ignore[attr-defined]

    def start(self) -> None:
        asyncio.get_running_loop().call_later(_request_s(), self._run)

    def _run(self) -> None:
        reader = self._reader
        positions = [*reader._positions.values()]
        if not (positions or reader._is_stopped):
            self.start()
            return
        # One request. Then `_next_positions` would wait.
        left = [] if reader._is_stopped else [positions]
        reader._next_positions = lambda: left.pop() if left else []
        deliver, ended = reader._deliver, []
        reader._deliver = lambda of, each: (
            ended.append(each) if isinstance(each, source_reader.Ended) else deliver(of, each)
        )
        try:
            reader._run()
        finally:
            reader._deliver = deliver
        if reader._is_stopped or ended[0].problem:
            deliver(reader, ended[0])
        else:
            self.start()


def _modules() -> list[ModuleType]:
    """Those that `mirrors` has loaded."""
    return [module for name, module in sys.modules.items() if name.startswith(f"{mirrors.__package__}.")]


def use_simulated_sources(world: World) -> None:
    """Until the end of this world."""
    clock = SimpleNamespace(
        monotonic=lambda: asyncio.get_running_loop().time(),
        time=lambda: asyncio.get_running_loop().process.machine.clock.now_ms() / 1000,  # type: ignore[attr-defined]
    )
    pauses = SimpleNamespace(thread_started=lambda: None, thread_ended=lambda: None)
    threads = SimpleNamespace(Thread=_Thread, Condition=threading.Condition, Lock=threading.Lock)
    replaced: list[tuple[ModuleType, str, object]] = [
        (module, "time", clock) for module in _modules() if getattr(module, "time", None) is time
    ]
    replaced += [(link, "Source", _Source), (link, "short_pauses", pauses), (source_reader, "threading", threads)]
    former = [(module, name, getattr(module, name)) for module, name, _ in replaced]
    for module, name, value in replaced:
        setattr(module, name, value)
    world.closing.append(lambda: [setattr(module, name, value) for module, name, value in former])
