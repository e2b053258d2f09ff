"""The current leader beside errors of Produce and Fetch (KIP-951)."""

from __future__ import annotations

from support.processes.images import TOPIC, TOPIC_ID, cluster_of

from millstream.broker.metadata import NO_LEADER
from millstream.broker.metadata.listener_view import LeaderHints
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import fetch, produce, share_fetch

IMAGE = cluster_of(3, partitions=[((2, 3), (2, 3), 2), ((2, 3), (2, 3), 2), ((1,), (1,), NO_LEADER)])


def test_produce_and_fetch_responses_get_the_same_hint() -> None:
    for messages, partition in ((produce, produce.PartitionProduceResponse()), (fetch, fetch.PartitionData())):
        hints = LeaderHints(IMAGE, "PLAINTEXT", messages.LeaderIdAndEpoch, messages.NodeEndpoint, node_id=1)
        hints.add(partition, TOPIC, 0)
        assert (partition.current_leader.leader_id, partition.current_leader.leader_epoch) == (2, 0)
        assert [(each.node_id, each.host, each.port) for each in hints.endpoints] == [(2, "host-2", 9092)]


def test_leader_address_is_sent_once_when_it_leads_several_partitions() -> None:
    hints = LeaderHints(IMAGE, "PLAINTEXT", fetch.LeaderIdAndEpoch, fetch.NodeEndpoint, node_id=1)
    for index in (0, 1):
        hints.add(fetch.PartitionData(), TOPIC_ID, index)
    assert len(hints.endpoints) == 1


def test_no_hint_is_sent_when_the_client_cannot_reach_a_leader() -> None:
    for listener, index in (("PLAINTEXT", 2), ("PLAINTEXT", 7), ("INTERNAL", 0)):
        hints = LeaderHints(IMAGE, listener, fetch.LeaderIdAndEpoch, fetch.NodeEndpoint, node_id=1)
        partition = fetch.PartitionData()
        hints.add(partition, TOPIC, index)
        assert (partition.current_leader.leader_id, hints.endpoints) == (-1, [])


def test_node_names_itself_only_to_a_client_with_an_old_epoch():
    for error, expected in ((ErrorCode.NOT_LEADER_OR_FOLLOWER, -1), (ErrorCode.FENCED_LEADER_EPOCH, 2)):
        partition = fetch.PartitionData(error_code=error)
        LeaderHints(IMAGE, "PLAINTEXT", fetch.LeaderIdAndEpoch, fetch.NodeEndpoint, node_id=2).add(partition, TOPIC, 0)
        assert partition.current_leader.leader_id == expected


def test_share_consumer_is_not_sent_to_broker_0_when_there_is_no_leader():
    partition = share_fetch.AcknowledgedPartition()
    LeaderHints(IMAGE, "PLAINTEXT", share_fetch.LeaderIdAndEpoch, fetch.NodeEndpoint, 1).add(partition, TOPIC_ID, 2)
    assert partition.current_leader.leader_id == NO_LEADER
