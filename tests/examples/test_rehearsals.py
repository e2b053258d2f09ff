"""Rehearses the procedures of the operations pages on a cluster with every kind of state.

After each procedure, `Site.check` compares the records and the inventory with those from before. Only what the page
gives up may differ. It then writes new records and jobs, and sees each arrive in a group of every kind.

CI runs each test on one shape of cluster, and `scripts/soak rehearsals` on all.
"""

from __future__ import annotations

import copy
import json
import shutil

import pytest
from support.manual import settings_of
from support.processes.former_version import former_ref, former_version
from support.rehearsal.applications import DEAD_LETTERS, QUEUES
from support.rehearsal.cluster import SHAPES
from support.rehearsal.inventory import take_inventory
from support.rehearsal.model import BATCH_RECORDS, SOON_MS, local_start, read
from support.rehearsal.site import (
    DEAD_LETTER_SETTINGS,
    JOBS,
    LASTING,
    NEWER,
    ORDERS,
    TOPICS,
    Site,
    store_settings,
)
from support.waiting import wait_until

from millstream.broker.client.mirrors import describe_mirror
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.client.share_groups import share_offsets

pytestmark = pytest.mark.exhaustive

CORRECT_POSITIONS = "millstream groups reset-offsets"
HANDED_OVER = "setting broker remote.log.delete.inherited"
BACKUP = "backups/monday"


def on_shapes(*, in_ci, nodes_min=1):
    others = [name for name, shape in SHAPES.items() if name != in_ci and shape.nodes >= nodes_min]
    return pytest.mark.parametrize("empty_site", [in_ci, *others], indirect=True)


@pytest.fixture
def empty_site(request, tmp_path):
    with Site(tmp_path / "main", SHAPES[request.param], store_settings(tmp_path)) as site:
        yield site


@pytest.fixture
def site(empty_site):
    empty_site.fill()
    empty_site.add_neighbour()
    return empty_site


def positions_in(*partitions):
    """The patterns for the positions of all groups in these partitions."""
    return [f"{kind} * {topic}-{index}" for kind in ("offset", "jobs") for topic, index in partitions]


def holders(site, partition):
    return [node for node in site.nodes.values() if node.replica(partition)]


def corrupt(site, node, offset):
    """Change a byte of a record of orders-0. Returns its file and value."""
    value = site.model.records[ORDERS][offset][1]
    [path] = wait_until(lambda: [each for each in node.segments(ORDERS) if value in each.read_bytes()])
    with path.open("r+b") as segment:
        segment.seek(segment.read().index(value))
        segment.write(b"?")
    return path, value


def elect_unclean(site, *partitions):
    for one in partitions:
        command = f"partitions elect-leaders {one} --unclean --yes"
        wait_until(lambda command=command: "New leaders" in site.run(command, codes=(0, 1)), command)


def correct_positions(site):
    """The page says to repeat the command while a partition has too few in-sync replicas."""
    with site.section("disaster-recovery.md", "Correct the positions of groups") as page:
        wait_until(lambda: "OFFSET_NOT_AVAILABLE" not in page.run_from_text(CORRECT_POSITIONS, codes=(0, 1)))
        page.run_from_text(CORRECT_POSITIONS)


def back_up(site, *nodes):
    for node in nodes:
        with site.section("backup.md", "Back up", node=node) as page:
            page.run_through("--check")


# --- backup.md --------------------------------------------------------------------------------------------------------


@on_shapes(in_ci="four")
def test_backups_restore_the_cluster_and_deleted_topics(site):
    restore_cluster(site)
    restore_topics(site)
    site.compare_with_neighbour()


