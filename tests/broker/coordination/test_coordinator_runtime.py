"""The coordinator runtime, tested with a minimal shard: a set of names."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from support.groups import Asked, LoopClock, MemoryPartition, VirtualTimeLoop

from millstream.broker.coordination import (
    NO_TRANSACTION,
    CoordinatorRuntime,
    DataNeeded,
    Decision,
    Reply,
    TimerKey,
    TransactionalProducer,
)
from millstream.broker.coordination.records import LOAD_BYTES_MAX
from millstream.broker.coordination.runtime import ATTEMPTS_MAX
from millstream.broker.event_loop.slices import SLICE_MS, Slices
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import ControlType, build_batch, end_transaction_marker
from millstream.protocol.records import Record as LogRecord

COMMIT_TIMEOUT_MS = 5000


class Names:
    """A set of names. A record in lower case adds a name, and one in upper case removes it."""

    def __init__(self) -> None:
        self.names: set[str] = set()
        self.pending: dict[TransactionalProducer, list[str]] = {}
        self.offsets: list[int] = []
        self.replayed = 0
        self.expired: list[str] = []

    def encode(self, record: str) -> tuple[bytes, bytes | None]:
        return record.lower().encode(), None if record.isupper() else b""

    def decode(self, key: bytes, value: bytes | None) -> str | None:
        if key.startswith(b"?"):
            return None
        return key.decode() if value is not None else key.decode().upper()

    def base_key(self, key: bytes) -> bytes | None:
        return None

    def replay(self, record: str, offset: int, producer: TransactionalProducer) -> None:
        self.replayed += 1
        self.offsets.append(offset)
        if producer is NO_TRANSACTION:
            self._apply(record)
        else:
            self.pending.setdefault(producer, []).append(record)

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        for record in self.pending.pop(producer, []):
            if control_type is ControlType.COMMIT:
                self._apply(record)

    def _apply(self, record: str) -> None:
        if record.isupper():
            self.names.discard(record.lower())
        else:
            self.names.add(record)

    def loaded(self, decision: Decision[str]) -> None:
        for name in sorted(self.names):
            decision.schedule(("remove", name), 100_000)

    def expire(self, key: TimerKey, decision: Decision[str]) -> None:
        self.expired.append(key[1])
        decision.records.append(key[1].upper())

    # --- rules ---

    def add(self, *names: str) -> Callable[[Names, Decision[str], Reply], None]:
        def rule(shard: Names, decision: Decision[str], reply: Reply) -> None:
            if "taken" in names:
                raise KafkaError(ErrorCode.INVALID_REQUEST, "taken")
            decision.records += names
            decision.reply(reply, sorted(shard.names | set(names)))

        return rule


def names(shard: Names, decision: Decision[str], reply: Reply) -> None:
    decision.reply(reply, sorted(shard.names))


class World:
    def __init__(self) -> None:
        self.loop = VirtualTimeLoop()
        self.clock = LoopClock(self.loop, 0)
        self.partition = MemoryPartition(self.loop)
        self.shards: list[Names] = []
        self.runtime: CoordinatorRuntime[Names, str] = CoordinatorRuntime(
            self._make_shard,
            clock=self.clock,
            loop=self.loop,
            slices=Slices(self.loop, now_ms=itertools.count().__next__),
            commit_timeout_ms=COMMIT_TIMEOUT_MS,
        )

    def _make_shard(self, index: int, leader_epoch: int) -> Names:
        self.shards.append(Names())
        return self.shards[-1]

    def elect(self, epoch: int = 0) -> None:
        self.runtime.elect(self.partition, epoch)
        self.loop.settle()

    def ask(self, rule: Callable[[Names, Decision[str], Reply], None]) -> Asked:
        async def outcome() -> Any:
            try:
                return await self.runtime.ask(0, rule)
            except KafkaError as error:
                return error.code

        asked = Asked(self.loop.create_task(outcome()))
        self.loop.settle()
        return asked

    def add(self, *added: str) -> Asked:
        return self.ask(self.shards[-1].add(*added))

    @property
    def names(self) -> Any:
        return self.ask(names).response


@pytest.fixture
def world() -> Iterator[World]:
    world = World()
    world.elect()
    yield world
    world.runtime.close()
    world.loop.settle()
    world.loop.close()


def test_rule_sees_uncommitted_records_of_earlier_rules(world: World) -> None:
    world.partition.hold()
    first, second = world.add("a"), world.add("b")
    assert first.is_waiting and second.is_waiting
    world.partition.release()
    world.loop.settle()
    assert (first.response, second.response) == (["a"], ["a", "b"])


def test_reply_without_records_waits_for_the_commit_of_earlier_records(world: World) -> None:
    world.partition.hold()
    world.add("a")
    reading = world.ask(names)
    refused = world.add("taken")
    assert reading.is_waiting and refused.is_waiting
    world.partition.release()
    world.loop.settle()
    assert reading.response == ["a"]
    assert refused.response is ErrorCode.INVALID_REQUEST


def test_reply_is_immediate_when_everything_is_committed(world: World) -> None:
    world.add("a")
    world.partition.hold()
    assert world.names == ["a"]


def test_rule_that_raises_appends_nothing(world: World) -> None:
    assert world.add("taken").response is ErrorCode.INVALID_REQUEST
    assert world.names == []
    assert world.partition.log.log_end_offset == 0


def test_rule_runs_again_with_more_data_until_it_replies_or_has_had_too_many_attempts(world: World) -> None:
    def ask(enough: int) -> Asked:
        def rule(data: int, shard: Names, decision: Decision[str], reply: Reply) -> None:
            decision.reply(reply, data if data == enough else DataNeeded())

        async def obtain(data: int, needed: DataNeeded) -> int:
            return data + 1

        replying = world.runtime.reply_of(lambda reply: world.runtime.submit_with(0, 1, rule, obtain, reply))
        asked = Asked(world.loop.create_task(replying))
        world.loop.settle()
        return asked

    assert ask(enough=ATTEMPTS_MAX).response == ATTEMPTS_MAX
    with pytest.raises(KafkaError) as refused:
        _ = ask(enough=ATTEMPTS_MAX + 1).response
    assert refused.value.code is ErrorCode.COORDINATOR_NOT_AVAILABLE


@pytest.mark.parametrize("error", [KafkaError(ErrorCode.POLICY_VIOLATION), ValueError("a bug")])
def test_request_is_answered_when_its_data_cannot_be_obtained(world, error, caplog):
    async def obtain(data, needed):
        raise error

    replies = []
    world.runtime.submit_with(
        0, 1, lambda _, shard, decision, to: decision.reply(to, DataNeeded()), obtain, replies.append
    )
    world.loop.settle()

    assert [each.code for each in replies] == [getattr(error, "code", ErrorCode.UNKNOWN_SERVER_ERROR)]
    assert ("a bug" in caplog.text) is isinstance(error, ValueError)


def test_failed_append_becomes_the_reply_and_keeps_the_state(world: World) -> None:
    world.add("a")
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    assert world.add("b").response is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert world.names == ["a"]


def test_rule_chooses_the_replies_to_a_failed_append(world: World) -> None:
    def rule(shard: Names, decision: Decision[str], reply: Reply) -> None:
        decision.records.append("b")
        decision.then = lambda later: later.reply(reply, "written")
        decision.refused = lambda later, code: later.reply(reply, code)

    assert world.ask(rule).response == "written"
    world.partition.refuse_with = ErrorCode.MESSAGE_TOO_LARGE
    assert world.ask(rule).response is ErrorCode.UNKNOWN_SERVER_ERROR


def test_coordinator_reloads_after_a_failed_commit(world: World) -> None:
    world.add("a")
    world.partition.hold()
    lost = world.add("b")
    world.partition.fail_commits(ErrorCode.KAFKA_STORAGE_ERROR)
    world.loop.settle()
    assert lost.response is ErrorCode.NOT_COORDINATOR
    assert world.ask(names).response is ErrorCode.COORDINATOR_NOT_AVAILABLE
    world.loop.advance(500)
    assert world.names == ["a"]
    assert len(world.shards) == 2


def test_waiting_requests_get_not_coordinator_when_leadership_is_lost(world: World) -> None:
    waiting = world.ask(lambda shard, decision, reply: None)
    world.partition.hold()
    uncommitted = world.add("a")
    world.runtime.resign(0)
    world.loop.settle()
    assert waiting.response is uncommitted.response is ErrorCode.NOT_COORDINATOR
    assert world.ask(names).response is ErrorCode.NOT_COORDINATOR
    world.loop.advance(60_000)
    assert len(world.shards) == 1, "a partition without leadership must not be loaded again"


def test_coordinator_does_not_reload_when_a_commit_fails_because_leadership_moved(world: World) -> None:
    world.partition.hold()
    lost = world.add("a")
    world.partition.fail_commits(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    world.runtime.resign(0)
    world.loop.settle()
    assert lost.response is ErrorCode.NOT_COORDINATOR
    world.loop.advance(60_000)
    assert len(world.shards) == 1


def test_repeated_election_with_the_same_epoch_does_nothing(world: World) -> None:
    world.elect(0)
    assert len(world.shards) == 1
    world.add("a")
    world.elect(1)
    assert len(world.shards) == 2
    assert world.names == ["a"]


def test_waiting_request_succeeds_when_the_leader_continues_in_a_new_epoch(world: World) -> None:
    world.partition.hold()
    waiting = world.add("a")
    world.runtime.elect_or_continue(world.partition, 1)
    world.partition.release()
    world.loop.settle()
    assert (waiting.response, len(world.shards)) == (["a"], 1)


def test_failed_coordinator_is_loaded_again_when_the_leader_continues_in_a_new_epoch(world: World) -> None:
    world.add("a")
    world.partition.log.read_error = ErrorCode.KAFKA_STORAGE_ERROR
    world.elect(1)
    world.partition.log.read_error = None
    world.runtime.elect_or_continue(world.partition, 2)
    world.loop.settle()
    assert world.ask(names).response == ["a"]


def test_slow_commit_times_out_but_is_not_undone(world: World) -> None:
    world.partition.hold()
    slow = world.add("a")
    world.loop.advance(COMMIT_TIMEOUT_MS - 1000)
    later = world.add("b")
    world.loop.advance(1000)
    assert slow.response is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert later.is_waiting
    world.partition.release()
    world.loop.settle()
    assert later.response == ["a", "b"]


def test_disconnected_client_does_not_affect_other_requests(world: World) -> None:
    world.partition.hold()
    disconnected, connected = world.add("a"), world.add("b")
    disconnected.disconnect()
    world.partition.release()
    world.loop.settle()
    assert connected.response == ["a", "b"]


def test_timer_rule_can_append_records(world: World) -> None:
    world.add("a", "b")
    world.elect(1)
    world.loop.advance(100_000)
    assert world.names == []
    assert world.shards[-1].expired == ["a", "b"]
    assert world.shards[0].expired == [], "timers of the replaced coordinator must not expire"


def test_large_decision_is_split_into_batches_when_it_may_be(world: World) -> None:
    def rule(shard: Names, decision: Decision[str], reply: Reply) -> None:
        decision.records += [f"{number:05}" + "x" * 1000 for number in range(1000)]
        decision.may_be_split = True
        decision.reply(reply, "done")

    assert world.ask(rule).response == "done"
    assert 3 <= len(world.partition.log.batches) <= 5
    assert len(world.shards[-1].names) == 1000


def test_run_on_all_waits_for_partitions_that_are_loading(world: World) -> None:
    world.add("a", "b")
    world.partition.high_watermark = 0
    world.elect(1)
    assert world.ask(names).response is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    world.runtime.run_on_all(lambda shard, decision: decision.records.append("A"))
    world.partition.release()
    world.loop.settle()
    assert world.names == ["b"]


def test_loading_waits_until_all_records_are_committed(world: World) -> None:
    """Uncommitted records may still be truncated. The coordinator's state must not include them."""
    world.add("a")
    world.partition.hold()
    world.add("b")
    world.elect(1)
    assert world.ask(names).response is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    world.partition.release()
    world.loop.settle()
    assert world.names == ["a", "b"]


