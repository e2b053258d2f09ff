"""Transaction markers: every partition gets one, whatever fails in between."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.processes.images import TOPIC, cluster_of
from support.transactions import TransactionWorld

from millstream.protocol.errors import ErrorCode

RETRY_MS = 100
PRODUCER_ID = 4000


@pytest.fixture
def here() -> Iterator[TransactionWorld]:
    """The coordinator is on broker 1."""
    world = TransactionWorld({"node.id": "1"})
    yield world
    world.close()


def marker(*, committed: bool = True, epoch: int = 0, coordinator_epoch: int = 0) -> tuple[int, int, bool, int]:
    return PRODUCER_ID, epoch, committed, coordinator_epoch


@pytest.mark.parametrize("committed", [True, False])
def test_every_partition_gets_a_marker(world: TransactionWorld, committed: bool) -> None:
    producer = world.begin(range(4))

    world.end(producer, committed=committed).response  # noqa: B018

    assert world.leaders.markers == {(TOPIC, index): [marker(committed=committed)] for index in range(4)}
    assert world.leaders.requests == 2  # one for each broker
    assert world.state() == ("COMPLETE_COMMIT" if committed else "COMPLETE_ABORT")


def test_markers_wait_for_the_commit_of_the_decision(world: TransactionWorld) -> None:
    """Otherwise a failover could take the decision back, and the new coordinator could decide differently."""
    producer = world.begin()
    world.partition.hold()
    ended = world.end(producer)
    assert ended.is_waiting
    assert not world.leaders.markers

    world.partition.release()
    world.loop.settle()

    assert ended.response is None
    assert world.leaders.markers == {(TOPIC, 0): [marker()]}


@pytest.mark.exhaustive
def test_transaction_completes_when_the_last_broker_is_back(world: TransactionWorld) -> None:
    world.leaders.down.add(2)
    producer = world.begin(range(4))

    assert world.end(producer).response is None

    assert set(world.leaders.markers) == {(TOPIC, 0), (TOPIC, 2)}
    world.advance(3600_000)
    described = world.ask(world.coordinator.describe("payments")).response
    assert (described.transaction.state.name, described.partitions) == ("PREPARE_COMMIT", {(TOPIC, 1), (TOPIC, 3)})
    world.leaders.down.clear()
    world.advance(RETRY_MS)
    assert world.state() == "COMPLETE_COMMIT"
    assert world.leaders.markers == {(TOPIC, index): [marker()] for index in range(4)}


def test_other_transactions_complete_while_a_broker_is_down(world: TransactionWorld) -> None:
    world.leaders.down.add(2)
    waiting = world.begin([1], "waiting")
    other = world.begin([0], "other")
    world.end(waiting, "waiting")
    world.end(other, "other")
    assert (world.state("waiting"), world.state("other")) == ("PREPARE_COMMIT", "COMPLETE_COMMIT")


def test_marker_goes_to_the_new_leader_when_the_leader_changed(world: TransactionWorld) -> None:
    world.leaders.down.add(2)
    world.end(world.begin([1]))
    world.publisher.image = world.image({0: 1, 1: 1, 2: 1, 3: 1})
    world.advance(RETRY_MS)
    assert world.state() == "COMPLETE_COMMIT"


def test_marker_waits_until_the_partition_has_a_leader(world: TransactionWorld) -> None:
    world.publisher.image = world.image({0: -1, 1: 2})
    world.end(world.begin([0]))
    assert world.state() == "PREPARE_COMMIT"
    world.publisher.image = world.image({0: 2, 1: 2})
    world.advance(RETRY_MS)
    assert world.state() == "COMPLETE_COMMIT"


def test_transaction_completes_when_its_topic_is_deleted(world: TransactionWorld) -> None:
    world.leaders.down = {1, 2}
    world.end(world.begin([0, 1]))
    world.publisher.image = cluster_of(2)
    world.advance(RETRY_MS)
    assert world.state() == "COMPLETE_COMMIT"


def test_marker_is_repeated_when_the_response_was_lost(world: TransactionWorld) -> None:
    world.leaders.silent.add(1)
    world.end(world.begin([0]))
    world.leaders.silent.clear()
    world.advance(RETRY_MS)
    assert world.leaders.markers == {(TOPIC, 0): [marker()] * 2}
    assert world.state() == "COMPLETE_COMMIT"


@pytest.mark.parametrize(
    "code",
    [ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NOT_ENOUGH_REPLICAS],
)
def test_one_refused_marker_does_not_delay_the_others(world: TransactionWorld, code: ErrorCode) -> None:
    world.leaders.errors[TOPIC, 2] = code
    world.end(world.begin([0, 2]))
    assert world.leaders.markers == {(TOPIC, 0): [marker()]}
    world.leaders.errors.clear()
    world.advance(RETRY_MS)
    assert world.leaders.markers == {(TOPIC, 0): [marker()], (TOPIC, 2): [marker()]}
    assert world.state() == "COMPLETE_COMMIT"


def test_partition_with_slow_replicas_does_not_delay_the_others(world: TransactionWorld) -> None:
    """After the first marker that is not committed in time, the leader's response for this partition may take long."""
    world.leaders.errors[TOPIC, 0] = ErrorCode.REQUEST_TIMED_OUT
    world.end(world.begin([0], "slow"), "slow")
    world.leaders.errors.clear()
    world.leaders.stuck.add((TOPIC, 0))
    world.advance(RETRY_MS)

    world.end(world.begin([2], "other"), "other")  # has the same leader

    assert (world.state("slow"), world.state("other")) == ("PREPARE_COMMIT", "COMPLETE_COMMIT")
    world.leaders.release()
    world.loop.settle()
    assert world.state("slow") == "COMPLETE_COMMIT"