def restore_cluster(site):
    """The applications go on between the backups, so that of node 1 has positions in records that the others lack."""
    back_up(site, *site.others)
    early = copy.deepcopy(site.model)
    if site.others:
        site.serve("orders", "jobs")
    back_up(site, site.first)
    late = copy.deepcopy(site.model)
    site.go_on()

    site.stop_clients()
    site.kill()
    for node in site.nodes.values():
        with site.section("backup.md", "Restore a node", node=node) as page:
            page.run_through("restore")
    site.start()
    site.wait_until_healthy()
    with site.section("backup.md", "After a restore") as page:
        page.run_from_text("millstream transactions find-hanging")

    site.model = late
    with site.client() as client:
        for one, end in end_offsets(client, late.partitions("orders", "jobs")).items():
            assert end > max(early.records[one])
            late.lose(one, end)
    late.repeatable |= {group: values - early.processed[group] for group, values in late.processed.items()}
    site.check(*(["letters", *positions_in(*late.partitions("orders", "jobs"))] if site.others else []))


def restore_topics(site):
    """The temporary cluster has the settings of the original, and is used carelessly beside it."""
    site.commit_transaction()
    site.model = model_of_a_copy(site)
    for node in site.nodes.values():
        shutil.rmtree(node.directory / BACKUP)
    back_up(site, *site.nodes.values())
    deleted, monday = ("orders", "jobs", "users", "partly"), site.other_site("monday")
    site.run(f"topics delete {' '.join(deleted)}")
    site.wait_until_applied()
    data, others = monday.first.data_directory, " ".join(str(node.directory / BACKUP) for node in site.others)
    places = {"--data /tmp/monday": f"{others} --data {data}", "/tmp/monday": data, "9192": monday.first.port}
    places["--topics orders"] = f"--topics '{'|'.join(deleted)}'"
    with site.section("backup.md", "Restore one topic", places) as page:
        assert "did not make" not in page.run_through("--as-new-cluster")
        monday.start()
        monday.model = copy.deepcopy(site.model)
        monday.write("remote")
        with monday.client() as client:
            monday.model.wait_until_remote(client, "remote")
            first_local = local_start(client, ("partly", 0))
        monday.run("topics delete single")
        monday.run("topics empty remote --yes")
        monday.run(f"records delete partly:0 --to-offset {first_local} --yes")
        page.run_through("--once")
    monday.kill()
    site.model.lose(("partly", 0), end=first_local)
    site.check("transaction *", "jobs *")


def model_of_a_copy(source):
    """A mirror copies only the start offsets of a queue, so the finished jobs from there on may run again."""
    model = copy.deepcopy(source.model)
    with source.client() as client:
        for group in QUEUES:
            for one, position in share_offsets(client, group).items():
                model.repeatable[group] |= model.due_values(one, start=position.start)
    return model


# --- disk-failure.md --------------------------------------------------------------------------------------------------


@on_shapes(in_ci="three")
def test_runbook_frees_space_replaces_a_disk_and_repairs_replicas(site):
    free_space(site)
    if site.others:
        replace_disk(site, site.nodes[3])
        repair_from_other_replicas(site)
    else:
        repair_from_backup(site, site.first)
    site.compare_with_neighbour()


def free_space(site):
    places = {"clicks": "expired", "logs": "single", "topic orders": "topic remote"}
    with site.section("disk-failure.md", "The disk is full", places) as page:
        page.run_through("configs alter")
    site.model.forget("expired")
    site.model.lose(("single", 0))
    site.model.settings["remote"]["retention.ms"] = "86400000"
    with site.client() as client:
        for one in site.model.partitions("remote"):
            start = wait_until(lambda one=one: first_offsets(client, [one])[one], "the old records expire")
            assert start <= sorted(site.model.records[one])[-2 * BATCH_RECORDS]
            site.model.lose(one, end=start)
    site.check("*topic expired*", "setting topic remote retention.ms")


def replace_disk(site, node):
    places = {"--safe-to-stop": f"--safe-to-stop --port {node.settings['admin.port']}"}
    with site.section("disk-failure.md", "Replace a disk or a node", places) as page:
        page.run_through("--safe-to-stop")
        node.stop()
        site.lose_disks(node)
        site.start()
        elect_unclean(site, "single:0")
        page.repeat("cluster health")
    site.check()