def test_loading_starts_as_soon_as_enough_replicas_are_in_sync(world: World) -> None:
    """Regression test: loading failed without enough in-sync replicas, and was repeated only after a growing delay."""
    world.add("a")
    world.partition.hold()
    world.add("b")
    world.elect(1)
    for _ in range(4):
        world.partition.lose_replicas()
    assert world.ask(names).response is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    world.partition.release()
    world.loop.settle()
    assert world.names == ["a", "b"]


def test_coordinator_keeps_its_state_when_too_few_replicas_are_in_sync(world: World) -> None:
    world.partition.hold()
    failed = world.add("a")
    world.partition.lose_replicas()
    world.loop.settle()
    assert failed.response is ErrorCode.COORDINATOR_NOT_AVAILABLE
    reading = world.ask(names)
    assert reading.is_waiting, "the response depends on an uncommitted record"
    world.partition.release()
    world.loop.settle()
    assert reading.response == ["a"]
    assert len(world.shards) == 1


@pytest.mark.parametrize("has_reply", [True, False])
def test_lost_records_leave_the_state_when_no_reply_waits_for_them(world: World, has_reply: bool) -> None:
    world.add("a")
    world.partition.hold()
    if has_reply:
        world.add("b")
    else:
        world.runtime.run_on(0, lambda shard, decision: decision.records.append("b"))
    for _ in range(3):
        world.partition.lose_replicas()

    world.partition.fail_commits(ErrorCode.KAFKA_STORAGE_ERROR)

    world.loop.advance(1000)
    assert world.names == ["a"]


