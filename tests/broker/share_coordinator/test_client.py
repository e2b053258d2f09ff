"""The client of the share coordinators."""

from __future__ import annotations

import pytest
from support.processes.images import cluster_of
from support.share_groups import StateWorld
from support.share_groups.states import GROUP, PARTITION, no_other_broker

from millstream.broker.metadata import MetadataPublisher
from millstream.broker.share_coordinator import ShareStateClient
from millstream.protocol.errors import ErrorCode, KafkaError


def test_reason_is_logged_once_when_the_internal_topic_cannot_be_created(caplog: pytest.LogCaptureFixture) -> None:
    async def refuse() -> None:
        raise KafkaError(ErrorCode.INVALID_REPLICATION_FACTOR, "3 replicas need 3 brokers")

    world = StateWorld()
    client = ShareStateClient(
        node_id=1,
        publisher=MetadataPublisher(cluster_of(1, partitions=[((1,), (1,), 1)])),
        coordinator=world.coordinator,
        ensure_topic=refuse,
        connect=no_other_broker,
        write_timeout_ms=5_000,
    )

    results = world.run(client.initialize(GROUP, {PARTITION: 0}, 1))

    assert results[PARTITION] is ErrorCode.COORDINATOR_NOT_AVAILABLE
    (warning,) = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert "__share_group_state" in warning and "3 replicas need 3 brokers" in warning
    world.close()


@pytest.mark.parametrize(
    ("leader_epoch", "error", "fenced"),
    [(6, ErrorCode.FENCED_LEADER_EPOCH, [(PARTITION, 6, 7)]), (7, ErrorCode.NONE, [])],
)
def test_stored_leader_epoch_is_reported_only_when_it_fences_a_read(leader_epoch, error, fenced):
    world = StateWorld()
    world.initialize()
    world.read(leader_epoch=7)

    result = world.read(leader_epoch=leader_epoch)

    assert (result.error_code, world.fenced) == (error, fenced)
    world.close()