def repair_from_other_replicas(site):
    path, value = corrupt(site, site.nodes[3], 1)
    with site.section("disk-failure.md", "Corrupt records") as page:
        page.run_through("partitions check")
    assert value in path.read_bytes()

    site.nodes[2].stop()
    for topic in ("payments", "remote", "partly", "jobs"):  # "A replica is offline"
        shutil.rmtree(site.nodes[2].replica((topic, 0)))
    site.start()
    site.check()


def repair_from_backup(site, node):
    """One segment is corrupt ("Corrupt records"), and another one is missing ("A replica is offline")."""
    node.stop()
    back_up(site, node)
    missing = node.segments(JOBS)[0]
    missing.unlink()
    damaged, _ = corrupt(site, node, 1)
    site.start()
    site.run("partitions check orders", codes=(1,))
    wait_until(lambda: "replicas_offline" in site.run("cluster health --json", codes=(0, 1)), "an offline replica")

    node.stop()
    for path in (missing, damaged):
        shutil.copyfile(node.directory / BACKUP / path.relative_to(node.data_directory), path)
    site.start()
    site.run("partitions check orders")
    site.check()


# --- disaster-recovery.md: records and controllers --------------------------------------------------------------------


@on_shapes(in_ci="three")
def test_disaster_recovery_keeps_what_is_left(site):
    if site.others:
        accept_the_loss(site)
        fetch_lost_metadata(site, site.nodes[3])
    discard_corrupt_batches(site)
    keep_what_is_left(site)
    if site.others:
        continue_from_the_survivor(site)
    site.compare_with_neighbour()


def accept_the_loss(site):
    """Nodes 3 and 4 lose their disks while node 2 is behind. The groups have processed records that node 2 lacks.

    Node 3 alone acknowledges these records, because an operator has lowered min.insync.replicas for a while."""
    behind, *failing = site.others
    failing_ids = [node.broker_ids[-1] for node in failing]
    site.move({("remote", 0): failing_ids} | dict.fromkeys([ORDERS, JOBS], (*failing_ids, behind.broker_ids[-1])))
    behind.stop()
    site.configure("broker", {"min.insync.replicas": "1"})
    site.wait_until_applied()
    with site.client() as client:
        kept_ends = end_offsets(client, [ORDERS, JOBS])
        site.serve("orders", "jobs")
        for _ in range(3):
            site.model.expire(client, "expired")
    site.run("configs alter broker --delete min.insync.replicas")
    site.wait_until_applied()
    site.model.inventory = take_inventory(site)
    site.lose_disks(*failing)
    site.start()

    with site.section("disaster-recovery.md", "Accept the loss of records") as page:
        page.repeat("--unclean")
    elect_unclean(site, "jobs:0", "remote:0", "single:0", "expired:0")
    page.run_from_text("millstream transactions find-hanging")
    for one, end in kept_ends.items():
        site.model.lose(one, end)
    site.check(*positions_in(ORDERS, JOBS))


def fetch_lost_metadata(site, node):
    with site.client() as client:
        replicas = {
            (topic.name, one.partition_index): one.replica_nodes
            for topic in client.topics(None)
            for one in topic.partitions
        }
    only_here = [one for one, broker_ids in replicas.items() if broker_ids == [node.node_id]]
    node.kill()
    shutil.rmtree(node.data_directory / "metadata")
    (node.data_directory / "meta.properties").unlink()
    site.start()
    elect_unclean(site, *(f"{topic}:{index}" for topic, index in only_here))
    site.check()


def discard_corrupt_batches(site):
    """The same batch is corrupt on every replica. No group has read it yet."""
    last = max(site.model.records[ORDERS])
    site.configure("topic orders", {"segment.ms": "1"})
    site.wait_until_applied()
    site.write("orders")
    for node in holders(site, ORDERS):
        node.restart()  # otherwise it could repair the batch from its WAL
        site.wait_until_healthy()
    for node in holders(site, ORDERS):
        corrupt(site, node, last)
    replicas = {"on node 1.": "on node…", "repaired or given up": "…", "1 replica": "…"} if site.others else {}
    with site.section("disaster-recovery.md", "Discard corrupt batches", replicas) as page:
        assert f"gives up the offsets {last - BATCH_RECORDS + 1} to {last} " in page.run_through("--give-up")
    site.model.lose(ORDERS, last - BATCH_RECORDS + 1, last + 1)
    site.check("setting topic orders segment.ms")


