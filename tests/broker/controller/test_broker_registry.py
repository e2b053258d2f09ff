"""Broker registration, heartbeats, controlled shutdown and fencing."""

from __future__ import annotations

import pytest
from support.processes.images import after, change_of, cluster_of, epoch_of

from millstream.broker.controller.broker_registry import (
    Heartbeat,
    Registration,
    decide_fence,
    decide_heartbeat,
    decide_registration,
    decide_unregistration,
)
from millstream.broker.metadata import (
    NO_LEADER,
    BrokerChangeRecord,
    MetadataImage,
    MetadataRecord,
)
from millstream.protocol.errors import ErrorCode, KafkaError


def never(topic: str) -> bool:
    return False


def register(
    image: MetadataImage,
    node_id: int,
    *,
    incarnation: bytes = b"n" * 16,
    host: str = "elsewhere",
    is_alive: bool = False,
) -> tuple[list[MetadataRecord], int]:
    endpoints = {"PLAINTEXT": (host, 9092)}
    registration = Registration(node_id, incarnation, endpoints)
    return decide_registration(image, registration, has_valid_session=is_alive)


def heartbeat(
    image: MetadataImage, node_id: int, *, wants_fence: bool = False, wants_shut_down: bool = False
) -> Heartbeat:
    return Heartbeat(node_id, epoch_of(node_id), image.metadata_offset, wants_fence, wants_shut_down)


def test_new_broker_is_fenced_until_it_has_read_its_own_registration() -> None:
    image = cluster_of(1)
    records, epoch = register(image, 2)
    image = after(image, records)
    assert image.brokers[2].fenced
    behind = decide_heartbeat(image, Heartbeat(2, epoch, epoch - 1), may_be_unclean=never)
    assert (behind.records, behind.is_fenced, behind.is_caught_up) == ([], True, False)
    caught_up = decide_heartbeat(image, Heartbeat(2, epoch, epoch), may_be_unclean=never)
    assert not caught_up.is_fenced
    assert not after(image, caught_up.records).brokers[2].fenced


def test_registration_returns_the_same_epoch_when_it_is_repeated() -> None:
    image = cluster_of(2)
    assert register(image, 2, incarnation=bytes([2]) * 16, is_alive=True) == ([], epoch_of(2))


def test_registration_is_refused_when_another_process_with_this_id_is_alive() -> None:
    image = cluster_of(2)
    with pytest.raises(KafkaError) as refused:
        register(image, 2, is_alive=True)
    assert refused.value.code is ErrorCode.DUPLICATE_BROKER_REGISTRATION
    assert register(image, 2, is_alive=False)[0]
    assert register(cluster_of(2, fenced={2}), 2, is_alive=True)[0]


def test_live_broker_that_is_demoted_or_stopping_is_replaced_only_with_its_own_directory():
    def start(image, host, directory):
        registration = Registration(2, host.encode() * 16, {"PLAINTEXT": (host, 9092)}, directory_id=directory * 16)
        return decide_registration(image, registration, has_valid_session=True)

    records, epoch = start(cluster_of(1), "a", b"1")
    image = after(cluster_of(1), records)
    image = after(image, [BrokerChangeRecord(2, epoch, fenced=False, in_controlled_shutdown=True)])

    with pytest.raises(KafkaError) as refused:
        start(image, "b", b"2")
    assert refused.value.code is ErrorCode.DUPLICATE_BROKER_REGISTRATION
    assert start(image, "b", b"1")[1] > epoch


def test_broker_registers_at_once_when_it_restarts_at_the_same_address() -> None:
    """The former process must have ended, because it held the port."""
    image = cluster_of(2, partitions=[((2, 1), (2, 1), 2)])
    records, epoch = register(image, 2, host="host-2", is_alive=True)
    assert epoch > epoch_of(2)
    assert change_of(image, records).leader == 1


def test_restarted_broker_leads_in_a_new_epoch_when_no_other_replica_exists() -> None:
    image = cluster_of(1, partitions=[((1,), (1,), 1)])
    records, epoch = register(image, 1, host="host-1")
    image = after(image, records)
    decision = decide_heartbeat(image, Heartbeat(1, epoch, epoch), may_be_unclean=never)
    now = change_of(image, decision.records)
    assert (now.leader, now.leader_epoch) == (1, 1)


def test_machine_is_recorded_when_the_registration_lacks_it() -> None:
    image = cluster_of(2)
    reported = Heartbeat(2, epoch_of(2), image.metadata_offset, machine="server-7")
    image = after(image, decide_heartbeat(image, reported, may_be_unclean=never).records)
    assert image.brokers[2].machine == "server-7"
    assert decide_heartbeat(image, reported, may_be_unclean=never).records == []


def test_broker_hands_over_its_leadership_when_it_requests_shutdown() -> None:
    image = cluster_of(2, partitions=[((2, 1), (2, 1), 2), ((2,), (2,), 2)])
    decision = decide_heartbeat(image, heartbeat(image, 2, wants_shut_down=True), may_be_unclean=never)
    assert decision.may_shut_down
    image = after(image, decision.records)
    assert not image.brokers[2].is_active
    assert [p.leader for p in image.topics_by_name["orders"].partitions] == [1, 2]
    again = decide_heartbeat(image, heartbeat(image, 2, wants_shut_down=True), may_be_unclean=never)
    assert (again.records, again.may_shut_down) == ([], True)


def test_fencing_moves_the_leadership_once() -> None:
    image = cluster_of(2, partitions=[((2, 1), (2, 1), 2), ((2,), (2,), 2)])
    image = after(image, decide_fence(image, 2))
    assert [p.leader for p in image.topics_by_name["orders"].partitions] == [1, NO_LEADER]
    assert decide_fence(image, 2) == []
    assert decide_fence(image, 9) == []


def test_heartbeat_is_refused_when_it_is_from_an_unknown_broker_or_an_earlier_incarnation() -> None:
    image = cluster_of(1)
    with pytest.raises(KafkaError) as unknown:
        decide_heartbeat(image, heartbeat(image, 7), may_be_unclean=never)
    assert unknown.value.code is ErrorCode.BROKER_ID_NOT_REGISTERED
    with pytest.raises(KafkaError) as stale:
        decide_heartbeat(image, Heartbeat(1, epoch_of(1) - 1, 0), may_be_unclean=never)
    assert stale.value.code is ErrorCode.STALE_BROKER_EPOCH


def test_unregistered_broker_is_removed_from_the_image() -> None:
    image = cluster_of(2, partitions=[((2, 1), (2, 1), 2)])
    records = decide_unregistration(image, 2)
    assert change_of(image, records).leader == 1
    assert list(after(image, records).brokers) == [1]
    with pytest.raises(KafkaError) as refused:
        decide_unregistration(image, 7)
    assert refused.value.code is ErrorCode.BROKER_ID_NOT_REGISTERED
