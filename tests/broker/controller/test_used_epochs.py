"""Leader epochs that are below those in stored data."""

from __future__ import annotations

import pytest
from support.processes.images import TOPIC_ID, after, cluster_of

from millstream.broker.controller.used_epochs import SKIPPED_EPOCHS, decide_used_epochs
from millstream.broker.metadata import ReplicaReport, ReplicaState

TOO_LOW = ReplicaReport(ReplicaState.EPOCH_TOO_LOW, leader_epoch=3, last_epoch=7)


def leadership_after(node_id, report):
    """Broker 1 leads in epoch 3, and the report arrives twice."""
    image = cluster_of(2, partitions=[((1, 2), (1, 2), 1)], leader_epoch=3)
    for _ in range(2):
        image = after(image, decide_used_epochs(image, node_id, {(TOPIC_ID, 0): report}))
    [partition] = image.topics_by_id[TOPIC_ID].partitions
    return partition.leader, partition.leader_epoch


def test_leader_gets_an_epoch_above_the_used_one():
    assert leadership_after(1, TOO_LOW) == (1, 7 + SKIPPED_EPOCHS)


@pytest.mark.parametrize(
    ("node_id", "report"),
    [
        pytest.param(2, TOO_LOW, id="not the leader"),
        pytest.param(1, TOO_LOW._replace(leader_epoch=2), id="earlier leadership"),
        pytest.param(1, TOO_LOW._replace(last_epoch=3), id="high enough"),
        pytest.param(1, TOO_LOW._replace(last_epoch=2**31 - 1), id="damaged"),
        pytest.param(1, TOO_LOW._replace(state=ReplicaState.WHOLE), id="other report"),
    ],
)
def test_epoch_stays_when_the_report_is_stale_or_needless(node_id, report):
    assert leadership_after(node_id, report) == (1, 3)
