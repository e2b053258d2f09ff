"""Replicas that cannot be written: when they leave and join in-sync sets, and when their broker may stop."""

from __future__ import annotations

import pytest
from support.processes.images import TOPIC_ID, change_of, cluster_of

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.failed_replicas import FailedReplicas, Unwritable
from millstream.broker.controller.leadership import Successors

ALL = (1, 2, 3)
WHOLE = (ALL, ALL, 1)


def rules(*partitions, disks=(), logs=(), silent=(), minimum=2):
    """`disks`: the brokers that write nothing. `logs`: broker and partition of each failed log."""
    return FailedReplicas(
        cluster_of(3, partitions=partitions),
        BrokerConfig.from_properties({"min.insync.replicas": str(minimum)}),
        Unwritable(disks, {node_id: {(TOPIC_ID, index)} for node_id, index in logs}),
        Successors(excluded=silent),
    )


@pytest.mark.parametrize(
    ("node_id", "state", "expected"),
    [
        (1, {"disks": [1]}, (2, (2, 3))),
        (2, {"disks": [2]}, (1, (1, 3))),
        (1, {"logs": [(1, 0)]}, (2, (2, 3))),
        (1, {"disks": [1], "logs": [(2, 0)], "minimum": 1}, (3, (2, 3))),
        (1, {"logs": [(1, 7)]}, (1, ALL)),
        (1, {"disks": [1, 2]}, (1, ALL)),
        (2, {"disks": [2], "minimum": 3}, (1, ALL)),
        (2, {"disks": [2], "silent": [3]}, (1, ALL)),
        (1, {"disks": ALL, "minimum": 1}, (1, ALL)),
    ],
)
def test_replica_leaves_only_where_enough_others_can_write(node_id, state, expected):
    failed = rules(WHOLE, **state)

    now = change_of(failed.image, failed.decide_leaving(node_id))

    assert (now.leader, now.isr) == expected


@pytest.mark.parametrize(
    ("disks", "proposed", "admitted"), [([], [1, 2, 3], [1, 2, 3]), ([2], [1, 2, 3], [1, 3]), ([2], [1, 2], [1, 2])]
)
def test_replica_that_cannot_write_joins_only_where_it_is_needed(disks, proposed, admitted):
    failed = rules((ALL, (1,), 1), disks=disks)

    assert failed.admitted(TOPIC_ID, failed.image.topics_by_id[TOPIC_ID].partitions[0], proposed) == admitted


@pytest.mark.parametrize(
    ("second", "state", "is_replaceable"),
    [
        (WHOLE, {"disks": [1], "minimum": 3}, True),
        (((1,), (1,), 1), {"disks": [1]}, True),
        ((ALL, (1,), 1), {"disks": [1]}, False),
        (WHOLE, {"disks": ALL}, False),
        (WHOLE, {"logs": [(1, 0)]}, True),
        (WHOLE, {"logs": [(1, 0)], "minimum": 3}, True),
        (WHOLE, {"logs": [(1, 0), (2, 1)], "minimum": 1}, False),
        (WHOLE, {"logs": [(1, 0)], "silent": [3]}, False),
    ],
)
def test_broker_is_replaceable_only_if_no_partition_needs_it(second, state, is_replaceable):
    assert rules(WHOLE, second, **state).is_replaceable(1) == is_replaceable


def test_single_failed_replica_does_not_join_even_where_it_is_needed():
    failed = rules((ALL, (1,), 1), logs=[(2, 0)])

    assert failed.admitted(TOPIC_ID, failed.image.topics_by_id[TOPIC_ID].partitions[0], [1, 2]) == [1]
