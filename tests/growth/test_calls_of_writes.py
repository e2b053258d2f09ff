"""The interpreted calls that each further partition adds to a write with acks=all, on all nodes together."""

from __future__ import annotations

import pytest

from growth.costs import Meter
from growth.storing_cluster import storing_cluster
from millstream.compiled import is_compiled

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
