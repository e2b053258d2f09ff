"""A node refuses to start if no leader would search for its uploads."""

import pytest

from millstream.broker.health.findings import Kind
from simulation.machines.broker import DATA_DIRECTORY
from simulation.procedures.site import METADATA, SIZES, TIERED

pytestmark = pytest.mark.exhaustive

ORDERS = ("orders", 0)
ALTER = "configs alter topic orders"
TURN_OFF = f"{ALTER} --set remote.storage.enable=false --set remote.log.delete.on.disable=true"


def unclaimed(site):
    site.world.run_for(6)
    return {name for each in site.problems() if each.kind == Kind.REMOTE_RECORDS_UNCLAIMED for name in each.partitions}


def upload(site, node):
    site.write(ORDERS, "abcdef")
    site.until("old records are only in the store", lambda: node.table.find(*ORDERS).log.log_start_offset >= 3)


def recover(site, node):
    site.kill(*site.nodes)
    site.remove(node, METADATA)
    site.run_on_files(node, "recover")
    site.configure(node, first=node)
    site.use(node)


def refusal(site, node):
    node.start()
    site.until("it has refused", lambda: node.failure)
    failure = str(node.failure)
    site.kill(node)
    return failure


def restore_metadata_from_before_tiering(site):
    [node] = site.begin(nodes=1)
    site.create("orders", "1", SIZES)
    backup = site.copy(node, METADATA)
    site.run(f"{ALTER} --set remote.storage.enable=true")
    upload(site, node)
    site.kill(node)
    site.replace(node, METADATA, backup)
    return node


def test_metadata_from_before_tiering_is_refused_until_recover_brings_the_uploads_back(site):
    node = restore_metadata_from_before_tiering(site)
    assert all("from before orders was tiered" in refusal(site, node) for _ in range(2))

    recover(site, node)
    site.start(node)

    assert ("".join(site.read(ORDERS).values()), unclaimed(site)) == ("abcdef", set())


def test_node_starts_when_the_uploads_that_old_metadata_lacks_are_given_up(site):
    node = restore_metadata_from_before_tiering(site)

    site.remove(node, f"{DATA_DIRECTORY}/object-lineage")
    site.start(node)

    assert "".join(site.read(ORDERS).values()).endswith("f")


def test_node_starts_when_tiering_was_turned_off_while_the_node_was_down(site):
    _, node, _ = site.begin()
    site.create("orders", "1:2", TIERED)
    upload(site, node)
    node.kill()
    site.run(TURN_OFF)
    site.run(f"{ALTER} --set remote.log.delete.on.disable=false")

    site.start(node)

    assert not unclaimed(site)


def test_recovered_node_needs_its_store_until_the_uploads_are_given_up(site):
    node, _, _ = site.begin()
    site.create("orders", "1,2,1", TIERED)
    site.create("local", "1")
    site.write(("local", 0), "ab")
    site.run("records delete local:0 --to-offset 1 --yes")
    site.write(("orders", 2), "a")
    upload(site, node)
    site.change(node, {"remote.log.storage.system.enable": "false"})

    recover(site, node)

    assert "partitions orders-0, orders-1 may have records" in refusal(site, node)
    site.change(node, {"remote.log.storage.system.enable": "true"})
    site.start(node)
    assert "".join(site.read(ORDERS).values()) == "abcdef"
    site.run(TURN_OFF)
    site.until("they are given up", lambda: not any(each.segments for each in node.image.remote_logs.values()))
    site.kill(node)
    site.change(node, {"remote.log.storage.system.enable": "false"})
    site.start(node)
