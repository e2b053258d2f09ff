"""Quiet partitions of a consumer that names its rack."""

from __future__ import annotations

from types import SimpleNamespace

from support.fetching import OTHER_NODE, Client, scene

from millstream.broker.event_loop.slices import finish
from millstream.broker.fetching import Collector, FetchLimits, FetchSession, replica_selector
from millstream.broker.fetching.replica_selection import RACK_AWARE_SELECTOR
from millstream.broker.metadata import BrokerRegistration
from millstream.broker.network.request import Session

KEY = ("orders", 0)
CONFIG = SimpleNamespace(replica_selector_class=RACK_AWARE_SELECTOR, broker_rack="north")


def test_partition_is_quiet_until_one_of_its_followers_is_in_the_rack_of_the_consumer() -> None:
    with scene("orders", partitions=1) as node:
        node.commit(KEY)
        session = FetchSession(1, uses_topic_ids=False, principal="")
        finish(session.update(Client(node, [KEY], version=12).request()))
        consumer = SimpleNamespace(find=lambda _: node.partitions.find(*KEY), permissions=lambda: None)

        def replicas(rack_of_follower):
            brokers = {OTHER_NODE: BrokerRegistration(OTHER_NODE, {}, rack_of_follower)}
            limits = FetchLimits(12, is_committed=False, min_bytes=1, max_bytes=1000)
            selector = replica_selector(CONFIG, "south", brokers, Session("", ""), now_ms=0)
            found = finish(Collector(session, limits, consumer, selector).read(may_wait=False))
            return [data.preferred_read_replica for data in found.values()]

        assert replicas("west") == []
        assert not session.news
        assert replicas("south") == [OTHER_NODE]
