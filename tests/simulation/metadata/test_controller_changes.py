"""Admin requests that meet a change of the controller."""

from __future__ import annotations

from contextlib import closing

import pytest

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import quotas
from millstream.protocol.messages.replicas import ElectLeadersRequest, TopicPartitions
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest
from simulation.replication.test_cluster_scenarios import TOPIC, cluster_with_topic, controller_of
from simulation.replication.test_leases import call, lose_controller, others
from simulation.replication.test_transaction_scenarios import run


def creation(name, partitions=1):
    topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=1)
    return CreateTopicsRequest(topics=[topic], timeout_ms=10_000)


def begin_futile_handover(cluster):
    """Pause the successor, so that the handover lasts until its timeout. Returns the controller and the third node."""
    controller, chosen = controller_of(cluster), []
    controller.process.loop.call_soon(lambda: chosen.append(controller.quorum.begin_transfer()))
    cluster.world.run_until(lambda: bool(chosen), within_s=1)
    cluster.brokers[chosen[0]].pause()
    [third] = [each for each in others(cluster, controller) if each.node_id != chosen[0]]
    return controller, third


@pytest.mark.parametrize("is_forwarded", [True, False])
def test_request_is_repeated_only_while_the_controller_hands_over(is_forwarded):
    cluster = cluster_with_topic()
    with closing(cluster.world):
        controller, third = begin_futile_handover(cluster)
        asked = third if is_forwarded else controller

        created = run(cluster, call(cluster, asked, creation("new"), 7))
        refused = run(cluster, call(cluster, asked, creation(TOPIC), 7), within_s=1)

        assert created.topics[0].error_code == ErrorCode.NONE
        assert refused.topics[0].error_code == ErrorCode.TOPIC_ALREADY_EXISTS


def test_repeated_request_is_charged_to_the_quota_once():
    cluster = cluster_with_topic()
    with closing(cluster.world):
        quota = quotas.AlterClientQuotasRequestEntryData(
            entity=[quotas.EntityData(entity_type="client-id", entity_name="client")],
            ops=[quotas.OpData(key="controller_mutation_rate", value=0.1)],
        )
        run(cluster, call(cluster, controller_of(cluster), quotas.AlterClientQuotasRequest(entries=[quota]), 1))
        _, third = begin_futile_handover(cluster)

        codes = [run(cluster, call(cluster, third, creation(name, 3), 7)).topics[0].error_code for name in "ab"]

        assert codes == [ErrorCode.NONE, ErrorCode.THROTTLING_QUOTA_EXCEEDED]


def test_election_fails_for_each_partition_when_no_controller_answers():
    cluster = cluster_with_topic()
    with closing(cluster.world):
        lose_controller(cluster)
        request = ElectLeadersRequest(topic_partitions=[TopicPartitions(topic=TOPIC, partitions=[0])], timeout_ms=500)

        [topic] = run(cluster, call(cluster, cluster.brokers[1], request, 0), within_s=1).replica_election_results

        assert topic.partition_result[0].error_code == ErrorCode.NOT_CONTROLLER
