"""The coordinator of one internal partition, from the election of this node until it resigns or fails.

It loads the partition, and then runs rules. A rule is a function that handles a request or a timer: it reads the state,
and fills a `Decision` with records and replies. The runtime appends these records, and replays them into the state. All
this runs on the event loop's thread without an `await`, so a rule always sees the records of earlier rules.

Clients only see committed state. A response waits for the commit of everything that was appended before it, even if
its own rule appended nothing. It waits in the partition's queue, like a produce request with acks=all.

    LOADING ──loaded──> ACTIVE ──append or commit lost, resigned──> CLOSED
       └──────────────────────log unreadable, resigned────────────────┘

CLOSED is final. `CoordinatorRuntime` creates a new instance, which loads the records that are still in the log.

If too few replicas are in sync, the records stay in the log and are committed when the replicas are back. Waiting
clients get an error, but the coordinator keeps its state.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import Any, Generic, Protocol, TypeVar

from millstream.broker.coordination.decision import NO_TRANSACTION, Decision, Reply, TimerKey, TransactionalProducer
from millstream.broker.coordination.live_records import LiveRecords
from millstream.broker.coordination.records import LoadableLog, batches, load
from millstream.broker.coordination.timers import Timers
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.log import AppendOrigin, AppendResult
from millstream.broker.platform.clock import Clock
from millstream.protocol.errors import NO_ERROR, ErrorCode, KafkaError
from millstream.protocol.records import ControlType, end_transaction_marker

logger = logging.getLogger(__name__)

R = TypeVar("R")
T = TypeVar("T")
S = TypeVar("S", bound="Shard[Any]")


class Shard(Protocol[R]):
    """A coordinator's state for one partition of its internal topic, such as the groups stored in that partition.

    It has no access to the clock, the event loop or the log."""

    def encode(self, record: R) -> tuple[bytes, bytes | None]: ...
    def decode(self, key: bytes, value: bytes | None) -> R | None:
        """Decode a log record. Returns None if this coordinator does not know the record type."""
        ...

    def base_key(self, key: bytes) -> bytes | None:
        """None if a record with this key replaces the earlier ones. Loading skips replaced records.

        If the record only has changes: the key of the record that it changes. It is needed until that is replaced."""
        ...

    def replay(self, record: R, offset: int, producer: TransactionalProducer) -> None:
        """Apply a record. `producer` is NO_TRANSACTION, or the transaction whose marker decides about the record.

        Only `replay` and `replay_marker` change replicated state.
        """
        ...

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        """Apply a transaction marker: the transaction of `producer` was committed or aborted."""
        ...

    def loaded(self, decision: Decision[R]) -> None:
        """Called when the log has been replayed. Sets the timers that the state needs."""
        ...

    def expire(self, key: TimerKey, decision: Decision[R]) -> None: ...


class CoordinatorPartition(Protocol):
    """The partition that stores a coordinator's records. `broker.partition.Partition` implements it."""

    @property
    def topic(self) -> str: ...
    @property
    def index(self) -> int: ...
    @property
    def log(self) -> LoadableLog: ...
    @property
    def high_watermark(self) -> int: ...

    def append(self, records: bytes, *, now_ms: int, origin: AppendOrigin) -> AppendResult: ...
    def when_committed(
        self, end_offset: int, waiter: Callable[[ErrorCode], None], timeout_ms: int | None = None
    ) -> None: ...
    async def delete_records_before(self, offset: int, *, timeout_ms: int) -> object: ...


class State(Enum):
    LOADING = "loading"
    ACTIVE = "active"
    CLOSED = "closed"


