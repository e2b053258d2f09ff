"""The interpreted calls of an offset commit, and those that each partition adds to a write, on all nodes together."""

from __future__ import annotations

import pytest

from growth.costs import Meter
from growth.storing_cluster import storing_cluster
from millstream.compiled import is_compiled
from millstream.protocol.messages import committed_offsets
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest

COUNT = 10


@pytest.mark.slow
@pytest.mark.skipif(not is_compiled(), reason="the sources of compiled modules would count, too")
@pytest.mark.parametrize(("replicas", "calls_max"), [((1,), 25), ((1, 2, 3), 135)])
def test_partition_adds_few_calls_to_a_write(replicas, calls_max):
    def calls(topic, count):
        partitions, meter = cluster.create([topic], count, replicas), Meter()
        cluster.settle()
        cluster.write(partitions)
        cluster.count_cheapest(meter, lambda number: cluster.write(partitions, sequence=number + 1))
        return meter.costs["calls"]

    with storing_cluster(len(replicas)) as cluster:
        added = calls("more", 2 * COUNT) - calls("fewer", COUNT)

    assert 0 < added / COUNT <= calls_max


@pytest.mark.slow
@pytest.mark.skipif(not is_compiled(), reason="the sources of compiled modules would count, too")
def test_offset_commit_takes_few_calls():
    def commit(count):
        partitions = [committed_offsets.OffsetCommitRequestPartition(partition_index=n) for n in range(count)]
        topics = [committed_offsets.OffsetCommitRequestTopic(name="orders", partitions=partitions)]
        response = cluster.ask(committed_offsets.OffsetCommitRequest(group_id="group", topics=topics), 7)
        assert [each.error_code for each in response.topics[0].partitions] == [0] * count

    def calls(count):
        meter = Meter()
        cluster.count_cheapest(meter, lambda number: commit(count))
        return meter.costs["calls"]

    with storing_cluster(1, {"offsets.topic.num.partitions": "1"}) as cluster:
        cluster.create(["orders"], 1 + COUNT)
        cluster.ask(FindCoordinatorRequest(key="group"), 0)
        cluster.settle()
        one, more = calls(1), calls(1 + COUNT)

    assert one <= 190  # with its own connection, and its own commit of the WAL
    assert 0 < (more - one) / COUNT <= 9
