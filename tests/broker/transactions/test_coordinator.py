"""The transaction coordinator: producers, timeouts, expiry and administration."""

from __future__ import annotations

from typing import Any

import pytest
from support.groups import Asked
from support.processes.images import TOPIC
from support.transactions import TransactionWorld
from support.transactions.world import TIMEOUT_MS

from millstream.broker.coordination import TransactionalProducer
from millstream.broker.transactions.shard import APPEND_RETRY_MS, NEXT_TRANSACTION_WAIT_MS
from millstream.broker.transactions.transaction import PRODUCER_EPOCH_MAX, Transaction
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import Record, build_batch

DAY_MS = 24 * 3600_000


def error_of(asked: Asked) -> ErrorCode:
    with pytest.raises(KafkaError) as error:
        asked.response  # noqa: B018
    return error.value.code


def test_each_producer_gets_a_higher_epoch(world: TransactionWorld) -> None:
    assert [world.init().response for _ in range(3)] == [(4000, 0), (4000, 1), (4000, 2)]
    assert world.init("other").response == (4001, 0)


def test_producers_that_start_at_once_get_different_epochs(world: TransactionWorld) -> None:
    world.partition.hold()
    waiting = [world.init() for _ in range(2)]
    world.partition.release()
    world.loop.settle()
    assert {asked.response.producer_epoch for asked in waiting} == {0, 1}


@pytest.mark.parametrize(
    ("request_fields", "code"),
    [
        ({"transactional_id": ""}, ErrorCode.INVALID_REQUEST),
        ({"expected": TransactionalProducer(4000, -1)}, ErrorCode.INVALID_REQUEST),
        ({"timeout_ms": 0}, ErrorCode.INVALID_TRANSACTION_TIMEOUT),
        ({"timeout_ms": 900_001}, ErrorCode.INVALID_TRANSACTION_TIMEOUT),
    ],
)
def test_invalid_init_is_refused(world: TransactionWorld, request_fields: dict[str, Any], code: ErrorCode) -> None:
    assert error_of(world.init(**request_fields)) is code


def test_new_producer_aborts_the_open_transaction_of_its_predecessor(world: TransactionWorld) -> None:
    zombie = world.begin()

    assert error_of(world.init()) is ErrorCode.CONCURRENT_TRANSACTIONS

    assert world.init().response == (4000, 2)
    assert world.leaders.markers == {(TOPIC, 0): [(4000, 1, False, 0)]}
    assert error_of(world.end(zombie)) is ErrorCode.PRODUCER_FENCED


def test_fencing_increases_the_epoch_once_when_its_record_cannot_be_written(world: TransactionWorld) -> None:
    """KAFKA-9666: each failed attempt increased the epoch, until there was none left."""
    world.begin()
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    for _ in range(10):
        assert error_of(world.init()) is ErrorCode.COORDINATOR_NOT_AVAILABLE
    world.partition.refuse_with = None
    assert error_of(world.init()) is ErrorCode.CONCURRENT_TRANSACTIONS
    assert world.transaction().producer_epoch == 1


def test_transaction_is_aborted_after_its_timeout(world: TransactionWorld) -> None:
    producer = world.begin()
    world.advance(TIMEOUT_MS - 1)
    assert world.state() == "ONGOING"
    world.advance(2)
    assert world.state() == "COMPLETE_ABORT"
    assert error_of(world.end(producer)) is ErrorCode.PRODUCER_FENCED


def test_timeout_continues_after_a_failover(world: TransactionWorld) -> None:
    world.begin()
    world.advance(TIMEOUT_MS - 10)
    world.fail_over(leader_epoch=1)
    assert world.state() == "ONGOING"
    world.advance(11)
    assert world.state() == "COMPLETE_ABORT"


def test_transaction_times_out_and_its_id_stays_when_the_next_clock_is_behind(world: TransactionWorld) -> None:
    world.begin()
    world.clock.jump(-30 * DAY_MS)
    world.fail_over(leader_epoch=1)
    world.advance(TIMEOUT_MS + 1)
    assert world.state() == "COMPLETE_ABORT"
    world.clock.jump(30 * DAY_MS)
    world.advance(DAY_MS)
    assert world.state() == "COMPLETE_ABORT"


def test_timeout_is_repeated_when_its_record_cannot_be_written(world: TransactionWorld) -> None:
    world.begin()
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    world.advance(TIMEOUT_MS + 1)
    world.partition.refuse_with = None
    world.advance(APPEND_RETRY_MS)
    assert world.state() == "COMPLETE_ABORT"


def test_timeout_applies_when_the_end_of_the_transaction_could_not_be_written(world: TransactionWorld) -> None:
    producer = world.begin()
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    assert error_of(world.end(producer)) is ErrorCode.COORDINATOR_NOT_AVAILABLE
    world.partition.refuse_with = None
    world.advance(TIMEOUT_MS + 1)
    assert world.state() == "COMPLETE_ABORT"