class PartitionRuntime(Generic[S, R]):
    """The coordinator of one partition of an internal topic: its state, and the requests that wait for it.

    Calls `on_failure(self, code)` once if it fails and closes itself. `close` does not call it."""

    def __init__(
        self,
        partition: CoordinatorPartition,
        shard: S,
        *,
        clock: Clock,
        loop: asyncio.AbstractEventLoop,
        slices: Slices,
        commit_timeout_ms: int,
        on_failure: Callable[[PartitionRuntime[S, R], ErrorCode], None],
    ) -> None:
        self.partition = partition
        self.shard = shard
        self.state = State.LOADING
        self.was_loaded = False
        self.started_ms = clock.monotonic_ms()
        self._name = f"{partition.topic}-{partition.index}"
        self._clock = clock
        self._loop = loop
        self._slices = slices
        self._commit_timeout_ms = commit_timeout_ms
        self._on_failure = on_failure
        self._timers = Timers(clock, loop, lambda key: self._run(partial(shard.expire, key)))
        self._loading: asyncio.Future[int] | None = None
        # All requests without a response yet. They wait for a commit, or for a later event such as a rebalance.
        # The former have their monotonic deadline, and are in its order.
        self._unanswered: dict[Reply[Any], int | None] = {}
        # Stays set after a commit, so that one timer serves thousands of requests.
        self._commit_timer: asyncio.TimerHandle | None = None
        self._appended_end = self._watched_end = 0
        # The error of the last append. It is kept so that an error is logged once, not for every request.
        self._append_error = NO_ERROR
        # The functions that were passed to `run_when_loaded` while the partition was loading.
        self._rules_after_load: list[Callable[[S, Decision[R]], None]] = []

    # --- loading -----------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Load the partition: immediately if it is empty, otherwise in the background."""
        log = self.partition.log
        self._appended_end = log.log_end_offset
        if log.log_start_offset >= log.log_end_offset:
            self._activate()
        else:
            # Uncommitted records may still be truncated, so loading waits until all of them are committed.
            self._when_committed(self._appended_end, self._begin_loading)

    def _begin_loading(self, code: ErrorCode) -> None:
        if self.state is State.CLOSED:
            return
        if code is ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND:
            self._when_committed(self._appended_end, self._begin_loading)
        elif code:
            self._fail(code)
        else:
            # Load in short slices, so that the node keeps serving its clients while it loads many partitions.
            self._loading = self._slices.start(self._load())
            self._loading.add_done_callback(self._loaded)

    def _load(self) -> Steps[int]:
        """Replay the records that the state depends on. Returns the number of all records."""
        live = LiveRecords(self.shard.base_key)
        count = yield from load(self.partition.log, self._appended_end, live, self.partition.log.without_blocking)
        for key, value, offset, producer in live.take():
            record = self.shard.decode(key, value)
            if record is not None:
                self.shard.replay(record, offset, producer)
            yield
        return count

    def _loaded(self, task: asyncio.Future[int]) -> None:
        if self.state is State.CLOSED:
            return
        error = None if task.cancelled() else task.exception()
        if task.cancelled() or error is not None:
            code = error.code if isinstance(error, KafkaError) else ErrorCode.KAFKA_STORAGE_ERROR
            logger.error("cannot load the coordinator of %s", self._name, exc_info=error)
            self._fail(code)
            return
        logger.info("loaded the coordinator of %s: %d records", self._name, task.result())
        self._activate()

    def _activate(self) -> None:
        self.state = State.ACTIVE
        self.was_loaded = True
        self._run(self.shard.loaded)
        rules, self._rules_after_load = self._rules_after_load, []
        for rule in rules:
            self.run_when_loaded(rule)

    # --- running rules -----------------------------------------------------------------------------------------

    def submit(self, rule: Callable[[S, Decision[R], Reply[T]], None], reply: Reply[T]) -> None:
        """Run `rule` now. The partition must be loaded. `reply` gets the response, or a KafkaError.

        A rule may raise KafkaError to reject the request, but only before it changes anything."""
        self._unanswered[reply] = None
        decision: Decision[R] = Decision(self._clock.now_ms())
        try:
            rule(self.shard, decision, reply)
        except KafkaError as error:
            assert not decision.records, "a rule must not raise after it added records"
            decision.reply(reply, error.with_traceback(None))
        if following := self._execute(decision):
            self._run(following)

    def end_transaction(
        self, producer: TransactionalProducer, control_type: ControlType, coordinator_epoch: int, reply: Reply[None]
    ) -> None:
        """Append a transaction marker to the loaded partition. `reply` gets None after the commit, or a KafkaError."""
        self._unanswered[reply] = None
        now_ms = self._clock.now_ms()
        marker = end_transaction_marker(
            control_type,
            producer_id=producer.producer_id,
            producer_epoch=producer.producer_epoch,
            coordinator_epoch=coordinator_epoch,
            timestamp_ms=now_ms,
        )
        try:
            self._append(marker, now_ms)
        except KafkaError as error:
            self._deliver(reply, error.with_traceback(None))
        else:
            self.shard.replay_marker(producer, control_type)
            self._reply(reply, None)

    @property
    def is_committed(self) -> bool:
        """Whether the partition is loaded, and all of its records are committed."""
        return self.state is State.ACTIVE and self._appended_end <= self.partition.high_watermark

    def run_when_loaded(self, rule: Callable[[S, Decision[R]], None]) -> None:
        """Run a rule that no request waits for: now, or as soon as the partition is loaded."""
        if self.state is State.LOADING:
            self._rules_after_load.append(rule)
        else:
            self._run(partial(rule, self.shard))

    def _run(self, rule: Callable[[Decision[R]], None]) -> None:
        """Run `rule`, and then the rules that follow from its decision."""
        following: Callable[[Decision[R]], None] | None = rule
        while following is not None and self.state is State.ACTIVE:
            decision: Decision[R] = Decision(self._clock.now_ms())
            following(decision)
            following = self._execute(decision)

    def _execute(self, decision: Decision[R]) -> Callable[[Decision[R]], None] | None:
        """Append the records of `decision`, set its timers, and send or queue its replies.

        Returns the decision's follow-up callback (`then`, or `refused` if the append failed), or None."""
        following = self._write(decision) if decision.records else decision.then
        for key, delay_ms in decision.timers:
            if delay_ms is None:
                self._timers.cancel(key)
            else:
                self._timers.schedule(key, delay_ms)
        for to, response in decision.replies:
            self._reply(to, response)
        return following

    def _write(self, decision: Decision[R]) -> Callable[[Decision[R]], None] | None:
        """Append the records of a decision to the log, and apply them to the state. Returns as `_execute`."""
        try:
            producer = decision.producer or NO_TRANSACTION
            encoded = batches(
                decision.records,
                self.shard.encode,
                decision.now_ms,
                producer=decision.producer,
                may_be_split=decision.may_be_split,
            )
            for batch, records in encoded:
                for offset, record in enumerate(records, self._append(batch, decision.now_ms)):
                    self.shard.replay(record, offset, producer)
                if decision.may_be_split or not decision.replies:
                    self._watch()  # at once, because a failure of the next batch can lose this one
        except KafkaError as error:
            message = error.message
            if error.code is ErrorCode.MESSAGE_TOO_LARGE:
                message = f"{message}: increase it for the topic {self.partition.topic}"
            if error.code is not self._append_error:
                self._append_error = error.code
                logger.warning(
                    "the coordinator of %s cannot append records: %s: %s", self._name, error.code.name, message
                )
            code = _coordinator_error(error.code)
            refused = decision.refused
            if refused is not None:
                return lambda later: refused(later, code)
            decision.replies = [(to, KafkaError(code, message)) for to, _ in decision.replies]
            return None
        if decision.committed is not None:
            self._run_when_committed(self._appended_end, decision.committed)
        return decision.then

    def _run_when_committed(self, end_offset: int, rule: Callable[[Decision[R]], None]) -> None:
        def resume(code: ErrorCode) -> None:
            if code is ErrorCode.NONE:
                # Run the rule in a later event-loop iteration: this callback may be called while the decision that
                # scheduled the rule is still being carried out.
                self._loop.call_soon(self._run, rule)
            elif code is ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND and self.state is not State.CLOSED:
                self._run_when_committed(end_offset, rule)

        self._when_committed(end_offset, resume)

    def _append(self, batch: bytes, now_ms: int) -> int:
        """Append a batch to the log. Returns the offset of the first record."""
        result = self.partition.append(batch, now_ms=now_ms, origin=AppendOrigin.COORDINATOR)
        assert not result.is_duplicate, "the log must not check the sequences of a coordinator"
        self._append_error = NO_ERROR
        self._appended_end = result.last_offset + 1
        return result.base_offset

    # --- replying ----------------------------------------------------------------------------------------------

    def _reply(self, to: Reply[Any], response: object) -> None:
        if self._appended_end <= self.partition.high_watermark:
            self._deliver(to, response)
        elif to in self._unanswered:
            del self._unanswered[to]
            self._unanswered[to] = self._clock.monotonic_ms() + self._commit_timeout_ms
            if self._commit_timer is None:
                self._commit_timer = self._loop.call_later(self._commit_timeout_ms / 1000, self._time_out)
            self._when_committed(self._appended_end, partial(self._deliver, to, response), self._commit_timeout_ms)
        else:
            self._watch()

    def _time_out(self) -> None:
        """Answer requests at their deadline. The partition drops their waiters only at its next periodic check."""
        now_ms, expired, self._commit_timer = self._clock.monotonic_ms(), [], None
        for to, deadline_ms in self._unanswered.items():
            if deadline_ms is not None and deadline_ms > now_ms:
                self._commit_timer = self._loop.call_later((deadline_ms - now_ms) / 1000, self._time_out)
                break
            if deadline_ms is not None:
                expired.append(to)
        for to in expired:
            self._deliver(to, None, ErrorCode.REQUEST_TIMED_OUT)

    def _deliver(self, to: Reply[Any], response: object, code: ErrorCode = NO_ERROR) -> None:
        """Answer a request, unless it has been answered. `code` says how its wait for the commit has ended."""
        if code:
            response = KafkaError(_coordinator_error(code), _WHY_UNCOMMITTED.get(code, _STOPPED))
            if code in _WHY_UNCOMMITTED:
                self._watch()
            else:
                self._fail(code)  # the records are lost
        if to in self._unanswered:
            del self._unanswered[to]
            to(response)

    def _watch(self) -> None:
        """Find out whether the appended records get lost. While a reply waits for them, its waiter does that."""
        if self._watched_end < self._appended_end and self.state is State.ACTIVE:
            self._watched_end = self._appended_end
            self._when_committed(self._appended_end, partial(self._committed, self._appended_end))

    def _committed(self, end_offset: int, code: ErrorCode) -> None:
        if code is NO_ERROR or self.state is State.CLOSED:
            return
        if code is not ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND:
            # The state includes records that are now lost. Only a reload from the log makes it correct again.
            self._fail(code)
        elif end_offset == self._appended_end:
            # The waiting clients get an error, but the records stay in the log and in the state.
            self._when_committed(end_offset, partial(self._committed, end_offset))

    # --- ending ------------------------------------------------------------------------------------------------

    def close(self, code: ErrorCode = ErrorCode.NOT_COORDINATOR) -> None:
        """Drop all state. Waiting requests get the error `code`."""
        if self.state is State.CLOSED:
            return
        self.state = State.CLOSED
        self._timers.close()
        for waiting in (self._loading, self._commit_timer):
            if waiting is not None:
                waiting.cancel()
        for reply in tuple(self._unanswered):
            self._deliver(reply, KafkaError(code, _STOPPED))

    def _fail(self, code: ErrorCode) -> None:
        if self.state is State.CLOSED:
            return
        if code is not ErrorCode.NOT_LEADER_OR_FOLLOWER:
            logger.warning("the coordinator of %s failed and drops its state: %s", self._name, code.name)
        self.close(_coordinator_error(code))
        self._on_failure(self, code)

    def _when_committed(
        self, end_offset: int, waiter: Callable[[ErrorCode], None], timeout_ms: int | None = None
    ) -> None:
        try:
            self.partition.when_committed(end_offset, waiter, timeout_ms)
        except KafkaError as error:
            self._fail(error.code)


