"""Replicas whose leader epochs do not show that their records differ from the leader's."""

import errno

import pytest

from millstream.broker.health.findings import Kind
from simulation.machines.broker import DATA_DIRECTORY
from simulation.machines.cluster import CLIENT_PORT
from simulation.procedures.site import IDENTITY, METADATA, TIERED

ORDERS, ADDED = ("orders", 0), ("orders", 1)
# A crash then always comes before the high watermark is stored.
RARE_CHECKPOINTS = {"replica.high.watermark.checkpoint.interval.ms": "3600000"}
COMPACTED = {"cleanup.policy": "compact"}
COMPACTED_SOON = COMPACTED | {"internal.segment.bytes": "300", "min.cleanable.dirty.ratio": "0"}


def keys(node, partition=ORDERS):
    return "".join(each.key.decode() for each in node.records(*partition))


def losses(site):
    return [each.partitions for each in site.findings() if "lost in a recovery" in each.text]


def restore_metadata_with_outdated_isr(site, configs=None, settings=RARE_CHECKPOINTS):
    """Node 1 leads with "ab". Node 2 is still down, and has also acknowledged "cd"."""
    outdated, newest, third = nodes = site.begin(settings)
    site.create("orders", "1:2", configs)
    site.write(ORDERS, "ab")
    backups = {node: site.copy(node, METADATA) for node in nodes}
    outdated.kill()
    site.write(ORDERS, "cd")
    site.world.run_for(1 if settings else 6)
    site.kill(*nodes)
    for node, files in backups.items():
        site.replace(node, METADATA, files)
    site.start(outdated, third)
    site.until("it leads alone", lambda: outdated.leads(*ORDERS) and outdated.image.partition(*ORDERS).isr == (1,))
    return outdated, newest


def restore_without_node_2(site, configs, written):
    """Both histories continue the backup in the same leader epoch."""
    first, joining, third = nodes = site.begin()
    site.create("orders", "1:2", configs and configs | {"local.retention.bytes": "700"})
    site.write(ORDERS, "ab")
    site.kill(*nodes)
    backups = {node: site.copy(node, DATA_DIRECTORY) for node in (first, third)}
    site.start(first, third)
    site.leader(ORDERS)
    site.start(joining)
    site.write(ORDERS, "cd")
    site.settle()
    epoch = first.table.find(*ORDERS).leader_epoch
    site.kill(*nodes)
    for node, files in backups.items():
        site.replace(node, DATA_DIRECTORY, files)
    site.start(first, third)
    site.write(ORDERS, written)
    replica = site.leader(ORDERS).table.find(*ORDERS)
    assert replica.leader_epoch == epoch
    site.until("old records are only in the store", lambda: configs is not TIERED or replica.log.log_start_offset >= 4)
    return first, joining


def test_replica_with_acknowledged_records_takes_over_from_an_outdated_leader(site):
    outdated, newest = restore_metadata_with_outdated_isr(site)

    site.start(newest)
    site.settle()

    assert keys(outdated) == keys(newest) == "abcd"
    assert not losses(site)


@pytest.mark.exhaustive
@pytest.mark.parametrize("written", ["xyz", "xy", "x"])
def test_acknowledged_records_are_set_aside_and_named_when_the_outdated_leader_has_replaced_them(site, written):
    outdated, newest = restore_metadata_with_outdated_isr(site)
    site.write(ORDERS, written)

    site.start(newest)
    site.settle()

    assert keys(outdated) == keys(newest) == "ab" + written
    assert any("without this node's records 2 to 3" in line for line in newest.process.error_lines)
    newest.power_loss()
    site.start(newest)
    assert site.set_aside(newest) == ["c", "d"]
    site.until("health names the loss", lambda: losses(site) == [("orders-0",)])


@pytest.mark.exhaustive
def test_records_below_the_stored_high_watermark_wait_for_the_operator(site):
    outdated, newest = restore_metadata_with_outdated_isr(site, settings=None)
    site.write(ORDERS, "xyz")

    site.start(newest)
    site.until("health fails", lambda: Kind.REPLICAS_STALLED in [each.kind for each in site.problems()])

    assert keys(newest) == "abcd"
    assert outdated.image.partition(*ORDERS).isr == (1,)