def test_timeout_of_an_earlier_transaction_does_not_abort_the_next_one(world: TransactionWorld) -> None:
    producer = world.begin()
    world.advance(TIMEOUT_MS - 10)
    world.end(producer)
    world.add(producer, [1])
    world.advance(TIMEOUT_MS - 10)
    assert world.state() == "ONGOING"


def test_completion_is_repeated_when_its_record_cannot_be_written(world: TransactionWorld) -> None:
    world.leaders.down.add(1)
    world.end(world.begin())
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    world.leaders.down.clear()
    world.advance(APPEND_RETRY_MS)
    assert world.state() == "PREPARE_COMMIT"
    world.partition.refuse_with = None
    world.advance(APPEND_RETRY_MS)
    assert world.state() == "COMPLETE_COMMIT"


def test_next_transaction_begins_when_the_previous_one_is_complete(world: TransactionWorld) -> None:
    producer = world.begin()
    world.leaders.stuck.add((TOPIC, 0))
    world.end(producer)
    waiting = [world.add(producer, [index]) for index in (1, 2)]
    assert world.state() == "PREPARE_COMMIT"

    world.leaders.release()
    world.loop.settle()

    assert [asked.response for asked in waiting] == [None, None]
    assert world.state() == "ONGOING"
    assert world.transaction().partitions == {(TOPIC, 1), (TOPIC, 2)}


def test_next_transaction_is_refused_when_markers_take_long(world: TransactionWorld) -> None:
    producer = world.begin()
    world.leaders.stuck.add((TOPIC, 0))
    world.end(producer)
    waiting = world.add(producer, [1])

    world.advance(NEXT_TRANSACTION_WAIT_MS)

    assert error_of(waiting) is ErrorCode.CONCURRENT_TRANSACTIONS
    world.leaders.release()
    world.loop.settle()
    assert world.state() == "COMPLETE_COMMIT"


def test_fenced_producer_that_waited_for_the_previous_transaction_is_refused(world: TransactionWorld) -> None:
    producer = world.begin()
    world.leaders.stuck.add((TOPIC, 0))
    assert error_of(world.init()) is ErrorCode.CONCURRENT_TRANSACTIONS  # and it aborts the transaction
    waiting = world.add(producer, [1])

    world.leaders.release()
    world.loop.settle()

    assert error_of(waiting) is ErrorCode.PRODUCER_FENCED
    assert world.state() == "COMPLETE_ABORT"


def test_partitions_are_known_without_waiting_when_their_record_is_committed(world: TransactionWorld) -> None:
    producer = world.init().response
    world.partition.hold()
    world.add(producer, [0])
    assert not world.coordinator.open_partitions("payments", producer)

    world.partition.release()
    world.loop.settle()

    assert world.coordinator.open_partitions("payments", producer) == {(TOPIC, 0)}
    assert not world.coordinator.open_partitions("payments", TransactionalProducer(producer.producer_id, 1))
    world.end(producer)
    assert not world.coordinator.open_partitions("payments", producer)


def test_repeated_end_succeeds(world: TransactionWorld) -> None:
    producer = world.begin()
    assert [world.end(producer).response for _ in range(2)] == [None, None]


def test_v2_client_gets_a_new_epoch_for_each_transaction(world: TransactionWorld) -> None:
    producer = world.begin()
    assert world.end_v2(producer).response == (4000, 1)
    assert world.leaders.markers == {(TOPIC, 0): [(4000, 1, True, 0)]}
    assert world.end_v2(producer).response == (4000, 1)  # the same request again
    world.fail_over(leader_epoch=1)
    assert world.end_v2(producer).response == (4000, 1)
    # A delayed request does not end the next transaction.
    world.add(TransactionalProducer(4000, 1), [0])
    assert error_of(world.end_v2(producer)) is ErrorCode.PRODUCER_FENCED
    assert world.state() == "ONGOING"


def test_v2_client_aborts_without_a_transaction(world: TransactionWorld) -> None:
    """It may not know whether its records began one."""
    producer = world.init().response
    assert world.end_v2(producer, committed=False).response == (4000, 1)
    assert world.state() == "COMPLETE_ABORT"
    assert not world.leaders.markers


def test_v2_client_gets_a_new_producer_id_when_the_epochs_are_used_up(world: TransactionWorld) -> None:
    """KAFKA-18660, KAFKA-20310: also when the coordinator changes before the markers are written."""
    producer = TransactionalProducer(3000, PRODUCER_EPOCH_MAX)
    world.store(Transaction(*producer, TIMEOUT_MS))
    world.add(producer, [0])
    world.leaders.down.add(1)
    assert world.end_v2(producer).response == (4000, 0)
    refused = world.add(TransactionalProducer(4000, 0), [0], may_wait=False)
    assert error_of(refused) is ErrorCode.CONCURRENT_TRANSACTIONS

    world.leaders.down.clear()
    world.fail_over(leader_epoch=2)

    assert world.leaders.markers == {(TOPIC, 0): [(3000, PRODUCER_EPOCH_MAX + 1, True, 2)]}
    assert world.end_v2(producer).response == (4000, 0)
    assert world.add(TransactionalProducer(4000, 0), [0]).response is None