def keep_what_is_left(site):
    """Every replica lacks the oldest segment, and one in the middle that the groups have read."""
    nodes = holders(site, ORDERS)
    for node in reversed(nodes):
        node.stop()
    oldest, second, *_, middle, _ = nodes[0].segments(ORDERS)
    for node in nodes:
        for path in (oldest, middle):
            (node.replica(ORDERS) / path.name).unlink(missing_ok=True)

    places = {"/var/lib/millstream/orders-0": nodes[0].replica(ORDERS)}
    with site.section("disaster-recovery.md", "Keep what is left of a partition", places, node=nodes[0]) as page:
        page.run_through("sed")
    site.start()
    with site.client() as client:
        command = "partitions elect-leaders orders:0 --unclean --yes"
        wait_until(lambda: site.run(command, codes=(0, 1)) and client.with_leader([ORDERS]), "orders-0 has a leader")
    correct_positions(site)
    site.model.lose(ORDERS, end=int(second.stem))
    site.model.lose(ORDERS, int(middle.stem))
    site.check(*positions_in(ORDERS))


def continue_from_the_survivor(site):
    """The survivor has no replica of some partitions. Those with tiered storage keep their records nevertheless."""
    site.stop_clients()
    site.kill()
    site.nodes = {1: site.first}
    places = {"--as-new-cluster": "--as-new-cluster --accept-loss", "node.id=1.\n": "node.id=1.…"}
    with site.section("disaster-recovery.md", "Most controllers are lost", places) as page:
        assert "did not make" not in page.run_through("--as-new-cluster")
        site.configure_voters(site.first)
        site.start()
        site.wait_until_healthy()
        page.run_through("inherited")
    for one in (ORDERS, JOBS):
        site.model.lose(one)
    site.check(HANDED_OVER, "transaction *", *positions_in(ORDERS, JOBS))


# --- disaster-recovery.md: metadata -----------------------------------------------------------------------------------


@on_shapes(in_ci="one")
def test_lost_metadata_comes_from_a_backup_or_is_rebuilt(site):
    if site.shape != SHAPES["one"]:
        copy_metadata_from_another_node(site)
    take_metadata_from_backup(site)
    rebuild_metadata(site)
    site.compare_with_neighbour()


def copy_metadata_from_another_node(site):
    """Only the last node or process keeps its metadata. Of four nodes, that is the one that is only a broker."""
    site.wait_until_applied()
    site.kill()
    *lacking, last = site.nodes.values()
    places = {"/var/lib/millstream/processes/1": last.data_directory} if lacking else {}
    for node in lacking or [last]:
        shutil.rmtree(node.data_directory / "metadata")
        with site.section("disaster-recovery.md", "Copy the metadata from another node", places, node=node) as page:
            page.run_from_text("cp -a")
    site.start()
    site.check()


def take_metadata_from_backup(site):
    """The restored metadata lacks the latest uploads, the latest leader epochs and one topic."""
    back_up(site, *site.nodes.values())
    site.kill()
    site.start()
    site.wait_until_healthy()
    with site.client() as client:
        site.create_topic(client, NEWER, [[1, 2, 3]], {"retention.ms": "86400000", "max.message.bytes": "3000000"})
    site.go_on()

    site.kill()
    for node in site.nodes.values():
        for path in list(node.data_directory.glob("**/metadata")):
            shutil.rmtree(path)
            shutil.copytree(node.directory / BACKUP / path.relative_to(node.data_directory), path)
    site.start()
    wait_until(lambda: "replicas_unknown" in site.run("cluster health --json", codes=(0, 1)), "the warning")
    bring_back_missing_topic(site, NEWER)
    site.configure(f"topic {NEWER}", site.model.settings[NEWER])
    site.check()