@pytest.mark.exhaustive
def test_follower_keeps_its_records_and_its_doubt_until_it_can_save_them(site):
    outdated, newest = restore_metadata_with_outdated_isr(site)
    site.write(ORDERS, "xyz")
    newest.machine.disk.fail("write", errno.EACCES, path_part="-stray", times=-1)

    site.start(newest)
    site.world.run_for(3)
    assert (keys(newest), outdated.image.partition(*ORDERS).isr) == ("abcd", (1,))
    newest.kill()
    site.start(newest)
    site.settle()

    assert (keys(newest), site.set_aside(newest)) == ("abxyz", ["c", "d"])


@pytest.mark.exhaustive
@pytest.mark.parametrize(("configs", "written"), [({}, "xyz"), ({}, ""), (TIERED, "stuvwxyz"), (COMPACTED, "xyz")])
def test_node_that_joins_a_restored_cluster_sets_the_discarded_records_aside(site, configs, written):
    first, joining = restore_without_node_2(site, configs, written)

    site.remove(joining, METADATA, IDENTITY)
    site.start(joining)
    site.settle()

    assert keys(first) == keys(joining) == "ab" + written
    assert site.set_aside(joining) == ["c", "d"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("configs", [TIERED, {}, COMPACTED])
def test_replica_that_only_lags_sets_nothing_aside_after_it_has_fetched_the_metadata(site, configs):
    _, node, _ = site.begin()
    site.create("orders", "1:2", configs)
    site.write(ORDERS, "ab")
    node.kill()
    site.write(ORDERS, "cdefgh")
    site.world.run_for(5)

    site.remove(node, METADATA, IDENTITY)
    site.start(node)
    site.settle()

    assert (keys(node), site.set_aside(node)) == ("abcdefgh", [])
    site.until("the doubt has ended", lambda: not node.machine.disk.exists("data/unverified-replicas"))


def test_ordinary_failover_truncates_uncommitted_records_without_a_trace(site):
    former, successor, _ = site.begin()
    site.create("orders", "1:2")
    site.write(ORDERS, "ab")
    site.world.network.close_port("node-2", "node-1", CLIENT_PORT)
    site.world.run_for(1)
    site.write(ORDERS, "c", acks=1)
    former.kill()
    assert site.leader(ORDERS) is successor

    site.start(former)
    site.settle()

    assert (keys(former), site.set_aside(former), former.process.error_lines) == ("ab", [], [])


@pytest.mark.exhaustive
@pytest.mark.parametrize(("is_deleted", "set_aside"), [(False, []), (True, ["a", "b"])])
def test_joining_node_keeps_only_what_it_can_compare(site, is_deleted, set_aside):
    _, node, _ = site.begin()
    site.create("orders", "1:2")
    site.write(ORDERS, "ab")
    node.kill()
    site.write(ORDERS, "cd")
    site.run(f"records delete orders:0 --to-offset {2 if is_deleted else 1} --yes")

    site.remove(node, METADATA, IDENTITY)
    site.start(node)
    site.settle()

    assert site.set_aside(node) == set_aside
    assert not losses(site) and not node.process.error_lines


@pytest.mark.exhaustive
def test_replica_whose_last_batches_the_leader_has_compacted_is_not_reported_as_lost(site):
    leader, node, _ = site.begin()
    site.create("orders", "1:2", COMPACTED_SOON | {"internal.segment.bytes": "700"})
    site.write(ORDERS, "ab")
    node.kill()
    site.write(ORDERS, "ababxyzxyz")
    site.until("it has compacted", lambda: leader.records(*ORDERS)[0].offset >= 2)

    site.remove(node, METADATA, IDENTITY)
    site.start(node)
    site.settle()

    assert site.set_aside(node, "-uncompared-stray") == ["a", "b"]
    site.until("health says why", lambda: any("could not be compared" in each.text for each in site.findings()))
    assert not losses(site) and not node.process.error_lines


@pytest.mark.exhaustive
def test_replica_whose_records_are_all_uploaded_takes_over_from_an_outdated_leader(site):
    outdated, newest, third = nodes = site.begin()
    site.create("orders", "1:2", TIERED | {"segment.ms": "1000", "local.retention.ms": "1000"})
    site.write(ORDERS, "ab")
    site.until("they are only in the store", lambda: outdated.table.find(*ORDERS).log.log_start_offset == 2)
    backups = {node: site.copy(node, METADATA) for node in nodes}
    outdated.kill()
    site.write(ORDERS, "cd")
    site.until("they are only in the store", lambda: newest.table.find(*ORDERS).log.log_start_offset == 4)
    site.kill(*nodes)
    for node, files in backups.items():
        site.replace(node, METADATA, files)
    site.start(outdated, third)
    assert site.leader(ORDERS) is outdated

    site.start(newest)
    site.settle()

    assert "".join(site.read(ORDERS).values()) == "abcd"


@pytest.mark.exhaustive
def test_replica_whose_records_have_all_expired_leaves_an_outdated_leader_its_new_records(site):
    outdated, newest, third = nodes = site.begin()
    site.create("orders", "1:2", {"segment.ms": "1000", "retention.ms": "20000"})
    site.write(ORDERS, "ab")
    backups = {node: site.copy(node, METADATA) for node in nodes}
    outdated.kill()
    site.write(ORDERS, "cdef")
    site.until("they have expired", lambda: newest.table.find(*ORDERS).log.log_start_offset == 6)
    site.kill(*nodes)
    for node, files in backups.items():
        site.replace(node, METADATA, files)
    site.start(outdated, third)
    site.run("configs alter topic orders --set retention.ms=-1")
    site.write(ORDERS, "X")

    site.start(newest)
    site.settle()

    assert "".join(site.read(ORDERS).values()) == "abX"


@pytest.mark.exhaustive
def test_replica_that_takes_over_finds_its_uploads_although_the_outdated_leader_has_uploaded(site):
    outdated, newest, third = nodes = site.begin()
    site.create("orders", "1:2", TIERED)
    backups = {node: site.copy(node, METADATA) for node in nodes}
    site.write(ORDERS, "ab")
    outdated.kill()
    site.write(ORDERS, "cdefgh")
    site.until("old records are only in the store", lambda: newest.table.find(*ORDERS).log.log_start_offset >= 5)
    site.kill(*nodes)
    for node, files in backups.items():
        site.replace(node, METADATA, files)
    site.world.network.close_port("node-2", "node-1", CLIENT_PORT)
    site.start(outdated, third)
    assert site.leader(ORDERS) is outdated
    site.world.object_store.refused.add("put")
    site.start(newest)
    site.world.object_store.refused.clear()
    site.until("it has uploaded", lambda: outdated.table.find(*ORDERS).whole.remote.segments)

    site.world.network.open_port("node-2", "node-1", CLIENT_PORT)
    site.settle()

    assert "".join(site.read(ORDERS).values()) == "abcdefgh"


@pytest.mark.exhaustive
@pytest.mark.parametrize(("deleted", "set_aside"), [(1, ["b"]), (2, [])])
def test_node_that_joins_a_restored_cluster_gets_the_records_that_it_had_deleted(site, deleted, set_aside):
    first, joining, third = nodes = site.begin()
    site.create("orders", "1:2")
    site.write(ORDERS, "ab")
    backups = {node: site.copy(node, DATA_DIRECTORY) for node in (first, third)}
    site.run(f"records delete orders:0 --to-offset {deleted} --yes")
    site.kill(*nodes)
    for node, files in backups.items():
        site.replace(node, DATA_DIRECTORY, files)
    site.start(first, third)
    site.write(ORDERS, "x")

    site.remove(joining, METADATA, IDENTITY)
    site.start(joining)
    site.until("it is in sync", lambda: len(first.image.partition(*ORDERS).isr) == 2)
    first.kill()

    assert "".join(site.read(ORDERS).values()) == "abx"
    assert site.set_aside(joining) == set_aside


@pytest.mark.exhaustive
def test_follower_that_applied_the_size_limit_before_its_leader_sets_nothing_aside(site):
    leader, node, _ = site.begin({"log.retention.check.interval.ms": "86400000"})
    site.create("orders", "1:2", {"internal.segment.bytes": "200", "retention.bytes": "400"})
    site.write(ORDERS, "abcdef")
    site.settle()
    node.kill()
    site.change(node, {"log.retention.check.interval.ms": "500"})
    site.start(node)
    site.until("it has deleted records", lambda: node.table.find(*ORDERS).log.log_start_offset)
    site.world.run_for(6)
    node.kill()

    site.remove(node, METADATA, IDENTITY)
    site.start(node)
    site.until("the doubt has ended", lambda: not node.machine.disk.exists("data/unverified-replicas"))

    assert (keys(leader), keys(node), site.set_aside(node)) == ("abcdef", "def", [])


@pytest.mark.exhaustive
def test_batch_from_which_the_leader_has_compacted_a_record_counts_as_shared(site):
    leader, node, _ = site.begin()
    site.create("orders", "1:2", COMPACTED_SOON)
    site.write_batch(ORDERS, "ab")
    node.kill()
    site.write(ORDERS, "bc")
    site.until("it has compacted", lambda: keys(leader) == "abc")

    site.remove(node, METADATA, IDENTITY)
    site.start(node)
    site.settle()

    assert (set(keys(node)), site.set_aside(node)) == (set("abc"), [])


@pytest.mark.exhaustive
def test_recover_names_the_partitions_that_a_node_has_brought_from_an_earlier_cluster(site):
    first, joining, _ = nodes = site.begin()
    site.create("orders", "1:2")
    site.write(ORDERS, "ab")
    site.kill(*nodes)
    site.remove(first, METADATA)
    assert "earlier cluster" not in site.run_on_files(first, "recover")
    site.remove(joining, METADATA, IDENTITY)
    for node in (first, joining):
        site.configure(node, first=first)
        site.start(node)

    joining.kill()
    site.remove(joining, METADATA)

    assert "earlier cluster: orders-0." in site.run_on_files(joining, "recover --check")


@pytest.mark.exhaustive
def test_records_are_set_aside_when_the_outdated_leader_has_compacted_their_offsets(site):
    outdated, newest = restore_metadata_with_outdated_isr(site, COMPACTED_SOON)
    site.write(ORDERS, "xyxyzz")
    site.until("it has compacted", lambda: keys(outdated).count("y") == 1)

    site.start(newest)
    site.settle()

    assert (set(keys(newest)), site.set_aside(newest)[-2:]) == (set("abxyz"), ["c", "d"])


@pytest.mark.exhaustive
@pytest.mark.parametrize("segment_bytes", ["700", "300"])
def test_follower_that_copies_its_log_again_reports_only_what_the_leader_lacks(site, segment_bytes):
    leader, former, _ = site.begin()
    site.create("orders", "2:1", {"internal.segment.bytes": segment_bytes})
    site.write(ORDERS, "ab")
    site.world.network.close_port("node-1", "node-2", CLIENT_PORT)
    site.world.run_for(0.6)
    site.write(ORDERS, "c", acks=1)
    former.kill()
    site.world.network.open_port("node-1", "node-2", CLIENT_PORT)
    site.until("node 1 leads", lambda: leader.leads(*ORDERS))
    site.write(ORDERS, "xy")
    site.run("records delete orders:0 --to-offset 2 --yes")

    site.remove(former, METADATA, IDENTITY)
    site.start(former)
    site.settle()

    assert [site.set_aside(former, each) for each in ("-uncompared-stray", "-diverged-stray")] == [["a", "b"], ["c"]]
    assert ["records 2 to 2, which its leader lacks" in line for line in former.process.error_lines] == [True]


@pytest.mark.exhaustive
def test_follower_waits_for_the_disk_space_to_set_records_aside(site):
    outdated, newest = restore_metadata_with_outdated_isr(site)
    site.write(ORDERS, "xyz")
    site.world.network.close_port("node-2", "node-1", CLIENT_PORT)
    site.start(newest)
    disk = newest.machine.disk
    disk.capacity_bytes = disk.names.used_bytes() + 100
    site.world.network.open_port("node-2", "node-1", CLIENT_PORT)

    site.until("health says why", lambda: any("free space to save records" in each.text for each in site.problems()))
    assert (keys(newest), outdated.image.partition(*ORDERS).isr) == ("abcd", (1,))

    disk.capacity_bytes = None
    site.settle()
    assert (keys(newest), site.set_aside(newest)) == ("abxyz", ["c", "d"])


def elect_joining_node(site, first, joining):
    """The leader fails before the joining node can compare its records."""
    site.world.network.close_port("node-2", "node-1", CLIENT_PORT)
    site.remove(joining, METADATA, IDENTITY)
    site.start(joining)
    site.world.run_for(5)
    first.kill()
    elect_uncleanly(site, joining)
    site.world.network.open_port("node-2", "node-1", CLIENT_PORT)


def elect_uncleanly(site, node):
    site.until("there is no leader", lambda: node.image.partition(*ORDERS).leader == -1)
    site.world.run_for(2)
    site.run("partitions elect-leaders orders:0 --unclean --yes")
    assert site.leader(ORDERS) is node


@pytest.mark.exhaustive
@pytest.mark.parametrize(("configs", "written"), [({}, "xyz"), ({}, "x"), (COMPACTED, "xy")])
def test_follower_sets_its_records_aside_when_an_unclean_election_chooses_another_history(site, configs, written):
    first, joining = restore_without_node_2(site, configs, written)
    elect_joining_node(site, first, joining)
    site.write(ORDERS, "e")

    site.start(first)
    site.settle()

    assert (keys(first), keys(joining), site.set_aside(first)) == ("abcde", "abcde", list(written))
    site.until("health names the loss", lambda: losses(site) == [("orders-0",)])


@pytest.mark.exhaustive
@pytest.mark.parametrize(("configs", "written"), [({}, "xyz"), ({}, ""), (COMPACTED_SOON, "ababab")])
def test_ordinary_unclean_election_sets_nothing_aside(site, configs, written):
    former, elected, _ = site.begin()
    site.create("orders", "1:2", configs)
    site.write(ORDERS, "ab")
    elected.kill()
    site.write(ORDERS, "cd")
    former.kill()
    site.start(elected)
    elect_uncleanly(site, elected)
    site.write(ORDERS, written)

    site.start(former)
    site.settle()

    assert (set(keys(former)), site.set_aside(former)) == (set("ab" + written), [])


def add_partition_after_backup(site, path):
    """Returns the stopped nodes with their backups. The added partition has "pq"."""
    nodes = site.begin()
    site.create("orders", "1:2:3")
    backups = {node: site.copy(node, path) for node in nodes}
    site.add_partition(ADDED, [1, 2, 3])
    site.write(ADDED, "pq")
    site.world.run_for(6)
    site.kill(*nodes)
    return backups


@pytest.mark.exhaustive
def test_node_with_a_partition_that_a_restore_has_discarded_can_only_join_empty(site):
    first, joining, third = backups = add_partition_after_backup(site, DATA_DIRECTORY)
    for node in (first, third):
        site.replace(node, DATA_DIRECTORY, backups[node])
    site.start(first, third)
    site.remove(joining, METADATA, IDENTITY)

    for _ in range(2):
        joining.start()
        site.until("it has refused", lambda: joining.failure)
        assert "has records of orders-1, which this cluster has lost" in str(joining.failure)
        site.kill(joining)

    site.remove(joining, DATA_DIRECTORY)
    site.start(joining)
    site.settle()
    site.add_partition(ADDED, [2, 1, 3])
    assert site.read(ADDED) == {}


@pytest.mark.exhaustive
def test_added_partition_gets_its_records_back_when_only_the_metadata_was_old(site):
    backups = add_partition_after_backup(site, METADATA)
    for node, files in backups.items():
        site.replace(node, METADATA, files)
    site.start(*backups)

    site.add_partition(ADDED, [2, 1, 3])
    site.settle()

    assert [(keys(node, ADDED), site.set_aside(node)) for node in backups] == [("pq", [])] * 3


@pytest.mark.exhaustive
def test_replicas_agree_when_the_elected_replica_of_another_history_has_compacted_its_log(site):
    first, joining = restore_without_node_2(site, COMPACTED_SOON, "xy")
    elect_joining_node(site, first, joining)
    site.write(ORDERS, "cdcdzz")
    site.until("it has compacted", lambda: keys(joining).count("d") == 1)

    site.start(first)
    site.settle()

    assert set(keys(first)) == set(keys(joining))