def test_repeated_init_gets_the_same_epoch_after_a_failover(world: TransactionWorld) -> None:
    """Kafka fences the producer."""
    producer = world.init().response
    assert world.init(expected=producer).response == (4000, 1)
    world.fail_over(leader_epoch=1)
    assert world.init(expected=producer).response == (4000, 1)


def test_unused_id_expires(world: TransactionWorld) -> None:
    world.end(world.begin())
    world.begin(transactional_id="open")
    world.advance(7 * DAY_MS - 3600_000)
    assert world.state() == "COMPLETE_COMMIT"
    world.advance(2 * 3600_000)
    assert error_of(world.ask(world.coordinator.describe("payments"))) is ErrorCode.TRANSACTIONAL_ID_NOT_FOUND
    world.fail_over(leader_epoch=1)
    assert error_of(world.ask(world.coordinator.describe("payments"))) is ErrorCode.TRANSACTIONAL_ID_NOT_FOUND


def test_producer_can_go_on_when_the_clock_was_set_forward_by_mistake(world: TransactionWorld) -> None:
    """Otherwise, it would get INVALID_PRODUCER_ID_MAPPING, which is final."""
    producer = world.begin()
    world.end(producer)
    world.clock.jump(30 * DAY_MS)
    world.advance(DAY_MS // 2)
    assert world.add(producer, [0]).response is None
    world.end(producer)
    world.advance(8 * DAY_MS)
    assert error_of(world.add(producer, [0])) is ErrorCode.INVALID_PRODUCER_ID_MAPPING


def test_unused_id_stays_while_its_deletion_cannot_be_written(world: TransactionWorld) -> None:
    world.end(world.begin())
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    world.advance(8 * DAY_MS)
    assert world.state() == "COMPLETE_COMMIT"
    world.partition.refuse_with = None
    world.advance(3600_000)
    assert error_of(world.ask(world.coordinator.describe("payments"))) is ErrorCode.TRANSACTIONAL_ID_NOT_FOUND


def test_unknown_type_of_record_is_ignored(world: TransactionWorld) -> None:
    """A newer broker may have written it."""
    world.begin()
    world.partition.log.put(build_batch([Record(0, 0, b"\x00\x63newer", b"any", [])]))
    world.fail_over(leader_epoch=1)
    assert world.state() == "ONGOING"


def test_ids_are_neither_listed_nor_described_while_they_are_loading(world: TransactionWorld) -> None:
    producer = world.begin()
    world.partition.hold()
    uncommitted = world.add(producer, [1])
    world.coordinator.on_resigned(0)
    world.loop.settle()
    assert error_of(uncommitted) is ErrorCode.NOT_COORDINATOR
    world.coordinator.on_elected(world.partition, 1)
    with pytest.raises(KafkaError) as refused:
        listed(world)
    assert refused.value.code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    describing = world.loop.create_task(world.coordinator.describe("payments"))
    world.loop.settle()
    error = describing.exception()
    assert isinstance(error, KafkaError)
    assert error.code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    world.partition.release()
    world.loop.settle()
    assert listed(world) == ["payments"]


def test_state_is_equal_after_a_failover(world: TransactionWorld) -> None:
    world.end(world.begin(transactional_id="committed"), "committed")
    world.begin(transactional_id="open")
    world.init("empty")
    ids = ("committed", "open", "empty")
    before = [world.transaction(transactional_id) for transactional_id in ids]
    world.fail_over(leader_epoch=1)
    assert [world.transaction(transactional_id) for transactional_id in ids] == before


def listed(world: TransactionWorld, **filters: Any) -> list[str]:
    defaults: dict[str, Any] = {"states": [], "producer_ids": [], "longer_than_ms": -1, "pattern": ""}
    return [found[0] for found in world.coordinator.list(**{**defaults, **filters}) if found is not None]


def test_list_returns_the_ids_that_match_all_filters(world: TransactionWorld) -> None:
    world.begin(transactional_id="open-1")
    world.advance(1000)
    world.begin(transactional_id="open-2")
    world.init("empty")
    assert listed(world) == ["open-1", "open-2", "empty"]
    assert listed(world, states=["Ongoing"]) == ["open-1", "open-2"]
    assert listed(world, states=["Ongoing"], longer_than_ms=500) == ["open-1"]
    assert listed(world, producer_ids=[4001]) == ["open-2"]
    assert listed(world, pattern="open") == []
    assert listed(world, pattern="open.*") == ["open-1", "open-2"]


@pytest.mark.parametrize("pattern", ["(", "(a|aa)+b"])
def test_pattern_that_is_invalid_or_takes_too_long_is_refused(world: TransactionWorld, pattern: str) -> None:
    world.init("a" * 100)
    with pytest.raises(KafkaError) as error:
        listed(world, pattern=pattern)
    assert error.value.code is ErrorCode.INVALID_REGULAR_EXPRESSION