def test_split_decision_leaves_the_state_when_its_second_batch_loses_the_first(world: World) -> None:
    partition, append = world.partition, world.partition.append

    def append_once(records, **options):
        if partition.log.batches:
            partition.fail_commits(ErrorCode.KAFKA_STORAGE_ERROR)
            raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is full")
        return append(records, **options)

    def rule(shard: Names, decision: Decision[str]) -> None:
        decision.records += ["a" * 300_000, "b"]
        decision.may_be_split = True

    partition.append = append_once
    world.runtime.run_on(0, rule)

    world.loop.advance(1000)
    assert world.names == []


def test_first_reload_after_a_failed_commit_is_immediate(world: World) -> None:
    world.add("a")
    world.loop.advance(10_000)
    world.partition.hold()
    world.add("b")
    world.partition.fail_commits(ErrorCode.KAFKA_STORAGE_ERROR)
    world.loop.advance(0)
    assert world.names == ["a"]


def test_event_loop_serves_others_while_large_partitions_load(world: World) -> None:
    for number in range(40):
        world.add(*(f"{number}-{index}-" + "x" * 1000 for index in range(100)))
    assert sum(len(batch) for _, batch in world.partition.log.batches) > 3 * LOAD_BYTES_MAX
    replayed_at_once: list[int] = []

    async def count() -> None:
        before = 0
        while before < 3 * 4000:
            await asyncio.sleep(0)
            replayed = sum(shard.replayed for shard in world.shards[1:])
            replayed_at_once.append(replayed - before)
            before = replayed

    counting = world.loop.create_task(count())
    for index in range(3):
        world.runtime.elect(MemoryPartition(world.loop, index, world.partition.log), 1)
    world.loop.settle()

    assert counting.done()
    # A record takes 1 ms here. All partitions share the slice of each iteration.
    assert max(replayed_at_once) <= 4 * SLICE_MS
    assert len(world.names) == 4000


