"""A stopping node keeps its connections for a moment, but only if busy fetch sessions can move to another node."""

from __future__ import annotations

from contextlib import closing

import pytest

from millstream.broker.node.node import SESSION_GRACE_S
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from simulation.replication.test_cluster_scenarios import TOPIC
from simulation.replication.test_start_inside_batch import call
from simulation.storage import test_repair

NEW_SESSION, NO_SESSION = 0, -1


def fetch(cluster, broker, session_epoch):
    partition = FetchPartition(partition=0, current_leader_epoch=0, partition_max_bytes=1000)
    request = FetchRequest(session_epoch=session_epoch, topics=[FetchTopic(topic=TOPIC, partitions=[partition])])
    return call(cluster, broker, request, 12).responses[0].partitions[0].error_code


def test_stopping_leader_still_answers_after_the_handover_when_a_session_is_busy():
    cluster, leader, *_ = test_repair.start({}, batches=1)
    with closing(cluster.world) as world:
        fetch(cluster, leader, NEW_SESSION)

        leader.ask_to_stop()
        world.run_for(0.9 * SESSION_GRACE_S)

        assert fetch(cluster, leader, NEW_SESSION) == ErrorCode.FENCED_LEADER_EPOCH
        world.run_until(lambda: not leader.is_running, within_s=SESSION_GRACE_S)


@pytest.mark.parametrize("case", ["no session", "idle session", "all nodes stop"])
def test_stop_does_not_wait_for_consumers_that_need_not_or_cannot_move(case):
    cluster, leader, *_ = test_repair.start({}, batches=1)
    with closing(cluster.world) as world:
        fetch(cluster, leader, NO_SESSION if case == "no session" else NEW_SESSION)
        if case == "idle session":
            world.run_for(2 * SESSION_GRACE_S)

        for broker in cluster.brokers.values() if case == "all nodes stop" else [leader]:
            broker.ask_to_stop()
        world.run_for(0.9 * SESSION_GRACE_S)

        assert not leader.is_running
