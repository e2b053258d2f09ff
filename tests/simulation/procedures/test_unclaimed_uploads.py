"""Health names the uploads for which no leader searches."""

import pytest

from millstream.broker.health.findings import Kind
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
    site.start(node)


def restore_metadata_from_before_tiering(site):
    nodes = site.begin()
    site.create("orders", "1:2", SIZES)
    backups = {node: site.copy(node, METADATA) for node in nodes}
    site.run(f"{ALTER} --set remote.storage.enable=true")
    upload(site, nodes[1])
    site.kill(*nodes)
    for node, files in backups.items():
        site.replace(node, METADATA, files)
    site.start(*nodes)
    return nodes


def test_uploads_that_old_metadata_lacks_are_named_until_recover_brings_them_back(site):
    nodes = restore_metadata_from_before_tiering(site)
    assert unclaimed(site) == {"orders-0"}
    site.kill(*nodes)
    site.start(*nodes)
    assert unclaimed(site) == {"orders-0"}

    recover(site, nodes[0])

    assert ("".join(site.read(ORDERS).values()), unclaimed(site)) == ("abcdef", set())


@pytest.mark.parametrize("setting", ["remote.log.delete.on.disable", "remote.storage.enable"])
def test_warning_ends_when_the_uploads_that_old_metadata_lacks_are_given_up(site, setting):
    restore_metadata_from_before_tiering(site)

    site.run(f"{ALTER} --set {setting}=true")

    assert not unclaimed(site)


def test_nothing_is_named_when_tiering_was_turned_off_while_the_node_was_down(site):
    _, node, _ = site.begin()
    site.create("orders", "1:2", TIERED)
    upload(site, node)
    node.kill()
    site.run(TURN_OFF)
    site.run(f"{ALTER} --set remote.log.delete.on.disable=false")

    site.start(node)

    assert not unclaimed(site)


def test_recovered_node_without_its_store_names_only_the_partitions_that_may_lack_records(site):
    node, _, _ = site.begin()
    site.create("orders", "1,2,1", TIERED)
    site.create("local", "1")
    site.write(("local", 0), "ab")
    site.run("records delete local:0 --to-offset 1 --yes")
    site.write(("orders", 2), "a")
    upload(site, node)
    site.change(node, {"remote.log.storage.system.enable": "false"})

    recover(site, node)

    assert unclaimed(site) == {"orders-0", "orders-1"}
    site.run(TURN_OFF)
    assert not unclaimed(site)