# --- errors of the partition, as clients of the coordinator know them ------------------------------------------------

_STOPPED = "this coordinator has stopped; look up the new one"
_WHY_UNCOMMITTED = {
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND: "too few replicas are in sync",
    ErrorCode.REQUEST_TIMED_OUT: "the coordinator's records were not committed in time",
}
_MEANING = {
    # The internal topic is unavailable or has too few in-sync replicas. The client may retry with this coordinator.
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.REQUEST_TIMED_OUT: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    # This node is no longer the coordinator. The client must look up the new one.
    ErrorCode.NOT_LEADER_OR_FOLLOWER: ErrorCode.NOT_COORDINATOR,
    ErrorCode.FENCED_LEADER_EPOCH: ErrorCode.NOT_COORDINATOR,
    ErrorCode.KAFKA_STORAGE_ERROR: ErrorCode.NOT_COORDINATOR,
    # The record is too large for the internal topic. A retry would fail, too, and the client's request was valid.
    ErrorCode.MESSAGE_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
    ErrorCode.RECORD_LIST_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
    ErrorCode.INVALID_FETCH_SIZE: ErrorCode.UNKNOWN_SERVER_ERROR,
}


def _coordinator_error(code: ErrorCode) -> ErrorCode:
    """The error code for the client. Codes without a translation are returned unchanged."""
    return _MEANING.get(code, code)