def bring_back_missing_topic(site, topic):
    rescue = site.other_site("rescue", site.shape.processes)
    rescue.first.directory.mkdir()
    places = {"/backups/rescue": rescue.first.data_directory, "payments": topic, "9192": rescue.first.port}
    for node in holders(site, (topic, 0)):
        node.stop()
        with site.section("disaster-recovery.md", "Topics are missing", places, node=node) as page:
            for beginning in ("cp -a", "rm -r", "millstream recover") if node is site.first else ():
                page.run_from_text(beginning)
            page.run_from_text("mkdir")
            page.run_from_text("mv")
        site.start()
    rescue.start()
    page.run_from_text("millstream mirrors create")
    rescue.kill()


def rebuild_metadata(site):
    """Node 1 makes the new cluster. The topics of which it has no replica come from the disk of node 3."""
    model, third, former_nodes = site.model, site.nodes.get(3), site.others
    absent = [one for one in model.partitions() if not site.first.replica(one)]
    missing = [topic for topic in model.settings if set(model.partitions(topic)) <= set(absent)]
    site.stop_clients()
    site.kill()
    recover(site, site.first, [topic for topic in model.settings if topic not in missing])
    if missing:
        temporary = site.other_site("temporary")
        temporary.model = model
        recover(temporary, third, missing)
        temporary.create_users_and_limits()
        site.run(
            f"mirrors create rescue --from {third.bootstrap} --topics {'|'.join(missing)} --schema-registry= --once"
        )
        third.kill()

    for topic, settings in (model.settings | {DEAD_LETTERS[0]: DEAD_LETTER_SETTINGS}).items():
        site.configure(f"topic {topic}", settings)
    site.configure_groups()
    site.create_users_and_limits()
    site.create_acls()
    correct_positions(site)
    lost = [one for one in absent if one[0] not in missing and "remote.storage.enable" not in model.settings[one[0]]]
    for one in lost:
        model.lose(one)
    site.check("token *", *positions_in(*lost))
    if third:
        site.lose_disks(*former_nodes)
        grow_to_three_nodes(site)


def recover(site, node, topics):
    """Make `node` the only one of `site`, and wait until these topics have found their records in the store."""
    site.nodes = {node.node_id: node}
    shutil.rmtree(node.data_directory / "metadata")
    with site.section("disaster-recovery.md", "Rebuild the metadata") as page:
        page.run_through("--check")
        page.run_through("recover")
    if "controller.quorum.voters" in node.settings:
        site.configure_voters(node)
    site.start()
    tiered = [topic for topic in topics if "remote.storage.enable" in site.model.settings[topic]]
    with site.client() as client:
        for one in site.model.partitions(*tiered):
            last = max(site.model.records[one])
            wait_until(lambda one=one, last=last: end_offsets(client, [one])[one] > last, f"{one} is back")


# --- mirrors.md -------------------------------------------------------------------------------------------------------

# A mirror copies neither tokens nor the marks of finished jobs, and a promotion aborts open transactions. A copied
# group gets its type from its first member.
NOT_MIRRORED = ("token *", "jobs *", "transaction *", "group consumer", "group streams")


@on_shapes(in_ci="three")
def test_mirrors_fail_over_fail_back_and_copy(site):
    standby = site.other_site("standby", site.shape.processes)
    standby.start()
    standby.create_users_and_limits()
    places = {"orders.*": "|".join([*TOPICS, DEAD_LETTERS[0]])}
    for host, cluster in (("kafka", site), ("standby", standby)):
        places |= {f"{host}:9092": cluster.bootstrap, f"http://{host}:8081": cluster.registry}
    fail_over(site, standby, places)
    copy_late_records(site, standby)
    fail_back(site, standby, places)
    site.compare_with_neighbour()
    standby.compare("transaction *")
    copy_in_other_ways(site, standby, places)