def test_loading_ignores_unknown_record_types_and_control_batches(world: World) -> None:
    world.add("a", "?future")
    marker = end_transaction_marker(
        ControlType.COMMIT, producer_id=1, producer_epoch=0, coordinator_epoch=0, timestamp_ms=0
    )
    world.partition.log.put(marker)
    world.add("b")
    world.elect(1)
    assert world.names == ["a", "b"]


def test_loading_ignores_records_without_a_key(world: World) -> None:
    keyless = LogRecord(offset=0, timestamp=0, key=None, value=b"", headers=[])
    world.partition.log.put(build_batch([keyless]))
    world.partition.high_watermark = world.partition.log.log_end_offset
    world.add("a")
    world.elect(1)
    assert world.names == ["a"]


def test_delay_between_loads_grows_while_the_partition_is_unreadable(world: World) -> None:
    world.add("a")
    world.partition.log.read_error = ErrorCode.KAFKA_STORAGE_ERROR
    world.elect(1)
    assert world.ask(names).response is ErrorCode.COORDINATOR_NOT_AVAILABLE
    world.loop.advance(600_000)
    loads = len(world.shards) - 1
    assert 10 < loads < 20
    world.partition.log.read_error = None
    world.loop.advance(60_000)
    assert world.names == ["a"]


