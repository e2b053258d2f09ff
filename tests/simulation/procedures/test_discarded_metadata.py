"""A node refuses the metadata of a backup whose uploads a restore has discarded, and accepts all other backups."""

import pytest

from millstream.broker.extensions.object_lineage import LINEAGE_FILE
from simulation.machines.broker import DATA_DIRECTORY
from simulation.procedures.site import METADATA, TIERED

pytestmark = pytest.mark.exhaustive

ORDERS = ("orders", 0)


def upload(site, keys):
    site.write(ORDERS, keys)
    replica = site.leader(ORDERS).table.find(*ORDERS)
    site.until("it is uploaded", lambda: replica.whole.remote.next_offset >= replica.log.log_end_offset - 1)


def back_up(site, name):
    for node in site.nodes:
        site.run_on_files(node, f"backup {site.directory}/{name}-{node.node_id}")


def restore(site, *names):
    """`names` has the backup of each node."""
    site.kill(*site.nodes)
    for node, name in zip(site.nodes, names, strict=True):
        site.remove(node, DATA_DIRECTORY)
        site.run_on_files(node, f"restore {site.directory}/{name}-{node.node_id}")
    site.start(*site.nodes)


def take_metadata(site, name):
    site.kill(*site.nodes)
    for node in site.nodes:
        site.replace(node, METADATA, site.read_tree(site.directory / f"{name}-{node.node_id}" / "metadata"))


def keys_after_start(site):
    site.start(*site.nodes)
    return "".join(site.read(ORDERS).values())


@pytest.fixture
def node(site):
    """It has the only replica. Monday's backups have "abcd", and Tuesday's also "efgh"."""
    node, *_ = site.begin()
    site.create("orders", "1", TIERED)
    upload(site, "abcd")
    back_up(site, "monday")
    upload(site, "efgh")
    back_up(site, "tuesday")
    return node


@pytest.mark.parametrize("written", ["X", "WXYZ"])
def test_start_is_refused_with_metadata_that_lists_discarded_uploads(site, node, written):
    restore(site, "monday", "monday", "monday")
    upload(site, written)
    take_metadata(site, "tuesday")

    node.start()
    site.until("the start ends", lambda: node.failure)

    assert "a restore has discarded: it lists other records for orders-0" in node.failure
    assert [each.changed for each in node.refused_starts] == [()]
    take_metadata(site, "monday")
    assert keys_after_start(site) == "abcd" + written


def test_operator_can_overrule_the_refusal(site, node):
    restore(site, "monday", "monday", "monday")
    take_metadata(site, "tuesday")

    for each in site.nodes:
        site.remove(each, f"{DATA_DIRECTORY}/{LINEAGE_FILE}")

    site.start(*site.nodes)


def test_newer_metadata_is_accepted_after_older_metadata_of_the_same_history(site, node):
    take_metadata(site, "monday")
    site.start(*site.nodes)
    upload(site, "ij")

    take_metadata(site, "tuesday")

    assert keys_after_start(site) == "abcdefghij"


def test_metadata_is_accepted_from_the_newest_of_the_restored_backups(site, node):
    restore(site, "tuesday", "tuesday", "monday")
    upload(site, "ij")

    take_metadata(site, "tuesday")

    assert keys_after_start(site) == "abcdefghij"


def test_metadata_is_accepted_from_a_backup_after_the_restore(site, node):
    restore(site, "monday", "monday", "monday")
    upload(site, "WXYZ")
    back_up(site, "wednesday")

    take_metadata(site, "wednesday")

    assert keys_after_start(site) == "abcdWXYZ"


def test_node_that_was_restored_into_the_running_cluster_starts_again(site, node):
    restored = site.nodes[-1]
    site.kill(restored)
    site.remove(restored, DATA_DIRECTORY)
    site.run_on_files(restored, f"restore {site.directory}/monday-{restored.node_id}")
    site.start(restored)
    upload(site, "ijkl")
    site.settle()

    site.kill(restored)
    site.start(restored)

    assert "".join(site.read(ORDERS).values()) == "abcdefghijkl"
