"""Limits of transactional ids and open transactions."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from support.groups import Asked
from support.transactions import TransactionWorld
from support.transactions.world import TIMEOUT_MS

from millstream.broker.coordination import TransactionalProducer
from millstream.broker.transactions.limits import IDLE_MS_MIN
from millstream.protocol.errors import ErrorCode, KafkaError

StartWorld = Callable[[dict[str, str]], TransactionWorld]


@pytest.fixture
def start_world() -> Iterator[StartWorld]:
    started: list[TransactionWorld] = []

    def start(settings: dict[str, str]) -> TransactionWorld:
        started.append(TransactionWorld(settings))
        return started[-1]

    yield start
    for world in started:
        world.close()


def code_of(asked: Asked) -> ErrorCode:
    try:
        asked.response  # noqa: B018
    except KafkaError as error:
        return error.code
    return ErrorCode.NONE


def test_new_transactional_id_is_refused_when_there_are_too_many(
    start_world: StartWorld, caplog: pytest.LogCaptureFixture
) -> None:
    world = start_world({"max.transactional.ids": "2"})
    assert [code_of(world.init(each)) for each in ("a", "b", "c")] == [
        ErrorCode.NONE,
        ErrorCode.NONE,
        ErrorCode.POLICY_VIOLATION,
    ]
    assert "'c' was refused because of max.transactional.ids=2" in caplog.text
    assert code_of(world.init("a")) is ErrorCode.NONE
    world.advance(8 * 24 * 3600_000)  # the unused ids expire
    assert code_of(world.init("c")) is ErrorCode.NONE


def commit(world: TransactionWorld, *transactional_ids: str) -> None:
    for each in transactional_ids:
        assert code_of(world.end(world.begin([0], each), committed=True, transactional_id=each)) is ErrorCode.NONE
        world.advance(1)


def known_ids(world: TransactionWorld) -> set[str]:
    return {each for each, _ in world.coordinator.list(states=(), producer_ids=(), longer_than_ms=-1, pattern="")}


@pytest.mark.parametrize("fails_over", [False, True])
def test_new_id_replaces_the_one_that_has_been_complete_longest(start_world: StartWorld, fails_over: bool) -> None:
    world = start_world({"max.transactional.ids": "4"})
    world.begin([0], "open")
    world.init("starting")
    commit(world, "used again", "idle", "used again")
    if fails_over:
        world.fail_over(leader_epoch=1)
    assert code_of(world.init("new")) is ErrorCode.CONCURRENT_TRANSACTIONS

    world.advance(IDLE_MS_MIN)

    assert code_of(world.init("new")) is ErrorCode.NONE
    world.fail_over(leader_epoch=2)
    assert known_ids(world) == {"open", "starting", "used again", "new"}


def test_id_without_a_transaction_is_replaced_after_the_longest_timeout(start_world: StartWorld) -> None:
    world = start_world({"max.transactional.ids": "1"})
    forgotten = world.init("unused").response
    world.advance(899_000)
    assert code_of(world.init("new")) is ErrorCode.POLICY_VIOLATION
    world.advance(1000)
    assert code_of(world.init("new")) is ErrorCode.NONE
    assert code_of(world.add(forgotten, [0], "unused")) is ErrorCode.INVALID_PRODUCER_ID_MAPPING


def test_broker_returns_to_the_limit_when_it_has_taken_over_more_ids(start_world: StartWorld) -> None:
    world = start_world({})
    commit(world, *"abcdef")
    world.settings["max.transactional.ids"] = "4"
    world.fail_over(leader_epoch=1)
    world.advance(IDLE_MS_MIN)
    commit(world, *"xyz")
    assert known_ids(world) == set("fxyz")


def test_transaction_must_be_aborted_when_it_has_too_many_partitions(start_world: StartWorld) -> None:
    world = start_world({"max.transaction.partitions": "2"})
    producer = world.begin([0, 1])
    assert code_of(world.add(producer, [1])) is ErrorCode.NONE
    assert code_of(world.add(producer, [2])) is ErrorCode.POLICY_VIOLATION
    assert code_of(world.add_v2(producer, [2])) is ErrorCode.TRANSACTION_ABORTABLE
    assert code_of(world.end(producer, committed=False)) is ErrorCode.NONE
    # Also if the first request was refused: librdkafka fails if it cannot abort.
    assert code_of(world.add(producer, [0, 1, 2])) is ErrorCode.POLICY_VIOLATION
    assert code_of(world.end(producer, committed=False)) is ErrorCode.NONE
    assert code_of(world.add(producer, [0, 1])) is ErrorCode.NONE


def test_producer_waits_while_there_are_too_many_open_transactions(start_world: StartWorld) -> None:
    """A client that never ends its transactions occupies the broker until their timeout."""
    world = start_world({"max.open.transaction.partitions": "3"})
    abandoned = world.begin([0, 1], "abandoned")
    waiting: TransactionalProducer = world.init("waiting").response
    assert code_of(world.add(waiting, [0, 1], "waiting")) is ErrorCode.CONCURRENT_TRANSACTIONS
    assert code_of(world.add(abandoned, [2, 3], "abandoned")) is ErrorCode.POLICY_VIOLATION
    world.fail_over(leader_epoch=1)
    assert code_of(world.add(waiting, [0, 1], "waiting")) is ErrorCode.CONCURRENT_TRANSACTIONS

    world.advance(TIMEOUT_MS + 1)

    assert world.state("abandoned") == "COMPLETE_ABORT"
    assert code_of(world.add(waiting, [0, 1], "waiting")) is ErrorCode.NONE
