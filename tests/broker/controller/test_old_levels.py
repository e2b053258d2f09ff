"""A cluster whose stored metadata has a low metadata.version, or a min.insync.replicas that nodes have set."""

import pytest
from support.log.batches import batch
from support.processes.images import after, cluster_of

from millstream.broker.config import MIN_ISR
from millstream.broker.controller.node_settings import decide_automatic_minimum
from millstream.broker.metadata import (
    METADATA_VERSION,
    RESOURCE_BROKER,
    ConfigRecord,
    FeatureLevelRecord,
    PublishedSettings,
    finalized,
    settings_record,
)
from millstream.broker.network.releases import BASE_LEVEL


def level_of(node):
    return finalized(node.image)[METADATA_VERSION]


def test_level_is_raised_whenever_the_power_fails_during_the_raise(scripted_node):
    node, levels = scripted_node(), set()
    orders = node.create("orders", replicas=[1], min_isr=1)
    orders.produce(batch(b"kept"))
    for step in range(12):
        node.decide(FeatureLevelRecord(METADATA_VERSION, 27))
        node.kill()
        node._broker.start()
        node.run(step * 0.001)
        levels.add(level_of(node))
        node.cut_power()
        node.start()

        assert (level_of(node), orders.consume()) == (BASE_LEVEL, [b"kept"])
    assert levels >= {27, BASE_LEVEL}


@pytest.mark.parametrize(("stored", "left"), [("+2", None), ("2", "2")])
def test_default_minimum_that_nodes_have_set_is_removed_when_all_have_published_theirs(scripted_node, stored, left):
    node, published = scripted_node(), PublishedSettings(True, False, {})
    node.decide(ConfigRecord(RESOURCE_BROKER, "", MIN_ISR, stored), settings_record(2, published))
    node.run(1)
    assert node.image.default_broker_configs()[MIN_ISR] == stored

    node.decide(settings_record(3, published))
    node.run(1)

    assert node.image.default_broker_configs().get(MIN_ISR) == left


def test_default_minimum_that_nodes_have_set_waits_for_a_separate_controller():
    stored = ConfigRecord(RESOURCE_BROKER, "", MIN_ISR, "+2")
    image = after(cluster_of(1), [stored, settings_record(1, PublishedSettings(True, False, {}))])
    assert not decide_automatic_minimum(image, [4]) and decide_automatic_minimum(image, [1])