def wait_until_copied(cluster, name, *, without=()):
    def states():
        topics = describe_mirror(client, name).topics
        return {(each.state, each.lag) for one in topics if one.name not in without for each in one.partitions}

    with cluster.client() as client:
        wait_until(lambda: states() == {("MIRRORING", 0)}, f"{name} has copied everything")


def fail_over(site, standby, places):
    standby.model = model_of_a_copy(site)
    with standby.section("mirrors.md", "Mirrors", places) as page:
        page.run_through("create main")
        wait_until_copied(standby, "main")
        page.run_through("status")
        page.run_from_text("millstream mirrors sync", codes=(0, 3))
    site.kill()
    with standby.section("mirrors.md", "Promote or fail over", places) as page:
        page.run_through("failover")
    standby.check(*NOT_MIRRORED)


def copy_late_records(site, standby):
    """The old cluster gets records of its own, and uploads them. Its queue gets further than that of the standby."""
    site.start()
    site.wait_until_healthy()
    site.commit_transaction()
    site.configure("topic partly", {"local.retention.ms": SOON_MS})
    for _ in range(4):
        site.write("jobs")
    site.serve(*LASTING)
    with site.client() as client:
        site.model.expire(client, "expired")
        site.model.wait_until_remote(client, "remote", "single", "partly")

    standby.run("mirrors copy-late main --topics orders")
    for one in standby.model.partitions("orders"):
        late = list(site.model.records[one].values())[-BATCH_RECORDS:]
        standby.model.records[one] |= dict(enumerate(late, max(standby.model.records[one]) + 1))
    standby.run("records delete single --to-offset 4 --yes")
    standby.model.lose(("single", 0), end=4)


def fail_back(site, standby, places):
    """Node 2 is down meanwhile, and must afterwards be able to lead."""
    last = max(site.model.records["single", 0])
    standby.commit_transaction()
    site.model = model_of_a_copy(standby)
    if site.others:
        site.nodes[2].stop()
    with standby.section("mirrors.md", "Fail back", places) as page:
        said = page.run_through("--existing")
        assert f"single-0 loses the offsets 0 to 3 and {last - BATCH_RECORDS + 1} to {last}," in said
        # Without node 2, the topics with two replicas are below min.insync.replicas, and copy nothing.
        wait_until_copied(site, "failback", without=("remote", "expired") if site.others else ())
        if site.others:
            site.start()
            site.wait_until_healthy()
            wait_until_copied(site, "failback")
            site.run("partitions move remote:0 partly expired --to 2 --replicas 1 --execute")
        page.run_through("delete failback")
    site.check(*NOT_MIRRORED)


def copy_in_other_ways(site, standby, places):
    standby.run("topics delete payments")
    with standby.section("mirrors.md", "Fill a node once", places) as page:
        page.run_through("--once")
    site.run(f"mirrors create out --to {standby.bootstrap} --topics partly --prefix sent. --schema-registry=")
    standby.run(f"mirrors create in --from {site.bootstrap} --topics partly --prefix east. --schema-registry=")
    wait_until_copied(standby, "in")
    wait_until_copied(site, "out")

    expected = site.model.records["partly", 0]
    with standby.client() as there:
        assert read(there, ("payments", 0)) == site.model.records["payments", 0]
        # A running mirror follows the source's log start offset with its next fetch.
        wait_until(lambda: read(there, ("east.partly", 0)) == expected)
        assert list(read(there, ("sent.partly", 0)).values()) == [expected[offset] for offset in sorted(expected)]
    report = json.loads(standby.run("mirrors verify in --json", codes=(0, 3)).splitlines()[0])
    assert "records" not in {each["kind"] for each in report["differences"] + report["unchecked"]}


# --- scaling.md -------------------------------------------------------------------------------------------------------


