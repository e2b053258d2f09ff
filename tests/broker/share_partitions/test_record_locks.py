"""Which records a share group gets, and what becomes of them."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GroupConfig, group_config
from millstream.broker.event_loop.slices import finish
from millstream.broker.share_coordinator.state_batches import RecordState, StateBatch, merge
from millstream.broker.share_partitions.record_locks import (
    ACCEPT,
    GAP,
    RANGES_MAX,
    REJECT,
    RELEASE,
    RENEW,
    Acknowledgement,
    Change,
    RecordLocks,
)
from millstream.broker.share_partitions.record_ranges import Span
from millstream.protocol.errors import ErrorCode, KafkaError


def settings(*, lock_ms: int, delivery_count_limit: int, record_locks_max: int) -> GroupConfig:
    return replace(
        group_config(BrokerConfig.from_properties({}), {}),
        share_record_lock_duration_ms=lock_ms,
        share_delivery_count_limit=delivery_count_limit,
        share_partition_max_record_locks=record_locks_max,
    )


CONFIG = settings(lock_ms=30_000, delivery_count_limit=5, record_locks_max=2000)
LOG = [Span(0, 9), Span(10, 14), Span(15, 39)]

Batches = list[tuple[int, int, int, int]]


def acquired(
    locks: RecordLocks,
    member: str = "A",
    *,
    records_max: int = 500,
    is_strict: bool = False,
    config: GroupConfig = CONFIG,
    now_ms: int = 0,
    log: list[Span] = LOG,
    hidden: list[Span] | None = None,
) -> list[tuple[int, int, int]]:
    """The first and last offset and the delivery count of each range."""
    read = [batch for batch in log if batch.last >= locks.next_offset]
    found, _ = locks.acquire(
        member, read, config, now_ms, records_max=records_max, is_strict=is_strict, hidden=hidden or []
    )
    return [(first, last, count) for first, last, count in found]


def acknowledge(
    locks: RecordLocks,
    first: int,
    last: int,
    *types: int,
    member: str = "A",
    config: GroupConfig = CONFIG,
    now_ms: int = 0,
) -> Batches:
    """Returns what was stored."""
    change = finish(locks.acknowledge(member, [Acknowledgement(first, last, types)], config, now_ms))
    locks.complete(change)
    return [(first, last, state, count) for first, last, state, count in change.batches]


def test_whole_batches_are_acquired_until_there_are_enough_records() -> None:
    locks = RecordLocks(0)

    assert acquired(locks, records_max=11) == [(0, 14, 1)]
    assert acquired(locks, "B") == [(15, 39, 1)]
    assert acquired(locks) == []


def test_strict_limit_ends_inside_a_batch() -> None:
    locks = RecordLocks(0)

    assert acquired(locks, records_max=11, is_strict=True) == [(0, 10, 1)]
    assert acquired(locks, records_max=11, is_strict=True) == [(11, 21, 1)]


def test_released_records_are_delivered_again() -> None:
    locks = RecordLocks(0)
    acquired(locks, records_max=10)

    assert acknowledge(locks, 5, 7, RELEASE, REJECT, ACCEPT) == [(5, 5, 0, 1), (6, 6, 4, 1), (7, 7, 2, 1)]

    assert acquired(locks, "B", records_max=1) == [(5, 5, 2)]
    assert locks.start_offset == 0


def test_start_moves_over_finished_records() -> None:
    locks = RecordLocks(0)
    acquired(locks)

    acknowledge(locks, 3, 5, ACCEPT)
    assert (locks.start_offset, locks.finished_count) == (0, 3)
    acknowledge(locks, 0, 2, GAP)

    assert (locks.start_offset, locks.finished_count) == (6, 0)


def test_nobody_gets_records_while_their_result_is_stored() -> None:
    locks = RecordLocks(0)
    acquired(locks, records_max=1)
    change = finish(locks.acknowledge("A", [Acknowledgement(0, 9, [RELEASE])], CONFIG, 0))

    assert acquired(locks, "B", records_max=1) == [(10, 14, 1)]
    with pytest.raises(KafkaError) as refused:
        acknowledge(locks, 0, 0, ACCEPT)
    assert refused.value.code is ErrorCode.INVALID_RECORD_STATE
    assert locks.expire(CONFIG.share_record_lock_duration_ms, CONFIG) == (StateBatch(10, 14, 0, 1),)

    locks.complete(change)
    assert acquired(locks, "B", records_max=1) == [(0, 9, 2)]


def test_acknowledgement_that_is_cancelled_between_two_slices_changes_nothing() -> None:
    locks = RecordLocks(0)
    acquired(locks, records_max=1)
    steps = locks.acknowledge("A", [Acknowledgement(0, 9, [ACCEPT, RELEASE] * 5)], CONFIG, 0)
    next(steps)

    steps.close()

    assert acknowledge(locks, 0, 9, ACCEPT) == [(0, 9, 2, 1)]


def test_records_are_acquired_again_when_their_result_cannot_be_stored() -> None:
    locks = RecordLocks(0)
    acquired(locks, records_max=1)
    change = finish(locks.acknowledge("A", [Acknowledgement(0, 9, [ACCEPT])], CONFIG, 0))

    locks.undo(change)

    assert locks.finished_count == 0
    assert acknowledge(locks, 0, 9, ACCEPT) == [(0, 9, 2, 1)]
    assert locks.start_offset == 10


@pytest.mark.parametrize(
    ("first", "last", "types", "member", "code"),
    [
        pytest.param(0, 3, [ACCEPT], "B", ErrorCode.INVALID_RECORD_STATE, id="another member"),
        pytest.param(10, 12, [ACCEPT], "A", ErrorCode.INVALID_RECORD_STATE, id="released"),
        pytest.param(8, 10, [ACCEPT] * 3, "A", ErrorCode.INVALID_RECORD_STATE, id="partly released"),
        pytest.param(8, 15, [ACCEPT], "A", ErrorCode.INVALID_REQUEST, id="never delivered"),
    ],
)
def test_invalid_acknowledgement_changes_nothing(
    first: int, last: int, types: list[int], member: str, code: ErrorCode
) -> None:
    locks = RecordLocks(0)
    acquired(locks, records_max=15)
    acknowledge(locks, 10, 14, RELEASE)

    with pytest.raises(KafkaError) as refused:
        acknowledgements = [Acknowledgement(5, 5, [ACCEPT]), Acknowledgement(first, last, types)]
        finish(locks.acknowledge(member, acknowledgements, CONFIG, 0))

    assert refused.value.code is code
    assert acknowledge(locks, 0, 9, ACCEPT) == [(0, 9, 2, 1)]


def test_renewed_lock_expires_later() -> None:
    locks = RecordLocks(0)
    acquired(locks, records_max=15)

    assert acknowledge(locks, 8, 9, RENEW, now_ms=20_000) == []

    assert locks.next_deadline_ms == 30_000
    assert locks.expire(30_000, CONFIG) == (StateBatch(0, 7, 0, 1), StateBatch(10, 14, 0, 1))
    assert locks.next_deadline_ms == 50_000
    assert acknowledge(locks, 8, 9, ACCEPT) == [(8, 9, 2, 1)]


def test_records_are_archived_after_the_last_delivery() -> None:
    locks = RecordLocks(0)
    config = settings(lock_ms=1000, delivery_count_limit=2, record_locks_max=2000)
    acquired(locks, records_max=1, config=config)
    locks.release("A", config)
    acquired(locks, records_max=1, config=config)

    assert locks.release("A", config) == (StateBatch(0, 9, 4, 2),)
    assert locks.start_offset == 10


def test_suspects_are_delivered_in_smaller_and_smaller_groups() -> None:
    locks = RecordLocks(0, [StateBatch(0, 7, 0, 3)])
    log = [Span(0, 7), Span(8, 9)]

    assert acquired(locks, log=log) == [(0, 3, 4)]
    assert acquired(locks, "B", log=log) == [(4, 7, 4)]
    locks.release("A", CONFIG)
    assert acquired(locks, log=log) == [(0, 0, 5)]
    assert acquired(locks, log=log) == [(1, 1, 5)]


def test_only_released_records_are_delivered_at_the_limit_of_locks() -> None:
    locks = RecordLocks(0)
    config = settings(lock_ms=1000, delivery_count_limit=5, record_locks_max=12)

    assert acquired(locks, config=config) == [(0, 11, 1)], "the limit divides a batch"
    assert acquired(locks, "B", config=config) == []
    acknowledge(locks, 4, 5, RELEASE, config=config)
    assert acquired(locks, "B", config=config) == [(4, 5, 2)]
    acknowledge(locks, 0, 3, ACCEPT, config=config)
    assert acquired(locks, "B", config=config) == [(12, 15, 1)]


def test_records_that_were_released_one_by_one_are_delivered_with_several_requests() -> None:
    locks = RecordLocks(0)
    released = RANGES_MAX + 10
    acquired(locks, log=[Span(0, 2 * released)], records_max=2 * released)
    acknowledge(locks, 0, 2 * released - 1, *[RELEASE, ACCEPT] * released)

    first, second = (acquired(locks, log=[Span(0, 2 * released - 1)], records_max=released) for _ in range(2))

    assert [len(first), len(second)] == [RANGES_MAX, 10]


def test_hidden_records_are_archived() -> None:
    locks = RecordLocks(0)

    assert acquired(locks, hidden=[Span(0, 9), Span(15, 39)]) == [(10, 14, 1)]

    assert (locks.start_offset, locks.end_offset) == (10, 40)
    acknowledge(locks, 10, 14, ACCEPT)
    assert locks.start_offset == 40


def test_records_before_the_start_of_the_log_are_dropped() -> None:
    locks = RecordLocks(0)
    acquired(locks, records_max=15)
    acknowledge(locks, 3, 9, RELEASE)

    assert locks.drop_before(8) == (StateBatch(3, 7, RecordState.ARCHIVED, 1),)

    assert acquired(locks, "B", records_max=1) == [(8, 9, 2)]
    assert acknowledge(locks, 0, 2, ACCEPT) == [(0, 2, RecordState.ACKNOWLEDGED, 1)], "its member still has it"
    acknowledge(locks, 10, 14, ACCEPT)
    locks.release("B", CONFIG)
    locks.drop_before(100)
    assert (locks.start_offset, locks.end_offset) == (100, 100)


def test_records_without_a_stored_result_are_free_after_loading() -> None:
    locks = RecordLocks(2, [StateBatch(5, 6, 2, 1), StateBatch(8, 8, 0, 2)])

    assert locks.finished_count == 2
    assert acquired(locks, log=[Span(0, 8)]) == [(2, 4, 1), (7, 7, 1), (8, 8, 3)]


class Model:
    """One entry for each record: state, delivery count, owner and deadline. Compares the locks with it."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.config = settings(lock_ms=10, delivery_count_limit=4, record_locks_max=self.random.choice([8, 30]))
        self.locks = RecordLocks(0)
        self.log = [Span(0, 4)]
        self.now_ms = 0
        self.finished: set[int] = set()
        self.owners: dict[int, str] = {}
        self.counts: dict[int, int] = {}
        self.changes: list[tuple[Change, dict[int, int]]] = []
        self.stored: tuple[StateBatch, ...] = ()

    def step(self) -> None:
        action = self.random.choice(
            [
                self.acquire,
                self.acquire,
                self.acknowledge,
                self.acknowledge,
                self.store,
                self.pass_time,
                self.leave,
                self.fail_over,
            ]
        )
        action()
        self.check()

    def acquire(self) -> None:
        if self.random.random() < 0.5:
            start = self.log[-1].last + 1
            self.log.append(Span(start, start + self.random.randrange(6)))
        member = self.random.choice("ABC")
        read = [batch for batch in self.log if batch.last >= self.locks.next_offset]
        found, archived = self.locks.acquire(
            member,
            read,
            self.config,
            self.now_ms,
            records_max=self.random.randrange(1, 12),
            is_strict=self.random.random() < 0.3,
        )
        assert not archived
        for first, last, count in found:
            for offset in range(first, last + 1):
                assert offset not in self.owners, f"{offset} is delivered to two members"
                assert offset not in self.finished, f"{offset} is delivered after it was finished"
                assert count == self.counts.get(offset, 0) + 1 <= self.config.share_delivery_count_limit
                self.owners[offset], self.counts[offset] = member, count

    def acknowledge(self) -> None:
        pending = {offset for _, kinds in self.changes for offset in kinds}
        mine = sorted(set(self.owners) - pending)
        if not mine:
            return
        first = self.random.choice(mine)
        last = first
        while last + 1 in mine and self.owners[last + 1] == self.owners[first] and self.random.random() < 0.8:
            last += 1
        types = [self.random.choice([ACCEPT, RELEASE, REJECT]) for _ in range(first, last + 1)]
        acknowledgement = Acknowledgement(first, last, types)
        change = finish(self.locks.acknowledge(self.owners[first], [acknowledgement], self.config, self.now_ms))
        self.changes.append((change, dict(zip(range(first, last + 1), types, strict=True))))

    def store(self) -> None:
        if not self.changes:
            return
        change, kinds = self.changes.pop(self.random.randrange(len(self.changes)))
        if self.random.random() < 0.3:
            self.locks.undo(change)
            return
        self.stored = merge((*self.stored, *change.batches))
        self.locks.complete(change)
        for offset, kind in kinds.items():
            del self.owners[offset]
            if kind != RELEASE or self.counts[offset] == self.config.share_delivery_count_limit:
                self.finished.add(offset)

    def pass_time(self) -> None:
        self.now_ms += self.random.randrange(8)
        self.released(self.locks.expire(self.now_ms, self.config))

    def leave(self) -> None:
        self.released(self.locks.release(self.random.choice("ABC"), self.config))

    def released(self, batches: tuple[StateBatch, ...]) -> None:
        self.stored = merge((*self.stored, *batches))
        for first, last, state, count in batches:
            for offset in range(first, last + 1):
                del self.owners[offset]
                assert count == self.counts[offset]
                if state == RecordState.ARCHIVED:
                    self.finished.add(offset)

    def fail_over(self) -> None:
        """Another leader loads the stored state. Unfinished changes may or may not be stored."""
        if self.random.random() > 0.2:
            return
        for change, kinds in self.changes:
            if self.random.random() < 0.5:
                self.stored = merge((*self.stored, *change.batches))
                for offset, kind in kinds.items():
                    if kind != RELEASE or self.counts[offset] == self.config.share_delivery_count_limit:
                        self.finished.add(offset)
        self.changes.clear()
        self.owners.clear()
        start = next(offset for offset in range(self.log[-1].last + 2) if offset not in self.finished)
        self.locks = RecordLocks(start, merge(self.stored, start))
        self.counts = {
            offset: batch.delivery_count
            for batch in self.stored
            for offset in range(batch.first_offset, batch.last_offset + 1)
        }

    def check(self) -> None:
        locks = self.locks
        assert locks.start_offset not in self.finished
        assert all(offset in self.finished for offset in range(locks.start_offset))
        assert (locks.next_deadline_ms is None) == (not set(self.owners) - {o for _, k in self.changes for o in k})


@pytest.mark.parametrize("seed", range(25))
def test_every_record_has_one_owner_and_is_finished_once(seed: int) -> None:
    model = Model(seed)
    for _ in range(150):
        model.step()
    model.random = random.Random(0)
    while len(model.finished) <= model.log[-1].last:
        for change, _ in model.changes:
            model.locks.undo(change)
        model.changes.clear()
        for member in "ABC":
            model.released(model.locks.release(member, model.config))
        read = [batch for batch in model.log if batch.last >= model.locks.next_offset]
        found, _ = model.locks.acquire("A", read, model.config, 0, records_max=100)
        assert found or len(model.finished) > model.log[-1].last, "unfinished records must be delivered again"
        for first, last, count in found:
            for offset in range(first, last + 1):
                model.owners[offset], model.counts[offset] = "A", count
            acknowledge(model.locks, first, last, ACCEPT, config=model.config)
            model.finished.update(range(first, last + 1))
            for offset in range(first, last + 1):
                del model.owners[offset]