def test_waiting_requests_get_an_error_when_the_runtime_is_closed(world: World) -> None:
    waiting = world.ask(lambda shard, decision, reply: None)
    world.runtime.close()
    world.loop.settle()
    assert waiting.response is ErrorCode.NOT_COORDINATOR
    assert world.ask(names).response is ErrorCode.NOT_COORDINATOR


# --- transactions ------------------------------------------------------------------------------------------------


def add_in_transaction(world: World, producer: TransactionalProducer, name: str) -> Any:
    def rule(shard: Names, decision: Decision[str], reply: Reply) -> None:
        decision.producer = producer
        decision.records.append(name)
        decision.reply(reply, "written")

    return world.ask(rule).response


def end_transaction(world: World, producer: TransactionalProducer, control_type: ControlType) -> Asked:
    asked = Asked(world.runtime.end_transaction(0, producer, control_type, 3))
    world.loop.settle()
    return asked


def test_transactional_records_take_effect_with_the_commit_marker(world: World) -> None:
    committed, aborted, unfinished = (TransactionalProducer(producer_id, 0) for producer_id in (5, 6, 7))
    for producer, name in ((committed, "a"), (aborted, "b"), (unfinished, "c")):
        assert add_in_transaction(world, producer, name) == "written"
    assert world.names == []

    end_transaction(world, committed, ControlType.COMMIT)
    end_transaction(world, aborted, ControlType.ABORT)

    assert world.names == ["a"]
    world.elect(1)
    assert world.names == ["a"]
    assert world.shards[1].pending == world.shards[0].pending == {unfinished: ["c"]}
    assert (world.shards[0].offsets, world.shards[1].offsets) == ([0, 1, 2], [0, 2]), "loading skips aborted records"


def test_end_of_a_transaction_waits_for_the_commit_of_its_marker(world: World) -> None:
    world.partition.hold()
    ending = end_transaction(world, TransactionalProducer(5, 0), ControlType.COMMIT)
    assert ending.is_waiting
    world.partition.release()
    world.loop.settle()
    assert ending.response is None


def test_committed_rule_runs_only_after_the_commit(world: World) -> None:
    committed: list[str] = []

    def rule(shard: Names, decision: Decision[str], reply: Reply) -> None:
        decision.records.append("a")
        decision.committed = lambda later: committed.extend(shard.names)

    world.partition.hold()
    world.ask(rule)
    world.partition.lose_replicas()
    world.loop.settle()
    assert committed == []
    world.partition.release()
    world.loop.settle()
    assert committed == ["a"]


def test_committed_rule_does_not_run_when_the_records_are_lost(world: World) -> None:
    committed: list[str] = []

    def rule(shard: Names, decision: Decision[str], reply: Reply) -> None:
        decision.records.append("a")
        decision.committed = lambda later: committed.append("a")

    world.partition.hold()
    world.ask(rule)
    world.partition.fail_commits(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    world.loop.settle()
    assert committed == []
