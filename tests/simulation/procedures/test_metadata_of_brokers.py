"""All dedicated controllers lose their metadata, and get the copy of a broker."""

import pytest

from millstream.broker.health.findings import Kind
from simulation.procedures.site import METADATA

pytestmark = pytest.mark.exhaustive

ORDERS = ("orders", 0)


def assert_cluster_works(site):
    site.settle()
    site.write(ORDERS, "b")
    assert site.read(ORDERS) == {0: "a", 1: "b"}
    site.create("later", "1:2")
    assert {each.kind for each in site.problems()} <= {Kind.NO_SPARE_CONTROLLER}


@pytest.mark.parametrize("count", [1, 3])
def test_controller_without_metadata_offers_the_copy_of_a_broker(site, count):
    broker, _, *controllers = site.begin(nodes=2, controllers=count)
    site.create("orders", "1:2")
    site.write(ORDERS, "a")
    site.kill(*controllers)
    for node in controllers:
        site.remove(node, METADATA)
        node.start()
    site.until("they refuse to start", lambda: not any(each.is_running for each in controllers))
    assert all("copy metadata/ from a stopped broker" in each.failure for each in controllers)

    broker.kill()
    for node in controllers:
        site.replace(node, METADATA, site.copy(broker, METADATA))
    site.start(broker, *controllers)

    assert_cluster_works(site)


def test_broker_with_newer_metadata_than_the_controller_offers_its_copy(site):
    broker, *others = _, _, controller = site.begin(nodes=2, controllers=1)
    backup = site.copy(controller, METADATA)
    site.create("orders", "1:2")
    site.write(ORDERS, "a")
    controller.kill()
    site.replace(controller, METADATA, backup)
    site.start(controller)
    site.until("the broker stops", lambda: not broker.is_running)
    assert f"replace metadata/ of every other node by a copy of {METADATA}" in broker.failure

    site.kill(*others)
    for node in others:
        site.replace(node, METADATA, site.copy(broker, METADATA))
    site.start(broker, *others)

    assert_cluster_works(site)