@on_shapes(in_ci="three")
def test_scaling_and_reassignments_keep_everything(site):
    if not site.others:
        grow_to_three_nodes(site)
    reassign_partitions(site)
    move_to_another_address(site, site.nodes[2])
    exchange_node_3(site)
    site.compare_with_neighbour()


def grow_to_three_nodes(site):
    site.first.stop()
    site.configure_voters(site.first)
    site.start()
    for node_id in (2, 3):
        site.add_node(node_id, "broker,controller")
        site.start()
        wait_until(lambda at=node_id: "is a voter" in site.run(f"quorum add {at}", codes=(0, 1)), "a new voter")
    # The controller adds replicas to the internal topics, and `partitions move` is refused until it has finished.
    with site.client() as client:
        wait_until(lambda: have_internal_topics_grown(client), "three replicas of the internal topics")
    site.run(f"partitions move {' '.join(TOPICS)} {DEAD_LETTERS[0]} --replicas 3 --execute")
    site.check("setting * min.insync.replicas")  # its default is 2 for three replicas


def have_internal_topics_grown(client):
    internal = [topic for topic in client.metadata(None).topics if topic.name.startswith("_")]
    return all(len(each.isr_nodes) == 3 for topic in internal for each in topic.partitions)


def reassign_partitions(site):
    site.move({ORDERS: [3], ("orders", 1): [1]})
    with site.section("scaling.md", "Reassign partitions") as page:
        for words in ("--replicas 3", "--to 2,3"):
            page.run_through(words)
            site.wait_until_applied()
    with site.section("scaling.md", "With a file") as page:
        page.run_through("partitions apply")
        page.repeat("partitions status")


def move_to_another_address(site, node):
    node.stop()
    former = node.controller
    node.take_new_ports()
    node.settings = {name: text.replace(former, node.controller) for name, text in node.settings.items()}
    site.start()
    site.check("setting topic orders min.insync.replicas")  # the reassignments have left it two replicas


def exchange_node_3(site):
    new = site.add_node(len(site.nodes) + 1, "broker,controller")
    places = {f"kafka-{node_id}:9093": site.nodes[node_id].controller for node_id in (1, 2, 3)}
    places |= {"kafka-4:9092": f"{new.bootstrap},SASL_PLAINTEXT://127.0.0.1:{new.login_port}"}
    places |= {"kafka-4:9093": new.controller, "node.id=4": f"node.id={new.node_id}", "add 4": f"add {new.node_id}"}
    with site.section("scaling.md", "Add a node", places) as page:
        new.settings |= settings_of(page.localized(*page.blocks("properties")))
        site.start()
        page.run_through("balance")
    with site.section("scaling.md", "Change the controllers", places) as page:
        page.repeat("quorum add")
        page.repeat("quorum remove")
    site.wait_until_healthy()
    notice = {"TOPIC ": "Node 3 shares its machine with 1003, which are drained as well.\nTOPIC "}
    with site.section("scaling.md", "Remove a node", notice if site.shape.processes > 1 else {}) as page:
        page.run_through("drain")
        (old := site.nodes.pop(3)).stop()
        site.wait_until_applied()
        page.repeat("unregister")
        for broker_id in old.broker_ids[1:]:
            site.run(f"cluster unregister {broker_id}")
        page.repeat("cluster health")
    site.check()


# --- upgrading.md and processes.md ------------------------------------------------------------------------------------


@on_shapes(in_ci="one")
def test_upgrade_and_downgrade_keep_everything(empty_site, tmp_path):
    site, former = empty_site, former_version(former_ref(), tmp_path / "former")
    for node in site.nodes.values():
        node.source = former
    site.fill()
    for source in (None, former):
        for node in site.nodes.values():
            node.source = source
            node.restart()
            site.wait_until_healthy()
        site.check()


@on_shapes(in_ci="one")
def test_another_number_of_processes_keeps_everything(empty_site):
    site = empty_site
    site.fill()
    for node in site.nodes.values():
        node.settings["processes"] = "2" if site.shape.processes == 1 else "1"
        node.restart()
        site.wait_until_healthy()
    site.check()