def test_markers_of_many_transactions_share_a_request(world: TransactionWorld) -> None:
    world.leaders.down.add(1)
    ids = [f"id-{number}" for number in range(50)]
    for transactional_id in ids:
        world.end(world.begin([0], transactional_id), transactional_id)
    world.leaders.requests = 0
    world.leaders.down.clear()
    world.advance(RETRY_MS)
    assert {world.state(transactional_id) for transactional_id in ids} == {"COMPLETE_COMMIT"}
    assert world.leaders.requests < 5


def test_each_marker_on_the_same_node_has_its_own_wait(here: TransactionWorld) -> None:
    """A partition that cannot commit must not block the markers of other transactions."""
    here.leaders.stuck.add((TOPIC, 0))
    here.end(here.begin([0, 2], "slow"), "slow")
    here.end(here.begin([2], "other"), "other")
    assert (here.state("slow"), here.state("other")) == ("PREPARE_COMMIT", "COMPLETE_COMMIT")

    here.leaders.release()
    here.loop.settle()

    assert here.state("slow") == "COMPLETE_COMMIT"
    assert here.leaders.requests == 0


def test_refused_marker_on_the_same_node_is_repeated(here: TransactionWorld) -> None:
    here.leaders.errors[TOPIC, 0] = ErrorCode.NOT_ENOUGH_REPLICAS
    here.end(here.begin([0, 2]))
    assert here.leaders.markers == {(TOPIC, 2): [marker()]}
    here.leaders.errors.clear()
    here.advance(RETRY_MS)
    assert here.leaders.markers == {(TOPIC, index): [marker()] for index in (0, 2)}
    assert here.state() == "COMPLETE_COMMIT"


# --- failover of the coordinator -----------------------------------------------------------------------------------


@pytest.mark.parametrize("committed", [True, False])
def test_new_coordinator_sends_all_markers_again(world: TransactionWorld, committed: bool) -> None:
    """It does not know which of them its predecessor has sent."""
    world.leaders.down.add(2)
    world.end(world.begin([0, 1]), committed=committed)
    world.leaders.down.clear()

    world.fail_over(leader_epoch=1)

    new = marker(committed=committed, coordinator_epoch=1)
    assert world.leaders.markers == {(TOPIC, 0): [marker(committed=committed), new], (TOPIC, 1): [new]}
    assert world.state() == ("COMPLETE_COMMIT" if committed else "COMPLETE_ABORT")


def test_replaced_coordinator_stops_sending_markers(world: TransactionWorld) -> None:
    world.leaders.down.add(1)
    world.end(world.begin([0]))
    world.coordinator.on_resigned(0)
    world.leaders.down.clear()
    world.advance(10 * RETRY_MS)
    assert not world.leaders.markers


@pytest.mark.parametrize("code", [ErrorCode.TRANSACTION_COORDINATOR_FENCED, ErrorCode.INVALID_PRODUCER_EPOCH])
def test_coordinator_stops_when_a_newer_one_has_sent_its_markers(world: TransactionWorld, code: ErrorCode) -> None:
    world.leaders.errors[TOPIC, 0] = code
    world.end(world.begin([0]))
    world.leaders.requests = 0
    world.advance(10 * RETRY_MS)
    assert world.leaders.requests == 0


def test_coordinator_that_is_elected_again_completes_the_transaction(world: TransactionWorld) -> None:
    """KAFKA-16352: a late response of the earlier epoch must not end the markers of the new one."""
    world.leaders.down.add(1)
    world.end(world.begin([0, 1]))
    for leader_epoch in (2, 4):
        world.coordinator.on_resigned(0)
        world.coordinator.on_elected(world.partition, leader_epoch)
    world.leaders.down.clear()
    world.advance(RETRY_MS)
    assert world.state() == "COMPLETE_COMMIT"
    assert world.leaders.markers[TOPIC, 0] == [marker(coordinator_epoch=4)]
