"""The share coordinator: keeps the state of share partitions in `__share_group_state`, for the leaders of partitions.

Its requests have the API keys 83 to 87. They name share partitions of one group, and each gets its own result.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple

from millstream.broker.config import BrokerConfig
from millstream.broker.coordination import CoordinatorPartition, CoordinatorRuntime, Reply, partition_for
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import SHARE_GROUP_STATE, MetadataPublisher
from millstream.broker.platform.clock import Clock
from millstream.broker.share_coordinator.records import SharePartitionId, ShareRecord
from millstream.broker.share_coordinator.shard import LaterRule, ShareDecision, ShareStateShard
from millstream.protocol import Request, Response
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages import share_group_state as messages

logger = logging.getLogger(__name__)

# A decision is one call into a shard, which checks its state and adds records to its log. It runs without yielding the
# event loop, so a request is split into decisions of at most about this size.
PARTITIONS_PER_DECISION = 50
STATE_BATCHES_PER_DECISION = 200
# How many decisions of one request may wait for their commit at the same time, so that they can share a group commit.
UNCOMMITTED_DECISIONS_MAX = 100
# How long pruning waits until all replicas have deleted the old records. Slower replicas delete them later.
DELETION_TIMEOUT_MS = 30_000

Rule = Callable[[ShareStateShard, SharePartitionId, Any, ShareDecision], Any]


class _Part(NamedTuple):
    """One share partition of a request, or some state batches of a large write. `place` indexes the results."""

    place: int
    partition: SharePartitionId
    requested: Any


@dataclass(slots=True)
class _Planned:
    """The parts of a request that are decided together. `index` is the partition of `__share_group_state`."""

    index: int
    parts: list[_Part] = field(default_factory=list)
    state_batch_count: int = 0

    @property
    def is_full(self) -> bool:
        return len(self.parts) >= PARTITIONS_PER_DECISION or self.state_batch_count >= STATE_BATCHES_PER_DECISION


@dataclass(frozen=True, slots=True)
class StateApi:
    """The response types of one API, and the method of the shard that handles one share partition of a request."""

    response: type[Response]
    topic_result: type[Any]
    partition_result: type[Any]
    rule: Rule


STATE_APIS: Mapping[type[Request], StateApi] = {
    messages.InitializeShareGroupStateRequest: StateApi(
        messages.InitializeShareGroupStateResponse,
        messages.StateResult,
        messages.PartitionResult,
        ShareStateShard.initialize,
    ),
    messages.ReadShareGroupStateRequest: StateApi(
        messages.ReadShareGroupStateResponse,
        messages.ReadStateResult,
        messages.ReadShareGroupStateResponsePartitionResult,
        ShareStateShard.read,
    ),
    messages.WriteShareGroupStateRequest: StateApi(
        messages.WriteShareGroupStateResponse,
        messages.StateResult,
        messages.PartitionResult,
        ShareStateShard.write,
    ),
    messages.DeleteShareGroupStateRequest: StateApi(
        messages.DeleteShareGroupStateResponse,
        messages.StateResult,
        messages.PartitionResult,
        ShareStateShard.delete,
    ),
    messages.ReadShareGroupStateSummaryRequest: StateApi(
        messages.ReadShareGroupStateSummaryResponse,
        messages.ReadStateSummaryResult,
        messages.ReadShareGroupStateSummaryResponsePartitionResult,
        ShareStateShard.summarize,
    ),
}


class ShareCoordinator:
    """Implements `coordination.Coordinator` for `__share_group_state`."""

    topic = SHARE_GROUP_STATE

    def __init__(
        self,
        config: BrokerConfig,
        *,
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        publisher: MetadataPublisher,
        remind: Callable[[Sequence[SharePartitionId]], None],
        may_lack_topics: Callable[[], bool] = lambda: False,
    ) -> None:
        """Create the coordinator.

        `remind(share partitions)` asks the leaders of those partitions to write their pending dead letters."""
        self._config = config
        self._loop = loop
        self._slices = slices
        self._publisher = publisher
        self._pruning: dict[int, asyncio.Task[None]] = {}
        self._later: set[asyncio.Task[None]] = set()
        # Long snapshots are encoded one at a time, because each can take several MB.
        self._encoding = asyncio.Lock()
        self._runtime: CoordinatorRuntime[ShareStateShard, ShareRecord] = CoordinatorRuntime(
            lambda index, leader_epoch: ShareStateShard(
                config,
                partition_count_of=self._partition_count_of,
                prune=partial(self._begin_pruning, index),
                remind=remind,
                may_lack_topics=may_lack_topics,
                run_later=partial(self._begin_later, index),
            ),
            clock=clock,
            loop=loop,
            slices=slices,
            commit_timeout_ms=config.share_coordinator_write_timeout_ms,
        )

    def _partition_count_of(self, topic_id: bytes) -> int:
        topic = self._publisher.image.topics_by_id.get(topic_id)
        return 0 if topic is None else len(topic.partitions)

    # --- metadata changes --------------------------------------------------------------------------------------

    def on_elected(self, partition: CoordinatorPartition, leader_epoch: int) -> None:
        self._runtime.elect_or_continue(partition, leader_epoch)

    def on_resigned(self, index: int) -> None:
        self._runtime.resign(index)

    def on_topics_deleted(self, topics: Mapping[str, bytes]) -> None:
        topic_ids = frozenset(topics.values())
        self._runtime.run_on_all(lambda shard, decision: shard.delete_topics(topic_ids, decision))

    def close(self) -> None:
        self._runtime.close()
        for task in (*self._pruning.values(), *self._later):
            task.cancel()

    def share_partitions(self) -> list[Collection[SharePartitionId]]:
        """The share partitions with a state here, as one live view per shard. Read them before the next `await`."""
        return [shard.share_partitions for shard in self._runtime.shards()]

    def partition_of(self, coordinator_key: str) -> int:
        """The partition of `__share_group_state` whose leader has the state of a share partition."""
        topic = self._publisher.image.topics_by_name.get(self.topic)
        count = self._config.share_coordinator_state_topic_num_partitions if topic is None else len(topic.partitions)
        return partition_for(coordinator_key, count)

    # --- requests ----------------------------------------------------------------------------------------------

    async def answer(self, request: Request, refusal: KafkaError | None = None) -> Response:
        """Answer a request of one of the types in STATE_APIS.

        `refusal` is the error for every share partition if the sender may not do this."""
        requested = await self._slices.run(_requested(request))
        if refusal is None:
            results = await self._slices.run(self._decide(requested, STATE_APIS[type(request)].rule))
        else:
            results = [refusal] * len(requested)
        return await self._slices.run(_response(request, results))

    def _decide(self, requested: Sequence[tuple[SharePartitionId, Any]], rule: Rule) -> Steps[list[Any]]:
        """Returns the result for each share partition, or a KafkaError."""
        results: list[Any] = [None] * len(requested)
        uncommitted: deque[tuple[list[_Part], asyncio.Future[Any]]] = deque()

        def add_results(parts: Sequence[_Part], answer: KafkaError | Sequence[Any]) -> None:
            for number, part in enumerate(parts):
                # A large write has several parts. If one of them fails, its error is the result of the whole write.
                if not isinstance(results[part.place], KafkaError):
                    results[part.place] = answer if isinstance(answer, KafkaError) else answer[number]

        def finish_first() -> Steps[None]:
            parts, reply = uncommitted.popleft()
            yield reply
            add_results(parts, reply.result())

        for planned in (yield from self._plan(requested, results)):
            if len(uncommitted) == UNCOMMITTED_DECISIONS_MAX:
                yield from finish_first()
            parts = planned.parts
            uncommitted.append((parts, self._runtime.ask_nowait(planned.index, partial(_decide_together, rule, parts))))
            yield
        while uncommitted:
            yield from finish_first()
        return results

    def _plan(self, requested: Sequence[tuple[SharePartitionId, Any]], results: list[Any]) -> Steps[list[_Planned]]:
        """Divide a request into decisions: small groups of share partitions that one shard handles in one call.

        If a share partition is named again, its later results are errors: a decision cannot change it twice."""
        decisions: list[_Planned] = []
        unfinished: dict[int, _Planned] = {}
        seen: set[SharePartitionId] = set()
        for place, (partition, each) in enumerate(requested):
            if partition in seen:
                results[place] = KafkaError(ErrorCode.INVALID_REQUEST, "the request names this share partition twice")
            else:
                seen.add(partition)
                index = self.partition_of(partition.coordinator_key)
                for part in _parts(place, partition, each):
                    decision = unfinished.get(index)
                    if decision is None or decision.is_full:
                        decision = unfinished[index] = _Planned(index)
                        decisions.append(decision)
                    decision.parts.append(part)
                    if isinstance(part.requested, messages.WriteShareGroupStateRequestPartitionData):
                        decision.state_batch_count += len(part.requested.state_batches)
            yield
        return decisions

    # --- long snapshots ----------------------------------------------------------------------------------------

    def _begin_later(self, index: int, steps: Steps[LaterRule]) -> None:
        start_task(
            self._run_later(index, steps),
            TaskKind.ROUTINE,
            name=f"snapshot-{self.topic}-{index}",
            loop=self._loop,
            kept_in=self._later,
        )

    async def _run_later(self, index: int, steps: Steps[LaterRule]) -> None:
        async with self._encoding:
            self._runtime.run_on(index, await self._slices.run(steps))

    # --- pruning -----------------------------------------------------------------------------------------------

    def _begin_pruning(self, index: int) -> None:
        if index not in self._pruning:
            task = self._pruning[index] = start_task(
                self._prune(index), TaskKind.ROUTINE, name=f"prune-{self.topic}-{index}", loop=self._loop
            )
            task.add_done_callback(lambda _: self._pruning.pop(index))

    async def _prune(self, index: int) -> None:
        try:
            # `ask` returns only when earlier snapshots are committed, so the records that they replace can be deleted.
            offset: int = await self._runtime.ask(
                index, lambda shard, decision, reply: decision.reply(reply, shard.first_needed_offset)
            )
            await self._runtime.delete_records_before(index, offset, timeout_ms=DELETION_TIMEOUT_MS)
        except KafkaError as error:
            logger.info("old records of %s-%d are deleted later: %s", self.topic, index, error)


def _parts(place: int, partition: SharePartitionId, requested: Any) -> Iterator[_Part]:
    """Split the request for one share partition into parts, if it writes many state batches.

    If only some parts can be stored, the leader of the partition repeats the whole write."""
    is_write = isinstance(requested, messages.WriteShareGroupStateRequestPartitionData)
    if not is_write or len(requested.state_batches) <= STATE_BATCHES_PER_DECISION:
        yield _Part(place, partition, requested)
        return
    for start in range(0, len(requested.state_batches), STATE_BATCHES_PER_DECISION):
        part = copy(requested)
        part.state_batches = requested.state_batches[start : start + STATE_BATCHES_PER_DECISION]
        yield _Part(place, partition, part)


def _decide_together(
    rule: Rule,
    parts: Sequence[_Part],
    shard: ShareStateShard,
    decision: ShareDecision,
    reply: Reply[list[Any]],
) -> None:
    """Reply with a list: the result for each share partition, or a KafkaError."""
    decision.may_be_split = True
    results: list[Any] = []
    for _, partition, requested in parts:
        try:
            results.append(rule(shard, partition, requested, decision))
        except KafkaError as error:
            results.append(error.with_traceback(None))
    decision.reply(reply, results)


def _requested(request: Any) -> Steps[list[tuple[SharePartitionId, Any]]]:
    """The share partitions that a request names, each with its part of the request."""
    found = []
    for topic in request.topics:
        for each in topic.partitions:
            found.append((SharePartitionId(request.group_id, topic.topic_id, each.partition), each))
            yield
        yield
    return found


def _response(request: Any, results: Sequence[Any]) -> Steps[Response]:
    """Build the response to a request.

    `results` has a result or a KafkaError for each share partition of the request."""
    api = STATE_APIS[type(request)]
    response: Any = api.response()
    remaining = iter(results)
    for topic in request.topics:
        answered = api.topic_result(topic_id=topic.topic_id)
        response.results.append(answered)
        for each in topic.partitions:
            result = next(remaining)
            if isinstance(result, KafkaError):
                result = api.partition_result(
                    partition=each.partition, error_code=result.code, error_message=result.message
                )
            answered.partitions.append(result)
            yield
        yield
    answer: Response = response
    return answer
